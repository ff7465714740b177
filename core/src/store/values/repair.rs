//! Finds the values that a corrupt file has lost, and takes copies of them from other nodes.
//!
//! A copy stays in memory until a save has rewritten the file. The node gives up nothing for this,
//! so a cluster survives corruption on all its nodes, as long as each value is intact on one of
//! them ("Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).

use super::file::{ValueFile, ValueReader};
use super::{CorruptFile, Values, memory_of};
use crate::bytes::Bytes;
use crate::collections::cow_map::CowMap;
use crate::id::LeaseId;
use crate::store::key::Key;
use crate::store::mvcc::{Position, Version};
use crate::store::value::{Handle, Value, ValueId};
use crate::store::{Store, WorkBudget};
use serde::{Deserialize, Serialize};

/// What is known about a corrupt file.
#[derive(Clone, Debug, Default)]
pub(super) struct Repair {
    copies: CowMap<ValueId, Bytes>,
    bytes: u64,
    /// Whether each live value is either readable or among the copies.
    pub(super) is_complete: bool,
}

/// Names a value in the same way on all nodes: by the version that has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ValueName {
    pub(crate) key: Key,
    pub(crate) position: Position,
}

/// A value that this node cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) name: ValueName,
    pub(crate) handle: Handle,
}

/// A part of a file to verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scrub {
    file: ValueFile,
    /// The offsets of the blocks.
    start: u64,
    end: u64,
}

impl Scrub {
    /// The number of the file and the offset at which the next part begins.
    pub(crate) fn next(&self) -> (u64, u64) {
        (self.file.entry.number, self.end)
    }

    /// Reads the blocks from the disk, and verifies their checksums.
    pub(crate) fn run(&self) -> Result<(), CorruptFile> {
        let Self { file, start, end } = self;
        file.content.uncache(*start..*end);
        let mut blocks = file.all_blocks().filter(|block| (*start..*end).contains(&block.offset));
        blocks.try_for_each(|it| it.verify(&*file.content).map(drop)).map_err(|_| file.corruption())
    }
}

impl Values {
    pub(super) fn repaired(&self, id: ValueId) -> Option<&Bytes> {
        self.repairs.values().find_map(|repair| repair.copies.get(&id))
    }

    pub(super) fn repaired_bytes(&self) -> u64 {
        self.repairs.values().map(|repair| repair.bytes).sum()
    }
}

impl Store {
    /// Up to `bytes` of a file, from the file number and the offset in `from` on. Returns `None`
    /// after the last file.
    pub(crate) fn scrub_from(&self, from: (u64, u64), bytes: u64) -> Option<Scrub> {
        let is_left = |file: &&ValueFile| (file.entry.number, file.entry.length) > from;
        let files = self.mvcc.values.saved.files.iter().filter(is_left);
        let file = files.min_by_key(|file| file.entry.number)?.clone();
        let start = if file.entry.number == from.0 { from.1 } else { 0 };
        Some(Scrub { file, start, end: start + bytes })
    }

    /// Records that a file is corrupt. Returns `false` if the store does not use it any more.
    pub(crate) fn mark_corrupt(&mut self, file: u64) -> bool {
        let values = &mut self.mvcc.values;
        let is_used = values.saved.files().any(|(number, _)| number == file);
        if is_used {
            values.repairs.entry(file).or_default().is_complete = false;
        }
        is_used
    }

    /// The corrupt files that have not been rewritten, each with whether a save can do that now.
    pub fn corrupt_files(&self) -> impl Iterator<Item = (u64, bool)> {
        self.mvcc.values.repairs.iter().map(|(file, repair)| (*file, repair.is_complete))
    }

    /// Whether the copies take so much memory that a save must precede any more.
    pub(crate) fn has_many_copies(&self) -> bool {
        let values = &self.mvcc.values;
        let is_save_due = values.repairs.values().any(|repair| repair.is_complete);
        is_save_due && values.repaired_bytes() >= values.limits.file_bytes
    }

    /// Reads every live value of a file, and returns those that are lost. Blocks. The cache may
    /// drop a value before the file is rewritten, so that does not count as a copy.
    pub(crate) fn lost_values(&self, file: u64) -> Vec<Wanted> {
        let values = &self.mvcc.values;
        let is_in_file = |it: &Handle| {
            values.is_saved(*it)
                && values.saved.file_of(it.id).is_some_and(|it| it.entry.number == file)
        };
        let mut found: Vec<(Handle, &Version)> = Vec::new();
        found.extend(
            self.mvcc.versions().filter_map(|it| Some((it.handle().filter(is_in_file)?, it))),
        );
        // Of the versions that share a value, the other nodes keep the newest the longest.
        found.sort_unstable_by_key(|(handle, it)| (handle.id, std::cmp::Reverse(it.position)));
        found.dedup_by_key(|(handle, _)| handle.id);
        let reader = &mut ValueReader::default();
        found.retain(|(it, _)| {
            values.repaired(it.id).is_none() && values.saved.read(*it, reader).is_err()
        });
        let wanted = |(handle, version): (Handle, &Version)| {
            let name = ValueName { key: version.key.clone(), position: version.position };
            Wanted { name, handle }
        };
        found.into_iter().map(wanted).collect()
    }

    /// The value with this name, if the store has it and can read it. Blocks.
    pub(crate) fn named_value(
        &self,
        ValueName { key, position }: &ValueName,
        reader: &mut ValueReader,
    ) -> Result<Option<Bytes>, CorruptFile> {
        let (mvcc, budget) = (&self.mvcc, &mut WorkBudget::new(usize::MAX));
        let recorded = mvcc.history().get(position).map(|change| &change.new);
        let version = recorded.or_else(|| {
            mvcc.version_at(mvcc.index().get(key)?, position.next(), budget).ok().flatten()
        });
        let version = version.filter(|it| it.position == *position && it.key == *key);
        let value = version.and_then(|version| version.value.as_ref());
        value.map(|value| mvcc.values.read(value, reader)).transpose()
    }

    /// Keeps `bytes` as the copy of a lost value. Without them, takes it from the cache. Returns
    /// `false` if they are not that value.
    pub(crate) fn add_copy(&mut self, file: u64, handle: Handle, bytes: Option<Bytes>) -> bool {
        let Values { repairs, resident, .. } = &mut self.mvcc.values;
        let bytes = bytes.or_else(|| resident.get(&handle.id).cloned());
        let Some(bytes) = bytes.filter(|bytes| handle.matches(bytes)) else { return false };
        if let Some(repair) = repairs.get_mut(&file)
            && repair.copies.insert(handle.id, bytes).is_none()
        {
            repair.bytes += memory_of(handle.len());
        }
        true
    }

    /// Reads every value that a version uses. Blocks.
    ///
    /// # Errors
    ///
    /// One is in a corrupt file.
    pub fn verify_values(&self) -> Result<(), CorruptFile> {
        let (values, reader) = (&self.mvcc.values, &mut ValueReader::default());
        let read = |handle| values.read(&Value::Stored(handle), reader).map(drop);
        self.live_values().into_iter().try_for_each(read)
    }

    /// Gives up what cannot be read, for the rescue of a corrupt directory. Blocks. If any value is
    /// lost, this deletes the keys whose current value is, and compacts the whole history. Returns
    /// those keys, or `None` if nothing is lost.
    pub fn drop_corrupt(&mut self) -> Option<Vec<Bytes>> {
        self.verify_values().err()?;
        let reader = &mut ValueReader::default();
        let mut is_lost = |version: &Version| {
            version.value.as_ref().is_some_and(|it| self.mvcc.values.read(it, reader).is_err())
        };
        let lost = self.mvcc.index().iter().filter(|(_, newest)| is_lost(newest));
        let keys = Vec::from_iter(lost.map(|(key, _)| key.clone()));
        keys.iter().for_each(|key| _ = self.write_key(key.clone(), None, LeaseId::NONE));
        self.mvcc.commit();
        // The changes of the compacted revision would stay, and may have a lost value too.
        self.mvcc.skip_to(self.revision().next());
        Some(keys.iter().map(Key::to_bytes).collect())
    }

    /// Records that every lost value of a file has a copy, so that the next save rewrites it.
    pub(crate) fn complete_repair(&mut self, file: u64) {
        self.mvcc.values.repairs.entry(file).and_modify(|repair| repair.is_complete = true);
    }
}
