//! A list that grows at its end and is forgotten from its beginning, as a log is.
//!
//! However long it gets, no change copies more items than a piece holds. Clones share what they have in common, so
//! that a simulated cluster can be kept at many moments.

use std::fmt;
use std::ops::Index;
use std::sync::Arc;

/// How many items a piece holds.
const PIECE: usize = 64;

/// A list of items, in pieces which clones share.
#[derive(Clone)]
pub struct ChunkedVec<T> {
    /// None is empty, and every one but the first is full.
    pieces: Vec<Arc<Vec<T>>>,
    /// How many items those hold.
    in_pieces: usize,
    /// The items after them, a piece's worth at most. They are not shared: to add one touches no counter.
    newest: Vec<T>,
}

impl<T> ChunkedVec<T> {
    /// How many items there are.
    pub fn len(&self) -> usize {
        self.in_pieces + self.newest.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The item in this place, from 0.
    pub fn get(&self, place: usize) -> Option<&T> {
        if let Some(place) = place.checked_sub(self.in_pieces) {
            return self.newest.get(place);
        }
        let (piece, place) = self.find(place);
        self.pieces[piece].get(place)
    }

    /// The last item.
    pub fn last(&self) -> Option<&T> {
        self.newest.last().or_else(|| self.pieces.last()?.last())
    }

    /// All items, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.since(0)
    }

    /// The items from a place on.
    pub fn since(&self, first: usize) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        (first..self.len()).map(|place| &self[place])
    }

    /// Of how many items `is_before` holds, if those come first.
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let mut open = 0..self.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            open = if is_before(&self[middle]) { middle + 1..open.end } else { open.start..middle };
        }
        open.start
    }

    /// One more item.
    #[inline]
    pub fn push(&mut self, item: T) {
        if self.newest.len() == PIECE {
            self.close_piece();
        }
        self.newest.push(item);
    }

    #[cold]
    fn close_piece(&mut self) {
        let full = std::mem::replace(&mut self.newest, Vec::with_capacity(PIECE));
        self.pieces.push(Arc::new(full));
        self.in_pieces += PIECE;
    }

    /// In which piece a place below `in_pieces` is, and where in it.
    fn find(&self, place: usize) -> (usize, usize) {
        let if_all_were_full = place + self.pieces.len() * PIECE - self.in_pieces;
        match if_all_were_full / PIECE {
            0 => (0, place),
            piece => (piece, if_all_were_full % PIECE),
        }
    }
}

impl<T: Clone> ChunkedVec<T> {
    /// The item in this place, to be changed.
    pub fn get_mut(&mut self, place: usize) -> Option<&mut T> {
        if let Some(place) = place.checked_sub(self.in_pieces) {
            return self.newest.get_mut(place);
        }
        let (piece, place) = self.find(place);
        Arc::make_mut(&mut self.pieces[piece]).get_mut(place)
    }

    /// Keeps the first `count` items, if there are more.
    pub fn truncate(&mut self, count: usize) {
        while count < self.in_pieces
            && let Some(last) = self.pieces.pop()
        {
            self.in_pieces -= last.len();
            self.newest = last.to_vec();
        }
        self.newest.truncate(count - self.in_pieces);
    }

    /// Takes the first `count` items out; the places of the others begin at 0 again. Panics if there are fewer.
    pub fn take_first(&mut self, count: usize) -> Self {
        let mut taken = Self::default();
        if count >= self.in_pieces {
            std::mem::swap(self, &mut taken);
            self.newest = taken.newest[count - taken.in_pieces..].to_vec();
        } else {
            let (piece, place) = self.find(count);
            let kept = self.pieces.split_off(piece);
            taken.pieces = std::mem::replace(&mut self.pieces, kept);
            (taken.in_pieces, taken.newest) = (count - place, self.pieces[0].to_vec());
            self.pieces[0] = Arc::new(taken.newest[place..].to_vec());
            self.in_pieces -= count;
        }
        taken.truncate(count);
        taken
    }
}

impl<T> Default for ChunkedVec<T> {
    fn default() -> Self {
        Self { pieces: Vec::new(), in_pieces: 0, newest: Vec::new() }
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

    fn index(&self, place: usize) -> &T {
        self.get(place).expect("the place is in the list")
    }
}

/// By the items, wherever the pieces end.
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
    fn each_of_two_clones_changes_as_a_list_of_its_own_does() {
        let mut rng = Pcg32::seed_from_u64(1);
        let mut below = |bound: usize| rng.next_u32() as usize % bound;
        let mut pairs: [(ChunkedVec<usize>, Vec<usize>); 2] = Default::default();
        for round in 0..20_000 {
            let (list, plain) = &mut pairs[below(2)];
            let place = below(plain.len() + 1);
            match below(6) {
                0 => assert_eq!(list.take_first(place), plain.drain(..place).collect()),
                1 => {
                    list.truncate(place);
                    plain.truncate(place);
                }
                2 => {
                    let change = |item: &mut usize| std::mem::replace(item, round);
                    assert_eq!(list.get_mut(place).map(change), plain.get_mut(place).map(change));
                }
                3 => pairs[0] = pairs[1].clone(),
                _ => (round..round + below(3 * PIECE)).for_each(|item| {
                    list.push(item);
                    plain.push(item);
                }),
            }
            for (list, plain) in &pairs {
                assert!(list.iter().eq(plain) && list.since(place).eq(plain.iter().skip(place)));
                assert_eq!((list.last(), list.is_empty()), (plain.last(), plain.is_empty()));
                assert_eq!(list.get(plain.len()), None);
            }
            assert_eq!(pairs[0].0 == pairs[1].0, pairs[0].1 == pairs[1].1);
        }
    }

    #[test]
    fn a_search_finds_every_place() {
        let list: ChunkedVec<usize> = (0..3 * PIECE).collect();
        for place in 0..=list.len() {
            assert_eq!(list.partition_point(|item| *item < place), place);
        }
    }

    #[test]
    fn a_clone_shares_all_but_the_newest_and_what_is_taken_out_is_not_kept() {
        let item = Arc::new(());
        let copies = || Arc::strong_count(&item) - 1;
        let mut list: ChunkedVec<_> = std::iter::repeat_n(item.clone(), 9 * PIECE + 5).collect();
        let clone = list.clone();
        assert_eq!(copies(), list.len() + 5);
        drop((clone, list.take_first(PIECE + 7)));
        assert_eq!(copies(), list.len());
    }
}
