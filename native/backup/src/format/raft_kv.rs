//! The backup file format: a header, a [snapshot](raft_kv_log::wal::snapshot), padding and a
//! SHA-256. `docs/design/formats.md` specifies the bytes.

use super::{
    BLOCK_BYTES, CHECKSUM_BYTES, CHUNK_BYTES, Content, Failure, FormatError, Origin, read_chunks,
};
use crate::content::{Backup, Source};
use crate::progress::Progress;
use crate::scratch::Scratch;
use raft_kv_log::archive::BackupHeader;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{self, Decoder, Encoder};
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use std::io::{self, Read, Seek};
use std::iter;

const HEADER_BYTES: usize = BackupHeader::BYTES;

/// The highest term and index. An empty node ignores a leader that is 2^40 ahead of it, and the
/// restored cluster needs room to grow.
const POSITION_MAX: u64 = 1 << 39;

/// The highest cluster time in microseconds, which leaves the clock room to advance.
const TIME_MAX: u64 = u64::MAX / 4;

/// The parts of a store that tell its origin end within this many bytes after the first part.
const ORIGIN_BYTES_MAX: usize = 4 << 10;

/// Encodes a backup up to its checksum; see [`Format::encode`](super::Format::encode).
pub(super) fn encode<'a>(
    backup: &'a Backup,
    failure: &Failure,
    mut on_measured: impl FnMut(usize),
) -> Content<'a> {
    let snapshot_bytes = snapshot::length(&backup.snapshot.meta, &backup.snapshot.store);
    on_measured(snapshot_bytes as usize);
    let header = BackupHeader {
        snapshot_bytes,
        source: backup.source as u64,
        created_at: backup.created_at,
        cluster: backup.cluster,
        committed_index: backup.committed_index,
        committed_revision: backup.committed_revision,
    };
    let length = file_bytes(snapshot_bytes) - CHECKSUM_BYTES as u64;
    let padding = vec![0; (length - snapshot_bytes) as usize - HEADER_BYTES];
    let chunks = snapshot_chunks(backup, failure.clone());
    (length, Box::new(iter::once(header.encode()).chain(chunks).chain([padding])))
}

fn snapshot_chunks(backup: &Backup, failure: Failure) -> impl Iterator<Item = Vec<u8>> {
    let (mut encoder, mut next) = (Encoder::new(backup.snapshot.clone(), CHUNK_BYTES), Some(0));
    iter::from_fn(move || {
        let offset = next?;
        let (chunk, is_last) = encoder
            .chunk(offset)
            .inspect_err(|it| failure.set(Some(*it)))
            .ok()?
            .unwrap_or_default();
        next = (!is_last).then_some(offset + chunk.len() as u64);
        Some(chunk)
    })
}

/// The length of a file whose snapshot has this length. Saturates.
fn file_bytes(snapshot_bytes: u64) -> u64 {
    let blocks = snapshot_bytes.saturating_add(HEADER_BYTES as u64).div_ceil(BLOCK_BYTES);
    blocks.saturating_mul(BLOCK_BYTES).saturating_add(CHECKSUM_BYTES as u64)
}

/// The length that a file of `actual` bytes should have, or `None` if it has another format.
pub(super) fn expected_bytes(header: &[u8; HEADER_BYTES], actual: u64) -> Option<u64> {
    match BackupHeader::decode(header) {
        Some(header) => Some(file_bytes(header.snapshot_bytes)),
        None => header.starts_with(BackupHeader::MAGIC).then(|| actual.max(file_bytes(0))),
    }
}

/// Decodes a verified file.
pub(super) fn decode(
    file: &mut (impl Read + Seek),
    scratch: &mut Scratch,
    progress: &Progress,
) -> Result<Backup, FormatError> {
    let header = read_header(file)?;
    let header = BackupHeader::decode(&header).ok_or(FormatError::Unsupported)?;
    let mut decoder = Decoder::default();
    read_chunks(file, header.snapshot_bytes, "Loading", progress, |chunk| {
        decoder.push(chunk).map_err(|_| FormatError::Unsupported)?;
        Ok(decoder.store_mut().map_or(Ok(()), |store| scratch.spill(store))?)
    })?;
    let snapshot = decoder.finish().map_err(|_| FormatError::Unsupported)?;
    Backup::of(header, snapshot).ok_or(FormatError::Unsupported)
}

/// Reads the origin from the start of a file that is not verified. `None` if that has none.
pub(super) fn origin(file: &mut (impl Read + Seek)) -> Option<Origin> {
    BackupHeader::decode(&read_header(file).ok()?)?;
    let (mut decoder, mut buffer) = (Decoder::default(), [0; BLOCK_BYTES as usize]);
    let mut further_bytes = 0;
    while further_bytes < ORIGIN_BYTES_MAX {
        let length = file.read(&mut buffer).ok()?;
        further_bytes += decoder.meta().map_or(0, |_| length);
        // A small snapshot may end within this block, and be followed by the padding.
        if length == 0 || decoder.push(&buffer[..length]).is_err() {
            break;
        }
    }
    let cluster = decoder.meta()?.configuration.cluster_incarnation;
    Some(Origin::of(cluster, decoder.store_mut()?))
}

impl Backup {
    /// The backup with this header and state, unless this version cannot start a cluster from it.
    pub(crate) fn of(header: BackupHeader, snapshot: Snapshot) -> Option<Self> {
        let BackupHeader { created_at, cluster, committed_index, committed_revision, .. } = header;
        let sources = [Source::Cluster, Source::DataDirectory, Source::Etcd];
        let source = sources.into_iter().find(|known| *known as u64 == header.source)?;
        let (last, store) = (snapshot.meta.last, &snapshot.store);
        let is_usable =
            [last.term.0, last.index.0].iter().all(|it| (1..=POSITION_MAX).contains(it))
                && store.last_command_time().0 <= TIME_MAX
                && store.settings().cluster_version <= CLUSTER_VERSION_MAX;
        is_usable.then_some(Self {
            source,
            created_at,
            cluster,
            committed_index,
            committed_revision,
            snapshot,
            warnings: Vec::new(),
            losses: Vec::new(),
            may_be_stale: false,
        })
    }
}

/// Reads the header. Bytes beyond the end of the file read as zeros.
pub(super) fn read_header(file: &mut (impl Read + Seek)) -> io::Result<[u8; HEADER_BYTES]> {
    file.rewind()?;
    let mut header = [0; HEADER_BYTES];
    file.chain(io::repeat(0)).read_exact(&mut header)?;
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Format, decode};
    use aws_lc_rs::digest::{SHA256, digest};
    use raft_kv_consensus::SnapshotMeta;
    use raft_kv_protocol::api::{Command, Condition, Write};
    use raft_kv_protocol::id::{ClusterId, EntryId, Index};
    use raft_kv_protocol::time::ClusterTime;
    use raft_kv_store::Store;

    fn backup(value_bytes: usize) -> Backup {
        let (mut store, time) = (Store::default(), ClusterTime(5));
        let value = vec![7; value_bytes].into();
        let write = Write::set("key".into(), value, Condition::Any);
        store.apply(Index(3), time, &Command::new(None, write)).1.unwrap();
        let meta =
            SnapshotMeta { last: EntryId::new(2, 3), time, configuration: Default::default() };
        let backup = Backup::new(Source::DataDirectory, ClusterId(9), Snapshot { meta, store });
        Backup { created_at: 1_000, committed_index: Index(1), ..backup }
    }

    fn encode(backup: Backup) -> Vec<u8> {
        Format::RaftKv.encode(&backup, drop).unwrap().flat_map(|chunk| chunk.unwrap().0).collect()
    }

    fn read(bytes: &[u8]) -> Result<Backup, FormatError> {
        decode(&mut io::Cursor::new(bytes), false, Scratch::new(None), &Progress::new(false))
            .map(|(backup, _)| backup)
    }

    fn with_new_checksum(bytes: &[u8]) -> Vec<u8> {
        let content = &bytes[..bytes.len() - CHECKSUM_BYTES];
        [content, digest(&SHA256, content).as_ref()].concat()
    }

    #[test]
    fn every_padding_round_trips() {
        for value_bytes in (200..=712).chain([3 * CHUNK_BYTES]) {
            let bytes = encode(backup(value_bytes));
            assert_eq!(bytes.len() % 512, 32);
            assert_eq!(bytes, with_new_checksum(&bytes));
            assert_eq!(read(&bytes).unwrap(), backup(value_bytes));
        }
    }

    #[test]
    fn header_matches_the_documented_format() {
        let Snapshot { meta, store } = backup(1).snapshot;
        let snapshot = snapshot::encode(&meta, &store);
        let fields = [snapshot.len() as u64, 1, 1_000, 9, 1, 2].map(u64::to_le_bytes);
        let start = [b"RAFTKVB\x02", fields.as_flattened(), &snapshot].concat();
        assert!(encode(backup(1)).starts_with(&start));
    }

    #[test]
    fn corruption_is_detected_and_not_taken_for_another_version() {
        let bytes = encode(backup(1));
        let is_corrupt = |bytes: &[u8]| {
            read(bytes)
                .is_err_and(|error| !matches!(error, FormatError::Unsupported | FormatError::Io(_)))
        };
        assert!(is_corrupt(&[&bytes[..], &[0]].concat()));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(is_corrupt(&flipped) && is_corrupt(&bytes[..at]), "byte {at}");
        }
    }

    #[test]
    fn unknown_content_with_a_valid_checksum_is_unsupported() {
        for at in [BackupHeader::MAGIC.len(), 16, HEADER_BYTES + 7, HEADER_BYTES + 11] {
            let mut bytes = encode(backup(1));
            bytes[at] = 0xff;
            let result = read(&with_new_checksum(&bytes));
            assert!(matches!(result, Err(FormatError::Unsupported)), "byte {at}");
        }
        let mut far_ahead = backup(1);
        far_ahead.snapshot.meta.last.index = Index(u64::MAX);
        assert!(matches!(read(&encode(far_ahead)), Err(FormatError::Unsupported)));
    }
}
