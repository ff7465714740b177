//! Serves the applied log to an archiver, page by page.
//!
//! A page tells the revision after its last entry, which the log does not record. So the node notes
//! a [`Point`] for each page's worth of entries that it applies, and pages end at those points.
//! It keeps nothing for a reader, which can therefore continue at any node.

use crate::archive::{Lineage, LogPage, Point, Segment, without_token_key};
use crate::error::Error;
use crate::id::Index;
use crate::raft::LogSize;
use crate::replica::jobs::Built;
use crate::replica::state::State;
use crate::request::Reply;
use crate::store::auth::Caller;
use crate::store::{Budget, ReadError};
use std::collections::VecDeque;

/// Sharing this many entries with a page is one unit of work.
const ENTRIES_PER_UNIT: usize = 4;

/// Where the pages of the log in memory end.
#[derive(Clone, Debug, Default)]
pub(super) struct PageEnds {
    points: VecDeque<Point>,
    /// The entries that were applied after the last point.
    since_last: LogSize,
}

impl PageEnds {
    /// Takes note of an applied entry of this size.
    pub(super) fn on_applied(&mut self, state: &State, entry: LogSize) {
        let (size, limits) = (self.since_last + entry, &state.config.limits);
        self.since_last = size;
        if size.entries >= limits.list_keys_max as u64 || size.bytes >= limits.list_bytes_max {
            let (head, base) = (head(state), state.raft.log().base().index);
            let Self { points, since_last } = self;
            points.drain(..points.partition_point(|point| point.index <= base));
            points.push_back(head);
            *since_last = LogSize::default();
        }
    }

    /// Builds the reply to a read of the entries `after` an index. `hash` is the last one that a
    /// quorum has confirmed.
    pub(super) fn read(
        &self,
        state: &State,
        caller: &Caller,
        after: Option<Index>,
        hash: Option<(Index, u32)>,
        budget: &mut Budget,
    ) -> Result<Built, ReadError> {
        state.store.auth().require_root(caller).map_err(Error::from)?;
        if state.raft.inspect().is_loading() {
            return Err(Error::Incomplete.into());
        }
        let (log, head, points) = (state.raft.log(), head(state), &self.points);
        let after = after.unwrap_or(head.index);
        let segment = (log.base().index..=head.index).contains(&after).then(|| {
            let end = points.get(points.partition_point(|point| point.index <= after));
            let end = end.copied().unwrap_or(head);
            let entries = log.slice(after.next(), (end.index.0 - after.0) as usize, usize::MAX);
            Segment { entries: entries.into_iter().map(without_token_key).collect(), end }
        });
        let items = segment.as_ref().map_or(0, |segment| segment.entries.len());
        // A page is bounded, and no job could read the log, so it may exceed the budget.
        let _ = budget.spend(1 + items / ENTRIES_PER_UNIT);
        let previous = log.entry(after).filter(|_| after < head.index);
        let previous_mark = previous.map(|entry| Point::mark(entry.term, entry.time));
        let reply = Reply::Log(Box::new(LogPage {
            lineage: Lineage::of(state.raft.configuration(), &state.store),
            head,
            segment,
            previous_mark: previous_mark.or((after == head.index).then_some(head.mark)),
            hash,
        }));
        let bytes = reply.size().memory();
        Error::check_size(state.config.limits.reply_bytes_max, bytes)?;
        Ok(Built { reply: Some(reply), bytes, items })
    }
}

/// The point after the last applied entry.
fn head(state: &State) -> Point {
    let mark = Point::mark(state.applied.term, state.applied_time());
    Point::new(state.applied.index, mark, &state.store)
}
