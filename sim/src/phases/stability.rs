//! The stability phase, which follows recovery. The cluster has converged, and the only remaining
//! fault is that one voter stops receiving from the leader for a while. Neither that voter nor
//! removed nodes may depose the leader (thesis §4.2.3).

use crate::checker::{Check, CheckFailure, Exemption, Property};
use crate::cluster::Sim;
use crate::faults::Command;
use crate::options::{NetworkOptions, Options};
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// How often late effects of the fault phase may restart the stability phase. They die out, so a
/// cluster that needs more restarts disturbs itself.
const RESTARTS_MAX: u32 = 3;

/// Counters at the start of the stability phase, for comparison at its end.
#[derive(Clone, Debug)]
pub(super) struct StabilityPhase {
    elections: u64,
    transfer_campaigns: u64,
    incarnations_lost: u64,
    /// A message arrived that took longer than the normal maximum delay, so it was sent during the
    /// fault phase.
    saw_stale_message: bool,
    until: Instant,
}

impl Sim {
    /// Starts the stability phase. If the network is too slow for nodes to tell a slow leader from
    /// a dead one, or pre-vote is off, stability cannot be expected and the run ends here.
    pub(super) fn begin_stability_phase(&mut self) -> Check {
        let is_half_connected = self.nodes.iter().any(|node| node.abandoned && node.is_up());
        self.coverage.sometimes.hit_if(is_half_connected, Point::HalfConnected);
        if Exemption::SlowNetwork.applies_if(!is_network_timely(&self.options))
            || Exemption::NoPreVote.applies_if(!self.options.extensions.pre_vote)
        {
            return self.check_final_state().map(|()| self.pass());
        }
        let timeout = self.options.timing.election_timeout_max;
        // Cut the link long enough for the slowest clock to time out, then allow time to reconnect.
        let (heal_at, until) = (self.now + timeout * 2, self.now + timeout * 3);
        self.stability = Some(StabilityPhase {
            elections: self.counters.elections,
            transfer_campaigns: self.operator.transfer_campaigns,
            incarnations_lost: self.counters.incarnations_lost,
            saw_stale_message: false,
            until,
        });
        self.queue.at(until, Event::LivenessCheck);
        let Some((leader, deaf)) = self.pick_link_to_cut() else { return Ok(()) };
        self.coverage.sometimes.hit(Point::DeafNode);
        if self.options.reports_crashes {
            self.queue.at(
                self.now + self.options.timing.heartbeat_interval,
                Event::PeerGone(deaf, leader),
            );
        }
        let heal = Command::Heal { from: leader, to: deaf };
        self.queue.at(heal_at, Event::Command(Box::new(heal)));
        self.execute(Command::Cut { from: leader, to: deaf })
    }

    /// Records that a message arrived after `age` in flight.
    pub(super) fn record_message_age(&mut self, age: Duration) {
        let NetworkOptions { delay_min, delay_max, .. } = self.options.network;
        if let Some(stability) = &mut self.stability {
            stability.saw_stale_message |= age > delay_max.max(delay_min);
        }
    }

    /// Returns the leader and a random voter that it does not need for a quorum.
    fn pick_link_to_cut(&mut self) -> Option<(NodeId, NodeId)> {
        let leader = self.leader()?;
        let configuration = leader.raft().configuration();
        let id = leader.raft().id();
        let is_up = |node: NodeId| {
            let node = &self.nodes[node.0 as usize - 1];
            node.is_up() && !node.abandoned
        };
        let is_dispensable =
            |deaf: NodeId| configuration.has_quorum(|voter| voter != deaf && is_up(voter));
        let voters = configuration.voters.iter().copied();
        let deaf: Vec<NodeId> = voters
            .filter(|voter| *voter != id && is_up(*voter) && is_dispensable(*voter))
            .collect();
        if deaf.is_empty() { None } else { Some((id, self.random.pick(&deaf))) }
    }

    /// Checks, once the phase is over, that no election took place during it.
    pub(super) fn check_stability(&mut self, stability: StabilityPhase) -> Check {
        let StabilityPhase {
            elections,
            transfer_campaigns,
            incarnations_lost,
            saw_stale_message,
            until,
        } = stability;
        if self.now < until {
            return Ok(());
        }
        let kept_leader = self.counters.elections == elections;
        if kept_leader && self.has_converged() {
            self.check_final_state()?;
            return self.begin_sick_phase();
        }
        let is_disturbed = saw_stale_message
            || self.operator.transfer_campaigns > transfer_campaigns
            || self.counters.incarnations_lost > incarnations_lost;
        if Exemption::LateEffectOfFault.applies_if(kept_leader || is_disturbed) {
            if self.stability_restarts == RESTARTS_MAX {
                let facts = format!(
                    "the cluster is still unstable after {RESTARTS_MAX} restarts of the stability \
                     phase:{}",
                    self.describe_nodes()
                );
                return Err(CheckFailure { property: Property::Stability, facts });
            }
            self.stability_restarts += 1;
            self.counters.stability_restarts += 1;
            // An effect of the fault phase arrived late: a write is still in flight, leadership was
            // transferred, or a stale data directory was detected. Start a new recovery period.
            self.stability = None;
            self.begin_recovery_period();
            return self.check_for_recovery();
        }
        let facts = format!(
            "unexpected elections ({}) in a converged cluster, although the only fault was one \
             node not receiving from its leader:{}",
            self.counters.elections - elections,
            self.describe_nodes()
        );
        Err(CheckFailure { property: Property::Stability, facts })
    }
}

/// Returns whether a heartbeat round trip always fits in the minimum election timeout, even if the
/// leader has the slowest clock and the follower the fastest.
pub(super) fn is_network_timely(options: &Options) -> bool {
    let Options { timing, network, .. } = options;
    let steps = if options.partial_batch_ppm > 0 { 8 } else { 4 };
    let round_trip = network.delay_max.max(network.delay_min) * 2 + options.input_delay_max * steps;
    let (slowest, fastest) =
        (1_000_000 - options.clock_skew_ppm, 1_000_000 + options.clock_skew_ppm);
    let heartbeat = timing.heartbeat_interval * 1_000_000 / slowest;
    heartbeat + round_trip < timing.election_timeout_min * 1_000_000 / fastest
}
