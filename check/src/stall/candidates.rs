//! Finds a candidate that stays in one term for much longer than an election timeout.

use super::findings::{Findings, Needs, Observation};
use super::{Action, Moment};
use crate::cause::Cause;
use crate::describe::duration;
use crate::trace::{Event, NodeId, Role, Trace};
use std::collections::BTreeMap;

/// No election timeout with which a test could pass is this long.
const CAMPAIGN_MS_MAX: f64 = 3_000.0;

/// The step at which each candidate entered its term, until that has been observed.
#[derive(Default)]
pub(super) struct Candidates(BTreeMap<NodeId, usize>);

impl Candidates {
    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        let status = moment.node.status;
        match moment.action {
            Action::Other(Event::Start | Event::Crash) => _ = self.0.remove(&moment.id),
            Action::State(old) if (old.term, old.role) != (status.term, status.role) => {
                self.0.remove(&moment.id);
                self.0.extend((status.role == Role::Candidate).then_some((moment.id, moment.step)));
            }
            // These show that the node is alive.
            Action::Send(_) | Action::State(_) => {
                let since = self.0.get(&moment.id);
                if let Some(overdue) = since.and_then(|it| overdue(moment.trace, *it, moment.step))
                {
                    self.0.remove(&moment.id);
                    findings.add_until(moment.step, Needs::FailedTest, overdue);
                }
            }
            _ => {}
        }
    }

    /// A silent candidate may have been killed without a `crash`. That does not explain a majority
    /// of them, because no test can then expect progress.
    pub(super) fn finish(self, trace: &Trace, findings: &mut Findings<'_>) {
        let end = super::summary::end(trace);
        let stuck = Vec::from_iter(self.0.values().filter_map(|it| overdue(trace, *it, end)));
        if trace.given.real_order && stuck.len() >= trace.majority() {
            stuck.into_iter().for_each(|it| findings.add_until(end, Needs::FailedTest, it));
        }
    }
}

fn overdue(trace: &Trace, since: usize, now: usize) -> Option<Observation> {
    let elapsed_ms = trace.elapsed_ms(since, now).filter(|ms| *ms >= CAMPAIGN_MS_MAX)?;
    let what = format!(
        "Node {} became a candidate, and has started no other election {} later, at {}. Its \
         election timer does not fire.",
        trace.steps[since].node,
        duration(elapsed_ms),
        trace.line(now)
    );
    Some(Observation { cause: Cause::NoRetry, step: since, related: None, what })
}
