//! Decides whether a node creates a cluster, joins one, resumes, waits or exits.
//!
//! [`decide`] is a pure function of the node's flags, its data directory and the answers of other
//! nodes.
//!
//! 1. A node exits if a peer refuses it for good.
//! 2. A node with data resumes, although it may be [held](super::evidence).
//! 3. A node with corrupt data joins its cluster as a new incarnation.
//! 4. An empty node joins any cluster of its addresses that has data. It creates one only if every
//!    initial member has answered that it is empty, or after `init`, and never while it knows of
//!    data.

#[cfg(test)]
mod tests;

use crate::lifecycle::directory::{Bootstrap, Directory, Flags};
use crate::lifecycle::evidence::{Answer, announcements};
use crate::{Standing, Stop};
use raft_kv_consensus::Hold;
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{ClusterId, NodeId};

/// What a node does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It takes part in the first election of [`Flags::new_cluster`].
    Create,
    /// It waits without a vote until a leader of this cluster admits it. It sets aside any files
    /// that are corrupt or belong to another cluster.
    Join(ClusterId),
    /// It continues with its data.
    Resume,
    /// It runs as for [`Decision::Join`], but may yet create the cluster.
    Wait(Awaited),
    /// It exits, and leaves its data as it is.
    Stop(Refusal),
}

/// What keeps an empty initial member from creating its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Only `init` would let it.
    Init,
    /// These initial members, given by ID and address, have not answered that they are empty.
    Members(Vec<(NodeId, String)>),
    /// The nodes at these addresses had the cluster's data, and are silent now.
    Data(Vec<String>),
}

/// Why a node exits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its data is corrupt, and nobody could resync it.
    SoleMemberCorrupt,
    /// Its data is corrupt, and a resync would discard what this hold protects.
    HeldAndCorrupt(Hold),
    /// It is empty, perhaps only because it was started in another working directory.
    DirectoryAssumed,
    /// It would create a cluster alone, but another one has a member at its address.
    ExpectedElsewhere,
    /// It is empty, and only nodes of another cluster or version answer at its members' addresses.
    OtherCluster(Error),
    /// A peer refuses it, because its ID is in use or its build is too old.
    Unwelcome(Error),
    /// Its cluster has removed it.
    Removed,
    /// Its replica cannot go on, and a restart would not help.
    Stopped(Stop),
}

/// Decides what a node does. The module's comment has the rules.
pub(super) fn decide(
    flags: &Flags,
    directory: &Directory,
    standing: &Standing,
    answers: &[Answer],
) -> Decision {
    let is_final = |error: &&Error| {
        matches!(
            error,
            Error::NodeTaken { .. } | Error::Refused { reason: ConfChangeError::TooOld { .. } }
        )
    };
    if let Some(error) = refusals(answers).find(is_final) {
        Decision::Stop(Refusal::Unwelcome(error.clone()))
    } else if directory.is_corrupt {
        decide_corrupt(flags, directory, standing)
    } else if standing.has_data {
        Decision::Resume
    } else {
        decide_empty(flags, directory, answers)
    }
}

/// Whether a peer has seen a later start of this node's data directory.
pub(super) fn is_stale(answers: &[Answer]) -> bool {
    refusals(answers).any(|error| matches!(error, Error::OlderCopy { .. }))
}

fn decide_corrupt(flags: &Flags, directory: &Directory, standing: &Standing) -> Decision {
    // The cluster of a sole initial member may have grown, but only its data could tell where.
    let is_alone =
        flags.is_sole_initial_member() || standing.configuration.members.keys().eq([&flags.node]);
    match directory.record.holds.iter().last().filter(|hold| *hold > Hold::Unconfirmed) {
        Some(hold) => Decision::Stop(Refusal::HeldAndCorrupt(hold)),
        None if is_alone => Decision::Stop(Refusal::SoleMemberCorrupt),
        None => Decision::Join(directory.cluster),
    }
}

fn decide_empty(flags: &Flags, directory: &Directory, answers: &[Answer]) -> Decision {
    if flags.is_directory_assumed {
        return Decision::Stop(Refusal::DirectoryAssumed);
    }
    // The ID of a restored cluster does not follow from the flags. Of several, none is chosen.
    let existing = existing_clusters(flags, answers);
    let mut restored = existing.iter().copied().filter(|id| flags.is_restored(*id));
    if let Some(first) = restored.next() {
        let is_unique = restored.all(|other| other == first);
        return Decision::Join(if is_unique { first } else { directory.cluster });
    }
    // Neither does the ID of one whose members have changed, if the flags name today's.
    let is_listed = |other: &&Announcement| {
        other.has_data && other.members == flags.initial_members && !flags.runs_as_etcd
    };
    if existing.is_empty() {
        if let Some(listed) =
            announcements(answers).filter(is_listed).max_by_key(|it| it.has_leader)
        {
            return Decision::Join(listed.cluster);
        } else if !flags.leads_to(directory.cluster) {
            return Decision::Join(directory.cluster);
        }
    }
    if let Some(error) = other_cluster(flags, answers) {
        return Decision::Stop(Refusal::OtherCluster(error));
    }
    if !flags.is_initial_member() {
        return Decision::Join(directory.cluster);
    }
    let is_expected = dialers(answers).any(|other| !flags.leads_to(other));
    if flags.is_sole_initial_member() && flags.bootstrap == Bootstrap::Unanimous && is_expected {
        return Decision::Stop(Refusal::ExpectedElsewhere);
    }
    // The first leader may have no quorum without this node, if both have crashed at once.
    let is_doubted = directory.record.holds.contains(Hold::Unconfirmed);
    if directory.is_initial_member && !is_doubted && flags.may_create() {
        return Decision::Create;
    }
    if existing.contains(&flags.new_cluster) {
        return Decision::Join(flags.new_cluster);
    }
    let data_at = &directory.record.data_at;
    if !data_at.is_empty() {
        return Decision::Wait(Awaited::Data(data_at.iter().cloned().collect()));
    } else if flags.bootstrap == Bootstrap::Permitted {
        return Decision::Create;
    } else if flags.is_restored(directory.cluster) {
        return Decision::Join(directory.cluster);
    } else if directory.has_quarantined_data || !flags.may_create() {
        return Decision::Wait(Awaited::Init);
    }
    let members = (1..).map(NodeId).zip(flags.initial_members.iter().cloned());
    let awaited = Vec::from_iter(members.filter(|(id, address)| {
        *id != flags.node && !is_empty_member(flags, *id, address, answers)
    }));
    if awaited.is_empty() { Decision::Create } else { Decision::Wait(Awaited::Members(awaited)) }
}

/// The clusters with the addresses of the initial members that are known to have data. One that has
/// a leader hides those without, which may be stragglers or a restore that was begun by mistake.
fn existing_clusters(flags: &Flags, answers: &[Answer]) -> Vec<ClusterId> {
    let is_own = |cluster: &ClusterId| flags.leads_to(*cluster);
    let with_data = announcements(answers).filter(|other| other.has_data);
    let (working, others): (Vec<_>, Vec<_>) = with_data.partition(|other| other.has_leader);
    let working = Vec::from_iter(working.iter().map(|other| other.cluster).filter(is_own));
    if !working.is_empty() {
        return working;
    }
    let refusing = refusals(answers).filter_map(|error| match error {
        Error::ClusterMismatch { have, .. } => Some(*have),
        _ => None,
    });
    let restored = dialers(answers).chain(refusing).filter(|cluster| flags.is_restored(*cluster));
    others.iter().map(|other| other.cluster).filter(is_own).chain(restored).collect()
}

/// Whether the initial member `id` at `address` has answered that it is empty.
fn is_empty_member(flags: &Flags, id: NodeId, address: &str, answers: &[Answer]) -> bool {
    match answers_to_calls(answers).find(|(called, _)| *called == address) {
        Some((_, other)) => {
            (other.cluster, other.node) == (flags.new_cluster, id)
                && !other.has_data
                && !other.has_quarantined_data
        }
        None => answers.contains(&Answer::NoDirectory(address.to_owned())),
    }
}

/// The mismatch if the addresses of the initial members lead only to another cluster or version.
/// One fellow member is enough, since another cluster may have taken over a dead member's address.
fn other_cluster(flags: &Flags, answers: &[Answer]) -> Option<Error> {
    let is_fellow = |other: &Announcement| flags.leads_to(other.cluster);
    if flags.initial_members.is_empty() || announcements(answers).any(is_fellow) {
        return None;
    }
    let is_mismatch = |error: &&Error| match error {
        Error::ClusterMismatch { have, .. } => !flags.leads_to(*have),
        _ => matches!(error, Error::VersionMismatch { .. }),
    };
    refusals(answers).find(is_mismatch).cloned()
}

fn answers_to_calls(answers: &[Answer]) -> impl Iterator<Item = (&str, &Announcement)> {
    answers.iter().filter_map(|answer| match answer {
        Answer::Announced { called, announcement } => Some((called.as_deref()?, &**announcement)),
        _ => None,
    })
}

fn dialers(answers: &[Answer]) -> impl Iterator<Item = ClusterId> {
    answers.iter().filter_map(|answer| match answer {
        Answer::DialedBy(cluster) => Some(*cluster),
        _ => None,
    })
}

fn refusals(answers: &[Answer]) -> impl Iterator<Item = &Error> {
    answers.iter().filter_map(|answer| match answer {
        Answer::Refused(error) => Some(error),
        _ => None,
    })
}
