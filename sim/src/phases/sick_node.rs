//! The sick-node phase, which follows the stability phase in some runs. One node falls sick for
//! good, and the others are a healthy quorum. Clients that start at the sick node must be served in
//! bounded time, and that node must stop taking calls.
//!
//! Reads that hang show only if a node needs one. Before such a sickness, the phase therefore
//! stores a large value, and waits until that is cold.

use crate::checker::{Check, CheckFailure, Exemption, Property, ensure};
use crate::client::Api;
use crate::cluster::Cluster;
use crate::faults::{Command, DELAY_MAX};
use crate::node::Node;
use crate::options::Sickness;
use crate::phases::clients::{Client, Clients};
use crate::phases::cold_tenant::{
    ask_for_cold_work, compare_large_value, get_large_value, put_large_value,
};
use crate::phases::operator::Operator;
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
pub(crate) struct SickPhase {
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

impl SickPhase {
    /// Starts the phase in a converged cluster, unless the run cannot have one.
    pub(crate) fn begin(
        cluster: &mut Cluster,
        clients: &mut Clients,
        operator: &mut Operator,
    ) -> Result<Option<Self>, CheckFailure> {
        let sickness = cluster.options.faults.as_ref().and_then(|faults| faults.sickness);
        let sickness = sickness.filter(|_| cluster.tolerates_partial_failure());
        let leader = cluster.leader().map(|it| (it.raft().id(), it.store().revision()));
        let node = sickness.and_then(|_| pick_dispensable_member(cluster));
        let (Some(sickness), Some((leader, revision)), Some(node)) = (sickness, leader, node)
        else {
            return Ok(None);
        };
        // A partly connected node would be a second sick one.
        cluster.for_each_node(|cluster, index| cluster.nodes[index].abandoned, Cluster::crash)?;
        cluster.queue.at(cluster.now, Event::LivenessCheck);
        clients.all_time_out = true;
        let mut phase = Self { node, sickness, check_at: cluster.now, step: Step::Visiting };
        if matches!(sickness, Sickness::HungReads | Sickness::SharedOutage) {
            phase.step = Step::Cooling(cluster.now, revision);
            cluster.call_directly(leader, Caller::Node, put_large_value())?;
        } else {
            phase.begin_visits(cluster, clients, operator)?;
        }
        Ok(Some(phase))
    }

    /// Starts the clients, and makes the node sick.
    fn begin_visits(
        &self,
        cluster: &mut Cluster,
        clients: &mut Clients,
        operator: &mut Operator,
    ) -> Check {
        let Self { node, sickness, .. } = *self;
        let Some(leader) = cluster.leader() else { return Ok(()) };
        let start = (cluster.now, leader.store().revision());
        let leader = leader.raft().id();
        cluster.coverage.sometimes.hit_if(node == leader, Point::SickLeader);
        let timeout = cluster.options.timing.election_timeout_max * 3;
        for api in [Api::Native, Api::Etcd] {
            clients
                .add(cluster, Client::Visitor(Visitor::new(api, node, start, timeout).into()))?;
        }
        make_sick(cluster, operator, node, leader, sickness)
    }

    /// Takes the next step of the phase, if it is due.
    pub(crate) fn check(
        &mut self,
        cluster: &mut Cluster,
        clients: &mut Clients,
        operator: &mut Operator,
    ) -> Check {
        if cluster.now < self.check_at {
            return Ok(());
        }
        let timeout = cluster.options.timing.election_timeout_max;
        match self.step {
            Step::Cooling(since, revision) if !cool_down(cluster, revision)? => {
                // The put may have met a limit, or an election.
                if cluster.now - since > timeout * ROUND_TIMEOUTS {
                    cluster.pass();
                }
            }
            Step::Cooling(..) if self.sickness == Sickness::SharedOutage => {
                let transfers = cluster.transfer_campaigns;
                self.step = Step::SharedOutage(begin_shared_outage(cluster)?, transfers);
            }
            Step::SharedOutage(ends_at, transfers) if cluster.now < ends_at => {
                cluster.coverage.sometimes.hit(Point::AllReadsHung);
                ensure(cluster.transfer_campaigns == transfers, Property::Stability, || {
                    format!(
                        "the leadership is transferred, although all disks are equally slow;{}",
                        cluster.describe_nodes()
                    )
                })?;
            }
            Step::Cooling(..) | Step::SharedOutage(..) => {
                self.step = Step::Visiting;
                self.begin_visits(cluster, clients, operator)?;
            }
            Step::Visiting | Step::Served(..) => self.check_visits(cluster, clients)?,
        }
        self.check_at = cluster.now + timeout / 2;
        cluster.queue.at(self.check_at, Event::LivenessCheck);
        Ok(())
    }

    /// Checks the bounds, and ends the run once the clients and the sick node have done their part.
    fn check_visits(&mut self, cluster: &mut Cluster, clients: &Clients) -> Check {
        let Self { node, sickness, .. } = *self;
        let timeout = cluster.options.timing.election_timeout_max;
        let pending = clients.others.iter().filter_map(|client| match client {
            Client::Visitor(visitor) => visitor.pending(),
            _ => None,
        });
        if let Some((api, stage, since)) = pending.min_by_key(|(.., since)| *since) {
            return ensure(
                cluster.now - since <= timeout * ROUND_TIMEOUTS,
                Property::Availability,
                || {
                    format!(
                        "a client is not served although only node {node} is sick: {sickness:?}; \
                     the {api:?} client waits for its {stage:?}, in a round that began at \
                         {since} s;{}",
                        cluster.describe_nodes()
                    )
                },
            );
        }
        let (since, committed) = match self.step {
            Step::Served(since, committed) => (since, committed),
            _ => (cluster.now, cluster.checker.committed()),
        };
        self.step = Step::Served(since, committed);
        if !self.keeps_clients_without(cluster, committed) {
            cluster.coverage.sometimes.hit(Point::ServedBesideSickNode);
            cluster.pass();
            return Ok(());
        }
        ensure(cluster.now - since <= timeout * NOTICE_TIMEOUTS, Property::Availability, || {
            format!(
                "node {node} keeps its clients although it cannot apply entry {committed}: \
                 {sickness:?};{}",
                cluster.describe_nodes()
            )
        })
    }

    /// Whether the sick node lacks entry `index`, and does less about it than it can.
    fn keeps_clients_without(&self, cluster: &Cluster, index: Index) -> bool {
        let node = &cluster.nodes[cluster.index_of(self.node)];
        let Some(replica) = node.replica().filter(|_| !node.is_paused()) else { return false };
        let mut voters = replica.raft().configuration().all_voters();
        let is_alone = voters.all(|voter| voter == node.id || cluster.is_cut(node.id, voter));
        replica.applied_index() < index
            && match replica.availability() {
                Availability::Serving => true,
                Availability::Isolated => !Exemption::NoVoterInReach.applies_if(is_alone),
                Availability::Unavailable => replica.status().store.watches > 0,
            }
    }
}

/// Has the members flush and evict their values. Returns whether all have done so with the one
/// that follows `revision`.
fn cool_down(cluster: &mut Cluster, revision: Revision) -> Result<bool, CheckFailure> {
    let is_cold = |node: &Node| {
        let store = node.replica().map(Replica::store);
        store.is_some_and(|store| store.revision() > revision && store.values().cached_bytes() == 0)
    };
    let warm = cluster.healthy_members().filter(|node| !is_cold(node));
    let warm = Vec::from_iter(warm.map(|node| node.id));
    for node in &warm {
        cluster.deliver(*node, Input::Snapshot)?;
        cluster.deliver(*node, StorageInput::CacheRoom(0).into())?;
    }
    Ok(warm.is_empty() && cluster.has_converged())
}

/// Lets the reads of all nodes hang, and asks the leader for one. Returns when that ends.
fn begin_shared_outage(cluster: &mut Cluster) -> Result<Instant, CheckFailure> {
    let ends_at = cluster.now + cluster.options.timing.lag_limit() * SHARED_OUTAGE_LAG_LIMITS;
    let leader = cluster.leader_id().expect("the cluster has converged");
    (0..cluster.nodes.len()).for_each(|index| cluster.begin_outage(index, ends_at, false));
    // A read needs only the leader's disk, so the others seem to be healthy.
    let request = cluster.storage_random.pick(&[compare_large_value(), get_large_value()]);
    cluster.call_directly(leader, Caller::Node, request)?;
    Ok(ends_at)
}

fn pick_dispensable_member(cluster: &mut Cluster) -> Option<NodeId> {
    let configuration = cluster.leader()?.raft().configuration();
    let is_healthy = |node| !cluster.nodes[cluster.index_of(node)].abandoned;
    let is_dispensable = |sick: &NodeId| {
        is_healthy(*sick) && configuration.has_quorum(|it| it != *sick && is_healthy(it))
    };
    let mut members: Vec<_> =
        configuration.members.keys().copied().filter(is_dispensable).collect();
    // Few clusters end with a learner, so it is chosen more often.
    members.extend(
        Vec::from_iter(configuration.learners.keys().copied().filter(is_dispensable)).repeat(8),
    );
    (!members.is_empty()).then(|| cluster.random.pick(&members))
}

fn make_sick(
    cluster: &mut Cluster,
    operator: &mut Operator,
    node: NodeId,
    leader: NodeId,
    sickness: Sickness,
) -> Check {
    let index = cluster.index_of(node);
    match sickness {
        Sickness::FullDisk => cluster.execute(Command::FullDisk { node, is_full: true }),
        Sickness::HungDisk => cluster.execute(Command::SlowDisk { node, sync: Some(DELAY_MAX) }),
        Sickness::CutFromLeader if node != leader => {
            cluster.execute(Command::CutLinks([(leader, node)].into()))
        }
        Sickness::CutOff | Sickness::CutFromLeader => {
            cluster.execute(Command::Split([node].into()))
        }
        Sickness::Paused => cluster.execute(Command::Pause(node)),
        Sickness::Removed => {
            let is_voter =
                cluster.leader().is_some_and(|it| it.raft().configuration().is_voter(node));
            cluster.coverage.sometimes.hit_if(!is_voter, Point::SickLearnerRemoved);
            let request = Request::Change { change: Change::Remove(node), dry_run: false };
            let ticket = operator.ticket(cluster);
            cluster.submit(leader, ticket, request)
        }
        Sickness::SlowLoad => {
            cluster.crash(index)?;
            cluster.nodes[index].load_hangs = true;
            cluster.start(index)
        }
        Sickness::HungReads => {
            cluster.coverage.sometimes.hit_if(node == leader, Point::LeaderReadsHung);
            let has_errors = cluster.storage_random.chance(500_000);
            cluster.begin_outage(index, Instant::MAX, has_errors);
            cluster.call_directly(leader, Caller::Node, compare_large_value())
        }
        Sickness::HungCheckpoints => {
            cluster.nodes[index].checkpoints_hang = true;
            // These can fill its memory for dirty values.
            (0..4).try_for_each(|_| ask_for_cold_work(cluster, leader))
        }
        Sickness::SharedOutage => Ok(()),
    }
}
