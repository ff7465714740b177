//! The snapshot format, used both on disk and in InstallSnapshot.
//!
//! A snapshot is a header, a sequence of length-prefixed *parts* (the metadata, the keys in order,
//! the sessions in order), and a checksum. The bytes do not depend on how they are split into
//! chunks, so [`Encoder`] and [`Decoder`] can stream a large snapshot with bounded work per chunk.
//! `docs/formats.md` specifies the bytes.

mod decoder;
mod encoder;
mod format_check;

pub use decoder::Decoder;
pub use encoder::Encoder;
pub use format_check::FormatCheck;

use crate::error::Error;
use crate::id::{ClientId, Index, Sequence};
use crate::kv::command::Written;
use crate::kv::store::Store;
use crate::raft::message::SnapshotMeta;
use crate::wal::Snapshot;
use serde::{Deserialize, Serialize};
use std::fmt;

const MAGIC: &[u8; 7] = b"RAFTKVS";
const VERSION: u8 = 2;
const HEADER_BYTES: usize = MAGIC.len() + 1;

/// A zero length, which terminates the sequence of parts.
const NO_MORE_PARTS: [u8; LENGTH_BYTES] = [0; LENGTH_BYTES];
const LENGTH_BYTES: usize = 4;

/// The parts of a snapshot, in order. Generic so that keys and values can be borrowed.
#[derive(Serialize, Deserialize)]
enum Part<K, V> {
    /// Exactly one, at the start.
    Start {
        meta: SnapshotMeta,
        /// The highest `last_used` of any evicted session.
        evicted_up_to: Index,
    },
    /// One per key, in ascending order.
    Key { key: K, value: V, create_revision: Index, mod_revision: Index },
    /// One per session, in ascending order of client ID.
    Session {
        client: ClientId,
        last_used: Index,
        sequence: Sequence,
        result: Result<Written, Error>,
    },
}

/// Why a snapshot cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// The magic number is missing.
    NotASnapshot,
    /// The snapshot has this unsupported format version.
    Version(u8),
    /// The data is truncated, malformed or fails its checksum.
    Corrupt,
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotASnapshot => write!(f, "not a snapshot"),
            Self::Version(have) => {
                write!(f, "unsupported snapshot version {have}, expected {VERSION}")
            }
            Self::Corrupt => write!(f, "corrupt snapshot"),
        }
    }
}

impl std::error::Error for SnapshotError {}

/// Encodes a whole snapshot. The encoding is canonical: equal states give equal bytes.
pub fn encode(meta: &SnapshotMeta, store: &Store) -> Vec<u8> {
    let snapshot = Snapshot { meta: meta.clone(), store: store.clone() };
    let (bytes, _) = Encoder::new(snapshot, usize::MAX).chunk(0).expect("offset 0 needs no seek");
    bytes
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
