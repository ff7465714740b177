//! The write-ahead log (WAL) format.
//!
//! This module does no I/O. [`Wal::append`] turns a [`DiskWrite`] into disk operations for the
//! driver to execute, and [`replay()`] recovers a node's durable state from the bytes on disk. The
//! simulator therefore tears and corrupts the same bytes as a real disk. `docs/design/formats.md`
//! specifies them.
//!
//! The log is a sequence of *segments*: fixed-size files that are zero-filled before use and
//! recycled afterwards, because a growing file needs a metadata update on every fsync. A segment
//! holds one *record* per write. A record means "from this index on, the log is these entries", so
//! resolving a conflict never truncates a file. It also carries everything else that the write
//! changes, so term, vote and entries are updated atomically.
//!
//! At startup, the driver must fsync what it has read before restoring a node from it. After a
//! process crash, some of that data may exist only in the page cache.
//!
//! Each record has three safeguards:
//! - A checksum, seeded with a per-log *salt* that clients do not know. A stored value therefore
//!   cannot be crafted to look like a record.
//! - Its byte *position* in the whole log, and the previous record's checksum. These expose
//!   leftovers in a recycled segment and misdirected writes.
//! - The *synced* position: how much of the log was durable when the record was written. An
//!   unreadable record below any synced position is corruption. One beyond all of them is a *torn
//!   tail*: a write that was never acknowledged and can be discarded.
//!
//! Data with a valid checksum that cannot be decoded is neither: it is [`Unsupported`].

mod index;
mod last_record;
mod rebuild;
mod record;
mod replay;
mod segment;
pub mod snapshot;
mod tail;
mod writer;

pub use index::{LogIndex, LogRange, LogRetention, Run};
pub use rebuild::Rebuild;
pub use rebuild::commands_of;
pub use replay::{Replay, ReplayError, Replayed, replay};
pub use segment::{Owner, SEGMENT_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader};
pub use tail::Tail;
pub use writer::Wal;

use raft_kv_consensus::{Entry, HardState, SnapshotMeta};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, Index, WriteSeq};
use raft_kv_store::Store;
use raft_kv_store::files::FileId;
use raft_kv_store::journal::StoreFiles;
use std::fmt;

/// Stored data whose checksum is valid but whose content is unknown. Another version of raft-kv
/// wrote it and can still read it, so it must never be discarded as torn or corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// The format version that the data names. It equals `supported` if the data has an unknown
    /// variant or field.
    pub found: u32,
    /// The format version that this build reads and writes.
    pub supported: u32,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { found, supported } = self;
        if found == supported {
            write!(f, "format version {found} with content that this build does not know")
        } else {
            write!(f, "format version {found}, but this build supports only version {supported}")
        }
    }
}

/// One atomic disk write: everything that changed since the previous write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskWrite {
    /// The sequence number, which the driver reports once the write is durable.
    pub seq: WriteSeq,
    /// Term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// A new local snapshot, which makes the entries it covers obsolete. Boxed because it is large
    /// and rare. It may end at the same entry as the previous one, and then replaces its files.
    pub snapshot: Option<Box<Snapshot>>,
    /// Chunks of a leader's snapshot, each with its byte offset.
    pub received: Vec<(u64, Bytes)>,
    /// Set if the received chunks are complete. That snapshot replaces the entire log.
    pub installed: Option<Box<SnapshotMeta>>,
    /// The index of the first of `entries`.
    pub first: Index,
    /// Replaces the log from `first` on. If empty, the log is unchanged.
    pub entries: Vec<Entry>,
    /// Entries up to this index are committed, and were made durable by earlier writes.
    pub commit: Index,
}

impl DiskWrite {
    /// A write that installs `snapshot` from a single chunk.
    pub fn installing(Snapshot { meta, store }: &Snapshot) -> Self {
        let received = vec![(0, snapshot::encode(meta, store).into())];
        Self { received, installed: Some(Box::new(meta.clone())), ..Self::default() }
    }

    /// The metadata of the local or installed snapshot, if there is one.
    pub fn snapshot_meta(&self) -> Option<&SnapshotMeta> {
        self.installed.as_deref().or(self.snapshot.as_ref().map(|snapshot| &snapshot.meta))
    }
}

/// A snapshot of the state machine. Cheap to clone, because stores share their data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The last included entry, and the configuration at that entry.
    pub meta: SnapshotMeta,
    /// The state at that entry.
    pub store: Store,
}

impl Snapshot {
    /// Reads back what [`Store::write_files`] has added to the `earlier` files, if this is the
    /// checkpoint of a sole member. Blocks.
    ///
    /// Committing a checkpoint deletes the previous one and the log since. A sole member has no
    /// other copy of those, so it must know that the new one can be read.
    ///
    /// # Errors
    ///
    /// This file does not have what was written to it.
    pub fn read_back(&self, earlier: &StoreFiles) -> Result<(), FileId> {
        let corrupt = self.is_only_copy().then(|| self.store.files().find_corrupt_since(earlier));
        corrupt.flatten().map_or(Ok(()), Err)
    }

    /// Whether no other member has this state.
    pub fn is_only_copy(&self) -> bool {
        self.meta.configuration.members.len() == 1
    }
}

/// A disk operation for the driver. It executes the operations of one write in order, then fsyncs
/// every segment it wrote to. Only then is the write durable, and only then may `Retire` run.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    /// [Writes the files](Store::write_files) of the snapshot, and then stores it
    /// atomically as a [local](snapshot::Encoder::local) one: write a temporary file, fsync,
    /// rename, fsync the directory. The snapshot is not encoded yet, so that the driver can stream
    /// it in chunks.
    StoreSnapshot(Box<Snapshot>),
    /// Appends to the temporary file for a leader's snapshot. It need not survive a crash.
    Receive {
        /// The length of the file so far, or 0 to empty it first.
        offset: u64,
        /// The chunk.
        bytes: Bytes,
    },
    /// Makes that file the snapshot up to this entry: fsync, rename, fsync the directory.
    StoreReceived(EntryId),
    /// Creates a zero-filled segment, or recycles one that is long enough, and writes its header.
    OpenSegment {
        /// The segment number, which determines the file name.
        number: u64,
        /// Its length in bytes.
        bytes: u64,
        /// The encoded [`SegmentHeader`].
        header: Vec<u8>,
    },
    /// Writes a record into a segment.
    Write {
        /// The segment number.
        number: u64,
        /// The byte offset within the segment.
        offset: u64,
        /// The encoded record.
        bytes: Vec<u8>,
    },
    /// Takes the segments below `segment` out of the log, and deletes all snapshots except
    /// `snapshot`. The driver recycles those segments, or [keeps](LogIndex::retain) them apart. A
    /// value or journal file that `snapshot` does not list goes once no clone of the store has it.
    Retire {
        /// The first segment still needed.
        segment: u64,
        /// The one snapshot still needed.
        snapshot: Option<EntryId>,
    },
}
