//! The transition relation: the steps that a state enables within the bounds, and their successors.

use crate::explore::bounds::{Bounds, FaultBudget};
use crate::explore::cluster::Cluster;
use crate::explore::node::{Handling, Input, PacketId};
use crate::explore::space::Space;
use crate::explore::violation::Check;
use raft_kv_protocol::id::{NodeId, Term};

/// One input to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// The index of the node, which is its id minus 1.
    pub(crate) node_index: usize,
    pub(crate) input: Input,
    pub(crate) handling: Handling,
    /// Whether the delivered message also stays in flight.
    pub(crate) duplicated: bool,
}

impl Step {
    pub(crate) fn immediate(node_index: usize, input: Input) -> Self {
        Self { node_index, input, handling: Handling::Immediate, duplicated: false }
    }
}

impl Cluster {
    /// Fills `steps` with all steps that this state enables.
    pub(crate) fn steps(&self, space: &Space, bounds: &Bounds, steps: &mut Vec<Step>) {
        steps.clear();
        for node_index in 0..usize::from(bounds.nodes) {
            let first = steps.len();
            self.inputs(node_index, space, bounds, |input| {
                steps.push(Step::immediate(node_index, input));
            });
            let is_idle = space.node(self.nodes[node_index]).disk.in_flight.is_empty();
            for i in first..steps.len() {
                let step = steps[i];
                // A write that queues behind another in flight is slow anyway.
                if is_idle && self.has(FaultBudget::SlowWrite, bounds) {
                    steps.push(Step { handling: Handling::SlowDisk, ..step });
                }
                if self.has(FaultBudget::Batch, bounds) {
                    steps.push(Step { handling: Handling::Batched, ..step });
                }
            }
            if self.has(FaultBudget::Duplicate, bounds) {
                for once in first..steps.len() {
                    if matches!(steps[once].input, Input::Deliver(_)) {
                        steps.push(Step { duplicated: true, ..steps[once] });
                    }
                }
            }
            self.faults(node_index, space, bounds, |input| {
                steps.push(Step::immediate(node_index, input));
            });
        }
    }

    fn has(&self, kind: FaultBudget, bounds: &Bounds) -> bool {
        self.used[kind as usize] < bounds.limit(kind)
    }

    fn inputs(
        &self,
        node_index: usize,
        space: &Space,
        bounds: &Bounds,
        mut emit: impl FnMut(Input),
    ) {
        let node = space.node(self.nodes[node_index]);
        let (id, leads) = (node.id(), node.leads());
        let others = (1..=u64::from(bounds.nodes)).map(NodeId);
        let has = |kind| self.has(kind, bounds);
        for packet in self.net.packets() {
            if space.link_of(*packet).1 == id {
                emit(Input::Deliver(*packet));
            }
        }
        let may_time_out = if leads {
            has(FaultBudget::Heartbeat)
        } else {
            node.raft.term() < Term(u64::from(bounds.terms))
        };
        if may_time_out {
            emit(Input::Timeout);
        }
        if !node.disk.in_flight.is_empty() {
            emit(Input::Synced);
        }
        if leads && has(FaultBudget::Write) {
            emit(Input::Write(self.used[FaultBudget::Write as usize]));
        }
        if node.raft.leader().is_some() && has(FaultBudget::Read) {
            emit(Input::Read(self.used[FaultBudget::Read as usize]));
        }
        if node.raft.commit_index() > node.raft.snapshot_last().index && has(FaultBudget::Snapshot)
        {
            emit(Input::Snapshot);
        }
        if leads && has(FaultBudget::Change) {
            others.clone().for_each(|other| emit(Input::Change(other)));
            let configuration = node.raft.configuration();
            let is_new = |id: &NodeId| !configuration.members.contains_key(id);
            for by in others.clone().filter(is_new) {
                configuration
                    .voters
                    .iter()
                    .for_each(|node| emit(Input::Replace { node: *node, by }));
            }
        }
        if leads && has(FaultBudget::Transfer) {
            others.filter(|other| *other != id).for_each(|other| emit(Input::Transfer(other)));
        }
        if has(FaultBudget::DiskFull) {
            emit(Input::DiskFull(!node.raft.inspect().disk_is_full()));
        }
    }

    /// The enabled inputs that have no slow-disk or batched variant.
    fn faults(
        &self,
        node_index: usize,
        space: &Space,
        bounds: &Bounds,
        mut emit: impl FnMut(Input),
    ) {
        let node = space.node(self.nodes[node_index]);
        if node.needs_flush {
            emit(Input::Flush);
        }
        if node.until_deadline_us() > 0 && self.has(FaultBudget::LateWake, bounds) {
            emit(Input::LateWake);
        }
        if self.has(FaultBudget::Crash, bounds) {
            (0..=node.disk.in_flight.len() as u8).for_each(|kept| emit(Input::Crash { kept }));
        }
        if self.has(FaultBudget::Wipe, bounds) {
            emit(Input::Wipe);
        }
    }

    /// Fills `after` with the successors of `step`: none if it changes nothing or exceeds the
    /// bounds, several if a link overflows.
    pub(crate) fn successors(
        &self,
        step: Step,
        space: &mut Space,
        bounds: &Bounds,
        after: &mut Vec<Self>,
    ) -> Check {
        after.clear();
        let Step { node_index, input, handling, duplicated } = step;
        let before = self.nodes[node_index];
        let outcome = space.lookup(before, input, handling)?;
        // A message that changes nothing can stay in flight. This hides no behaviour, because it
        // can still be dropped when its link overflows.
        let is_noop = outcome.to == before && outcome.sent.is_empty() && outcome.reads.is_empty();
        let is_redundant = handling == Handling::SlowDisk && !outcome.wrote;
        let exceeds_terms = space.node(outcome.to).raft.term() > Term(u64::from(bounds.terms));
        if is_noop || is_redundant || exceeds_terms {
            return Ok(());
        }
        let mut next = *self;
        let elapsed_us = space.node(before).until_deadline_us();
        if bounds.has_leases() && input == Input::Timeout && elapsed_us > 0 {
            if !self.has(FaultBudget::Tick, bounds) {
                return Ok(());
            }
            next.used[FaultBudget::Tick as usize] += 1;
            for other in (0..usize::from(bounds.nodes)).filter(|other| *other != node_index) {
                let node = &mut next.nodes[other];
                *node = space.lookup(*node, Input::Pass(elapsed_us), Handling::Immediate)?.to;
            }
        }
        next.nodes[node_index] = outcome.to;
        let led = space.node(before).leads();
        for kind in step.budgets_used(led) {
            next.used[kind as usize] += 1;
        }
        match input {
            Input::Deliver(packet) if !duplicated => next.net.remove(packet),
            Input::Read(token) => {
                next.reads[usize::from(token)] = space.commits.get(self.last_commit).index + 1;
            }
            _ => {}
        }
        next.check_move(before, node_index, &outcome, space, bounds)?;
        next.send(&outcome.sent, space, bounds, after);
        Ok(())
    }

    /// Adds `sent` to the network. If a link overflows, branches on every choice of messages to
    /// keep.
    fn send(mut self, sent: &[PacketId], space: &Space, bounds: &Bounds, after: &mut Vec<Self>) {
        let Some(first) = sent.first() else { return after.push(self) };
        let link = space.link_of(*first);
        let (mut on_link, rest): (Vec<PacketId>, Vec<PacketId>) =
            sent.iter().partition(|packet| space.link_of(**packet) == link);
        on_link.extend(self.net.packets().iter().filter(|packet| space.link_of(**packet) == link));
        on_link.sort_unstable();
        on_link.dedup();
        on_link.iter().for_each(|packet| self.net.remove(*packet));
        let stay = on_link.len().min(bounds.link) as u32;
        for choice in (0u32..1 << on_link.len()).filter(|choice| choice.count_ones() == stay) {
            let mut next = self;
            for (bit, packet) in on_link.iter().enumerate() {
                if choice & 1 << bit != 0 {
                    next.net.insert(*packet);
                }
            }
            next.send(&rest, space, bounds, after);
        }
    }
}

impl Step {
    /// The budgets that this step consumes. `led` tells whether the node was leader before it.
    fn budgets_used(&self, led: bool) -> impl Iterator<Item = FaultBudget> {
        let for_input = match self.input {
            Input::Deliver(_) | Input::Synced | Input::Pass(_) | Input::Flush => None,
            Input::Timeout => led.then_some(FaultBudget::Heartbeat),
            Input::LateWake => Some(FaultBudget::LateWake),
            Input::Crash { .. } => Some(FaultBudget::Crash),
            Input::Write(_) => Some(FaultBudget::Write),
            Input::Read(_) => Some(FaultBudget::Read),
            Input::Snapshot => Some(FaultBudget::Snapshot),
            Input::Change(_) | Input::Replace { .. } => Some(FaultBudget::Change),
            Input::Transfer(_) => Some(FaultBudget::Transfer),
            Input::DiskFull(_) => Some(FaultBudget::DiskFull),
            Input::Wipe => Some(FaultBudget::Wipe),
        };
        let for_handling = match self.handling {
            Handling::Immediate => None,
            Handling::SlowDisk => Some(FaultBudget::SlowWrite),
            Handling::Batched => Some(FaultBudget::Batch),
        };
        let for_duplicate = self.duplicated.then_some(FaultBudget::Duplicate);
        [for_input, for_handling, for_duplicate].into_iter().flatten()
    }
}
