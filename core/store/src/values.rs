//! Large values, which are kept in files, and some of them in memory too.
//!
//! Keys and the metadata of their versions are always in memory, as in etcd. Values are most of the
//! bytes, and few of them are read often. A version therefore holds only a *handle* to a value of
//! more than 128 bytes: its number, its length and its checksum. This module maps handles to bytes,
//! as the value log does in WiscKey (FAST 2016). It knows nothing of keys.
//!
//! # The states of a value
//!
//! 1. A new value gets the next number. It is *dirty*: only the cache and Raft's log have it.
//! 2. A checkpoint *flushes* the dirty values to new files. They then stay in the cache until that
//!    needs the room.
//! 3. An evicted value is *cold*. Reading it blocks, so that never happens on a node's main loop.
//! 4. A value *dies* at the revision that replaces its last version. The history still needs it,
//!    and after a compaction the undo history does. It stays where it is meanwhile.
//! 5. Once the *horizon* has reached that revision, nothing needs the value any more. A file that
//!    has only such values is dropped. A checkpoint *rewrites* one that has few others.
//!
//! The numbers and the files are local to a node, and neither they nor the content of the cache
//! ever change a result.
//!
//! # Files
//!
//! A file is immutable. It has the values of one range of numbers, in ascending order, and the
//! ranges of two files never overlap. Values share a block so that they compress well. Those that
//! do not compress anyway are stored raw, in small blocks:
//!
//! ```text
//!   the checkpoint's manifest           values-0000000000000007.val
//!  +-------------------------+         +------------------------------------+
//!  | file 4: from value 0    |     .-->| block: values 120, 121, 125        |
//!  | file 7: from value 120 -+-.   |   | block: value 126                   |
//!  | file 9: from value 410  | |   |   | ...                                |
//!  +-------------------------+ |   '---+ page: the first value, the place   |
//!                              |   .-->| and the checksum of 32 blocks      |
//!                              |   |   | ...                                |
//!                              |   '---+ table: the same for each page      |
//!                              '------>|                                    |
//!                                      +------------------------------------+
//! ```
//!
//! The manifest and the tables are in memory. To read value 121, two binary searches find file 7
//! and its first page, which leads to the block. Each arrow carries the checksum of what it points
//! to, so a file of another node or of another time counts as corrupt too.
//!
//! A page and its blocks form an *extent*. Whatever needs many values reads them in the order of
//! their numbers, and takes an extent with one read if it needs an eighth of it.
//!
//! A handle does not name a file, so a rewrite moves a value without changing any version. A
//! collector that has to update the index can race with a delete, and revive the key (Badger
//! #2143).
//!
//! # Clones
//!
//! A clone takes constant time. It shares the files, and keeps them readable for as long as it
//! exists, so the driver deletes a file only when no [`FileSet`] has it any more. A flush works on
//! a clone, off the main loop, and the original then adopts its files.
//!
//! # What this module leaves to others
//!
//! The store tells it which values have died, where the horizon is, and which values a rewrite must
//! keep. When a checkpoint is due, how much space it may take, and whom to ask for a lost value is
//! the business of the replica's storage.

mod cache;
mod collection;
mod file;
mod file_set;
mod repair;
mod usage;
mod value;
mod window;

pub use collection::Collection;
pub use file::CorruptFile;
pub(crate) use file::Outlook;
pub use file::{ValueReader, WriteError};
pub use file_set::FileSet;
pub use file_set::Manifest;
pub use value::{Handle, Reference, Value, ValueId, encoding};

use crate::blocks::NoSpace;
use crate::checksum::crc32;
use crate::files::Directory;
use cache::Cache;
use file::ValueFile;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Index, Revision};
use repair::Repairs;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The large values of a store: its cache, its files, and the copies that repair those.
#[derive(Clone, Debug, Default)]
pub struct Values {
    limits: ValueLimits,
    /// The number of the next new value.
    next: ValueId,
    cache: Cache,
    files: FileSet,
    repairs: Repairs,
    /// Whether the disk is short, so that even a few dead values are worth collecting.
    is_disk_short: bool,
}

/// Adding, reading and releasing values.
impl Values {
    /// Starts without values, for the snapshot that ends with entry `origin`.
    pub fn new(limits: ValueLimits, origin: Index) -> Self {
        Self { limits, files: FileSet::empty(origin), ..Self::default() }
    }

    /// Sets how new values are stored. A loaded store has the limits of its decoder.
    pub fn set_limits(&mut self, limits: ValueLimits) {
        self.limits = limits;
    }

    /// Whether the disk is short of space.
    pub fn is_disk_short(&self) -> bool {
        self.is_disk_short
    }

    /// Records whether the disk is short of space.
    pub fn set_disk_short(&mut self, is_short: bool) {
        self.is_disk_short = is_short;
    }

    pub(crate) fn limits(&self) -> &ValueLimits {
        &self.limits
    }

    /// Takes the bytes of a new value and returns a handle to them, unless it is small.
    #[inline(always)]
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

    /// Frees the memory of a value that no version refers to any more.
    pub(crate) fn release(&mut self, handle: Handle) {
        self.cache.remove(handle.id);
    }

    /// The bytes of `value` if they are in memory, and otherwise its handle. An erased value has
    /// none.
    #[inline]
    pub(crate) fn peek<'a>(&'a self, value: &'a Value) -> Result<&'a Bytes, Handle> {
        static NONE: LazyLock<Bytes> = LazyLock::new(Bytes::new);
        match value {
            Value::Inline { bytes, .. } => Ok(bytes),
            Value::Erased { .. } => Ok(&NONE),
            Value::Stored(handle) => {
                self.cache.get(handle.id).or_else(|| self.repairs.copy(handle.id)).ok_or(*handle)
            }
        }
    }

    /// The bytes of `value`. Blocks if it is cold.
    pub fn read(&self, value: &Value, reader: &mut ValueReader) -> Result<Bytes, CorruptFile> {
        self.peek(value).cloned().or_else(|handle| self.files.read(handle, reader))
    }

    /// Has `reader` read the neighbours of the first of the `upcoming` values together with it, if
    /// that is worth it. Their numbers must ascend. Call this before reading each of them. Blocks.
    pub(crate) fn read_ahead(
        &self,
        upcoming: impl Iterator<Item = Handle> + Clone,
        outlook: Outlook,
        reader: &mut ValueReader,
    ) {
        let is_cold = |handle: &Handle| self.peek(&Value::Stored(*handle)).is_err();
        let first = upcoming.clone().next().filter(|first| !reader.planned.contains(&first.id));
        if let Some(first) = first.filter(is_cold) {
            self.files.read_ahead(first, upcoming, outlook, reader);
        }
    }

    /// The checksum of `value`. If it is in memory, that is computed again, to detect corruption
    /// there.
    pub(crate) fn current_checksum(&self, value: &Value) -> u32 {
        self.peek(value).map_or(value.checksum(), |bytes| crc32(0, bytes))
    }

    /// The approximate memory of the cache, the tables and the copies in bytes. Visits each file.
    pub fn memory_bytes(&self) -> u64 {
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

    /// The number of the first value that is not in a file yet.
    pub(crate) fn first_dirty(&self) -> ValueId {
        self.files.until()
    }

    /// A running total of the memory of new values, in bytes. Only the difference between two
    /// readings has a meaning.
    pub fn added_bytes(&self) -> u64 {
        self.cache.added_bytes()
    }

    /// Whether [`Values::shrink_cache`] has work to do for a cache of `bytes_max`.
    pub fn exceeds_cache(&self, bytes_max: u64) -> bool {
        self.cache.exceeds(bytes_max)
    }

    /// Evicts up to `count_max` values that are in files, while the cache exceeds `bytes_max`.
    pub fn shrink_cache(&mut self, bytes_max: u64, count_max: usize) {
        self.cache.shrink(bytes_max, count_max);
    }

    /// Caches the cold `values` that were read from a clone whose files have this `origin`.
    pub fn insert_cached(&mut self, origin: Index, values: Vec<(ValueId, Bytes)>) {
        if origin == self.files.origin() {
            values.into_iter().for_each(|(id, bytes)| self.cache.insert_clean(id, bytes));
        }
    }

    /// Caches the cold `values` that a command has compared, for its result and for the next
    /// command. It makes room first, because nothing else does while a log is replayed.
    pub(crate) fn cache_compared(&mut self, values: Vec<(ValueId, Bytes)>) {
        self.cache.shrink(self.limits.cache_bytes, usize::MAX);
        self.insert_cached(self.files.origin(), values);
    }
}

/// The files.
impl Values {
    /// The files that have all values but the dirty ones.
    pub fn files(&self) -> &FileSet {
        &self.files
    }

    /// Takes over the `files` of an earlier clone. The values in them can then be evicted. Ignores
    /// files that are older than the present ones, or of another origin, and returns `false` then.
    pub(crate) fn adopt_files(&mut self, files: FileSet) -> bool {
        let is_adopted = files.origin() == self.files.origin()
            && (self.files.until()..=self.next).contains(&files.until());
        if is_adopted {
            self.files = files;
            self.on_new_files();
        }
        is_adopted
    }

    fn on_new_files(&mut self) {
        self.cache.mark_clean_until(self.files.until());
        self.repairs.retain_files(|number| self.files.contains(number));
    }

    /// Takes over what has happened to the files of `original` since this was cloned from it.
    pub(crate) fn follow(&mut self, original: &Self) {
        self.repairs.clone_from(&original.repairs);
        self.adopt_files(original.files.clone());
    }

    /// Drops the files whose values have all died up to `horizon`. The latest checkpoint needs
    /// those that have died after `restart_horizon`. Visits each file, but neither reads nor writes
    /// any.
    pub(crate) fn advance_horizon(&mut self, horizon: Revision, restart_horizon: Revision) {
        if self.files.advance(horizon, restart_horizon) {
            self.on_new_files();
        }
    }

    /// Moves the dirty values to files and empties the cache, if they take much memory. Blocks.
    /// Code that builds a store without a replica calls this after every few megabytes, and so
    /// needs memory only for the keys.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The values then stay in memory.
    pub fn spill(&mut self, directory: &mut dyn Directory) -> Result<(), NoSpace> {
        let bytes_max = (self.limits.dirty_bytes_max / 2).min(2 * self.limits.file_bytes);
        if self.dirty_bytes() > bytes_max {
            self.flush(directory)?;
            self.files.needs_flush = true;
            self.cache.clear();
        }
        Ok(())
    }

    /// Writes the `needed` values to new files in `directory`, within `limits`, and returns values
    /// that have only those files. It reads the present ones from start to end. Blocks.
    pub(crate) fn copy_to(
        mut self,
        needed: impl Iterator<Item = Reference>,
        limits: ValueLimits,
        directory: &mut dyn Directory,
    ) -> Result<Self, WriteError> {
        let mut needed = Vec::from_iter(needed);
        needed.sort_unstable_by_key(|reference| reference.handle.id);
        self.limits = limits;
        let mut copy = Self { limits, next: self.next, ..Self::default() };
        copy.files.append(self.write(&needed, Revision(0), directory)?, self.next);
        copy.on_new_files();
        Ok(copy)
    }

    /// What a checkpoint records about the files.
    ///
    /// # Panics
    ///
    /// If a value has been added since the last flush.
    pub fn manifest(&self) -> Manifest {
        assert_eq!(self.files.until(), self.next, "the values are flushed before their snapshot");
        self.files.manifest()
    }

    /// Opens the files of `manifest` in place of none, and reads their tables. Returns `false` if
    /// the manifest is invalid.
    pub(crate) fn open_files(&mut self, manifest: &Manifest, directory: &dyn Directory) -> bool {
        if manifest.is_valid() {
            self.next = manifest.until();
            self.files.append(manifest.open(directory), self.next);
            self.on_new_files();
        }
        manifest.is_valid()
    }
}

/// The files of a snapshot that has been received.
impl Values {
    /// Like [`Values::open_files`], for files that must have all values below number `until`. A
    /// checkpoint should follow soon, because the keys have no journal yet.
    pub(crate) fn open_received(
        &mut self,
        manifest: &Manifest,
        until: ValueId,
        directory: &dyn Directory,
    ) -> bool {
        let is_valid = manifest.until() == until && self.open_files(manifest, directory);
        self.files.needs_flush = until > 0;
        is_valid
    }
}

/// The steps of a checkpoint, in their order. They block.
impl Values {
    /// Writes the dirty values to new files. After an error, nothing has changed.
    pub fn flush(&mut self, directory: &mut dyn Directory) -> Result<(), NoSpace> {
        // A dirty value is taken from the cache, so nothing looks at its checksum.
        let dirty = self.cache.dirty_lengths().map(|(id, length)| Reference {
            handle: Handle { id, length: length as u32, checksum: 0 },
            death: None,
        });
        let written = self.write(&Vec::from_iter(dirty), Revision(0), directory);
        let files = written.map_err(|error| match error {
            WriteError::NoSpace => NoSpace,
            WriteError::Corrupt(_) => unreachable!("a dirty value is in memory"),
        })?;
        self.files.append(files, self.next);
        self.on_new_files();
        Ok(())
    }

    /// Counts every value as dead but the `needed` ones, when some deaths are no longer known.
    /// Those were at `revision` or later. The deaths of the needed values must be counted next.
    pub(crate) fn reset_counts(
        &mut self,
        needed: impl Iterator<Item = Reference>,
        revision: Revision,
    ) {
        self.files.reset_counts(needed, revision);
    }

    /// Counts the `deaths` since the previous checkpoint, each with its revision.
    pub(crate) fn count_deaths(&mut self, deaths: impl Iterator<Item = (Revision, Handle)>) {
        self.files.count_deaths(deaths);
    }

    /// Has the files rewritten that may have one of the `erased` values, or one that has died up to
    /// the horizon. Nothing tells any more to which key such a value belonged.
    pub(crate) fn condemn(&mut self, erased: impl Iterator<Item = Handle>) {
        self.files.condemn(erased);
    }

    /// How many bytes the rewrites that are due would gain. Visits each file, but reads none.
    pub(crate) fn collectable_bytes(&self, collection: Collection) -> u64 {
        let usual = self.rewrites(collection, None).into_iter().map(|rewrite| rewrite.gained_bytes);
        usual.sum::<u64>().max(self.gain_max_if_short())
    }

    /// Asks for another checkpoint if the disk is short, because this one had less room than usual.
    pub(crate) fn postpone_if_short(&mut self) {
        self.files.needs_flush |= self.gain_max_if_short() > 0;
    }

    fn gain_max_if_short(&self) -> u64 {
        if self.is_disk_short { collection::gain_max_if_short(&self.files) } else { 0 }
    }

    /// Rewrites a bounded number of files. `find` must pass
    /// each needed value that its first argument selects to its second. It is called only if there
    /// is something to rewrite, and twice on a short disk.
    ///
    /// Only the undo history needs a value that has died up to `floor`, and no other node can name
    /// it. If it cannot be read, it is therefore left out.
    pub(crate) fn collect(
        &mut self,
        collection: Collection,
        floor: Revision,
        mut find: impl FnMut(&dyn Fn(Handle) -> bool, &mut dyn FnMut(Reference)),
        directory: &mut dyn Directory,
    ) -> Result<(), NoSpace> {
        self.files.on_checkpoint();
        let counted_bytes = (self.gain_max_if_short() > 0).then(|| {
            let mut bytes = vec![0; self.files.list().len()];
            find(&|_| true, &mut |Reference { handle, .. }| {
                if let Some(index) = self.files.index_of(handle) {
                    bytes[index] += u64::from(handle.length);
                }
            });
            bytes
        });
        let mut rewrites = self.rewrites(collection, counted_bytes.as_deref());
        self.files.needs_flush = collection::limit(&mut rewrites, collection);
        if rewrites.is_empty() {
            return Ok(());
        }
        let mut is_selected = vec![false; self.files.list().len()];
        rewrites.iter().for_each(|rewrite| is_selected[rewrite.files.clone()].fill(true));
        let index_of = |handle| self.files.index_of(handle);
        let mut needed = Vec::new();
        let selects = |handle| index_of(handle).is_some_and(|index| is_selected[index]);
        find(&selects, &mut |reference| needed.push(reference));
        needed.sort_unstable_by_key(|reference| reference.handle.id);

        let mut replaced = BTreeSet::new();
        let mut written = Vec::new();
        let mut corruption = None;
        for rewrite in rewrites {
            let [start, end] = [rewrite.files.start, rewrite.files.end].map(|index| {
                needed.partition_point(|reference| index_of(reference.handle) < Some(index))
            });
            match self.write(&needed[start..end], floor, directory) {
                Ok(files) => {
                    written.extend(files.into_iter().filter(ValueFile::is_open));
                    replaced.extend(self.files.list()[rewrite.files].iter().map(ValueFile::number));
                }
                Err(WriteError::Corrupt(file)) => corruption = Some(file),
                Err(WriteError::NoSpace) => return Err(NoSpace),
            }
        }
        self.files.replace(|number| replaced.contains(&number), written);
        self.files.corruption = corruption;
        self.on_new_files();
        Ok(())
    }

    fn rewrites(
        &self,
        collection: Collection,
        counted_bytes: Option<&[u64]>,
    ) -> Vec<collection::Rewrite> {
        let file_bytes = self.limits.file_bytes;
        collection::rewrites(&self.files, &self.repairs, collection, file_bytes, counted_bytes)
    }

    /// Writes the values of `references`, whose numbers ascend, to as many files as they need.
    /// Leaves out those that cannot be read, if they have died up to `floor`.
    fn write(
        &self,
        references: &[Reference],
        floor: Revision,
        directory: &mut dyn Directory,
    ) -> Result<Vec<ValueFile>, WriteError> {
        let mut reader = ValueReader::default();
        let mut upcoming = references.iter().map(|reference| reference.handle);
        let mut read = |Reference { handle, death }| {
            self.read_ahead(upcoming.clone(), Outlook::default(), &mut reader);
            upcoming.next();
            match self.read(&Value::Stored(handle), &mut reader) {
                Err(_) if death.is_some_and(|death| death <= floor) => Ok(None),
                result => result.map(Some),
            }
        };
        let runs = file::split(references, self.limits.file_bytes, usize::MAX);
        runs.map(|run| ValueFile::write(run, self.limits.block_bytes, directory, &mut read))
            .collect()
    }
}

/// Checks.
impl Values {
    /// Reads all values of `references` that are not in memory. Blocks.
    pub(crate) fn verify(
        &self,
        references: impl Iterator<Item = Reference>,
    ) -> Result<(), CorruptFile> {
        let mut handles = Vec::from_iter(references.map(|reference| reference.handle));
        handles.sort_unstable();
        let mut reader = ValueReader::default();
        for (index, handle) in handles.iter().enumerate() {
            self.read_ahead(handles[index..].iter().copied(), Outlook::default(), &mut reader);
            self.read(&Value::Stored(*handle), &mut reader)?;
        }
        Ok(())
    }

    /// Compares the counts of each file with the values that are `current`. Returns the number of a
    /// file whose count is wrong, or else the length of the values that the counts show to be dead.
    pub(crate) fn audit(&self, current: impl Iterator<Item = Reference>) -> Result<u64, u64> {
        let mut dead_bytes = 0;
        for (file, bytes) in self.files.list().iter().zip(self.files.bytes_by_file(current)) {
            // The deaths of erased values are not counted, because their files are rewritten
            // anyway.
            if file.usage.current_bytes != bytes && !file.usage.is_condemned() {
                return Err(file.number());
            }
            dead_bytes += file.usage.total_bytes - file.usage.needed_bytes(self.files.horizon());
        }
        Ok(dead_bytes)
    }
}

/// Repair.
impl Values {
    /// Records that a file is corrupt, unless it has been replaced already. No flush rewrites it
    /// before its repair is [complete](Values::complete_repair).
    pub fn mark_corrupt(&mut self, corrupt: CorruptFile) {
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
    pub fn add_copy(&mut self, file: u64, handle: Handle, bytes: Bytes) -> bool {
        let is_right = handle.matches(&bytes);
        if is_right {
            self.repairs.add_copy(file, handle.id, bytes);
        }
        is_right
    }

    /// Like [`Values::add_copy`], with the bytes from the cache. Returns `false` if it lacks them.
    pub fn add_copy_from_cache(&mut self, file: u64, handle: Handle) -> bool {
        let cached = self.cache.get(handle.id).cloned();
        cached.is_some_and(|bytes| self.add_copy(file, handle, bytes))
    }

    /// Records that every lost value of `file` has a copy, so that the next flush rewrites it.
    pub fn complete_repair(&mut self, file: u64) {
        self.repairs.complete(file);
    }

    /// Whether the copies take so much memory that a flush must precede any more.
    pub fn has_many_copies(&self) -> bool {
        self.has_repaired_file() && self.repairs.bytes() >= self.limits.file_bytes
    }

    /// Whether a corrupt file has a copy of each lost value, and so can be rewritten.
    pub fn has_repaired_file(&self) -> bool {
        self.corrupt_files().any(|(_, is_complete)| is_complete)
    }
}
