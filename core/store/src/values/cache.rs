//! The values that are in memory: all dirty ones, and as many clean ones as there is room for.

use crate::collections::sparse_array::SparseArray;
use crate::values::value::ValueId;
use raft_kv_protocol::bytes::{Bytes, allocated};

/// The memory of a value apart from its bytes: its slot in the map, and the allocation's header.
const SLOT_BYTES: u64 = 96;

/// The memory that it takes to keep `bytes` in a map.
pub(super) fn memory_of(bytes: &Bytes) -> u64 {
    SLOT_BYTES + allocated(bytes.len()) as u64
}

/// Values by their numbers. All sizes are of their memory, in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Cache {
    values: SparseArray<Bytes>,
    /// The values from this number on are dirty, and cannot be evicted.
    first_dirty: ValueId,
    bytes: u64,
    dirty_bytes: u64,
    /// A running total of the new values.
    added_bytes: u64,
    /// Where the eviction continues. It sweeps over the numbers like the hand of a clock, so values
    /// leave in the order of their writes, and one that was read again stays for a whole turn.
    hand: ValueId,
}

impl Cache {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes
    }

    pub(super) fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    #[inline]
    pub(super) fn get(&self, id: ValueId) -> Option<&Bytes> {
        self.values.get(id)
    }

    /// The number and the length of each dirty value, in ascending order.
    pub(super) fn dirty_lengths(&self) -> impl Iterator<Item = (ValueId, usize)> {
        self.values.iter_from(self.first_dirty).map(|(id, bytes)| (id, bytes.len()))
    }

    /// Adds a new value, whose number is above all others.
    pub(super) fn insert_dirty(&mut self, id: ValueId, bytes: Bytes) {
        let memory = memory_of(&bytes);
        self.bytes += memory;
        self.dirty_bytes += memory;
        self.added_bytes += memory;
        self.values.insert(id, bytes);
    }

    /// Adds a value that has been read from its file.
    pub(super) fn insert_clean(&mut self, id: ValueId, bytes: Bytes) {
        let memory = memory_of(&bytes);
        if id < self.first_dirty && self.values.insert(id, bytes) {
            self.bytes += memory;
        }
    }

    pub(super) fn remove(&mut self, id: ValueId) {
        let Some(bytes) = self.values.remove(id) else { return };
        let memory = memory_of(&bytes);
        self.bytes -= memory;
        if id >= self.first_dirty {
            self.dirty_bytes -= memory;
        }
    }

    /// Evicts all values at once. None may be dirty.
    pub(super) fn clear(&mut self) {
        assert_eq!(self.dirty_bytes, 0, "only the cache has a dirty value");
        (self.values, self.bytes) = (SparseArray::default(), 0);
    }

    /// Records that the values below number `until` are in files.
    pub(super) fn mark_clean_until(&mut self, until: ValueId) {
        if until > self.first_dirty {
            self.first_dirty = until;
            let dirty = self.values.iter_from(until);
            self.dirty_bytes = dirty.map(|(_, bytes)| memory_of(bytes)).sum();
        }
    }

    /// Whether the cache takes more than `bytes_max`, and has a value that it can evict.
    pub(super) fn exceeds(&self, bytes_max: u64) -> bool {
        self.bytes > bytes_max.max(self.dirty_bytes)
    }

    /// Evicts up to `count_max` clean values, while the cache exceeds `bytes_max`.
    pub(super) fn shrink(&mut self, bytes_max: u64, count_max: usize) {
        for _ in 0..count_max {
            if !self.exceeds(bytes_max) {
                return;
            }
            let next = self.first_clean_from(self.hand).or_else(|| self.first_clean_from(0));
            self.hand = next.expect("not all values are dirty");
            self.remove(self.hand);
        }
    }

    fn first_clean_from(&self, first: ValueId) -> Option<ValueId> {
        let (id, _) = self.values.iter_from(first).next()?;
        (id < self.first_dirty).then_some(id)
    }
}
