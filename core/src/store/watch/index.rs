//! Finds the watches whose ranges contain a key, in logarithmic time plus the number found.

use crate::bytes::Bytes;
use crate::store::key::Key;
use crate::store::range::{End, KeyRange};
use std::collections::{BTreeMap, BTreeSet};

/// A start, and an end.
type Interval = (Bytes, End);

/// A multimap from key ranges to values.
#[derive(Clone, Debug)]
pub(super) struct RangeIndex<T> {
    single_keys: BTreeMap<Key, BTreeSet<T>>,
    intervals: BTreeMap<Interval, BTreeSet<T>>,
    /// An interval tree over the keys of `intervals`, stored as a sorted array whose middle element
    /// is the root. Each element also has the highest end in its subtree. It may still have
    /// intervals that were removed.
    tree: Vec<(Interval, End)>,
    /// The intervals that are not in the tree yet.
    recent: BTreeSet<Interval>,
    /// The work and memory that an outdated tree has cost. It is rebuilt once that is cheaper, so
    /// that a client cannot cause a rebuild with every request.
    waste: usize,
}

impl<T> Default for RangeIndex<T> {
    fn default() -> Self {
        let (single_keys, intervals) = (BTreeMap::new(), BTreeMap::new());
        Self { single_keys, intervals, tree: Vec::new(), recent: BTreeSet::new(), waste: 0 }
    }
}

fn interval(keys: &KeyRange) -> Interval {
    (keys.start().clone(), End::of(keys))
}

/// Removes one value of a multimap. Returns whether it was the key's last.
fn remove_value<K: Ord, T: Ord>(map: &mut BTreeMap<K, BTreeSet<T>>, key: &K, value: &T) -> bool {
    let is_last = map.get_mut(key).is_some_and(|values| values.remove(value) && values.is_empty());
    is_last && map.remove(key).is_some()
}

impl<T: Copy + Ord> RangeIndex<T> {
    pub(super) fn insert(&mut self, keys: &KeyRange, value: T) {
        let values = match keys {
            KeyRange::Key(key) => self.single_keys.entry(Key::new(key)).or_default(),
            _ => self.intervals.entry(interval(keys)).or_insert_with_key(|new| {
                if self.tree.binary_search_by(|(it, _)| it.cmp(new)).is_err() {
                    self.recent.insert(new.clone());
                }
                BTreeSet::new()
            }),
        };
        values.insert(value);
    }

    pub(super) fn remove(&mut self, keys: &KeyRange, value: T) {
        if let KeyRange::Key(key) = keys {
            remove_value(&mut self.single_keys, &Key::new(key), &value);
        } else if remove_value(&mut self.intervals, &interval(keys), &value)
            && !self.recent.remove(&interval(keys))
        {
            self.add_waste(2 + keys.size() / 64);
        }
    }

    /// Calls `visit` for each value whose range contains `key`.
    pub(super) fn for_each_containing(&mut self, key: &Key, mut visit: impl FnMut(T)) {
        self.single_keys.get(key).into_iter().flatten().for_each(|value| visit(*value));
        let (key, mut waste) = (key.as_bytes(), self.recent.len());
        let mut found = |interval: &Interval| match self.intervals.get(interval) {
            Some(values) => values.iter().for_each(|value| visit(*value)),
            None => waste += 1,
        };
        search(&self.tree, key, &mut found);
        self.recent.iter().filter(|it| &it.0[..] <= key && it.1.is_above(key)).for_each(found);
        self.add_waste(waste);
    }

    fn add_waste(&mut self, waste: usize) {
        self.waste += waste;
        if self.waste > self.intervals.len() {
            self.tree = self.intervals.keys().map(|it| (it.clone(), it.1.clone())).collect();
            compute_highest_ends(&mut self.tree);
            (self.recent, self.waste) = (BTreeSet::new(), 0);
        }
    }
}

/// Fills in the highest end of each subtree, and returns that of the whole tree.
fn compute_highest_ends(tree: &mut [(Interval, End)]) -> Option<End> {
    let (left, rest) = tree.split_at_mut(tree.len() / 2);
    let ((_, highest), right) = rest.split_first_mut()?;
    for end in [compute_highest_ends(left), compute_highest_ends(right)].into_iter().flatten() {
        if end > *highest {
            *highest = end;
        }
    }
    Some(highest.clone())
}

fn search(tree: &[(Interval, End)], key: &[u8], found: &mut impl FnMut(&Interval)) {
    let middle = tree.len() / 2;
    let Some((interval @ (start, end), _)) = tree.get(middle).filter(|it| it.1.is_above(key))
    else {
        return;
    };
    search(&tree[..middle], key, found);
    if &start[..] <= key {
        if end.is_above(key) {
            found(interval);
        }
        search(&tree[middle + 1..], key, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;

    #[test]
    fn finds_exactly_the_ranges_that_contain_a_key() {
        let mut rng = Pcg32::seed_from_u64(1);
        let mut key = move || {
            let random = rng.next_u32().to_le_bytes().map(|byte| [0, 1, 2, 255][byte as usize % 4]);
            Bytes::copy_from_slice(&random[..1 + rng.next_u32() as usize % 3])
        };
        let (mut index, mut ranges) = (RangeIndex::default(), BTreeMap::new());
        for value in 0..400_usize {
            let keys = match value % 4 {
                0 => KeyRange::Key(key()),
                1 => KeyRange::Prefix(key()),
                2 => KeyRange::From(key()),
                _ => KeyRange::Between { start: key(), end: key() },
            };
            index.insert(&keys, value);
            ranges.insert(value, keys);
            if value % 3 == 0
                && let Some(keys) = ranges.remove(&(value / 2))
            {
                index.remove(&keys, value / 2);
            }
            let (probe, mut found) = (key(), Vec::new());
            index.for_each_containing(&Key::new(&probe), |value| found.push(value));
            found.sort_unstable();
            let expected = ranges.iter().filter(|(_, keys)| keys.contains(&probe));
            assert_eq!(found, expected.map(|(value, _)| *value).collect::<Vec<_>>());
        }
    }
}
