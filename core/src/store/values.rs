//! The table of large values, which keeps them in files and some of them in memory.
//!
//! Keys and the metadata of their versions are always in memory, as in etcd. A value of more than
//! 128 bytes is replaced there by a *handle*: its length, its checksum and a number. The table maps
//! that number to the bytes, as the value log does in WiscKey (FAST 2016).
//!
//! A new value is *unsaved*: it is only in memory and in the log. A [save](Store::flush_values)
//! writes it to an immutable file. It then stays in the *cache* until that needs the room, and is
//! *cold* afterwards. Reading a cold value blocks, so it never happens on a node's main loop.
//!
//! The table is local to a node. Which values are cold never changes a result.
//!
//! A clone of the store shares the files, and keeps them readable. Nothing else is shared, so a
//! clone does not see what happens to the original later.

mod file;
mod repair;
mod save;

pub use crate::config::{SMALL_BYTES_MAX, ValueLimits};
pub(crate) use file::{FileEntry, ValueReader};
pub use file::{MemoryValues, SharedFile, ValueDirectory};
pub(crate) use repair::{Scrub, ValueName, Wanted};

use crate::bytes::Bytes;
use crate::checksum::crc32;
use crate::collections::cow_map::CowMap;
use crate::id::Index;
use crate::store::Store;
use crate::store::mvcc::{Version, allocated};
use crate::store::value::{Handle, Value, ValueId};
use file::ValueFile;
use repair::Repair;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The memory of a value in the table apart from its bytes: its slot, and the allocation's header.
const SLOT_BYTES: u64 = 96;

/// A value cannot be read, because its file does not have what was written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptFile {
    /// The number of the file.
    pub file: u64,
}

impl fmt::Display for CorruptFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "value file {:016x} is corrupt or missing", self.file)
    }
}

impl std::error::Error for CorruptFile {}

/// The files of a table. They have every value below a certain number that a version still uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSet {
    /// The last entry of the snapshot from which the table was loaded. Tables of different origins
    /// give the same number to different values.
    origin: Index,
    /// The number of the first unsaved value.
    until: ValueId,
    /// In ascending order of their values' numbers, which do not overlap.
    files: Arc<[ValueFile]>,
    /// Whether another save should follow soon, because a snapshot does not list these files yet,
    /// or because more of them are mostly dead.
    needs_flush: bool,
    /// What the save that has produced these files could not read.
    corruption: Option<CorruptFile>,
    /// The latest purge that this save has completed, or 0.
    purged: Index,
}

impl FileSet {
    /// The files with their numbers. Each stays readable for as long as a clone of it exists.
    pub fn files(&self) -> impl Iterator<Item = (u64, &SharedFile)> {
        self.files.iter().map(|file| (file.entry.number, &file.content))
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

    /// The index of the latest [purge](crate::store::Purge), if the save that has produced these
    /// files has left nothing of it in them. Otherwise 0.
    pub fn purged(&self) -> Index {
        self.purged
    }

    /// The total length of the files that may have a value which this `purge` has removed.
    pub(crate) fn unpurged_bytes(&self, purge: Index) -> u64 {
        self.files.iter().filter(|it| it.entry.purged < purge).map(|it| it.entry.length).sum()
    }

    pub(crate) fn origin(&self) -> Index {
        self.origin
    }

    /// Whether another save should follow soon, because this one has left work undone.
    pub fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    /// A value that the save could not read, if there was one. Its file was not rewritten.
    pub fn corruption(&self) -> Option<CorruptFile> {
        self.corruption
    }

    /// The file that has value `id`, if any has.
    fn file_of(&self, id: ValueId) -> Option<&ValueFile> {
        self.files[..self.files.partition_point(|file| file.entry.first <= id)].last()
    }

    /// Reads a saved value, and verifies it. Blocks.
    pub(crate) fn read(
        &self,
        handle: Handle,
        reader: &mut ValueReader,
    ) -> Result<Bytes, CorruptFile> {
        let file = self.file_of(handle.id).ok_or(CorruptFile { file: 0 })?;
        reader.read(file, handle).map_err(|_| file.corruption())
    }
}

/// What a node's own snapshot says about its files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Manifest {
    until: ValueId,
    files: Vec<FileEntry>,
}

/// The large values of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    limits: ValueLimits,
    /// The unsaved values, and the cache.
    resident: CowMap<ValueId, Bytes>,
    resident_bytes: u64,
    dirty_bytes: u64,
    /// A running total of the memory of new values.
    added_bytes: u64,
    next: ValueId,
    /// Where the eviction continues. It sweeps over the numbers like the hand of a clock, so values
    /// leave in the order of their writes, and one that was read again stays for a whole turn.
    hand: ValueId,
    saved: FileSet,
    /// The files that are known to be corrupt, by number.
    repairs: BTreeMap<u64, Repair>,
}

/// The memory of a resident value of `length` bytes.
pub(crate) fn memory_of(length: usize) -> u64 {
    SLOT_BYTES + allocated(length) as u64
}

impl Values {
    /// An empty table for the snapshot that ends with entry `origin`.
    pub(crate) fn new(limits: ValueLimits, origin: Index) -> Self {
        Self { limits, saved: FileSet { origin, ..FileSet::default() }, ..Self::default() }
    }

    pub(crate) fn saved(&self) -> &FileSet {
        &self.saved
    }

    /// Moves the bytes of a new value into the table, if it is long enough.
    pub(crate) fn intern(&mut self, value: Value) -> Value {
        match value {
            Value::Inline { bytes, checksum } if bytes.len() > self.limits.inline_bytes_max => {
                let length = u32::try_from(bytes.len()).expect("buffers are smaller than 4 GiB");
                let (id, memory) = (self.next, memory_of(bytes.len()));
                self.next += 1;
                self.resident_bytes += memory;
                self.dirty_bytes += memory;
                self.added_bytes += memory;
                self.resident.insert(id, bytes);
                Value::Stored(Handle { id, length, checksum })
            }
            value => value,
        }
    }

    /// Frees the memory of a value that is saved, or that no version uses any more.
    pub(crate) fn release(&mut self, id: ValueId) {
        if let Some(bytes) = self.resident.remove(&id) {
            let memory = memory_of(bytes.len());
            self.resident_bytes -= memory;
            self.dirty_bytes -= if id >= self.saved.until { memory } else { 0 };
        }
    }

    /// The bytes of `value` if they are in memory, and otherwise its handle.
    #[inline]
    pub(crate) fn peek<'a>(&'a self, value: &'a Value) -> Result<&'a Bytes, Handle> {
        match value {
            Value::Inline { bytes, .. } => Ok(bytes),
            Value::Stored(handle) => {
                self.resident.get(&handle.id).or_else(|| self.repaired(handle.id)).ok_or(*handle)
            }
        }
    }

    /// The bytes of `value`. Blocks if it is cold.
    pub(crate) fn read(
        &self,
        value: &Value,
        reader: &mut ValueReader,
    ) -> Result<Bytes, CorruptFile> {
        self.peek(value).cloned().or_else(|handle| self.saved.read(handle, reader))
    }

    /// Replaces the handle of `version` with the bytes, so that it can be encoded for others.
    /// Blocks if they are cold.
    pub(crate) fn inline(
        &self,
        version: &mut Arc<Version>,
        reader: &mut ValueReader,
    ) -> Result<(), CorruptFile> {
        if let Some(value @ Value::Stored(handle)) = &version.value {
            let inline =
                Value::Inline { bytes: self.read(value, reader)?, checksum: handle.checksum };
            Arc::make_mut(version).value = Some(inline);
        }
        Ok(())
    }

    /// The checksum of `value`. If it is in memory, that is computed again, to detect corruption
    /// there.
    pub(crate) fn current_checksum(&self, value: &Value) -> u32 {
        self.peek(value).map_or(value.checksum(), |bytes| crc32(0, bytes))
    }

    /// Whether a handle from a snapshot may refer to a value of this table.
    pub(crate) fn is_saved(&self, handle: Handle) -> bool {
        handle.id < self.saved.until
    }

    /// Prepares a new table for the handles of a snapshot. Returns `false` if `manifest` is
    /// invalid. [`Values::open_files`] must follow.
    pub(crate) fn restore(&mut self, manifest: &Manifest) -> bool {
        (self.next, self.saved.until) = (manifest.until, manifest.until);
        let firsts = manifest.files.iter().map(|file| file.first);
        manifest.until < ValueId::MAX / 2
            && firsts.chain([manifest.until]).is_sorted_by(|a, b| a < b)
    }

    /// Opens the files of `manifest`, and reads their tables of blocks.
    pub(crate) fn open_files(&mut self, manifest: Manifest, directory: &dyn ValueDirectory) {
        let open = |entry| ValueFile::open(entry, directory);
        self.saved.files = manifest.files.into_iter().map(open).collect();
    }

    pub(crate) fn manifest(&self) -> Manifest {
        assert_eq!(self.saved.until, self.next, "the values are saved before their snapshot");
        Manifest { until: self.next, files: self.saved.files.iter().map(|it| it.entry).collect() }
    }

    /// The approximate memory of the table in bytes. It visits each file.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let tables: u64 = self.saved.files.iter().map(ValueFile::memory_bytes).sum();
        self.resident_bytes + self.repaired_bytes() + tables
    }

    fn adopt(&mut self, saved: FileSet) {
        if saved.origin != self.saved.origin
            || !(self.saved.until..=self.next).contains(&saved.until)
        {
            return;
        }
        if saved.until > self.saved.until {
            let unsaved = self.resident.iter_from(&saved.until);
            self.dirty_bytes = unsaved.map(|(_, bytes)| memory_of(bytes.len())).sum();
        }
        self.repairs.retain(|number, _| saved.files().any(|(it, _)| it == *number));
        self.saved = saved;
    }

    fn exceeds(&self, cache_bytes: u64) -> bool {
        self.resident_bytes > cache_bytes.max(self.dirty_bytes)
    }

    fn evict(&mut self, cache_bytes: u64, count_max: usize) {
        for _ in 0..count_max {
            if !self.exceeds(cache_bytes) {
                return;
            }
            let saved_from = |first| {
                let ids = self.resident.iter_from(&first).map(|(id, _)| *id);
                ids.take_while(|id| *id < self.saved.until).next()
            };
            self.hand = saved_from(self.hand).or_else(|| saved_from(0)).expect("one is saved");
            self.release(self.hand);
        }
    }
}

/// The table of values.
impl Store {
    /// Sets how new values are stored. A loaded store has the limits of its decoder.
    pub fn set_value_limits(&mut self, limits: ValueLimits) {
        self.mvcc.values.limits = limits;
    }

    /// The files that have the saved values.
    pub fn value_files(&self) -> &FileSet {
        &self.mvcc.values.saved
    }

    /// Takes over the files of a save of an earlier clone of this store. The values in them may
    /// then leave the memory. Files from before the store was loaded are ignored.
    pub fn adopt_files(&mut self, saved: FileSet) {
        self.mvcc.values.adopt(saved);
    }

    /// Takes over what has happened to the files of `original`, since this store was cloned from
    /// it.
    pub(crate) fn adopt_files_of(&mut self, original: &Self) {
        self.mvcc.values.repairs.clone_from(&original.mvcc.values.repairs);
        self.adopt_files(original.value_files().clone());
    }

    /// The memory of the large values that are not in a file yet, in bytes.
    pub fn dirty_bytes(&self) -> u64 {
        self.mvcc.values.dirty_bytes
    }

    /// The memory of all large values, saved or not, in bytes.
    pub fn cached_bytes(&self) -> u64 {
        self.mvcc.values.resident_bytes
    }

    /// A running total of the memory of new large values. Only the difference between two readings
    /// has a meaning.
    pub(crate) fn added_value_bytes(&self) -> u64 {
        self.mvcc.values.added_bytes
    }

    /// Whether [`Store::shrink_cache`] has work to do for this size.
    pub(crate) fn exceeds_cache(&self, cache_bytes: u64) -> bool {
        self.mvcc.values.exceeds(cache_bytes)
    }

    /// Drops up to `count_max` saved values from memory, while all take more than `cache_bytes`.
    pub fn shrink_cache(&mut self, cache_bytes: u64, count_max: usize) {
        self.mvcc.values.evict(cache_bytes, count_max);
    }

    /// Returns values to the cache that were read from a clone with this `origin`.
    pub(crate) fn insert_cached(&mut self, origin: Index, values: Vec<(ValueId, Bytes)>) {
        let table = &mut self.mvcc.values;
        for (id, bytes) in values {
            let memory = memory_of(bytes.len());
            let is_valid = origin == table.saved.origin && id < table.saved.until;
            if is_valid && table.resident.insert(id, bytes).is_none() {
                table.resident_bytes += memory;
            }
        }
    }
}
