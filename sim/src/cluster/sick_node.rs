//! The sick-node phase, which follows the stability phase in some runs. One node falls sick for
//! good, and the others are a healthy quorum. Clients that start at the sick node must be served in
//! bounded time, and that node must stop taking calls.

use crate::checker::{Check, Exemption, Property, ensure};
use crate::client::Api;
use crate::cluster::Sim;
use crate::cluster::clients::Client;
use crate::faults::{Command, DELAY_MAX};
use crate::options::Sickness;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::workload::visitor::Visitor;
use raft_kv_core::id::{Index, NodeId};
use raft_kv_core::raft::Change;
use raft_kv_core::replica::Availability;
use raft_kv_core::request::Request;
use raft_kv_core::time::Instant;

/// How many election timeouts a write, its delivery by a watch and a read may take together. That
/// includes an election, and an attempt at each node that is no longer a member.
const ROUND_TIMEOUTS: u32 = 40;

/// For how many election timeouts a node may keep its clients while it lacks a committed entry.
const NOTICE_TIMEOUTS: u32 = 12;

#[derive(Clone, Copy, Debug)]
pub(super) struct SickPhase {
    node: NodeId,
    sickness: Sickness,
    check_at: Instant,
    /// When the clients had finished, and the commit index then.
    served: Option<(Instant, Index)>,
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
        self.sick_phase = Some(SickPhase { node, sickness, check_at: self.now, served: None });
        self.coverage.sometimes.hit_if(node == leader, Point::SickLeader);
        // A partly connected node would be a second sick one.
        self.for_each_node(|sim, index| sim.nodes[index].abandoned, Self::crash)?;
        let timeout = self.options.timing.election_timeout_max * 3;
        for api in [Api::Native, Api::Etcd] {
            let visitor = Visitor::new(api, node, (self.now, revision), timeout);
            self.add_client(Client::Visitor(visitor.into()))?;
        }
        self.queue.at(self.now, Event::LivenessCheck);
        self.make_sick(node, leader, sickness)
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
        }
    }

    /// Checks the bounds, and ends the run once the clients and the sick node have done their part.
    pub(super) fn check_sick_phase(&mut self, mut phase: SickPhase) -> Check {
        let SickPhase { node, sickness, check_at, .. } = phase;
        if self.now < check_at {
            return Ok(());
        }
        let timeout = self.options.timing.election_timeout_max;
        let pending = self.clients.others.iter().filter_map(|client| match client {
            Client::Visitor(visitor) => visitor.pending(),
            _ => None,
        });
        if let Some((api, stage, since)) = pending.min_by_key(|(.., since)| *since) {
            ensure(self.now - since <= timeout * ROUND_TIMEOUTS, Property::Availability, || {
                format!(
                    "a client is not served although only node {node} is sick: {sickness:?}; the \
                     {api:?} client waits for its {stage:?}, in a round that began at {since} s;{}",
                    self.describe_nodes()
                )
            })?;
        } else {
            let (since, committed) =
                *phase.served.get_or_insert((self.now, self.checker.committed()));
            if !self.keeps_clients_without(phase, committed) {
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
            })?;
        }
        phase.check_at = self.now + timeout / 2;
        self.queue.at(phase.check_at, Event::LivenessCheck);
        self.sick_phase = Some(phase);
        Ok(())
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
