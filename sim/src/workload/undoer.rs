//! An operator who takes changes back while the other clients go on, and is often interrupted.

use crate::checker::{PlanReport, Report};
use crate::client::{Api, Context, Requester};
use crate::sometimes::Point;
use raft_kv_admin::plan::{
    BatchId, Checkpoint, Filter, Goal, Instruction, Journal, Planner, Selection, Step, Writer,
};
use raft_kv_protocol::api::{Author, KeyRange, UNDO_VERSION};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Request, Response, TxnLimits};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// A plan is given up after this many refusals, because the store may stay full.
const REFUSALS_MAX: u32 = 8;

#[derive(Clone, Debug)]
pub(crate) struct Undoer {
    requester: Requester,
    plan: Option<Plan>,
    due_at: Instant,
}

#[derive(Clone, Debug)]
struct Plan {
    selection: Selection,
    limits: TxnLimits,
    planner: Planner,
    steps: Vec<Step>,
    /// Whether the cluster can compare since when a key is absent.
    has_baseline: bool,
    /// Set once the planner has finished.
    writer: Option<Writer>,
    /// The writer's batch whose request is in flight.
    batch: Option<BatchId>,
    is_interrupted: bool,
    refusals: u32,
}

impl Undoer {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { requester: Requester::new(Api::Native, timeout), plan: None, due_at: Instant(0) }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            return self.requester.cancel(cx);
        }
        let think_max = cx.options.timing.election_timeout_min;
        if self.requester.is_idle() && cx.is_due(self.due_at) {
            self.plan = self.plan.take().or_else(|| Plan::choose(cx));
            let Some(request) = self.plan.as_mut().and_then(|plan| plan.next_request(cx)) else {
                (self.plan, self.due_at) = (None, cx.pause(think_max * 4));
                return;
            };
            let is_cut = matches!(request, Request::Write { .. }) && cx.random.chance(300_000);
            let deadline = if is_cut { cx.random_deadline() } else { Instant::MAX };
            self.requester.start(cx, Call::new(request, deadline));
        }
        let Some(response) = self.requester.poll(cx) else { return };
        self.due_at = cx.pause(if response.is_ok() { think_max / 8 } else { think_max * 2 });
        self.plan.take_if(|plan| !plan.on_response(response, cx));
    }
}

impl Plan {
    fn choose(cx: &mut Context<'_>) -> Option<Self> {
        let (replica, random) = (cx.random_replica()?, &mut *cx.random);
        let (store, reach) = (replica.store(), random.pick(&[3, 10, 40]));
        let now = store.revision().0;
        let at = Revision(random.between(now.saturating_sub(reach).max(1), now));
        let goal = match random.below(5) {
            0 => Goal::Revert(at),
            1 => Goal::RevertToState(at),
            2 => Goal::Undo { first: at, last: None },
            _ => Goal::Undo { first: at, last: Some(Revision(random.between(at.0, now))) },
        };
        let author = store.changes_after(at).flatten().next().and_then(|it| it.stamp.author);
        let filter = Filter {
            // The history of the single-key clients must have every write to their keys.
            patterns: ["a*", "b*", "c", "lock*"].map(Bytes::from).to_vec(),
            excluded: random.pick(&[vec![], vec![], vec!["a/*".into()], vec!["b".into()]]),
            user: match author.as_deref() {
                Some(Author::User(name)) if random.chance(500_000) => Some(name.to_string()),
                _ => None,
            },
            deletes_only: random.chance(150_000),
            ..Filter::default()
        };
        let split = vec![KeyRange::Prefix("a".into()), KeyRange::Key("b".into())];
        let all = vec![KeyRange::Prefix(Bytes::new())];
        let ranges = if random.chance(200_000) { split } else { all };
        let (overwrites, includes_leased) = (random.chance(300_000), random.chance(500_000));
        let selection = Selection {
            goal,
            ranges,
            filter,
            overwrites,
            includes_leased,
            includes_taken_addresses: false,
        };
        let has_baseline = replica.cluster_version() >= UNDO_VERSION;
        let mut limits = replica.status().txn_limits;
        limits.operations_max = limits.operations_max.min(random.pick(&[1, 2, 128]));
        // The size of a step depends on the platform, and the run must not.
        let planner = Planner::new(selection.clone(), limits, random.pick(&[0, usize::MAX]));
        cx.report(Report::Plan(PlanReport::Started));
        Some(Self {
            selection,
            limits,
            planner,
            steps: Vec::new(),
            has_baseline,
            writer: None,
            batch: None,
            is_interrupted: false,
            refusals: 0,
        })
    }

    /// Returns `None` once the plan is finished.
    fn next_request(&mut self, cx: &mut Context<'_>) -> Option<Request> {
        if let Some(read) = self.planner.next_read() {
            return Some(read.into());
        }
        let baseline = self.has_baseline.then(|| self.planner.baseline().clone());
        let writer = self.writer.get_or_insert_with(|| {
            let (selection, steps) = (self.selection.clone().into(), self.steps.clone());
            let revision = baseline.as_ref().map(|baseline| baseline.revision);
            cx.report(Report::Plan(PlanReport::Previewed(selection, self.limits, steps, revision)));
            Writer::new(self.limits, Checkpoint::default(), Journal::default())
                .since(baseline, false)
        });
        let request = match writer.poll(|index| self.steps.get(index as usize).cloned()) {
            Instruction::Send(batch, request) => {
                self.batch = Some(batch);
                Some(request)
            }
            Instruction::Finish => None,
            other => unreachable!("{other:?} without a layer or a request in flight"),
        };
        cx.report(Report::Plan(match &request {
            Some(Request::Write { write, .. }) => PlanReport::Sent(write.clone()),
            Some(_) => return request,
            None => PlanReport::Finished { was_interrupted: self.is_interrupted },
        }));
        request
    }

    /// Returns whether the plan goes on.
    fn on_response(&mut self, response: Response, cx: &mut Context<'_>) -> bool {
        let Some((writer, batch)) = self.writer.as_mut().zip(self.batch.take()) else {
            let Ok(part) = self.planner.on_response(response) else { return false };
            cx.sometimes.hit_if(!part.is_empty() && !self.steps.is_empty(), Point::PlanInParts);
            self.steps.extend(part);
            return true;
        };
        match writer.on_response(batch, response) {
            Ok(skipped) => cx.report(Report::Plan(PlanReport::Skipped(skipped))),
            Err(error) => {
                let is_full = matches!(error, Error::QuotaExceeded { .. });
                cx.sometimes.hit_if(is_full, Point::PlanAtQuota);
                self.is_interrupted = true;
                self.refusals += u32::from(error != Error::OutcomeUnknown);
                // The CLI starts again from its file, and the page keeps its writer.
                if cx.random.chance(500_000) {
                    let journal = writer.journal().clone();
                    let baseline = self.has_baseline.then(|| self.planner.baseline().clone());
                    *writer = Writer::new(self.limits, writer.checkpoint(), journal)
                        .since(baseline, false);
                }
            }
        }
        self.refusals < REFUSALS_MAX
    }
}
