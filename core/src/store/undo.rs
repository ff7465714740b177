//! The undo history: compacted changes that a node keeps in files of its own.
//!
//! Compaction makes old revisions unreadable for ranges and watches, as in etcd. Before a node
//! frees their changes, it writes them to an *undo file*. Reads of a key's versions and of the
//! changes to a range continue into these files, so a mistake can be found and reverted long after
//! Kubernetes has compacted it.
//!
//! The files are not replicated, and no write depends on them. A node keeps only an unbroken run of
//! them that ends where its history in memory begins:
//!
//! ```text
//!        oldest                    saved       compacted           current
//!   gone   |  file  | file | file    |  in memory  |    in memory     |
//!          '---------------- undo history ---------'---- history -----'
//! ```
//!
//! Whatever would leave a gap removes all files before that gap, so the oldest revision says
//! exactly how far back the node reaches.

mod format;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use format::UndoFile;
pub(super) use read::Reader;
pub use read::UndoSource;
pub use write::{UndoFailure, UndoWrite};

use crate::blocks::ReadAt;
use crate::bytes::Bytes;
use crate::id::{Incarnation, Index, Revision};
use crate::store::Store;
use crate::time::UnixTime;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The undo files of a node, each named by its last revision.
pub trait UndoDirectory {
    /// Opens the file that ends with revision `last`. Returns `None` if that is impossible.
    fn open(&self, last: Revision) -> Option<Box<dyn ReadAt>>;

    /// Reports that this many `bytes` have been passed to the compressor for a new file.
    fn on_compressed(&self, _bytes: u64) {}
}

/// A directory in memory, for a simulated node or one without undo files.
pub type MemoryDirectory = BTreeMap<Revision, Bytes>;

impl UndoDirectory for MemoryDirectory {
    fn open(&self, last: Revision) -> Option<Box<dyn ReadAt>> {
        Some(Box::new(self.get(&last)?.clone()))
    }
}

/// How a node keeps its undo history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoSettings {
    /// For how long after it was made a change is kept. A file goes as a whole, so a change can
    /// stay for a sixteenth longer.
    pub retention: Duration,
    /// What the entries up to this one have compacted is not kept. It is the end of the log when
    /// the undo history was turned on, so that replaying the log revives nothing that an operator
    /// has removed.
    pub since: Index,
    /// The node's incarnation. It seeds the checksums of the files.
    pub incarnation: Incarnation,
    /// The size of a block before compression, in bytes.
    pub block_bytes: usize,
    /// A file takes the changes that count for about this many bytes of history in memory.
    pub batch_bytes: u64,
    /// Small files are merged up to this many bytes, or more if there are very many.
    pub merged_bytes: u64,
    /// A page ends once this many blocks were read for it, even if it is still empty.
    pub scanned_blocks_max: usize,
}

impl UndoSettings {
    /// The settings of a real node.
    pub fn new(retention: Duration, since: Index, incarnation: Incarnation) -> Self {
        Self {
            retention,
            since,
            incarnation,
            block_bytes: 128 << 10,
            batch_bytes: 32 << 20,
            merged_bytes: 1 << 20,
            scanned_blocks_max: 256,
        }
    }

    fn salt(&self) -> u32 {
        self.incarnation.0 as u32
    }
}

/// Work on the undo files. The driver executes the tasks in order, and off its main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UndoTask {
    /// Writes a file. The driver makes it durable, and then reports the result.
    Write(Box<UndoWrite>),
    /// Removes the file that ends with this revision, if any. That need not survive a crash.
    Remove(Revision, Removal),
}

/// Why an undo file is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// A newer file has its changes.
    Merged,
    /// Its changes are older than the retention.
    Expired,
    /// The disk is short of space.
    Space,
    /// It is corrupt or missing, or a later file is.
    Corruption,
    /// The node lacks some of the changes after it, for example after a leader's snapshot.
    Gap,
    /// An administrator has purged the history.
    Purged,
}

/// The run of undo files that a node has. Cloning it takes constant time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoHistory {
    settings: UndoSettings,
    /// The oldest first. Each starts where the one before it ends.
    files: Arc<Vec<UndoFile>>,
    /// The changes up to this revision are in `files`, or are given up.
    saved: Revision,
    /// The total length of `files`.
    bytes: u64,
}

impl UndoHistory {
    /// Finds the run among the files that a starting node has, given their names in ascending
    /// order. Reads only their trailers. Appends a removal to `tasks` for each other file.
    pub fn open(
        settings: UndoSettings,
        names: impl IntoIterator<Item = Revision>,
        directory: &dyn UndoDirectory,
        tasks: &mut Vec<UndoTask>,
    ) -> Self {
        let mut files: Vec<UndoFile> = Vec::new();
        // A crash can bring back any of the files that a newer one has replaced, so the newest
        // file decides which one precedes it (seed 3051).
        for last in Vec::from_iter(names).into_iter().rev() {
            let read = || UndoFile::read(&*directory.open(last)?, settings.salt()).ok();
            let found = match files.last().map(|later| last.cmp(&later.after())) {
                Some(Ordering::Greater) => Err(Removal::Merged),
                Some(Ordering::Less) => Err(Removal::Gap),
                _ => read().filter(|file| file.last() == last).ok_or(Removal::Corruption),
            };
            match found {
                Ok(file) => files.push(file),
                Err(reason) => tasks.push(UndoTask::Remove(last, reason)),
            }
        }
        files.reverse();
        // The first revision has no changes.
        let saved = files.last().map_or(Revision(1), UndoFile::last);
        let bytes = files.iter().map(UndoFile::bytes).sum();
        Self { settings, files: Arc::new(files), saved, bytes }
    }

    /// How the history is kept.
    pub fn settings(&self) -> &UndoSettings {
        &self.settings
    }

    /// The files, oldest first.
    pub fn files(&self) -> &[UndoFile] {
        &self.files
    }

    /// The total length of the files in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last revision whose changes the store may free.
    pub fn saved(&self) -> Revision {
        self.saved
    }

    /// Adds a file that has been written, and removes those that it replaces or cuts off.
    pub(crate) fn add(&mut self, file: UndoFile, tasks: &mut Vec<UndoTask>) {
        if file.last() <= self.saved {
            return tasks.push(UndoTask::Remove(file.last(), Removal::Gap));
        }
        let files = Arc::make_mut(&mut self.files);
        while let Some(merged) = files.pop_if(|older| older.after() >= file.after()) {
            self.bytes -= merged.bytes();
            tasks.push(UndoTask::Remove(merged.last(), Removal::Merged));
        }
        if files.last().is_some_and(|older| older.last() != file.after()) {
            self.remove_oldest(Removal::Gap, tasks, |_, _| true);
        }
        (self.saved, self.bytes) = (file.last(), self.bytes + file.bytes());
        Arc::make_mut(&mut self.files).push(file);
    }

    /// Removes the oldest file for as long as `is_due` holds for it and for the total length.
    pub(crate) fn remove_oldest(
        &mut self,
        reason: Removal,
        tasks: &mut Vec<UndoTask>,
        is_due: impl Fn(&UndoFile, u64) -> bool,
    ) {
        let mut count = 0;
        while let Some(file) = self.files.get(count).filter(|file| is_due(file, self.bytes)) {
            tasks.push(UndoTask::Remove(file.last(), reason));
            (count, self.bytes) = (count + 1, self.bytes - file.bytes());
        }
        if count > 0 {
            Arc::make_mut(&mut self.files).drain(..count);
        }
    }

    /// Gives up the changes up to `revision`, unless they are saved.
    pub(crate) fn skip_to(&mut self, revision: Revision, why: Removal, tasks: &mut Vec<UndoTask>) {
        if revision > self.saved {
            if why == Removal::Space && self.files.is_empty() {
                // There is no such file, but the driver reports the loss.
                tasks.push(UndoTask::Remove(revision, why));
            }
            self.remove_oldest(why, tasks, |_, _| true);
            self.saved = revision;
        }
    }

    /// Gives up what `store` does not have, and what it must not keep after entry `applied`.
    ///
    /// Until it has applied its own admission, a new or resynced node replays what the others may
    /// have removed from their files, such as a leaked secret.
    pub(crate) fn follow(
        &mut self,
        store: &Store,
        applied: Index,
        is_admitted: bool,
        tasks: &mut Vec<UndoTask>,
    ) {
        let purged = store.last_purge().revision;
        self.remove_oldest(Removal::Purged, tasks, |file, _| file.after() < purged);
        self.skip_to(purged, Removal::Purged, tasks);
        let is_kept = is_admitted && applied > self.settings.since;
        let first = if is_kept { store.mvcc.floor() } else { store.compact_revision() };
        self.skip_to(first, Removal::Gap, tasks);
    }

    /// Gives up the files and the compacted changes that have outlived the retention at `now`.
    pub(crate) fn expire(&mut self, store: &Store, now: UnixTime, tasks: &mut Vec<UndoTask>) {
        let limit = now - self.settings.retention;
        self.remove_oldest(Removal::Expired, tasks, |file, _| file.last_time() < limit);
        let precedes_kept = |revision: Revision| store.time_of(revision.next()) >= limit;
        if self.saved < store.compact_revision() && !precedes_kept(self.saved) {
            let expired = store.first_revision(self.saved, precedes_kept);
            self.skip_to(expired.min(store.compact_revision()), Removal::Expired, tasks);
        }
    }
}
