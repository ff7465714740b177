//! Makes [calls](Call) on behalf of clients that do not retry.
//!
//! The clients of etcd's API and of the HTTP API have no sessions, and follow no redirects. The
//! node lends each of their writes a session, and retries it across elections. A write in flight
//! when the leader dies is thus sent to the new leader, and takes effect once.

use crate::client::{Call, Next, SessionPool};
use crate::fair::Flow;
use crate::id::{NodeId, Term, Ticket};
use crate::link::Lane;
use crate::replica::pending::Origin;
use crate::replica::{Availability, Replica};
use crate::request::{Request, Response};
use crate::store::auth::Caller;
use crate::time::Instant;
use std::collections::{BTreeMap, BTreeSet};

/// The calls of a node. Each has at most one attempt in flight, under the call's own ticket.
#[derive(Clone, Debug)]
pub(super) struct Calls {
    /// `None` marks a call that has ended while its attempt is still in flight.
    by_ticket: BTreeMap<Ticket, Option<NodeCall>>,
    /// The calls that are between two attempts, by the time of the next.
    retries: BTreeSet<(Instant, Ticket)>,
    sessions: SessionPool,
    /// When to look for writes in flight that have passed their deadline.
    sweep_at: Instant,
    /// The leader, term and availability, and whether the state is complete. A change makes all
    /// retries due.
    conditions: (Option<NodeId>, Term, Availability, bool),
}

#[derive(Clone, Debug)]
struct NodeCall {
    call: Call,
    flow: Flow,
    caller: Caller,
    may_retry: bool,
    /// Set between two attempts.
    retry_at: Option<Instant>,
}

impl Calls {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            by_ticket: BTreeMap::new(),
            retries: BTreeSet::new(),
            sessions: SessionPool::new(seed),
            sweep_at: Instant::MAX,
            conditions: Default::default(),
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.retries.first().map_or(self.sweep_at, |(at, _)| self.sweep_at.min(*at))
    }

    /// Ends a call without a result. `is_response_due` is false if its attempt has been dropped.
    pub(super) fn cancel(&mut self, ticket: Ticket, is_response_due: bool) {
        let Some(entry) = self.by_ticket.remove(&ticket) else { return };
        match entry.as_ref().and_then(|it| it.retry_at) {
            Some(at) => _ = self.retries.remove(&(at, ticket)),
            None if is_response_due => _ = self.by_ticket.insert(ticket, None),
            None => {}
        }
        if let Some(NodeCall { call, .. }) = entry {
            self.release_session(call);
        }
    }

    /// The session's next write would fence a large one that is still on its way. That one would
    /// then occupy the links and the log only to be ignored, so its session is not used again.
    fn release_session(&mut self, call: Call) {
        let is_large = matches!(call.request(), Request::Write { write, .. }
            if Lane::of_write(write) == Lane::Bulk);
        if !(is_large && call.may_be_executed()) {
            self.sessions.release(call);
        }
    }
}

impl Replica {
    /// Handles the request of a client that retries by itself.
    pub(super) fn on_client(
        &mut self,
        ticket: Ticket,
        flow: Flow,
        caller: Caller,
        request: Request,
    ) {
        // The network may duplicate a forwarded write, so even a single attempt needs a session.
        let is_forwarded = self.raft.leader().is_some_and(|leader| leader != self.config.id);
        if is_forwarded && matches!(request, Request::Write { session: None, .. }) {
            let call = Call::new(request, Instant::MAX);
            self.attempt(ticket, NodeCall { call, flow, caller, may_retry: false, retry_at: None });
        } else {
            self.on_request(Origin::Client(ticket, flow), caller, request);
        }
    }

    /// Handles a request that this node retries.
    pub(super) fn on_call(&mut self, ticket: Ticket, flow: Flow, caller: Caller, request: Request) {
        let call = Call::new(request, self.now + self.config.timing.call_timeout());
        self.calls.sweep_at = self.calls.sweep_at.min(call.deadline());
        // Only the leader executes these, so a retry at this node would not help.
        let may_retry = !call.is_at_most_once();
        self.attempt(ticket, NodeCall { call, flow, caller, may_retry, retry_at: None });
    }

    fn attempt(&mut self, ticket: Ticket, mut entry: NodeCall) {
        // This node's own log may lag so far that a session opened at its end counts as evicted.
        let request = entry.call.attempt(&mut self.calls.sessions, self.raft.known_commit());
        let (flow, caller) = (entry.flow, entry.caller.clone());
        self.calls.by_ticket.insert(ticket, Some(NodeCall { retry_at: None, ..entry }));
        self.on_request(Origin::Client(ticket, flow), caller, request);
    }

    /// Makes the attempts that are due, and ends the writes that have timed out.
    pub(super) fn poll_calls(&mut self) {
        if self.calls.retries.is_empty() && self.now < self.calls.sweep_at {
            return;
        }
        let conditions = self.call_conditions();
        let has_changed = std::mem::replace(&mut self.calls.conditions, conditions) != conditions;
        let due_by = if has_changed { Instant::MAX } else { self.now };
        let later = self.calls.retries.split_off(&(due_by, Ticket(u64::MAX)));
        for (_, ticket) in std::mem::replace(&mut self.calls.retries, later) {
            if let Some(Some(entry)) = self.calls.by_ticket.remove(&ticket) {
                self.attempt(ticket, entry);
            }
        }
        if self.now >= self.calls.sweep_at {
            self.expire_calls();
        }
    }

    fn call_conditions(&self) -> (Option<NodeId>, Term, Availability, bool) {
        (self.raft.leader(), self.raft.term(), self.availability(), self.has_complete_state())
    }

    /// A leader may never learn the fate of a proposal. A read has a deadline of its own, and a
    /// result that is being built is worth waiting for.
    fn expire_calls(&mut self) {
        let (mut expired, mut next) = (Vec::new(), Instant::MAX);
        for (ticket, entry) in &self.calls.by_ticket {
            let Some(NodeCall { call, .. }) = entry else { continue };
            if call.deadline() > self.now {
                next = next.min(call.deadline());
            } else if self.writes.contains(*ticket) {
                // The queue is about to start the write, or to refuse it with a definite error.
                next = self.now;
            } else if call.may_be_executed() && !self.queries.contains(*ticket) {
                expired.push((*ticket, call.give_up()));
            }
        }
        self.calls.sweep_at = next.max(self.now + self.config.timing.heartbeat_interval);
        for (ticket, error) in expired {
            self.calls.cancel(ticket, true);
            self.effects.reply.push((ticket, Err(error)));
        }
    }

    /// Sends the response to a client of this node, unless its call goes on or has ended.
    pub(super) fn reply(&mut self, ticket: Ticket, response: Response) {
        let mut entry = match self.calls.by_ticket.remove(&ticket) {
            None => return self.effects.reply.push((ticket, response)),
            Some(None) => return,
            Some(Some(entry)) => entry,
        };
        let response = match entry.call.on_response(self.now, response) {
            Next::Done(response) => response,
            Next::Retry { same_node_at: at, .. } if self.may_retry(&entry, at) => {
                if self.calls.retries.is_empty() {
                    self.calls.conditions = self.call_conditions();
                }
                self.calls.retries.insert((at, ticket));
                self.calls.by_ticket.insert(ticket, Some(NodeCall { retry_at: Some(at), ..entry }));
                return;
            }
            Next::Retry { .. } => {
                let is_sent_away = entry.may_retry
                    && !entry.call.may_be_executed()
                    && self.availability() == Availability::Unavailable;
                Err(if is_sent_away { self.unavailable_error() } else { entry.call.give_up() })
            }
        };
        self.calls.release_session(entry.call);
        self.effects.reply.push((ticket, response));
    }

    /// Whether the response to this request would be discarded.
    pub(super) fn is_abandoned(&self, ticket: Ticket) -> bool {
        matches!(self.calls.by_ticket.get(&ticket), Some(None))
    }

    /// A node that has no prospect of serving fails at once, so that its client tries another.
    fn may_retry(&self, entry: &NodeCall, at: Instant) -> bool {
        entry.may_retry
            && at < entry.call.deadline()
            && self.availability() != Availability::Unavailable
            && self.leaderless_for() < self.config.timing.call_timeout()
            && self.calls.retries.len() < self.config.limits.requests_max
    }
}
