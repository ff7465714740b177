//! Finds a node that has stopped answering, or whose state machine gets no entries.

use super::findings::{Findings, Needs, Observation};
use super::waits::Waits;
use super::{Action, CALL_MS_MAX, Moment, Nodes};
use crate::applied::Applied;
use crate::cause::Cause;
use crate::describe::duration;
use crate::trace::{Body, Event, NodeId, Role, Trace};
use std::collections::BTreeMap;

/// A live node prints something within this time, even if it is cut off, because it times out.
const SILENCE_MS_MAX: f64 = 2_000.0;

pub(super) struct Liveness<'a> {
    applied: &'a Applied,
    machines: BTreeMap<NodeId, StateMachine>,
    /// A node has to handle a request, and to apply an entry.
    answer: Waits,
    apply: Waits,
    /// Whether `apply` events seem to count entries differently from the log.
    has_other_indexes: bool,
    /// The latest step of each node that was not a receipt.
    latest_activity: BTreeMap<NodeId, usize>,
}

#[derive(Default)]
struct StateMachine {
    /// The highest index that it has ever applied.
    highest: u64,
    /// The latest index that it has applied since the node started.
    current: Option<u64>,
    /// The last index of the snapshot with which the node started.
    start_index: u64,
}

impl<'a> Liveness<'a> {
    pub(super) fn new(applied: &'a Applied) -> Self {
        Self {
            applied,
            machines: BTreeMap::new(),
            answer: Waits::default(),
            apply: Waits::default(),
            has_other_indexes: false,
            latest_activity: BTreeMap::new(),
        }
    }

    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        let id = moment.id;
        let machine = self.machines.entry(id).or_default();
        match moment.action {
            Action::Receive(message) => {
                if message.is_from_leader() || matches!(message.body, Body::RequestVote { .. }) {
                    self.await_answer(moment, findings);
                }
                // Without a clock, only heartbeats tell a delay from a burst of messages.
                if moment.trace.given.time || message.is_heartbeat() {
                    self.await_apply(moment, message.from, findings);
                }
                return;
            }
            Action::Send(message) if !moment.trace.given.time && message.is_heartbeat() => {
                self.await_apply(moment, message.to, findings);
            }
            Action::Other(Event::Crash) => return,
            Action::Other(Event::Blocked) => {
                let place = moment.trace.source(moment.step).map(|at| format!(" at {at}"));
                let what = format!(
                    "Node {id} is blocked{} while it holds its lock, so it can do nothing else.",
                    place.unwrap_or_default()
                );
                let related = moment.node.state_step;
                let cause = Cause::SilentNode;
                let blocked = Observation { cause, step: moment.step, related, what };
                // The node may stay blocked while the others make progress.
                findings.add_until(usize::MAX, Needs::Times(1), blocked);
                return;
            }
            Action::Other(Event::Start) => {
                machine.current = None;
                self.apply.end_all(id);
            }
            Action::FirstState => machine.start_index = moment.node.log.base().index,
            Action::Other(Event::ApplySnapshot { index }) => {
                machine.advance(*index);
                self.apply.end_all(id);
            }
            Action::Other(Event::Apply { index, command }) => {
                let entry = moment.node.log.entry(*index).filter(|_| moment.trace.given.commands);
                self.has_other_indexes |=
                    command.is_some() && entry.is_some_and(|entry| entry.command != *command);
                machine.check_resumption(moment, self.applied, *index, findings);
                machine.advance(*index);
                self.apply.end_all(id);
            }
            _ => {}
        }
        if matches!(moment.action, Action::State(_) | Action::Send(_) | Action::Other(Event::Start))
        {
            self.answer.end_all(id);
        }
        self.latest_activity.insert(id, moment.step);
    }

    fn await_answer(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        let id = moment.id;
        let related = self.latest_activity.get(&id).copied();
        if !moment.trace.given.sends {
            return;
        }
        self.answer.round(moment, id, 0, findings, |step| {
            let since = related.map(|step| format!(" since {}", moment.trace.line(step)));
            let what = format!(
                "Node {id} receives requests, but has printed no state and no reply{}.",
                since.unwrap_or_default()
            );
            Observation { cause: Cause::SilentNode, step, related, what }
        });
    }

    fn await_apply(&mut self, moment: &Moment<'_>, peer: NodeId, findings: &mut Findings<'_>) {
        let node = moment.node;
        if !moment.trace.given.apply || self.has_other_indexes || node.state_step.is_none() {
            return;
        }
        // A state machine may have kept its contents across a restart, or have loaded a snapshot.
        let machine = &self.machines[&moment.id];
        let mut reached = machine.current.unwrap_or(machine.highest.max(machine.start_index));
        if !moment.trace.given.apply_snapshot {
            reached = reached.max(node.log.base().index);
        }
        let commit = node.status.commit;
        let Some(due) = self.applied.first_command(&node.log, reached + 1..commit + 1) else {
            self.apply.end(moment.id, peer);
            return;
        };
        self.apply.round(moment, peer, due, findings, |step| {
            let what = format!(
                "Node {} has commitIndex {commit}, but does not apply entry {due}.",
                moment.id
            );
            Observation { cause: Cause::NotApplied, step, related: None, what }
        });
    }

    pub(super) fn finish(self, trace: &Trace, nodes: &Nodes, findings: &mut Findings<'_>) {
        self.answer.finish(findings);
        if !self.has_other_indexes {
            self.apply.finish(findings);
        }
        // Silence is a node's own fault only if the trace would have shown its crash.
        if !trace.given.crash || !trace.given.real_order || trace.test.failure.is_none() {
            return;
        }
        let end = super::summary::end(trace);
        for (id, &step) in &self.latest_activity {
            let is_up = nodes[id].latest_step.is_some()
                || trace.steps[end + 1..].iter().any(|later| later.node == *id);
            // A leader has no election timer. If it is cut off, it may wait for its calls to fail.
            let is_leader = nodes[id].status.role == Role::Leader;
            let silence_ms_max = if is_leader { CALL_MS_MAX } else { SILENCE_MS_MAX };
            if let Some(silence_ms) = trace.elapsed_ms(step, end).filter(|_| is_up)
                && silence_ms >= silence_ms_max
            {
                let what = format!(
                    "Node {id} has not crashed, but does nothing in the last {} of the run. It is \
                     blocked, or its election timer does not fire.",
                    duration(silence_ms)
                );
                let silence = Observation { cause: Cause::SilentNode, step, related: None, what };
                findings.add_until(end, Needs::FailedTest, silence);
            }
        }
    }
}

impl StateMachine {
    fn advance(&mut self, index: u64) {
        self.current = Some(index);
        self.highest = self.highest.max(index);
    }

    /// Looks at the first entry after a restart. Beginning later than the snapshot is right for a
    /// state machine that is on disk, which goes on about where it was.
    fn check_resumption(
        &self,
        moment: &Moment<'_>,
        applied: &Applied,
        index: u64,
        findings: &mut Findings<'_>,
    ) {
        let log = &moment.node.log;
        let covered = self.start_index.max(log.base().index);
        if self.current.is_some() || index > self.highest + 1 || moment.node.state_step.is_none() {
            return;
        }
        let Some(skipped) = applied.first_command(log, covered + 1..index) else { return };
        let what = format!(
            "After its restart, node {} applied entry {index} first, and skipped entry {skipped}. \
             That is right only if its state machine is on disk.",
            moment.id
        );
        let is_off_by_one = index == covered + 2 && index < self.highest;
        let gap = Observation { cause: Cause::NotApplied, step: moment.step, related: None, what };
        findings.add(if is_off_by_one { Needs::Times(1) } else { Needs::FailedTest }, gap);
    }
}
