//! Reads a large range in pages, all at one revision.

use crate::api::{Range, RangeResult, SortBy};
use crate::config::Limits;
use crate::id::Revision;

/// Splits a [`Range`] into reads of bounded size, whose items add up to its result.
#[derive(Clone, Debug)]
pub struct Pages {
    /// What remains to be read.
    rest: Option<Range>,
    /// The store's revision and the count of the whole range, from the first page.
    first: Option<(Revision, u64)>,
    keys_max: u64,
    /// The number of items so far, if the range counts only those.
    returned: Option<u64>,
}

impl Pages {
    /// Reads `range` in pages of the size in `limits`.
    /// Returns `None` unless the range is in ascending key order.
    pub fn new(range: Range, limits: &Limits) -> Option<Self> {
        let Range { limit, bytes_max, .. } = Range::page(range.keys.clone(), u64::MAX, limits);
        let is_key_order = range.sort_by == SortBy::Key && !range.descending;
        is_key_order.then_some(Self {
            returned: range.skip_count.then_some(0),
            rest: Some(Range { bytes_max, ..range }),
            first: None,
            keys_max: limit?,
        })
    }

    /// The next read, or `None` after the last page. A failed read may be repeated.
    pub fn next_read(&self) -> Option<Range> {
        let rest = self.rest.clone().filter(|rest| rest.limit != Some(0))?;
        Some(Range { limit: Some(self.keys_max.min(rest.limit.unwrap_or(u64::MAX))), ..rest })
    }

    /// Handles the result of that read. Returns it with the revision and the count of the whole
    /// range. In the last page, `more` is that of the whole range too.
    pub fn on_page(&mut self, page: RangeResult) -> RangeResult {
        let (revision, count) = *self.first.get_or_insert((page.revision, page.count));
        let last = page.items.last().filter(|_| page.more);
        self.rest = self.rest.take().zip(last).map(|(read, last)| Range {
            keys: read.keys.after(&last.key),
            revision: read.revision.or(Some(revision)),
            limit: read.limit.map(|limit| limit.saturating_sub(page.items.len() as u64)),
            skip_count: true,
            ..read
        });
        self.returned = self.returned.map(|count| count + page.count);
        RangeResult { revision, count: self.returned.unwrap_or(count), ..page }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Command, Condition, KeyRange, Write};
    use crate::id::Index;
    use crate::store::{Store, WorkBudget};

    fn put(store: &mut Store, key: u64) {
        let write = Write::set(key.to_string().into(), "value".into(), Condition::Any);
        store.apply(Index(1), Default::default(), &Command::new(None, write)).1.unwrap();
    }

    #[test]
    fn pages_add_up_to_the_range_as_of_the_first() {
        let read = |store: &Store, range: &Range| {
            WorkBudget::unlimited(|it| store.read_range(range, it)).unwrap()
        };
        for limit in (1..12).map(Some).chain([None]) {
            for revision in [None, Some(Revision(7))] {
                let mut store = Store::default();
                (0..9).for_each(|key| put(&mut store, key));
                let range = Range { limit, revision, ..Range::new(KeyRange::From("0".into())) };
                let expected = read(&store, &range);
                let (mut pages, mut results) = (
                    Pages::new(range, &Limits { list_keys_max: 3, ..Limits::default() }).unwrap(),
                    Vec::new(),
                );
                while let Some(range) = pages.next_read() {
                    assert_eq!(range.skip_count, !results.is_empty(), "only the first page counts");
                    results.push(pages.on_page(read(&store, &range)));
                    put(&mut store, 7 + results.len() as u64);
                }
                assert_eq!(results.len(), expected.items.len().div_ceil(3));
                let items = results.iter().flat_map(|page| page.items.clone()).collect();
                assert_eq!(RangeResult { items, ..results.pop().unwrap() }, expected);
            }
        }
    }
}
