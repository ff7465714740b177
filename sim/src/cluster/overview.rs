//! Describes the cluster as a whole: its leader, its members, and whether they have converged.

use crate::checker::Exemption;
use crate::cluster::state::Cluster;
use crate::node::Node;
use crate::options::Options;
use raft_kv_consensus::{Goal, Log, Member};
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::Replica;
use std::fmt::Write as _;

impl Cluster {
    /// Returns the current leader, if any.
    pub(crate) fn leader(&self) -> Option<&Replica> {
        // An abandoned node may still believe for a while that it is the leader.
        let is_leader = |index: &usize| !self.nodes[*index].abandoned && self.is_leader(*index);
        let leader = (0..self.nodes.len()).find(is_leader);
        leader.and_then(|index| self.nodes[index].replica())
    }

    pub(crate) fn leader_id(&self) -> Option<NodeId> {
        self.leader().map(|leader| leader.raft().id())
    }

    /// The members of the leader's configuration that have not failed permanently.
    pub(crate) fn healthy_members(&self) -> impl Iterator<Item = &Node> {
        let members = self.leader().map(|leader| &leader.raft().configuration().members);
        let is_member = move |id| members.is_some_and(|members| members.contains_key(&id));
        self.nodes.iter().filter(move |node| !node.abandoned && is_member(node.id))
    }

    /// Returns whether the cluster has converged: all members that are not abandoned follow one
    /// leader and have the same log, fully durable, committed and applied; no membership change is
    /// in progress; and no learner awaits promotion.
    pub(crate) fn has_converged(&self) -> bool {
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

    /// Describes the state of every running node, for failure messages.
    pub(crate) fn describe_nodes(&self) -> String {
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

    /// Returns whether a heartbeat round trip always fits in the minimum election timeout, even if
    /// the leader has the slowest clock and the follower the fastest.
    pub(crate) fn is_network_timely(&self) -> bool {
        let options = &self.options;
        let Options { timing, network, .. } = options;
        let steps = if options.partial_batch_ppm > 0 { 8 } else { 4 };
        let round_trip =
            network.delay_max.max(network.delay_min) * 2 + options.input_delay_max * steps;
        let (slowest, fastest) =
            (1_000_000 - options.clock_skew_ppm, 1_000_000 + options.clock_skew_ppm);
        let heartbeat = timing.heartbeat_interval * 1_000_000 / slowest;
        heartbeat + round_trip < timing.election_timeout_min * 1_000_000 / fastest
    }
}
