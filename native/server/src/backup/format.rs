//! The backup file format: a header, a [snapshot](raft_core::wal::snapshot), padding and a SHA-256.
//!
//! `etcdctl snapshot save` requires the padding and the SHA-256. Every later version must keep
//! them and the first 8 bytes, so that a newer file can be told from a damaged one.
//! `docs/formats.md` specifies the bytes.

use super::{Backup, Source};
use crate::progress::Progress;
use raft_core::id::{ClusterId, Index, Revision};
use raft_core::store::command::CLUSTER_VERSION_MAX;
use raft_core::wal::snapshot::{Decoder, Encoder};
use ring::digest::{Context, SHA256};
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom};

const MAGIC: &[u8; 7] = b"RAFTKVB";
const VERSION: u8 = 1;

/// The header is the magic number, the version and six 64-bit fields.
const HEADER_BYTES: usize = 56;

/// The part before the checksum is padded to a multiple of this.
const BLOCK_BYTES: u64 = 512;

const CHECKSUM_BYTES: usize = 32;

/// How much is encoded or read at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The magic number of a bbolt database, and its offset in the file.
const BBOLT_MAGIC: [u8; 4] = 0xed0c_daed_u32.to_le_bytes();
const BBOLT_MAGIC_OFFSET: usize = 16;

/// The highest term and index. An empty node ignores a leader that is 2^40 ahead of it, and the
/// restored cluster needs room to grow.
const POSITION_MAX: u64 = 1 << 39;

/// The highest cluster time in microseconds, which leaves the clock room to advance.
const TIME_MAX: u64 = u64::MAX / 4;

/// The SHA-256 at the end of a backup file. Displayed in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum(pub [u8; CHECKSUM_BYTES]);

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Why a file cannot be used as a backup.
#[derive(Debug)]
pub(crate) enum FormatError {
    /// The file does not start like a backup.
    NotABackup,
    /// The file is a database or snapshot of etcd.
    Bbolt,
    /// The file is shorter or longer than its header says.
    Length {
        /// The file's length in bytes.
        actual: u64,
        /// The length that follows from the header, or the smallest one if that is incomplete.
        expected: u64,
    },
    /// The checksum does not match.
    Checksum,
    /// The checksum matches, but the version or the content is unknown.
    Unsupported,
    /// Reading has failed.
    Io(io::Error),
}

impl From<io::Error> for FormatError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The bytes of a backup file, encoded one chunk at a time.
pub(crate) struct Chunks {
    header: Option<Vec<u8>>,
    encoder: Encoder,
    snapshot_bytes: u64,
    /// The number of bytes yielded so far.
    position: u64,
    hash: Context,
}

impl Chunks {
    /// Encodes the whole state once to measure it, which may take seconds. Passes the length of
    /// each chunk to `on_measured`.
    pub(crate) fn new(backup: Backup, on_measured: impl Fn(usize)) -> Self {
        let mut encoder = Encoder::new(backup.snapshot, CHUNK_BYTES);
        let mut snapshot_bytes = 0;
        loop {
            let Some((chunk, is_last)) = encoder.chunk(snapshot_bytes) else { continue };
            on_measured(chunk.len());
            snapshot_bytes += chunk.len() as u64;
            if is_last {
                break;
            }
        }
        let fields = [
            snapshot_bytes,
            backup.source as u64,
            backup.created_at.cast_unsigned(),
            backup.cluster.0,
            backup.committed_index.0,
            backup.committed_revision.0,
        ];
        let fields = fields.map(u64::to_le_bytes);
        let header = Some([&MAGIC[..], &[VERSION], fields.as_flattened()].concat());
        Self { header, encoder, snapshot_bytes, position: 0, hash: Context::new(&SHA256) }
    }

    /// The length of the file in bytes.
    pub(crate) fn total_bytes(&self) -> u64 {
        file_bytes(self.snapshot_bytes)
    }

    /// The number of bytes that have not been yielded yet.
    pub(crate) fn remaining_bytes(&self) -> u64 {
        self.total_bytes() - self.position
    }
}

impl Iterator for Chunks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let offset = self.position.saturating_sub(HEADER_BYTES as u64);
        let chunk = match (self.header.take(), self.remaining_bytes()) {
            (Some(header), _) => header,
            (None, 0) => return None,
            (None, _) if offset < self.snapshot_bytes => loop {
                if let Some((chunk, _)) = self.encoder.chunk(offset) {
                    break chunk;
                }
            },
            (None, left) if left > CHECKSUM_BYTES as u64 => vec![0; left as usize - CHECKSUM_BYTES],
            (None, _) => self.hash.clone().finish().as_ref().to_vec(),
        };
        self.hash.update(&chunk);
        self.position += chunk.len() as u64;
        Some(chunk)
    }
}

/// The length of a file whose snapshot has this length. Saturates.
fn file_bytes(snapshot_bytes: u64) -> u64 {
    let blocks = snapshot_bytes.saturating_add(HEADER_BYTES as u64).div_ceil(BLOCK_BYTES);
    blocks.saturating_mul(BLOCK_BYTES).saturating_add(CHECKSUM_BYTES as u64)
}

/// Checks the length and the checksum of a backup of any version, in constant memory.
///
/// # Errors
/// Any [`FormatError`] except `Unsupported`.
pub(crate) fn verify(
    file: &mut (impl Read + Seek),
    progress: &Progress,
) -> Result<Checksum, FormatError> {
    let actual = file.seek(SeekFrom::End(0))?;
    let header = read_header(file)?;
    if header[BBOLT_MAGIC_OFFSET..].starts_with(&BBOLT_MAGIC) && !header.starts_with(MAGIC) {
        return Err(FormatError::Bbolt);
    }
    let expected = match header.strip_prefix(MAGIC) {
        None => return Err(FormatError::NotABackup),
        Some([VERSION, ..]) => file_bytes(fields(&header)[0]),
        Some(_) => actual.max(file_bytes(0)),
    };
    if actual != expected {
        return Err(FormatError::Length { actual, expected });
    }
    file.rewind()?;
    let mut hash = Context::new(&SHA256);
    read_chunks(file, actual - CHECKSUM_BYTES as u64, "Verifying", progress, |chunk| {
        hash.update(chunk);
        Ok(())
    })?;
    let mut checksum = [0; CHECKSUM_BYTES];
    file.read_exact(&mut checksum)?;
    let matches = hash.finish().as_ref() == checksum;
    if matches { Ok(Checksum(checksum)) } else { Err(FormatError::Checksum) }
}

/// Verifies and decodes a backup. Memory use is proportional to the state that the file holds.
///
/// # Errors
/// Any [`FormatError`]. No input causes a panic.
pub(crate) fn decode(
    file: &mut (impl Read + Seek),
    progress: &Progress,
) -> Result<(Backup, Checksum), FormatError> {
    let checksum = verify(file, progress)?;
    let header = read_header(file)?;
    let [snapshot_bytes, source, created_at, cluster, index, revision] = fields(&header);
    let sources = [Source::Cluster, Source::DataDirectory, Source::Etcd];
    let source = sources.into_iter().find(|known| *known as u64 == source);
    let (Some(source), VERSION) = (source, header[MAGIC.len()]) else {
        return Err(FormatError::Unsupported);
    };
    let mut decoder = Decoder::for_backup();
    read_chunks(file, snapshot_bytes, "Loading", progress, |chunk| {
        decoder.push(chunk).map_err(|_| FormatError::Unsupported)
    })?;
    let snapshot = decoder.finish().map_err(|_| FormatError::Unsupported)?;
    let (last, store) = (snapshot.meta.last, &snapshot.store);
    let is_usable = [last.term.0, last.index.0].iter().all(|it| (1..=POSITION_MAX).contains(it))
        && store.last_command_time().0 <= TIME_MAX
        && store.settings().cluster_version <= CLUSTER_VERSION_MAX;
    if !is_usable {
        return Err(FormatError::Unsupported);
    }
    let backup = Backup {
        source,
        created_at: created_at.cast_signed(),
        cluster: ClusterId(cluster),
        committed_index: Index(index),
        committed_revision: Revision(revision),
        snapshot,
    };
    Ok((backup, checksum))
}

/// Reads the header. Bytes beyond the end of the file read as zeros.
fn read_header(file: &mut (impl Read + Seek)) -> io::Result<[u8; HEADER_BYTES]> {
    file.rewind()?;
    let mut header = [0; HEADER_BYTES];
    file.chain(io::repeat(0)).read_exact(&mut header)?;
    Ok(header)
}

fn fields(header: &[u8; HEADER_BYTES]) -> [u64; 6] {
    let (words, _) = header.as_chunks();
    std::array::from_fn(|field| u64::from_le_bytes(words[field + 1]))
}

/// Passes the next `length` bytes of `file` to `consume`.
fn read_chunks(
    file: &mut impl Read,
    length: u64,
    step: &str,
    progress: &Progress,
    mut consume: impl FnMut(&[u8]) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    let (mut buffer, mut done) = (vec![0; length.min(CHUNK_BYTES as u64) as usize], 0);
    while done < length {
        let chunk = &mut buffer[..(length - done).min(CHUNK_BYTES as u64) as usize];
        file.read_exact(chunk)?;
        consume(chunk)?;
        done += chunk.len() as u64;
        progress.bytes(step, done, length);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::EntryId;
    use raft_core::raft::message::SnapshotMeta;
    use raft_core::store::Store;
    use raft_core::store::auth::Caller;
    use raft_core::store::command::{Command, Condition, Write};
    use raft_core::time::ClusterTime;
    use raft_core::wal::Snapshot;
    use ring::digest::digest;

    fn backup(value_bytes: usize) -> Backup {
        let (mut store, time) = (Store::default(), ClusterTime(5));
        let value = vec![7; value_bytes].into();
        let write = Write::set("key".into(), value, Condition::Any);
        store
            .apply(Index(3), time, &Command { session: None, write, caller: Caller::Anonymous })
            .1
            .unwrap();
        let meta =
            SnapshotMeta { last: EntryId::new(2, 3), time, configuration: Default::default() };
        let backup = Backup::new(Source::DataDirectory, ClusterId(9), Snapshot { meta, store });
        Backup { created_at: 1_000, committed_index: Index(1), ..backup }
    }

    fn encode(backup: Backup) -> Vec<u8> {
        Chunks::new(backup, drop).collect::<Vec<_>>().concat()
    }

    fn read(bytes: &[u8]) -> Result<Backup, FormatError> {
        decode(&mut io::Cursor::new(bytes), &Progress::new(false)).map(|(backup, _)| backup)
    }

    fn with_new_checksum(bytes: &[u8]) -> Vec<u8> {
        let content = &bytes[..bytes.len() - CHECKSUM_BYTES];
        [content, digest(&SHA256, content).as_ref()].concat()
    }

    #[test]
    fn every_padding_round_trips_and_suits_etcdctl() {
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
        let snapshot = raft_core::wal::snapshot::encode(&meta, &store);
        let fields = [snapshot.len() as u64, 1, 1_000, 9, 1, 2].map(u64::to_le_bytes);
        let start = [b"RAFTKVB\x01", fields.as_flattened(), &snapshot].concat();
        assert!(encode(backup(1)).starts_with(&start));
    }

    #[test]
    fn damage_is_detected_and_not_taken_for_another_version() {
        let bytes = encode(backup(1));
        let is_damaged = |bytes: &[u8]| {
            read(bytes)
                .is_err_and(|it| !matches!(it, FormatError::Unsupported | FormatError::Io(_)))
        };
        assert!(is_damaged(&[&bytes[..], &[0]].concat()));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(is_damaged(&flipped) && is_damaged(&bytes[..at]), "byte {at}");
        }
    }

    #[test]
    fn unknown_content_with_a_valid_checksum_is_unsupported() {
        for at in [MAGIC.len(), 16, HEADER_BYTES + 7, HEADER_BYTES + 11] {
            let mut bytes = encode(backup(1));
            bytes[at] = 0xff;
            let result = read(&with_new_checksum(&bytes));
            assert!(matches!(result, Err(FormatError::Unsupported)), "byte {at}");
        }
        let mut far_ahead = backup(1);
        far_ahead.snapshot.meta.last.index = Index(u64::MAX);
        assert!(matches!(read(&encode(far_ahead)), Err(FormatError::Unsupported)));
    }

    #[test]
    fn database_of_etcd_is_recognized() {
        let page = [&[0; 16][..], &[0xed, 0xda, 0x0c, 0xed], &[0; 4_076]].concat();
        assert!(matches!(read(&page), Err(FormatError::Bbolt)));
    }
}
