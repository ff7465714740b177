//! Keys with their records: each is found by its hash, and all are listed in their order.
//!
//! The hashes are for speed alone. A search in an ordered tree of 100,000 keys waits for memory at every
//! level; by its hash a key is found in one place of a small index, and its record in another. Nothing
//! that is seen depends on a hash, so a seed that differs from process to process does no harm, and
//! nobody can choose keys that collide.

use crate::kv::key::Key;
use crate::kv::keys::Record;
use crate::kv::order::Order;
use hashbrown::{DefaultHashBuilder, HashTable};
use std::hash::BuildHasher;

/// How many records lie in one piece of memory. A table grows by a piece, and never moves what it has.
const CHUNK_SLOTS: usize = 256;

/// How many parts the index has. Each grows by itself, in a moment: all of a large index at once would
/// keep clients waiting.
const PARTS: usize = 64;

/// How many keys are looked up together.
pub(crate) const TOGETHER: usize = 16;

/// A map from keys to records.
#[derive(Debug)]
pub(crate) struct Table {
    order: Order,
    /// The slots, by the hashes of their keys.
    index: Box<[HashTable<u32>; PARTS]>,
    hasher: DefaultHashBuilder,
    chunks: Vec<Vec<Slot>>,
    /// Slots that deleted keys left.
    free: Vec<u32>,
}

type Slot = Option<(Key, Record)>;

/// Records in the order of their keys, to become a table at once. To add each by itself would wait for memory at a
/// place of the index that the one before says nothing of.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sorted {
    chunks: Vec<Vec<Slot>>,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            order: Order::default(),
            index: Box::new(std::array::from_fn(|_| HashTable::new())),
            hasher: DefaultHashBuilder::default(),
            chunks: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl Sorted {
    /// Adds the key that comes after all there are; `false` if `key` does not.
    pub(crate) fn push(&mut self, key: &[u8], record: Record) -> bool {
        let last = self.chunks.last().and_then(|chunk| chunk.last()?.as_ref());
        let follows = last.is_none_or(|(last, _)| last.as_bytes() < key);
        if follows {
            add_slot(&mut self.chunks, Some((Key::new(key), record)));
        }
        follows
    }

    pub(crate) fn len(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    /// The table. Fills one part of the index after the other: each fits into the processor's cache.
    pub(crate) fn into_table(self) -> Table {
        let mut table = Table { chunks: self.chunks, ..Table::default() };
        let mut parts: [Vec<(u64, u32)>; PARTS] = std::array::from_fn(|_| Vec::new());
        for (slot, (key, _)) in (0..).zip(table.chunks.iter().flatten().flatten()) {
            let hash = table.hash(key);
            parts[part(hash)].push((hash, slot));
            table.order.push(slot);
        }
        let hash_at = hash_at(&table.hasher, &table.chunks);
        for (index, places) in table.index.iter_mut().zip(parts) {
            index.reserve(places.len(), hash_at);
            for (hash, slot) in places {
                index.insert_unique(hash, slot, hash_at);
            }
        }
        table
    }
}

impl Table {
    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        self.record(self.find(key)?)
    }

    /// Looks where these keys lie, all of them in each step, so that the processor waits for memory once for all
    /// and not once for each. They are found at once afterwards.
    pub(crate) fn look_up<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut hashes = [None; TOGETHER];
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = Some(self.hasher.hash_one(key));
        }
        // The first that may be it: to make sure would be to wait for each in turn.
        let places = hashes.map(|hash| self.index[part(hash?)].find(hash?, |_| true));
        let slots = places.map(Option::<&u32>::copied);
        let records = slots.map(|slot| self.record(slot?));
        let counters = records.map(|record| record.map_or(0, |record| record.value.sharers()));
        std::hint::black_box(counters);
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Record> {
        let slot = self.find(key)? as usize;
        let slot = &mut self.chunks[slot / CHUNK_SLOTS][slot % CHUNK_SLOTS];
        slot.as_mut().map(|(_, record)| record)
    }

    /// Sets the record of a key, whether it is there or not.
    pub(crate) fn insert(&mut self, key: Key, record: Record) {
        match self.get_mut(&key) {
            Some(old) => *old = record,
            None => self.add(key, record),
        }
    }

    /// Adds a key that is not there.
    fn add(&mut self, key: Key, record: Record) {
        let hash = self.hash(&key);
        let content = Some((key, record));
        let slot = match self.free.pop() {
            Some(slot) => {
                self.chunks[slot as usize / CHUNK_SLOTS][slot as usize % CHUNK_SLOTS] = content;
                slot
            }
            None => add_slot(&mut self.chunks, content),
        };
        let chunks = &self.chunks;
        self.index[part(hash)].insert_unique(hash, slot, hash_at(&self.hasher, chunks));
        let added = key_at(chunks, slot);
        self.order.insert(slot, |other| key_at(chunks, other) < added);
    }

    /// Removes a key; returns whether it was there.
    pub(crate) fn remove(&mut self, key: &Key) -> bool {
        let (hash, chunks) = (self.hash(key), &self.chunks);
        let found =
            self.index[part(hash)].find_entry(hash, |slot| key_at(chunks, *slot) == Some(key));
        let Ok(entry) = found else { return false };
        let (slot, _) = entry.remove();
        self.order.remove(|other| key_at(chunks, other) < Some(key));
        self.chunks[slot as usize / CHUNK_SLOTS][slot as usize % CHUNK_SLOTS] = None;
        self.free.push(slot);
        true
    }

    /// Everything from the first key on that does not come before what is looked for, in order.
    pub(crate) fn from<'a>(
        &'a self,
        is_before: impl Fn(&Key) -> bool + 'a,
    ) -> impl Iterator<Item = (&'a Key, &'a Record)> {
        let key = |slot| key_at(&self.chunks, slot);
        let slots = self.order.from(move |slot| key(slot).is_some_and(&is_before));
        slots
            .filter_map(|slot| slot_at(&self.chunks, slot).as_ref())
            .map(|(key, record)| (key, record))
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.from(|_| false).count()
    }

    fn hash(&self, key: &Key) -> u64 {
        self.hasher.hash_one(key.as_bytes())
    }

    /// The slot of a key.
    fn find(&self, key: &Key) -> Option<u32> {
        let hash = self.hash(key);
        self.index[part(hash)].find(hash, |slot| key_at(&self.chunks, *slot) == Some(key)).copied()
    }

    fn record(&self, slot: u32) -> Option<&Record> {
        slot_at(&self.chunks, slot).as_ref().map(|(_, record)| record)
    }
}

/// Adds a slot behind all others, and returns which it is.
fn add_slot(chunks: &mut Vec<Vec<Slot>>, content: Slot) -> u32 {
    if chunks.last().is_none_or(|chunk| chunk.len() == CHUNK_SLOTS) {
        // The first grows with what is in it: many tables are small.
        let slots = if chunks.is_empty() { 0 } else { CHUNK_SLOTS };
        chunks.push(Vec::with_capacity(slots));
    }
    let before = (chunks.len() - 1) * CHUNK_SLOTS;
    let last = chunks.last_mut().expect("one was added if there was none");
    last.push(content);
    u32::try_from(before + last.len() - 1).expect("four billion keys do not fit into memory")
}

fn slot_at(chunks: &[Vec<Slot>], slot: u32) -> &Slot {
    &chunks[slot as usize / CHUNK_SLOTS][slot as usize % CHUNK_SLOTS]
}

/// The key in a slot; none in one that is free.
fn key_at(chunks: &[Vec<Slot>], slot: u32) -> Option<&Key> {
    slot_at(chunks, slot).as_ref().map(|(key, _)| key)
}

/// The hash of the key in a slot, for a part of the index that grows. To keep it would double the index.
fn hash_at(hasher: &DefaultHashBuilder, chunks: &[Vec<Slot>]) -> impl Fn(&u32) -> u64 + Copy {
    |slot| key_at(chunks, *slot).map_or(0, |key| hasher.hash_one(key.as_bytes()))
}

/// The part of the index for a hash, by bits in its middle: the part itself looks at the lowest and the highest.
fn part(hash: u64) -> usize {
    (hash >> 40) as usize % PARTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::Bytes;
    use crate::id::Index;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeMap;
    use std::ops::Bound;

    fn record(number: u32) -> Record {
        let value = Bytes::from(number.to_string());
        Record { value, created: Index(1), modified: Index(u64::from(number)) }
    }

    fn key(number: u32) -> Key {
        // Every other one is too long to lie in its slot.
        let length = if number.is_multiple_of(2) { 4 } else { 30 };
        Key::new(format!("{number:0length$}").as_bytes())
    }

    #[test]
    fn a_table_changes_as_a_map_does_and_uses_slots_again() {
        let mut rng = Pcg32::seed_from_u64(7);
        let (mut table, mut plain) = (Table::default(), BTreeMap::new());
        for round in 0..40_000 {
            // Grows beyond several chunks, and shrinks to nearly nothing.
            let keys = if round / 10_000 % 2 == 0 { 2_000 } else { 20 };
            let (number, deletes) = (rng.next_u32() % 2_000, rng.next_u32() % 2_000 >= keys);
            let key = key(number);
            if deletes {
                assert_eq!(table.remove(&key), plain.remove(&key).is_some());
            } else {
                table.insert(key.clone(), record(round));
                plain.insert(key.clone(), record(round));
            }
            assert_eq!(table.get(&key), plain.get(&key));
            assert_eq!(table.get_mut(&key).map(|record| &*record), plain.get(&key));
            if round % 1_000 == 0 {
                let from = table.from(|other| other.as_bytes() <= key.as_bytes());
                let start = (Bound::Excluded(key.as_bytes()), Bound::Unbounded);
                assert!(from.eq(plain.range::<[u8], _>(start)));
                assert_eq!(table.len(), plain.len());
            }
        }
        assert!(plain.len() < 200, "{} are left", plain.len());
        let slots: usize = table.chunks.iter().map(Vec::len).sum();
        assert!(slots <= 2_000 && table.free.len() + plain.len() == slots, "{slots} slots");
    }

    #[test]
    fn a_table_made_of_sorted_records_is_as_one_they_were_added_to() {
        let (mut sorted, mut table) = (Sorted::default(), Table::default());
        for number in 0..2_000 {
            let key = key(2 * number);
            assert!(sorted.push(key.as_bytes(), record(number)));
            assert!(!sorted.push(key.as_bytes(), record(0)), "it is there");
            table.insert(key, record(number));
        }
        assert_eq!(sorted.len(), 2_000);
        let mut made = sorted.into_table();
        assert!(made.from(|_| false).eq(table.from(|_| false)));
        for number in 0..4_000 {
            assert_eq!(made.get(&key(number)), table.get(&key(number)));
        }
        made.insert(key(1), record(1));
        assert!(made.remove(&key(2)) && !made.remove(&key(3)));
        assert_eq!(made.len(), 2_000);
    }

    #[test]
    fn hashes_spread_over_all_parts_of_the_index() {
        let (mut rng, mut counts) = (Pcg32::seed_from_u64(7), [0; PARTS]);
        (0..100 * PARTS).for_each(|_| counts[part(rng.next_u64())] += 1);
        assert!(counts.iter().all(|count| (50..150).contains(count)), "{counts:?}");
    }

    #[test]
    fn a_slot_is_as_long_as_a_line_of_the_cache() {
        assert_eq!(size_of::<Slot>(), 64);
    }
}
