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
