//! Large values, which are kept in files, and some of them in memory too.
//!
//! Keys and the metadata of their versions are always in memory, as in etcd. Values are most of the
//! bytes, and few of them are read often. A version therefore holds only a *handle* to a value of
//! more than 128 bytes: its number, its length and its checksum. This module maps handles to bytes,
//! as the value log does in WiscKey (FAST 2016). It knows nothing of keys or revisions.
//!
//! # The states of a value
//!
//! 1. A new value gets the next number. It is *dirty*: only the cache and Raft's log have it.
//! 2. A checkpoint *flushes* the dirty values to new files. They then stay in the cache until that
//!    needs the room.
//! 3. An evicted value is *cold*. Reading it blocks, so that never happens on a node's main loop.
//! 4. A value is *dead* once no version refers to it. The store then releases it from the cache.
//! 5. A later flush *collects* it: it drops a file that has only dead values, and rewrites the live
//!    values of one that is mostly dead.
//!
//! The numbers and the files are local to a node, and neither they nor the content of the cache
//! ever change a result.
//!
//! # Files
//!
//! A file is immutable. It has the live values of one range of numbers, in ascending order, and the
//! ranges of two files never overlap. Small values share a block, so that they compress well:
//!
//! ```text
//!   the checkpoint's manifest        values-0000000000000007.val
//!  +-------------------------+      +------------------------------------+
//!  | file 4: from value 0    |   .->| block 0: values 120, 121, 125      |
//!  | file 7: from value 120 -+-. |  +------------------------------------+
//!  | file 9: from value 410  | | |  | block 1: value 126                 |
//!  +-------------------------+ | |  +------------------------------------+
//!                              | |  | ...                                |
//!                              | |  +------------------------------------+
//!                              | '--+ table: the first value, the place  |
//!                              '--->| and the checksum of each block     |
//!                                   +------------------------------------+
//! ```
//!
//! The manifest and the tables are in memory. To read value 121, two binary searches find file 7
//! and then block 0, which is one read from the disk. Each arrow carries the checksum of what it
//! points to, so a file of another node or of another time counts as corrupt too.
//!
//! A handle does not name a file, so a rewrite moves a value without changing any version. A
//! collector that has to update the index can race with a delete, and revive the key (Badger
//! #2143).
//!
//! # Clones
//!
//! A clone takes constant time. It shares the files, and keeps them readable for as long as it
//! exists, so the driver deletes a file only when no [`FileSet`] has it any more. A flush works on
//! a clone, off the main loop, and the original then [adopts](Values::adopt_files) its files.
//!
//! # What this module leaves to others
//!
//! It does not count references: the store [lists](LiveValues) the live values for each flush. It
//! decides neither when a flush is due, nor how much space it may take, nor whom to ask for a lost
//! value. That is the business of the replica's [storage](crate::replica::storage).

mod cache;
mod collection;
mod directory;
mod file;
mod file_set;
mod repair;
mod value;

pub(crate) use collection::Collection;
pub use directory::{MemoryValues, SharedFile, ValueDirectory};
pub use file::CorruptFile;
pub(crate) use file::ValueReader;
pub use file_set::FileSet;
pub(crate) use file_set::{Manifest, Scrub, ScrubPosition};
pub use value::LiveValues;
pub(crate) use value::{Handle, Value, ValueId, encoding};

use crate::blocks::NoSpace;
use crate::bytes::Bytes;
use crate::checksum::crc32;
use crate::config::ValueLimits;
use crate::id::Index;
use cache::Cache;
use file::{ValueFile, WriteError};
use repair::Repairs;
use value::total_bytes;

/// The large values of a store: its cache, its files, and the copies that repair those.
#[derive(Clone, Debug, Default)]
pub struct Values {
    limits: ValueLimits,
    /// The number of the next new value.
    next: ValueId,
    cache: Cache,
    files: FileSet,
    repairs: Repairs,
}

/// Adding, reading and releasing values.
impl Values {
    /// Starts without values, for the snapshot that ends with entry `origin`.
    pub(crate) fn new(limits: ValueLimits, origin: Index) -> Self {
        Self { limits, files: FileSet::empty(origin), ..Self::default() }
    }

    /// Sets how new values are stored. A loaded store has the limits of its decoder.
    pub fn set_limits(&mut self, limits: ValueLimits) {
        self.limits = limits;
    }

    /// Takes the bytes of a new value and returns a handle to them, unless it is small.
    pub(crate) fn intern(&mut self, value: Value) -> Value {
        match value {
            Value::Inline { bytes, checksum } if bytes.len() > self.limits.inline_bytes_max => {
                let length = u32::try_from(bytes.len()).expect("buffers are smaller than 4 GiB");
                let id = self.next;
                self.next += 1;
                self.cache.insert_dirty(id, bytes);
                Value::Stored(Handle { id, length, checksum })
            }
            value => value,
        }
    }

    /// Frees the memory of a value that has lost its last reference.
    pub(crate) fn release(&mut self, handle: Handle) {
        self.cache.remove(handle.id);
    }

    /// The bytes of `value` if they are in memory, and otherwise its handle.
    #[inline]
    pub(crate) fn peek<'a>(&'a self, value: &'a Value) -> Result<&'a Bytes, Handle> {
        match value {
            Value::Inline { bytes, .. } => Ok(bytes),
            Value::Stored(handle) => {
                self.cache.get(handle.id).or_else(|| self.repairs.copy(handle.id)).ok_or(*handle)
            }
        }
    }

    /// The bytes of `value`. Blocks if it is cold.
    pub(crate) fn read(
        &self,
        value: &Value,
        reader: &mut ValueReader,
    ) -> Result<Bytes, CorruptFile> {
        self.peek(value).cloned().or_else(|handle| self.files.read(handle, reader))
    }

    /// The checksum of `value`. If it is in memory, that is computed again, to detect corruption
    /// there.
    pub(crate) fn current_checksum(&self, value: &Value) -> u32 {
        self.peek(value).map_or(value.checksum(), |bytes| crc32(0, bytes))
    }

    /// The approximate memory of the cache, the tables and the copies in bytes. Visits each file.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.cache.bytes() + self.files.memory_bytes() + self.repairs.bytes()
    }
}

/// The cache.
impl Values {
    /// The memory of the cache in bytes, including the dirty values.
    pub fn cached_bytes(&self) -> u64 {
        self.cache.bytes()
    }

    /// The memory of the values that are not in a file yet, in bytes.
    pub fn dirty_bytes(&self) -> u64 {
        self.cache.dirty_bytes()
    }

    /// A running total of the memory of new values, in bytes. Only the difference between two
    /// readings has a meaning.
    pub(crate) fn added_bytes(&self) -> u64 {
        self.cache.added_bytes()
    }

    /// Whether [`Values::shrink_cache`] has work to do for a cache of `bytes_max`.
    pub(crate) fn exceeds_cache(&self, bytes_max: u64) -> bool {
        self.cache.exceeds(bytes_max)
    }

    /// Evicts up to `count_max` values that are in files, while the cache exceeds `bytes_max`.
    pub fn shrink_cache(&mut self, bytes_max: u64, count_max: usize) {
        self.cache.shrink(bytes_max, count_max);
    }

    /// Caches the cold `values` that were read from a clone whose files have this `origin`.
    pub(crate) fn insert_cached(&mut self, origin: Index, values: Vec<(ValueId, Bytes)>) {
        if origin == self.files.origin() {
            values.into_iter().for_each(|(id, bytes)| self.cache.insert_clean(id, bytes));
        }
    }
}

/// The files.
impl Values {
    /// The files that have all values but the dirty ones.
    pub fn files(&self) -> &FileSet {
        &self.files
    }

    /// Takes over the `files` of a flush of an earlier clone. The values in them can then be
    /// evicted. Ignores files that are older than the present ones, or of another origin.
    pub fn adopt_files(&mut self, files: FileSet) {
        let is_newer = (self.files.until()..=self.next).contains(&files.until());
        if files.origin() == self.files.origin() && is_newer {
            self.cache.mark_clean_until(files.until());
            self.repairs.retain_files(|number| files.contains(number));
            self.files = files;
        }
    }

    /// Takes over what has happened to the files of `original` since this was cloned from it.
    pub(crate) fn follow(&mut self, original: &Self) {
        self.repairs.clone_from(&original.repairs);
        self.adopt_files(original.files.clone());
    }

    /// Writes the dirty values among the `live` ones to new files, and collects dead values from a
    /// bounded number of old files. Blocks.
    ///
    /// # Errors
    ///
    /// A file cannot be written. Nothing has changed then, and the files so far are not used.
    pub(crate) fn flush(
        &mut self,
        live: &LiveValues,
        collection: Collection,
        directory: &mut dyn ValueDirectory,
    ) -> Result<(), NoSpace> {
        let (clean, dirty) = self.files.split_off_dirty(&live.handles);
        let mut files = self.write_dirty(dirty, directory)?;

        let usages = collection::usages(self.files.list(), clean);
        let rewrites =
            collection::rewrites(&usages, &self.repairs, collection.purge, self.limits.file_bytes);
        // Each rewritten byte frees at least one, so this keeps up with any rate of writes.
        let usual_bytes = 2 * total_bytes(dirty).max(self.limits.file_bytes);
        let mut outcome = collection::Outcome::default();
        for rewrite in rewrites {
            if !outcome.has_room_for(&rewrite, usual_bytes, collection) {
                outcome.postpone_rest();
                break;
            }
            match self.write(&rewrite.live, directory) {
                Ok(written) => {
                    files.extend(written);
                    outcome.add(rewrite);
                }
                Err(WriteError::Corrupt(file)) => outcome.corruption = Some(file),
                Err(WriteError::NoSpace) => return Err(NoSpace),
            }
        }

        let kept = usages.iter().filter(|usage| outcome.keeps(usage));
        files.extend(kept.map(|usage| usage.file.clone()));
        files.sort_by_key(|file| file.entry.first);
        collection::mark_purged(&mut files, &live.handles, collection.purge);
        let flushed = self.files.after_flush(files, self.next, collection.purge);
        self.adopt_files(flushed.with_leftovers(outcome.is_postponed, outcome.corruption));
        Ok(())
    }

    /// Moves the dirty values to files and empties the cache, if they take much memory. Blocks.
    /// Code that builds a store without a replica calls this after every few megabytes, and so
    /// needs memory only for the keys.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The values then stay in memory.
    pub fn spill(&mut self, directory: &mut dyn ValueDirectory) -> Result<(), NoSpace> {
        let bytes_max = (self.limits.dirty_bytes_max / 2).min(2 * self.limits.file_bytes);
        if self.dirty_bytes() > bytes_max {
            // A dirty value is taken from the cache, so nothing looks at its checksum.
            let handle = |(id, length)| Handle { id, length: length as u32, checksum: 0 };
            let dirty: Vec<Handle> = self.cache.dirty_lengths().map(handle).collect();
            let written = self.write_dirty(&dirty, directory)?;
            self.adopt_files(self.files.after_spill(written, self.next));
            self.cache.shrink(0, usize::MAX);
        }
        Ok(())
    }

    fn write_dirty(
        &self,
        handles: &[Handle],
        directory: &mut dyn ValueDirectory,
    ) -> Result<Vec<ValueFile>, NoSpace> {
        self.write(handles, directory).map_err(|error| match error {
            WriteError::NoSpace => NoSpace,
            WriteError::Corrupt(_) => unreachable!("a dirty value is in memory"),
        })
    }

    /// Writes the values of `handles`, which ascend, to as many files as they need.
    fn write(
        &self,
        handles: &[Handle],
        directory: &mut dyn ValueDirectory,
    ) -> Result<Vec<ValueFile>, WriteError> {
        let mut reader = ValueReader::default();
        let mut read = |handle| self.read(&Value::Stored(handle), &mut reader);
        let runs = file::split(handles, self.limits.file_bytes, usize::MAX);
        runs.map(|run| ValueFile::write(run, self.limits.block_bytes, directory, &mut read))
            .collect()
    }

    /// What a checkpoint records about the files.
    ///
    /// # Panics
    ///
    /// If a value has been added since the last flush.
    pub(crate) fn manifest(&self) -> Manifest {
        assert_eq!(self.files.until(), self.next, "the values are flushed before their snapshot");
        self.files.manifest()
    }

    /// Accepts handles to the files of `manifest` from now on. Returns `false` if that is invalid.
    /// [`Values::open_files`] must follow.
    pub(crate) fn expect_files(&mut self, manifest: &Manifest) -> bool {
        self.next = manifest.until();
        self.adopt_files(self.files.after_flush(Vec::new(), self.next, Index(0)));
        manifest.is_valid()
    }

    /// Opens the files of `manifest`, and reads their tables.
    pub(crate) fn open_files(&mut self, manifest: &Manifest, directory: &dyn ValueDirectory) {
        self.files = self.files.after_flush(manifest.open(directory), self.next, Index(0));
    }
}

/// Repair.
impl Values {
    /// Reads all `live` values that are not in memory. Blocks.
    ///
    /// # Errors
    ///
    /// One of them is in a corrupt file.
    pub fn verify(&self, live: &LiveValues) -> Result<(), CorruptFile> {
        let mut reader = ValueReader::default();
        let read = |handle: &Handle| self.read(&Value::Stored(*handle), &mut reader).map(drop);
        live.handles.iter().try_for_each(read)
    }

    /// Records that a file is corrupt, unless it has been replaced already. No flush rewrites it
    /// before its repair is [complete](Values::complete_repair).
    pub(crate) fn mark_corrupt(&mut self, corrupt: CorruptFile) {
        if self.files.contains(corrupt.file) {
            self.repairs.begin(corrupt.file);
        }
    }

    /// The numbers of the corrupt files, each with whether the next flush can rewrite it.
    pub fn corrupt_files(&self) -> impl Iterator<Item = (u64, bool)> {
        self.repairs.files()
    }

    /// Whether the value of `handle` has no copy, and cannot be read from its file. Blocks. The
    /// cache does not count, because it may evict the value before the file is rewritten.
    pub(crate) fn is_lost(&self, handle: Handle, reader: &mut ValueReader) -> bool {
        self.repairs.copy(handle.id).is_none() && self.files.read(handle, reader).is_err()
    }

    /// Keeps `bytes` as the copy of a value that `file` has lost. Returns `false` if they are not
    /// the value of `handle`.
    pub(crate) fn add_copy(&mut self, file: u64, handle: Handle, bytes: Bytes) -> bool {
        let is_right = handle.matches(&bytes);
        if is_right {
            self.repairs.add_copy(file, handle.id, bytes);
        }
        is_right
    }

    /// Like [`Values::add_copy`], with the bytes from the cache. Returns `false` if it lacks them.
    pub(crate) fn add_copy_from_cache(&mut self, file: u64, handle: Handle) -> bool {
        let cached = self.cache.get(handle.id).cloned();
        cached.is_some_and(|bytes| self.add_copy(file, handle, bytes))
    }

    /// Records that every lost value of `file` has a copy, so that the next flush rewrites it.
    pub(crate) fn complete_repair(&mut self, file: u64) {
        self.repairs.complete(file);
    }

    /// Whether the copies take so much memory that a flush must precede any more.
    pub(crate) fn has_many_copies(&self) -> bool {
        let can_flush_help = self.corrupt_files().any(|(_, is_complete)| is_complete);
        can_flush_help && self.repairs.bytes() >= self.limits.file_bytes
    }
}
