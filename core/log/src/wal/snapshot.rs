//! The snapshot format, used both on disk and in InstallSnapshot.
//!
//! A snapshot is a header, a sequence of length-prefixed *parts* (the metadata, then the store's
//! logical state), and a checksum. The bytes do not depend on how they are split into
//! chunks, so [`Encoder`] and [`Decoder`] can stream a large snapshot with bounded work per chunk.
//! `docs/design/formats.md` specifies the bytes.
//!
//! A *whole* snapshot has all values, and is what other nodes and backups get. A node saves its own
//! state as a *local* snapshot. That has only the store's settings, and in its second part the
//! *manifest*, which lists the [journal](raft_kv_store::journal) and the [value
//! files](raft_kv_store::values).
//!
//! A node stores a whole snapshot as a *received* one. That has the same parts with handles in
//! place of the large values, and then the list of their files.

mod decoder;
mod encoder;
mod format_check;
mod receiver;

pub use decoder::Decoder;
pub use encoder::Encoder;
pub use format_check::FormatCheck;
pub use receiver::Receiver;

use crate::wal::Snapshot;
use raft_kv_consensus::SnapshotMeta;
use raft_kv_protocol::binary;
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use raft_kv_store::Store;
use raft_kv_store::files::FileId;
use raft_kv_store::state::{Cursor, Header, Stored};
use serde::{Deserialize, Serialize};
use std::fmt;

const MAGIC: &[u8; 7] = b"RAFTKVS";
const VERSION: u8 = 6;
const LOCAL_VERSION: u8 = 8;
const RECEIVED_VERSION: u8 = 9;
const HEADER_BYTES: usize = MAGIC.len() + 1;

/// A zero length, which terminates the sequence of parts.
const NO_MORE_PARTS: [u8; LENGTH_BYTES] = [0; LENGTH_BYTES];
const LENGTH_BYTES: usize = 4;

/// The maximum size of a part, which can hold two versions of a key. Without it, one flipped bit in
/// a length could make the decoder buffer the rest of the input.
const PART_BYTES_MAX: usize = 2 * REQUEST_BYTES_CEILING + (1 << 20);

/// The first part. Each later one is a [`Part`](raft_kv_store::state::Part) of the store.
#[derive(Serialize, Deserialize)]
struct FirstPart {
    meta: SnapshotMeta,
    header: Header,
}

/// Why a snapshot cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The magic number is missing.
    NotASnapshot,
    /// The snapshot has this unsupported format version.
    Version(u8),
    /// The data is truncated, malformed or fails its checksum.
    Corrupt,
    /// This journal file of a local snapshot is corrupt or cannot be read.
    File(FileId),
    /// The caller has stopped the loading of a local snapshot.
    Interrupted,
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotASnapshot => write!(f, "not a snapshot"),
            Self::Version(have) => {
                write!(f, "unsupported snapshot version {have}, expected {VERSION}")
            }
            Self::Corrupt => write!(f, "corrupt snapshot"),
            Self::File(id) => write!(f, "journal file {:016x} is corrupt or missing", id.number),
            Self::Interrupted => write!(f, "interrupted"),
        }
    }
}

impl std::error::Error for SnapshotError {}

/// The length of a whole snapshot in bytes. It visits every version, but reads no value.
pub fn length(meta: &SnapshotMeta, store: &Store) -> u64 {
    let first = binary::length(&FirstPart { meta: meta.clone(), header: store.header() });
    let parts = store.parts_after(&Cursor::Start).filter_map(|(_, part)| part);
    let lengths = parts.map(|part| Stored(part).inlined_length()).chain([first]);
    let framing = HEADER_BYTES + NO_MORE_PARTS.len() + size_of::<u32>();
    lengths.map(|bytes| (LENGTH_BYTES + bytes) as u64).sum::<u64>() + framing as u64
}

/// Encodes a whole snapshot. The encoding is canonical: equal states give equal bytes.
///
/// # Panics
///
/// If a value is in a corrupt file. Use an [`Encoder`] for a store with files on a real disk.
pub fn encode(meta: &SnapshotMeta, store: &Store) -> Vec<u8> {
    let snapshot = Snapshot { meta: meta.clone(), store: store.clone() };
    let chunk = Encoder::new(snapshot, usize::MAX).chunk(0).expect("the files are intact");
    chunk.expect("offset 0 needs no seek").0
}

/// The inverse of [`encode`].
///
/// # Errors
///
/// If `bytes` are not exactly one valid snapshot. No input causes a panic.
pub fn decode(bytes: &[u8]) -> Result<Snapshot, SnapshotError> {
    let mut decoder = Decoder::default();
    // Push in chunks, because the decoder copies its input.
    for chunk in bytes.chunks(64 << 10) {
        decoder.push(chunk)?;
    }
    decoder.finish()
}
