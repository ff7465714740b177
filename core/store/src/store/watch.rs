//! Watches: streams of the changes to key ranges, served from the store's history.
//!
//! A client opens a *stream* and creates any number of *watches* on it. Each watch delivers every
//! change in its range once and in order, or ends with [`WatchEvent::Compacted`]. Watches are local
//! to a node and not replicated; a client resumes at another node by revision.
//!
//! One cursor, shared by all *synced* watches, moves through the history and finds the watches for
//! each change in an index. A watch that starts in the past, or whose stream has too many
//! unacknowledged bytes, is *lagging* and has a cursor of its own. A slow client therefore costs no
//! memory beyond its window, delays no other client, and loses no event.
//!
//! A response has whole revisions, or one piece of a revision. A stream measures such a revision
//! first, and sends no other changes between its pieces, so that a driver can forward them as one
//! message.

mod delivery;
mod draft;
mod index;
mod outbox;
mod permits;
mod search;
mod stream;

pub use draft::WatchLoad;

use crate::fair::{FairQueue, Flow, Slots};
use crate::store::Store;
use crate::store::version::Position;
use crate::store::watch::index::RangeIndex;
use crate::store::watch::permits::{Doubted, Permits};
use crate::store::watch::stream::{Search, Stream, Watcher};
use raft_kv_protocol::api::{Caller, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Revision, Ticket};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a watch within a node: its stream and its ID.
type WatcherId = (Ticket, WatchId);

/// The responses for the driver, each with its stream.
pub(crate) type Responses = Vec<(Ticket, WatchResponse)>;

/// All watch streams of a node.
#[derive(Clone, Debug, Default)]
pub struct Watchers {
    streams: BTreeMap<Ticket, Stream>,
    /// The synced watches.
    index: RangeIndex<WatcherId>,
    count: usize,
    /// The next change for the synced watches.
    cursor: Position,
    /// For how many dispatches in a row the cursor has not reached the end of the history.
    late_dispatches: usize,
    /// The streams that have lagging watches and can send.
    runnable: FairQueue<Ticket, ()>,
    /// The watches that have a batch to flush.
    dirty: Vec<WatcherId>,
    /// The streams that wait for a progress report.
    awaiting_progress: BTreeSet<Ticket>,
    permits: Permits<WatcherId>,
    permission_checks: u64,
    /// The streams whose next response waits for a job to read its values.
    awaiting_load: FairQueue<Ticket, Flow>,
    /// Such jobs by their numbers, and the latest number.
    loads: Slots<u64>,
    last_load: u64,
    /// The stream of each reservation that is no longer needed.
    discarded: Vec<Ticket>,
}

impl Watchers {
    /// The number of watches.
    #[expect(clippy::len_without_is_empty, reason = "only a status report asks")]
    pub fn len(&self) -> usize {
        self.count
    }

    /// A running total of the watches that were checked again after a change to users or roles.
    pub fn permission_checks(&self) -> u64 {
        self.permission_checks
    }

    /// Whether [`Watchers::dispatch`] has work to do.
    pub fn has_work(&self, store: &Store) -> bool {
        !self.runnable.is_empty() || (self.count > 0 && self.cursor < store.mvcc.head())
    }

    /// The revision that must stay readable for the synced watches.
    pub fn pinned_revision(&self) -> Option<Revision> {
        (self.count > 0).then(|| self.cursor.revision.prev())
    }

    /// The oldest revision that a watch needs and can still get. Visits every lagging watch.
    pub fn slowest(&self, store: &Store) -> Option<Revision> {
        let streams = self.streams.values();
        let lagging = streams
            .flat_map(|stream| stream.lagging.iter().filter_map(|id| stream.watchers.get(id)));
        let needs = lagging.filter(|watcher| !watcher.is_compacted(store)).map(|watcher| {
            let revision = watcher.next.revision;
            if watcher.wants_previous(revision) { revision.prev() } else { revision }
        });
        needs.chain(self.pinned_revision()).min()
    }

    /// Handles a request. `available` is the reason, if any, why this node cannot create watches.
    pub fn on_request(
        &mut self,
        (ticket, flow, caller): (Ticket, Flow, Caller),
        request: WatchRequest,
        store: &Store,
        available: Result<(), Error>,
        limits: &Limits,
        out: &mut Responses,
    ) {
        // The next comparison must start from the state that permits a new watch.
        self.end_denied(store, out);
        let mut respond = |watchers: &mut Self, event| {
            let stream = watchers.streams.entry(ticket).or_default();
            stream.flow = flow;
            stream.send(ticket, store.revision(), event, out);
        };
        match request {
            WatchRequest::Create { id, watch } => {
                let permitted = store.auth().require_read(&caller, &watch.keys);
                let permitted = available.and(permitted.map_err(Error::from));
                if let Err(error) =
                    permitted.and_then(|()| self.check_create(ticket, id, &watch, limits))
                {
                    return respond(self, WatchEvent::Rejected { id, error });
                }
                respond(self, WatchEvent::Created { id });
                let compact_revision = store.compact_revision();
                // Ending the watch before any event keeps holes out of the stream (kine #238).
                if watch.from_revision.is_some_and(|first| first < compact_revision) {
                    return respond(self, WatchEvent::Compacted { id, compact_revision });
                }
                self.insert((ticket, id), watch, caller, store, limits);
            }
            WatchRequest::Cancel { id } => {
                self.remove((ticket, id));
                respond(self, WatchEvent::Canceled { id });
            }
            WatchRequest::Progress { id: Some(id) } => {
                let Some(stream) = self.streams.get_mut(&ticket) else { return };
                let revision = self.cursor.revision.prev();
                let can_report =
                    |watcher: &Watcher| !watcher.is_lagging && watcher.known_revision() <= revision;
                if self.cursor.sub == 0 && stream.watchers.get(&id).is_some_and(can_report) {
                    stream.send(ticket, revision, WatchEvent::Progress { id: Some(id) }, out);
                }
            }
            WatchRequest::Progress { id: None } => {
                let Some(stream) = self.streams.get_mut(&ticket) else { return };
                stream.progress_target = store.revision();
                if !report_progress(ticket, stream, self.cursor, out) {
                    self.awaiting_progress.insert(ticket);
                }
            }
            WatchRequest::Acknowledge { bytes } => {
                let Some(stream) = self.streams.get_mut(&ticket) else { return };
                stream.unacknowledged_bytes = stream.unacknowledged_bytes.saturating_sub(bytes);
                stream.schedule(ticket, limits, &mut self.runnable);
            }
            WatchRequest::Close => {
                let Some(stream) = self.streams.remove(&ticket) else { return };
                self.count -= stream.watchers.len();
                self.runnable.remove(ticket);
                self.awaiting_load.remove(ticket);
                for (id, watcher) in stream.watchers {
                    self.index.remove(&watcher.watch.keys, (ticket, id));
                    self.permits.remove(&watcher.caller, &watcher.watch.keys, (ticket, id));
                }
            }
        }
    }

    fn check_create(
        &self,
        ticket: Ticket,
        id: WatchId,
        watch: &Watch,
        limits: &Limits,
    ) -> Result<(), Error> {
        let invalid = |reason: &str| Err(Error::Invalid { reason: reason.to_owned() });
        Error::check_size(limits.request_bytes_max, watch.keys.size())?;
        if watch.keys.is_empty() {
            invalid("the key range is empty; use a non-empty key, or a start below the end")
        } else if self.streams.get(&ticket).is_some_and(|stream| stream.watchers.contains_key(&id))
        {
            invalid("the watch ID is in use on this stream; choose another")
        } else {
            Ok(())
        }
    }

    fn insert(
        &mut self,
        (ticket, id): WatcherId,
        watch: Watch,
        caller: Caller,
        store: &Store,
        limits: &Limits,
    ) {
        if self.count == 0 {
            self.cursor = store.mvcc.head();
        }
        self.count += 1;
        self.permits.insert(&caller, &watch.keys, (ticket, id));
        let next = watch.from_revision.map_or(store.mvcc.head(), Position::start_of);
        let watcher = Watcher {
            watch,
            caller,
            first: next.revision,
            next,
            is_lagging: next < self.cursor,
            search: Search::default(),
            compacted_at_start: store.compact_revision(),
            erased_at: None,
            batch: Vec::new(),
        };
        let stream = self.streams.entry(ticket).or_default();
        if watcher.is_lagging {
            stream.lagging.insert(id);
        } else {
            self.index.insert(&watcher.watch.keys, (ticket, id));
        }
        stream.starts.insert((watcher.known_revision(), id));
        stream.watchers.insert(id, watcher);
        stream.schedule(ticket, limits, &mut self.runnable);
    }

    fn remove(&mut self, (ticket, id): WatcherId) {
        let Some(stream) = self.streams.get_mut(&ticket) else { return };
        let Some(watcher) = stream.watchers.remove(&id) else { return };
        stream.lagging.remove(&id);
        stream.starts.remove(&(watcher.known_revision(), id));
        stream.large.take_if(|_| stream.turn == id);
        self.index.remove(&watcher.watch.keys, (ticket, id));
        self.permits.remove(&watcher.caller, &watcher.watch.keys, (ticket, id));
        self.count -= 1;
    }

    /// Handles the replacement of the store by a leader's snapshot (etcd #8411). Every watch
    /// continues from its own position, or ends if the snapshot's history starts later.
    pub fn on_store_replaced(&mut self, store: &Store, limits: &Limits) {
        for (ticket, stream) in &mut self.streams {
            for (id, watcher) in &mut stream.watchers {
                if !watcher.is_lagging && watcher.next < store.mvcc.head() {
                    (watcher.next, watcher.is_lagging) = (watcher.next.max(self.cursor), true);
                    stream.lagging.insert(*id);
                    self.index.remove(&watcher.watch.keys, (*ticket, *id));
                }
            }
            stream.schedule(*ticket, limits, &mut self.runnable);
        }
        self.cursor = store.mvcc.head();
    }

    /// Handles the end of a stream's wait for memory.
    pub fn on_room(
        &mut self,
        ticket: Ticket,
        result: Result<(), Error>,
        store: &Store,
        out: &mut Responses,
    ) {
        let Some(stream) = self.streams.get_mut(&ticket) else { return };
        stream.awaits_memory = false;
        self.runnable.push(ticket, stream.flow, stream.turn_work, ());
        let id = stream.turn;
        if let Err(error) = result
            && stream.lagging.contains(&id)
        {
            stream.send(ticket, store.revision(), WatchEvent::Ended { id, error }, out);
            self.remove((ticket, id));
        }
    }

    /// Ends the watches that a change to users or roles has left without permission.
    fn end_denied(&mut self, store: &Store, out: &mut Responses) {
        let doubted = match self.permits.update(store.auth()) {
            Doubted::Some(watches) => watches,
            Doubted::All => {
                let streams = self.streams.iter();
                let all = streams.flat_map(|(on, it)| it.watchers.keys().map(|id| (*on, *id)));
                all.collect()
            }
        };
        for (ticket, id) in doubted {
            self.permission_checks += 1;
            let Watcher { caller, watch, .. } = &self.streams[&ticket].watchers[&id];
            if let Err(reason) = store.auth().require_read(caller, &watch.keys) {
                self.remove((ticket, id));
                let ended = WatchEvent::Ended { id, error: reason.into() };
                self.streams.entry(ticket).or_default().send(ticket, store.revision(), ended, out);
            }
        }
    }
}

/// Sends the progress report for a whole stream, or drops the request. Returns `false` if the
/// request has to wait until the stream has caught up.
fn report_progress(
    ticket: Ticket,
    stream: &mut Stream,
    cursor: Position,
    out: &mut Responses,
) -> bool {
    let revision = cursor.revision.prev();
    if stream.watchers.is_empty() {
        return true;
    }
    // A watch may have delivered the revision in which the cursor has stopped.
    if !stream.lagging.is_empty() || cursor.sub > 0 || revision < stream.progress_target {
        return false;
    }
    if stream.starts.last().is_some_and(|(known, _)| *known <= revision) {
        stream.send(ticket, revision, WatchEvent::Progress { id: None }, out);
    }
    true
}
