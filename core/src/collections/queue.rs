//! What waits by rising names, and is mostly taken in their order.

use std::collections::VecDeque;

/// What waits, each with its name. Since none has a lower name than one before it, neither taking the first nor finding
/// one takes long, however many wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue<K, V>(pub VecDeque<(K, V)>);

impl<K: Ord, V> Queue<K, V> {
    /// Adds what has a name no lower than any before it.
    pub fn push(&mut self, name: K, value: V) {
        assert!(self.0.back().is_none_or(|(last, _)| *last <= name), "names rise");
        self.0.push_back((name, value));
    }

    /// Takes what has this name.
    pub fn take(&mut self, name: K) -> Option<V> {
        if let Some((_, first)) = self.0.pop_front_if(|(own, _)| *own == name) {
            return Some(first);
        }
        let place = self.0.binary_search_by(|(own, _)| own.cmp(&name)).ok()?;
        self.0.remove(place).map(|(_, value)| value)
    }

    /// Takes the first, if its name is no higher than this one.
    pub fn take_up_to(&mut self, name: K) -> Option<V> {
        self.0.pop_front_if(|(own, _)| *own <= name).map(|(_, value)| value)
    }
}

impl<K, V> Default for Queue<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}
