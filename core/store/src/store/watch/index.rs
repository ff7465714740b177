//! Finds the watches whose ranges contain a key, in logarithmic time plus the number found.
//!
//! The index keeps only the first bytes of a long bound, so each of its comparisons takes at most
//! one unit of work. For a long key it can therefore find too much, and [`check_work`] says when.

use crate::collections::key::Key;
use crate::store::budget::BYTES_PER_UNIT;
use raft_kv_protocol::api::{End, KeyRange};
use raft_kv_protocol::bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How many bytes of a bound the index keeps.
const BOUND_BYTES_MAX: usize = BYTES_PER_UNIT;

/// A start, and an end.
type Interval = (Bytes, End);

/// A multimap from key ranges to values.
#[derive(Clone, Debug)]
pub(super) struct RangeIndex<T> {
    single_keys: BTreeMap<Key, BTreeSet<T>>,
    /// An interval tree, stored as a sorted array whose middle element is the root.
    tree: Vec<Node<T>>,
    /// The intervals that are not in the tree yet.
    recent: BTreeMap<Interval, BTreeSet<T>>,
    /// The work and memory that an outdated tree has cost. It is rebuilt once that is cheaper, so
    /// that a client cannot cause a rebuild with every request.
    waste: usize,
}

#[derive(Clone, Debug)]
struct Node<T> {
    interval: Interval,
    /// The highest end in the subtree.
    highest: End,
    /// Empty if all were removed since the last rebuild.
    values: BTreeSet<T>,
}

impl<T> Default for RangeIndex<T> {
    fn default() -> Self {
        Self { single_keys: BTreeMap::new(), tree: Vec::new(), recent: BTreeMap::new(), waste: 0 }
    }
}

/// The work of checking that `keys` contains a `key` for which the index has found it. It is 0 if
/// that is certain.
pub(super) fn check_work(keys: &KeyRange, key: &[u8]) -> usize {
    key.len().min(keys.size()) / BOUND_BYTES_MAX
}

/// The part of `bound` that the index keeps, unless that is all of it.
fn cut(bound: &[u8]) -> Option<&[u8]> {
    (bound.len() > BOUND_BYTES_MAX).then(|| &bound[..BOUND_BYTES_MAX])
}

/// The smallest range with short bounds that covers `keys`. A single key is only cut.
fn shorten(keys: &KeyRange) -> KeyRange {
    // A slice would keep the whole bound in memory after its watch has ended.
    let short = |bound: &Bytes| cut(bound).map_or_else(|| bound.clone(), Bytes::copy_from_slice);
    let start = short(keys.start());
    let end = match keys {
        KeyRange::Key(_) => return KeyRange::Key(start),
        KeyRange::Prefix(_) => return KeyRange::Prefix(start),
        KeyRange::Between { end, .. } if cut(end).is_some() => KeyRange::Prefix(short(end)).end(),
        KeyRange::Between { .. } | KeyRange::From(_) => keys.end(),
    };
    match end {
        Some(end) => KeyRange::Between { start, end },
        None => KeyRange::From(start),
    }
}

/// Removes one value of a multimap.
fn remove_value<K: Ord, T: Ord>(map: &mut BTreeMap<K, BTreeSet<T>>, key: &K, value: &T) {
    if map.get_mut(key).is_some_and(|values| values.remove(value) && values.is_empty()) {
        map.remove(key);
    }
}

impl<T: Copy + Ord> RangeIndex<T> {
    /// The position of `keys` in the tree, or else its interval.
    fn find(&self, keys: &KeyRange) -> Result<usize, Interval> {
        let interval = (keys.start().clone(), End::of(keys));
        self.tree.binary_search_by(|node| node.interval.cmp(&interval)).or(Err(interval))
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, value: T) {
        let values = match shorten(keys) {
            KeyRange::Key(key) => self.single_keys.entry(Key::new(&key)).or_default(),
            keys => match self.find(&keys) {
                Ok(at) => &mut self.tree[at].values,
                Err(interval) => self.recent.entry(interval).or_default(),
            },
        };
        values.insert(value);
    }

    pub(super) fn remove(&mut self, keys: &KeyRange, value: T) {
        let keys = shorten(keys);
        if let KeyRange::Key(key) = keys {
            return remove_value(&mut self.single_keys, &Key::new(&key), &value);
        }
        let values = match self.find(&keys) {
            Ok(at) => &mut self.tree[at].values,
            Err(interval) => return remove_value(&mut self.recent, &interval, &value),
        };
        if values.remove(&value) && values.is_empty() {
            self.add_waste(2 + keys.size() / 64);
        }
    }

    /// Calls `visit` for each value whose range contains `key`, or [may do so](check_work).
    pub(super) fn for_each_candidate(&mut self, key: &[u8], mut visit: impl FnMut(T)) {
        let mut waste = self.recent.len();
        let mut found = |values: &BTreeSet<T>| {
            waste += usize::from(values.is_empty());
            values.iter().for_each(|value| visit(*value));
        };
        if let Some(values) = self.single_keys.get(cut(key).unwrap_or(key)) {
            found(values);
        }
        search(&self.tree, key, &|start| start <= key, &mut found);
        for ((start, end), values) in &self.recent {
            if &start[..] <= key && end.is_above(key) {
                found(values);
            }
        }
        self.add_waste(waste);
    }

    /// Calls `visit` for each value whose range has any of `keys`, and perhaps for some others if
    /// their bounds are long.
    pub(super) fn for_each_overlapping(&mut self, keys: &KeyRange, mut visit: impl FnMut(T)) {
        let keys = shorten(keys);
        let (first, end) = (keys.start(), End::of(&keys));
        let mut waste = self.recent.len();
        let mut found = |values: &BTreeSet<T>| {
            waste += usize::from(values.is_empty());
            values.iter().for_each(|value| visit(*value));
        };
        let later = self.single_keys.range(Key::new(first)..);
        later.take_while(|(key, _)| end.is_above(key.as_bytes())).for_each(|(_, it)| found(it));
        search(&self.tree, first, &|start| end.is_above(start), &mut found);
        for ((start, own_end), values) in &self.recent {
            if end.is_above(start) && own_end.is_above(first) {
                found(values);
            }
        }
        self.add_waste(waste);
    }

    fn add_waste(&mut self, waste: usize) {
        self.waste += waste;
        if self.waste > self.tree.len() + self.recent.len() {
            let node = |(interval, values)| Node { interval, highest: End::Unbounded, values };
            self.tree.retain(|node| !node.values.is_empty());
            self.tree.extend(std::mem::take(&mut self.recent).into_iter().map(node));
            self.tree.shrink_to_fit();
            // The stable sort merges the two runs in linear time.
            self.tree.sort_by(|a, b| a.interval.cmp(&b.interval));
            compute_highest_ends(&mut self.tree);
            self.waste = 0;
        }
    }
}

/// Fills in the highest end of each subtree, and returns that of the whole tree.
fn compute_highest_ends<T>(tree: &mut [Node<T>]) -> Option<&End> {
    let (left, rest) = tree.split_at_mut(tree.len() / 2);
    let (root, right) = rest.split_first_mut()?;
    let below = compute_highest_ends(left).max(compute_highest_ends(right));
    root.highest = below.max(Some(&root.interval.1))?.clone();
    Some(&root.highest)
}

/// Finds the intervals that end above `key`, and whose start `is_reached`.
fn search<T>(
    tree: &[Node<T>],
    key: &[u8],
    is_reached: &impl Fn(&[u8]) -> bool,
    found: &mut impl FnMut(&BTreeSet<T>),
) {
    let middle = tree.len() / 2;
    let Some(root) = tree.get(middle).filter(|root| root.highest.is_above(key)) else { return };
    let (start, end) = &root.interval;
    search(&tree[..middle], key, is_reached, found);
    if is_reached(start) {
        if end.is_above(key) {
            found(&root.values);
        }
        search(&tree[middle + 1..], key, is_reached, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;

    #[test]
    fn finds_exactly_the_ranges_that_contain_a_key() {
        for length in [0, BOUND_BYTES_MAX - 2, BOUND_BYTES_MAX - 1, BOUND_BYTES_MAX] {
            compare_with_a_scan(&vec![1; length]);
            compare_with_a_scan(&vec![255; length]);
        }
    }

    #[test]
    fn keeps_no_long_bound() {
        let mut index = RangeIndex::default();
        let long = Bytes::from("k".repeat(10_000));
        index.insert(&KeyRange::Key(long.clone()), 0);
        index.insert(&KeyRange::Prefix(long.clone()), 1);
        index.insert(&KeyRange::Between { start: "a".into(), end: long }, 2);
        assert!(index.single_keys.keys().all(|key| key.as_bytes().len() == BOUND_BYTES_MAX));
        assert_eq!(index.recent.len(), 2);
        for (start, end) in index.recent.keys() {
            assert!(
                matches!(end, End::Before(end) if start.len().max(end.len()) == BOUND_BYTES_MAX)
            );
        }
    }

    /// Inserts, removes and searches at random. All keys and bounds start with `prefix`.
    fn compare_with_a_scan(prefix: &[u8]) {
        let mut rng = Pcg32::seed_from_u64(1);
        let mut key = move || {
            let random = rng.next_u32().to_le_bytes().map(|byte| [0, 1, 2, 255][byte as usize % 4]);
            Bytes::from([prefix, &random[..1 + rng.next_u32() as usize % 3]].concat())
        };
        let mut index = RangeIndex::default();
        let mut ranges = BTreeMap::new();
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
            let probe = key();
            let mut found = Vec::new();
            index.for_each_candidate(&probe, |value| found.push(value));
            found.retain(|watch| {
                check_work(&ranges[watch], &probe) == 0 || ranges[watch].contains(&probe)
            });
            found.sort_unstable();
            let expected = ranges.iter().filter(|(_, keys)| keys.contains(&probe));
            assert_eq!(found, expected.map(|(value, _)| *value).collect::<Vec<_>>());

            let probe = KeyRange::Between { start: probe, end: key() };
            let mut found = BTreeSet::new();
            index.for_each_overlapping(&probe, |value| _ = found.insert(value));
            for (value, keys) in ranges.iter().filter(|(_, keys)| !keys.is_empty()) {
                let first = keys.start().max(probe.start());
                let overlaps = keys.contains(first) && probe.contains(first);
                let is_exact = prefix.is_empty() && !probe.is_empty();
                assert!(found.contains(value) == overlaps || (!overlaps && !is_exact), "{value}");
            }
        }
    }
}
