//! A FIFO queue with non-decreasing keys. Removal by key uses binary search.

use std::collections::VecDeque;
use std::ops::RangeBounds;

/// A queue of key-value pairs, pushed in key order and usually removed in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue<K, V>(VecDeque<(K, V)>);

impl<K, V> Queue<K, V> {
    /// The number of elements.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the queue has no elements.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The oldest element.
    pub fn front(&self) -> Option<&(K, V)> {
        self.0.front()
    }

    /// Removes the oldest element.
    pub fn pop_front(&mut self) -> Option<(K, V)> {
        self.0.pop_front()
    }

    /// Removes the oldest element if its value satisfies `predicate`.
    pub fn pop_front_if(&mut self, predicate: impl FnOnce(&V) -> bool) -> Option<V> {
        self.0.pop_front_if(|(_, value)| predicate(value)).map(|(_, value)| value)
    }

    /// Iterates over the keys and values, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.iter()
    }

    /// Iterates over the values, oldest first.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// Iterates mutably over the values, oldest first.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    /// Keeps only the elements whose values satisfy `predicate`.
    pub fn retain(&mut self, mut predicate: impl FnMut(&V) -> bool) {
        self.0.retain(|(_, value)| predicate(value));
    }

    /// Removes a range of positions and returns their values, like [`VecDeque::drain`].
    pub fn drain(&mut self, range: impl RangeBounds<usize>) -> impl Iterator<Item = V> {
        self.0.drain(range).map(|(_, value)| value)
    }

    /// Removes all elements.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl<K: Ord, V> Queue<K, V> {
    /// Appends an element.
    ///
    /// # Panics
    ///
    /// If `key` is lower than the last key in the queue.
    pub fn push(&mut self, key: K, value: V) {
        assert!(self.0.back().is_none_or(|(last, _)| *last <= key), "keys must not decrease");
        self.0.push_back((key, value));
    }

    /// An element with this key.
    pub fn get(&self, key: K) -> Option<&V> {
        let index = self.0.binary_search_by(|(other, _)| other.cmp(&key)).ok()?;
        self.0.get(index).map(|(_, value)| value)
    }

    /// Removes an element with this key. Takes constant time if it is at the front.
    pub fn take(&mut self, key: K) -> Option<V> {
        if let Some((_, first)) = self.0.pop_front_if(|(other, _)| *other == key) {
            return Some(first);
        }
        let index = self.0.binary_search_by(|(other, _)| other.cmp(&key)).ok()?;
        self.0.remove(index).map(|(_, value)| value)
    }

    /// Removes the front element if its key is at most `key`.
    pub fn pop_up_to(&mut self, key: K) -> Option<V> {
        self.0.pop_front_if(|(other, _)| *other <= key).map(|(_, value)| value)
    }
}

impl<K, V> Default for Queue<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}
