//! An ordered copy-on-write map: a B+ tree whose nodes are reference-counted.
//!
//! Cloning the map takes constant time. A write copies the shared nodes on its path and modifies
//! the others in place. Snapshots and large reads work on such clones while writes continue.
//!
//! A branch can keep a [`Summary`] of each child, to count or skip entries without visiting them.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;
use std::sync::Arc;

/// A node splits when it reaches this many entries or children.
const NODE_CAPACITY: usize = 32;

/// Only the last node of a level has fewer entries or children. No node has room for more than
/// [`NODE_CAPACITY`], so this bounds the memory per entry, whatever the order of the writes.
const NODE_LEN_MIN: usize = 14;

/// Describes a set of values. The default describes the empty set.
pub(crate) trait Summary<V>: Copy + Default {
    /// The summary of one value.
    fn of(value: &V) -> Self;

    /// The summary of the union with a disjoint set.
    #[must_use]
    fn plus(self, other: Self) -> Self;

    /// The summary without a subset. An upper bound may stay as it is.
    #[must_use]
    fn minus(self, part: Self) -> Self;
}

impl<V> Summary<V> for () {
    fn of(_: &V) {}
    fn plus(self, (): ()) {}
    fn minus(self, (): ()) {}
}

/// An ordered map whose clones share unmodified nodes.
#[derive(Clone)]
pub(crate) struct CowMap<K, V, S = ()> {
    root: Arc<Node<K, V, S>>,
    len: usize,
}

/// Only the root may be empty. All leaves are at the same depth.
#[derive(Clone)]
enum Node<K, V, S> {
    Leaf {
        keys: Vec<K>,
        values: Vec<V>,
    },
    /// `separators[i]` is above every key of `children[i]`, and at most the lowest key of
    /// `children[i + 1]`.
    Branch {
        separators: Vec<K>,
        children: Vec<Arc<Self>>,
        /// One for each child.
        summaries: Vec<S>,
    },
}

/// The upper part of a node that has split, and the separator before it.
type Split<K, V, S> = Option<(K, Node<K, V, S>)>;

impl<K: Ord + Clone, V: Clone, S: Summary<V>> CowMap<K, V, S> {
    /// The value for `key`.
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf { keys, values } => return values.get(keys.binary_search(key).ok()?),
                Node::Branch { separators, children, .. } => {
                    node = &children[child_index(separators, key)];
                }
            }
        }
    }

    /// Looks up several keys together, one level at a time, so that their cache misses overlap.
    /// `load` reads a stored key, which brings it into the CPU cache before it is searched.
    pub(crate) fn get_many(&self, keys: &[K], load: impl Fn(&K)) -> Vec<&V> {
        let mut nodes = vec![&*self.root; keys.len()];
        let mut found = Vec::with_capacity(keys.len());
        let mut is_last_level = keys.is_empty();
        while !is_last_level {
            for Node::Leaf { keys, .. } | Node::Branch { separators: keys, .. } in &nodes {
                keys.iter().step_by(2).for_each(&load);
            }
            for (node, key) in nodes.iter_mut().zip(keys) {
                match *node {
                    Node::Branch { separators, children, .. } => {
                        *node = &children[child_index(separators, key)];
                    }
                    Node::Leaf { keys, values } => {
                        found.extend(keys.binary_search(key).ok().map(|at| &values[at]));
                        is_last_level = true;
                    }
                }
            }
        }
        found
    }

    /// The stored key and the value for `key`, mutably. The caller must not change the key's order
    /// or the value's summary. Copies the shared nodes on its path even if it is absent.
    pub(crate) fn entry_mut(&mut self, key: &K) -> Option<(&mut K, &mut V)> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf { keys, values } => {
                    let at = keys.binary_search(key).ok()?;
                    return Some((&mut keys[at], &mut values[at]));
                }
                Node::Branch { separators, children, .. } => {
                    node = &mut children[child_index(separators, key)];
                }
            }
        }
    }

    /// Inserts or replaces the value for `key`, and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert_with(key, |_, _| value)
    }

    /// Like [`CowMap::insert`], but computes the value from the stored key and the previous value.
    pub(crate) fn insert_with(
        &mut self,
        key: K,
        make: impl FnOnce(&K, Option<&V>) -> V,
    ) -> Option<V> {
        let (previous, _, split) = Arc::make_mut(&mut self.root).insert(key, make, true);
        if let Some((separator, upper)) = split {
            let summaries = vec![self.root.summary(), upper.summary()];
            let children = vec![self.root.clone(), Arc::new(upper)];
            self.root = Arc::new(Node::Branch { separators: vec![separator], children, summaries });
        }
        self.len += usize::from(previous.is_none());
        previous
    }

    /// Removes `key` and returns its value.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let value = Arc::make_mut(&mut self.root).remove(key)?;
        self.len -= 1;
        while let Node::Branch { children, .. } = &*self.root
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        Some(value)
    }

    /// The summary of the entries whose keys are below `end`, or of all entries if it is `None`.
    pub(crate) fn summary_before(&self, end: Option<&K>) -> S {
        let Some(end) = end else { return self.root.summary() };
        let (mut node, mut sum) = (&*self.root, S::default());
        loop {
            match node {
                Node::Leaf { keys, values } => {
                    let count = keys.partition_point(|key| key < end);
                    return values[..count].iter().map(S::of).fold(sum, S::plus);
                }
                Node::Branch { separators, children, summaries } => {
                    let at = child_index(separators, end);
                    (node, sum) =
                        (&children[at], summaries[..at].iter().copied().fold(sum, S::plus));
                }
            }
        }
    }

    /// Passes the values from the key `start` up to but excluding `end` to `visit`, until that
    /// breaks. Skips the nodes whose summary `enter` rejects.
    pub(crate) fn walk<'a, B>(
        &'a self,
        start: &K,
        end: Option<&K>,
        descending: bool,
        enter: impl Fn(&S) -> bool,
        mut visit: impl FnMut(&'a V) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.root.walk((Some(start), end), descending, &enter, &mut visit)
    }

    /// Iterates in order over the keys whose entries differ from those of an `older` clone, each
    /// with its present value. It skips the leaves that the two still share.
    pub(crate) fn changes_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (&'a K, Option<&'a V>)>
    where
        V: PartialEq,
    {
        let mut new = self.iter();
        let mut old = older.iter();
        let mut heads = (new.next(), old.next());
        std::iter::from_fn(move || {
            loop {
                let order = match heads {
                    (None, None) => return None,
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    (Some((key, _)), Some((old_key, _))) if std::ptr::eq(key, old_key) => {
                        new.skip_leaf();
                        old.skip_leaf();
                        heads = (new.next(), old.next());
                        continue;
                    }
                    (Some((key, _)), Some((old_key, _))) => key.cmp(old_key),
                };
                let present = order.is_le().then(|| std::mem::replace(&mut heads.0, new.next()));
                let earlier = order.is_ge().then(|| std::mem::replace(&mut heads.1, old.next()));
                match (present.flatten(), earlier.flatten()) {
                    (present, earlier) if present == earlier => {}
                    (Some((key, value)), _) => return Some((key, Some(value))),
                    (None, earlier) => return earlier.map(|(key, _)| (key, None)),
                }
            }
        })
    }

    /// Iterates in order over the entries whose keys are at least `first`.
    pub(crate) fn iter_from(&self, first: &K) -> Iter<'_, K, V, S> {
        self.seek(|key| key < first)
    }

    /// Iterates in order over the entries after `last`, or over all entries if it is `None`.
    pub(crate) fn iter_after(&self, last: Option<&K>) -> Iter<'_, K, V, S> {
        self.seek(|key| Some(key) <= last)
    }
}

impl<K, V, S> CowMap<K, V, S> {
    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The highest key.
    pub(crate) fn last_key(&self) -> Option<&K> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf { keys, .. } => return keys.last(),
                Node::Branch { children, .. } => node = children.last()?,
            }
        }
    }

    /// Iterates over all entries in order.
    pub(crate) fn iter(&self) -> Iter<'_, K, V, S> {
        self.seek(|_| false)
    }

    /// Iterates from the first key for which `is_before` is false.
    fn seek(&self, is_before: impl Fn(&K) -> bool) -> Iter<'_, K, V, S> {
        let mut iter = Iter { path: Vec::new(), leaf: [].iter().zip([].iter()) };
        iter.descend(&self.root, is_before);
        iter
    }
}

fn child_index<K: Ord>(separators: &[K], key: &K) -> usize {
    separators.partition_point(|separator| separator <= key)
}

/// Inserts into a vector of a node. `Vec` would double a clone's capacity beyond what a node needs.
fn insert_at<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len().max(4).min(NODE_CAPACITY - items.len()));
    }
    items.insert(at, item);
}

/// Moves items between the vectors of two siblings, until `left` has `len` of them or all.
fn shift<T>(left: &mut Vec<T>, right: &mut Vec<T>, len: usize) {
    if let Some(missing) = len.checked_sub(left.len()) {
        left.reserve_exact(NODE_CAPACITY - left.len());
        left.extend(right.drain(..missing.min(right.len())));
    } else {
        right.reserve_exact(NODE_CAPACITY - right.len());
        right.splice(..0, left.drain(len..));
    }
}

impl<K: Ord + Clone, V: Clone, S: Summary<V>> Node<K, V, S> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf { keys, .. } => keys.len(),
            Self::Branch { children, .. } => children.len(),
        }
    }

    fn summary(&self) -> S {
        match self {
            Self::Leaf { values, .. } => values.iter().map(S::of).fold(S::default(), S::plus),
            Self::Branch { summaries, .. } => summaries.iter().copied().fold(S::default(), S::plus),
        }
    }

    fn walk<'a, B>(
        &'a self,
        (start, end): (Option<&K>, Option<&K>),
        descending: bool,
        enter: &impl Fn(&S) -> bool,
        visit: &mut impl FnMut(&'a V) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let (Self::Leaf { keys, .. } | Self::Branch { separators: keys, .. }) = self;
        let rank = |bound: &K| keys.partition_point(|key| key < bound);
        let (first, last) = (start.map_or(0, rank), end.map_or(keys.len(), rank));
        let mut indexes = first..last + usize::from(matches!(self, Self::Branch { .. }));
        while let Some(at) = if descending { indexes.next_back() } else { indexes.next() } {
            match self {
                Self::Leaf { values, .. } => visit(&values[at])?,
                Self::Branch { children, summaries, .. } if enter(&summaries[at]) => {
                    // Only the outermost children can have keys beyond the bounds.
                    let bounds = (start.filter(|_| at == first), end.filter(|_| at == last));
                    children[at].walk(bounds, descending, enter, visit)?;
                }
                Self::Branch { .. } => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn first_key(&self) -> Option<&K> {
        match self {
            Self::Leaf { keys, .. } => keys.first(),
            Self::Branch { children, .. } => children.first()?.first_key(),
        }
    }

    /// Returns the previous value, the summary of the new one, and the new sibling if this node has
    /// split. `is_last` says whether this is the rightmost node of its level.
    fn insert(
        &mut self,
        key: K,
        make: impl FnOnce(&K, Option<&V>) -> V,
        is_last: bool,
    ) -> (Option<V>, S, Split<K, V, S>) {
        let (inserted_at, added) = match self {
            Self::Leaf { keys, values } => match keys.binary_search(&key) {
                Ok(at) => {
                    let value = make(&keys[at], Some(&values[at]));
                    let previous = std::mem::replace(&mut values[at], value);
                    return (Some(previous), S::of(&values[at]), None);
                }
                Err(at) => {
                    insert_at(values, at, make(&key, None));
                    insert_at(keys, at, key);
                    (at, S::of(&values[at]))
                }
            },
            Self::Branch { separators, children, summaries } => {
                let at = child_index(separators, &key);
                let is_last = is_last && at == separators.len();
                let (previous, added, split) =
                    Arc::make_mut(&mut children[at]).insert(key, make, is_last);
                let Some((separator, upper)) = split else {
                    let removed = previous.as_ref().map(S::of).unwrap_or_default();
                    summaries[at] = summaries[at].minus(removed).plus(added);
                    return (previous, added, None);
                };
                summaries[at] = children[at].summary();
                insert_at(summaries, at + 1, upper.summary());
                insert_at(separators, at, separator);
                insert_at(children, at + 1, Arc::new(upper));
                (at + 1, added)
            }
        };
        if self.len() < NODE_CAPACITY {
            return (None, added, None);
        }
        // Split in half, except when appending: ascending inserts should leave full nodes.
        let is_append = is_last && inserted_at == NODE_CAPACITY - 1;
        (None, added, self.split_off(if is_append { inserted_at } else { NODE_CAPACITY / 2 }))
    }

    fn split_off(&mut self, at: usize) -> Split<K, V, S> {
        fn tail<T>(items: &mut Vec<T>, at: usize) -> Vec<T> {
            let mut tail = Vec::with_capacity(NODE_CAPACITY);
            tail.extend(items.drain(at..));
            tail
        }
        match self {
            Self::Leaf { keys, values } => {
                let separator = keys[at].clone();
                Some((separator, Self::Leaf { keys: tail(keys, at), values: tail(values, at) }))
            }
            Self::Branch { separators, children, summaries } => {
                let upper = Self::Branch {
                    separators: tail(separators, at),
                    children: tail(children, at),
                    summaries: tail(summaries, at),
                };
                Some((separators.pop()?, upper))
            }
        }
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        match self {
            Self::Leaf { keys, values } => {
                let at = keys.binary_search(key).ok()?;
                keys.remove(at);
                Some(values.remove(at))
            }
            Self::Branch { separators, children, summaries } => {
                let at = child_index(separators, key);
                let value = Arc::make_mut(&mut children[at]).remove(key)?;
                summaries[at] = summaries[at].minus(S::of(&value));
                // A separator must not keep a removed key alive, because keys can be large.
                if at > 0
                    && separators[at - 1] == *key
                    && let Some(first) = children[at].first_key()
                {
                    separators[at - 1] = first.clone();
                }
                // Drop an empty child, and balance a small one with a neighbour.
                let lower = at.saturating_sub(1);
                if children[at].len() == 0 {
                    children.remove(at);
                    summaries.remove(at);
                    if !separators.is_empty() {
                        separators.remove(lower);
                    }
                } else if children[at].len() < NODE_LEN_MIN
                    && let Some([left, right]) = children.get_mut(lower..lower + 2)
                {
                    let (left, right) = (Arc::make_mut(left), Arc::make_mut(right));
                    if let Some(separator) = left.balance(separators.remove(lower), right) {
                        separators.insert(lower, separator);
                        (summaries[lower], summaries[lower + 1]) =
                            (left.summary(), right.summary());
                    } else {
                        summaries[lower] = summaries.remove(lower + 1).plus(summaries[lower]);
                        children.remove(lower + 1);
                    }
                }
                Some(value)
            }
        }
    }

    /// Takes all of the next sibling's content if that fits. Otherwise each node gets half of the
    /// whole, and the result is their new separator.
    fn balance(&mut self, separator: K, right: &mut Self) -> Option<K> {
        let total = self.len() + right.len();
        let len = if total < NODE_CAPACITY { total } else { total / 2 };
        match (self, right) {
            (Self::Leaf { keys, values }, Self::Leaf { keys: more_keys, values: more_values }) => {
                shift(keys, more_keys, len);
                shift(values, more_values, len);
                more_keys.first().cloned()
            }
            (
                Self::Branch { separators, children, summaries },
                Self::Branch {
                    separators: more_separators,
                    children: more_children,
                    summaries: more_summaries,
                },
            ) => {
                insert_at(separators, children.len() - 1, separator);
                shift(separators, more_separators, len);
                shift(children, more_children, len);
                shift(summaries, more_summaries, len);
                separators.pop_if(|_| len < total)
            }
            _ => unreachable!("siblings are at the same depth"),
        }
    }
}

/// An in-order iterator over a [`CowMap`].
pub(crate) struct Iter<'a, K, V, S> {
    /// The unvisited children of each branch above the current leaf.
    path: Vec<std::slice::Iter<'a, Arc<Node<K, V, S>>>>,
    leaf: std::iter::Zip<std::slice::Iter<'a, K>, std::slice::Iter<'a, V>>,
}

impl<'a, K, V, S> Iter<'a, K, V, S> {
    /// Leaves out the rest of the current leaf.
    fn skip_leaf(&mut self) {
        self.leaf = [].iter().zip([].iter());
    }

    fn descend(&mut self, mut node: &'a Node<K, V, S>, is_before: impl Fn(&K) -> bool) {
        loop {
            match node {
                Node::Leaf { keys, values } => {
                    let at = keys.partition_point(&is_before);
                    self.leaf = keys[at..].iter().zip(&values[at..]);
                    return;
                }
                Node::Branch { separators, children, .. } => {
                    let at = separators.partition_point(&is_before);
                    self.path.push(children[at + 1..].iter());
                    node = &children[at];
                }
            }
        }
    }
}

impl<'a, K, V, S> Iterator for Iter<'a, K, V, S> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.leaf.next() {
                return Some(entry);
            }
            match self.path.last_mut()?.next() {
                Some(child) => self.descend(child, |_| false),
                None => drop(self.path.pop()),
            }
        }
    }
}

impl<K, V, S> Default for CowMap<K, V, S> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf { keys: Vec::new(), values: Vec::new() }), len: 0 }
    }
}

impl<K: fmt::Debug, V: fmt::Debug, S> fmt::Debug for CowMap<K, V, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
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

    /// The sum of the values.
    impl Summary<u32> for u64 {
        fn of(value: &u32) -> Self {
            (*value).into()
        }

        fn plus(self, other: Self) -> Self {
            self + other
        }

        fn minus(self, part: Self) -> Self {
            self - part
        }
    }

    fn assert_dense(node: &Node<u32, u32, u64>, is_last: bool) {
        let (Node::Leaf { keys, .. } | Node::Branch { separators: keys, .. }) = node;
        assert!(keys.capacity() <= NODE_CAPACITY && (is_last || node.len() >= NODE_LEN_MIN));
        if let Node::Branch { children, .. } = node {
            for (at, child) in children.iter().enumerate() {
                assert_dense(child, is_last && at == keys.len());
            }
        }
    }

    #[test]
    fn changes_since_a_clone_are_exactly_the_differences() {
        let mut rng = Pcg32::seed_from_u64(2);
        let mut map = CowMap::<u32, u32>::default();
        for writes in [2_000, 0, 1, 10, 100, 5_000, 3] {
            let older = map.clone();
            for _ in 0..writes {
                let key = rng.next_u32() % 3_000;
                match rng.next_u32() % 3 {
                    0 => map.remove(&key),
                    value => map.insert(key, value),
                };
            }
            let differing = (0..3_000).filter(|key| map.get(key) != older.get(key));
            let expected = differing.map(|key| (key, map.get(&key)));
            assert!(map.changes_since(&older).map(|(key, value)| (*key, value)).eq(expected));
        }
    }

    #[test]
    fn removed_keys_are_freed() {
        let (keys, mut map) = (Vec::from_iter((0..3_000).map(Arc::new)), CowMap::<_, _>::default());
        keys.iter().for_each(|key| _ = map.insert(key.clone(), ()));
        for key in (0..3_000).map(|number| &keys[number * 7 % 3_000]) {
            map.remove(key).unwrap();
            assert_eq!(Arc::strong_count(key), 1, "{key}");
        }
    }

    #[test]
    fn behaves_like_a_btree_map_and_clones_are_isolated() {
        let mut rng = Pcg32::seed_from_u64(1);
        let (mut map, mut model) = (CowMap::<u32, u32, u64>::default(), BTreeMap::new());
        let mut clones = Vec::new();
        // The map grows to three levels, shrinks, and grows again.
        for step in 0..60_000_u32 {
            let key = rng.next_u32() % 5_000;
            let insert_percent = if step / 20_000 == 1 { 2 } else { 80 };
            if rng.next_u32() % 100 < insert_percent {
                assert_eq!(map.insert(key, step), model.insert(key, step));
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            let probe = rng.next_u32() % 5_000;
            assert_eq!(map.get(&probe), model.get(&probe));
            let present: Vec<_> = [probe, key].iter().filter_map(|key| model.get(key)).collect();
            assert_eq!(map.get_many(&[probe, key], |_| {}), present);
            assert!(map.iter_from(&probe).take(3).eq(model.range(probe..).take(3)));
            assert_eq!(map.iter_after(Some(&probe)).next(), model.range(probe + 1..).next());
            assert_eq!((map.len(), map.last_key()), (model.len(), model.keys().next_back()));
            if step % 50 == 0 {
                assert_dense(&map.root, true);
                let sum = model.range(..probe).map(|(_, value)| u64::from(*value)).sum();
                assert_eq!(map.summary_before(Some(&probe)), sum);
                let mut walked = Vec::new();
                let _ = map.walk(
                    &key,
                    Some(&probe),
                    true,
                    |_| true,
                    |value| {
                        walked.push(value);
                        ControlFlow::<()>::Continue(())
                    },
                );
                assert!(model.range(key..probe.max(key)).map(|it| it.1).rev().eq(walked));
            }
            if step % 3_000 == 0 {
                clones.push((map.clone(), model.clone()));
            }
        }
        assert!(clones.iter().all(|(map, model)| map.iter().eq(model.iter())));
    }

    #[test]
    fn works_as_a_queue_until_it_is_empty() {
        for count in [1, 31, 32, 33, 993, 2_000] {
            let mut map = CowMap::<_, _>::default();
            (0..count).for_each(|key| assert_eq!(map.insert(key, key), None));
            let mut reversed = map.clone();
            (0..count).for_each(|key| assert_eq!(map.remove(&key), Some(key)));
            (0..count).rev().for_each(|key| assert_eq!(reversed.remove(&key), Some(key)));
            for mut map in [map, reversed] {
                assert_eq!(map.iter().next(), None);
                assert_eq!((map.insert(7, 7), map.len()), (None, 1));
            }
        }
    }
}
