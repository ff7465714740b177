//! The table of records, with a hash index for lookups and an ordered index for lists.
//!
//! The hash index exists for speed: a tree of 100,000 keys has a cache miss at every level, while a
//! hash lookup has about two. No visible result depends on hash order, so the hash seed can be
//! random per process, which prevents clients from choosing colliding keys.

use crate::bytes::Bytes;
use crate::id::Index;
use crate::kv::key::Key;
use crate::kv::order::Order;
use hashbrown::{DefaultHashBuilder, HashTable};
use std::hash::BuildHasher;

/// Slots per chunk. The table grows a chunk at a time, so growing does not move all records.
const CHUNK_SLOTS: usize = 256;

/// The number of hash index shards. Each is resized separately, which keeps pauses short.
const SHARDS: usize = 64;

/// How many keys are prefetched together.
pub(crate) const PREFETCH_BATCH: usize = 16;

/// A key's value and revisions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Record {
    pub(crate) value: Bytes,
    /// The revision that created the key.
    pub(crate) create_revision: Index,
    /// The revision that last modified the key.
    pub(crate) mod_revision: Index,
}

/// A map from keys to records.
#[derive(Debug)]
pub(crate) struct Table {
    order: Order,
    /// Slot numbers by key hash.
    index: Box<[HashTable<u32>; SHARDS]>,
    hasher: DefaultHashBuilder,
    chunks: Vec<Vec<Slot>>,
    /// Slots freed by deletes.
    free: Vec<u32>,
}

type Slot = Option<(Key, Record)>;

/// Records in key order, for bulk-loading a table. Inserting them one by one would incur a cache
/// miss in the hash index for each.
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
    /// Appends a record. Returns `false` if `key` is not above all previous keys.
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

    /// Builds the table. Fills one index shard at a time, because a shard fits the CPU cache.
    pub(crate) fn into_table(self) -> Table {
        let mut table = Table { chunks: self.chunks, ..Table::default() };
        let mut shards: [Vec<(u64, u32)>; SHARDS] = std::array::from_fn(|_| Vec::new());
        for (slot, (key, _)) in (0..).zip(table.chunks.iter().flatten().flatten()) {
            let hash = table.hash(key);
            shards[shard(hash)].push((hash, slot));
            table.order.push(slot);
        }
        let hash_at = hash_at(&table.hasher, &table.chunks);
        for (index, slots) in table.index.iter_mut().zip(shards) {
            index.reserve(slots.len(), hash_at);
            for (hash, slot) in slots {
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

    /// Loads these keys' records into the CPU cache. Each step runs for all keys before the next,
    /// so that their cache misses overlap.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut hashes = [None; PREFETCH_BATCH];
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = Some(self.hasher.hash_one(key));
        }
        // Take the first candidate: comparing keys would serialize the cache misses.
        let slots = hashes.map(|hash| self.index[shard(hash?)].find(hash?, |_| true));
        let slots = slots.map(Option::<&u32>::copied);
        let records = slots.map(|slot| self.record(slot?));
        let counters = records.map(|record| record.map_or(0, |record| record.value.ref_count()));
        std::hint::black_box(counters);
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Record> {
        let slot = self.find(key)? as usize;
        let slot = &mut self.chunks[slot / CHUNK_SLOTS][slot % CHUNK_SLOTS];
        slot.as_mut().map(|(_, record)| record)
    }

    /// Inserts or replaces a record.
    pub(crate) fn insert(&mut self, key: Key, record: Record) {
        match self.get_mut(&key) {
            Some(old) => *old = record,
            None => self.add(key, record),
        }
    }

    /// Inserts a key that is known to be absent.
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
        self.index[shard(hash)].insert_unique(hash, slot, hash_at(&self.hasher, chunks));
        let added = key_at(chunks, slot);
        self.order.insert(slot, |other| key_at(chunks, other) < added);
    }

    /// Removes a key and returns whether it existed.
    pub(crate) fn remove(&mut self, key: &Key) -> bool {
        let (hash, chunks) = (self.hash(key), &self.chunks);
        let found =
            self.index[shard(hash)].find_entry(hash, |slot| key_at(chunks, *slot) == Some(key));
        let Ok(entry) = found else { return false };
        let (slot, _) = entry.remove();
        self.order.remove(|other| key_at(chunks, other) < Some(key));
        self.chunks[slot as usize / CHUNK_SLOTS][slot as usize % CHUNK_SLOTS] = None;
        self.free.push(slot);
        true
    }

    /// Iterates in order, starting at the first key for which `is_before` is false.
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
        self.index[shard(hash)].find(hash, |slot| key_at(&self.chunks, *slot) == Some(key)).copied()
    }

    fn record(&self, slot: u32) -> Option<&Record> {
        slot_at(&self.chunks, slot).as_ref().map(|(_, record)| record)
    }
}

/// Appends a slot and returns its number.
fn add_slot(chunks: &mut Vec<Vec<Slot>>, content: Slot) -> u32 {
    if chunks.last().is_none_or(|chunk| chunk.len() == CHUNK_SLOTS) {
        // The first chunk grows on demand, because many tables are small.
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

/// The key in a slot, or `None` if the slot is free.
fn key_at(chunks: &[Vec<Slot>], slot: u32) -> Option<&Key> {
    slot_at(chunks, slot).as_ref().map(|(key, _)| key)
}

/// Recomputes a slot's hash when a shard is resized. Storing hashes would double the index.
fn hash_at(hasher: &DefaultHashBuilder, chunks: &[Vec<Slot>]) -> impl Fn(&u32) -> u64 + Copy {
    |slot| key_at(chunks, *slot).map_or(0, |key| hasher.hash_one(key.as_bytes()))
}

/// The shard for a hash. Uses middle bits, because hashbrown uses the lowest and the highest.
fn shard(hash: u64) -> usize {
    (hash >> 40) as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::BTreeMap;
    use std::ops::Bound;

    fn record(number: u32) -> Record {
        let value = Bytes::from(number.to_string());
        Record { value, create_revision: Index(1), mod_revision: Index(u64::from(number)) }
    }

    fn key(number: u32) -> Key {
        // Odd numbers give keys too long to be stored inline.
        let length = if number.is_multiple_of(2) { 4 } else { 30 };
        Key::new(format!("{number:0length$}").as_bytes())
    }

    #[test]
    fn table_behaves_like_a_map_and_reuses_slots() {
        let mut rng = Pcg32::seed_from_u64(7);
        let (mut table, mut model) = (Table::default(), BTreeMap::new());
        for round in 0..40_000 {
            // Grows beyond several chunks, and shrinks to nearly nothing.
            let keys = if round / 10_000 % 2 == 0 { 2_000 } else { 20 };
            let (number, deletes) = (rng.next_u32() % 2_000, rng.next_u32() % 2_000 >= keys);
            let key = key(number);
            if deletes {
                assert_eq!(table.remove(&key), model.remove(&key).is_some());
            } else {
                table.insert(key.clone(), record(round));
                model.insert(key.clone(), record(round));
            }
            assert_eq!(table.get(&key), model.get(&key));
            assert_eq!(table.get_mut(&key).map(|record| &*record), model.get(&key));
            if round % 1_000 == 0 {
                let from = table.from(|other| other.as_bytes() <= key.as_bytes());
                let start = (Bound::Excluded(key.as_bytes()), Bound::Unbounded);
                assert!(from.eq(model.range::<[u8], _>(start)));
                assert_eq!(table.len(), model.len());
            }
        }
        assert!(model.len() < 200, "{} are left", model.len());
        let slots: usize = table.chunks.iter().map(Vec::len).sum();
        assert!(slots <= 2_000 && table.free.len() + model.len() == slots, "{slots} slots");
    }

    #[test]
    fn bulk_loaded_table_equals_one_built_by_inserts() {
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
    fn hashes_spread_over_all_shards() {
        let (mut rng, mut counts) = (Pcg32::seed_from_u64(7), [0; SHARDS]);
        (0..100 * SHARDS).for_each(|_| counts[shard(rng.next_u64())] += 1);
        assert!(counts.iter().all(|count| (50..150).contains(count)), "{counts:?}");
    }

    #[test]
    fn slot_is_one_cache_line() {
        assert_eq!(size_of::<Slot>(), 64);
    }
}
