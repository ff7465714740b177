//! The run of undo files that a node has: which file is written next, and which are removed.
//!
//! A store that is compacted every second would leave 86,400 small files a day. A new file
//! therefore takes over the small ones before it, as in a binary counter. Each change is copied
//! only a few times that way, and the number of files stays within a few thousand.

use crate::config::Limits;
use crate::id::{Index, Revision};
use crate::store::Store;
use crate::store::undo::directory::{UndoDirectory, UndoSettings};
use crate::store::undo::format::UndoFile;
use crate::store::undo::write::UndoWrite;
use crate::time::UnixTime;
use std::cmp::Ordering;
use std::sync::Arc;

/// Work on the undo files. The driver executes the tasks in order, and off its main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UndoTask {
    /// Writes a file. The driver makes it durable, and then reports the result.
    Write(Box<UndoWrite>),
    /// Removes the file that ends with this revision, if any. That need not survive a crash.
    Remove(Revision, Removal),
    /// Only reports that all earlier tasks are done. The checkpoint that ends with this entry waits
    /// for that.
    Barrier(Index),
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
    pub(super) settings: UndoSettings,
    /// The oldest first. Each starts where the one before it ends.
    pub(super) files: Arc<Vec<UndoFile>>,
    /// The changes up to this revision are in `files`, or are given up.
    pub(super) written: Revision,
    /// The total length of `files`.
    pub(super) bytes: u64,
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
        let written = files.last().map_or(Revision(1), UndoFile::last);
        let bytes = files.iter().map(UndoFile::bytes).sum();
        Self { settings, files: Arc::new(files), written, bytes }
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
    pub fn written(&self) -> Revision {
        self.written
    }

    /// Adds a file that has been written, and removes those that it replaces or cuts off.
    pub(crate) fn add(&mut self, file: UndoFile, tasks: &mut Vec<UndoTask>) {
        if file.last() <= self.written {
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
        (self.written, self.bytes) = (file.last(), self.bytes + file.bytes());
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

    /// Gives up the changes up to `revision`, unless they are written.
    pub(crate) fn skip_to(&mut self, revision: Revision, why: Removal, tasks: &mut Vec<UndoTask>) {
        if revision > self.written {
            if why == Removal::Space && self.files.is_empty() {
                // There is no such file, but the driver reports the loss.
                tasks.push(UndoTask::Remove(revision, why));
            }
            self.remove_oldest(why, tasks, |_, _| true);
            self.written = revision;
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
        if self.written < store.compact_revision() && !precedes_kept(self.written) {
            let expired = store.first_revision(self.written, precedes_kept);
            self.skip_to(expired.min(store.compact_revision()), Removal::Expired, tasks);
        }
    }
}

/// A file spans at most this fraction of the retention.
const SPAN_DIVISOR: u32 = 16;

/// Files are merged up to this fraction of their total length.
const MERGED_DIVISOR: u64 = 1_024;

impl UndoHistory {
    /// Whether the compacted changes that are not written take so much memory that they must not
    /// wait for more.
    pub(crate) fn is_write_urgent(&self, store: &Store, limits: &Limits) -> bool {
        let bytes_from = |revision| store.mvcc.history_bytes_from(revision);
        self.written < store.compact_revision()
            && (store.has_backlog(limits)
                || bytes_from(self.written) - bytes_from(store.compact_revision())
                    >= self.settings.batch_bytes)
    }

    /// The file for the next changes `after` a revision, which `store` must have compacted and not
    /// freed. It may take `bytes_max`.
    pub(crate) fn next_write(&self, store: &Store, after: Revision, bytes_max: u64) -> UndoWrite {
        let settings = self.settings;
        let span = settings.retention / SPAN_DIVISOR;
        let first_time = store.time_of(after.next());
        let bytes_from = |revision| store.mvcc.history_bytes_from(revision);
        let is_complete = |last: Revision| {
            bytes_from(after) - bytes_from(last) >= settings.batch_bytes.min(bytes_max / 8)
                || store.time_of(last.next()) - first_time > span
        };
        let last = store.first_revision(after.next(), is_complete).min(store.compact_revision());

        let merged_max = settings.merged_bytes.max(self.bytes / MERGED_DIVISOR).min(bytes_max / 4);
        let mut count = 0;
        let mut bytes = 0;
        let newest_first = self.files.iter().rev().take_while(|_| after == self.written);
        for (index, file) in newest_first.enumerate() {
            if bytes + file.bytes > merged_max || store.time_of(last) - file.summary.after.1 > span
            {
                break;
            }
            if file.bytes <= bytes {
                count = index + 1;
            }
            bytes += file.bytes;
        }
        let merged = self.files[self.files.len() - count..].to_vec();
        let changes = store.mvcc.history().clone();
        let after = (after, store.time_of(after));
        let values = store.values.clone();
        UndoWrite { changes, values, after, last, merged, bytes_max, settings }
    }
}
