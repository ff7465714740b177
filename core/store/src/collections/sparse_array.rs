//! An array whose indexes may be far apart, and whose clones share what neither has changed.

use crate::collections::cow_map::CowMap;
use triomphe::Arc;

/// The number of consecutive indexes in a block.
const BLOCK_LEN: u64 = u32::BITS as u64;

/// Maps indexes to values. It is fastest if new indexes ascend, because the block of the highest
/// one needs no search. A clone takes constant time.
#[derive(Clone, Debug)]
pub(crate) struct SparseArray<V> {
    /// The blocks before the last, by their numbers. None is empty.
    earlier: CowMap<u64, Arc<Block<V>>>,
    last_number: u64,
    last: Arc<Block<V>>,
}

/// The values of [`BLOCK_LEN`] consecutive indexes. An absent one takes a bit.
#[derive(Clone, Debug)]
struct Block<V> {
    /// A bit for each index that has a value.
    present: u32,
    values: Vec<V>,
}

impl<V> Block<V> {
    fn with_capacity(capacity: usize) -> Arc<Self> {
        Arc::new(Self { present: 0, values: Vec::with_capacity(capacity) })
    }

    /// The place in `values` that `index` has, or else would have.
    fn place_of(&self, index: u64) -> Result<usize, usize> {
        let bit = bit_of(index);
        let place = (self.present & (bit - 1)).count_ones() as usize;
        if self.present & bit == 0 { Err(place) } else { Ok(place) }
    }

    /// Iterates over the entries of the block with this `number`, from index `first` on.
    fn iter_from(&self, number: u64, first: u64) -> impl Iterator<Item = (u64, &V)> {
        let start = number * BLOCK_LEN;
        let indexes = first.max(start)..start + BLOCK_LEN;
        indexes.filter_map(|index| Some((index, &self.values[self.place_of(index).ok()?])))
    }
}

fn bit_of(index: u64) -> u32 {
    1 << (index % BLOCK_LEN)
}

impl<V: Clone> SparseArray<V> {
    #[inline]
    pub(crate) fn get(&self, index: u64) -> Option<&V> {
        let number = index / BLOCK_LEN;
        let block =
            if number == self.last_number { &self.last } else { self.earlier.get(&number)? };
        Some(&block.values[block.place_of(index).ok()?])
    }

    /// Iterates in order over the entries from index `first` on.
    pub(crate) fn iter_from(&self, first: u64) -> impl Iterator<Item = (u64, &V)> {
        let block_from = |number| self.earlier.first_from(&number);
        let next = move |(number, _): &(&u64, _)| block_from(**number + 1);
        std::iter::successors(block_from(first / BLOCK_LEN), next)
            .chain([(&self.last_number, &self.last)])
            .flat_map(move |(number, block)| block.iter_from(*number, first))
    }

    /// Adds `value` and returns `true`, unless `index` has a value already.
    #[inline]
    pub(crate) fn insert(&mut self, index: u64, value: V) -> bool {
        // Nearly all indexes are new ones, in ascending order.
        if index / BLOCK_LEN == self.last_number
            && let Some(block) = Arc::get_mut(&mut self.last)
            && block.present < bit_of(index)
            && block.values.len() < block.values.capacity()
        {
            block.values.push(value);
            block.present |= bit_of(index);
            return true;
        }
        self.insert_anywhere(index, value)
    }

    fn insert_anywhere(&mut self, index: u64, value: V) -> bool {
        let number = index / BLOCK_LEN;
        if number > self.last_number {
            let full = std::mem::replace(&mut self.last, Block::with_capacity(BLOCK_LEN as usize));
            if !full.values.is_empty() {
                self.earlier.insert(self.last_number, full);
            }
            self.last_number = number;
        } else if number < self.last_number && self.earlier.get(&number).is_none() {
            self.earlier.insert(number, Block::with_capacity(1));
        }
        let block = self.block_mut(number).expect("the block has just been added");
        let Err(place) = block.place_of(index) else { return false };
        if block.values.len() == block.values.capacity() {
            block.values.reserve_exact(block.values.len().div_ceil(2));
        }
        block.values.insert(place, value);
        block.present |= bit_of(index);
        true
    }

    /// Removes the value of `index` and returns it.
    pub(crate) fn remove(&mut self, index: u64) -> Option<V> {
        let number = index / BLOCK_LEN;
        let block = self.block_mut(number)?;
        let value = block.values.remove(block.place_of(index).ok()?);
        block.present &= !bit_of(index);
        if block.values.is_empty() {
            self.earlier.remove(&number);
        } else if block.values.len() < block.values.capacity() / 2 {
            block.values.shrink_to_fit();
        }
        Some(value)
    }

    fn block_mut(&mut self, number: u64) -> Option<&mut Block<V>> {
        let is_last = number == self.last_number;
        Some(Arc::make_mut(if is_last { &mut self.last } else { self.earlier.get_mut(&number)? }))
    }
}

impl<V> Default for SparseArray<V> {
    fn default() -> Self {
        Self { earlier: CowMap::default(), last_number: 0, last: Block::with_capacity(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeMap;

    #[test]
    fn behaves_like_a_btree_map_and_clones_are_isolated() {
        let mut rng = Pcg32::seed_from_u64(1);
        let mut array = SparseArray::default();
        let mut model = BTreeMap::new();
        let mut clones = Vec::new();
        // The indexes grow. The array is dense at first, and sparse later.
        for step in 0..40_000_u64 {
            let index = rng.next_u64() % (100 + step / 10);
            let insert_percent = if step < 20_000 { 80 } else { 3 };
            if rng.next_u32() % 100 < insert_percent {
                assert_eq!(array.insert(index, step), !model.contains_key(&index));
                model.entry(index).or_insert(step);
            } else {
                assert_eq!(array.remove(index), model.remove(&index));
            }
            let probe = rng.next_u64() % (200 + step / 10);
            assert_eq!(array.get(probe), model.get(&probe));
            let following = model.range(probe..).map(|(index, value)| (*index, value));
            assert!(array.iter_from(probe).take(3).eq(following.take(3)));
            if step % 2_000 == 0 {
                clones.push((array.clone(), model.clone()));
            }
        }
        for (array, model) in &clones {
            assert!(array.iter_from(0).eq(model.iter().map(|(index, value)| (*index, value))));
        }
    }
}
