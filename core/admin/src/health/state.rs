//! The present state of a cluster, as plain data.

use raft_kv_protocol::announcement::ForeignNode;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::{Hold, NotReady};
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::bundle::{ClockOffset, Diagnostics};
use std::time::Duration;

/// What the nodes' latest reports add up to.
#[derive(Clone, Debug)]
pub struct ClusterState<'a> {
    /// The status of the best-informed node: the leader's, if it reports.
    pub reference: &'a Status,
    /// The current leader.
    pub leader: Option<NodeId>,
    /// The members, sorted by ID.
    pub members: Vec<Member<'a>>,
    /// Whether the observer has only just connected, so that missing nodes may still report.
    pub is_connecting: bool,
    /// Whether the verdict is final. Otherwise it rests on an election, a commit or a contact that
    /// has had too little time, and may get worse if the same reports repeat.
    pub is_settled: bool,
    /// Whether `reference` is current.
    pub(super) is_current: bool,
    /// Whether the cluster has had no leader, or uncommitted entries and no commit, for too long.
    pub(super) is_stuck: bool,
    /// Whether that was so for as long as the observer could wait.
    pub(super) may_be_stuck: bool,
    /// Whether the members that seem lost have had the time to show otherwise.
    pub(super) are_losses_certain: bool,
    /// Whether the source has diagnostics. A trace does not.
    pub(super) expects_diagnostics: bool,
    /// The URL of the archive, if any node knows one. That node need not be a member.
    pub(super) archive: Option<&'a str>,
    /// Whether the nodes use TLS, if any has said so.
    pub(super) has_tls: Option<bool>,
    /// The [foreign nodes](Diagnostics::foreign_nodes) of all nodes, members or not.
    pub(super) foreign_nodes: Vec<&'a ForeignNode>,
    /// The nodes that have [quarantined data](Diagnostics::has_quarantined_data), members or not.
    pub(super) with_quarantined_data: Vec<NodeId>,
}

/// One member of the cluster.
#[derive(Clone, Debug)]
pub struct Member<'a> {
    /// Its ID.
    pub id: NodeId,
    /// The address at which it serves clients.
    pub address: &'a str,
    /// Whether it votes. Otherwise it is a learner.
    pub is_voter: bool,
    /// Its own status, if it currently reports.
    pub status: Option<&'a Status>,
    /// Its latest diagnostics, if it currently reports.
    pub diagnostics: Option<&'a Diagnostics>,
    /// How far its clock was from the observer's then.
    pub clock: Option<ClockOffset>,
    /// Why it does not report, if that is known.
    pub error: Option<&'a str>,
    /// What keeps it from doing its full share.
    pub fault: Option<Fault>,
    /// The number of committed entries that it has not stored.
    pub lag: Option<u64>,
    /// The time since its last response to the leader.
    pub last_contact: Option<Duration>,
}

/// Why a member cannot be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Neither the observer nor the cluster is in contact with it.
    Unreachable,
    /// It reports, but does not respond to the leader.
    CutOff,
    /// Its data directory was wiped.
    NoData,
    /// It belongs to another cluster that was bootstrapped at the same addresses.
    Foreign,
    /// Its disk is full.
    DiskFull,
    /// Its disk does not complete writes.
    DiskHung,
    /// It is held. One that is only unconfirmed is not ready instead, because it may yet vote.
    Held(Hold),
    /// It takes part in Raft, but is not ready.
    NotReady(NotReady),
    /// It does not apply its committed entries, and so cannot serve reads.
    ApplyStalled,
    /// It seems to be running, but does not report.
    Unknown,
}

impl Fault {
    /// Whether a member with this fault cannot help to commit an entry.
    pub fn is_loss(self) -> bool {
        !matches!(self, Self::NotReady(_) | Self::ApplyStalled | Self::Unknown)
    }
}

/// The voters with some property, in the set that is closest to losing its majority.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) counted: usize,
    pub(super) voters: usize,
}

impl Tally {
    /// How many more of the counted voters can fail, or `None` if they are no majority.
    pub(super) fn spare(self) -> Option<usize> {
        self.counted.checked_sub(self.voters / 2 + 1)
    }
}

impl ClusterState<'_> {
    /// Whether any member reports, or a node that knows of no members.
    pub fn is_observed(&self) -> bool {
        self.members.iter().any(|member| member.status.is_some())
            || (self.members.is_empty() && self.is_current)
    }

    /// Counts voters. During a replacement, the old and the new voters each need a majority.
    ///
    /// This avoids Raft's own quorum functions, which a bug injected in the Sandbox can change.
    pub(super) fn tally(&self, counts: impl Fn(&Member) -> bool) -> Tally {
        let configuration = &self.reference.configuration;
        let sets = [&configuration.voters, &configuration.outgoing].into_iter();
        let tallies = sets.filter(|voters| !voters.is_empty()).map(|voters| {
            let counted = self.members.iter().filter(|it| voters.contains(&it.id) && counts(it));
            Tally { counted: counted.count(), voters: voters.len() }
        });
        tallies
            .min_by_key(|tally| (tally.spare(), tally.counted == tally.voters))
            .unwrap_or_default()
    }

    /// The members with this fault.
    pub(super) fn with_fault(&self, fault: Fault) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(move |it| it.fault == Some(fault)).map(|it| it.id)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.members.iter().filter_map(|member| member.status)
    }

    pub(super) fn diagnostics(&self) -> impl Iterator<Item = (NodeId, &Diagnostics)> {
        self.members.iter().filter_map(|member| Some((member.id, member.diagnostics?)))
    }
}
