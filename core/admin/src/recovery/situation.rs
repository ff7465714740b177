//! The reports of all nodes that answer, grouped by cluster.

use raft_kv_protocol::announcement::LastWrite;
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_protocol::raft::{Configuration, Hold};
use raft_kv_protocol::recovery::Report;
use raft_kv_protocol::time::UnixTime;
use serde::Serialize;

/// A node that has answered.
#[derive(Clone, Debug, Serialize)]
pub struct Node {
    /// The address at which it was asked.
    pub asked_at: String,
    /// Whether the operator has named that address. Otherwise another node has.
    pub is_listed: bool,
    /// What it has said.
    #[serde(flatten)]
    pub report: Report,
}

/// What all nodes that answer have said.
#[derive(Clone, Debug)]
pub struct Situation {
    nodes: Vec<Node>,
    format_time: fn(UnixTime) -> String,
}

/// The nodes of one cluster. There is at least one.
#[derive(Clone, Debug)]
pub(super) struct Group<'a>(pub(super) Vec<&'a Node>);

impl Situation {
    /// Takes the answers. A node may have been asked at several addresses.
    pub fn new(mut nodes: Vec<Node>, format_time: fn(UnixTime) -> String) -> Self {
        let identity =
            |node: &Node| (node.report.cluster, node.report.node, node.report.incarnation);
        nodes.sort_by_key(|node| (identity(node), !node.is_listed));
        nodes.dedup_by_key(|node| identity(node));
        Self { nodes, format_time }
    }

    /// The nodes, by cluster and ID.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Finds a node by its ID or its address. Of several with that ID, a held one is meant.
    ///
    /// # Errors
    /// A message that says why there is no such node.
    pub fn node(&self, name: &str) -> Result<&Node, String> {
        let is_named = |node: &&Node| {
            [&node.asked_at, &node.report.address, &node.report.node.to_string()]
                .iter()
                .any(|own| *own == name)
        };
        let mut named = Vec::from_iter(self.nodes.iter().filter(is_named));
        if named.len() > 1 {
            named.retain(|node| node.report.hold.is_some());
            named.first().ok_or(format!("several nodes have the ID {name}; give the address"))?;
        }
        match named[..] {
            [node] => Ok(node),
            [] => Err(format!("no node {name} answers; start it, or add it to --cluster")),
            _ => Err(format!("several held nodes have the ID {name}; give the address")),
        }
    }

    pub(super) fn groups(&self) -> Vec<Group<'_>> {
        // A node that knows no incarnation yet belongs to the first cluster that has its ID.
        let (known, unknown): (Vec<_>, Vec<_>) =
            self.nodes.iter().partition(|node| incarnation(node) != Incarnation::UNKNOWN);
        let mut groups = Vec::<Group<'_>>::new();
        for node in known.into_iter().chain(unknown) {
            let is_own = |group: &&mut Group<'_>| {
                group.0[0].report.cluster == node.report.cluster
                    && [Incarnation::UNKNOWN, incarnation(group.0[0])].contains(&incarnation(node))
            };
            match groups.iter_mut().find(is_own) {
                Some(group) => group.0.push(node),
                None => groups.push(Group(vec![node])),
            }
        }
        groups.iter_mut().for_each(|group| group.0.sort_by_key(|node| node.report.node));
        groups
    }

    /// Names a revision and its time.
    pub(super) fn describe(&self, LastWrite { revision, time }: LastWrite) -> String {
        match time.known() {
            Some(time) => format!("revision {revision} of {}", (self.format_time)(time)),
            None => format!("revision {revision}"),
        }
    }
}

fn incarnation(node: &Node) -> Incarnation {
    node.report.configuration.cluster_incarnation
}

impl Node {
    /// As in "node 3 at db3:8001".
    pub fn name(&self) -> String {
        format!("node {} at {}", self.report.node, self.asked_at.escape_debug())
    }

    /// Whether a hold keeps it out of its cluster.
    pub(super) fn is_stopped(&self) -> bool {
        self.report.hold.is_some_and(Hold::stops)
    }
}

impl<'a> Group<'a> {
    /// The node with the log that an election would prefer (§5.4.1). A history that the rest of the
    /// cluster has left counts only if there is no other.
    pub(super) fn newest(&self) -> &'a Node {
        let rank = |node: &&&Node| {
            let Report { hold, last, node: id, .. } = &node.report;
            let is_left = matches!(hold, Some(Hold::OldCopy | Hold::LostWrites));
            let is_sound = *hold != Some(Hold::Diverged) && node.report.has_data();
            (is_sound, !is_left, *last, std::cmp::Reverse(*id))
        };
        self.0.iter().max_by_key(rank).expect("a group is not empty")
    }

    pub(super) fn configuration(&self) -> &'a Configuration {
        &self.newest().report.configuration
    }

    pub(super) fn has(&self, node: &Node) -> bool {
        self.0.iter().any(|own| std::ptr::eq(*own, node))
    }

    pub(super) fn has_data(&self) -> bool {
        self.0.iter().any(|node| node.report.has_data())
    }

    pub(super) fn is_listed(&self) -> bool {
        self.0.iter().any(|node| node.is_listed)
    }

    /// The most recent of the nodes that have a leader.
    pub(super) fn working(&self) -> Option<&'a Node> {
        let working = self.0.iter().filter(|node| node.report.has_leader);
        working.max_by_key(|node| node.report.last).copied()
    }

    /// Whether `node` has the data directory that the cluster has admitted, and so has a vote.
    pub(super) fn is_admitted(&self, node: &Node) -> bool {
        let admitted = self.configuration().incarnation_of(node.report.node);
        node.report.has_data()
            && [Incarnation::UNKNOWN, node.report.incarnation].contains(&admitted)
    }

    /// Whether the nodes that `count` are a majority of the voters.
    pub(super) fn has_quorum(&self, counts: impl Fn(&Node) -> bool) -> bool {
        let counts = |id: NodeId| self.0.iter().any(|node| node.report.node == id && counts(node));
        self.has_data() && self.configuration().has_quorum(counts)
    }

    /// Whether `node` is known to have all that it has acknowledged.
    pub(super) fn is_intact(&self, node: &Node) -> bool {
        self.is_admitted(node) && node.report.hold.is_none()
    }

    /// The voters that have not answered.
    pub(super) fn silent_voters(&self) -> Vec<NodeId> {
        let is_silent = |id: &NodeId| self.0.iter().all(|node| node.report.node != *id);
        self.configuration().all_voters().filter(is_silent).collect()
    }

    /// Whether the two may be taken for one cluster, because of their origin or their addresses.
    pub(super) fn competes_with(&self, other: &Self) -> bool {
        let points_to = |own: &Self, other: &Self| {
            let theirs = &other.newest().report;
            let lists =
                |node: &&Node| own.configuration().member_at(&node.report.address).is_some();
            let refers = |node: &&Node| {
                let Report { succession, other, .. } = &node.report;
                let replaces = succession.as_ref().is_some_and(|own| {
                    own.replaces(theirs.configuration.cluster_incarnation)
                        || theirs.succession.as_ref().is_some_and(|rival| {
                            own.replaces(rival.source) && rival.replaces(own.source)
                        })
                });
                replaces || other.as_ref().is_some_and(|other| other.cluster == theirs.cluster)
            };
            own.0.iter().any(refers) || other.0.iter().any(lists)
        };
        let [own, theirs] = [self, other].map(|group| group.newest().report.cluster);
        !self.has(other.0[0])
            && (own.has_same_addresses(theirs) || points_to(self, other) || points_to(other, self))
    }
}
