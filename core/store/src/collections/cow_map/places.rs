//! Lookups that remember where they have found an entry, so that a write need not search again.
//!
//! A [`Place`] is only a hint. It is used if the wanted key is still there, so a stale one costs
//! time and nothing else.

use super::{Content, CowMap, KeyArray, NODE_CAPACITY, Node, Summary, child_index};
use triomphe::Arc;

/// The bits for the index in one node.
const LEVEL_BITS: u32 = NODE_CAPACITY.ilog2() + 1;

/// The index in each node on the way to an entry. That of the root is in the lowest bits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Place(u64);

impl Place {
    fn set(&mut self, level: u32, at: usize) {
        self.0 |= (at as u64).wrapping_shl(level * LEVEL_BITS);
    }

    /// Removes the index in the highest remaining node, and returns it.
    fn descend(&mut self) -> usize {
        let at = self.0 % (1 << LEVEL_BITS);
        self.0 >>= LEVEL_BITS;
        at as usize
    }
}

impl<K, V, S, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// Like [`CowMap::get`], but also returns the entry's place.
    #[inline]
    pub(crate) fn locate(&self, key: &A::Query) -> Option<(Place, &V)> {
        let (mut node, mut place, mut level) = (&*self.root, Place::default(), 0);
        loop {
            let found = node.keys.search(key);
            match &node.content {
                Content::Leaf(values) => {
                    place.set(level, found.ok()?);
                    return Some((place, &values[found.ok()?]));
                }
                Content::Branch { children, .. } => {
                    place.set(level, child_index(found));
                    (node, level) = (&children[child_index(found)], level + 1);
                }
            }
        }
    }

    /// Looks up as many as `N` keys together, one level at a time, so that their cache misses
    /// overlap. `prefetch` brings the keys of a node into the CPU cache before they are searched.
    #[inline]
    pub(crate) fn locate_many<const N: usize>(
        &self,
        keys: &[&A::Query],
        search: impl Fn(&A, &A::Query) -> Result<usize, usize>,
        prefetch: impl Fn(&A),
    ) -> ([Place; N], [Option<&V>; N]) {
        let nodes = &mut [&*self.root; N][..keys.len()];
        let (mut places, mut found_values) = ([Place::default(); N], [None; N]);
        let (mut level, mut is_last_level) = (0, keys.is_empty());
        while !is_last_level {
            for (number, (node, key)) in nodes.iter_mut().zip(keys).enumerate() {
                let found = search(&node.keys, key);
                match (&node.content, found) {
                    (Content::Branch { children, .. }, _) => {
                        places[number].set(level, child_index(found));
                        *node = &children[child_index(found)];
                    }
                    (Content::Leaf(values), Ok(at)) => {
                        places[number].set(level, at);
                        (found_values[number], is_last_level) = (Some(&values[at]), true);
                    }
                    (Content::Leaf(_), Err(_)) => is_last_level = true,
                }
            }
            if !is_last_level {
                nodes.iter().for_each(|node| prefetch(&node.keys));
            }
            level += 1;
        }
        (places, found_values)
    }

    /// The entry of `key`, if it is at `place`.
    #[inline(always)]
    fn entry_at(&self, mut place: Place, key: &A::Query) -> Option<(A::Ref<'_>, &V)> {
        let mut node = &*self.root;
        loop {
            let at = place.descend();
            match &node.content {
                Content::Leaf(values) => {
                    let (value, stored) = (values.get(at)?, node.keys.get(at));
                    return (*stored == *key).then_some((stored, value));
                }
                Content::Branch { children, .. } => node = children.get(at)?,
            }
        }
    }
}

impl<K, V: Clone, S: Summary<V>, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// Like [`CowMap::insert_with`], but without a search if `key` is at `place`.
    #[inline]
    pub(crate) fn insert_at(
        &mut self,
        place: Option<Place>,
        key: &A::Query,
        make: impl FnOnce(A::Ref<'_>, Option<&V>) -> V,
    ) -> Option<V> {
        let Some((mut place, (stored, old))) =
            place.and_then(|place| Some((place, self.entry_at(place, key)?)))
        else {
            return self.insert_with(key, make);
        };
        let value = make(stored, Some(old));
        let (removed, added) = (S::of(old), S::of(&value));
        let mut node = &mut self.root;
        loop {
            let (Node { content, .. }, at) = (Arc::make_mut(node), place.descend());
            match content {
                Content::Leaf(values) => return Some(std::mem::replace(&mut values[at], value)),
                Content::Branch { children, summaries } => {
                    summaries[at] = summaries[at].minus(removed).plus(added);
                    node = &mut children[at];
                }
            }
        }
    }
}
