//! A map whose clones share what neither has changed since.

use crate::vec_map::VecMap;
use std::sync::Arc;

/// Most keys in a block: as many are copied, at most, when a clone changes one. One more splits it.
const BLOCK_KEYS_MAX: usize = 64;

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
    entries: Arc<VecMap<K, V>>,
}

impl<K: Ord + Clone, V: Clone> Blocks<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.blocks.get(self.place(key))?.entries.get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let place = self.place(key);
        let entries = Arc::make_mut(&mut self.blocks.get_mut(place)?.entries);
        entries.scan_mut(key)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        // What comes after all there are belongs to the last block.
        let end = self.blocks.len().saturating_sub(1);
        let place = self.place(&key).min(end);
        let Some(block) = self.blocks.get_mut(place) else {
            self.blocks.extend(Block::new(VecMap::from([(key, value)])));
            self.len += 1;
            return;
        };
        if block.last < key {
            block.last.clone_from(&key);
        }
        let entries = Arc::make_mut(&mut block.entries);
        self.len += usize::from(entries.insert(key, value).is_none());
        if entries.len() > BLOCK_KEYS_MAX {
            // What comes in order fills its blocks.
            let kept = if place == end { BLOCK_KEYS_MAX } else { BLOCK_KEYS_MAX / 2 };
            let rest = entries.split_off(kept);
            let parts = [Block::new(std::mem::take(entries)), Block::new(rest)];
            self.blocks.splice(place..=place, parts.into_iter().flatten());
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let place = self.place(key);
        let block = self.blocks.get_mut(place)?;
        let entries = Arc::make_mut(&mut block.entries);
        let value = entries.remove(key)?;
        self.len -= 1;
        match entries.last() {
            Some((last, _)) if *last < block.last => block.last.clone_from(last),
            Some(_) => {}
            None => drop(self.blocks.remove(place)),
        }
        for place in [place, place.saturating_sub(1)] {
            if let Some([block, next]) = self.blocks.get_mut(place..place + 2)
                && block.entries.len() + next.entries.len() <= BLOCK_KEYS_MAX / 2
            {
                Arc::make_mut(&mut block.entries).extend(next.entries.iter().cloned());
                block.last.clone_from(&next.last);
                self.blocks.remove(place + 1);
            }
        }
        Some(value)
    }

    /// The lowest key and its value.
    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        let key = self.iter().next()?.0.clone();
        let value = self.remove(&key)?;
        Some((key, value))
    }

    /// The block that has the key, if any has.
    fn place(&self, key: &K) -> usize {
        self.blocks.partition_point(|block| block.last < *key)
    }
}

impl<K: Clone, V> Block<K, V> {
    /// One of these; none of nothing.
    fn new(entries: VecMap<K, V>) -> Option<Self> {
        let last = entries.last()?.0.clone();
        Some(Self { last, entries: Arc::new(entries) })
    }
}

impl<K, V> Blocks<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The highest key and its value.
    pub(crate) fn last(&self) -> Option<&(K, V)> {
        self.blocks.last()?.entries.last()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.blocks.iter().flat_map(|block| block.entries.iter())
    }

    /// Everything from the first key on that does not come before what is looked for.
    pub(crate) fn from<'a>(
        &'a self,
        is_before: impl Fn(&K) -> bool + 'a,
    ) -> impl Iterator<Item = &'a (K, V)> {
        let first = self.blocks.partition_point(|block| is_before(&block.last));
        let blocks = self.blocks[first..].iter().flat_map(|block| block.entries.iter());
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
            match (comes, key % 7) {
                (true, _) => {
                    blocks.insert(key, round);
                    plain.insert(key, round);
                }
                (false, 0) => assert_eq!(blocks.pop_first(), plain.pop_first()),
                (false, _) => assert_eq!(blocks.remove(&key), plain.remove(&key)),
            }
            if round % 100 == 0 {
                for (blocks, plain) in &pairs {
                    let mut parts = blocks.blocks.iter();
                    assert!(parts.all(|part| part.entries.last().unwrap().0 == part.last));
                    assert_eq!((blocks.len(), blocks.is_empty()), (plain.len(), plain.is_empty()));
                    assert_eq!(blocks.last().map(|(key, _)| key), plain.keys().next_back());
                    let from = blocks.from(|other| *other < key).map(|(key, value)| (key, value));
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
