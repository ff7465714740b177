//! Decides which faults may destroy data. The name comes from TigerBeetle's simulator.
//!
//! Raft cannot survive arbitrary data loss, so an unrestricted fault would fail the checkers
//! without there being a bug. A node may lose data only if:
//!
//! 1. Every configuration that may still take effect keeps a quorum of intact voters. A voter is
//!    intact if it has the admitted incarnation and has lost no data.
//! 2. Those configurations know the node's incarnation, so that its successor cannot pass for it.
//! 3. No node that lacks a committed entry could win an election under an old configuration in its
//!    log, with the votes of nodes that also lack the entry or have lost it undetected.
//!
//! Runs that allow quorum loss skip the first condition, and check that the cluster halts instead.

use crate::checker::Exemption;
use crate::cluster::state::Cluster;
use crate::network::Packet;
use crate::node::Node;
use raft_kv_consensus::{Change, Configuration, Goal, Role};
use raft_kv_protocol::id::{EntryId, Incarnation, NodeId, Process, StartId};
use raft_kv_protocol::request::Request;
use raft_kv_replica::{Input, Replica};

/// How a node loses data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The directory is empty, and the new incarnation may try to bootstrap the cluster again.
    Wiped,
    /// The loss is detected at startup. The node waits to be admitted.
    Detected,
    /// The log is rolled back to this entry, and the node waits to be confirmed.
    Unconfirmed(EntryId),
    /// The log is rolled back to this entry within the same incarnation, possibly undetected.
    RolledBack(EntryId),
}

/// A view of the simulation that knows which disks hold each entry and configuration.
#[derive(Clone, Copy)]
pub(crate) struct FaultAtlas<'a> {
    cluster: &'a Cluster,
}

impl Cluster {
    pub(crate) fn atlas(&self) -> FaultAtlas<'_> {
        FaultAtlas { cluster: self }
    }
}

impl FaultAtlas<'_> {
    /// Returns whether the node at `index` may lose data now.
    pub(super) fn may_lose(self, index: usize, loss: Loss) -> bool {
        // The checker's records of the disks end at the first violation.
        if self.cluster.violation.is_some() {
            return false;
        }
        let id = self.cluster.nodes[index].id;
        let is_incarnation_known = self.cluster.checker.configurations().all(|configuration| {
            let member = configuration.members.get(&id);
            member.is_none_or(|member| member.incarnation != Incarnation::UNKNOWN)
        });
        let is_survivable = is_incarnation_known
            && !self.cluster.is_recovering
            && !self.is_change_pending()
            && (self.allows_quorum_loss() || self.has_intact_quorum(&|node| node == id))
            && self.no_stale_node_is_electable(index, loss);
        !Exemption::UnsurvivableFault.applies_if(!is_survivable)
    }

    /// Returns whether this run lets any number of nodes lose their data.
    pub(crate) fn allows_quorum_loss(self) -> bool {
        self.cluster.options.faults.as_ref().is_some_and(|faults| faults.allow_quorum_loss)
    }

    /// Returns whether every configuration that may take effect has a quorum of intact voters,
    /// not counting the `excluded` nodes.
    pub(super) fn has_intact_quorum(self, excluded: &dyn Fn(NodeId) -> bool) -> bool {
        let mut configurations = self.cluster.checker.configurations();
        configurations.all(|configuration| self.keeps_quorum(configuration, excluded))
    }

    /// Returns whether the cluster can survive a membership change. The leader would reject an
    /// unsafe change, but may not know yet which nodes have lost data (see docs/guarantees.md).
    pub(crate) fn may_change(self, change: &Change) -> bool {
        let members_max = self.cluster.options.limits.members_max;
        let none = |_| false;
        let configurations = self.cluster.checker.configurations();
        let is_survivable = configurations
            .filter_map(|configuration| configuration.after(change, members_max).ok())
            .all(|next| self.keeps_quorum(&next, &none) || !self.has_intact_quorum(&none));
        !Exemption::UnsurvivableFault.applies_if(!is_survivable)
    }

    /// Returns whether `current`, and every configuration that automatic promotions can lead to,
    /// has a quorum of intact voters.
    fn keeps_quorum(self, current: &Configuration, excluded: &dyn Fn(NodeId) -> bool) -> bool {
        let has_quorum = |configuration: &Configuration| {
            configuration
                .has_quorum(|voter| !excluded(voter) && self.is_intact(configuration, voter))
        };
        let members_max = self.cluster.options.limits.members_max;
        let mut reachable = vec![current.clone()];
        for (learner, goal) in &current.learners {
            if *goal == Goal::Stay {
                continue;
            }
            for index in 0..reachable.len() {
                let promoted = reachable[index].after(&Change::Promote(*learner), members_max);
                if let Ok(promoted) = promoted {
                    reachable.push(promoted.after_joint());
                    reachable.push(promoted);
                }
            }
        }
        reachable.iter().all(has_quorum)
    }

    /// Returns whether a voter has the incarnation that `configuration` admitted, and all its data.
    pub(super) fn is_intact(self, configuration: &Configuration, voter: NodeId) -> bool {
        let Some(node) = self.cluster.nodes.get(voter.0 as usize - 1) else { return false };
        let admitted = configuration.members.get(&voter).map(|member| member.incarnation);
        let is_admitted = match admitted {
            Some(Incarnation::UNKNOWN) => node.is_first_incarnation(),
            admitted => admitted == Some(node.incarnation()),
        };
        is_admitted
            && !node.disk.is_corrupt()
            && !node.disk.is_unconfirmed()
            && !self.is_rolled_back(node)
    }

    /// Returns whether a node runs from a restored backup that a peer has detected or may detect.
    fn is_rolled_back(self, node: &Node) -> bool {
        let detects = |other: &Node| {
            let role = other.replica().map(|replica| replica.raft().role());
            let saw_log_revert = match role {
                Some(Role::Leader(leader)) => {
                    leader.followers.get(&node.id).is_some_and(|f| f.log_reverted)
                }
                _ => false,
            };
            saw_log_revert || other.rejects(node.id, node.process())
        };
        let lacks_entries = self.cluster.checker.last_on_disk(node.id) < node.last_before_rollback;
        lacks_entries || self.cluster.nodes.iter().any(detects)
    }

    /// Returns whether a membership change request is in flight or queued at a node. The
    /// configuration that it leads to is not known yet.
    pub(super) fn is_change_pending(self) -> bool {
        let is_change = |request: &Request| matches!(request, Request::Change { .. });
        let mut queued = self.cluster.nodes.iter().flat_map(|node| node.inbox());
        let mut in_flight = self.cluster.flights();
        queued.any(|input| match input {
            Input::Client { request, .. } | Input::Call { request, .. } => {
                is_change(request.request())
            }
            _ => false,
        }) || in_flight.any(|flight| match &flight.packet {
            Packet::Request { request, .. } => is_change(request),
            Packet::Peer(_) | Packet::Response { .. } => false,
        })
    }

    /// Checks condition 3 of the module documentation, assuming that the node at `index` has
    /// suffered `loss`.
    fn no_stale_node_is_electable(self, index: usize, loss: Loss) -> bool {
        let Cluster { nodes, checker, .. } = self.cluster;
        let victim = &nodes[index];
        let committed = checker.last_committed();
        let last_entry = |node: &Node| match (node.id == victim.id, loss) {
            (false, _) => checker.last_on_disk(node.id),
            (true, Loss::RolledBack(last)) => last,
            (true, Loss::Wiped | Loss::Detected | Loss::Unconfirmed(_)) => EntryId::default(),
        };
        let would_vote = |configuration: &Configuration, candidate_last: EntryId, voter: NodeId| {
            let Some(node) = nodes.get(voter.0 as usize - 1) else { return false };
            let admitted = configuration.members.get(&voter).map(|member| member.incarnation);
            let vote_counts = match admitted {
                Some(Incarnation::UNKNOWN) => true,
                admitted => {
                    let keeps_incarnation =
                        node.id != victim.id || matches!(loss, Loss::RolledBack(_));
                    keeps_incarnation && admitted == Some(node.incarnation())
                }
            };
            vote_counts && last_entry(node) <= candidate_last
        };
        nodes.iter().all(|candidate| {
            // The candidate's last entry, and the configuration entries it might campaign under.
            let (last, configuration_ids) = match (candidate.id == victim.id, loss) {
                (false, _) if checker.holds(candidate.id, committed) => return true,
                (false, _) => checker.possible_campaign_states(candidate.id),
                (true, Loss::Detected) => return true,
                // It wins if no member that it asks has kept up. A sole voter asks its learners.
                (true, Loss::Unconfirmed(last)) => {
                    let old = checker.configuration(checker.configured_by(last));
                    let elects = |voter| voter == victim.id || would_vote(old, last, voter);
                    let can_win = old.is_voter(victim.id)
                        && old.all_voters().all(elects)
                        && (old.all_voters().count() > 1
                            || old.members.keys().copied().all(elects));
                    return last >= committed || !can_win;
                }
                (true, Loss::Wiped) => (EntryId::default(), vec![EntryId::default()]),
                (true, Loss::RolledBack(last)) => (last, vec![checker.configured_by(last)]),
            };
            configuration_ids.into_iter().all(|id| {
                let may_bootstrap = candidate.has_initial_members
                    && (candidate.disk.is_initial_member() || candidate.id == victim.id);
                let has_no_configuration = id == EntryId::default() && !may_bootstrap;
                let configuration = checker.configuration(id);
                let elects =
                    |voter| voter == candidate.id || would_vote(configuration, last, voter);
                has_no_configuration || !configuration.has_quorum(elects)
            })
        })
    }

    /// Returns whether a reachable peer would reject the node's data directory as stale if the
    /// node started now with this start count.
    pub(super) fn is_stale_start_detected(self, index: usize, start_count: u64) -> bool {
        let node = &self.cluster.nodes[index];
        let start = StartId::new(start_count as u32, u32::MAX);
        let process = Process { incarnation: node.incarnation(), start };
        let mut others = self.cluster.nodes.iter();
        others.any(|other| self.is_reachable(node.id, other) && other.rejects(node.id, process))
    }

    /// Returns whether `peer` would respond to `node` now.
    pub(super) fn is_reachable(self, node: NodeId, peer: &Node) -> bool {
        peer.is_up() && !peer.is_paused() && self.cluster.network.is_connected(node, peer.id)
    }

    /// Returns whether no candidate still counts a vote that the node at `index` has cast, and no
    /// leader is left whom it has promised to ignore. That holds in practice, since it takes longer
    /// than an election timeout to put an old copy back.
    pub(super) fn are_elections_over(self, index: usize) -> bool {
        let term = self.cluster.checker.term_on_disk(self.cluster.nodes[index].id);
        let mut rafts = self.cluster.nodes.iter().filter_map(Node::replica).map(Replica::raft);
        rafts.all(|raft| match raft.role() {
            Role::Follower(_) => true,
            Role::Candidate(_) => false,
            Role::Leader(_) => raft.term() >= term,
        })
    }
}
