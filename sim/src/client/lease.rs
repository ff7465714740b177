//! Obtains a lease, and drives its [`LeaseTimer`].

use crate::checker::{Property, Report, ensure};
use crate::client::{Action, Context, Requester};
use raft_kv_protocol::api::Write;
use raft_kv_protocol::client::{Call, LeaseTimer};
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;

#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub(crate) requester: Requester,
    requested_at: Instant,
    timer: Option<LeaseTimer>,
}

impl Lease {
    pub(crate) fn new(requester: Requester) -> Self {
        Self { requester, requested_at: Instant(0), timer: None }
    }

    /// The lease, if the client believed at its last poll that it has one.
    pub(crate) fn id(&self) -> Option<LeaseId> {
        self.timer.map(|timer| timer.id())
    }

    /// Whether there is neither a lease nor a request for one.
    pub(crate) fn is_absent(&self) -> bool {
        self.timer.is_none() && self.requester.is_idle()
    }

    /// Requests a lease of `ttl` seconds.
    pub(crate) fn grant(&mut self, cx: &mut Context<'_>, id: LeaseId, ttl: u64) {
        self.requested_at = cx.now;
        self.requester
            .start(cx, Call::new(Write::Grant { id: Some(id), ttl }.into(), Instant::MAX));
        cx.wake_at(cx.now);
    }

    /// Leaves the lease to expire.
    pub(crate) fn abandon(&mut self, cx: &mut Context<'_>) {
        self.timer = None;
        self.requester.cancel(cx);
    }

    /// Ends the lease, if there is one.
    pub(crate) fn revoke(&mut self, cx: &mut Context<'_>) {
        let Some(id) = self.id() else { return };
        self.abandon(cx);
        cx.report(Report::LeaseValid(id, cx.now));
        self.requester.start(cx, Call::new(Write::Revoke { id }.into(), Instant::MAX));
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if let Some(call) = self.timer.as_mut().and_then(|timer| timer.renew(cx.now)) {
            self.requester.start(cx, call);
        }
        let response = self.requester.poll(cx);
        match (&mut self.timer, &response) {
            (Some(timer), Some(response)) => timer.on_response(cx.now, response),
            (None, Some(Ok(Reply::Lease(lease)))) => {
                self.timer = Some(LeaseTimer::new(lease, self.requested_at));
            }
            _ => {}
        }
        let Some(timer) = self.timer else { return };
        if timer.is_lost(cx.now) {
            return self.abandon(cx);
        }
        if response.is_some() {
            cx.report(Report::LeaseValid(timer.id(), timer.lost_at()));
            let is_timely = timer.deadline() <= cx.now + timer.ttl() / 3;
            cx.actions.push(Action::Check(ensure(is_timely, Property::Availability, || {
                format!("after {response:?}, a holder does not renew in time: {timer:?}")
            })));
        }
        cx.wake_at(timer.deadline());
    }
}
