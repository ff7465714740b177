//! Makes [calls](Call) on behalf of clients that do not retry.
//!
//! The clients of etcd's API and of the HTTP API have no sessions, and follow no redirects. The
//! node lends each of their writes a session, and retries it across elections. A write in flight
//! when the leader dies is thus sent to the new leader, and takes effect once.

use crate::replica::availability::{Availability, AvailabilityTracker};
use crate::replica::queries::Queries;
use crate::replica::renewals::Renewals;
use crate::replica::state::State;
use crate::replica::writes::Writes;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::client::{Call, Next, SessionPool};
use raft_kv_protocol::id::{NodeId, Term, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::Flow;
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
    conditions: Conditions,
    renewals: Renewals,
}

/// The leader, term and availability, and whether the state is complete. A change makes all retries
/// due.
type Conditions = (Option<NodeId>, Term, Availability, bool);

fn conditions(state: &State, tracker: &AvailabilityTracker) -> Conditions {
    (state.raft.leader(), state.raft.term(), tracker.current(), state.has_complete_state())
}

/// A request of one of this node's clients.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) ticket: Ticket,
    pub(super) flow: Flow,
    pub(super) caller: Caller,
    pub(super) request: Request,
}

#[derive(Clone, Debug)]
struct NodeCall {
    call: Call,
    flow: Flow,
    caller: Caller,
    may_retry: bool,
    /// Set between two attempts.
    retry_at: Option<Instant>,
    /// When the latest attempt began.
    attempted_at: Instant,
    /// Whether the call is a renewal that has been repeated because its answer was late.
    was_late: bool,
}

impl NodeCall {
    fn new(call: Call, flow: Flow, caller: Caller, may_retry: bool) -> Self {
        let retry_at = None;
        let attempted_at = Instant(0);
        Self { call, flow, caller, may_retry, retry_at, attempted_at, was_late: false }
    }
}

impl Calls {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            by_ticket: BTreeMap::new(),
            retries: BTreeSet::new(),
            sessions: SessionPool::new(seed),
            sweep_at: Instant::MAX,
            conditions: Default::default(),
            renewals: Renewals::default(),
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.retries.first().map_or(self.sweep_at, |(at, _)| self.sweep_at.min(*at))
    }

    /// Ends a call without a result. `is_response_due` is false if its attempt has been dropped.
    pub(super) fn cancel(&mut self, ticket: Ticket, is_response_due: bool) {
        let Some(entry) = self.by_ticket.remove(&ticket) else { return };
        match entry.as_ref().and_then(|entry| entry.retry_at) {
            Some(at) => _ = self.retries.remove(&(at, ticket)),
            None if is_response_due => _ = self.by_ticket.insert(ticket, None),
            None => {}
        }
        if let Some(NodeCall { call, .. }) = entry {
            self.sessions.release(call);
        }
    }

    /// Extends the deadline of a call whose write is still being sent to the leader.
    pub(super) fn wait_for_transfer(&mut self, ticket: Ticket, until: Instant) {
        if let Some(Some(entry)) = self.by_ticket.get_mut(&ticket) {
            entry.call.wait_for_transfer(until);
        }
    }

    /// The only attempt for a client that retries by itself.
    pub(super) fn once(&mut self, state: &State, attempt: Attempt) -> Attempt {
        // The network may duplicate a forwarded write, so even a single attempt needs a session.
        let lacks_session = matches!(attempt.request, Request::Write { session: None, .. });
        if !lacks_session || state.remote_leader().is_none() {
            return attempt;
        }
        let Attempt { ticket, flow, caller, request } = attempt;
        let call = Call::new(request, Instant::MAX);
        self.attempt(state, ticket, NodeCall::new(call, flow, caller, false))
    }

    /// The first attempt of a request that this node retries.
    pub(super) fn start(&mut self, state: &State, attempt: Attempt) -> Attempt {
        let Attempt { ticket, flow, caller, request } = attempt;
        let call = Call::new(request, state.now + state.config.timing.call_timeout());
        self.sweep_at = self.sweep_at.min(call.deadline());
        // Only the leader executes these, so a retry at this node would not help.
        let may_retry = !call.is_at_most_once();
        self.attempt(state, ticket, NodeCall::new(call, flow, caller, may_retry))
    }

    fn attempt(&mut self, state: &State, ticket: Ticket, mut entry: NodeCall) -> Attempt {
        // This node's own log may lag so far that a session opened at its end counts as evicted.
        let request = entry.call.attempt(&mut self.sessions, state.raft.inspect().known_commit());
        let flow = entry.flow;
        let caller = entry.caller.clone();
        (entry.retry_at, entry.attempted_at) = (None, state.now);
        self.by_ticket.insert(ticket, Some(entry));
        Attempt { ticket, flow, caller, request }
    }

    /// Takes the calls whose [next attempt](Calls::retry) is due.
    pub(super) fn take_due(&mut self, state: &State, tracker: &AvailabilityTracker) -> Vec<Ticket> {
        if self.retries.is_empty() {
            return Vec::new();
        }
        let conditions = conditions(state, tracker);
        let has_changed = std::mem::replace(&mut self.conditions, conditions) != conditions;
        let due_by = if has_changed { Instant::MAX } else { state.now };
        let later = self.retries.split_off(&(due_by, Ticket(u64::MAX)));
        std::mem::replace(&mut self.retries, later).into_iter().map(|(_, ticket)| ticket).collect()
    }

    pub(super) fn retry(&mut self, state: &State, ticket: Ticket) -> Option<Attempt> {
        let entry = self.by_ticket.remove(&ticket)??;
        Some(self.attempt(state, ticket, entry))
    }

    /// Returns the writes that have timed out, with their errors. The caller must release them.
    ///
    /// A leader may never learn the fate of a proposal. A read has a deadline of its own, and a
    /// result that is being built is worth waiting for.
    pub(super) fn expire(
        &mut self,
        state: &State,
        writes: &Writes,
        queries: &Queries,
    ) -> Vec<(Ticket, Response)> {
        if state.now < self.sweep_at {
            return Vec::new();
        }
        let mut expired = Vec::new();
        let mut next = Instant::MAX;
        for (ticket, entry) in &self.by_ticket {
            let Some(NodeCall { call, .. }) = entry else { continue };
            if call.deadline() > state.now {
                next = next.min(call.deadline());
            } else if writes.contains(*ticket) {
                // The queue is about to start the write, or to refuse it with a definite error.
                next = state.now;
            } else if call.may_be_executed() && !queries.contains(*ticket) {
                expired.push((*ticket, Err(call.give_up())));
            }
        }
        self.sweep_at = next.max(state.now + state.config.timing.heartbeat_interval);
        expired
    }

    /// Returns what to tell the client, unless its call goes on or has ended.
    pub(super) fn on_response(
        &mut self,
        state: &State,
        tracker: &AvailabilityTracker,
        ticket: Ticket,
        response: Response,
    ) -> Option<Response> {
        let Some(entry) = self.by_ticket.remove(&ticket) else { return Some(response) };
        let mut entry = entry?;
        // A client that retries by itself counts a lease's time from its request.
        let response = match response {
            Ok(reply) if entry.may_retry && entry.call.is_renewal() => {
                self.renewals.check(reply, state.now - entry.attempted_at, &mut entry.was_late)
            }
            response => response,
        };
        let response = match entry.call.on_response(state.now, response) {
            Next::Done(response) => response,
            Next::Retry { same_node_at: at, .. } if self.may_retry(state, tracker, &entry, at) => {
                if self.retries.is_empty() {
                    self.conditions = conditions(state, tracker);
                }
                self.retries.insert((at, ticket));
                self.by_ticket.insert(ticket, Some(NodeCall { retry_at: Some(at), ..entry }));
                return None;
            }
            Next::Retry { .. } => {
                let is_sent_away = entry.may_retry
                    && !entry.call.may_be_executed()
                    && tracker.current() == Availability::Unavailable;
                Err(if is_sent_away {
                    tracker.unavailable_error(state)
                } else {
                    entry.call.give_up()
                })
            }
        };
        self.sessions.release(entry.call);
        Some(response)
    }

    /// Whether the response to this request would be discarded.
    pub(super) fn is_abandoned(&self, ticket: Ticket) -> bool {
        matches!(self.by_ticket.get(&ticket), Some(None))
    }

    /// A node that has no prospect of serving fails at once, so that its client tries another.
    fn may_retry(
        &self,
        state: &State,
        tracker: &AvailabilityTracker,
        entry: &NodeCall,
        at: Instant,
    ) -> bool {
        entry.may_retry
            && at < entry.call.deadline()
            && tracker.current() != Availability::Unavailable
            && tracker.leaderless_for(state) < state.config.timing.call_timeout()
            && self.retries.len() < state.config.limits.requests_max
    }
}
