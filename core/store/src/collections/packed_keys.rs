//! Lists of the store's keys that lie side by side in one buffer.
//!
//! A key with an allocation of its own costs a cache miss for each comparison, and about 40 bytes
//! on top of its length. Here a search reads a few adjacent cache lines, and a key costs 2 bytes
//! more than its length, or 10 if the list is sorted.

use crate::collections::cow_map::{KeyArray, NODE_CAPACITY};
use crate::collections::key::{Key, KeyRef, SHORT_BYTES_MAX};
use raft_kv_protocol::api::Item;
use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::sync::Arc;

/// A longer key is shared instead of being packed. That bounds what a change to a list has to move,
/// and what a result has to copy.
pub(crate) const PACKED_BYTES_MAX: usize = 96;

const _: () = assert!(*Item::COPIED_KEY_LENGTHS.start() == SHORT_BYTES_MAX + 1);
const _: () = assert!(*Item::COPIED_KEY_LENGTHS.end() == PACKED_BYTES_MAX);

/// Up to [`NODE_CAPACITY`] keys, in any order.
#[derive(Clone, Debug, Default)]
pub(crate) struct PackedKeys {
    /// Where each key ends in `bytes`. A long key takes none of them.
    ends: [u16; NODE_CAPACITY],
    len: u8,
    /// A bit for each key that is long.
    long_mask: u32,
    bytes: Vec<u8>,
    long_keys: Vec<Arc<[u8]>>,
}

impl PackedKeys {
    /// An empty list with room for as many bytes as `other` has.
    pub(crate) fn sized_like(other: &Self) -> Self {
        Self { bytes: Vec::with_capacity(other.bytes.len()), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len.into()
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> KeyRef<'_> {
        if self.long_mask & (1 << at) != 0 {
            return KeyRef::Shared(&self.long_keys[self.long_keys_before(at)]);
        }
        KeyRef::Borrowed(&self.bytes[self.start(at)..self.ends[at].into()])
    }

    #[inline]
    pub(crate) fn push(&mut self, key: KeyRef<'_>) {
        let at = self.len();
        if key.len() > PACKED_BYTES_MAX {
            self.long_mask |= 1 << at;
            self.long_keys.push(key.to_shared());
        } else {
            // Doubling the buffer would waste a third of the memory.
            self.bytes.reserve_exact(key.len());
            self.bytes.extend_from_slice(&key);
        }
        self.ends[at] = self.bytes.len() as u16;
        self.len += 1;
    }

    /// Frees the room that no key takes.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.long_keys.shrink_to_fit();
    }

    fn insert(&mut self, at: usize, key: KeyRef<'_>) {
        let last = self.len();
        let start = self.start(at);
        let long_index = self.long_keys_before(at);
        self.push(key);
        let length = self.ends[last] - self.start(last) as u16;
        if key.len() > PACKED_BYTES_MAX {
            self.long_keys[long_index..].rotate_right(1);
        }
        self.bytes[start..].rotate_right(length.into());
        self.ends.copy_within(at..last, at + 1);
        self.ends[at] = start as u16;
        self.ends[at..=last].iter_mut().for_each(|end| *end += length);

        let earlier_mask = mask_below(at);
        let later_bits = self.long_mask & mask_below(last) & !earlier_mask;
        let own_bit = u32::from(key.len() > PACKED_BYTES_MAX) << at;
        self.long_mask = self.long_mask & earlier_mask | own_bit | later_bits << 1;
    }

    fn remove(&mut self, at: usize) {
        let len = self.len();
        if self.long_mask & (1 << at) != 0 {
            self.long_keys.remove(self.long_keys_before(at));
        }
        let earlier_mask = mask_below(at);
        self.long_mask = self.long_mask & earlier_mask | (self.long_mask >> 1) & !earlier_mask;

        let length = self.bytes.drain(self.start(at)..usize::from(self.ends[at])).len() as u16;
        self.ends.copy_within(at + 1..len, at);
        self.ends[at..len - 1].iter_mut().for_each(|end| *end -= length);
        self.len -= 1;
        if self.bytes.len() < self.bytes.capacity() / 4 * 3 {
            self.shrink_to_fit();
        }
    }

    #[inline]
    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.ends[before].into())
    }

    fn long_keys_before(&self, at: usize) -> usize {
        (self.long_mask & mask_below(at)).count_ones() as usize
    }
}

/// The lowest `count` bits, which must be fewer than 32.
fn mask_below(count: usize) -> u32 {
    (1 << count) - 1
}

/// The keys of one node of the store's index, in ascending order.
///
/// Adjacent keys mostly have a long common prefix, such as `/registry/pods/default/`. The eight
/// bytes after it are repeated as a number, the key's *head*, and a search compares those. It reads
/// a key itself only if its head is the wanted one. Graefe and Larson call this a poor man's
/// normalized key ("B-tree indexes and CPU caches", ICDE 2001).
#[derive(Clone, Debug)]
pub(crate) struct SortedKeys {
    /// The length of a prefix that all keys have.
    prefix_len: u8,
    /// The unused ones are [`u64::MAX`], so that every search takes the same steps.
    heads: [u64; NODE_CAPACITY],
    keys: PackedKeys,
}

impl Default for SortedKeys {
    fn default() -> Self {
        Self { prefix_len: 0, heads: [u64::MAX; NODE_CAPACITY], keys: PackedKeys::default() }
    }
}

impl SortedKeys {
    /// Reads what a search will read first, which brings that into the CPU cache.
    #[inline]
    pub(crate) fn prefetch(&self) {
        let heads = self.heads.as_chunks::<8>().0.iter().fold(0, |all, line| all ^ line[0]);
        std::hint::black_box((heads, self.keys.bytes.first().copied()));
    }

    /// The allocation of the key at `at`, if that is too long to be packed. It may be replaced by
    /// an equal one.
    pub(crate) fn long_key_mut(&mut self, at: usize) -> Option<&mut Arc<[u8]>> {
        let is_long = self.keys.long_mask & (1 << at) != 0;
        let index = self.keys.long_keys_before(at);
        is_long.then(|| &mut self.keys.long_keys[index])
    }

    fn common_prefix_len(&self) -> u8 {
        let Some(last) = self.len().checked_sub(1) else { return 0 };
        let first = self.get(0);
        let last = self.get(last);
        let pairs = first.iter().zip(last.iter()).take(PACKED_BYTES_MAX);
        pairs.take_while(|(one, other)| one == other).count() as u8
    }

    fn compute_heads(&mut self) {
        self.prefix_len = self.common_prefix_len();
        self.heads.fill(u64::MAX);
        for at in 0..self.len() {
            self.heads[at] = head(&self.keys.get(at), self.prefix_len.into());
        }
    }

    /// The number of heads below `wanted`.
    #[inline]
    fn rank(&self, wanted: u64) -> usize {
        let mut rank = 0;
        for step in [NODE_CAPACITY / 2, NODE_CAPACITY / 4, NODE_CAPACITY / 8, 2, 1, 1] {
            rank += select_unpredictable(self.heads[rank + step - 1] < wanted, step, 0);
        }
        rank
    }

    /// Like [`KeyArray::search`], but takes for granted that `key` has the common prefix, as nearly
    /// every key does that is led to this node. That is good enough for a prefetch.
    #[inline]
    pub(crate) fn guess(&self, key: &[u8]) -> Result<usize, usize> {
        if key.len() < self.prefix_len.into() { Err(0) } else { self.search_after_prefix(key) }
    }

    #[inline(always)]
    fn search_after_prefix(&self, key: &[u8]) -> Result<usize, usize> {
        let start = usize::from(self.prefix_len);
        let wanted = head(key, start);
        let low = self.rank(wanted);
        if low >= self.len() || self.heads[low] != wanted {
            return Err(low);
        }
        // The prefix and the head are all that a short key has.
        if key.len() <= start + size_of::<u64>() && self.get(low).len() == key.len() {
            return Ok(low);
        }
        self.search_among_equal(low, key)
    }

    /// Searches among the keys from `low` on whose heads equal that of `key`.
    #[inline(never)]
    fn search_among_equal(&self, mut low: usize, key: &[u8]) -> Result<usize, usize> {
        let equal = self.heads[low..self.len()].iter().take_while(|head| **head == self.heads[low]);
        let (mut high, start) = (low + equal.count(), usize::from(self.prefix_len));
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle)[start..].cmp(&key[start..]) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }
}

const _: () = assert!(NODE_CAPACITY == 32, "`rank` has the steps for this size");

/// The eight bytes of `key` from `start` on as a number, padded with zeros. If two heads differ,
/// their suffixes have the same order.
#[inline]
fn head(key: &[u8], start: usize) -> u64 {
    let suffix = &key[start..];
    if let Some(bytes) = suffix.first_chunk() {
        return u64::from_be_bytes(*bytes);
    }
    let number = match key.last_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => key.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
    };
    number.unbounded_shl(64 - 8 * suffix.len() as u32)
}

/// Like [`slice::starts_with`]. Most prefixes take a word or two, which need no call of `memcmp`.
#[inline]
fn starts_with(key: &[u8], prefix: &[u8]) -> bool {
    let Some(start) = key.get(..prefix.len()) else { return false };
    match prefix.len() {
        8..=16 => {
            start.first_chunk::<8>() == prefix.first_chunk()
                && start.last_chunk::<8>() == prefix.last_chunk()
        }
        _ => start == prefix,
    }
}

impl KeyArray<Key> for SortedKeys {
    type Query = [u8];
    type Ref<'a> = KeyRef<'a>;

    #[inline]
    fn len(&self) -> usize {
        self.keys.len()
    }

    #[inline]
    fn get(&self, at: usize) -> KeyRef<'_> {
        self.keys.get(at)
    }

    fn owned(&self, at: usize) -> Key {
        self.get(at).to_key()
    }

    #[inline]
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (len, start) = (self.len(), usize::from(self.prefix_len));
        if len == 0 {
            return Err(0);
        }
        let prefix = &self.get(0).as_bytes()[..start];
        if !starts_with(key, prefix) {
            return Err(if key < prefix { 0 } else { len });
        }
        self.search_after_prefix(key)
    }

    fn insert(&mut self, at: usize, key: &[u8]) {
        let last = self.len();
        self.keys.insert(at, KeyRef::Borrowed(key));
        // Only a new first or last key can shorten the prefix.
        if last == 0 || ((at == 0 || at == last) && self.common_prefix_len() < self.prefix_len) {
            return self.compute_heads();
        }
        self.heads.copy_within(at..last, at + 1);
        self.heads[at] = head(key, self.prefix_len.into());
    }

    fn remove(&mut self, at: usize) {
        self.heads.copy_within(at + 1..self.keys.len(), at);
        self.keys.remove(at);
        self.heads[self.keys.len()] = u64::MAX;
    }

    fn edit<R>(&mut self, edit: impl FnOnce(&mut Vec<Key>) -> R) -> R {
        let mut keys = Vec::from_iter((0..self.len()).map(|at| self.owned(at)));
        let result = edit(&mut keys);
        self.keys = PackedKeys::sized_like(&self.keys);
        keys.iter().for_each(|key| self.keys.push(key.into()));
        self.keys.shrink_to_fit();
        self.compute_heads();
        result
    }
}
