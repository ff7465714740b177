//! Weighs what other nodes have said, and notes in the [`Record`](super::Record) what must last.
//!
//! 1. A node with data is held as [`Hold::Replaced`] if a working cluster states that it replaces
//!    this very one. Only an operator lifts that.
//! 2. A replacement that has yet to form is held as [`Hold::Refused`] if its source has a leader,
//!    or an earlier replacement of that. The hold outlasts the leader, or a mistaken restore would
//!    strike at the next outage.
//! 3. An empty node remembers where it has met data, until the node there says that it has none.

use crate::Standing;
use crate::lifecycle::directory::{Directory, Flags};
use raft_kv_consensus::Hold;
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation};
use raft_kv_protocol::recovery::OtherCluster;

/// Maximum number of addresses that a node tracks. It exceeds the size of any two clusters.
pub(super) const ADDRESSES_MAX: usize = 64;

/// Something that a node has learned from or about another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// An authenticated peer has announced itself.
    Announced {
        /// The address at which this node has called it. `None` if the peer was the caller.
        called: Option<String>,
        /// What it has said.
        announcement: Box<Announcement>,
    },
    /// The initial member at this address would have its data directory beside this node's, on the
    /// same machine, and there is none.
    NoDirectory(String),
    /// A peer has refused this node's hello.
    Refused(Error),
    /// A member of this other cluster has dialed the node as one of its own.
    DialedBy(ClusterId),
}

impl Answer {
    /// What the peer has announced, if that is the answer.
    pub fn announcement(&self) -> Option<&Announcement> {
        match self {
            Self::Announced { announcement, .. } => Some(announcement),
            _ => None,
        }
    }
}

pub(super) fn announcements(answers: &[Answer]) -> impl Iterator<Item = &Announcement> {
    answers.iter().filter_map(Answer::announcement)
}

/// Brings the record of `directory` up to date. The module's comment has the rules.
pub(super) fn weigh(
    flags: &Flags,
    directory: &mut Directory,
    standing: &Standing,
    answers: &[Answer],
) {
    if directory.is_corrupt {
        return;
    }
    // The log has grown, so the cluster has gone on, and the successor lacks its writes.
    directory.record.follows.take_if(|successor| standing.last > successor.last);
    if !standing.has_data {
        return note_data(flags, directory, answers);
    }
    directory.record.data_at.clear();
    if let Some(replacement) = replacement(directory, standing, answers) {
        if directory.record.hold_by_other().is_none() {
            // A source that has taken its fence back answers as if it were a replacement.
            let succession = directory.succession.as_ref();
            let is_source = succession.is_some_and(|own| own.is_from(replacement.incarnation))
                || directory
                    .record
                    .superseded
                    .iter()
                    .any(|earlier| belongs_to(replacement, earlier));
            let hold = if is_source { Hold::Refused } else { Hold::Replaced };
            directory.record.hold_for(hold, replacement);
        }
    } else if !standing.has_formed {
        weigh_source(flags, directory, answers);
    }
}

/// A node of a cluster that has really begun to replace that of this node.
fn replacement<'a>(
    directory: &Directory,
    standing: &Standing,
    answers: &'a [Answer],
) -> Option<&'a Announcement> {
    let own = standing.configuration.cluster_incarnation;
    announcements(answers).find(|other| {
        is_working(other)
            && other.succession.as_ref().is_some_and(|theirs| theirs.replaces(own))
            && !directory.record.overruled.iter().any(|overruled| belongs_to(other, overruled))
    })
}

/// A leader shows that a cluster has a quorum, so a minority that was restored holds nobody. And
/// until it has formed, a replacement may yet be refused.
pub(super) fn is_working(other: &Announcement) -> bool {
    other.has_leader && other.incarnation != Incarnation::UNKNOWN
}

/// Holds a member of a replacement that has yet to form, or lifts that hold.
fn weigh_source(flags: &Flags, directory: &mut Directory, answers: &[Answer]) {
    let Directory { cluster, succession: Some(succession), record, .. } = directory else { return };
    let fellows = || announcements(answers).filter(|other| other.cluster == *cluster);
    let has_formed = fellows().any(|other| other.incarnation != Incarnation::UNKNOWN);
    let is_source = |other: &&Announcement| {
        let is_rival = other.cluster != *cluster
            && succession.replaces(succession.source)
            && other.succession.as_ref().is_some_and(|theirs| theirs.replaces(succession.source));
        succession.replaces(other.incarnation) || is_rival
    };
    let source = announcements(answers).filter(is_source).find(|other| other.has_leader);
    match (record.hold_by_other(), source) {
        (None, Some(source)) if !has_formed => record.hold_for(Hold::Refused, source),
        (Some(Hold::Refused), _) => {
            // As in etcd, a cluster can be restored in place, one member at a time. Whoever has
            // done so with a majority has ended the source.
            let is_restored = |address: &&String| {
                **address == flags.address
                    || fellows().any(|other| other.has_data && other.address == **address)
            };
            let members = record.other.as_ref().map_or(&[][..], |source| &source.addresses);
            let has_ended = members.iter().filter(is_restored).count() > members.len() / 2;
            if has_formed || (has_ended && source.is_none()) {
                record.lift_hold_by_other();
            }
        }
        _ => {}
    }
}

/// Notes where an empty node has met the data of its cluster, and where that has gone.
fn note_data(flags: &Flags, directory: &mut Directory, answers: &[Answer]) {
    // Only an initial member could create a cluster, and one that has done so must go on.
    if !flags.is_initial_member() || directory.is_initial_member {
        return;
    }
    let data_at = &mut directory.record.data_at;
    for answer in answers {
        match answer {
            Answer::Announced { called, announcement: other } => {
                let is_own = flags.leads_to(other.cluster) || other.cluster == directory.cluster;
                if other.has_data && is_own && data_at.len() < ADDRESSES_MAX {
                    data_at.insert(called.as_ref().unwrap_or(&other.address).clone());
                } else if let Some(called) = called.as_ref().filter(|_| !other.has_data || !is_own)
                {
                    data_at.remove(called);
                }
            }
            Answer::NoDirectory(address) => _ = data_at.remove(address),
            Answer::Refused(_) | Answer::DialedBy(_) => {}
        }
    }
    // The old process of this very node may have called before it ended.
    data_at.remove(&flags.address);
}

/// Two restores of one file have the same ID, so the incarnation must match too, if that is known.
pub(super) fn belongs_to(node: &Announcement, other: &OtherCluster) -> bool {
    other.cluster == node.cluster
        && [Incarnation::UNKNOWN, node.incarnation].contains(&other.incarnation)
}
