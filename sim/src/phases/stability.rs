//! The stability phase, which follows recovery. The cluster has converged, and the only remaining
//! fault is that one voter stops receiving from the leader for a while. Neither that voter nor
//! removed nodes may depose the leader (thesis §4.2.3).

use crate::checker::{Check, CheckFailure, Exemption, Property};
use crate::cluster::Cluster;
use crate::faults::Command;
use crate::phases::final_checks::check_final_state;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::workload::Workload;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;

/// How often late effects of the fault phase may restart the stability phase. They die out, so a
/// cluster that needs more restarts disturbs itself.
const RESTARTS_MAX: u32 = 3;

/// The state of a run's stability phase.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stability {
    /// Set once the cluster has converged.
    phase: Option<StabilityPhase>,
    /// How often the stability phase has been restarted.
    restarts: u32,
}

/// The result of a check that has not failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    /// The phase is not over yet.
    Pending,
    Stable,
    /// The cluster must recover again, and then repeat the phase.
    Disturbed,
}

/// Counters at the start of the stability phase, for comparison at its end.
#[derive(Clone, Debug)]
struct StabilityPhase {
    elections: u64,
    transfer_campaigns: u64,
    incarnations_lost: u64,
    until: Instant,
}

impl Stability {
    pub(crate) fn has_begun(&self) -> bool {
        self.phase.is_some()
    }

    /// Starts the stability phase. If the network is too slow for nodes to tell a slow leader from
    /// a dead one, or pre-vote is off, stability cannot be expected and the run ends here.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster, workload: &Workload) -> Check {
        let is_half_connected = cluster.nodes.iter().any(|node| node.abandoned && node.is_up());
        cluster.coverage.sometimes.hit_if(is_half_connected, Point::HalfConnected);
        if Exemption::SlowNetwork.applies_if(!cluster.is_network_timely())
            || Exemption::NoPreVote.applies_if(!cluster.options.extensions.pre_vote)
        {
            return check_final_state(cluster, workload).map(|()| cluster.pass());
        }
        let timeout = cluster.options.timing.election_timeout_max;
        // Cut the link long enough for the slowest clock to time out, then allow time to reconnect.
        let (heal_at, until) = (cluster.now + timeout * 2, cluster.now + timeout * 3);
        cluster.saw_stale_message = false;
        self.phase = Some(StabilityPhase {
            elections: cluster.counters.elections,
            transfer_campaigns: cluster.transfer_campaigns,
            incarnations_lost: cluster.counters.incarnations_lost,
            until,
        });
        cluster.queue.at(until, Event::LivenessCheck);
        let Some((leader, deaf)) = pick_link_to_cut(cluster) else { return Ok(()) };
        cluster.coverage.sometimes.hit(Point::DeafNode);
        if cluster.options.reports_crashes {
            cluster.queue.at(
                cluster.now + cluster.options.timing.heartbeat_interval,
                Event::PeerGone(deaf, leader),
            );
        }
        let heal = Command::Heal { from: leader, to: deaf };
        cluster.queue.at(heal_at, Event::Command(Box::new(heal)));
        cluster.execute(Command::Cut { from: leader, to: deaf })
    }

    /// Checks, once the phase is over, that no election took place during it.
    pub(crate) fn check(&mut self, cluster: &mut Cluster) -> Result<Verdict, CheckFailure> {
        let Some(StabilityPhase { elections, transfer_campaigns, incarnations_lost, .. }) =
            self.phase.clone().filter(|phase| cluster.now >= phase.until)
        else {
            return Ok(Verdict::Pending);
        };
        let kept_leader = cluster.counters.elections == elections;
        if kept_leader && cluster.has_converged() {
            return Ok(Verdict::Stable);
        }
        let is_disturbed = cluster.saw_stale_message
            || cluster.transfer_campaigns > transfer_campaigns
            || cluster.counters.incarnations_lost > incarnations_lost;
        if Exemption::LateEffectOfFault.applies_if(kept_leader || is_disturbed) {
            if self.restarts == RESTARTS_MAX {
                let facts = format!(
                    "the cluster is still unstable after {RESTARTS_MAX} restarts of the stability \
                     phase:{}",
                    cluster.describe_nodes()
                );
                return Err(CheckFailure { property: Property::Stability, facts });
            }
            self.restarts += 1;
            cluster.counters.stability_restarts += 1;
            // An effect of the fault phase arrived late: a write is still in flight, leadership was
            // transferred, or a stale data directory was detected.
            self.phase = None;
            return Ok(Verdict::Disturbed);
        }
        let facts = format!(
            "unexpected elections ({}) in a converged cluster, although the only fault was one \
             node not receiving from its leader:{}",
            cluster.counters.elections - elections,
            cluster.describe_nodes()
        );
        Err(CheckFailure { property: Property::Stability, facts })
    }
}

/// Returns the leader and a random voter that it does not need for a quorum.
fn pick_link_to_cut(cluster: &mut Cluster) -> Option<(NodeId, NodeId)> {
    let leader = cluster.leader()?;
    let configuration = leader.raft().configuration();
    let id = leader.raft().id();
    let is_up = |node: NodeId| {
        let node = &cluster.nodes[node.0 as usize - 1];
        node.is_up() && !node.abandoned
    };
    let is_dispensable =
        |deaf: NodeId| configuration.has_quorum(|voter| voter != deaf && is_up(voter));
    let voters = configuration.voters.iter().copied();
    let deaf: Vec<NodeId> =
        voters.filter(|voter| *voter != id && is_up(*voter) && is_dispensable(*voter)).collect();
    if deaf.is_empty() { None } else { Some((id, cluster.random.pick(&deaf))) }
}
