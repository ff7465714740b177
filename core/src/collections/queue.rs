//! A FIFO queue with non-decreasing keys. Removal by key uses binary search.

use std::collections::VecDeque;

/// A queue of key-value pairs, pushed in key order and usually removed in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue<K, V>(pub VecDeque<(K, V)>);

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

    /// Removes an element with this key. Takes constant time if it is at the front.
    pub fn take(&mut self, key: K) -> Option<V> {
        if let Some((_, first)) = self.0.pop_front_if(|(other, _)| *other == key) {
            return Some(first);
        }
        let index = self.0.binary_search_by(|(other, _)| other.cmp(&key)).ok()?;
        self.0.remove(index).map(|(_, value)| value)
    }

    /// Removes the front element if its key is at most `key`.
    pub fn take_up_to(&mut self, key: K) -> Option<V> {
        self.0.pop_front_if(|(other, _)| *other <= key).map(|(_, value)| value)
    }
}

impl<K, V> Default for Queue<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}
