//! The recovery phase. After the fault phase, the cluster must elect a leader, converge and answer
//! all pending requests in time.

use crate::checker::{Check, CheckFailure, Exemption, Property, ensure};
use crate::cluster::Cluster;
use crate::network::Endpoint;
use crate::node::Node;
use crate::phases::clients::Clients;
use crate::phases::repair_drill::RepairDrill;
use crate::queue::Event;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{ClusterTime, Instant};
use raft_kv_replica::Replica;
use std::fmt::Debug;

/// Maximum number of recovery periods. Another period is granted while the slowest member is
/// catching up, because replicating one entry per message can take long.
const RECOVERY_PERIODS_MAX: usize = 5;

/// The periods that the cluster has been given to recover.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recovery {
    /// The cluster must converge by this time.
    pub(crate) deadline: Instant,
    /// The slowest member's lag, in entries, at the start of each recovery period.
    lags: Vec<u64>,
}

impl Recovery {
    /// Starts a recovery period, and forgets how many the cluster has used.
    pub(crate) fn restart(&mut self, cluster: &mut Cluster) {
        self.lags.clear();
        self.begin_period(cluster);
    }

    /// Starts a recovery period and schedules the liveness check at its end.
    pub(crate) fn begin_period(&mut self, cluster: &mut Cluster) {
        if let Some(timeout) = cluster.options.faults.as_ref().map(|faults| faults.recovery_timeout)
        {
            // Losses on a slow link cause a backlog of retransmissions that outlasts the faults.
            let backlog = cluster.network.busy_until().filter(|_| self.lags.is_empty());
            self.deadline = cluster.now.max(backlog.unwrap_or(cluster.now)) + timeout;
            self.lags.push(lag(cluster));
            cluster.queue.at(self.deadline, Event::LivenessCheck);
        }
    }

    /// Fails at the end of a recovery period, unless the cluster deserves another.
    pub(crate) fn check(
        &mut self,
        cluster: &mut Cluster,
        clients: &Clients,
        drill: RepairDrill,
    ) -> Check {
        if cluster.now < self.deadline {
            // This check belongs to an earlier period; a new recovery period has started since.
            return Ok(());
        }
        let is_catching_up = self.lags.last().is_some_and(|before| lag(cluster) < *before);
        if Exemption::SlowCatchUp.applies_if(is_catching_up)
            && self.lags.len() < RECOVERY_PERIODS_MAX
        {
            self.begin_period(cluster);
            return Ok(());
        }
        let has_disruptor = (0..cluster.nodes.len()).any(|index| is_disruptive(cluster, index));
        if Exemption::RemovedNodeWithoutPreVote.applies_if(has_disruptor) {
            self.begin_period(cluster);
            return cluster.for_each_node(is_disruptive, |cluster, index| {
                cluster.nodes[index].abandoned = true;
                cluster.crash(index)
            });
        }
        if cluster.has_converged() {
            if let Some((at, wait)) = wait(cluster, clients) {
                let facts =
                    format!("a wait at {at} never ends: {wait:?};{}", cluster.describe_nodes());
                return Err(CheckFailure { property: Property::Availability, facts });
            }
            check_store_settled(cluster, drill)?;
        }
        let pending = clients
            .workload
            .history()
            .iter()
            .filter(|operation| operation.returned.is_none())
            .count();
        let facts = format!(
            "the cluster did not recover in time; {pending} operations have no outcome:{}",
            cluster.describe_nodes()
        );
        Err(CheckFailure { property: Property::Liveness, facts })
    }
}

/// Returns whether the cluster has converged, and neither it nor a client has work left.
pub(crate) fn has_recovered(cluster: &Cluster, clients: &Clients, drill: RepairDrill) -> bool {
    clients.workload.has_ended()
        && cluster.has_converged()
        && !is_compaction_pending(cluster)
        && wait(cluster, clients).is_none()
        && !cluster.has_read_outage()
        && check_store_settled(cluster, drill).is_ok()
}

/// Checks what must hold some time after the clients have stopped: every lease has ended, every
/// watch has delivered what its node has applied, and the members' storage has no work left.
fn check_store_settled(cluster: &Cluster, drill: RepairDrill) -> Check {
    for node in &cluster.nodes {
        let is_settled = !node.is_up() || cluster.checker.have_watches_caught_up(node.id);
        ensure(is_settled, Property::Watch, || {
            format!("a watch at node {} never delivers its remaining changes", node.id)
        })?;
    }
    let leases = cluster.leader().map_or(0, |leader| leader.store().lease_count());
    ensure(leases == 0, Property::Lease, || format!("{leases} abandoned leases never end"))?;
    drill.check_repaired(cluster)?;
    cluster.check_backfilled()?;
    cluster.healthy_members().try_for_each(check_storage_settled)
}

/// A request that a running node has not answered, or else what a client still waits for.
fn wait<'a>(cluster: &'a Cluster, clients: &'a Clients) -> Option<(Endpoint, &'a dyn Debug)> {
    for node in cluster.nodes.iter().filter(|node| node.is_up()) {
        if let Some(request) = cluster.checker.unanswered(node.id) {
            return Some((Endpoint::Node(node.id), request));
        }
    }
    let mut others = (clients.workload.operator() + 1..).zip(&clients.others);
    others.find_map(|(number, client)| Some((Endpoint::Client(number), client.awaited()?)))
}

/// Whether the leader will compact its history, now or when that ages within the run.
fn is_compaction_pending(cluster: &Cluster) -> bool {
    cluster.leader().is_some_and(|leader| {
        let mut limits = cluster.options.limits_of(leader.raft().id());
        let timeout = cluster.options.faults.as_ref().map(|faults| faults.recovery_timeout);
        limits.history_retention.age.take_if(|age| Some(*age) >= timeout);
        leader.store().compaction_target(&limits, ClusterTime(u64::MAX)).is_some()
    })
}

/// Whether a removed node still takes itself for a voter, and has no pre-vote to hold it back.
/// Its removal need not be committed: a leader sends it nothing after appending that entry.
fn is_disruptive(cluster: &Cluster, index: usize) -> bool {
    let node = &cluster.nodes[index];
    let is_voter = |replica: &Replica| replica.raft().configuration().is_voter(node.id);
    let is_removed_in =
        |replica: &Replica| !replica.raft().configuration().members.contains_key(&node.id);
    !cluster.options.extensions.pre_vote
        && node.replica().is_some_and(is_voter)
        && most_up_to_date(cluster).is_some_and(is_removed_in)
}

/// The replica with the most up-to-date log, of those that have not failed permanently.
fn most_up_to_date(cluster: &Cluster) -> Option<&Replica> {
    let replicas = cluster.nodes.iter().filter(|node| !node.abandoned).filter_map(Node::replica);
    replicas.max_by_key(|replica| replica.raft().log().last())
}

/// Returns how far the lowest commit index among members trails the most up-to-date log, plus
/// what their backfills lack.
fn lag(cluster: &Cluster) -> u64 {
    let up = || cluster.nodes.iter().filter(|node| !node.abandoned);
    let Some(newest) = most_up_to_date(cluster).map(Replica::raft) else { return 0 };
    let members = &newest.configuration().members;
    let members = up().filter(|node| members.contains_key(&node.id));
    let commits = members.filter_map(|node| Some(node.replica()?.raft().commit_index()));
    newest.log().last_index().0 - commits.min().unwrap_or_default().0 + cluster.backfill_lag()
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
