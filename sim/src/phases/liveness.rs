//! The end-of-run checks. After the fault phase, the cluster must elect a leader, converge and
//! answer all pending requests in time, and the client history must be linearizable.

use crate::checker::{Check, CheckFailure, Exemption, Property, View, ensure};
use crate::cluster::Sim;
use crate::linearizability::certificate::{Effect, certify};
use crate::linearizability::{self, Operation};
use crate::network::Endpoint;
use crate::node::Node;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_kv_consensus::{Goal, Log, Member};
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::request::StateCheckResult;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_replica::Replica;
use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

/// Maximum number of recovery periods. Another period is granted while the slowest member is
/// catching up, because replicating one entry per message can take long.
const RECOVERY_PERIODS_MAX: usize = 5;

/// One seed in this many also has its history checked by the linearizability search. A prime number
/// samples every focus.
const SEARCH_EVERY: u64 = 101;

impl Sim {
    /// Starts the stability phase once the cluster has recovered.
    pub(super) fn check_for_recovery(&mut self) -> Check {
        let awaits_recovery = self.is_recovering && self.stability.is_none();
        if awaits_recovery
            && self.workload.has_ended()
            && self.has_converged()
            && !self.is_compaction_pending()
            && self.wait().is_none()
            && !self.has_read_outage()
            && self.check_store_settled().is_ok()
            && !self.begin_repair_drill()?
            && !self.holds_space_drill()?
        {
            self.begin_stability_phase()
        } else {
            Ok(())
        }
    }

    /// Checks what must hold some time after the clients have stopped: every lease has ended, every
    /// watch has delivered what its node has applied, and the members' storage has no work left.
    fn check_store_settled(&self) -> Check {
        for node in &self.nodes {
            let is_settled = !node.is_up() || self.checker.have_watches_caught_up(node.id);
            ensure(is_settled, Property::Watch, || {
                format!("a watch at node {} never delivers its remaining changes", node.id)
            })?;
        }
        let leases = self.leader().map_or(0, |leader| leader.store().lease_count());
        ensure(leases == 0, Property::Lease, || format!("{leases} abandoned leases never end"))?;
        self.check_repaired()?;
        self.check_backfilled()?;
        self.healthy_members().try_for_each(check_storage_settled)
    }

    /// The members of the leader's configuration that have not failed permanently.
    pub(super) fn healthy_members(&self) -> impl Iterator<Item = &Node> {
        let members = self.leader().map(|leader| &leader.raft().configuration().members);
        let is_member = move |id| members.is_some_and(|members| members.contains_key(&id));
        self.nodes.iter().filter(move |node| !node.abandoned && is_member(node.id))
    }

    /// A request that a running node has not answered, or else what a client still waits for.
    fn wait(&self) -> Option<(Endpoint, &dyn Debug)> {
        for node in self.nodes.iter().filter(|node| node.is_up()) {
            if let Some(request) = self.checker.unanswered(node.id) {
                return Some((Endpoint::Node(node.id), request));
            }
        }
        let mut others = (self.workload.operator() + 1..).zip(&self.clients.others);
        others.find_map(|(number, client)| Some((Endpoint::Client(number), client.awaited()?)))
    }

    /// Whether the leader will compact its history, now or when that ages within the run.
    fn is_compaction_pending(&self) -> bool {
        self.leader().is_some_and(|leader| {
            let mut limits = self.options.limits_of(leader.raft().id());
            let timeout = self.options.faults.as_ref().map(|faults| faults.recovery_timeout);
            limits.history_retention.age.take_if(|age| Some(*age) >= timeout);
            leader.store().compaction_target(&limits, ClusterTime(u64::MAX)).is_some()
        })
    }

    /// Starts a recovery period and schedules the liveness check at its end.
    pub(super) fn begin_recovery_period(&mut self) {
        if let Some(timeout) = self.options.faults.as_ref().map(|faults| faults.recovery_timeout) {
            // Losses on a slow link cause a backlog of retransmissions that outlasts the faults.
            let backlog = self.network.busy_until().filter(|_| self.lags.is_empty());
            self.recovery_deadline = self.now.max(backlog.unwrap_or(self.now)) + timeout;
            self.lags.push(self.lag());
            self.queue.at(self.recovery_deadline, Event::LivenessCheck);
        }
    }

    /// Runs at the end of a recovery period or of the stability phase, and in the later phases.
    pub(super) fn check_liveness(&mut self) -> Check {
        if let Some(phase) = self.sick_phase {
            return self.check_sick_phase(phase);
        }
        if let Some(phase) = self.link_phase.clone() {
            return self.check_link_phase(phase);
        }
        let has_halted = self.atlas().allows_quorum_loss() && self.has_halted();
        if Exemption::HaltAfterQuorumLoss.applies_if(has_halted) {
            self.counters.halts += 1;
            self.is_over = true;
            return self.check_history();
        }
        if let Some(stability) = self.stability.clone() {
            return self.check_stability(stability);
        }
        if self.now < self.recovery_deadline || self.space_drill.is_running() {
            // This check belongs to an earlier period; a new recovery period has started since.
            return Ok(());
        }
        let is_catching_up = self.lags.last().is_some_and(|before| self.lag() < *before);
        if Exemption::SlowCatchUp.applies_if(is_catching_up)
            && self.lags.len() < RECOVERY_PERIODS_MAX
        {
            self.begin_recovery_period();
            return Ok(());
        }
        let has_disruptor = (0..self.nodes.len()).any(|index| self.is_disruptive(index));
        if Exemption::RemovedNodeWithoutPreVote.applies_if(has_disruptor) {
            self.begin_recovery_period();
            return self.for_each_node(Self::is_disruptive, |sim, index| {
                sim.nodes[index].abandoned = true;
                sim.crash(index)
            });
        }
        if self.has_converged() {
            if let Some((at, wait)) = self.wait() {
                let facts =
                    format!("a wait at {at} never ends: {wait:?};{}", self.describe_nodes());
                return Err(CheckFailure { property: Property::Availability, facts });
            }
            self.check_store_settled()?;
        }
        let pending =
            self.history().iter().filter(|operation| operation.returned.is_none()).count();
        let facts = format!(
            "the cluster did not recover in time; {pending} operations have no outcome:{}",
            self.describe_nodes()
        );
        Err(CheckFailure { property: Property::Liveness, facts })
    }

    /// Whether a removed node still takes itself for a voter, and has no pre-vote to hold it back.
    /// Its removal need not be committed: a leader sends it nothing after appending that entry.
    fn is_disruptive(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        let is_voter = |replica: &Replica| replica.raft().configuration().is_voter(node.id);
        let is_removed_in =
            |replica: &Replica| !replica.raft().configuration().members.contains_key(&node.id);
        !self.options.extensions.pre_vote
            && node.replica().is_some_and(is_voter)
            && self.most_up_to_date().is_some_and(is_removed_in)
    }

    /// The replica with the most up-to-date log, of those that have not failed permanently.
    fn most_up_to_date(&self) -> Option<&Replica> {
        let replicas = self.nodes.iter().filter(|node| !node.abandoned).filter_map(Node::replica);
        replicas.max_by_key(|replica| replica.raft().log().last())
    }

    /// Returns how far the lowest commit index among members trails the most up-to-date log, plus
    /// what their backfills lack.
    fn lag(&self) -> u64 {
        let up = || self.nodes.iter().filter(|node| !node.abandoned);
        let Some(newest) = self.most_up_to_date().map(Replica::raft) else { return 0 };
        let members = &newest.configuration().members;
        let members = up().filter(|node| members.contains_key(&node.id));
        let commits = members.filter_map(|node| Some(node.replica()?.raft().commit_index()));
        newest.log().last_index().0 - commits.min().unwrap_or_default().0 + self.backfill_lag()
    }

    /// Ends the run without a violation.
    pub(super) fn pass(&mut self) {
        self.is_over = true;
        self.trace.record(self.now, None, TraceEvent::Passed);
    }

    /// Checks every member's log and disk in full, and the client history.
    pub(super) fn check_final_state(&mut self) -> Check {
        let members = self.leader().map(|leader| leader.raft().configuration().members.clone());
        for node in &self.nodes {
            let is_member = members.as_ref().is_some_and(|members| members.contains_key(&node.id));
            let is_checked = is_member && !Exemption::AbandonedNode.applies_if(node.abandoned);
            let Some(replica) = node.replica().filter(|_| is_checked) else { continue };
            let is_verified = replica.status().state_check.result == StateCheckResult::Verified;
            self.coverage.sometimes.hit_if(is_verified, Point::StateVerified);
            let found = node.disk.read();
            let found = found.map_err(|error| CheckFailure {
                property: Property::Recovery,
                facts: format!("the disk of node {} cannot be read: {error}", node.id),
            })?;
            let state = found.snapshot.map(|snapshot| snapshot.store).unwrap_or_default();
            self.checker.check_final(&View::of(replica), &found.durable, &state)?;
        }
        self.check_history()
    }

    /// Checks linearizability after each response in an interactive run, which has no end. The
    /// history stays short because a person issues the requests.
    pub(super) fn check_history_so_far(&self) -> Check {
        if self.options.faults.is_some() {
            return Ok(());
        }
        match linearizability::check(self.workload.history().iter()) {
            Ok(()) => Ok(()),
            Err(found)
                if Exemption::UndecidedHistoryInPlayground
                    .applies_if(matches!(found, linearizability::Violation::Undecided { .. })) =>
            {
                Ok(())
            }
            Err(found) => {
                Err(CheckFailure { property: Property::Linearizability, facts: found.to_string() })
            }
        }
    }

    /// Checks linearizability, using the log's order as a certificate. On failure, and for a sample
    /// of seeds, also runs a search that does not use the log and must agree.
    fn check_history(&mut self) -> Check {
        let history: Vec<Operation> = self.workload.history().iter().cloned().collect();
        // The other clients have keys of their own, which the model checks.
        let keys: BTreeSet<_> = history.iter().map(|operation| &operation.key).collect();
        let effects = self.checker.effects().iter().filter(|effect| keys.contains(&effect.key));
        let effects: Vec<Effect> = effects.cloned().collect();
        let certified = certify(&history, &effects);
        let mut searched = Ok(());
        self.counters.certified += 1;
        if certified.is_err() || self.options.seed.is_multiple_of(SEARCH_EVERY) {
            self.counters.searched += 1;
            searched = linearizability::check(&history).map_err(|found| found.to_string());
        }
        let facts = match (certified, searched) {
            (Ok(unknown), Ok(())) => {
                let sometimes = &mut self.coverage.sometimes;
                sometimes.hit_if(unknown.happened > 0, Point::UnknownHappened);
                sometimes.hit_if(unknown.never > 0, Point::UnknownNeverHappened);
                return Ok(());
            }
            (Ok(_), Err(found)) => format!("{found}; but the log explains every operation"),
            (Err(facts), Ok(())) => format!("{facts}; but each key on its own is linearizable"),
            (Err(facts), Err(found)) => format!("{facts}; {found}"),
        };
        Err(CheckFailure { property: Property::Linearizability, facts })
    }

    /// Returns whether the cluster has converged: all members that are not abandoned follow one
    /// leader and have the same log, fully durable, committed and applied; no membership change is
    /// in progress; and no learner awaits promotion.
    pub(super) fn has_converged(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let configuration = leader.raft().configuration();
        let state = |replica: &Replica| {
            let (raft, log): (_, &Log) = (replica.raft(), replica.raft().log());
            (raft.term(), raft.leader(), log.last(), raft.commit_index(), replica.applied_index())
        };
        let is_idle = |replica: &Replica| {
            let (raft, last) = (replica.raft(), replica.raft().log().last_index());
            !raft.inspect().is_loading()
                && raft.log().durable() == last
                && replica.applied_index() == last
        };
        let is_settled = |member: &Member| {
            let node = &self.nodes[member.id.0 as usize - 1];
            let awaits_promotion =
                configuration.learners.get(&member.id).is_some_and(|g| *g != Goal::Stay);
            Exemption::AbandonedNode.applies_if(node.abandoned)
                || (member.incarnation == node.incarnation()
                    && !awaits_promotion
                    && node.replica().is_some_and(|o| is_idle(o) && state(o) == state(leader)))
        };
        !configuration.is_joint() && configuration.members.values().all(is_settled)
    }

    /// Returns the current leader, if any.
    pub(super) fn leader(&self) -> Option<&Replica> {
        // An abandoned node may still believe for a while that it is the leader.
        let is_leader = |index: &usize| !self.nodes[*index].abandoned && self.is_leader(*index);
        let leader = (0..self.nodes.len()).find(is_leader);
        leader.and_then(|index| self.nodes[index].replica())
    }

    pub(super) fn leader_id(&self) -> Option<NodeId> {
        self.leader().map(|leader| leader.raft().id())
    }

    /// Describes the state of every running node, for failure messages.
    pub(super) fn describe_nodes(&self) -> String {
        let mut describe_nodes = String::new();
        for node in &self.nodes {
            let Some(replica) = node.replica() else { continue };
            let (raft, last) = (replica.raft(), replica.raft().log().last());
            let _ = write!(
                describe_nodes,
                " node {} (incarnation {}) is {} in term {}, last entry {last}, durable {}, \
                 commit {}, applied {}, {};",
                node.id,
                node.incarnation(),
                raft.role_name(),
                raft.term(),
                raft.log().durable(),
                raft.commit_index(),
                replica.applied_index(),
                raft.configuration()
            );
        }
        describe_nodes
    }
}

/// Checks that a node has finished its checkpoints and its purge, has an intact journal, and has
/// freed what it has compacted.
fn check_storage_settled(node: &Node) -> Check {
    let Some(replica) = node.replica() else { return Ok(()) };
    let id = node.id;
    ensure(node.checkpoints.is_idle(), Property::ValueFiles, || {
        format!("node {id} never stops taking checkpoints")
    })?;
    ensure(!node.checkpoints.awaits_repetition, Property::ValueFiles, || {
        format!("node {id} never repeats the checkpoint that its driver has skipped")
    })?;
    let values = replica.store_status().values;
    ensure(!values.has_corrupt_journal, Property::ValueFiles, || {
        format!("node {id} never replaces its corrupt journal")
    })?;
    ensure(!values.is_purging, Property::ValueFiles, || {
        format!("node {id} never completes the purge of {:?}", replica.store().last_purge())
    })?;
    ensure(!replica.store().has_garbage(Revision(u64::MAX)), Property::Bounds, || {
        format!("node {id} never frees its compacted history")
    })
}

#[cfg(test)]
mod tests {
    use crate::{Command, Options, Packet, Property, Sim};
    use raft_kv_protocol::api::{Item, OpResult, RangeResult, Receipt, TxnResult};
    use raft_kv_protocol::error::Error;
    use raft_kv_protocol::id::{Index, Revision, Ticket};
    use raft_kv_protocol::request::{Reply, Response};

    /// Returns a cluster in which the scripted client has sent the request for `command`, and its
    /// ticket.
    fn with_request_in_flight(command: Command) -> (Sim, Ticket) {
        let mut sim = Sim::new(Options::playground(1, 1));
        sim.command(command);
        loop {
            let request = sim.flights().find_map(|flight| match flight.packet {
                Packet::Request { ticket, .. } => Some(ticket),
                Packet::Peer(_) | Packet::Response { .. } => None,
            });
            match request {
                Some(ticket) => return (sim, ticket),
                None => assert!(sim.step()),
            }
        }
    }

    fn write() -> Command {
        Command::Write { key: "k".into(), value: "v".into() }
    }

    #[test]
    fn read_of_an_unwritten_value_violates_linearizability() {
        let item = |value: &'static str| Item {
            key: "k".into(),
            value: Some(value.into()),
            create_revision: Revision(2),
            mod_revision: Revision(2),
            version: 1,
            lease: None,
        };
        let check = |response: Response| {
            let (mut sim, ticket) = with_request_in_flight(Command::Read { key: "k".into() });
            _ = sim.receive(ticket, response);
            sim.check_history().map_err(|broken| broken.property)
        };
        let found = |items: Vec<Item>| {
            let count = items.len() as u64;
            Ok(Reply::Range(RangeResult { revision: Revision(2), items, count, more: false }))
        };
        assert_eq!(check(found(Vec::new())), Ok(()));
        // The key was never written.
        assert_eq!(check(found(vec![item("v")])), Err(Property::Linearizability));
    }

    #[test]
    fn sequence_passed_for_the_latest_write_is_reported() {
        let outcome = |response: Response| {
            let (mut sim, ticket) = with_request_in_flight(write());
            sim.receive(ticket, response)
        };
        assert!(outcome(Err(Error::SequencePassed)).is_err());
        assert!(outcome(Err(Error::OutcomeUnknown)).is_ok());
    }

    #[test]
    fn playground_checks_its_history_after_every_response() {
        let check = |existed: bool| {
            let (mut sim, ticket) = with_request_in_flight(write());
            let reply = Reply::Txn(TxnResult {
                revision: Revision(2),
                succeeded: true,
                results: vec![OpResult::Put { revision: Revision(2), previous: None }],
                receipt: Some(Receipt {
                    index: Index(2),
                    replicas: None,
                    replaced: existed.into(),
                    conflict: None,
                }),
            });
            _ = sim.receive(ticket, Ok(reply));
            sim.check_history_so_far()
        };
        assert!(check(false).is_ok());
        let broken = check(true).expect_err("the key did not exist before");
        assert_eq!(broken.property, Property::Linearizability);
    }
}
