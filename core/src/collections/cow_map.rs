//! An ordered copy-on-write map.
//!
//! Entries are stored in sorted blocks behind `Arc`s, like a B-tree with two levels. Cloning the
//! map copies one pointer and one key per block, and a write copies only the blocks it changes.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The maximum number of keys in a block, which bounds the cost of a copy. One below a power of
/// two, so that the insert that triggers a split still fits the vectors' capacity.
const BLOCK_KEYS_MAX: usize = 63;

/// An ordered map whose clones share unmodified blocks.
#[derive(Clone, Debug)]
pub(crate) struct CowMap<K, V> {
    /// Sorted by key. No block is empty.
    blocks: Vec<Block<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Block<K, V> {
    /// A copy of the block's highest key, so that searching for a block does not incur a cache miss
    /// on every `entries` pointer.
    last: K,
    entries: Arc<Entries<K, V>>,
}

/// Sorted keys and their values, in separate vectors so that a search touches few cache lines.
#[derive(Clone, Debug)]
struct Entries<K, V> {
    keys: Vec<K>,
    values: Vec<V>,
}

impl<K: Ord + Clone, V: Clone> CowMap<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let entries = &self.blocks.get(self.block_index(key))?.entries;
        entries.values.get(entries.keys.binary_search(key).ok()?)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let block_index = self.block_index(key);
        let entries = &mut self.blocks.get_mut(block_index)?.entries;
        let at = entries.keys.binary_search(key).ok()?;
        Arc::make_mut(entries).values.get_mut(at)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.insert_with(key, |_, _| value);
    }

    /// Inserts or replaces the value for `key`, with a single search. `make` receives the key and
    /// its current value, and returns the new value.
    pub(crate) fn insert_with(&mut self, key: K, make: impl FnOnce(&K, Option<&V>) -> V) {
        if self.blocks.is_empty() {
            let entries = Arc::new(Entries { keys: Vec::new(), values: Vec::new() });
            self.blocks.push(Block { last: key.clone(), entries });
        }
        // A key above all existing keys goes into the last block.
        let end = self.blocks.len() - 1;
        let block_index = self.block_index(&key).min(end);
        let block = &mut self.blocks[block_index];
        let Entries { keys, values } = Arc::make_mut(&mut block.entries);
        let found = keys.binary_search(&key);
        let value = make(&key, found.ok().map(|at| &values[at]));
        let at = match found {
            Ok(at) => {
                values[at] = value;
                return;
            }
            Err(at) => at,
        };
        if at == keys.len() {
            block.last.clone_from(&key);
        }
        keys.insert(at, key);
        values.insert(at, value);
        self.len += 1;
        if keys.len() > BLOCK_KEYS_MAX {
            // Split in half, except when appending: ascending inserts should leave full blocks.
            let is_last = block_index == end && at == BLOCK_KEYS_MAX;
            let kept = if is_last { BLOCK_KEYS_MAX } else { keys.len() / 2 };
            let rest = Entries { keys: keys.split_off(kept), values: values.split_off(kept) };
            let last = std::mem::replace(&mut block.last, keys[kept - 1].clone());
            self.blocks.insert(block_index + 1, Block { last, entries: Arc::new(rest) });
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let block_index = self.block_index(key);
        let block = self.blocks.get_mut(block_index)?;
        let at = block.entries.keys.binary_search(key).ok()?;
        let Entries { keys, values } = Arc::make_mut(&mut block.entries);
        keys.remove(at);
        let value = values.remove(at);
        self.len -= 1;
        match keys.last() {
            Some(last) => block.last.clone_from(last),
            None => drop(self.blocks.remove(block_index)),
        }
        // Merge with either neighbour if the two together fill at most half a block.
        for block_index in [block_index, block_index.saturating_sub(1)] {
            if let Some([block, next]) = self.blocks.get_mut(block_index..block_index + 2)
                && block.entries.keys.len() + next.entries.keys.len() <= BLOCK_KEYS_MAX / 2
            {
                let Entries { keys, values } = Arc::make_mut(&mut block.entries);
                keys.extend_from_slice(&next.entries.keys);
                values.extend_from_slice(&next.entries.values);
                block.last.clone_from(&next.last);
                self.blocks.remove(block_index + 1);
            }
        }
        Some(value)
    }

    /// Removes the first block and returns its keys and values.
    pub(crate) fn pop_block(&mut self) -> Option<(Vec<K>, Vec<V>)> {
        let first = (!self.is_empty()).then(|| self.blocks.remove(0))?;
        let Entries { keys, values } = Arc::unwrap_or_clone(first.entries);
        self.len -= keys.len();
        Some((keys, values))
    }

    /// The index of the only block that can contain `key`, or the number of blocks if `key` is
    /// above all keys.
    fn block_index(&self, key: &K) -> usize {
        self.blocks.partition_point(|block| block.last < *key)
    }
}

impl<K, V> Block<K, V> {
    fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.keys.iter().zip(&self.entries.values)
    }
}

impl<K, V> CowMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The highest key.
    pub(crate) fn last(&self) -> Option<&K> {
        self.blocks.last().map(|block| &block.last)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.blocks.iter().flat_map(Block::iter)
    }

    /// Iterates in order, starting at the first key for which `is_before` is false.
    pub(crate) fn iter_from<'a>(
        &'a self,
        is_before: impl Fn(&K) -> bool + 'a,
    ) -> impl Iterator<Item = (&'a K, &'a V)> {
        let first = self.blocks.partition_point(|block| is_before(&block.last));
        let blocks = self.blocks[first..].iter().flat_map(Block::iter);
        blocks.skip_while(move |(key, _)| is_before(key))
    }
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        Self { blocks: Vec::new(), len: 0 }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for CowMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for CowMap<K, V> {}

impl<K: Hash, V: Hash> Hash for CowMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.iter().for_each(|pair| pair.hash(state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeMap;

    #[test]
    fn clones_behave_like_independent_maps() {
        let mut rng = Pcg32::seed_from_u64(5);
        let mut pairs = vec![(CowMap::default(), BTreeMap::new())];
        for round in 0..40_000_u32 {
            // The map grows to many blocks, shrinks to almost none, and grows again.
            let (key, growing) = (rng.next_u32() % 2_000, (round / 10_000) % 2 == 0);
            let at = rng.next_u32() as usize % pairs.len();
            if round % 1_000 == 0 {
                let clone = pairs[at].clone();
                pairs.truncate(2);
                pairs.push(clone);
            }
            let at = at.min(pairs.len() - 1);
            let (map, model) = &mut pairs[at];
            assert_eq!(map.get(&key), model.get(&key));
            assert_eq!(map.get_mut(&key), model.get_mut(&key));
            match (growing, key % 300) {
                (true, _) => {
                    map.insert(key, round);
                    model.insert(key, round);
                }
                (false, 0) => {
                    let (keys, values) = map.pop_block().unwrap_or_default();
                    assert_eq!(keys.is_empty(), model.is_empty());
                    let mut popped = keys.into_iter().zip(values);
                    assert!(popped.all(|pair| Some(pair) == model.pop_first()));
                }
                (false, _) => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            if round % 100 == 0 {
                for (map, model) in &pairs {
                    let mut parts = map.blocks.iter();
                    assert!(parts.all(|part| part.entries.keys.last() == Some(&part.last)));
                    assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                    assert_eq!(map.last(), model.keys().next_back());
                    let from = map.iter_from(|other| *other < key);
                    assert!(from.eq(model.range(key..)));
                }
            }
        }
    }

    #[test]
    fn block_count_stays_proportional_to_key_count() {
        let mut map = CowMap::default();
        (0..10_000).for_each(|key| map.insert(key, ()));
        assert_eq!(map.blocks.len(), 10_000_usize.div_ceil(BLOCK_KEYS_MAX));
        (0..10_000)
            .filter(|key| key % 100 != 0)
            .for_each(|key| assert!(map.remove(&key).is_some()));
        assert!(map.len() == 100 && map.blocks.len() < 10, "{}", map.blocks.len());
    }

    #[test]
    fn inserting_before_the_end_splits_a_full_block_in_half() {
        let mut map = CowMap::default();
        (0..=BLOCK_KEYS_MAX).rev().for_each(|key| map.insert(key, ()));
        assert!(map.blocks.iter().all(|block| block.entries.keys.len() >= BLOCK_KEYS_MAX / 2));
    }

    #[test]
    fn neighbours_merge_when_they_fit_half_a_block() {
        let mut map = CowMap::default();
        (0..2 * BLOCK_KEYS_MAX).for_each(|key| map.insert(key, ()));
        for key in (0..2 * BLOCK_KEYS_MAX).filter(|key| key % 4 != 3) {
            assert_eq!(map.blocks.len(), 2);
            map.remove(&key);
        }
        assert_eq!(map.blocks.len(), 1);
    }

    #[test]
    fn clones_share_unmodified_blocks() {
        let mut map = CowMap::default();
        (0..1_000).for_each(|key| map.insert(key, 0));
        let before = map.clone();
        assert!(map == before);
        map.insert(500, 1);
        let pairs = before.blocks.iter().zip(&map.blocks);
        let shared = pairs.filter(|(a, b)| Arc::ptr_eq(&a.entries, &b.entries));
        assert_eq!(shared.count(), map.blocks.len() - 1);
        assert!(map != before && before.get(&500) == Some(&0));
    }
}
