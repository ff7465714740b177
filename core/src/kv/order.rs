//! Places in the order of what lies there: a list in blocks, four bytes for each place.
//!
//! It is searched only when a key comes or goes and when keys are listed. A tree that holds the keys themselves
//! would take ten times as much memory.

/// Most places in a block. One more splits it.
const BLOCK_PLACES_MAX: usize = 512;

/// Places in order. What lies there the caller knows: each search is told which places come before the one
/// it looks for.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// None is empty.
    blocks: Vec<Vec<u32>>,
}

impl Order {
    /// Adds a place behind all that come before it.
    pub(crate) fn insert(&mut self, place: u32, is_before: impl Fn(u32) -> bool) {
        let (mut block, mut at) = self.find(is_before);
        let Some(places) = self.blocks.get_mut(block) else {
            return self.blocks.push(vec![place]);
        };
        if places.len() == BLOCK_PLACES_MAX {
            // What comes in order fills its blocks.
            let is_last = at == BLOCK_PLACES_MAX && block + 1 == self.blocks.len();
            let half = if is_last { at } else { BLOCK_PLACES_MAX / 2 };
            let rest = self.blocks[block].split_off(half);
            self.blocks.insert(block + 1, rest);
            if at > half || is_last {
                (block, at) = (block + 1, at - half);
            }
        }
        self.blocks[block].insert(at, place);
    }

    /// Adds a place behind all others.
    pub(crate) fn push(&mut self, place: u32) {
        self.insert(place, |_| true);
    }

    /// Removes the first place that does not come before what is looked for, if there is one.
    pub(crate) fn remove(&mut self, is_before: impl Fn(u32) -> bool) {
        let (mut block, mut at) = self.find(is_before);
        if self.blocks.get(block).is_some_and(|places| at == places.len()) {
            (block, at) = (block + 1, 0);
        }
        let Some(places) = self.blocks.get_mut(block) else { return };
        places.remove(at);
        if places.is_empty() {
            self.blocks.remove(block);
        } else if places.len() < places.capacity() / 4 {
            places.shrink_to(places.capacity() / 2);
        }
    }

    /// The places from the first on that does not come before what is looked for.
    pub(crate) fn from(&self, is_before: impl Fn(u32) -> bool) -> impl Iterator<Item = u32> {
        let (block, at) = self.find(is_before);
        self.blocks[block..].iter().flatten().copied().skip(at)
    }

    pub(crate) fn last(&self) -> Option<u32> {
        self.blocks.last()?.last().copied()
    }

    /// The block that a place belongs to, and where in it.
    fn find(&self, is_before: impl Fn(u32) -> bool) -> (usize, usize) {
        if let (Some(last), Some(places)) = (self.last(), self.blocks.last())
            && is_before(last)
        {
            return (self.blocks.len() - 1, places.len());
        }
        let block = self.blocks.partition_point(|places| is_before(places[0])).saturating_sub(1);
        let places = self.blocks.get(block).map_or(&[][..], Vec::as_slice);
        (block, places.partition_point(|place| is_before(*place)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeSet;

    #[test]
    fn places_come_in_order_whatever_came_and_went() {
        let mut rng = Pcg32::seed_from_u64(3);
        let (mut order, mut plain) = (Order::default(), BTreeSet::new());
        for round in 0..30_000_u32 {
            // Grows to many blocks, shrinks to nearly none, and grows again.
            let (place, comes) = (rng.next_u32() % 5_000, (round / 10_000) % 2 == 0);
            if comes && plain.insert(place) {
                order.insert(place, |other| other < place);
            } else if !comes && plain.remove(&place) {
                order.remove(|other| other < place);
            }
            if round % 100 == 0 {
                assert!(order.from(|other| other < place).eq(plain.range(place..).copied()));
                assert_eq!(order.last(), plain.last().copied());
            }
        }
        let room: usize = order.blocks.iter().map(Vec::capacity).sum();
        assert!(order.blocks.len() > 5 && room < plain.len() * 4, "{room} for {}", plain.len());
    }

    #[test]
    fn block_is_halved_when_full_and_gives_room_back_below_a_quarter() {
        let mut order = Order::default();
        (0..=512).rev().for_each(|place| order.insert(place, |_| false));
        assert_eq!(order.blocks.iter().map(Vec::len).collect::<Vec<_>>(), [257, 256]);
        let room = order.blocks[0].capacity();
        for _ in room / 4..=257 {
            assert_eq!(order.blocks[0].capacity(), room);
            order.remove(|_| false);
        }
        assert_eq!(order.blocks[0].capacity(), room / 2);
    }

    #[test]
    fn what_comes_in_order_fills_its_blocks() {
        let mut order = Order::default();
        for place in 0..2_000 {
            order.insert(place, |other| other < place);
        }
        assert_eq!(order.blocks.iter().map(Vec::len).collect::<Vec<_>>(), [512, 512, 512, 464]);
    }
}
