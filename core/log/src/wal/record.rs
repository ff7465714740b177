//! Encodes and decodes WAL records.
//!
//! A record is a 32-byte header, a postcard [`Body`], and zero padding to a multiple of 8 bytes.
//! The header's integers are little-endian:
//!
//! | bytes  | field                             |
//! |--------|-----------------------------------|
//! | 0..4   | length of the body                |
//! | 4..8   | checksum                          |
//! | 8..16  | position in the whole log         |
//! | 16..24 | synced position                   |
//! | 24..28 | checksum of the previous record   |
//! | 28     | version, followed by 3 zero bytes |
//!
//! Every version keeps the length, checksum, position and version at these offsets, so that a
//! record of another version is not mistaken for a torn write.

use crate::wal::Unsupported;
use raft_kv_consensus::{Entry, HardState, SnapshotMeta};
use raft_kv_protocol::binary;
use raft_kv_protocol::id::Index;
use raft_kv_store::checksum::crc32;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The version of the record format.
pub(crate) const VERSION: u8 = 5;

/// The size of a record header.
pub(crate) const HEADER_BYTES: usize = 32;

/// The offset of the position field in the header.
pub(crate) const POSITION_OFFSET: usize = 8;

/// Records start at multiples of this.
pub(crate) const ALIGN: usize = 8;

/// A record's payload. The fields mean the same as in [`Write`](super::Write).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Body<'a> {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) snapshot: Option<SnapshotMeta>,
    pub(crate) replaces_log: bool,
    pub(crate) first: Index,
    pub(crate) entries: Cow<'a, [Entry]>,
    pub(crate) commit: Index,
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// Its byte position in the whole log.
    pub(crate) position: u64,
    /// The position up to which the log was durable when this record was written.
    pub(crate) synced: u64,
    /// The previous record's checksum.
    pub(crate) prev_crc: u32,
    /// Its own checksum.
    pub(crate) crc: u32,
    pub(crate) body: Body<'static>,
    /// The size on disk, including header and padding.
    pub(crate) bytes: usize,
}

/// Encodes a record, and returns its bytes and its checksum.
pub(crate) fn encode(
    body: &Body<'_>,
    salt: u32,
    position: u64,
    synced: u64,
    prev_crc: u32,
) -> (Vec<u8>, u32) {
    // A driver pads the record to the end of a page, and would otherwise have to copy it.
    const PAGE_BYTES: usize = 4 << 10;
    let mut record = Vec::with_capacity(HEADER_BYTES + binary::length(body) + ALIGN + PAGE_BYTES);
    record.resize(HEADER_BYTES, 0);
    binary::append(body, &mut record);
    let length = u32::try_from(record.len() - HEADER_BYTES).expect("writes are below 4 GiB");
    record[0..4].copy_from_slice(&length.to_le_bytes());
    record[8..16].copy_from_slice(&position.to_le_bytes());
    record[16..24].copy_from_slice(&synced.to_le_bytes());
    record[24..28].copy_from_slice(&prev_crc.to_le_bytes());
    record[28] = VERSION;
    let crc = checksum(salt, &record);
    record[4..8].copy_from_slice(&crc.to_le_bytes());
    record.resize(record.len().next_multiple_of(ALIGN), 0);
    (record, crc)
}

/// Decodes the record at the start of `bytes`. Returns `None` unless it is an intact record of this
/// log (by `salt`), written for `position`. Fails if it is intact but has unknown content.
pub(crate) fn decode(
    bytes: &[u8],
    salt: u32,
    position: u64,
) -> Result<Option<Record>, Unsupported> {
    let Some(header) = bytes.get(..HEADER_BYTES) else { return Ok(None) };
    let u32_at = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("four bytes"));
    let u64_at =
        |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));
    // Cheap checks first: recovery probes many offsets for records. No format has version 0.
    if u64_at(8) != position || header[28] == 0 {
        return Ok(None);
    }
    let whole = HEADER_BYTES.checked_add(u32_at(0) as usize).and_then(|end| bytes.get(..end));
    let Some(whole) = whole.filter(|whole| checksum(salt, whole) == u32_at(4)) else {
        return Ok(None);
    };
    let unsupported = Unsupported { found: header[28].into(), supported: VERSION.into() };
    if header[28..] != [VERSION, 0, 0, 0] {
        return Err(unsupported);
    }
    let Ok((body, [])) = postcard::take_from_bytes::<Body<'_>>(&whole[HEADER_BYTES..]) else {
        return Err(unsupported);
    };
    // Reject indexes so high that arithmetic on them would overflow.
    let last = body.snapshot.as_ref().map_or(body.first, |meta| meta.last.index.max(body.first));
    if last.0.checked_add(body.entries.len() as u64 + 1).is_none() {
        return Err(unsupported);
    }
    Ok(Some(Record {
        position,
        synced: u64_at(16),
        prev_crc: u32_at(24),
        crc: u32_at(4),
        body,
        bytes: whole.len().next_multiple_of(ALIGN),
    }))
}

/// The position that an encoded record was written for.
pub(crate) fn position(record: &[u8]) -> u64 {
    u64::from_le_bytes(*record[POSITION_OFFSET..].first_chunk().expect("a record has a header"))
}

/// Whether `bytes` start with a header written for `position`, even if the record is incomplete.
/// Leftovers in a recycled segment have other positions.
pub(crate) fn has_header_for(bytes: &[u8], position: u64) -> bool {
    let header = bytes.get(..HEADER_BYTES).unwrap_or_default();
    header.iter().any(|byte| *byte != 0) && header[8..16] == position.to_le_bytes()
}

/// The salted CRC-32 of a record, excluding the checksum field itself.
pub(super) fn checksum(salt: u32, record: &[u8]) -> u32 {
    crc32(crc32(salt, &record[..4]), &record[8..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Configuration, Payload};
    use raft_kv_protocol::id::{EntryId, Term};
    use raft_kv_protocol::time::ClusterTime;

    const SALT: u32 = 7;

    fn read(body: &Body<'_>) -> Option<Body<'static>> {
        decode(&encode(body, SALT, 8, 8, 0).0, SALT, 8).ok().flatten().map(|record| record.body)
    }

    #[test]
    fn record_whose_indexes_overflow_is_rejected() {
        let entry = Entry { term: Term(1), time: ClusterTime(0), payload: Payload::Noop };
        let from = |first| Body {
            first: Index(first),
            entries: vec![entry.clone()].into(),
            ..Body::default()
        };
        assert_eq!(read(&from(u64::MAX - 2)), Some(from(u64::MAX - 2)));
        assert_eq!(read(&from(u64::MAX - 1)), None);
        let after = |index| {
            let last = EntryId::new(1, index);
            let configuration = Configuration::default();
            let meta = SnapshotMeta { last, time: ClusterTime(0), configuration };
            Body { snapshot: Some(meta), ..from(1) }
        };
        assert_eq!(read(&after(u64::MAX - 2)), Some(after(u64::MAX - 2)));
        assert_eq!(read(&after(u64::MAX - 1)), None);
    }

    /// The position check matters because a recycled segment is full of otherwise valid records.
    #[test]
    fn record_with_another_position_or_salt_is_ignored() {
        let (bytes, _) = encode(&Body::default(), SALT, 8, 8, 0);
        assert!(matches!(decode(&bytes, SALT, 8), Ok(Some(_))));
        assert_eq!(decode(&bytes, SALT, 16), Ok(None));
        assert_eq!(decode(&bytes, SALT + 1, 8), Ok(None));
    }

    #[test]
    fn unknown_content_is_unsupported_only_with_a_valid_checksum() {
        let (original, _) = encode(&Body::default(), SALT, 8, 8, 0);
        // A trailing byte, the version, a reserved byte, and an unknown variant of `hard_state`.
        for (offset, add, found) in
            [(0, 1, VERSION), (28, 1, VERSION + 1), (29, 1, VERSION), (HEADER_BYTES, 9, VERSION)]
        {
            let mut bytes = original.clone();
            bytes[offset] += add;
            assert_eq!(decode(&bytes, SALT, 8), Ok(None), "byte {offset}");
            let crc = checksum(SALT, &bytes[..HEADER_BYTES + usize::from(bytes[0])]);
            bytes[4..8].copy_from_slice(&crc.to_le_bytes());
            let unsupported = Unsupported { found: found.into(), supported: VERSION.into() };
            assert_eq!(decode(&bytes, SALT, 8), Err(unsupported), "byte {offset}");
        }
    }
}
