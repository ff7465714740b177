//! The header of a backup file. A [snapshot](crate::wal::snapshot), padding and a SHA-256 follow.
//!
//! Every later version must keep the magic number and the SHA-256, so that a newer file can be told
//! from a corrupt one. `docs/design/formats.md` specifies the bytes.

use raft_kv_protocol::id::{ClusterId, Index, Revision};

const VERSION: u8 = 2;

/// The fields after the magic number and the version. Each takes 64 bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupHeader {
    /// The length of the snapshot.
    pub snapshot_bytes: u64,
    /// The number that says how the backup was made.
    pub source: u64,
    /// When it was made, in seconds since 1970, or 0 if that is not known.
    pub created_at: i64,
    /// The cluster that it was made from, or 0 if that is not known.
    pub cluster: ClusterId,
    /// The last entry that was known to be committed.
    pub committed_index: Index,
    /// The store's revision at that entry.
    pub committed_revision: Revision,
}

impl BackupHeader {
    /// The start of a backup file of any version.
    pub const MAGIC: &[u8; 7] = b"RAFTKVB";

    /// The encoded length.
    pub const BYTES: usize = 56;

    /// Encodes the header.
    pub fn encode(&self) -> Vec<u8> {
        let fields = [
            self.snapshot_bytes,
            self.source,
            self.created_at.cast_unsigned(),
            self.cluster.0,
            self.committed_index.0,
            self.committed_revision.0,
        ];
        [&Self::MAGIC[..], &[VERSION], fields.map(u64::to_le_bytes).as_flattened()].concat()
    }

    /// Decodes a header, or returns `None` if it has another magic number or version.
    pub fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let (words, _) = bytes.strip_prefix(Self::MAGIC)?.strip_prefix(&[VERSION])?.as_chunks();
        let field = |number: usize| u64::from_le_bytes(words[number]);
        Some(Self {
            snapshot_bytes: field(0),
            source: field(1),
            created_at: field(2).cast_signed(),
            cluster: ClusterId(field(3)),
            committed_index: Index(field(4)),
            committed_revision: Revision(field(5)),
        })
    }
}
