//! Keeps copies of the values that corrupt files have lost, until a flush has rewritten those.
//!
//! The copies come from other nodes. The node gives up nothing for this, so a cluster survives
//! corruption on all its nodes, as long as each value is intact on one of them ("Protocol-Aware
//! Recovery for Consensus-Based Storage", FAST 2018).

use crate::collections::cow_map::CowMap;
use crate::values::cache::memory_of;
use crate::values::value::ValueId;
use raft_kv_protocol::bytes::Bytes;
use std::collections::BTreeMap;

/// The files that are known to be corrupt, by number.
#[derive(Clone, Debug, Default)]
pub(super) struct Repairs(BTreeMap<u64, Repair>);

#[derive(Clone, Debug, Default)]
struct Repair {
    copies: CowMap<ValueId, Bytes>,
    /// The memory of the copies.
    bytes: u64,
    /// Whether each live value is either readable or among the copies.
    is_complete: bool,
}

impl Repairs {
    /// Records a failed read of `file`. If its repair was complete, it has lost another value.
    pub(super) fn begin(&mut self, file: u64) {
        self.0.entry(file).or_default().is_complete = false;
    }

    pub(super) fn add_copy(&mut self, file: u64, id: ValueId, bytes: Bytes) {
        let memory = memory_of(&bytes);
        if let Some(repair) = self.0.get_mut(&file)
            && repair.copies.insert(id, bytes).is_none()
        {
            repair.bytes += memory;
        }
    }

    pub(super) fn complete(&mut self, file: u64) {
        if let Some(repair) = self.0.get_mut(&file) {
            repair.is_complete = true;
        }
    }

    /// Forgets the files for whose numbers `is_kept` does not hold, and frees their copies.
    pub(super) fn retain_files(&mut self, is_kept: impl Fn(u64) -> bool) {
        self.0.retain(|number, _| is_kept(*number));
    }

    pub(super) fn copy(&self, id: ValueId) -> Option<&Bytes> {
        self.0.values().find_map(|repair| repair.copies.get(&id))
    }

    pub(super) fn is_corrupt(&self, file: u64) -> bool {
        self.0.contains_key(&file)
    }

    pub(super) fn is_complete(&self, file: u64) -> bool {
        self.0.get(&file).is_some_and(|repair| repair.is_complete)
    }

    /// The number of each file, and whether its repair is complete.
    pub(super) fn files(&self) -> impl Iterator<Item = (u64, bool)> {
        self.0.iter().map(|(number, repair)| (*number, repair.is_complete))
    }

    /// The memory of all copies in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|repair| repair.bytes).sum()
    }
}
