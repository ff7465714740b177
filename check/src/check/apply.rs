//! The order in which entries and snapshots reach a node's state machine (§5.3, §7).

use super::{Current, Verdict, broken};
use crate::applied::Applied;
use crate::rule::Rule;
use crate::trace::{Body, Message, Trace};
use std::mem;

#[derive(Default)]
pub(super) struct StateMachine {
    /// The latest index that it has applied since the node started, or 0.
    index: u64,
    latest_step: Option<usize>,
    /// The index up to which it may be without having logged so. A state machine may keep its
    /// contents across a restart, or read the node's snapshot from the disk by itself.
    restored: u64,
    /// The highest index of a snapshot that the node has received.
    received: u64,
}

impl StateMachine {
    pub(super) fn crash(&mut self) {
        self.restored = self.restored.max(mem::take(&mut self.index)).max(self.received);
        self.latest_step = None;
    }

    /// Takes note of the snapshot in the node's first state.
    pub(super) fn start(&mut self, now: &Current) {
        self.restored = self.restored.max(now.log.base().index);
    }

    pub(super) fn receive(&mut self, message: &Message) {
        if let Body::InstallSnapshot { last } = message.body {
            self.received = self.received.max(last.index);
        }
    }

    pub(super) fn apply_snapshot(&mut self, step: usize, index: u64) -> Verdict {
        let previous = mem::replace(&mut self.index, index);
        let cause = self.latest_step.replace(step);
        if index < previous {
            let what = format!(
                "applied a snapshot up to entry {index} after entry {previous}, which takes its \
                 state machine back."
            );
            return broken(Rule::Apply, cause, what);
        }
        Ok(())
    }

    pub(super) fn apply(
        &mut self,
        trace: &Trace,
        applied: &Applied,
        now: &Current,
        step: usize,
        index: u64,
    ) -> Verdict {
        let previous = mem::replace(&mut self.index, index);
        let cause = self.latest_step.replace(step);
        if (1..=previous).contains(&index) {
            let what = format!("applied entry {index} after entry {previous}.");
            return broken(Rule::Apply, cause, what);
        }
        let mut covered = if cause.is_none() { self.restored } else { previous };
        if !trace.given.apply_snapshot {
            covered = covered.max(self.received).max(now.log.base().index);
        }
        // Without a state, it is unknown which snapshot the node has started from.
        match applied.first_command(&now.log, covered + 1..index).filter(|_| now.is_known) {
            Some(skipped) => {
                let what = format!("applied entry {index}, but has skipped entry {skipped}.");
                broken(Rule::Apply, cause, what)
            }
            None => Ok(()),
        }
    }
}
