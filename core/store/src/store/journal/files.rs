//! The files of a store, and which of them a restart or the undo history still needs.

use crate::files::{File, FileId, Scrub, ScrubPosition, SharedFile};
use crate::store::Store;
use crate::store::journal::backfill::Backfill;
use crate::store::journal::format::ChangeFile;
use crate::store::journal::span::Reach;
use crate::store::journal::tables::{ROW_BYTES, Tables};
use crate::store::journal::undo::Undo;
use crate::values::FileSet;
use raft_kv_protocol::id::{Index, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A store's journal. Like its garbage, this is local to a node. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Journal {
    pub(super) files: Arc<JournalFiles>,
    /// `None` if the node keeps no undo history.
    pub(super) undo: Option<Undo>,
    pub(super) backfill: Backfill,
    /// The numbers of the files that are known to be corrupt, until a checkpoint replaces them.
    pub(super) corrupt: Vec<u64>,
}

/// The journal files of the latest checkpoint, without those that are no longer needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct JournalFiles {
    /// `None` if the store has had no checkpoint.
    pub(super) base: Option<File>,
    /// The oldest first. Each starts where the one before it ends, and the last ends at
    /// [`Progress::revision`].
    pub(super) changes: Vec<ChangeFile>,
    /// The files since the base that have rows. Most of them have changes too.
    pub(super) rows: Vec<File>,
    /// The result of those rows.
    pub(super) tables: Tables,
    pub(super) progress: Progress,
}

/// What the files have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The base has the keys as of this revision.
    pub(super) base_revision: Revision,
    /// The store's compacted and current revisions at the checkpoint.
    pub(super) compacted: Revision,
    pub(super) revision: Revision,
    /// The memory that everything which a restart reads has once taken, in bytes.
    pub(super) replayed_bytes: u64,
    /// The latest purge before the base.
    pub(super) purge: Index,
}

impl JournalFiles {
    /// The files with the changes that a restart replays.
    pub(super) fn replayed(&self) -> &[ChangeFile] {
        let count = self.changes.partition_point(|file| file.last() <= self.progress.base_revision);
        &self.changes[count..]
    }

    /// The files that have any change after revision `horizon`, and up to `floor`.
    pub(super) fn undo_changes(
        &self,
        horizon: Revision,
        floor: Revision,
    ) -> impl Iterator<Item = &ChangeFile> {
        let later = self.changes.iter().filter(move |file| file.last() > horizon);
        later.take_while(move |file| file.span.after.max(horizon) < floor)
    }

    /// Drops the files that a restart does not read, and that end up to revision `oldest`.
    fn drop_until(files: &mut Arc<Self>, oldest: Revision) {
        let first_needed = oldest.min(files.progress.base_revision);
        let count = files.changes.partition_point(|file| file.last() <= first_needed);
        if count > 0 {
            Arc::make_mut(files).changes.drain(..count);
        }
    }

    /// The files that a restart reads. Some appear twice.
    pub(super) fn needed_at_restart(&self) -> impl Iterator<Item = &File> {
        let changes = self.replayed().iter().map(|changes| &changes.file);
        self.base.iter().chain(changes).chain(&self.rows)
    }
}

/// The value files and the journal files that a checkpoint lists. Cloning takes constant time, and
/// a clone keeps the files readable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreFiles {
    values: FileSet,
    journal: Arc<JournalFiles>,
    backfill: Backfill,
    /// Where the node's own undo history begins.
    oldest: Option<Reach>,
    purged: Index,
}

impl StoreFiles {
    /// The files of a received snapshot, which has no journal.
    pub fn of_values(values: FileSet) -> Self {
        Self { values, ..Self::default() }
    }

    /// The value files.
    pub fn values(&self) -> &FileSet {
        &self.values
    }

    /// Lets go of the files that have only undo history up to revision `until`.
    ///
    /// The driver holds the files of the committed checkpoint, because a restart reads them. It
    /// calls this when the replica gives up
    /// that history, so that those files go without another checkpoint, also on a full disk.
    pub fn give_up_undo(&mut self, until: Revision) {
        let compacted = self.journal.progress.compacted;
        self.values.advance(until.min(compacted), compacted);
        JournalFiles::drop_until(&mut self.journal, until);
    }

    /// Lets go of the backfilled files that have only changes up to revision `until`.
    ///
    /// Unlike [`StoreFiles::give_up_undo`], this must not be applied to later checkpoints. Their
    /// backfill may reach further back again.
    pub fn give_up_backfill(&mut self, until: Revision) {
        self.backfill.drop_until(until);
    }

    /// Whether any file is backfilled.
    pub fn has_backfill(&self) -> bool {
        !self.backfill.files.is_empty()
    }

    /// The journal files, some of them twice.
    pub fn journal(&self) -> impl Iterator<Item = (u64, &SharedFile)> {
        let JournalFiles { base, changes, rows, .. } = &*self.journal;
        let files = base.iter().chain(changes.iter().map(|changes| &changes.file)).chain(rows);
        let files = files.chain(self.backfill.files.iter().map(|backfilled| &backfilled.file));
        files.map(|file| (file.entry.number, &file.content))
    }

    /// The numbers of all files, some of them twice.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.values.iter().chain(self.journal()).map(|(number, _)| number)
    }

    /// Reads the files that `earlier` lacks from the device, and returns one that does not have
    /// what was written to it. Blocks.
    pub fn find_corrupt_since(&self, earlier: &Self) -> Option<FileId> {
        let old = BTreeSet::from_iter(earlier.numbers());
        let JournalFiles { base, changes, rows, .. } = &*self.journal;
        let journal = base.iter().chain(changes.iter().map(|changes| &changes.file)).chain(rows);
        let files = journal.chain(self.values.needed_after(Revision(0)));
        let new = files.filter(|file| !old.contains(&file.entry.number));
        let new = BTreeMap::from_iter(new.map(|file| (file.entry.number, file)));
        new.into_values().find(|file| !file.is_intact()).map(File::id)
    }

    /// The index of the latest purge if the files have nothing left of it, and otherwise 0.
    pub fn purged(&self) -> Index {
        self.purged
    }
}

/// The files of the store.
impl Store {
    /// The files that the store has now.
    pub fn files(&self) -> StoreFiles {
        let values = self.values.files().clone();
        let purge = self.last_purge;
        let is_purged = self.journal.files.progress.purge == purge.index
            && values.horizon() >= purge.revision
            && values.unpurged_bytes(purge.revision) == 0;
        StoreFiles {
            values,
            journal: self.journal.files.clone(),
            backfill: self.journal.backfill.clone(),
            oldest: self.journal.undo.map(|undo| undo.oldest),
            purged: if is_purged { purge.index } else { Index(0) },
        }
    }

    /// Takes over the `files` of a checkpoint of an earlier clone. The values in them can then be
    /// evicted, and the compacted changes freed. Ignores files that are older than the present
    /// ones, or that are from before a leader's snapshot.
    pub fn adopt_files(&mut self, files: StoreFiles) {
        if self.values.adopt_files(files.values) {
            if files.journal.progress.purge != self.journal.files.progress.purge {
                self.journal.backfill.adopt_rewritten(&files.backfill);
            }
            self.journal.files = files.journal;
            self.erasures.finish(self.journal.files.progress.purge);
            self.journal.backfill.adopt(&files.backfill);
            // The checkpoint may have found a corrupt file.
            if let (Some(undo), Some(oldest)) = (&mut self.journal.undo, files.oldest)
                && oldest.revision > undo.oldest.revision
            {
                undo.oldest = oldest;
                self.journal.backfill = Backfill::default();
            }
            self.drop_unneeded_files();
        }
    }

    /// Takes over what has happened to the files of `original` since this was cloned from it.
    pub fn follow_files(&mut self, original: &Self) {
        self.values.follow(&original.values);
        self.journal.clone_from(&original.journal);
        self.erasures.finish(self.journal.files.progress.purge);
    }

    /// The last revision whose changes may be freed without a gap in the journal, if it has a use
    /// for them.
    pub fn journaled_revision(&self) -> Option<Revision> {
        let revision = self.journal.files.progress.revision;
        match self.journal.undo {
            Some(undo) if self.needs_base() => Some(revision.max(undo.oldest.revision)),
            None if self.needs_base() => None,
            _ => Some(revision),
        }
    }

    /// The size of the compacted changes that only wait for a checkpoint to be freed, in bytes.
    pub fn unjournaled_garbage_bytes(&self) -> u64 {
        let compacted = self.compact_revision();
        match self.journaled_revision().map(|revision| revision.max(self.mvcc.floor())) {
            Some(journaled) if journaled < compacted => {
                let bytes_from = |revision| self.mvcc.history_bytes_from(revision);
                (bytes_from(journaled) - bytes_from(compacted)).max(1)
            }
            _ => 0,
        }
    }

    /// Whether the journal lacks changes that the store has freed, or has not been started.
    pub(super) fn has_gap(&self) -> bool {
        let files = &self.journal.files;
        files.base.is_none() || self.mvcc.floor() > files.progress.revision
    }

    /// Whether the next checkpoint cannot do without a new base.
    pub(super) fn needs_base(&self) -> bool {
        self.has_gap()
            || self.has_corrupt_journal()
            || self.journal.files.progress.purge != self.last_purge.index
            || self.journal.files.progress.revision < self.jumped_to()
    }

    /// Whether the next checkpoint has to replace a file. A restart before that may fail.
    pub fn has_corrupt_journal(&self) -> bool {
        !self.journal.corrupt.is_empty()
    }

    /// Whether the undo history would have to read a file that is known to be corrupt. That is a
    /// bug, for which the simulator looks.
    #[doc(hidden)]
    pub fn relies_on_corrupt_file(&self) -> bool {
        let mut files =
            self.journal.files.undo_changes(self.own_oldest_revision(), self.mvcc.floor());
        self.has_corrupt_journal()
            && files.any(|changes| self.journal.corrupt.contains(&changes.file.entry.number))
    }

    /// Records that the journal file with this `number` is corrupt. The undo history up to its end
    /// is lost, as far as it has left the memory. If anything still needs the file, the next
    /// checkpoint replaces it. Returns whether that is so, and was not known before.
    pub fn mark_corrupt_journal(&mut self, number: u64) -> bool {
        let is_new = !self.journal.corrupt.contains(&number);
        self.journal.corrupt.extend(is_new.then_some(number));
        self.drop_unneeded_files();
        is_new && self.journal.corrupt.contains(&number)
    }

    /// Must follow any change of the floor, of the files, or of the undo history's reach. Visits
    /// each file, but neither reads nor writes any.
    pub(in crate::store) fn drop_unneeded_files(&mut self) {
        let floor = self.mvcc.floor();
        if self.has_gap() {
            self.raise_oldest(floor);
        }
        let is_corrupt = |file: &File| self.journal.corrupt.contains(&file.entry.number);
        if self.has_corrupt_journal() {
            self.journal.backfill.drop_lost(is_corrupt);
        }
        let mut changes = self.journal.files.changes.iter();
        let lost = changes.rfind(|file| file.span.after < floor && is_corrupt(&file.file));
        if let Some(last) = lost.map(ChangeFile::last) {
            self.raise_oldest(last.min(floor));
        }

        let Journal { files, undo, corrupt, .. } = &mut self.journal;
        let oldest = undo.map_or(Revision(u64::MAX), |undo| undo.oldest.revision);
        JournalFiles::drop_until(files, oldest);
        // A file that no restart needs may still have changes above the floor. A purge could not
        // erase those, and the undo history would later rely on them.
        let kept = || files.needed_at_restart().chain(files.changes.iter().map(|it| &it.file));
        corrupt.retain(|number| kept().any(|file| file.entry.number == *number));
        self.values.advance_horizon(oldest.min(floor), files.progress.compacted);
    }

    /// The next part to verify of the files that have more than undo history.
    pub fn scrub_from(&self, position: ScrubPosition, bytes: u64) -> Option<Scrub> {
        let values = self.values.files().needed_after(self.mvcc.floor());
        Scrub::next(values.chain(self.journal.files.needed_at_restart()), position, bytes)
    }

    /// The first `bytes` of a file that the store reads, if it has any: of a value file, or else of
    /// the journal.
    pub fn probe(&self, bytes: u64) -> Option<Scrub> {
        let values = self.values.files().needed_after(self.mvcc.floor());
        let intact = values.filter(|file| !file.is_missing());
        let first = intact.chain(self.journal.files.needed_at_restart()).take(1);
        Scrub::next(first, ScrubPosition::default(), bytes)
    }

    /// An upper bound on the memory of the journal in bytes.
    pub(in crate::store) fn journal_memory_bytes(&self) -> u64 {
        let JournalFiles { changes, rows, tables, .. } = &*self.journal.files;
        (size_of_val(&changes[..]) + size_of_val(&rows[..])) as u64
            + tables.rows() * ROW_BYTES
            + self.journal.backfill.memory_bytes()
    }
}
