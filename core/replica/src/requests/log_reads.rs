//! Serves the applied log to an archiver, page by page.
//!
//! A page tells the revision after its last entry, which the log does not record. So the node notes
//! a [`Point`] for each page's worth of entries that it applies, and pages end at those points.
//! It keeps nothing for a reader, which can therefore continue at any node.
//!
//! The driver reads the entries that have left memory from the disk, for one page at a time. A node
//! has no points from before its start, so all entries up to then must fit into one large page.

use crate::jobs::Built;
use crate::requests::admission::OVERLOADED;
use crate::state::State;
use crate::storage::fetches::{Fetch, LogRead};
use raft_kv_consensus::{Entry, LogSize};
use raft_kv_log::archive::{self, without_token_key};
use raft_kv_log::wal::LogRange;
use raft_kv_protocol::api::{Caller, LogPage, Point, Segment};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Ticket};
use raft_kv_protocol::request::Reply;
use raft_kv_store::{ReadError, WorkBudget};
use std::collections::VecDeque;

/// Sharing this many entries with a page is one unit of work.
const ENTRIES_PER_UNIT: usize = 4;

/// The most entries and bytes that are read from the disk for one page. A small node reads less.
const FETCH_ENTRIES_MAX: u64 = 100_000;
const FETCH_BYTES_MAX: usize = 64 << 20;

/// Where the pages of the log end, and the page that comes from the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageEnds {
    points: VecDeque<Point>,
    /// The entries that were applied after the last point.
    since_last: LogSize,
    /// The request that waits for the disk.
    fetching: Option<PageReader>,
    /// The entries for a request that has not been answered yet.
    fetched: Option<DiskPage>,
}

/// A request for the page `after` an entry.
#[derive(Clone, Debug)]
pub(crate) struct PageReader {
    pub(crate) ticket: Ticket,
    pub(crate) caller: Caller,
    pub(crate) after: Index,
}

#[derive(Clone, Debug)]
struct DiskPage {
    ticket: Ticket,
    after: Index,
    /// The mark of the entry at `after`, if that was read too.
    previous_mark: Option<u32>,
    /// The part of the page that had left memory, or `None` if the disk does not have all of it.
    entries: Option<Vec<Entry>>,
}

/// Whether `caller` may read the page `after` an entry, and that begins on the disk.
pub(crate) fn is_on_disk(state: &State, caller: &Caller, after: Index) -> bool {
    let log = state.raft.log();
    (start(state)..log.base().index).contains(&after)
        && !state.raft.inspect().is_loading()
        && state.store.auth().require_root(caller).is_ok()
}

impl PageEnds {
    /// Takes note of an applied entry of this size.
    pub(crate) fn on_applied(&mut self, state: &State, entry: LogSize) {
        let size = self.since_last + entry;
        let limits = &state.config.limits;
        self.since_last = size;
        if size.entries >= limits.list_keys_max as u64 || size.bytes >= limits.list_bytes_max {
            self.end_page(state);
        }
    }

    /// Ends a page at the last applied entry.
    pub(crate) fn end_page(&mut self, state: &State) {
        let (Self { points, since_last, .. }, start) = (self, state.raft.log().start().index);
        points.drain(..points.partition_point(|point| point.index <= start));
        points.push_back(head(state));
        *since_last = LogSize::default();
    }

    /// The end of the page `after` an entry.
    fn end(&self, state: &State, after: Index) -> Point {
        let end = self.points.get(self.points.partition_point(|point| point.index <= after));
        end.copied().unwrap_or_else(|| head(state))
    }

    /// Asks for the part of a page that [is on disk](is_on_disk). Returns `None` if the reader must
    /// try again, because another page is in the way or the entries are not durable yet.
    pub(crate) fn begin_fetch(&mut self, state: &State, reader: PageReader) -> Option<Fetch> {
        let log = state.raft.log();
        let limits = &state.config.limits;
        let last = self.end(state, reader.after).index.min(log.base().index);
        if self.fetching.is_some() || self.fetched.is_some() || last > log.durable() {
            return None;
        }
        let first = reader.after.max(log.start().index.next());
        // Any ordinary page fits, together with the entry before it.
        let ordinary =
            limits.list_bytes_max.saturating_add(limits.request_bytes_max).saturating_mul(2);
        let bytes_max = FETCH_BYTES_MAX.min(limits.log_bytes_max / 2).max(ordinary);
        let is_too_long = last.0 - reader.after.0 > FETCH_ENTRIES_MAX;
        let range = LogRange { first, last, bytes_max: if is_too_long { 0 } else { bytes_max } };
        self.fetching = Some(reader);
        Some(Fetch::Entries(LogRead { range, follower: None }))
    }

    /// Keeps the entries that the driver has read, and returns the request that can now be
    /// answered.
    pub(crate) fn on_fetched(
        &mut self,
        range: LogRange,
        mut entries: Vec<Entry>,
    ) -> Option<PageReader> {
        let reader = self.fetching.take()?;
        let is_complete = range.first.0 + entries.len() as u64 == range.last.0 + 1;
        let previous =
            (range.first == reader.after && !entries.is_empty()).then(|| entries.remove(0));
        self.fetched = Some(DiskPage {
            ticket: reader.ticket,
            after: reader.after,
            previous_mark: previous.map(|entry| archive::mark(entry.term, entry.time)),
            entries: is_complete.then_some(entries),
        });
        Some(reader)
    }

    /// Drops the entries from the disk, unless their request `is_pending`.
    pub(crate) fn release(&mut self, is_pending: impl Fn(Ticket) -> bool) {
        self.fetched.take_if(|page| !is_pending(page.ticket));
    }

    /// The page `after` an entry, unless the node does not have it. `fetched` is its part on disk.
    fn segment(
        &self,
        state: &State,
        after: Index,
        fetched: Option<&DiskPage>,
    ) -> Result<Option<Segment>, Error> {
        let log = state.raft.log();
        if !(start(state)..=state.applied.index).contains(&after) {
            return Ok(None);
        }
        let Some(mut entries) = fetched.map_or(Some(Vec::new()), |page| page.entries.clone())
        else {
            return Ok(None);
        };
        let end = self.end(state, after);
        let reached = Index(after.0 + entries.len() as u64);
        let missing = end.index.0.saturating_sub(reached.0) as usize;
        entries.extend(log.slice(reached.next(), missing, usize::MAX));
        if after.0 + entries.len() as u64 != end.index.0 {
            // More entries have left memory since the request arrived.
            return Err(OVERLOADED);
        }
        Ok(Some(Segment { entries: entries.into_iter().map(without_token_key).collect(), end }))
    }

    /// Builds the reply to a read of the entries `after` an index. `hash` is the last one that a
    /// quorum has confirmed.
    pub(crate) fn read(
        &self,
        state: &State,
        caller: &Caller,
        after: Option<Index>,
        hash: Option<(Index, u32)>,
        budget: &mut WorkBudget,
    ) -> Result<Built, ReadError> {
        state.store.auth().require_root(caller).map_err(Error::from)?;
        if state.raft.inspect().is_loading() {
            return Err(Error::Incomplete.into());
        }
        let log = state.raft.log();
        let head = head(state);
        let after = after.unwrap_or(head.index);
        let fetched = self.fetched.as_ref().filter(|page| page.after == after);
        let segment = self.segment(state, after, fetched)?;
        let items = segment.as_ref().map_or(0, |segment| segment.entries.len());
        // A page is bounded, and no job could read the log, so it may exceed the budget.
        let _ = budget.spend(1 + items / ENTRIES_PER_UNIT);
        let previous = log.entry(after).filter(|_| after < head.index);
        let previous_mark = previous.map(|entry| archive::mark(entry.term, entry.time));
        let previous_mark = previous_mark.or(fetched.and_then(|page| page.previous_mark));
        let reply = Reply::Log(Box::new(LogPage {
            lineage: state.store.lineage(state.raft.configuration()),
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
    let mark = archive::mark(state.applied.term, state.applied_time());
    archive::point(state.applied.index, mark, &state.store)
}

/// The index after which pages may begin. The entries before a purge have the purged data.
fn start(state: &State) -> Index {
    let before_purge = Index(state.store.last_purge().index.0.saturating_sub(1));
    state.raft.log().start().index.max(before_purge)
}
