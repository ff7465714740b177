//! Makes [calls](Call) on behalf of clients that do not retry.
//!
//! The clients of etcd's API and of the HTTP API have no sessions, and follow no redirects. The
//! node lends each of their writes a session, and retries it across elections. A write in flight
//! when the leader dies is thus sent to the new leader, and takes effect once.

use crate::health::availability::{Availability, AvailabilityTracker};
use crate::requests::checked::Checked;
use crate::requests::late_renewals::Renewals;
use crate::requests::records::{NodeCall, Origin, Record, Records, Stage};
use crate::state::State;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::client::{Call, Next, SessionPool};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Term, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeSet;

/// What the calls of a node share. Each has at most one attempt in flight, under its own ticket.
#[derive(Clone, Debug)]
pub(crate) struct Calls {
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

/// One attempt of a request.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) origin: Origin,
    pub(crate) caller: Caller,
    pub(crate) checked: Checked,
}

impl Calls {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            retries: BTreeSet::new(),
            sessions: SessionPool::new(seed),
            sweep_at: Instant::MAX,
            conditions: Default::default(),
            renewals: Renewals::default(),
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.retries.first().map_or(self.sweep_at, |(at, _)| self.sweep_at.min(*at))
    }

    /// Ends the call of `origin`, if it has one. No attempt follows the present one.
    pub(crate) fn end(&mut self, origin: &mut Origin) {
        if let Some(entry) = origin.call.take() {
            self.sessions.release(entry.call);
        }
    }

    /// Ends the call of a write that has succeeded, so that its session needs no fencing.
    pub(crate) fn end_with_success(&mut self, origin: &mut Origin) {
        origin.call.iter_mut().for_each(|entry| entry.call.on_success());
        self.end(origin);
    }

    /// Forgets the next attempt of a call that was paused `until` then.
    pub(crate) fn cancel_retry(&mut self, ticket: Ticket, until: Instant) {
        self.retries.remove(&(until, ticket));
    }

    /// The only attempt for a client that retries by itself.
    #[inline]
    pub(crate) fn once(&mut self, state: &State, attempt: Attempt) -> Attempt {
        // The network may duplicate a forwarded write, so even a single attempt needs a session.
        let lacks_session =
            matches!(attempt.checked.request(), Request::Write { session: None, .. });
        if !lacks_session || state.remote_leader().is_none() {
            return attempt;
        }
        self.begin(state, attempt, None)
    }

    /// The first attempt of a request that this node retries.
    pub(crate) fn start(&mut self, state: &State, attempt: Attempt) -> Attempt {
        let deadline = state.now + state.config.timing.call_timeout();
        self.sweep_at = self.sweep_at.min(deadline);
        self.begin(state, attempt, Some(deadline))
    }

    /// Begins a call that is retried until `deadline`, if it has one.
    fn begin(&mut self, state: &State, attempt: Attempt, deadline: Option<Instant>) -> Attempt {
        let Attempt { origin, caller, checked } = attempt;
        let (request, summary) = *checked.0;
        let call = Call::new(request, deadline.unwrap_or(Instant::MAX));
        // Only the leader executes these, so a retry at this node would not help.
        let may_retry = deadline.is_some() && !call.is_at_most_once();
        let entry =
            NodeCall { call, caller, summary, may_retry, attempted_at: state.now, was_late: false };
        self.attempt(state, Origin { call: Some(Box::new(entry)), ..origin })
    }

    /// The next attempt of the call of `origin`.
    pub(crate) fn attempt(&mut self, state: &State, mut origin: Origin) -> Attempt {
        let entry = origin.call.as_mut().expect("only a call is attempted again");
        // This node's own log may lag so far that a session opened at its end counts as evicted.
        let request = entry.call.attempt(&mut self.sessions, state.raft.inspect().known_commit());
        entry.attempted_at = state.now;
        let (caller, summary) = (entry.caller.clone(), entry.summary);
        Attempt { origin, caller, checked: Checked(Box::new((request, summary))) }
    }

    /// Takes the calls whose [next attempt](Calls::attempt) is due.
    pub(crate) fn take_due(&mut self, state: &State, tracker: &AvailabilityTracker) -> Vec<Ticket> {
        if self.retries.is_empty() {
            return Vec::new();
        }
        let conditions = conditions(state, tracker);
        let has_changed = std::mem::replace(&mut self.conditions, conditions) != conditions;
        let due_by = if has_changed { Instant::MAX } else { state.now };
        let later = self.retries.split_off(&(due_by, Ticket(u64::MAX)));
        std::mem::replace(&mut self.retries, later).into_iter().map(|(_, ticket)| ticket).collect()
    }

    /// Returns the writes that have timed out with an unknown outcome. The caller must release
    /// them.
    ///
    /// A leader may never learn the fate of a proposal. A read has a deadline of its own, and a
    /// result that is being built is worth waiting for.
    pub(crate) fn expire(&mut self, state: &State, records: &Records) -> Vec<Ticket> {
        if state.now < self.sweep_at {
            return Vec::new();
        }
        let mut next = Instant::MAX;
        let expired = records.select(|Record { origin, stage }| {
            let Some(NodeCall { call, .. }) = origin.call.as_deref() else { return false };
            if call.deadline() > state.now {
                next = next.min(call.deadline());
                return false;
            }
            match stage {
                // The queue is about to start the write, or to refuse it with a definite error.
                Stage::Queued(_) => {
                    next = state.now;
                    false
                }
                Stage::Answering(_) => false,
                _ => call.may_be_executed(),
            }
        });
        self.sweep_at = next.max(state.now + state.config.timing.heartbeat_interval);
        expired
    }

    /// Returns what to tell the client of a call, unless the call is paused for another attempt.
    pub(crate) fn on_response(
        &mut self,
        state: &State,
        tracker: &AvailabilityTracker,
        records: &mut Records,
        mut origin: Origin,
        response: Response,
    ) -> Option<Response> {
        let Some(entry) = origin.call.as_deref_mut() else { return Some(response) };
        // A client that retries by itself counts a lease's time from its request.
        let response = match response {
            Ok(reply) if entry.may_retry && entry.call.is_renewal() => {
                self.renewals.check(reply, state.now - entry.attempted_at, &mut entry.was_late)
            }
            response => response,
        };
        let response = match entry.call.on_response(state.now, response) {
            Next::Done(response) => response,
            Next::Retry { same_node_at: at, .. } if self.may_retry(state, tracker, entry, at) => {
                if self.retries.is_empty() {
                    self.conditions = conditions(state, tracker);
                }
                self.retries.insert((at, origin.id.ticket));
                records.park(origin, Stage::Paused { until: at });
                return None;
            }
            Next::Retry { .. } => Err(give_up(state, tracker, entry)),
        };
        self.end(&mut origin);
        Some(response)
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

/// The error of a call that gets no further attempt.
fn give_up(state: &State, tracker: &AvailabilityTracker, entry: &NodeCall) -> Error {
    let is_sent_away = entry.may_retry
        && !entry.call.may_be_executed()
        && tracker.current() == Availability::Unavailable;
    if is_sent_away { tracker.unavailable_error(state) } else { entry.call.give_up() }
}
