//! The sick-node phase, which follows the stability phase in some runs. One node falls sick for
//! good, and the others are a healthy quorum. Clients that start at the sick node must be served in
//! bounded time, and that node must stop taking calls.
//!
//! Reads that hang show only if a node needs one. Before such a sickness, the phase therefore
//! stores a large value, and waits until that is cold.

use crate::checker::{Check, CheckFailure, Exemption, Property, ensure};
use crate::client::Api;
use crate::cluster::Sim;
use crate::cluster::clients::Client;
use crate::cluster::cold_tenant::{compare_large_value, get_large_value, put_large_value};
use crate::faults::{Command, DELAY_MAX};
use crate::node::Node;
use crate::options::Sickness;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::workload::visitor::Visitor;
use raft_kv_consensus::Change;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Availability, Input, Replica};

/// How many election timeouts a write, its delivery by a watch and a read may take together. That
/// includes an election, and an attempt at each node that is no longer a member.
const ROUND_TIMEOUTS: u32 = 40;

/// For how many election timeouts a node may keep its clients while it lacks a committed entry.
const NOTICE_TIMEOUTS: u32 = 12;

/// A shared outage lasts this many times the lag limit.
const SHARED_OUTAGE_LAG_LIMITS: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct SickPhase {
    node: NodeId,
    sickness: Sickness,
    check_at: Instant,
    step: Step,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A large value has been put at this time, when the store had this revision.
    Cooling(Instant, Revision),
    /// The reads of all nodes hang until this time. So many transfers had happened before.
    SharedOutage(Instant, u64),
    /// The clients are at work.
    Visiting,
    /// When the clients had finished, and the commit index then.
    Served(Instant, Index),
}

impl Sim {
    /// Starts the phase in a converged cluster, or skips it if the run cannot have one.
    pub(super) fn begin_sick_phase(&mut self) -> Check {
        let sickness = self.options.faults.as_ref().and_then(|faults| faults.sickness);
        let sickness = sickness.filter(|_| self.tolerates_partial_failure());
        let leader = self.leader().map(|it| (it.raft().id(), it.store().revision()));
        let node = sickness.and_then(|_| self.pick_dispensable_member());
        let (Some(sickness), Some((leader, revision)), Some(node)) = (sickness, leader, node)
        else {
            return self.begin_link_phase();
        };
        // A partly connected node would be a second sick one.
        self.for_each_node(|sim, index| sim.nodes[index].abandoned, Self::crash)?;
        self.queue.at(self.now, Event::LivenessCheck);
        let mut phase = SickPhase { node, sickness, check_at: self.now, step: Step::Visiting };
        if matches!(sickness, Sickness::HungReads | Sickness::SharedOutage) {
            phase.step = Step::Cooling(self.now, revision);
            self.sick_phase = Some(phase);
            return self.call_directly(leader, Caller::Node, put_large_value());
        }
        self.sick_phase = Some(phase);
        self.begin_visits(phase)
    }

    /// Starts the clients, and makes the node sick.
    fn begin_visits(&mut self, SickPhase { node, sickness, .. }: SickPhase) -> Check {
        let Some(leader) = self.leader() else { return Ok(()) };
        let start = (self.now, leader.store().revision());
        let leader = leader.raft().id();
        self.coverage.sometimes.hit_if(node == leader, Point::SickLeader);
        let timeout = self.options.timing.election_timeout_max * 3;
        for api in [Api::Native, Api::Etcd] {
            self.add_client(Client::Visitor(Visitor::new(api, node, start, timeout).into()))?;
        }
        self.make_sick(node, leader, sickness)
    }

    /// Has the members flush and evict their values. Returns whether all have done so with the one
    /// that follows `revision`.
    fn cool_down(&mut self, revision: Revision) -> Result<bool, CheckFailure> {
        let is_cold = |node: &Node| {
            let store = node.replica().map(Replica::store);
            store.is_some_and(|store| {
                store.revision() > revision && store.values().cached_bytes() == 0
            })
        };
        let warm = self.healthy_members().filter(|node| !is_cold(node));
        let warm = Vec::from_iter(warm.map(|node| node.id));
        for node in &warm {
            self.deliver(*node, Input::Snapshot)?;
            self.deliver(*node, StorageInput::CacheRoom(0).into())?;
        }
        Ok(warm.is_empty() && self.has_converged())
    }

    /// Lets the reads of all nodes hang, and asks the leader for one. Returns when that ends.
    fn begin_shared_outage(&mut self) -> Result<Instant, CheckFailure> {
        let ends_at = self.now + self.options.timing.lag_limit() * SHARED_OUTAGE_LAG_LIMITS;
        let leader = self.leader_id().expect("the cluster has converged");
        (0..self.nodes.len()).for_each(|index| self.begin_outage(index, ends_at, false));
        // A read needs only the leader's disk, so the others seem to be healthy.
        let request = self.storage_random.pick(&[compare_large_value(), get_large_value()]);
        self.call_directly(leader, Caller::Node, request)?;
        Ok(ends_at)
    }

    fn pick_dispensable_member(&mut self) -> Option<NodeId> {
        let configuration = self.leader()?.raft().configuration();
        let is_healthy = |node| !self.nodes[self.index_of(node)].abandoned;
        let is_dispensable = |sick: &NodeId| {
            is_healthy(*sick) && configuration.has_quorum(|it| it != *sick && is_healthy(it))
        };
        let mut members: Vec<_> =
            configuration.members.keys().copied().filter(is_dispensable).collect();
        // Few clusters end with a learner, so it is chosen more often.
        members.extend(
            Vec::from_iter(configuration.learners.keys().copied().filter(is_dispensable)).repeat(8),
        );
        (!members.is_empty()).then(|| self.random.pick(&members))
    }

    fn make_sick(&mut self, node: NodeId, leader: NodeId, sickness: Sickness) -> Check {
        let index = self.index_of(node);
        match sickness {
            Sickness::FullDisk => self.execute(Command::FullDisk { node, is_full: true }),
            Sickness::HungDisk => self.execute(Command::SlowDisk { node, sync: Some(DELAY_MAX) }),
            Sickness::CutFromLeader if node != leader => {
                self.execute(Command::CutLinks([(leader, node)].into()))
            }
            Sickness::CutOff | Sickness::CutFromLeader => {
                self.execute(Command::Split([node].into()))
            }
            Sickness::Paused => self.execute(Command::Pause(node)),
            Sickness::Removed => {
                let is_voter =
                    self.leader().is_some_and(|it| it.raft().configuration().is_voter(node));
                self.coverage.sometimes.hit_if(!is_voter, Point::SickLearnerRemoved);
                let request = Request::Change { change: Change::Remove(node), dry_run: false };
                let ticket = self.operator_ticket();
                self.submit(leader, ticket, request)
            }
            Sickness::SlowLoad => {
                self.crash(index)?;
                self.nodes[index].load_hangs = true;
                self.start(index)
            }
            Sickness::HungReads => {
                self.coverage.sometimes.hit_if(node == leader, Point::LeaderReadsHung);
                let has_errors = self.storage_random.chance(500_000);
                self.begin_outage(index, Instant::MAX, has_errors);
                self.call_directly(leader, Caller::Node, compare_large_value())
            }
            Sickness::HungCheckpoints => {
                self.nodes[index].checkpoints_hang = true;
                // These can fill its memory for dirty values.
                (0..4).try_for_each(|_| self.ask_for_cold_work(leader))
            }
            Sickness::SharedOutage => Ok(()),
        }
    }

    /// Takes the next step of the phase, if it is due.
    pub(super) fn check_sick_phase(&mut self, mut phase: SickPhase) -> Check {
        if self.now < phase.check_at {
            return Ok(());
        }
        let timeout = self.options.timing.election_timeout_max;
        match phase.step {
            Step::Cooling(since, revision) if !self.cool_down(revision)? => {
                // The put may have met a limit, or an election.
                if self.now - since > timeout * ROUND_TIMEOUTS {
                    self.pass();
                }
            }
            Step::Cooling(..) if phase.sickness == Sickness::SharedOutage => {
                let transfers = self.operator.transfer_campaigns;
                phase.step = Step::SharedOutage(self.begin_shared_outage()?, transfers);
            }
            Step::SharedOutage(ends_at, transfers) if self.now < ends_at => {
                self.coverage.sometimes.hit(Point::AllReadsHung);
                ensure(self.operator.transfer_campaigns == transfers, Property::Stability, || {
                    format!(
                        "the leadership is transferred, although all disks are equally slow;{}",
                        self.describe_nodes()
                    )
                })?;
            }
            Step::Cooling(..) | Step::SharedOutage(..) => {
                phase.step = Step::Visiting;
                self.begin_visits(phase)?;
            }
            Step::Visiting | Step::Served(..) => self.check_visits(&mut phase)?,
        }
        phase.check_at = self.now + timeout / 2;
        self.queue.at(phase.check_at, Event::LivenessCheck);
        self.sick_phase = Some(phase);
        Ok(())
    }

    /// Checks the bounds, and ends the run once the clients and the sick node have done their part.
    fn check_visits(&mut self, phase: &mut SickPhase) -> Check {
        let SickPhase { node, sickness, .. } = *phase;
        let timeout = self.options.timing.election_timeout_max;
        let pending = self.clients.others.iter().filter_map(|client| match client {
            Client::Visitor(visitor) => visitor.pending(),
            _ => None,
        });
        if let Some((api, stage, since)) = pending.min_by_key(|(.., since)| *since) {
            return ensure(
                self.now - since <= timeout * ROUND_TIMEOUTS,
                Property::Availability,
                || {
                    format!(
                        "a client is not served although only node {node} is sick: {sickness:?}; \
                     the {api:?} client waits for its {stage:?}, in a round that began at \
                         {since} s;{}",
                        self.describe_nodes()
                    )
                },
            );
        }
        let (since, committed) = match phase.step {
            Step::Served(since, committed) => (since, committed),
            _ => (self.now, self.checker.committed()),
        };
        phase.step = Step::Served(since, committed);
        if !self.keeps_clients_without(*phase, committed) {
            self.coverage.sometimes.hit(Point::ServedBesideSickNode);
            self.pass();
            return Ok(());
        }
        ensure(self.now - since <= timeout * NOTICE_TIMEOUTS, Property::Availability, || {
            format!(
                "node {node} keeps its clients although it cannot apply entry {committed}: \
                 {sickness:?};{}",
                self.describe_nodes()
            )
        })
    }

    /// Whether the sick node lacks entry `index`, and does less about it than it can.
    fn keeps_clients_without(&self, phase: SickPhase, index: Index) -> bool {
        let node = &self.nodes[self.index_of(phase.node)];
        let Some(replica) = node.replica().filter(|_| !node.is_paused()) else { return false };
        let mut voters = replica.raft().configuration().all_voters();
        let is_alone = voters.all(|voter| voter == node.id || self.is_cut(node.id, voter));
        replica.applied_index() < index
            && match replica.availability() {
                Availability::Serving => true,
                Availability::Isolated => !Exemption::NoVoterInReach.applies_if(is_alone),
                Availability::Unavailable => replica.status().store.watches > 0,
            }
    }
}
