//! One sort for all the lists that are short or rarely sorted.
//!
//! The standard library compiles about 4 KB of code for each call of `sort_by_key`, and a browser
//! has to download all of it.

use std::cmp::Ordering;

/// Adds that sort to slices.
pub trait Order<T> {
    /// Has the result of [`slice::sort_by_key`], with less code and more time.
    fn order_by<K: Ord>(&mut self, key: impl Fn(&T) -> K);

    /// The same for [`slice::sort`].
    fn order(&mut self)
    where
        T: Ord;
}

impl<T> Order<T> for [T] {
    fn order_by<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        for (a, b) in swaps(self.len(), &|a, b| key(&self[a]).cmp(&key(&self[b]))) {
            self.swap(a, b);
        }
    }

    fn order(&mut self)
    where
        T: Ord,
    {
        for (a, b) in swaps(self.len(), &|a, b| self[a].cmp(&self[b])) {
            self.swap(a, b);
        }
    }
}

/// The swaps that sort `length` elements stably.
#[inline(never)]
fn swaps(length: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources = Vec::from_iter(0..length);
    sources.sort_by(|a, b| compare(*a, *b));
    let mut swaps = Vec::new();
    // Follows each cycle of the permutation once.
    for start in 0..length {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut sources[place], place);
            if source == start {
                break;
            }
            swaps.push((place, source));
            place = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_stable_sort_on_every_short_list() {
        for number in 0..5_u32.pow(6) {
            let digits = (0..6).map(|place| (number / 5_u32.pow(place) % 5, place));
            let [mut ours, mut expected] = [digits.clone(), digits].map(Vec::from_iter);
            ours.order_by(|(digit, _)| *digit);
            expected.sort_by_key(|(digit, _)| *digit);
            assert_eq!(ours, expected);
        }
    }
}
