//! Decides when something that a node owes is overdue.
//!
//! A correct node may commit, apply or retry a little later, in another thread. A trace need not
//! have a clock, so a delay is measured in *rounds*: exchanges with one peer that show the node to
//! be alive, and the debt to be unpaid. A burst of messages can make many rounds in a moment, so
//! times must agree where the trace has them.

use super::Moment;
use super::findings::{Findings, Needs, Observation};
use crate::describe::duration;
use crate::trace::NodeId;
use std::collections::BTreeMap;

/// When a wait is too long.
struct Limit {
    rounds: u32,
    milliseconds: f64,
    rounds_without_clock: u32,
}

/// The limit on a wait that ends well after all.
const WAIT_LIMIT: Limit = Limit { rounds: 6, milliseconds: 1_000.0, rounds_without_clock: 40 };

/// The limit on a wait that is still open when the trace ends, unless the test has passed.
const WAIT_LIMIT_AT_END: Limit = Limit { rounds: 4, milliseconds: 300.0, rounds_without_clock: 4 };

/// The open waits for one kind of debt, by the node that owes it and the peer of the rounds.
#[derive(Default)]
pub(super) struct Waits(BTreeMap<(NodeId, NodeId), Wait>);

struct Wait {
    /// The index that the debt is about.
    index: u64,
    first_step: usize,
    latest_step: usize,
    rounds: u32,
    /// Written once there are enough rounds for it to matter.
    observation: Option<Observation>,
    reported_at: Option<usize>,
}

impl Waits {
    /// Counts a round. Another `index` than in the previous round begins a new wait. `describe`
    /// gets the step of the first round.
    pub(super) fn round(
        &mut self,
        moment: &Moment<'_>,
        peer: NodeId,
        index: u64,
        findings: &mut Findings<'_>,
        describe: impl FnOnce(usize) -> Observation,
    ) {
        let new = || Wait {
            index,
            first_step: moment.step,
            latest_step: moment.step,
            rounds: 0,
            observation: None,
            reported_at: None,
        };
        let wait = self.0.entry((moment.id, peer)).or_insert_with(new);
        if wait.index != index {
            *wait = new();
        }
        wait.rounds += 1;
        wait.latest_step = moment.step;
        if wait.rounds == WAIT_LIMIT_AT_END.rounds {
            wait.observation = Some(describe(wait.first_step));
        }
        if wait.reported_at.is_none() {
            wait.report_if_over(&WAIT_LIMIT, findings);
        }
    }

    /// Ends the wait of `node` whose rounds are with `peer`.
    pub(super) fn end(&mut self, node: NodeId, peer: NodeId) {
        self.0.remove(&(node, peer));
    }

    /// Ends that wait if it is about another index.
    pub(super) fn end_unless_about(&mut self, node: NodeId, peer: NodeId, index: u64) {
        if self.0.get(&(node, peer)).is_some_and(|wait| wait.index != index) {
            self.end(node, peer);
        }
    }

    /// Ends all waits of a node.
    pub(super) fn end_all(&mut self, node: NodeId) {
        self.0.retain(|(owner, _), _| *owner != node);
    }

    /// Reports the waits that are open at the end of the trace. One that has been reported before
    /// is reported again if it turns out to last into the stall.
    pub(super) fn finish(self, findings: &mut Findings<'_>) {
        if findings.trace.test.has_passed {
            return;
        }
        for mut wait in self.0.into_values() {
            if wait.reported_at.is_none_or(|step| {
                !findings.is_in_stall(step) && findings.is_in_stall(wait.latest_step)
            }) {
                wait.report_if_over(&WAIT_LIMIT_AT_END, findings);
            }
        }
    }
}

impl Wait {
    fn report_if_over(&mut self, limit: &Limit, findings: &mut Findings<'_>) {
        let trace = findings.trace;
        let elapsed_ms = trace.elapsed_ms(self.first_step, self.latest_step);
        let is_over = match elapsed_ms {
            Some(elapsed_ms) => self.rounds >= limit.rounds && elapsed_ms >= limit.milliseconds,
            None => self.rounds >= limit.rounds_without_clock,
        };
        let Some(observation) = self.observation.as_ref().filter(|_| is_over) else { return };
        let time = elapsed_ms.map(|ms| format!(" and {}", duration(ms))).unwrap_or_default();
        let what = format!(
            "{} That is still so at {}, {} messages{time} later.",
            observation.what,
            trace.line(self.latest_step),
            self.rounds - 1
        );
        let observation = Observation { what, ..observation.clone() };
        findings.add_until(self.latest_step, Needs::Times(1), observation);
        self.reported_at = Some(self.latest_step);
    }
}
