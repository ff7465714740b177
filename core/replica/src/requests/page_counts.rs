//! Saves the pages of a list from counting the rest of their range again.
//!
//! etcd's API returns with each page the number of keys from its start to the end of the range. At
//! an earlier revision, that count takes a step for each key that has been created or deleted
//! since. But the previous page has already told it, and what a revision has never changes.

use raft_kv_protocol::api::{KeyRange, Range, RangeResult, RevisionBounds, SortBy};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use std::collections::VecDeque;

/// How many lists in progress are remembered.
const LISTS_MAX: usize = 64;

/// A list is not remembered if the bounds of its next page are longer than this many bytes.
const BOUNDS_BYTES_MAX: usize = 4 << 10;

/// The rest of each list in progress, the oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remainders(VecDeque<Remainder>);

/// At `revision`, there are `count` keys from `start` up to but excluding `end`.
#[derive(Clone, Debug)]
struct Remainder {
    revision: Revision,
    start: Vec<u8>,
    end: Option<Bytes>,
    count: u64,
}

impl Remainders {
    /// The count of `range`, if that is the next page of a list.
    pub(crate) fn take(&mut self, range: &Range) -> Option<u64> {
        let revision = range.revision.filter(|_| is_counted_page(range))?;
        let (start, end) = (range.keys.start(), range.keys.end());
        let is_next =
            |it: &Remainder| it.revision == revision && it.start == start[..] && it.end == end;
        self.0.remove(self.0.iter().position(is_next)?).map(|remainder| remainder.count)
    }

    /// Remembers what follows `page`, which is the result of `range`.
    pub(crate) fn remember(&mut self, range: &Range, page: &RangeResult) {
        let Some(last) = page.items.last().filter(|_| page.more && is_counted_page(range)) else {
            return;
        };
        if last.key.len() + range.keys.size() > BOUNDS_BYTES_MAX {
            return;
        }
        if self.0.len() == LISTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Remainder {
            revision: range.revision.unwrap_or(page.revision),
            start: [&last.key[..], &[0]].concat(),
            // A copy does not keep the buffer of the request alive.
            end: range.keys.end().map(|end| Bytes::copy_from_slice(&end)),
            count: page.count - page.items.len() as u64,
        });
    }
}

/// Whether `range` returns the first of its keys without a gap, and counts all of them.
fn is_counted_page(range: &Range) -> bool {
    let unbounded = RevisionBounds::default();
    !matches!(range.keys, KeyRange::Key(_))
        && (range.sort_by, range.descending) == (SortBy::Key, false)
        && (range.mod_revision, range.create_revision) == (unbounded, unbounded)
        && !range.count_only
        && !range.skip_count
}
