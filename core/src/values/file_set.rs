//! The files that hold a store's values at one moment, and the manifest that records them.

use crate::bytes::Bytes;
use crate::id::Index;
use crate::values::directory::{SharedFile, ValueDirectory};
use crate::values::file::{CorruptFile, FileEntry, ValueFile, ValueReader};
use crate::values::value::{Handle, ValueId};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// Files that together have every live value below a certain number. Cloning takes constant time,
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
    files: Arc<[ValueFile]>,
    needs_flush: bool,
    corruption: Option<CorruptFile>,
    purged: Index,
}

impl FileSet {
    pub(super) fn empty(origin: Index) -> Self {
        Self { origin, ..Self::default() }
    }

    /// The successor of this set, in which `files` have the values below `until`. The flush that
    /// has written them was to complete `purge`.
    pub(super) fn after_flush(&self, files: Vec<ValueFile>, until: ValueId, purge: Index) -> Self {
        let is_purged = files.iter().all(|file| file.entry.purged >= purge);
        let purged = if is_purged { purge } else { Index(0) };
        Self { until, files: files.into(), purged, ..Self::empty(self.origin) }
    }

    /// Notes what the flush has left undone: whether rewrites were postponed, and a corrupt file.
    pub(super) fn with_leftovers(self, needs_flush: bool, corruption: Option<CorruptFile>) -> Self {
        Self { needs_flush, corruption, ..self }
    }

    /// This set with `added` files for the values up to `until`, which no checkpoint lists yet.
    pub(super) fn after_spill(&self, added: Vec<ValueFile>, until: ValueId) -> Self {
        let files = self.files.iter().cloned().chain(added).collect();
        Self { until, files, needs_flush: true, ..self.clone() }
    }

    /// The files with their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &SharedFile)> {
        self.files.iter().map(|file| (file.entry.number, &file.content))
    }

    /// Whether the file with this number is in the set.
    pub fn contains(&self, number: u64) -> bool {
        self.files.iter().any(|file| file.entry.number == number)
    }

    /// The total length of the files in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.entry.length).sum()
    }

    /// The total length of the values in the files before compression, including dead ones.
    pub fn value_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.entry.value_bytes).sum()
    }

    /// The files that could not be opened.
    pub fn unreadable(&self) -> impl Iterator<Item = CorruptFile> {
        self.files.iter().filter(|file| !file.is_open()).map(ValueFile::corruption)
    }

    /// The index of the latest purge, if the flush that has produced these files has left nothing
    /// of it in them. Otherwise 0.
    pub fn purged(&self) -> Index {
        self.purged
    }

    /// The total length of the files that may have a value which this `purge` has removed.
    pub(crate) fn unpurged_bytes(&self, purge: Index) -> u64 {
        let unpurged = self.files.iter().filter(|file| file.entry.purged < purge);
        unpurged.map(|file| file.entry.length).sum()
    }

    /// Whether a checkpoint should follow soon, because none lists these files yet, or because the
    /// flush that has produced them has postponed some rewrites.
    pub fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    /// A file that this flush could not rewrite, because it is corrupt.
    pub fn corruption(&self) -> Option<CorruptFile> {
        self.corruption
    }

    pub(crate) fn origin(&self) -> Index {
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

    /// Whether the value of `handle` has been flushed.
    pub(crate) fn covers(&self, handle: Handle) -> bool {
        handle.id < self.until
    }

    /// Splits `handles`, which ascend, into those that have been flushed and the dirty ones.
    pub(super) fn split_off_dirty<'a>(
        &self,
        handles: &'a [Handle],
    ) -> (&'a [Handle], &'a [Handle]) {
        handles.split_at(handles.partition_point(|handle| self.covers(*handle)))
    }

    /// Whether the value of `handle` belongs in the file with this `number`.
    pub(crate) fn is_in(&self, handle: Handle, number: u64) -> bool {
        self.covers(handle) && self.file_of(handle).is_some_and(|file| file.entry.number == number)
    }

    fn file_of(&self, handle: Handle) -> Option<&ValueFile> {
        let count = self.files.partition_point(|file| file.entry.first <= handle.id);
        self.files[..count].last()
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

    /// Up to `bytes` of one file, from `position` on. Returns `None` after the last file.
    pub(crate) fn scrub_from(&self, position: ScrubPosition, bytes: u64) -> Option<Scrub> {
        let is_left = |file: &&ValueFile| {
            ScrubPosition { file: file.entry.number, offset: file.entry.length } > position
        };
        let file = self.files.iter().filter(is_left).min_by_key(|file| file.entry.number)?;
        let start = if file.entry.number == position.file { position.offset } else { 0 };
        Some(Scrub { file: file.clone(), offsets: start..start + bytes })
    }

    pub(super) fn manifest(&self) -> Manifest {
        Manifest { until: self.until, files: self.files.iter().map(|file| file.entry).collect() }
    }
}

/// What a checkpoint says about its files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    until: ValueId,
    files: Vec<FileEntry>,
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

    pub(super) fn open(&self, directory: &dyn ValueDirectory) -> Vec<ValueFile> {
        self.files.iter().map(|entry| ValueFile::open(*entry, directory)).collect()
    }
}

/// A place in a pass over all files, which takes them in the order of their numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScrubPosition {
    file: u64,
    offset: u64,
}

/// A part of a file to verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scrub {
    file: ValueFile,
    /// It has the blocks that begin here.
    offsets: Range<u64>,
}

impl Scrub {
    /// Where the next part begins.
    pub(crate) fn end(&self) -> ScrubPosition {
        ScrubPosition { file: self.file.entry.number, offset: self.offsets.end }
    }

    /// Reads the blocks from the device, and verifies their checksums.
    pub(crate) fn run(&self) -> Result<(), CorruptFile> {
        let content = &*self.file.content;
        content.uncache(self.offsets.clone());
        for block in self.file.all_blocks().filter(|block| self.offsets.contains(&block.offset)) {
            block.verify(content).map_err(|_| self.file.corruption())?;
        }
        Ok(())
    }
}
