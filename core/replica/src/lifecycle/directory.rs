//! What a node knows before it has heard from anyone: its flags and its data directory.

use raft_kv_consensus::{Hold, Holds};
use raft_kv_protocol::announcement::{Announcement, Succession};
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::recovery::{OtherCluster, Successor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the operator has told a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// The node's ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach it.
    pub address: String,
    /// The addresses of the initial members, ordered by ID. Empty with `--join`.
    pub initial_members: Vec<String>,
    /// The ID of a new cluster with those members.
    pub new_cluster: ClusterId,
    /// Whether the node may create a cluster.
    pub bootstrap: Bootstrap,
    /// Whether other machines can reach the node, although its data directory is only a default
    /// that depends on the working directory.
    pub is_directory_assumed: bool,
    /// Whether all its addresses are loopback addresses, so that any peer runs on this machine.
    pub is_local: bool,
    /// Whether it has etcd's flags. As in etcd, a cluster can then be rebuilt in place, one member
    /// at a time, so an empty node waits while an earlier cluster is in its way.
    pub runs_as_etcd: bool,
}

/// When an empty initial member may create a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bootstrap {
    /// Once all initial members have answered that they are empty.
    #[default]
    Unanimous,
    /// Not before `init`, because of `--no-bootstrap` or `--archive`.
    Forbidden,
    /// Without waiting for silent members, because of `init`.
    Permitted,
}

impl Flags {
    /// Whether the node is one of the initial members.
    pub fn is_initial_member(&self) -> bool {
        (1..=self.initial_members.len() as u64).contains(&self.node.0)
    }

    /// Whether the node may conclude from a moment of silence that it has no peers.
    ///
    /// A sole initial member has nobody to ask. If it has lost its data after its cluster has
    /// grown, only the dials of the other members can tell it so. On one machine, those have been
    /// refused at once, and the next is due within a known time. Across a network, a dial may hang
    /// on a lost packet or a name lookup, so the node waits for election timeouts too.
    pub fn expects_no_peer(&self) -> bool {
        self.is_local && self.is_sole_initial_member()
    }

    pub(super) fn is_sole_initial_member(&self) -> bool {
        self.is_initial_member() && self.initial_members.len() == 1
    }

    pub(super) fn may_create(&self) -> bool {
        self.is_initial_member() && self.bootstrap != Bootstrap::Forbidden
    }

    /// Whether `cluster` was created or restored at the addresses of the initial members.
    pub(super) fn leads_to(&self, cluster: ClusterId) -> bool {
        cluster.has_same_addresses(self.new_cluster)
    }

    /// Whether `cluster` was restored at the addresses of the initial members.
    pub(super) fn is_restored(&self, cluster: ClusterId) -> bool {
        !self.initial_members.is_empty() && cluster != self.new_cluster && self.leads_to(cluster)
    }
}

/// What a node knows of its data directory, apart from the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    /// The cluster that it belongs to. For a new directory, the one that the flags lead to.
    pub cluster: ClusterId,
    /// How often its incarnation has been started before.
    pub starts: u32,
    /// Whether something durable is lost.
    pub is_corrupt: bool,
    /// Whether this incarnation has decided to create the cluster at an earlier start. Others may
    /// have counted its vote since.
    pub is_initial_member: bool,
    /// Whether it may lack something that its node has promised, because it was copied, or because
    /// its last record was corrupt.
    pub is_doubted: bool,
    /// Whether it has corrupt files that were set aside.
    pub has_quarantined_data: bool,
    /// Where its cluster came from, if that was restored.
    pub succession: Option<Succession>,
    /// What earlier runs have stored.
    pub record: Record,
}

/// What a node must not forget of the things that it has heard and been told. It is the content of
/// the marker `hold`, and the default for nearly all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Why the node is held.
    pub holds: Holds,
    /// The cluster to which [`Hold::Replaced`] or [`Hold::Refused`] refers.
    pub other: Option<OtherCluster>,
    /// The replacements whose fence an operator has taken back.
    pub overruled: Vec<OtherCluster>,
    /// The clusters whose place this one takes, other than its source: those that the source had
    /// replaced, and any that an interrupted recovery may have left.
    pub superseded: Vec<OtherCluster>,
    /// The addresses at which this empty node has met its cluster's data.
    pub data_at: BTreeSet<String>,
    /// The cluster for which an operator has told the node to give up its data.
    pub follows: Option<Successor>,
}

impl Record {
    /// Each list forgets its oldest clusters beyond this many.
    pub(super) const CLUSTERS_MAX: usize = 16;

    /// The record of a node that has set its data aside, and gets new data from `address`.
    pub fn emptied(address: &str) -> Self {
        Self { data_at: BTreeSet::from([address.to_owned()]), ..Self::default() }
    }

    /// The hold that another cluster has caused, if any.
    pub(super) fn hold_by_other(&self) -> Option<Hold> {
        [Hold::Replaced, Hold::Refused].into_iter().find(|hold| self.holds.contains(*hold))
    }

    pub(super) fn hold_for(&mut self, hold: Hold, other: &Announcement) {
        self.lift_hold_by_other();
        self.holds.set(hold, true);
        self.other = Some(OtherCluster {
            cluster: other.cluster,
            incarnation: other.incarnation,
            addresses: other.members.clone(),
            last_write: other.last_write,
        });
    }

    /// Returns the cluster that has held the node.
    pub(super) fn lift_hold_by_other(&mut self) -> Option<OtherCluster> {
        self.holds.set(Hold::Replaced, false);
        self.holds.set(Hold::Refused, false);
        self.other.take()
    }

    /// The clusters that this node tells that they are replaced, although its succession does not.
    pub(super) fn fenced(&self) -> impl Iterator<Item = &OtherCluster> {
        self.overruled.iter().chain(&self.superseded)
    }
}
