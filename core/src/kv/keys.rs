//! The map of keys. A clone costs nothing, and while there is one neither pays much for changes.
//!
//! What changes while the table is shared with a clone is put beside it, and taken in when the table is
//! nobody else's any more. A tree whose parts are shared would copy each part that changes instead: after
//! a snapshot that is nearly all there is.

use crate::bytes::Bytes;
use crate::id::Index;
use crate::collections::cow_map::Blocks;
use crate::kv::key::Key;
use crate::kv::table::{Sorted, TOGETHER, Table};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;

/// What there is of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Record {
    pub(crate) value: Bytes,
    /// The revision that created the key.
    pub(crate) created: Index,
    /// The revision that last set it.
    pub(crate) modified: Index,
}

/// Keys with their records, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    table: Arc<Table>,
    /// What is different from the table: a record, or none where the key was deleted.
    beside: Blocks<Key, Option<Record>>,
    len: usize,
}

impl Keys {
    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        match self.beside.get(key) {
            Some(change) => change.as_ref(),
            None => self.table.get(key),
        }
    }

    /// See [`Table::look_up`].
    pub(crate) fn look_up<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.table.look_up(keys);
    }

    /// Sets the key; returns whether it was there.
    pub(crate) fn set(&mut self, key: Key, value: Bytes, index: Index) -> bool {
        let existed = if let Some(table) = self.table_for(&key) {
            if let Some(record) = table.get_mut(&key) {
                (record.value, record.modified) = (value, index);
                true
            } else {
                table.insert(key, Record { value, created: index, modified: index });
                false
            }
        } else {
            let mut created = None;
            self.beside.insert_with(key, |key, change| {
                let before = change.map_or_else(|| self.table.get(key), Option::as_ref);
                created = before.map(|record| record.created);
                Some(Record { value, created: created.unwrap_or(index), modified: index })
            });
            created.is_some()
        };
        self.len += usize::from(!existed);
        existed
    }

    /// Deletes the key; returns whether it was there.
    pub(crate) fn delete(&mut self, key: Key) -> bool {
        let existed = if let Some(table) = self.table_for(&key) {
            table.remove(&key)
        } else {
            let existed = self.get(&key).is_some();
            if self.table.get(&key).is_none() {
                // Nothing is left of keys that came and went, however many do.
                self.beside.remove(&key);
            } else if existed {
                self.beside.insert(key, None);
            }
            existed
        };
        self.len -= usize::from(existed);
        existed
    }

    /// The table, if a change of the key belongs there and not beside it.
    fn table_for(&mut self, key: &Key) -> Option<&mut Table> {
        let table = Arc::get_mut(&mut self.table)?;
        (self.beside.is_empty() || self.beside.get(key).is_none()).then_some(table)
    }

    /// Takes in so many of the changes beside the table, or some dozens more, if that is nobody else's any more: whoever
    /// lists keys walks over them.
    pub(crate) fn take_in(&mut self, changes: usize) {
        if self.beside.is_empty() {
            return;
        }
        let Some(table) = Arc::get_mut(&mut self.table) else { return };
        let left = self.beside.len().saturating_sub(changes);
        while self.beside.len() > left
            && let Some((keys, records)) = self.beside.pop_block()
        {
            keys.chunks(TOGETHER).for_each(|keys| table.look_up(keys.iter().map(Key::as_bytes)));
            for (key, record) in keys.into_iter().zip(records) {
                match record {
                    Some(record) => table.insert(key, record),
                    None => drop(table.remove(&key)),
                }
            }
        }
    }

    /// The keys behind a bound, in order.
    pub(crate) fn range<'a>(
        &'a self,
        start: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a Key, &'a Record)> {
        self.walk(start).filter_map(|(key, record)| Some((key, record?)))
    }

    /// The same, and those between them, without a record, that were deleted beside a table which is somebody else's, too.
    pub(crate) fn walk<'a>(
        &'a self,
        start: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a Key, Option<&'a Record>)> {
        let is_before = move |key: &Key| match start {
            Bound::Included(start) => key.as_bytes() < start,
            Bound::Excluded(start) => key.as_bytes() <= start,
            Bound::Unbounded => false,
        };
        let mut table = self.table.from(is_before).peekable();
        let mut beside = self.beside.from(is_before).peekable();
        std::iter::from_fn(move || {
            let order = match (beside.peek(), table.peek()) {
                (Some((new, _)), Some((old, _))) => new.cmp(old),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let old = if order.is_ge() { table.next() } else { None };
            if order.is_gt() {
                return old.map(|(key, record)| (key, Some(record)));
            }
            beside.next().map(|(key, record)| (key, record.as_ref()))
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &Record)> {
        self.range(Bound::Unbounded)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

impl From<Sorted> for Keys {
    fn from(sorted: Sorted) -> Self {
        Self { len: sorted.len(), table: Arc::new(sorted.into_table()), beside: Blocks::default() }
    }
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for Keys {}

impl Hash for Keys {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.iter().for_each(|(key, record)| (key.as_bytes(), record).hash(state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeMap;

    fn name(number: u32) -> Vec<u8> {
        // Every other one is too long to lie in the table.
        let length = if number.is_multiple_of(2) { 4 } else { 30 };
        format!("{number:0length$}").into_bytes()
    }

    fn set(keys: &mut Keys, numbers: impl Iterator<Item = u32>, index: u64) {
        for number in numbers {
            keys.set(Key::new(&name(number)), "value".into(), Index(index));
        }
    }

    #[test]
    fn as_many_other_keys_are_not_the_same() {
        let (mut one, mut other) = (Keys::default(), Keys::default());
        set(&mut one, 0..2, 1);
        set(&mut other, 1..3, 1);
        assert!(one != other && one == one.clone());
    }

    #[test]
    fn changes_beside_the_table_are_taken_in_though_no_more_follow() {
        let mut keys = Keys::default();
        set(&mut keys, 0..1_000, 1);
        let clone = keys.clone();
        assert!((0..1_000).all(|number| keys.delete(Key::new(&name(number)))));
        keys.take_in(100);
        assert_eq!(keys.beside.len(), 1_000, "the table is the clone's, too");
        drop(clone);
        keys.take_in(0);
        set(&mut keys, 1_000..1_001, 2);
        assert_eq!(keys.beside.len(), 1_000, "another key goes into the table at once");
        keys.delete(Key::new(&name(1_000)));
        keys.take_in(400);
        assert!((537..=600).contains(&keys.beside.len()) && keys.table.len() == keys.beside.len());
        keys.take_in(1_000);
        assert!(keys.beside.is_empty() && keys.iter().next().is_none());
    }

    #[test]
    fn each_of_several_clones_changes_as_a_map_of_its_own_does() {
        type Plain = BTreeMap<Vec<u8>, Record>;
        let mut rng = Pcg32::seed_from_u64(7);
        let mut below = |end: u32| rng.next_u32() % end;
        let mut pairs = vec![(Keys::default(), Plain::new())];
        let mut most_beside = 0;
        for round in 0..30_000 {
            let at = below(pairs.len() as u32) as usize;
            match below(300) {
                0 if pairs.len() < 4 => pairs.push(pairs[at].clone()),
                // For long stretches one is alone.
                1 => pairs.truncate(1),
                _ => {}
            }
            let at = at.min(pairs.len() - 1);
            let (keys, plain) = &mut pairs[at];
            keys.take_in(usize::from(below(20) == 0));
            let (name, index) = (name(below(60)), Index(round));
            if below(3) == 0 {
                let existed = plain.remove(&name).is_some();
                assert_eq!(keys.delete(Key::new(&name)), existed);
            } else {
                let value = Bytes::from(round.to_string().into_bytes());
                let created = plain.get(&name).map(|record| record.created);
                let record = Record {
                    value: value.clone(),
                    created: created.unwrap_or(index),
                    modified: index,
                };
                plain.insert(name.clone(), record);
                assert_eq!(keys.set(Key::new(&name), value, index), created.is_some());
            }
            assert_eq!(keys.get(&Key::new(&name)), plain.get(&name));
            most_beside = most_beside.max(keys.beside.len());
            if round % 16 == 0 {
                for (keys, plain) in &pairs {
                    assert_eq!(keys.len(), plain.len());
                    let start = Bound::Excluded(&name[..]);
                    let found = keys.range(start).map(|(key, record)| (key.as_bytes(), record));
                    let expected = plain.range::<[u8], _>((start, Bound::Unbounded));
                    assert!(found.eq(expected.map(|(name, record)| (&name[..], record))));
                }
            }
        }
        assert!(most_beside > 10, "{most_beside}");
    }

    #[test]
    fn what_changes_while_a_clone_is_held_is_taken_in_when_it_is_gone() {
        let mut keys = Keys::default();
        set(&mut keys, 0..100, 1);
        assert_eq!(keys.beside.len(), 0);
        let clone = keys.clone();
        set(&mut keys, 0..100, 2);
        assert_eq!(keys.beside.len(), 100);
        assert!(clone.iter().all(|(_, record)| record.modified == Index(1)));
        drop(clone);
        set(&mut keys, 0..100, 3);
        keys.take_in(100);
        assert_eq!((keys.beside.len(), keys.table.len()), (0, 100));
        assert!(keys.iter().all(|(_, record)| record.modified == Index(3)));
    }

    #[test]
    fn keys_that_come_and_go_while_a_clone_is_held_leave_nothing() {
        let mut keys = Keys::default();
        set(&mut keys, 0..10, 1);
        let clone = keys.clone();
        for number in 0..1_000 {
            set(&mut keys, number..number + 1, 2);
            assert!(keys.delete(Key::new(&name(number))));
        }
        assert_eq!((keys.len(), keys.beside.len(), clone.len()), (0, 10, 10));
    }

    #[test]
    fn maps_are_equal_if_their_keys_are_wherever_they_lie() {
        let (mut one, mut other) = (Keys::default(), Keys::default());
        set(&mut one, 0..20, 1);
        set(&mut other, 0..10, 1);
        let clone = other.clone();
        set(&mut other, 10..20, 1);
        assert!(one == other && one != clone && !other.beside.is_empty());
        assert!(other.delete(Key::new(&name(3))));
        assert!(one != other);
    }
}
