//! An operator who applies files of settings to keys that the other clients change too.

use crate::checker::{PlanReport, Report};
use crate::client::{Api, Context, Requester};
use crate::sometimes::Point;
use raft_kv_admin::apply::{Desired, Plan};
use raft_kv_protocol::api::{KeyRange, Range, RangeResult, Read, Write};
use raft_kv_protocol::client::Call;
use raft_kv_protocol::request::{Request, Response, TxnLimits};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The store's clients write keys that start with this, and those of the history do not.
const PREFIX: &str = "a";

#[derive(Clone, Debug)]
pub(crate) struct Applier {
    requester: Requester,
    apply: Option<Apply>,
    due_at: Instant,
}

#[derive(Clone, Debug)]
struct Apply {
    desired: Desired,
    limits: TxnLimits,
    /// Set by the first list.
    plan: Option<Plan>,
    /// Whether the next request lists the keys.
    must_list: bool,
}

impl Applier {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { requester: Requester::new(Api::Native, timeout), apply: None, due_at: Instant(0) }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            return self.requester.cancel(cx);
        }
        let think_max = cx.options.timing.election_timeout_min;
        if self.requester.is_idle() && cx.is_due(self.due_at) {
            self.apply = self.apply.take().or_else(|| Apply::choose(cx));
            let Some(request) = self.apply.as_ref().and_then(|apply| apply.next_request(cx)) else {
                (self.apply, self.due_at) = (None, cx.pause(think_max * 4));
                return;
            };
            self.requester.start(cx, Call::new(request, Instant::MAX));
        }
        let Some(response) = self.requester.poll(cx) else { return };
        self.due_at = cx.pause(think_max);
        self.apply.take_if(|apply| apply.on_response(response, cx).is_none());
    }
}

impl Apply {
    fn choose(cx: &mut Context<'_>) -> Option<Self> {
        let (replica, random) = (cx.random_replica()?, &mut *cx.random);
        let mut desired = Desired { prunes: random.chance(300_000), ..Desired::default() };
        for key in ["a", "a/0", "a/1", "a/2"] {
            if random.chance(700_000) {
                desired.values.insert(key.into(), random.pick(&["x", "y"]).into());
            }
        }
        let mut limits = replica.status().txn_limits;
        limits.operations_max = limits.operations_max.min(random.pick(&[1, 2, 128]));
        Some(Self { desired, limits, plan: None, must_list: true })
    }

    /// Returns `None` once all is written.
    fn next_request(&self, cx: &mut Context<'_>) -> Option<Request> {
        let Some(plan) = self.plan.as_ref().filter(|_| !self.must_list) else {
            return Some(Read::Range(Range::new(KeyRange::Prefix(PREFIX.into()))).into());
        };
        let write = plan.next_txn().map(Write::Txn);
        let finished = PlanReport::Finished { was_interrupted: false };
        cx.report(Report::Plan(write.clone().map_or(finished, PlanReport::Sent)));
        write.map(Request::from)
    }

    /// Returns `None` if the apply stops.
    fn on_response(&mut self, response: Response, cx: &mut Context<'_>) -> Option<()> {
        if let Some(plan) = self.plan.as_mut().filter(|_| !self.must_list) {
            self.must_list = !plan.on_response(response).ok()?;
            cx.sometimes.hit_if(self.must_list, Point::ApplyConflict);
            return Some(());
        }
        let RangeResult { items, revision, .. } = response.ok()?.try_into().ok()?;
        let later = Plan::new(&self.desired, items, revision, self.limits).ok()?;
        self.must_list = false;
        match &mut self.plan {
            Some(plan) => plan.refresh(later).ok(),
            None => {
                cx.report(Report::Plan(PlanReport::ApplyPreviewed(later.steps().to_vec())));
                self.plan = Some(later);
                Some(())
            }
        }
    }
}
