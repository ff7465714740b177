//! Writes new values to files, and reclaims the space of dead ones.
//!
//! A save works on a clone of the store. It first lists the values that the clone's versions use.
//! Any other value is dead in every later state too, because only a put can reuse a value, and only
//! the current one of its key. A file without live values is dropped, and files that are mostly
//! dead are rewritten.
//!
//! A rewritten value keeps its number, so no version changes. A collector that updates the index
//! can race with a delete and revive the key (Badger #2143).

use super::file::{ValueDirectory, ValueFile, ValueReader, split, total_bytes};
use super::{CorruptFile, FileSet, Values};
use crate::blocks::NoSpace;
use crate::id::Index;
use crate::store::value::{Handle, Value};
use crate::store::{Purge, Store};
use std::ops::Range;

/// Adjacent files that would fit into one are joined once there are this many.
const MERGED_FILES_MIN: usize = 8;

/// Adjacent files whose live values fit into one file.
struct Group<'a> {
    /// Their positions in the list of files.
    files: Range<usize>,
    live: &'a [Handle],
    /// Whether it must be rewritten: after a repair, or because it has values that were purged.
    is_urgent: bool,
}

impl Store {
    /// Writes the unsaved values to new files, and rewrites a bounded number of old ones. Blocks.
    /// This store then has the new files, and a [snapshot](crate::wal::snapshot::Encoder::local) of
    /// it lists them. The disk has `free_bytes`, and a rewrite takes at most half of what the new
    /// values and that snapshot leave.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The store is unchanged, and does not use the files so far.
    pub fn flush_values(
        &mut self,
        directory: &mut dyn ValueDirectory,
        free_bytes: u64,
    ) -> Result<(), NoSpace> {
        let spare_bytes = free_bytes.saturating_sub(self.checkpoint_bytes()) / 2;
        // Until the purged history is collected, its values count as live.
        let Purge { index, revision } = self.last_purge;
        let purge = if self.has_garbage(revision) { Index(0) } else { index };
        let (live, urgent_bytes) = (self.live_values(), 2 * self.index_bytes());
        let saved = self.mvcc.values.save(&live, purge, directory, spare_bytes, urgent_bytes)?;
        self.adopt_files(saved);
        Ok(())
    }

    /// The values that any version uses, in ascending order.
    pub(super) fn live_values(&self) -> Vec<Handle> {
        let mut live = Vec::from_iter(self.mvcc.versions().filter_map(|it| it.handle()));
        live.sort_unstable();
        live.dedup();
        live
    }

    /// The total length of the large values that any version uses, in bytes. It visits every
    /// version.
    pub fn live_value_bytes(&self) -> u64 {
        total_bytes(&self.live_values())
    }

    /// An upper bound on what a save has to write, in bytes.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.index_bytes() + self.dirty_bytes()
    }

    /// Moves the large values to files, if they take much memory. Blocks. Whoever builds a store
    /// without a replica calls this after every few megabytes, and so needs memory only for keys.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The values then stay in memory.
    pub fn spill_values(&mut self, directory: &mut dyn ValueDirectory) -> Result<(), NoSpace> {
        let values = &mut self.mvcc.values;
        let bytes_max = (values.limits.dirty_bytes_max / 2).min(2 * values.limits.file_bytes);
        if values.dirty_bytes > bytes_max {
            let unsaved = values.resident.iter_from(&values.saved.until);
            // Only reading a file needs the checksum.
            let handle = |id, length: usize| Handle { id, length: length as u32, checksum: 0 };
            let handles = Vec::from_iter(unsaved.map(|(id, bytes)| handle(*id, bytes.len())));
            let new = values.write_dirty(&handles, directory)?;
            let files = values.saved.files.iter().cloned().chain(new).collect();
            let (until, saved) = (values.next, values.saved.clone());
            values.adopt(FileSet { until, files, needs_flush: true, ..saved });
            values.evict(0, usize::MAX);
        }
        Ok(())
    }
}

impl Values {
    /// Rewrites at most `spare_bytes`. Urgent files may take `urgent_bytes` of those, so that the
    /// snapshots of a long purge write less than its rewrites do.
    fn save(
        &self,
        live: &[Handle],
        purge: Index,
        directory: &mut dyn ValueDirectory,
        spare_bytes: u64,
        urgent_bytes: u64,
    ) -> Result<FileSet, NoSpace> {
        let (old, new) = live.split_at(live.partition_point(|it| it.id < self.saved.until));
        let new_files = self.write_dirty(new, directory)?;

        // The files that stay, or what replaces each of them.
        let kept = |(index, file): (usize, &ValueFile)| {
            Vec::from_iter((!self.live_in(old, index..index + 1).is_empty()).then(|| file.clone()))
        };
        let mut files: Vec<Vec<ValueFile>> =
            self.saved.files.iter().enumerate().map(kept).collect();
        // Each rewritten byte frees at least one, so this keeps up with any rate of writes.
        let usual_bytes = 2 * total_bytes(new).max(self.limits.file_bytes);
        let (mut bytes, mut needs_flush, mut corruption) = (0, false, None);
        for group in self.groups_to_rewrite(old, purge) {
            let group_bytes = total_bytes(group.live);
            let bytes_max = usual_bytes.max(if group.is_urgent { urgent_bytes } else { 0 });
            if bytes + group_bytes > bytes_max.max(group_bytes).min(spare_bytes) {
                needs_flush = bytes > 0;
                break;
            }
            match self.write(group.live, directory)? {
                Ok(written) => {
                    bytes += group_bytes;
                    files[group.files.clone()].fill(Vec::new());
                    files[group.files.start] = written;
                }
                Err(found) => corruption = Some(found),
            }
        }
        let mut files = Vec::from_iter(files.into_iter().flatten().chain(new_files));
        for index in 0..files.len() {
            let start_of = |it: Option<&ValueFile>| {
                live.partition_point(|handle| it.is_none_or(|it| handle.id < it.entry.first))
            };
            let own = &live[start_of(files.get(index))..start_of(files.get(index + 1))];
            let entry = &mut files[index].entry;
            if total_bytes(own) == entry.value_bytes {
                entry.purged = entry.purged.max(purge);
            }
        }
        let purged = if files.iter().all(|it| it.entry.purged >= purge) { purge } else { Index(0) };
        let (origin, until, files) = (self.saved.origin, self.next, files.into());
        Ok(FileSet { origin, until, files, needs_flush, corruption, purged })
    }

    /// The part of `live` that is in the files at these positions.
    pub(super) fn live_in<'a>(&self, live: &'a [Handle], files: Range<usize>) -> &'a [Handle] {
        let start_of = |index: usize| {
            let first = self.saved.files.get(index).map_or(self.saved.until, |it| it.entry.first);
            live.partition_point(|handle| handle.id < first)
        };
        &live[start_of(files.start)..start_of(files.end)]
    }

    /// The groups that are worth a rewrite, the most urgent first.
    fn groups_to_rewrite<'a>(&self, live: &'a [Handle], purge: Index) -> Vec<Group<'a>> {
        let (files, mut groups, mut start) = (&self.saved.files, Vec::new(), 0);
        let repair_of = |index: usize| self.repairs.get(&files[index].entry.number);
        while start < files.len() {
            let (mut end, mut live_bytes, mut dead_bytes, mut count) = (start, 0, 0, 0);
            let mut is_urgent = repair_of(start).is_some_and(|repair| repair.is_complete);
            while end < files.len() && repair_of(end).is_none() {
                let bytes = total_bytes(self.live_in(live, end..end + 1));
                if end > start && live_bytes + bytes > self.limits.file_bytes {
                    break;
                }
                // A file without live values is dropped anyway.
                if bytes > 0 {
                    let entry = files[end].entry;
                    dead_bytes += entry.value_bytes.saturating_sub(bytes);
                    is_urgent |= entry.purged < purge && bytes < entry.value_bytes;
                    (live_bytes, count) = (live_bytes + bytes, count + 1);
                }
                end += 1;
            }
            let files = start..end.max(start + 1);
            start = files.end;
            if is_urgent || dead_bytes > live_bytes || count >= MERGED_FILES_MIN {
                groups.push(Group { live: self.live_in(live, files.clone()), files, is_urgent });
            }
        }
        groups.sort_by_cached_key(|group| (!group.is_urgent, total_bytes(group.live)));
        groups
    }

    fn write_dirty(
        &self,
        handles: &[Handle],
        directory: &mut dyn ValueDirectory,
    ) -> Result<Vec<ValueFile>, NoSpace> {
        Ok(self.write(handles, directory)?.expect("an unsaved value is in memory"))
    }

    /// Writes the values of `handles` to as many files as they need.
    fn write(
        &self,
        handles: &[Handle],
        directory: &mut dyn ValueDirectory,
    ) -> Result<Result<Vec<ValueFile>, CorruptFile>, NoSpace> {
        let (mut files, reader) = (Vec::new(), &mut ValueReader::default());
        for run in split(handles, self.limits.file_bytes, usize::MAX) {
            let read = |handle| self.read(&Value::Stored(handle), reader);
            match ValueFile::write(run, self.limits.block_bytes, directory, read)? {
                Ok(file) => files.push(file),
                Err(corruption) => return Ok(Err(corruption)),
            }
        }
        Ok(Ok(files))
    }
}
