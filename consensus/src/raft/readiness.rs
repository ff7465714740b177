//! Readiness: whether a node does its full share, so that an operator can take the next one away.
//!
//! A node reports only on itself. If a failed peer made the others unready, a load balancer would
//! drop the nodes that still work.

use crate::hold::Hold;
use crate::id::Index;
use crate::membership::{Configuration, Goal};
use crate::raft::disk::DiskHealth;
use crate::raft::{Inspection, Raft, Role};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A reason why a node is not ready. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NotReady {
    /// No node reports this. It keeps the numbers of the others.
    #[doc(hidden)]
    Retired,
    /// The node is not in contact with a leader.
    NoLeader,
    /// The node is still loading its snapshot.
    Loading,
    /// No committed configuration records this incarnation, or the node is being removed.
    NotAdmitted,
    /// The node is meant to vote, but its promotion is not committed.
    NotPromoted,
    /// The configuration is joint, so a quorum also needs the outgoing voters.
    JointConfiguration,
    /// The node has not yet stored and applied what the leader has committed.
    CatchingUp,
    /// The node's disk is full.
    DiskFull,
    /// The node's disk does not complete a write or a read.
    DiskHung,
    /// The node has stopped, because its state differs from the majority's.
    Diverged,
    /// The node leads, and one of its entries has been uncommitted for a request timeout.
    CannotCommit,
    /// The node hears its leader, which has long left a request of it unanswered.
    Unanswered,
    /// The node's state machine waits for its storage much longer than that of another voter. Raft
    /// cannot know this, so only the application adds it.
    Slow,
    /// The node is [unconfirmed](crate::Config::is_unconfirmed), and has no leader to confirm it.
    Unconfirmed,
    /// The node has stopped, because it has committed entries that the majority has lost.
    LostWrites,
    /// See [`Hold::OldCopy`].
    OldCopy,
    /// See [`Hold::Refused`].
    Refused,
    /// See [`Hold::Replaced`].
    Replaced,
}

/// Each hold, and how a node reports it.
const HOLDS: [(Hold, NotReady); 6] = [
    (Hold::Unconfirmed, NotReady::Unconfirmed),
    (Hold::OldCopy, NotReady::OldCopy),
    (Hold::LostWrites, NotReady::LostWrites),
    (Hold::Refused, NotReady::Refused),
    (Hold::Replaced, NotReady::Replaced),
    (Hold::Diverged, NotReady::Diverged),
];

impl NotReady {
    /// The hold that this reason reports, if it is one.
    pub fn hold(self) -> Option<Hold> {
        HOLDS.into_iter().find(|(_, reason)| *reason == self).map(|(hold, _)| hold)
    }
}

impl From<Hold> for NotReady {
    fn from(hold: Hold) -> Self {
        HOLDS[hold as usize].1
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(hold) = self.hold() {
            return write!(f, "the node is held, because {}; run raft-cli recover", hold.reason());
        }
        f.write_str(match self {
            Self::NoLeader => "no leader is in contact; check that a majority of voters is up",
            Self::Loading => "the snapshot is still loading; wait",
            Self::NotAdmitted => {
                "the cluster has not admitted this data directory; wait, or add the node if it is \
                 not a member"
            }
            Self::NotPromoted => "the node has no committed vote yet; wait for its promotion",
            Self::JointConfiguration => "a voter is being replaced; wait",
            Self::CatchingUp => "the node is catching up with the leader; wait",
            Self::DiskFull => "the disk is full; free some space",
            Self::DiskHung => "the disk is hung; check the device",
            Self::CannotCommit => "this leader cannot commit; check the followers' links and disks",
            Self::Unanswered => "the leader does not answer this node; check the link to it",
            Self::Slow => "the node is much slower than another member; check its disk and CPU",
            _ => "the node has stopped; see its log",
        })
    }
}

impl Raft {
    fn is_recorded_in(&self, configuration: &Configuration) -> bool {
        configuration.incarnation_of(self.id()) == self.config.incarnation
    }

    /// Whether the durable and applied log reaches into the leader's term, includes this node's
    /// admission and vote, and is close to the commit index. A busy node always lags a little.
    fn is_caught_up(&self, applied: Index) -> bool {
        let reached = applied.min(self.log.durable());
        let is_receiving = self.inspect().is_receiving_snapshot()
            || matches!(&self.role, Role::Follower(own) if own.catching_up_to.is_some());
        let (then, now) = (self.configurations.at(reached), self.configurations.at(self.commit));
        let standing = |configuration: &Configuration| {
            (self.is_recorded_in(configuration), configuration.is_voter(self.id()))
        };
        !is_receiving
            && self.log.term_at(reached) == Some(self.term())
            && standing(then) == standing(now)
            && self.inspect().known_commit().0.saturating_sub(reached.0)
                <= self.config.limits.promotion_lag_max
    }
}

impl Inspection<'_> {
    /// Why this node is not ready, given the index that it has `applied`. Empty if it is ready. A
    /// learner that is meant to stay one needs no vote to be ready.
    pub fn not_ready(self, applied: Index) -> Vec<NotReady> {
        let hold = self.hold();
        if let Some(hold) = hold.filter(|hold| hold.stops()) {
            return vec![hold.into()];
        }
        let (latest, committed) =
            (self.raft.configuration(), self.raft.configurations.at(self.raft.commit));
        let is_admitted = self.raft.is_recorded_in(committed) && self.raft.is_recorded_in(latest);
        let has_final_role = [committed, latest].iter().all(|configuration| {
            configuration.learners.get(&self.raft.id()).is_none_or(|goal| *goal == Goal::Stay)
        });
        let (has_leader, disk) = (self.raft.leader().is_some(), self.disk_health());
        let reasons = [
            (!has_leader, NotReady::NoLeader),
            (hold == Some(Hold::Unconfirmed), NotReady::Unconfirmed),
            (hold == Some(Hold::OldCopy), NotReady::OldCopy),
            (self.raft.is_loading, NotReady::Loading),
            (!is_admitted, NotReady::NotAdmitted),
            (is_admitted && !has_final_role, NotReady::NotPromoted),
            (committed.is_joint() || latest.is_joint(), NotReady::JointConfiguration),
            (has_leader && !self.raft.is_caught_up(applied), NotReady::CatchingUp),
            (disk == DiskHealth::Full, NotReady::DiskFull),
            (disk == DiskHealth::Hung, NotReady::DiskHung),
            (
                self.commit_wait(self.raft.now) > self.raft.config.timing.request_timeout,
                NotReady::CannotCommit,
            ),
            (self.is_unanswered(), NotReady::Unanswered),
        ];
        reasons.into_iter().filter_map(|(holds, reason)| holds.then_some(reason)).collect()
    }

    /// Whether the log up to `index` includes this incarnation's admission, and therefore
    /// everything that was committed before the node joined.
    pub fn is_admitted_by(self, index: Index) -> bool {
        let mut configurations = self.raft.configurations.0.iter();
        configurations
            .any(|(at, configuration)| *at <= index && self.raft.is_recorded_in(configuration))
    }
}
