//! Remembers where a prefetch has found the keys that are about to be written.

use crate::collections::cow_map::Place;

/// The most keys of one prefetch.
pub(crate) const PREFETCH_LEN: usize = 16;

/// The places of the keys in the index, in the order of their writes. No result depends on them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hints {
    tags: [u64; PREFETCH_LEN],
    places: [Place; PREFETCH_LEN],
    /// The hints that have not been passed.
    next: usize,
    end: usize,
}

/// A number that mostly differs between the keys of one prefetch.
#[inline]
fn tag_of(key: &[u8]) -> u64 {
    let short = || key.iter().fold(0, |tag, byte| tag << 8 | u64::from(*byte));
    key.last_chunk().map_or_else(short, |bytes| u64::from_le_bytes(*bytes))
}

impl Hints {
    #[inline]
    pub(super) fn set(&mut self, keys: &[&[u8]], places: [Place; PREFETCH_LEN]) {
        self.tags.iter_mut().zip(keys).for_each(|(tag, key)| *tag = tag_of(key));
        (self.places, self.next, self.end) = (places, 0, keys.len());
    }

    /// The probable place of `key`. Passes the hints before it, whose writes have not happened.
    #[inline]
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Place> {
        let tag = tag_of(key);
        let at = (self.next..self.end).find(|at| self.tags[*at] == tag)?;
        self.next = at + 1;
        Some(self.places[at])
    }
}
