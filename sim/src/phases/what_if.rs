//! What-if mode: a playground run with an injected bug continues past the first violation, until
//! the scripted client observes [`Harm`].

use crate::checker::{Check, CheckFailure};
use crate::cluster::Sim;
use crate::faults::Command;
use crate::harm::Harm;
use crate::linearizability::Operation;
use crate::node::Node;
use raft_kv_consensus::Raft;
use raft_kv_consensus::internal::injected::Bug;
#[cfg(injected_bugs)]
use raft_kv_consensus::internal::injected::inject;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Replica;
use std::collections::BTreeMap;

/// The state of what-if mode.
#[derive(Clone, Debug)]
pub(super) struct WhatIf {
    bug: Bug,
    /// For a liveness bug: a cluster with correct code that receives the same commands. It
    /// distinguishes a stall caused by the bug from one that the faults would cause anyway.
    control: Option<Box<Sim>>,
    /// The last acknowledged write to each key, with its log index.
    acknowledged: BTreeMap<Bytes, (Operation, Index)>,
    harm: Option<Harm>,
}

impl Sim {
    /// Makes the run continue after its first violation, until there is [`Sim::harm`]. Call this on
    /// a new [playground](crate::Options::playground), and inject `bug` whenever it runs.
    ///
    /// The invariant checker stops at the first violation, because its model no longer describes
    /// the cluster. [`Sim::committed_term`] and [`Sim::effects`] then stop growing.
    pub fn continue_until_harm(&mut self, bug: Bug) {
        // Only this bug costs availability without causing a wrong response.
        let control = (bug == Bug::PromotesAtOnce).then(|| {
            let mut control = Box::new(self.clone());
            control.trace.turn_off();
            control
        });
        self.what_if = Some(WhatIf { bug, control, acknowledged: BTreeMap::new(), harm: None });
    }

    /// Returns the harm that ended a run in what-if mode, if any.
    pub fn harm(&self) -> Option<&Harm> {
        self.what_if.as_ref()?.harm.as_ref()
    }

    /// In what-if mode, records the first failed check and lets the current event continue.
    /// Otherwise returns `check` unchanged.
    pub(super) fn tolerate(&mut self, check: Check) -> Check {
        match check {
            Err(failure) if self.what_if.is_some() => {
                if self.violation.is_none() {
                    self.record_violation(failure);
                }
                Ok(())
            }
            check => check,
        }
    }

    pub(super) fn end_with_harm(&mut self, harm: Harm) {
        let Some(what_if) = &mut self.what_if else { return };
        let failure = CheckFailure { property: harm.kind.property(), facts: harm.facts.clone() };
        what_if.harm = Some(harm);
        self.record_violation(failure);
        self.is_over = true;
    }

    /// Checks the history after `response` has completed the operation at `position`.
    pub(super) fn check_completed(&mut self, position: usize, response: &Response) -> Check {
        let linearizable = self.check_history_so_far();
        let Some(what_if) = &mut self.what_if else { return linearizable };
        let operation = &self.workload.history()[position];
        if linearizable.is_err() {
            let leaders = self.nodes.iter().filter(|node| node.is_leader());
            let leaders = leaders.filter_map(Node::replica).map(Replica::raft);
            let term = leaders.clone().map(Raft::term).max();
            let latest = leaders.filter(|raft| Some(raft.term()) == term);
            let logs: Vec<_> = latest.map(Raft::log).collect();
            let acknowledged = what_if.acknowledged.get(&operation.key);
            let harm = Harm::of_response(operation, acknowledged, &logs);
            self.end_with_harm(harm);
        } else if let Ok(Reply::Txn(result)) = response
            && let Some(receipt) = result.receipt.filter(|_| result.succeeded)
        {
            what_if.acknowledged.insert(operation.key.clone(), (operation.clone(), receipt.index));
        }
        Ok(())
    }

    /// Advances the control cluster to the current time, then executes `command` on it.
    pub(super) fn advance_control(&mut self, command: Option<&Command>) {
        let Some(WhatIf { bug, control: Some(control), .. }) = &mut self.what_if else { return };
        inject(None);
        control.run_until(self.now);
        if let Some(command) = command {
            control.command(command.clone());
        }
        inject(Some(*bug));
    }

    /// Reports a stall if a check has failed, and the client has waited a whole election timeout
    /// longer for its current operation than the control cluster's client did.
    pub(super) fn stall(&self) -> Option<Harm> {
        let control = self.what_if.as_ref()?.control.as_ref()?;
        if self.violation.is_none() || self.is_over {
            return None;
        }
        let position = self.pending_operation()?.operation;
        let (pending, served) = (&self.history()[position], control.history().get(position)?);
        let expected = Instant(served.returned?) - Instant(served.invoked);
        let limit = expected + self.options.timing.election_timeout_max;
        let is_same = (&served.key, &served.call) == (&pending.key, &pending.call);
        (is_same && served.result.is_some() && self.now - Instant(pending.invoked) >= limit)
            .then(|| Harm::of_stall(pending, self.now, expected))
    }
}

/// This build has no bugs to switch on or off.
#[cfg(not(injected_bugs))]
fn inject(_: Option<Bug>) {}
