//! The table's ordered index: slot numbers sorted by key, stored in blocks at 4 bytes per key.
//!
//! It is searched only to add, remove or list keys. A tree holding the keys themselves would use
//! ten times the memory.

/// The maximum number of slots in a block.
const BLOCK_SLOTS_MAX: usize = 512;

/// A sorted list of slot numbers. It does not know the keys: each search takes a predicate
/// `is_before` that is true for the slots that sort before the target.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// No block is empty.
    blocks: Vec<Vec<u32>>,
}

impl Order {
    /// Inserts a slot after all slots for which `is_before` is true.
    pub(crate) fn insert(&mut self, slot: u32, is_before: impl Fn(u32) -> bool) {
        let (mut block, mut at) = self.find(is_before);
        let Some(slots) = self.blocks.get_mut(block) else {
            return self.blocks.push(vec![slot]);
        };
        if slots.len() == BLOCK_SLOTS_MAX {
            // Split in half, except when appending: ascending inserts should leave full blocks.
            let is_last = at == BLOCK_SLOTS_MAX && block + 1 == self.blocks.len();
            let half = if is_last { at } else { BLOCK_SLOTS_MAX / 2 };
            let rest = self.blocks[block].split_off(half);
            self.blocks.insert(block + 1, rest);
            if at > half || is_last {
                (block, at) = (block + 1, at - half);
            }
        }
        self.blocks[block].insert(at, slot);
    }

    /// Appends a slot.
    pub(crate) fn push(&mut self, slot: u32) {
        self.insert(slot, |_| true);
    }

    /// Removes the first slot for which `is_before` is false, if any.
    pub(crate) fn remove(&mut self, is_before: impl Fn(u32) -> bool) {
        let (mut block, mut at) = self.find(is_before);
        if self.blocks.get(block).is_some_and(|slots| at == slots.len()) {
            (block, at) = (block + 1, 0);
        }
        let Some(slots) = self.blocks.get_mut(block) else { return };
        slots.remove(at);
        if slots.is_empty() {
            self.blocks.remove(block);
        } else if slots.len() < slots.capacity() / 4 {
            slots.shrink_to(slots.capacity() / 2);
        }
    }

    /// Iterates from the first slot for which `is_before` is false.
    pub(crate) fn from(&self, is_before: impl Fn(u32) -> bool) -> impl Iterator<Item = u32> {
        let (block, at) = self.find(is_before);
        self.blocks[block..].iter().flatten().copied().skip(at)
    }

    pub(crate) fn last(&self) -> Option<u32> {
        self.blocks.last()?.last().copied()
    }

    /// The block and offset of the partition point of `is_before`.
    fn find(&self, is_before: impl Fn(u32) -> bool) -> (usize, usize) {
        if let (Some(last), Some(slots)) = (self.last(), self.blocks.last())
            && is_before(last)
        {
            return (self.blocks.len() - 1, slots.len());
        }
        let block = self.blocks.partition_point(|slots| is_before(slots[0])).saturating_sub(1);
        let slots = self.blocks.get(block).map_or(&[][..], Vec::as_slice);
        (block, slots.partition_point(|slot| is_before(*slot)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeSet;

    #[test]
    fn slots_stay_sorted_under_random_inserts_and_removals() {
        let mut rng = Pcg32::seed_from_u64(3);
        let (mut order, mut model) = (Order::default(), BTreeSet::new());
        for round in 0..30_000_u32 {
            // The list grows to many blocks, shrinks to almost none, and grows again.
            let (slot, growing) = (rng.next_u32() % 5_000, (round / 10_000) % 2 == 0);
            if growing && model.insert(slot) {
                order.insert(slot, |other| other < slot);
            } else if !growing && model.remove(&slot) {
                order.remove(|other| other < slot);
            }
            if round % 100 == 0 {
                assert!(order.from(|other| other < slot).eq(model.range(slot..).copied()));
                assert_eq!(order.last(), model.last().copied());
            }
        }
        let capacity: usize = order.blocks.iter().map(Vec::capacity).sum();
        assert!(
            order.blocks.len() > 5 && capacity < model.len() * 4,
            "{capacity} for {}",
            model.len()
        );
    }

    #[test]
    fn block_splits_when_full_and_shrinks_below_a_quarter() {
        let mut order = Order::default();
        (0..=512).rev().for_each(|slot| order.insert(slot, |_| false));
        assert_eq!(order.blocks.iter().map(Vec::len).collect::<Vec<_>>(), [257, 256]);
        let capacity = order.blocks[0].capacity();
        for _ in capacity / 4..=257 {
            assert_eq!(order.blocks[0].capacity(), capacity);
            order.remove(|_| false);
        }
        assert_eq!(order.blocks[0].capacity(), capacity / 2);
    }

    #[test]
    fn ascending_inserts_fill_their_blocks() {
        let mut order = Order::default();
        for slot in 0..2_000 {
            order.insert(slot, |other| other < slot);
        }
        assert_eq!(order.blocks.iter().map(Vec::len).collect::<Vec<_>>(), [512, 512, 512, 464]);
    }
}
