//! What the storage asks of the driver, and what the driver reports.

use crate::storage::clones::CloneHolder;
use crate::storage::measurement::{DiskCapacity, DiskSpace};
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_store::journal::StoreFiles;
use raft_kv_store::journal::undo::Removal;
use raft_kv_store::values::CorruptFile;

/// Work on the disk. The driver executes the tasks in order, after the writes of the log that it
/// already has, and before the write that comes with them. Only a commit may overtake those.
///
/// A checkpoint begins with the [snapshot](raft_kv_log::wal::DiskWrite::snapshot) of a write. The
/// driver then *prepares* it in the background: it [writes the store's
/// files](raft_kv_store::Store::write_files), and then the snapshot to a temporary file. There is
/// at most one checkpoint at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageTask {
    /// Makes the prepared checkpoint the one that a restart loads. The report is
    /// [`StorageInput::CheckpointCommitted`] or [`StorageInput::CheckpointSkipped`].
    CommitCheckpoint,
    /// Prepares the snapshot of the failed checkpoint again.
    RetryCheckpoint,
    /// Forgets the prepared or failed checkpoint, and deletes its temporary file.
    DiscardCheckpoint,
    /// Keeps an empty file of this many bytes in the data directory from now on, as far as there is
    /// space for it. A checkpoint counts that space as free, and gets it if nothing else is.
    KeepReserve(u64),
    /// Continues the log in a new segment, and deletes older ones from now on instead of recycling
    /// them. The report is [`StorageInput::SegmentStarted`].
    StartSegment {
        /// The entry of the purge that needs this.
        purge: Index,
    },
    /// Waits until all files that the latest checkpoint has made obsolete are deleted, including
    /// the segments before `first_segment`. Then durably records that the purge is complete, and
    /// reports [`StorageInput::PurgeComplete`].
    FinishPurge {
        /// The entry of the purge.
        purge: Index,
        /// The first segment that has nothing from before it.
        first_segment: u64,
    },
    /// Tells the holder of a clone that it has become costly. From now on it must wait for nothing
    /// but the disk, because the log will soon wait for it.
    Hurry(CloneHolder),
    /// [Lets go](StoreFiles::give_up_undo) of the undo history up to a revision, in the committed
    /// checkpoint and in one that has failed, and of that checkpoint's
    /// [backfill](StoreFiles::give_up_backfill). Tells the operator if that is before its time.
    ReleaseUndo {
        /// The last revision that is lost.
        until: Revision,
        /// Why it is lost.
        reason: Removal,
    },
    /// Tells the operator that the journal file with this number is corrupt, and is being replaced.
    ReportCorruptJournal(u64),
}

/// What the driver reports about the disk, for [`Input::Storage`](crate::Input::Storage).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageInput {
    /// States how much data the disk can hold, before compression, for a driver that cannot measure
    /// that. With `None`, it follows from the measurements again.
    Capacity(Option<DiskCapacity>),
    /// A measurement of the disk. Before the first, the files may take any space, and a leader sets
    /// no limits unless the capacity is stated.
    Space(DiskSpace),
    /// From now on, the cache may take at most this many bytes, however large its limit is.
    CacheRoom(u64),
    /// Identifies the oldest read of a file that is in progress, on any thread, including one that
    /// has failed and is being repeated. The driver reports each change, at least as often as
    /// heartbeats are sent. It numbers its reads in the order in which they begin.
    OldestRead(Option<u64>),
    /// The driver could not read a value from a clone of the store, as for a backup.
    Corruption(CorruptFile),
    /// The files of the checkpoint are durable, and the driver has dropped its snapshot.
    CheckpointPrepared,
    /// A restart would load the checkpoint. A simple driver may store a checkpoint as part of its
    /// write, and then reports only this.
    CheckpointCommitted {
        /// The files that it lists.
        files: StoreFiles,
        /// The first segment of the log that a restart still reads.
        first_segment: u64,
    },
    /// The disk had no room to prepare the checkpoint. The driver keeps its snapshot until it is
    /// retried, discarded or replaced by that of a later write.
    CheckpointFailed {
        /// Whether files are being deleted. Like after any write that finds the disk full, the
        /// driver has begun to delete what it keeps only for lagging nodes.
        is_deleting: bool,
    },
    /// The driver has given up the checkpoint, and nothing has changed.
    CheckpointSkipped,
    /// The holder of a clone has encoded this many more bytes of it.
    CloneProgress {
        /// The holder.
        holder: CloneHolder,
        /// The bytes since its last report.
        bytes: u64,
    },
    /// A transfer or a backup has dropped its clone. This report must never be left out.
    CloneReleased(CloneHolder),
    /// The result of [`StorageTask::StartSegment`].
    SegmentStarted {
        /// The entry of the purge.
        purge: Index,
        /// The number of the new segment.
        segment: u64,
    },
    /// No file has anything left that the purge of this entry has removed. The driver also reports
    /// its record of that at startup.
    PurgeComplete(Index),
}
