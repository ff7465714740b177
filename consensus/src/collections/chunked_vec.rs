//! A vector stored in fixed-size chunks, for log-like use: append at the back, drop from the front.
//!
//! No operation copies more than a few chunks' worth of items, however long the vector is. Clones
//! share their chunks (copy-on-write), which makes checkpoints of a simulated cluster cheap.

use std::fmt;
use std::ops::Index;
use std::sync::Arc;

/// The number of items in a full chunk.
const CHUNK_LEN: usize = 64;

/// A vector whose clones share chunks of items.
#[derive(Clone)]
pub struct ChunkedVec<T> {
    /// The sealed chunks. No chunk is empty, and all but the first are full.
    chunks: Vec<Arc<Vec<T>>>,
    /// The total number of items in `chunks`.
    sealed_len: usize,
    /// The items after the sealed chunks, at most [`CHUNK_LEN`]. Not shared, so that `push` needs
    /// no reference count check.
    tail: Vec<T>,
}

impl<T> ChunkedVec<T> {
    /// The number of items.
    pub fn len(&self) -> usize {
        self.sealed_len + self.tail.len()
    }

    /// Whether the vector has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The item at `index`, or `None` if out of bounds.
    pub fn get(&self, index: usize) -> Option<&T> {
        if let Some(index) = index.checked_sub(self.sealed_len) {
            return self.tail.get(index);
        }
        let (chunk, index) = self.locate(index);
        self.chunks[chunk].get(index)
    }

    /// The last item.
    pub fn last(&self) -> Option<&T> {
        self.tail.last().or_else(|| self.chunks.last()?.last())
    }

    /// Iterates over all items.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.iter_from(0)
    }

    /// Iterates over the items from index `first` on.
    pub fn iter_from(
        &self,
        first: usize,
    ) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        (first..self.len()).map(|index| &self[index])
    }

    /// Binary search for the first index at which `is_before` is false, like
    /// [`slice::partition_point`].
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let mut range = 0..self.len();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            range =
                if is_before(&self[middle]) { middle + 1..range.end } else { range.start..middle };
        }
        range.start
    }

    /// Appends an item.
    #[inline]
    pub fn push(&mut self, item: T) {
        if self.tail.len() == CHUNK_LEN {
            self.seal_tail();
        }
        self.tail.push(item);
    }

    #[cold]
    fn seal_tail(&mut self) {
        let full = std::mem::replace(&mut self.tail, Vec::with_capacity(CHUNK_LEN));
        self.chunks.push(Arc::new(full));
        self.sealed_len += CHUNK_LEN;
    }

    /// Maps an index below `sealed_len` to a chunk and an offset within that chunk.
    fn locate(&self, index: usize) -> (usize, usize) {
        let padded_index = index + self.chunks.len() * CHUNK_LEN - self.sealed_len;
        match padded_index / CHUNK_LEN {
            0 => (0, index),
            chunk => (chunk, padded_index % CHUNK_LEN),
        }
    }
}

impl<T: Clone> ChunkedVec<T> {
    /// The item at `index`, mutably. Copies its chunk if a clone shares it.
    pub fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        if let Some(index) = index.checked_sub(self.sealed_len) {
            return self.tail.get_mut(index);
        }
        let (chunk, index) = self.locate(index);
        Arc::make_mut(&mut self.chunks[chunk]).get_mut(index)
    }

    /// Keeps the first `count` items and drops the rest.
    pub fn truncate(&mut self, count: usize) {
        while count < self.sealed_len
            && let Some(last) = self.chunks.pop()
        {
            self.sealed_len -= last.len();
            self.tail = last.to_vec();
        }
        self.tail.truncate(count - self.sealed_len);
    }

    /// Removes and returns the first `count` items. The remaining items are indexed from 0 again.
    ///
    /// # Panics
    ///
    /// If there are fewer than `count` items.
    pub fn take_front(&mut self, count: usize) -> Self {
        let mut taken = Self::default();
        if count >= self.sealed_len {
            std::mem::swap(self, &mut taken);
            self.tail = taken.tail[count - taken.sealed_len..].to_vec();
        } else {
            let (chunk, index) = self.locate(count);
            let kept = self.chunks.split_off(chunk);
            taken.chunks = std::mem::replace(&mut self.chunks, kept);
            (taken.sealed_len, taken.tail) = (count - index, self.chunks[0].to_vec());
            self.chunks[0] = Arc::new(taken.tail[index..].to_vec());
            self.sealed_len -= count;
        }
        taken.truncate(count);
        taken
    }
}

impl<T> Default for ChunkedVec<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), sealed_len: 0, tail: Vec::new() }
    }
}

impl<T> FromIterator<T> for ChunkedVec<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut list = Self::default();
        items.into_iter().for_each(|item| list.push(item));
        list
    }
}

impl<T> Index<usize> for ChunkedVec<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        self.get(index).expect("index out of bounds")
    }
}

/// Compares items, ignoring chunk boundaries.
impl<T: PartialEq> PartialEq for ChunkedVec<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for ChunkedVec<T> {}

impl<T: fmt::Debug> fmt::Debug for ChunkedVec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;

    #[test]
    fn clones_behave_like_independent_vecs() {
        let mut rng = Pcg32::seed_from_u64(1);
        let mut below = |bound: usize| rng.next_u32() as usize % bound;
        let mut pairs: [(ChunkedVec<usize>, Vec<usize>); 2] = Default::default();
        for round in 0..20_000 {
            let (list, model) = &mut pairs[below(2)];
            let index = below(model.len() + 1);
            match below(6) {
                0 => assert_eq!(list.take_front(index), model.drain(..index).collect()),
                1 => {
                    list.truncate(index);
                    model.truncate(index);
                }
                2 => {
                    let change = |item: &mut usize| std::mem::replace(item, round);
                    assert_eq!(list.get_mut(index).map(change), model.get_mut(index).map(change));
                }
                3 => pairs[0] = pairs[1].clone(),
                _ => (round..round + below(3 * CHUNK_LEN)).for_each(|item| {
                    list.push(item);
                    model.push(item);
                }),
            }
            for (list, model) in &pairs {
                assert!(
                    list.iter().eq(model) && list.iter_from(index).eq(model.iter().skip(index))
                );
                assert_eq!((list.last(), list.is_empty()), (model.last(), model.is_empty()));
                assert_eq!(list.get(model.len()), None);
            }
            assert_eq!(pairs[0].0 == pairs[1].0, pairs[0].1 == pairs[1].1);
        }
    }

    #[test]
    fn partition_point_finds_every_index() {
        let list: ChunkedVec<usize> = (0..3 * CHUNK_LEN).collect();
        for index in 0..=list.len() {
            assert_eq!(list.partition_point(|item| *item < index), index);
        }
    }

    #[test]
    fn clones_share_sealed_chunks_and_removed_items_are_freed() {
        let item = Arc::new(());
        let copies = || Arc::strong_count(&item) - 1;
        let mut list: ChunkedVec<_> =
            std::iter::repeat_n(item.clone(), 9 * CHUNK_LEN + 5).collect();
        let clone = list.clone();
        assert_eq!(copies(), list.len() + 5);
        drop((clone, list.take_front(CHUNK_LEN + 7)));
        assert_eq!(copies(), list.len());
    }
}
