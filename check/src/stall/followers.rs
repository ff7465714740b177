//! Finds a follower that has no leader, and starts no election. This needs no `timer` events.

use super::findings::{Findings, Needs, Observation};
use super::{Action, Moment};
use crate::cause::Cause;
use crate::describe::duration;
use crate::trace::{Body, Event, Message, NodeId, Role};
use std::collections::BTreeMap;

/// The course's tests want a new leader within this time.
const PATIENCE_MS_MAX: f64 = 5_000.0;

/// Many implementations reset the timer for any higher term, as etcd does. It must still beat that
/// of a hopeless candidate once in this time.
const CONTEST_MS_MAX: f64 = 20_000.0;

/// This many refusals show that the node has run all the time, and could have kept its timer back.
const REFUSALS_MIN: usize = 10;

#[derive(Default)]
pub(super) struct Followers(BTreeMap<NodeId, Wait>);

/// The time since a node last had a reason to reset its timer.
struct Wait {
    since: usize,
    /// The same, or the step of a later term that it has adopted.
    term_since: usize,
    /// The step at which it has stopped leading, if it has had no leader and given no vote since.
    stepped_down: Option<usize>,
    refusals: usize,
    latest_refusal: Option<usize>,
}

impl Wait {
    fn new(since: usize) -> Self {
        Self { since, term_since: since, stepped_down: None, refusals: 0, latest_refusal: None }
    }
}

fn is_refusal(reply: &Message) -> bool {
    reply.agrees() == Some(false)
        || matches!(reply.body, Body::PreVoteReply { granted: false } | Body::InstallSnapshotReply)
}

impl Followers {
    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        let status = moment.node.status;
        let wait = self.0.entry(moment.id).or_insert(Wait::new(moment.step));
        let has_reason = match moment.action {
            Action::FirstState | Action::Other(Event::Start | Event::Crash) => true,
            Action::State(old) if old.role != status.role => {
                let stepped_down = (old.role == Role::Leader).then_some(moment.step);
                *wait = Wait { stepped_down, ..Wait::new(moment.step) };
                return;
            }
            Action::State(old) if old.term != status.term => {
                wait.term_since = moment.step;
                return;
            }
            Action::Receive(message) => {
                (message.is_from_leader() && message.term >= status.term)
                    || matches!(message.body, Body::Other { .. })
            }
            // A former leader may still send what it had built.
            Action::Send(message) => !is_refusal(message) && !message.is_from_leader(),
            Action::State(_) | Action::Other(_) => false,
        };
        if has_reason {
            *wait = Wait::new(moment.step);
            return;
        }
        if matches!(moment.action, Action::Send(reply) if is_refusal(reply)) {
            wait.refusals += 1;
            wait.latest_refusal = Some(moment.step);
        }
        let given = moment.trace.given;
        let is_alive = matches!(moment.action, Action::State(_) | Action::Send(_));
        let elapsed_ms = |since| moment.trace.elapsed_ms(since, moment.step).unwrap_or(0.0);
        let is_overdue = elapsed_ms(wait.term_since) >= PATIENCE_MS_MAX
            || elapsed_ms(wait.since) >= CONTEST_MS_MAX;
        // A node that is no voter has no timer.
        let is_judged = status.role == Role::Follower && given.sends && !given.membership;
        if is_alive && is_judged && is_overdue {
            wait.report(moment, elapsed_ms(wait.since), findings);
            *wait = Wait { stepped_down: wait.stepped_down, ..Wait::new(moment.step) };
        }
    }
}

impl Wait {
    fn report(&self, moment: &Moment<'_>, elapsed_ms: f64, findings: &mut Findings<'_>) {
        let is_busy = self.refusals >= REFUSALS_MIN;
        let (step, related, reason) = match (self.stepped_down, self.latest_refusal) {
            // The trace cannot tell the two mistakes apart, so it names the places of both.
            (Some(stepped_down), Some(step)) if is_busy => {
                let reason = format!(
                    "Since it stepped down, it has only refused {} requests, so its election \
                     timer has not been started again, or a refusal resets it.",
                    self.refusals
                );
                (step, Some(stepped_down), reason)
            }
            (Some(step), _) => {
                (step, None, "Its election timer has not fired since it stepped down.".to_owned())
            }
            (None, Some(step)) if is_busy => {
                let reason = format!(
                    "It has only refused {} requests, so a refusal resets its election timer, or \
                     that is stopped.",
                    self.refusals
                );
                (step, Some(self.since), reason)
            }
            (None, _) => (self.since, None, "Its election timer does not fire.".to_owned()),
        };
        let what = format!(
            "Node {} has heard from no leader and granted no vote for {}, up to {}, but starts no \
             election. {reason}",
            moment.id,
            duration(elapsed_ms),
            moment.trace.line(moment.step)
        );
        // The whole machine may have paused.
        let needs = if is_busy { Needs::Times(1) } else { Needs::FailedTest };
        let overdue = Observation { cause: Cause::NoTimeout, step, related, what };
        findings.add_until(moment.step, needs, overdue);
    }
}
