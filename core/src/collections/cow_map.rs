//! A map whose clones share what neither has changed since.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Most keys in a block: as many are copied, at most, when a clone changes one. One more splits it, and still fits into
/// the room that its vectors have.
const BLOCK_KEYS_MAX: usize = 63;

/// A map of many keys, in blocks which clones share.
#[derive(Clone, Debug)]
pub(crate) struct Blocks<K, V> {
    /// In order. None is empty.
    blocks: Vec<Block<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Block<K, V> {
    /// The highest key, here as well: a search would wait for memory at each block that it looks into.
    last: K,
    entries: Arc<Entries<K, V>>,
}

/// Keys in order, and apart from them their values: a search looks at a few lines of the cache.
#[derive(Clone, Debug)]
struct Entries<K, V> {
    keys: Vec<K>,
    values: Vec<V>,
}

impl<K: Ord + Clone, V: Clone> Blocks<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let entries = &self.blocks.get(self.place(key))?.entries;
        entries.values.get(entries.keys.binary_search(key).ok()?)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let place = self.place(key);
        let entries = &mut self.blocks.get_mut(place)?.entries;
        let at = entries.keys.binary_search(key).ok()?;
        Arc::make_mut(entries).values.get_mut(at)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.insert_with(key, |_, _| value);
    }

    /// Gives a key the value that is made of it and the value it has, with one search.
    pub(crate) fn insert_with(&mut self, key: K, make: impl FnOnce(&K, Option<&V>) -> V) {
        if self.blocks.is_empty() {
            let entries = Arc::new(Entries { keys: Vec::new(), values: Vec::new() });
            self.blocks.push(Block { last: key.clone(), entries });
        }
        // What comes after all there are belongs to the last block.
        let end = self.blocks.len() - 1;
        let place = self.place(&key).min(end);
        let block = &mut self.blocks[place];
        let Entries { keys, values } = Arc::make_mut(&mut block.entries);
        let found = keys.binary_search(&key);
        let value = make(&key, found.ok().map(|at| &values[at]));
        let at = match found {
            Ok(at) => return values[at] = value,
            Err(at) => at,
        };
        if at == keys.len() {
            block.last.clone_from(&key);
        }
        keys.insert(at, key);
        values.insert(at, value);
        self.len += 1;
        if keys.len() > BLOCK_KEYS_MAX {
            // What comes in order fills its blocks.
            let is_last = place == end && at == BLOCK_KEYS_MAX;
            let kept = if is_last { BLOCK_KEYS_MAX } else { keys.len() / 2 };
            let rest = Entries { keys: keys.split_off(kept), values: values.split_off(kept) };
            let last = std::mem::replace(&mut block.last, keys[kept - 1].clone());
            self.blocks.insert(place + 1, Block { last, entries: Arc::new(rest) });
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let place = self.place(key);
        let block = self.blocks.get_mut(place)?;
        let at = block.entries.keys.binary_search(key).ok()?;
        let Entries { keys, values } = Arc::make_mut(&mut block.entries);
        keys.remove(at);
        let value = values.remove(at);
        self.len -= 1;
        match keys.last() {
            Some(last) => block.last.clone_from(last),
            None => drop(self.blocks.remove(place)),
        }
        for place in [place, place.saturating_sub(1)] {
            if let Some([block, next]) = self.blocks.get_mut(place..place + 2)
                && block.entries.keys.len() + next.entries.keys.len() <= BLOCK_KEYS_MAX / 2
            {
                let Entries { keys, values } = Arc::make_mut(&mut block.entries);
                keys.extend_from_slice(&next.entries.keys);
                values.extend_from_slice(&next.entries.values);
                block.last.clone_from(&next.last);
                self.blocks.remove(place + 1);
            }
        }
        Some(value)
    }

    /// Takes a block out: the lowest keys, and their values.
    pub(crate) fn pop_block(&mut self) -> Option<(Vec<K>, Vec<V>)> {
        let first = (!self.is_empty()).then(|| self.blocks.remove(0))?;
        let Entries { keys, values } = Arc::unwrap_or_clone(first.entries);
        self.len -= keys.len();
        Some((keys, values))
    }

    /// The block that has the key, if any has.
    fn place(&self, key: &K) -> usize {
        self.blocks.partition_point(|block| block.last < *key)
    }
}

impl<K, V> Block<K, V> {
    fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.keys.iter().zip(&self.entries.values)
    }
}

impl<K, V> Blocks<K, V> {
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

    /// Everything from the first key on that does not come before what is looked for.
    pub(crate) fn from<'a>(
        &'a self,
        is_before: impl Fn(&K) -> bool + 'a,
    ) -> impl Iterator<Item = (&'a K, &'a V)> {
        let first = self.blocks.partition_point(|block| is_before(&block.last));
        let blocks = self.blocks[first..].iter().flat_map(Block::iter);
        blocks.skip_while(move |(key, _)| is_before(key))
    }
}

impl<K, V> Default for Blocks<K, V> {
    fn default() -> Self {
        Self { blocks: Vec::new(), len: 0 }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for Blocks<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for Blocks<K, V> {}

impl<K: Hash, V: Hash> Hash for Blocks<K, V> {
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
    fn each_of_several_clones_changes_as_a_map_of_its_own_does() {
        let mut rng = Pcg32::seed_from_u64(5);
        let mut pairs = vec![(Blocks::default(), BTreeMap::new())];
        for round in 0..40_000_u32 {
            // Grows to many blocks, shrinks to nearly none, and grows again.
            let (key, comes) = (rng.next_u32() % 2_000, (round / 10_000) % 2 == 0);
            let at = rng.next_u32() as usize % pairs.len();
            if round % 1_000 == 0 {
                let clone = pairs[at].clone();
                pairs.truncate(2);
                pairs.push(clone);
            }
            let at = at.min(pairs.len() - 1);
            let (blocks, plain) = &mut pairs[at];
            assert_eq!(blocks.get(&key), plain.get(&key));
            assert_eq!(blocks.get_mut(&key), plain.get_mut(&key));
            match (comes, key % 300) {
                (true, _) => {
                    blocks.insert(key, round);
                    plain.insert(key, round);
                }
                (false, 0) => {
                    let (keys, values) = blocks.pop_block().unwrap_or_default();
                    assert_eq!(keys.is_empty(), plain.is_empty());
                    let mut popped = keys.into_iter().zip(values);
                    assert!(popped.all(|pair| Some(pair) == plain.pop_first()));
                }
                (false, _) => assert_eq!(blocks.remove(&key), plain.remove(&key)),
            }
            if round % 100 == 0 {
                for (blocks, plain) in &pairs {
                    let mut parts = blocks.blocks.iter();
                    assert!(parts.all(|part| part.entries.keys.last() == Some(&part.last)));
                    assert_eq!((blocks.len(), blocks.is_empty()), (plain.len(), plain.is_empty()));
                    assert_eq!(blocks.last(), plain.keys().next_back());
                    let from = blocks.from(|other| *other < key);
                    assert!(from.eq(plain.range(key..)));
                }
            }
        }
    }

    #[test]
    fn few_keys_are_in_few_blocks_whatever_came_and_went() {
        let mut blocks = Blocks::default();
        (0..10_000).for_each(|key| blocks.insert(key, ()));
        assert_eq!(blocks.blocks.len(), 10_000_usize.div_ceil(BLOCK_KEYS_MAX));
        (0..10_000)
            .filter(|key| key % 100 != 0)
            .for_each(|key| assert!(blocks.remove(&key).is_some()));
        assert!(blocks.len() == 100 && blocks.blocks.len() < 10, "{}", blocks.blocks.len());
    }

    #[test]
    fn full_block_is_halved_by_a_key_that_is_not_the_last() {
        let mut blocks = Blocks::default();
        (0..=BLOCK_KEYS_MAX).rev().for_each(|key| blocks.insert(key, ()));
        assert!(blocks.blocks.iter().all(|block| block.entries.keys.len() >= BLOCK_KEYS_MAX / 2));
    }

    #[test]
    fn neighbours_are_joined_once_they_fill_half_a_block() {
        let mut blocks = Blocks::default();
        (0..2 * BLOCK_KEYS_MAX).for_each(|key| blocks.insert(key, ()));
        for key in (0..2 * BLOCK_KEYS_MAX).filter(|key| key % 4 != 3) {
            assert_eq!(blocks.blocks.len(), 2);
            blocks.remove(&key);
        }
        assert_eq!(blocks.blocks.len(), 1);
    }

    #[test]
    fn a_clone_shares_what_has_not_changed() {
        let mut blocks = Blocks::default();
        (0..1_000).for_each(|key| blocks.insert(key, 0));
        let before = blocks.clone();
        assert!(blocks == before);
        blocks.insert(500, 1);
        let pairs = before.blocks.iter().zip(&blocks.blocks);
        let shared = pairs.filter(|(a, b)| Arc::ptr_eq(&a.entries, &b.entries));
        assert_eq!(shared.count(), blocks.blocks.len() - 1);
        assert!(blocks != before && before.get(&500) == Some(&0));
    }
}
