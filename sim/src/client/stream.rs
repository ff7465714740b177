//! Drives the [`WatchCursor`]s of one client. They share a stream, which is a connection: it
//! reorders nothing, and what the client has not read is lost when it ends.

use crate::checker::Report;
use crate::client::{Action, Api, Context, Host, Requester};
use crate::sometimes::Point;
use raft_kv_protocol::api::{
    Caller, KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse,
};
use raft_kv_protocol::client::{Call, Probe, ProbeAction, WatchCursor};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Availability;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The next whole revisions of a watch, or why its node has ended it.
pub(crate) type Delivery = (WatchId, Result<Vec<Arc<KeyChange>>, Error>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    /// Whether responses wait for the client's timer, instead of waking it.
    pub(crate) is_slow: bool,
    /// Whether the last changes that were read ended within a revision.
    pub(crate) is_mid_revision: bool,
    connection: Option<(Host, Ticket)>,
    last_node: u64,
    reconnect_at: Instant,
    watches: BTreeMap<WatchId, (WatchCursor, Status)>,
    unacknowledged_bytes: usize,
    probe: Option<Box<(Probe, Requester)>>,
}

/// The state of a watch on the current connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Absent,
    Requested,
    Running,
}

impl Stream {
    pub(crate) fn host(&self) -> Option<Host> {
        self.connection.map(|(host, _)| host)
    }

    /// Whether the node has confirmed any watch.
    pub(crate) fn is_running(&self) -> bool {
        self.watches.values().any(|(_, status)| *status == Status::Running)
    }

    /// The watches, oldest first.
    pub(crate) fn ids(&self) -> impl ExactSizeIterator<Item = WatchId> {
        self.watches.keys().copied()
    }

    /// Adds a watch, which the next [`Stream::resume`] creates.
    pub(crate) fn add(&mut self, cx: &mut Context<'_>, watch: Watch) {
        let id = cx.connections.unique();
        cx.report(Report::WatchAdded(id, watch.clone()));
        self.watches.insert(id, (WatchCursor::new(watch), Status::Absent));
    }

    /// Ends a watch, and returns what would continue it.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, id: WatchId) -> Option<Watch> {
        let (mut cursor, status) = self.watches.remove(&id)?;
        cx.report(Report::WatchRemoved(id));
        if status != Status::Absent {
            self.send(cx, WatchRequest::Cancel { id });
        }
        Some(cursor.resume())
    }

    /// Closes the connection, and opens one to `host` if that is given. The watches are kept.
    pub(crate) fn move_to(&mut self, cx: &mut Context<'_>, host: Option<Host>) {
        self.send(cx, WatchRequest::Close);
        if let Some((_, ticket)) = self.connection.take() {
            cx.connections.mailboxes.remove(&ticket);
        }
        if let Some(mut probe) = self.probe.take() {
            probe.1.cancel(cx);
        }
        cx.sometimes.hit_if(self.is_mid_revision, Point::WatchMovedMidRevision);
        (self.unacknowledged_bytes, self.is_mid_revision) = (0, false);
        self.watches.values_mut().for_each(|(_, status)| *status = Status::Absent);
        if let Some(host) = host {
            let ticket = Ticket(cx.connections.unique());
            cx.connections.open(ticket, (!self.is_slow).then_some(cx.client), host.node);
            (self.connection, self.last_node) = (Some((host, ticket)), host.node.0);
        }
    }

    /// Ends the connection and all watches.
    pub(crate) fn close(&mut self, cx: &mut Context<'_>) {
        self.move_to(cx, None);
        while let Some((id, _)) = self.watches.pop_first() {
            cx.report(Report::WatchRemoved(id));
        }
    }

    /// Creates the watches that the node does not have.
    pub(crate) fn resume(&mut self, cx: &mut Context<'_>, caller: &Caller) {
        let Some((host, ticket)) = self.connection else { return };
        for (id, (cursor, status)) in &mut self.watches {
            if *status == Status::Absent {
                *status = Status::Requested;
                let request = WatchRequest::Create { id: *id, watch: cursor.resume() };
                cx.actions.push(Action::Watch(host, ticket, caller.clone(), request));
            }
        }
    }

    pub(crate) fn send(&self, cx: &mut Context<'_>, request: WatchRequest) {
        if let Some((host, ticket)) = self.connection {
            cx.actions.push(Action::Watch(host, ticket, cx.options.trusted_caller(), request));
        }
    }

    pub(crate) fn acknowledge(&mut self, cx: &mut Context<'_>) {
        if let bytes @ 1.. = std::mem::take(&mut self.unacknowledged_bytes) {
            self.send(cx, WatchRequest::Acknowledge { bytes });
        }
    }

    /// Reads what has arrived, and notices if the node has crashed.
    pub(crate) fn receive(&mut self, cx: &mut Context<'_>) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        let Some((host, ticket)) = self.connection else { return deliveries };
        let mailbox = cx.connections.mailboxes.get_mut(&ticket).expect("the stream is open");
        for response in std::mem::take(&mut mailbox.watched) {
            self.unacknowledged_bytes += response.size();
            self.accept(cx, &response, &mut deliveries);
        }
        if cx.replica(host).is_none() {
            self.move_to(cx, None);
        }
        deliveries
    }

    fn accept(&mut self, cx: &mut Context<'_>, response: &WatchResponse, out: &mut Vec<Delivery>) {
        for (&id, (cursor, status)) in &mut self.watches {
            if response.event.id().is_some_and(|addressee| addressee != id) {
                continue;
            }
            match response.event {
                WatchEvent::Created { .. } => {
                    *status = Status::Running;
                    cx.report(Report::WatchCreated(id, response.revision));
                }
                WatchEvent::Changes { partial, .. } => self.is_mid_revision = partial,
                _ => {}
            }
            let result = cursor.accept(response.clone());
            match &result {
                Ok(changes) if changes.is_empty() => continue,
                Ok(changes) => cx.report(Report::Delivered(id, changes.clone())),
                Err(_) => *status = Status::Absent,
            }
            out.push((id, result));
        }
    }

    /// Keeps the watches running as a client of `api` does, moving from node to node. Returns their
    /// changes, and the errors that no move can cure.
    pub(crate) fn follow(&mut self, cx: &mut Context<'_>, api: Api) -> Vec<Delivery> {
        let mut deliveries = self.receive(cx);
        let count = deliveries.len();
        if !matches!(api, Api::Local(_)) {
            deliveries.retain(|(_, result)| !result.as_ref().is_err_and(Error::is_retriable));
        }
        let is_sent_away = deliveries.len() < count;
        cx.sometimes.hit_if(is_sent_away, Point::WatchSentAway);
        if self.connection.is_none() && cx.now >= self.reconnect_at {
            self.move_to(cx, cx.connect_after(NodeId(self.last_node), api));
            self.reconnect_at = cx.now + cx.options.timing.heartbeat_interval;
        }
        if is_sent_away || self.is_stale(cx, api, !deliveries.is_empty()) {
            self.move_to(cx, None);
        }
        if self.connection.is_none() {
            cx.wake_at(self.reconnect_at);
        }
        self.acknowledge(cx);
        if deliveries.iter().all(|(_, result)| result.is_ok()) {
            self.resume(cx, &cx.options.trusted_caller());
        }
        deliveries
    }

    /// Whether a client of `api` finds out now that its node may be missing changes.
    fn is_stale(&mut self, cx: &mut Context<'_>, api: Api, has_changes: bool) -> bool {
        let Some(node) = self.host().and_then(|host| host.find(cx.nodes)) else { return false };
        let timeout = cx.options.timing.election_timeout_max * 2;
        if api == Api::Etcd {
            // The stream has asked for a leader, and gRPC's keepalive detects a paused process.
            cx.wake_at(cx.now + timeout / 4);
            return match node.paused {
                Some(since) => cx.now >= since + timeout,
                None => node.replica().is_some_and(|it| it.availability() != Availability::Serving),
            };
        } else if api != Api::Native {
            return false;
        }
        let new = || Box::new((Probe::new(cx.now, timeout), Requester::new(Api::Plain, timeout)));
        let (probe, requester) = &mut **self.probe.get_or_insert_with(new);
        if has_changes {
            probe.on_transfer(cx.now);
        }
        if let Some(response) = requester.poll(cx) {
            probe.on_response(cx.now, response.is_ok());
        }
        let action = probe.poll(cx.now);
        cx.wake_at(probe.deadline());
        if action == Some(ProbeAction::Send) {
            requester.preferred = Some(node.id);
            requester.start(cx, Call::new(Probe::request(), Instant::MAX));
            requester.poll(cx);
            self.send(cx, WatchRequest::Progress { id: None });
        }
        cx.sometimes.hit_if(action == Some(ProbeAction::MoveOn), Point::ProbeFailed);
        action == Some(ProbeAction::MoveOn)
    }
}
