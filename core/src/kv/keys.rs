//! The key map: a shared table plus an overlay of recent changes, which makes clones cheap.
//!
//! While a clone (a snapshot) shares the table, changes go into the overlay. They are merged into
//! the table once the clone is dropped. A persistent tree would instead copy every node that
//! changes, which after a snapshot is nearly all of them.

use crate::bytes::Bytes;
use crate::collections::cow_map::CowMap;
use crate::id::Index;
use crate::kv::key::Key;
use crate::kv::table::{PREFETCH_BATCH, Record, Sorted, Table};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;

/// An ordered map from keys to records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    table: Arc<Table>,
    /// Changes not yet merged into the table. `None` is a tombstone.
    overlay: CowMap<Key, Option<Record>>,
    len: usize,
}

impl Keys {
    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        match self.overlay.get(key) {
            Some(change) => change.as_ref(),
            None => self.table.get(key),
        }
    }

    /// See [`Table::prefetch`].
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.table.prefetch(keys);
    }

    /// Sets the key and returns whether it existed.
    pub(crate) fn set(&mut self, key: Key, value: Bytes, index: Index) -> bool {
        let existed = if let Some(table) = self.table_for(&key) {
            if let Some(record) = table.get_mut(&key) {
                (record.value, record.mod_revision) = (value, index);
                true
            } else {
                table.insert(key, Record { value, create_revision: index, mod_revision: index });
                false
            }
        } else {
            let mut create_revision = None;
            self.overlay.insert_with(key, |key, change| {
                let before = change.map_or_else(|| self.table.get(key), Option::as_ref);
                create_revision = before.map(|record| record.create_revision);
                Some(Record {
                    value,
                    create_revision: create_revision.unwrap_or(index),
                    mod_revision: index,
                })
            });
            create_revision.is_some()
        };
        self.len += usize::from(!existed);
        existed
    }

    /// Deletes the key and returns whether it existed.
    pub(crate) fn delete(&mut self, key: Key) -> bool {
        let existed = if let Some(table) = self.table_for(&key) {
            table.remove(&key)
        } else {
            let existed = self.get(&key).is_some();
            if self.table.get(&key).is_none() {
                // A key that exists only in the overlay needs no tombstone.
                self.overlay.remove(&key);
            } else if existed {
                self.overlay.insert(key, None);
            }
            existed
        };
        self.len -= usize::from(existed);
        existed
    }

    /// The table, if `key` can be changed in place: it is not shared, and the overlay lacks `key`.
    fn table_for(&mut self, key: &Key) -> Option<&mut Table> {
        let table = Arc::get_mut(&mut self.table)?;
        (self.overlay.is_empty() || self.overlay.get(key).is_none()).then_some(table)
    }

    /// Merges `changes` overlay entries, rounded up to whole blocks, into the table. Does nothing
    /// while the table is shared. A small overlay keeps lists fast.
    pub(crate) fn merge_overlay(&mut self, changes: usize) {
        if self.overlay.is_empty() {
            return;
        }
        let Some(table) = Arc::get_mut(&mut self.table) else { return };
        let left = self.overlay.len().saturating_sub(changes);
        while self.overlay.len() > left
            && let Some((keys, records)) = self.overlay.pop_block()
        {
            keys.chunks(PREFETCH_BATCH)
                .for_each(|keys| table.prefetch(keys.iter().map(Key::as_bytes)));
            for (key, record) in keys.into_iter().zip(records) {
                match record {
                    Some(record) => table.insert(key, record),
                    None => drop(table.remove(&key)),
                }
            }
        }
    }

    /// Iterates over the keys from `start` on, in order.
    pub(crate) fn range<'a>(
        &'a self,
        start: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a Key, &'a Record)> {
        self.walk(start).filter_map(|(key, record)| Some((key, record?)))
    }

    /// Like [`Keys::range`], but also yields the overlay's tombstones, as `None`.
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
        let mut overlay = self.overlay.iter_from(is_before).peekable();
        std::iter::from_fn(move || {
            let order = match (overlay.peek(), table.peek()) {
                (Some((new, _)), Some((old, _))) => new.cmp(old),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let old = if order.is_ge() { table.next() } else { None };
            if order.is_gt() {
                return old.map(|(key, record)| (key, Some(record)));
            }
            overlay.next().map(|(key, record)| (key, record.as_ref()))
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
        Self { len: sorted.len(), table: Arc::new(sorted.into_table()), overlay: CowMap::default() }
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
        // Odd numbers give keys too long to be stored inline.
        let length = if number.is_multiple_of(2) { 4 } else { 30 };
        format!("{number:0length$}").into_bytes()
    }

    fn set(keys: &mut Keys, numbers: impl Iterator<Item = u32>, index: u64) {
        for number in numbers {
            keys.set(Key::new(&name(number)), "value".into(), Index(index));
        }
    }

    #[test]
    fn maps_of_equal_size_with_different_keys_are_unequal() {
        let (mut one, mut other) = (Keys::default(), Keys::default());
        set(&mut one, 0..2, 1);
        set(&mut other, 1..3, 1);
        assert!(one != other && one == one.clone());
    }

    #[test]
    fn overlay_is_merged_without_further_writes() {
        let mut keys = Keys::default();
        set(&mut keys, 0..1_000, 1);
        let clone = keys.clone();
        assert!((0..1_000).all(|number| keys.delete(Key::new(&name(number)))));
        keys.merge_overlay(100);
        assert_eq!(keys.overlay.len(), 1_000, "the table is still shared");
        drop(clone);
        keys.merge_overlay(0);
        set(&mut keys, 1_000..1_001, 2);
        assert_eq!(keys.overlay.len(), 1_000, "another key goes into the table at once");
        keys.delete(Key::new(&name(1_000)));
        keys.merge_overlay(400);
        assert!(
            (537..=600).contains(&keys.overlay.len()) && keys.table.len() == keys.overlay.len()
        );
        keys.merge_overlay(1_000);
        assert!(keys.overlay.is_empty() && keys.iter().next().is_none());
    }

    #[test]
    fn clones_behave_like_independent_maps() {
        type Model = BTreeMap<Vec<u8>, Record>;
        let mut rng = Pcg32::seed_from_u64(7);
        let mut below = |end: u32| rng.next_u32() % end;
        let mut pairs = vec![(Keys::default(), Model::new())];
        let mut overlay_len_max = 0;
        for round in 0..30_000 {
            let at = below(pairs.len() as u32) as usize;
            match below(300) {
                0 if pairs.len() < 4 => pairs.push(pairs[at].clone()),
                // Leave long stretches without any clone.
                1 => pairs.truncate(1),
                _ => {}
            }
            let at = at.min(pairs.len() - 1);
            let (keys, model) = &mut pairs[at];
            keys.merge_overlay(usize::from(below(20) == 0));
            let (name, index) = (name(below(60)), Index(round));
            if below(3) == 0 {
                let existed = model.remove(&name).is_some();
                assert_eq!(keys.delete(Key::new(&name)), existed);
            } else {
                let value = Bytes::from(round.to_string().into_bytes());
                let create_revision = model.get(&name).map(|record| record.create_revision);
                let record = Record {
                    value: value.clone(),
                    create_revision: create_revision.unwrap_or(index),
                    mod_revision: index,
                };
                model.insert(name.clone(), record);
                assert_eq!(keys.set(Key::new(&name), value, index), create_revision.is_some());
            }
            assert_eq!(keys.get(&Key::new(&name)), model.get(&name));
            overlay_len_max = overlay_len_max.max(keys.overlay.len());
            if round % 16 == 0 {
                for (keys, model) in &pairs {
                    assert_eq!(keys.len(), model.len());
                    let start = Bound::Excluded(&name[..]);
                    let found = keys.range(start).map(|(key, record)| (key.as_bytes(), record));
                    let expected = model.range::<[u8], _>((start, Bound::Unbounded));
                    assert!(found.eq(expected.map(|(name, record)| (&name[..], record))));
                }
            }
        }
        assert!(overlay_len_max > 10, "{overlay_len_max}");
    }

    #[test]
    fn overlay_is_merged_after_the_clone_is_dropped() {
        let mut keys = Keys::default();
        set(&mut keys, 0..100, 1);
        assert_eq!(keys.overlay.len(), 0);
        let clone = keys.clone();
        set(&mut keys, 0..100, 2);
        assert_eq!(keys.overlay.len(), 100);
        assert!(clone.iter().all(|(_, record)| record.mod_revision == Index(1)));
        drop(clone);
        set(&mut keys, 0..100, 3);
        keys.merge_overlay(100);
        assert_eq!((keys.overlay.len(), keys.table.len()), (0, 100));
        assert!(keys.iter().all(|(_, record)| record.mod_revision == Index(3)));
    }

    #[test]
    fn keys_created_and_deleted_in_the_overlay_leave_no_tombstones() {
        let mut keys = Keys::default();
        set(&mut keys, 0..10, 1);
        let clone = keys.clone();
        for number in 0..1_000 {
            set(&mut keys, number..number + 1, 2);
            assert!(keys.delete(Key::new(&name(number))));
        }
        assert_eq!((keys.len(), keys.overlay.len(), clone.len()), (0, 10, 10));
    }

    #[test]
    fn equality_ignores_the_split_between_table_and_overlay() {
        let (mut one, mut other) = (Keys::default(), Keys::default());
        set(&mut one, 0..20, 1);
        set(&mut other, 0..10, 1);
        let clone = other.clone();
        set(&mut other, 10..20, 1);
        assert!(one == other && one != clone && !other.overlay.is_empty());
        assert!(other.delete(Key::new(&name(3))));
        assert!(one != other);
    }
}
