//! Coverage points for membership changes, leadership transfers and full disks.

use crate::coverage::{Coverage, node_index};
use crate::node::Node;
use crate::sometimes::Point;
use raft_kv_consensus::{Configuration, Event, Raft, RoleName};
use raft_kv_protocol::error::ConfChangeError;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use std::collections::BTreeSet;

/// The membership history needed to detect points.
#[derive(Clone, Debug, Default)]
pub(super) struct MembershipHistory {
    removed: BTreeSet<NodeId>,
    /// Members that lost their data and have not been promoted since.
    lost: BTreeSet<NodeId>,
    /// The term in which the current joint configuration was entered.
    joint_since: Option<Term>,
}

impl Coverage {
    /// Observes an event about membership, leadership transfer or disk space.
    pub(super) fn on_membership_event(
        &mut self,
        nodes: &[Node],
        node: &Node,
        raft: &Raft,
        event: &Event,
        has_cuts: bool,
    ) {
        let s = &mut self.sometimes;
        let tracked = &mut self.nodes[node_index(node.id())];
        match event {
            Event::ConfigurationAdopted { index, configuration } => {
                let before = std::mem::replace(&mut tracked.configured_at, *index);
                let removed = *index < before;
                s.hit_if(removed, Point::MembersRolledBack);
                let log = raft.log();
                s.hit_if(!removed && log.base().index >= *index, Point::SnapshotChangedMembers);
                if raft.role_name() == RoleName::Leader && log.last_index() == *index {
                    let before = std::mem::take(&mut tracked.configuration);
                    self.on_configuration_change(&before, configuration, raft.term());
                    let s = &mut self.sometimes;
                    s.hit_if(has_cuts, Point::ChangeWhileCut);
                }
            }
            Event::NotAdmitted { .. } => {
                let is_uninitialized = raft.log().last_index() == Index(0);
                s.hit(if is_uninitialized {
                    Point::UninitializedNotAdmitted
                } else {
                    Point::RemovedNotAdmitted
                });
            }
            Event::MemberLost { node } => {
                self.members.lost.insert(*node);
                s.hit(Point::MemberLost);
            }
            Event::TransferStarted { to } => {
                s.hit(Point::TransferStarted);
                s.hit_if(raft.inspect().disk_is_full(), Point::FullLeaderTransferred);
                let target =
                    nodes[node_index(*to)].replica().map(|target| target.raft().log().last());
                s.hit_if(target != Some(raft.log().last()), Point::TransferWaited);
            }
            Event::TransferTimedOut { .. } => s.hit(Point::TransferTimedOut),
            Event::TimeoutNowReceived { .. } => tracked.is_transferee = true,
            Event::DiskFull { is_full: true } => s.hit(Point::DiskFilled),
            Event::DiskFull { is_full: false } => s.hit(Point::DiskSpaceFreed),
            _ => {}
        }
    }

    /// Observes a leader changing the configuration from `before` to `after`.
    fn on_configuration_change(
        &mut self,
        before: &Configuration,
        after: &Configuration,
        term: Term,
    ) {
        let (s, members) = (&mut self.sometimes, &mut self.members);
        for added in after.members.keys().filter(|node| !before.members.contains_key(node)) {
            s.hit(Point::LearnerAdded);
            s.hit_if(members.removed.contains(added), Point::AddedAgain);
        }
        for removed in before.members.keys().filter(|node| !after.members.contains_key(node)) {
            let voted = before.is_voter(*removed);
            s.hit(if voted { Point::VoterRemoved } else { Point::LearnerRemoved });
            members.removed.insert(*removed);
        }
        for promoted in after.voters.iter().filter(|voter| !before.voters.contains(voter)) {
            s.hit(Point::LearnerPromoted);
            s.hit_if(members.lost.remove(promoted), Point::MemberReadmitted);
        }
        let unknown = |configuration: &Configuration| {
            configuration.members.values().any(|m| m.incarnation == Incarnation::UNKNOWN)
        };
        s.hit_if(unknown(before) && !unknown(after), Point::InitialIncarnationsRecorded);
        let (had, have) = (before.voters.len(), after.voters.len());
        s.hit_if(had == 2 && have == 1, Point::ShrankToOne);
        s.hit_if(had == 1 && have == 2, Point::GrewFromOne);
        s.hit_if(had != 4 && have == 4, Point::VotersOfFour);
        match (before.is_joint(), after.is_joint()) {
            (false, true) => {
                s.hit(Point::JointEntered);
                members.joint_since = Some(term);
            }
            (true, false) => {
                s.hit(Point::JointLeft);
                let since = members.joint_since.take();
                s.hit_if(since.is_some_and(|since| since < term), Point::JointLeftByAnother);
            }
            _ => {}
        }
    }

    /// Observes the rejection of a membership change or a leadership transfer.
    pub(crate) fn on_change_rejected(&mut self, reason: &ConfChangeError) {
        let s = &mut self.sometimes;
        match reason {
            ConfChangeError::InProgress => s.hit(Point::ChangeInProgress),
            ConfChangeError::TermNotCommitted => s.hit(Point::ChangeTooEarly),
            ConfChangeError::LosesQuorum { .. } => s.hit(Point::ChangeLosesQuorum),
            ConfChangeError::Lagging { .. } => s.hit(Point::ChangeLagging),
            ConfChangeError::LastVoter => s.hit(Point::ChangeOfLastVoter),
            _ => {}
        }
    }
}
