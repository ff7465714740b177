//! Drives one [`Call`] at a time.

use crate::checker::{Property, Report, ensure};
use crate::client::{Action, Api, Context, Host, Route};
use crate::node::Node;
use crate::random::mix;
use crate::sometimes::Point;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::client::{Call, Next, SessionPool};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_store::auth::Auth;
use std::time::Duration;

/// The timeout grows with each attempt, up to this multiple, so that retries do not overload a slow
/// cluster.
const TIMEOUT_FACTOR_MAX: u32 = 8;

/// A patient client gives up on a write that needs the history if this attempt has an unknown
/// outcome. No retry can return a result that has been compacted, or is no longer permitted.
const UNKNOWN_ATTEMPTS_MAX: u32 = 4;

#[derive(Clone, Debug)]
pub(crate) struct Requester {
    pub(crate) api: Api,
    /// The node for the next attempt, if it accepts the connection.
    pub(crate) preferred: Option<NodeId>,
    /// The node of the latest attempt.
    pub(crate) last_node: NodeId,
    /// Whether to try the nodes in turn and stay with one that works, instead of picking at random.
    in_turn: bool,
    timeout: Duration,
    sessions: Option<SessionPool>,
    pub(crate) current: Option<Current>,
}

/// The call in progress.
#[derive(Clone, Debug)]
pub(crate) struct Current {
    pub(crate) call: Call,
    caller: Caller,
    /// Whether some node accepted the caller when the call began. Clients also make up tokens.
    was_accepted: bool,
    /// The number of attempts.
    pub(crate) sent: u32,
    /// The attempt that awaits a response.
    pub(crate) waiting: Option<(Host, Ticket)>,
    /// When that attempt times out, or else when the next one is due.
    pub(crate) due_at: Instant,
    /// The error code of the last attempt, until the next is sent.
    pub(crate) error: Option<&'static str>,
    timeouts: u32,
    last_timed_out: Option<NodeId>,
}

impl Requester {
    /// A requester that picks nodes at random, and gives its first attempt `timeout`.
    pub(crate) fn new(api: Api, timeout: Duration) -> Self {
        let (preferred, last_node) = (None, NodeId(0));
        Self { api, preferred, last_node, in_turn: false, timeout, sessions: None, current: None }
    }

    pub(crate) fn in_turn(api: Api, timeout: Duration) -> Self {
        Self { in_turn: true, ..Self::new(api, timeout) }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.current.is_none()
    }

    /// Starts a call as a caller that may do everything. The next poll sends it.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>, call: Call) {
        self.start_as(cx, cx.options.trusted_caller(), call);
    }

    pub(crate) fn start_as(&mut self, cx: &mut Context<'_>, caller: Caller, call: Call) {
        assert!(self.is_idle(), "a requester makes one call at a time");
        cx.report(Report::Called(caller.clone(), call.request().clone()));
        let mut replicas = cx.nodes.iter().filter_map(Node::replica);
        self.current = Some(Current {
            was_accepted: replicas.any(|it| it.store().auth().require_login(&caller).is_ok()),
            call,
            caller,
            sent: 0,
            waiting: None,
            due_at: cx.now,
            error: None,
            timeouts: 0,
            last_timed_out: None,
        });
    }

    /// Advances the call, and returns its result once it has one.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Response> {
        let result = self.receive(cx).or_else(|| self.send(cx));
        if let Some(response) = &result {
            self.end(cx, response.as_ref().err());
            if self.in_turn && self.api == Api::Native && response.is_ok() {
                self.preferred = Some(self.last_node);
            }
        } else if let Some(current) = &self.current {
            cx.wake_at(current.due_at.min(current.call.deadline()));
        }
        result
    }

    /// Abandons the call in progress, if there is one.
    pub(crate) fn cancel(&mut self, cx: &mut Context<'_>) {
        let error = self.current.as_ref().map(|current| current.call.give_up());
        self.end(cx, error.as_ref());
    }

    fn end(&mut self, cx: &mut Context<'_>, error: Option<&Error>) {
        let Some(mut current) = self.current.take() else { return };
        current.disconnect(cx);
        let Current { call, caller, .. } = current;
        if let Some(error) = error {
            cx.report(Report::Failed(caller, call.request().clone(), error.clone()));
        }
        if let Some(sessions) = &mut self.sessions {
            sessions.release(call);
        }
    }

    /// Handles the response to the attempt in flight, or its absence.
    fn receive(&mut self, cx: &mut Context<'_>) -> Option<Response> {
        let current = self.current.as_mut()?;
        let (host, ticket) = current.waiting?;
        let mailbox = cx.connections.mailboxes.get_mut(&ticket)?;
        let (arrives_at, is_reset) = (mailbox.arrives_at, mailbox.is_reset && cx.is_patient);
        if let Some(response) = mailbox.response.take() {
            cx.connections.mailboxes.remove(&ticket);
            (current.waiting, current.error) = (None, response.as_ref().err().map(Error::code));
            if self.api != Api::Native {
                cx.sometimes.hit_if(response == Err(Error::Unavailable), Point::CallSentAway);
                return Some(response);
            }
            let next = current.on_response(cx, response);
            return self.back_off(cx, next);
        }
        let timeout_at = current.due_at.min(current.call.deadline());
        // The playground's client keeps to its timeout, which the page shows.
        if (timeout_at..arrives_at).contains(&cx.now) && cx.options.store().is_some() {
            current.wait_for_transfer(cx, arrives_at + Duration::from_micros(1));
        }
        if cx.now < current.due_at && cx.replica(host).is_some() && !is_reset {
            return None;
        }
        current.disconnect(cx);
        (current.timeouts, current.last_timed_out) = (current.timeouts + 1, Some(host.node));
        // The wait for the response serves as the backoff.
        match current.call.on_no_response(cx.now) {
            Next::Done(response) => Some(response),
            Next::Retry { .. } => (self.api != Api::Native).then(|| Err(current.call.give_up())),
        }
    }

    fn back_off(&mut self, cx: &mut Context<'_>, next: Next) -> Option<Response> {
        match next {
            Next::Done(response) => return Some(response),
            Next::Retry { at, .. } if self.in_turn => self.current.as_mut()?.due_at = at,
            Next::Retry { same_node_at, .. } => {
                let pause = cx.random.duration(Duration::ZERO, self.timeout / 4);
                self.current.as_mut()?.due_at = same_node_at.max(cx.now + pause);
            }
        }
        None
    }

    /// Makes the next attempt if it is due.
    fn send(&mut self, cx: &mut Context<'_>) -> Option<Response> {
        let current = self.current.as_ref()?;
        if cx.now >= current.call.deadline() {
            cx.sometimes.hit(Point::GaveUp);
            return Some(Err(current.call.give_up()));
        }
        if cx.now < current.due_at {
            return None;
        }
        let any = self.choose_host(cx, current);
        let host = self.preferred.take().and_then(|node| cx.connect(node, self.api)).or(any);
        let current = self.current.as_mut()?;
        let Some(host) = host else {
            let next = current.call.on_no_response(cx.now);
            return self.back_off(cx, next);
        };
        if let Err(error) = current.log_in(cx, cx.replica(host)?.store().auth()) {
            let next = current.call.on_refused_connection(cx.now, error);
            return self.back_off(cx, next);
        }
        let route = Route { client: cx.client, caller: current.caller.clone(), api: self.api };
        let ticket = cx.connections.add_route(route);
        cx.connections.open(ticket, Some(cx.client), host.node);
        cx.sometimes.hit_if(current.call.may_be_executed(), Point::WriteRetried);
        let sessions = self.sessions.get_or_insert_with(|| SessionPool::new(mix(ticket.0)));
        let request = current.call.attempt(sessions, cx.replica(host)?.raft().commit_index());
        let request =
            if self.api == Api::Native { request } else { current.call.request().clone() };
        cx.actions.push(Action::Request(host, ticket, request));
        (current.sent, current.error) = (current.sent + 1, None);
        (current.waiting, self.last_node) = (Some((host, ticket)), host.node);
        let timeout = self.timeout * (current.timeouts + 1).min(TIMEOUT_FACTOR_MAX);
        let waits = cx.is_patient || matches!(self.api, Api::Local(_));
        current.due_at = if waits { Instant::MAX } else { cx.now + timeout };
        None
    }

    fn choose_host(&self, cx: &mut Context<'_>, current: &Current) -> Option<Host> {
        if self.in_turn || self.api == Api::Etcd {
            return cx.connect_after(self.last_node, self.api);
        }
        // After the fault phase most nodes may have been removed, and random picks would take long.
        let is_serving = |node: &&Node| {
            let knows_leader = node.replica().is_some_and(|it| it.raft().leader().is_some());
            cx.is_stopped && !node.abandoned && knows_leader
        };
        let mut known: Vec<&Node> = cx.nodes.iter().filter(is_serving).collect();
        if known.is_empty() {
            known.extend(cx.nodes.iter().filter(|node| node.has_started()));
        }
        // Some errors are definite only at the leader, and random picks could miss it for long.
        if cx.is_stopped && current.sent > 0 {
            let next = known.iter().find(|node| node.id > self.last_node).unwrap_or(&known[0]);
            return cx.connect(next.id, self.api);
        }
        // The playground's client should look sensible: it avoids the node that has just timed out.
        let index = cx.random.below(known.len() as u64) as usize;
        let skips =
            cx.options.workload.is_none() && current.last_timed_out == Some(known[index].id);
        cx.connect(known[(index + usize::from(skips)) % known.len()].id, self.api)
    }
}

impl Current {
    fn on_response(&mut self, cx: &mut Context<'_>, response: Response) -> Next {
        let error = response.as_ref().err().cloned();
        let next = self.call.on_response(cx.now, response);
        let Request::Write { write, .. } = self.call.request() else { return next };
        if error == Some(AuthError::InvalidToken.into())
            && self.was_accepted
            && !self.call.may_be_executed()
        {
            cx.report(Report::TokenRefused(self.caller.clone()));
        }
        let is_hopeless = error == Some(Error::OutcomeUnknown)
            && write.needs_history()
            && self.sent >= UNKNOWN_ATTEMPTS_MAX;
        if is_hopeless && cx.is_patient { Next::Done(Err(self.call.give_up())) } else { next }
    }

    /// Gets a new token from a node with these users, if the last attempt has asked for that.
    fn log_in(&mut self, cx: &mut Context<'_>, auth: &Auth) -> Result<(), Error> {
        if let Some(error) = self.call.last_error().filter(|error| error.needs_login())
            && let Caller::User { name, password_revision } = &mut self.caller
        {
            let user = auth.user(name).filter(|_| auth.is_enabled());
            cx.sometimes.hit(if user.is_some() {
                Point::LoggedInAgain
            } else {
                Point::LoginFailed
            });
            *password_revision = Some(user.ok_or_else(|| error.clone())?.password_revision);
        }
        Ok(())
    }

    /// Postpones the timeout for a response that is on its way, if the call allows that.
    fn wait_for_transfer(&mut self, cx: &mut Context<'_>, until: Instant) {
        if self.call.wait_for_transfer(until) {
            cx.sometimes.hit(Point::WaitedForTransfer);
            self.due_at = self.due_at.max(until);
            let facts = || "a call times out during a transfer that it waits for".to_owned();
            let check = ensure(self.call.deadline() >= until, Property::Availability, facts);
            cx.actions.push(Action::Check(check));
        }
    }

    /// Stops waiting for the attempt in flight, if there is one. The next is due at once.
    pub(crate) fn disconnect(&mut self, cx: &mut Context<'_>) {
        if let Some((host, ticket)) = self.waiting.take() {
            cx.connections.mailboxes.remove(&ticket);
            cx.actions.push(Action::Cancel(host, ticket));
            self.due_at = cx.now;
        }
    }
}
