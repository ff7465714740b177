//! The files that hold a store's values at one moment, and the manifest that records them.

use crate::files::{Directory, File, SharedFile};
use crate::values::file::{CorruptFile, Outlook, ValueFile, ValueFileEntry, ValueReader};
use crate::values::value::{Handle, Reference, ValueId};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::order::Order as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Files that together have every needed value below a certain number. Cloning takes constant time,
/// and a clone keeps the files readable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSet {
    /// The last entry of the snapshot from which the values were loaded. Loading a leader's
    /// snapshot renumbers them, so sets of different origins give the same number to different
    /// values.
    origin: Index,
    /// The number of the first dirty value.
    until: ValueId,
    /// In ascending order of their values' numbers.
    files: Arc<Vec<ValueFile>>,
    /// No value that has died up to this revision is needed.
    horizon: Revision,
    /// The length of the files that have been dropped, although a restart still needs them.
    obsolete_bytes: u64,
    pub(super) needs_flush: bool,
    pub(super) corruption: Option<CorruptFile>,
}

/// What the files are.
impl FileSet {
    pub(super) fn empty(origin: Index) -> Self {
        Self { origin, ..Self::default() }
    }

    /// The files with their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &SharedFile)> {
        self.files.iter().map(|file| (file.number(), &file.file.content))
    }

    /// Whether the file with this number is in the set.
    pub fn contains(&self, number: u64) -> bool {
        self.files.iter().any(|file| file.number() == number)
    }

    /// The total length of the files in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.file.entry.length).sum()
    }

    /// The length of the longest file in bytes.
    pub fn longest_file_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.file.entry.length).max().unwrap_or(0)
    }

    /// The total length of the values in the files before compression, including dead ones.
    pub fn value_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.usage.total_bytes).sum()
    }

    /// What the values that have not died take in the files, and their length before compression.
    pub(crate) fn current_bytes(&self) -> (u64, u64) {
        let stored = |file: &ValueFile| file.stored_bytes(file.usage.current_bytes);
        let lengths = self.files.iter().map(|file| file.usage.current_bytes);
        (self.files.iter().map(stored).sum(), lengths.sum())
    }

    /// The files that could not be opened.
    pub fn unreadable(&self) -> impl Iterator<Item = CorruptFile> {
        self.files.iter().filter(|file| !file.is_open()).map(ValueFile::corruption)
    }

    /// A file that could not be opened, and that has a value which is current or has died after
    /// `revision`.
    pub fn unreadable_after(&self, revision: Revision) -> Option<CorruptFile> {
        let mut needed = self.files.iter().filter(|file| file.usage.is_needed_at(revision));
        needed.find(|file| !file.is_open()).map(ValueFile::corruption)
    }

    /// Whether a checkpoint should follow soon, because none lists these files yet, or because the
    /// one that has produced them has postponed some rewrites.
    pub fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    /// A file that the latest checkpoint could not rewrite, because it is corrupt.
    pub fn corruption(&self) -> Option<CorruptFile> {
        self.corruption
    }

    /// The files that have a value which is current, or which has died after `revision`.
    pub(crate) fn needed_after(&self, revision: Revision) -> impl Iterator<Item = &File> {
        let needed = self.files.iter().filter(move |file| file.usage.is_needed_at(revision));
        needed.map(|file| &file.file)
    }

    /// The last death in the files that are missing, among those whose values have all died up to
    /// `revision`.
    pub(crate) fn last_missing_death(&self, revision: Revision) -> Option<Revision> {
        let missing = self.files.iter().filter(|file| file.file.content.length() == 0);
        let dead = missing.filter(|file| !file.usage.is_needed_at(revision));
        dead.map(|file| file.usage.last_death).max()
    }

    /// The total length of the files that may have a value which has died up to `revision`.
    pub fn unpurged_bytes(&self, revision: Revision) -> u64 {
        let unpurged = self.files.iter().filter(|file| file.usage.has_death_until(revision));
        unpurged.map(|file| file.file.entry.length).sum()
    }

    /// The length of the files that only the latest checkpoint still holds.
    pub fn obsolete_bytes(&self) -> u64 {
        self.obsolete_bytes
    }

    /// No value that has died up to this revision is needed.
    pub fn horizon(&self) -> Revision {
        self.horizon
    }

    /// The last entry of the snapshot from which the values were loaded.
    pub fn origin(&self) -> Index {
        self.origin
    }

    pub(super) fn until(&self) -> ValueId {
        self.until
    }

    pub(super) fn list(&self) -> &[ValueFile] {
        &self.files
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.files.iter().map(ValueFile::memory_bytes).sum()
    }

    pub(super) fn manifest(&self) -> Manifest {
        Manifest { until: self.until, files: self.files.iter().map(ValueFile::entry).collect() }
    }
}

/// Where a value is.
impl FileSet {
    /// Whether the value of `handle` has been flushed.
    pub(crate) fn covers(&self, handle: Handle) -> bool {
        handle.id < self.until
    }

    /// Whether the value of `handle` belongs in the file with this `number`.
    pub(crate) fn is_in(&self, handle: Handle, number: u64) -> bool {
        self.covers(handle) && self.file_of(handle).is_some_and(|file| file.number() == number)
    }

    /// About how many bytes of its file the value of `handle` takes.
    pub(crate) fn stored_bytes(&self, handle: Handle) -> u64 {
        self.file_of(handle).map_or(0, |file| file.stored_bytes(handle.length.into()))
    }

    /// The index in [`FileSet::list`] of the file in which the value of `handle` belongs.
    pub(super) fn index_of(&self, handle: Handle) -> Option<usize> {
        self.files.partition_point(|file| file.first <= handle.id).checked_sub(1)
    }

    fn file_of(&self, handle: Handle) -> Option<&ValueFile> {
        self.index_of(handle).map(|index| &self.files[index])
    }

    /// Prepares `reader` for the `upcoming` values, which begin with `first`. Blocks.
    pub(super) fn read_ahead(
        &self,
        first: Handle,
        upcoming: impl Iterator<Item = Handle>,
        outlook: Outlook,
        reader: &mut ValueReader,
    ) {
        let Some(index) = self.index_of(first) else { return };
        let end = self.files.get(index + 1).map_or(self.until, |next| next.first);
        reader.read_ahead(&self.files[index], first.id..end, upcoming, outlook);
    }

    /// Reads a value from its file, and verifies it. Blocks.
    pub(crate) fn read(
        &self,
        handle: Handle,
        reader: &mut ValueReader,
    ) -> Result<Bytes, CorruptFile> {
        let file = self.file_of(handle).ok_or(CorruptFile { file: 0 })?;
        reader.read(file, handle).map_err(|_| file.corruption())
    }
}

/// Changing the set.
impl FileSet {
    /// Adds the `files` for the values up to `until`.
    pub(super) fn append(&mut self, files: Vec<ValueFile>, until: ValueId) {
        Arc::make_mut(&mut self.files).extend(files);
        self.until = until;
    }

    /// Replaces the files for whose numbers `is_replaced` holds with the `new` ones.
    pub(super) fn replace(&mut self, is_replaced: impl Fn(u64) -> bool, new: Vec<ValueFile>) {
        let files = Arc::make_mut(&mut self.files);
        files.retain(|file| !is_replaced(file.number()));
        files.extend(new);
        files.order_by(|file| file.first);
    }

    /// Counts `deaths`, whose values must all be flushed.
    pub(super) fn count_deaths(&mut self, deaths: impl Iterator<Item = (Revision, Handle)>) {
        for (revision, handle) in deaths {
            if let Some(index) = self.index_of(handle) {
                let usage = &mut Arc::make_mut(&mut self.files)[index].usage;
                usage.on_death(handle.length.into(), revision);
            }
        }
    }

    /// See [`Values::condemn`](super::Values::condemn).
    pub(super) fn condemn(&mut self, erased: impl Iterator<Item = Handle>) {
        let indexes = BTreeSet::from_iter(erased.filter_map(|handle| self.index_of(handle)));
        for (index, file) in Arc::make_mut(&mut self.files).iter_mut().enumerate() {
            if indexes.contains(&index) || file.usage.has_death_until(self.horizon) {
                file.usage.condemn();
            }
        }
    }

    /// Forgets the deaths so far, and counts every value as dead but the `needed` ones. Those that
    /// were not counted yet have died at `revision` or later.
    pub(super) fn reset_counts(
        &mut self,
        needed: impl Iterator<Item = Reference>,
        revision: Revision,
    ) {
        let needed_bytes = self.bytes_by_file(needed);
        for (file, bytes) in Arc::make_mut(&mut self.files).iter_mut().zip(needed_bytes) {
            file.usage.reset(bytes, revision);
        }
    }

    /// For each file, the total length of those `references` that belong in it.
    pub(super) fn bytes_by_file(&self, references: impl Iterator<Item = Reference>) -> Vec<u64> {
        let mut bytes = vec![0; self.files.len()];
        for Reference { handle, .. } in references {
            if let Some(index) = self.index_of(handle).filter(|_| self.covers(handle)) {
                bytes[index] += u64::from(handle.length);
            }
        }
        bytes
    }

    /// Drops the files that have no needed value at `horizon`, and returns whether there were any.
    /// A restart needs the values that have died after `restart_horizon`.
    pub(crate) fn advance(&mut self, horizon: Revision, restart_horizon: Revision) -> bool {
        self.horizon = self.horizon.max(horizon);
        let is_dead = |file: &ValueFile| !file.usage.is_needed_at(horizon);
        if !self.files.iter().any(is_dead) {
            return false;
        }
        for file in Arc::make_mut(&mut self.files).extract_if(.., |file| is_dead(file)) {
            if file.usage.is_needed_at(restart_horizon) {
                self.obsolete_bytes += file.file.entry.length;
            }
        }
        true
    }

    /// Notes that a checkpoint is about to list exactly these files.
    pub(super) fn on_checkpoint(&mut self) {
        self.obsolete_bytes = 0;
        self.needs_flush = false;
        self.corruption = None;
    }
}

/// What a checkpoint says about its value files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    until: ValueId,
    files: Vec<ValueFileEntry>,
}

impl Manifest {
    pub(super) fn until(&self) -> ValueId {
        self.until
    }

    /// Whether the ranges of the files ascend, and new values cannot run out of numbers.
    pub(super) fn is_valid(&self) -> bool {
        let bounds = self.files.iter().map(|file| file.first).chain([self.until]);
        self.until < ValueId::MAX / 2 && bounds.is_sorted_by(|earlier, later| earlier < later)
    }

    pub(super) fn open(&self, directory: &dyn Directory) -> Vec<ValueFile> {
        self.files.iter().map(|entry| ValueFile::open(*entry, directory)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::MemoryDirectory;

    #[test]
    fn manifest_is_invalid_if_a_file_has_no_number_of_its_own() {
        let handle = Handle { id: 7, length: 1, checksum: 0 };
        let references = [Reference { handle, death: None }];
        let read = |_| Ok(Some("a".into()));
        let file = ValueFile::write(&references, 1, &mut MemoryDirectory::new(), read).unwrap();
        let is_valid =
            |count, until| Manifest { until, files: vec![file.entry(); count] }.is_valid();
        assert_eq!([is_valid(1, 8), is_valid(1, 7), is_valid(2, 8)], [true, false, false]);
    }
}
