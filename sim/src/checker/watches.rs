//! The Watch check: a watch delivers exactly the model's changes for its range, once and in order,
//! or ends because they are compacted. A progress report is never ahead of a change still to come.

use crate::checker::access::is_denial;
use crate::checker::validity;
use crate::checker::view::View;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use crate::model::validity::watch_flaws;
use crate::model::{Model, State, contains};
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::{
    Item, KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse,
};
use raft_kv_protocol::id::{NodeId, Revision, Ticket};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The open watch streams of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Watches(BTreeMap<Ticket, Stream>);

#[derive(Clone, Debug)]
struct Stream {
    node: NodeId,
    /// The watches that await their first response, each with the node's state at the request.
    requested: BTreeMap<WatchId, (Watch, State)>,
    running: BTreeMap<WatchId, Cursor>,
    /// The bytes of changes that the client has not acknowledged, and the largest single change.
    unacknowledged: usize,
    largest_change: usize,
    /// The watch that has sent part of a revision.
    unfinished: Option<WatchId>,
}

/// How far a watch has come in the model's history.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    watch: Watch,
    /// The first change not yet passed: its revision, and its number within that.
    next: (Revision, usize),
    /// The compacted revision when the watch was requested, and when it was confirmed. Changes up
    /// to the one at its creation, which lies between these, lack their previous item.
    compacted_before: Revision,
    pub(super) compacted: Revision,
    /// The state when the watch was requested.
    requested_in: State,
}

impl Watches {
    /// Records a request to a node whose store is in this `state`.
    pub(super) fn on_request(
        &mut self,
        (node, state): (NodeId, &State),
        ticket: Ticket,
        request: &WatchRequest,
    ) {
        let stream = self.0.entry(ticket).or_insert_with(|| Stream {
            node,
            requested: BTreeMap::new(),
            running: BTreeMap::new(),
            unacknowledged: 0,
            largest_change: 0,
            unfinished: None,
        });
        match request {
            WatchRequest::Create { id, watch } => {
                stream.requested.insert(*id, (watch.clone(), state.clone()));
            }
            WatchRequest::Acknowledge { bytes } => {
                stream.unacknowledged = stream.unacknowledged.saturating_sub(*bytes);
            }
            WatchRequest::Close => _ = self.0.remove(&ticket),
            WatchRequest::Cancel { .. } | WatchRequest::Progress { .. } => {}
        }
    }

    /// Forgets the streams that a node lost in a crash.
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.0.retain(|_, stream| stream.node != node);
    }

    /// Whether the watches at `node` have started, and have delivered everything up to `revision`.
    pub(super) fn have_caught_up(&self, node: NodeId, revision: Revision, model: &Model) -> bool {
        let mut streams = self.0.values().filter(|stream| stream.node == node);
        let mut cursors = streams.clone().flat_map(|stream| stream.running.values());
        cursors.all(|cursor| cursor.due(model, revision).is_none())
            && streams.all(|stream| stream.requested.is_empty())
    }

    /// Whether `node` has watches, and none of them starts after `revision`.
    pub(super) fn have_begun(&self, node: NodeId, revision: Revision) -> bool {
        let streams = self.0.values().filter(|stream| stream.node == node);
        let starts = streams.flat_map(|it| it.running.values()).map(|it| it.watch.from_revision);
        starts.max().is_some_and(|latest| latest <= Some(revision))
    }

    pub(super) fn check(
        &mut self,
        view: &View<'_>,
        (ticket, response): &(Ticket, WatchResponse),
        (model, window_bytes): (&Model, usize),
        sometimes: &mut Sometimes,
    ) -> Check {
        let Some(stream) = self.0.get_mut(ticket) else { return Ok(()) };
        let node = view.node;
        stream.follow(response, model, view, sometimes).map_err(|fault| {
            let facts = format!("a watch {fault}: node {node} sends {response:?}");
            CheckFailure { property: Property::Watch, facts }
        })?;
        let bytes = stream.unacknowledged;
        sometimes.hit_if(bytes >= window_bytes, Point::WatchWindowFull);
        ensure(bytes <= window_bytes + stream.largest_change, Property::Bounds, || {
            format!("node {node} has sent {bytes} unacknowledged bytes on a watch stream")
        })
    }
}

impl Stream {
    /// Follows a response of the node in `view`. The error completes the phrase "a watch".
    fn follow(
        &mut self,
        WatchResponse { revision, event }: &WatchResponse,
        model: &Model,
        view: &View<'_>,
        sometimes: &mut Sometimes,
    ) -> Result<(), String> {
        let state = model.state(view.applied);
        require(*revision <= state.revision, "reports a revision that its node has not reached")?;
        let unknown = "responds although it is not running";
        match event {
            WatchEvent::Created { id } => {
                let (watch, before) = self.requested.remove(id).ok_or("starts unasked")?;
                let flaws = watch_flaws(&watch, self.running.contains_key(id), view.limits);
                require(flaws.is_empty(), "starts although it is invalid")?;
                sometimes.hit_if(self.running.len() == 63, Point::ManyWatches);
                require(*revision >= before.revision, "starts before it was requested")?;
                let first = watch.from_revision.unwrap_or(revision.next());
                sometimes.hit_if(first == state.compacted, Point::WatchFromCompactedRevision);
                sometimes.hit_if(first > revision.next(), Point::WatchFromFuture);
                let cursor = Cursor {
                    watch,
                    next: (first, 0),
                    compacted_before: before.compacted,
                    compacted: state.compacted,
                    requested_in: before,
                };
                self.running.insert(*id, cursor);
                self.unfinished.take_if(|it| it == id);
            }
            WatchEvent::Ended { id, .. } => _ = self.running.remove(id).ok_or(unknown)?,
            WatchEvent::Rejected { id, error } => {
                let (watch, _) = self.requested.remove(id).ok_or("is rejected unasked")?;
                let flaws = watch_flaws(&watch, self.running.contains_key(id), view.limits);
                let is_explained = error.is_retriable()
                    || is_denial(error)
                    || (!flaws.is_empty() && validity::agrees(&flaws, Some(error), sometimes));
                require(is_explained, "is rejected")?;
            }
            WatchEvent::Changes { id, changes, partial } => {
                let cursor = self.running.get_mut(id).ok_or(unknown)?;
                cursor.pass(changes, *partial, model, state)?;
                let shown = changes.iter().flat_map(|it| it.previous.iter().chain([&it.item]));
                let requested_in = &cursor.requested_in;
                let is_new =
                    shown.into_iter().all(|it| model.erased_at(requested_in, it).is_none());
                require(is_new, "delivers a value that was purged before it started")?;
                // Some clients of etcd resume after the revision in the header.
                let complete = if *partial { revision.prev() } else { *revision };
                let is_resumable = cursor.due(model, complete).is_none()
                    && changes.iter().all(|change| change.item.mod_revision <= *revision);
                require(is_resumable, "reports a revision after which it cannot resume")?;
                self.unfinished.take_if(|it| it == id || !self.running.contains_key(it));
                require(self.unfinished.is_none(), "interrupts the pieces of another watch")?;
                self.unfinished = partial.then_some(*id);
                sometimes.hit_if(*partial, Point::WatchSplitRevision);
                for change in changes {
                    let size = change.item.size() + change.previous.as_ref().map_or(0, Item::size);
                    self.unacknowledged += size;
                    self.largest_change = self.largest_change.max(size);
                }
            }
            WatchEvent::Progress { id } => {
                require(id.is_none_or(|id| self.running.contains_key(&id)), unknown)?;
                sometimes.hit(Point::WatchProgress);
                for (_, cursor) in
                    self.running.iter_mut().filter(|it| id.is_none_or(|id| id == *it.0))
                {
                    let due = cursor.due(model, *revision);
                    require(due.is_none(), "reports progress beyond a change still to come")?;
                    // A client resumes after the reported revision (etcd #20221).
                    require(
                        (revision.next(), 0) >= cursor.next,
                        "reports progress that goes back",
                    )?;
                    cursor.next = (revision.next(), 0);
                }
            }
            WatchEvent::Compacted { id, compact_revision } => {
                let Cursor { watch, next: (next, _), compacted_before, compacted, .. } =
                    self.running.remove(id).ok_or(unknown)?;
                let due = (next.0..=state.revision.0).flat_map(|it| model.changes(Revision(it)));
                let mut due = due.map(|it| &it.item).filter(|it| contains(&watch.keys, &it.key));
                let is_erased = due.any(|it| model.erased_at(state, it) == Some(*compact_revision));
                // The previous items of a revision belong to the revision before it.
                let oldest =
                    if watch.previous && next > compacted_before { next.prev() } else { next };
                let is_gone = oldest < *compact_revision && *compact_revision <= state.compacted;
                require(
                    is_gone || is_erased,
                    "ends as compacted although its history is retained",
                )?;
                sometimes.hit_if(next < compacted, Point::WatchStartedTooEarly);
                sometimes.hit_if(next >= compacted, Point::WatchOvertakenByCompaction);
            }
            WatchEvent::Canceled { id } => _ = self.running.remove(id),
        }
        Ok(())
    }
}

impl Cursor {
    /// The start of a watch that a node has confirmed at `revision`.
    pub(super) fn new(watch: Watch, revision: Revision) -> Self {
        let next = (watch.from_revision.unwrap_or(revision.next()), 0);
        let (compacted_before, compacted, requested_in) = Default::default();
        Self { watch, next, compacted_before, compacted, requested_in }
    }

    /// The next change that the watch must deliver, up to revision `last`, and its position.
    pub(super) fn due<'a>(
        &self,
        model: &'a Model,
        last: Revision,
    ) -> Option<((Revision, usize), &'a KeyChange)> {
        let Watch { keys, no_puts, no_deletes, .. } = &self.watch;
        let mut changes = (self.next.0.0..=last.0).map(Revision).flat_map(|revision| {
            let passed = if revision == self.next.0 { self.next.1 } else { 0 };
            let numbered = model.changes(revision).iter().enumerate().skip(passed);
            numbered.map(move |(number, change)| ((revision, number), change))
        });
        changes.find(|(_, KeyChange { item, .. })| {
            let is_filtered = if item.value.is_some() { no_puts } else { no_deletes };
            !is_filtered && contains(keys, &item.key)
        })
    }

    /// Moves past the changes of one response, from a node in this `state`.
    pub(super) fn pass(
        &mut self,
        changes: &[Arc<KeyChange>],
        is_partial: bool,
        model: &Model,
        state: &State,
    ) -> Result<(), String> {
        let last = state.revision;
        for change in changes {
            let ((revision, number), due) =
                self.due(model, last).ok_or("delivers a change that is not due")?;
            let previous = due.previous.as_ref().filter(|_| self.watch.previous);
            let is_erased = previous.is_some_and(|it| model.erased_at(state, it).is_some());
            let may_lack_previous =
                (revision <= self.compacted || is_erased) && change.previous.is_none();
            if change.item != due.item
                || (change.previous.as_ref() != previous && !may_lack_previous)
            {
                return Err(format!("does not deliver its next change, {due:?}"));
            }
            self.next = (revision, number + 1);
        }
        let is_complete = is_partial || self.due(model, self.next.0.min(last)).is_none();
        require(is_complete, "delivers part of a revision without saying so")
    }
}

fn require(holds: bool, fault: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}
