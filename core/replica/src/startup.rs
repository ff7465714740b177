//! Decides whether a node creates a cluster, joins one, resumes, waits or stops.
//!
//! [`decide`] is a pure function of the node's flags, its data directory and the answers of other
//! nodes. A node calls it before it writes to its disk, and again through its
//! [`Fence`](crate::fencing::Fence) whenever it has heard more. It follows one rule: an act that
//! cannot be taken back needs a stated intent. So no clock and no timeout is among its inputs, and
//! an address alone proves nothing.
//!
//! 1. A marker that an earlier run has left stops the node, and so does a peer that refuses it.
//! 2. A node with data resumes, unless a working cluster states that it replaces this very one. A
//!    replacement does not begin while its source has a leader.
//! 3. A node with corrupt data joins its cluster as a new incarnation.
//! 4. An empty node joins any cluster of its addresses that has data. It creates one only if every
//!    initial member has answered that it is empty, or after `init`.

#[cfg(test)]
mod tests;

use raft_kv_protocol::announcement::{Announcement, Standing, Succession};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};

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

/// What a node knows of its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    /// The cluster that it belongs to. For a new directory, the one that the flags lead to.
    pub cluster: ClusterId,
    /// The state of its log.
    pub content: Content,
    /// Whether this incarnation has decided to create the cluster at an earlier start. Others may
    /// have counted its vote since.
    pub is_initial_member: bool,
    /// Whether it may lack something that its node has promised, because it was copied or moved, or
    /// because its last record was corrupt.
    pub is_doubted: bool,
    /// Whether it has corrupt files that were set aside.
    pub has_quarantined_data: bool,
    /// Why an earlier run has stopped, if that still holds.
    pub marker: Option<Halt>,
    /// Where its cluster came from, if that was restored.
    pub succession: Option<Succession>,
    /// The replacement whose fence an operator has taken back.
    pub unfenced_from: Option<ClusterId>,
}

/// The state of a node's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Content {
    /// There is neither an entry nor a snapshot.
    #[default]
    Empty,
    /// All that was durable is readable.
    Intact {
        /// The cluster's incarnation in the latest configuration.
        cluster: Incarnation,
        /// Whether that incarnation is known to be committed.
        has_formed: bool,
    },
    /// Something durable is lost.
    Corrupt {
        /// Whether the node knows of another member, which could resync it.
        has_peers: bool,
    },
}

impl Content {
    /// The content of a readable directory.
    pub fn of(standing: Standing<'_>) -> Self {
        let Standing { configuration, has_formed, has_data, .. } = standing;
        let cluster = configuration.cluster_incarnation;
        if has_data { Self::Intact { cluster, has_formed } } else { Self::Empty }
    }
}

/// Why a node has stopped, and stays stopped until an operator acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// Its cluster was replaced.
    Fenced,
    /// Its state differed from the majority's.
    Diverged,
    /// It has committed writes that the majority lacks.
    LostWrites,
}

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

/// What a node does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It takes part in the first election of [`Flags::new_cluster`].
    Create,
    /// It waits without a vote until a leader of this cluster admits it. It sets aside any files
    /// that are corrupt or belong to another cluster.
    Join(ClusterId),
    /// It continues with its data.
    Resume {
        /// See [`raft::Config::is_unconfirmed`](raft_kv_consensus::Config::is_unconfirmed).
        is_unconfirmed: bool,
    },
    /// It runs as for [`Decision::Join`], but may yet create the cluster.
    Wait(Awaited),
    /// It exits, and leaves its data as it is.
    Stop(Refusal),
}

impl Decision {
    /// Whether a node of `cluster` that has `started` with another decision must start again in
    /// order to follow this one.
    pub fn needs_restart(&self, started: &Self, cluster: ClusterId) -> bool {
        match self {
            Self::Create => *started != Self::Create,
            Self::Join(other) => *other != cluster,
            Self::Resume { .. } | Self::Wait(_) | Self::Stop(_) => false,
        }
    }
}

/// What keeps an empty initial member from creating its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Only `init` would let it.
    Init,
    /// These initial members, given by ID and address, have not answered that they are empty.
    Members(Vec<(NodeId, String)>),
}

/// Why a node does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// An earlier run has left a marker.
    Marked(Halt),
    /// The cluster of this node replaces the node's own. The driver leaves a marker.
    Replaced(Box<Announcement>),
    /// The node's cluster is meant to replace that of this node, which still has a leader.
    SourceHasLeader(Box<Announcement>),
    /// Its data is corrupt, and nobody could resync it.
    SoleMemberCorrupt,
    /// It is empty, perhaps only because it was started in another working directory.
    DirectoryAssumed,
    /// It would create a cluster alone, but another one has a member at its address.
    ExpectedElsewhere,
    /// It is empty, and only nodes of another cluster or version answer at its members' addresses.
    OtherCluster(Error),
    /// A peer refuses it, because its ID is in use or its build is too old.
    Unwelcome(Error),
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
        self.is_local && self.is_initial_member() && self.initial_members.len() == 1
    }

    pub(crate) fn may_create(&self) -> bool {
        self.is_initial_member() && self.bootstrap != Bootstrap::Forbidden
    }

    /// Whether `cluster` was restored at the addresses of the initial members.
    fn is_restored(&self, cluster: ClusterId) -> bool {
        !self.initial_members.is_empty()
            && cluster != self.new_cluster
            && cluster.has_same_addresses(self.new_cluster)
    }
}

/// Decides what a node does. The module's comment has the rules.
pub fn decide(flags: &Flags, directory: &Directory, answers: &[Answer]) -> Decision {
    // A node without data has no history that a fence could protect anyone from.
    let holds = |halt: &Halt| *halt != Halt::Fenced || directory.content != Content::Empty;
    if let Some(halt) = directory.marker.filter(holds) {
        return Decision::Stop(Refusal::Marked(halt));
    }
    let is_final = |error: &&Error| {
        matches!(
            error,
            Error::NodeTaken { .. } | Error::Refused { reason: ConfChangeError::TooOld { .. } }
        )
    };
    if let Some(error) = refusals(answers).find(is_final) {
        return Decision::Stop(Refusal::Unwelcome(error.clone()));
    }
    let is_doubted = directory.is_doubted || is_stale(answers);
    match directory.content {
        Content::Intact { cluster, has_formed } => {
            match conflict(directory, cluster, has_formed, answers) {
                Some(refusal) => Decision::Stop(refusal),
                None => Decision::Resume { is_unconfirmed: is_doubted },
            }
        }
        Content::Corrupt { has_peers: true } => Decision::Join(directory.cluster),
        Content::Corrupt { has_peers: false } => Decision::Stop(Refusal::SoleMemberCorrupt),
        Content::Empty => decide_empty(flags, directory, is_doubted, answers),
    }
}

/// Whether a peer has seen a later start of this node's data directory.
pub fn is_stale(answers: &[Answer]) -> bool {
    refusals(answers).any(|error| matches!(error, Error::OlderCopy { .. }))
}

/// Why a node with data of the cluster with this `incarnation` must stop, if it must.
fn conflict(
    directory: &Directory,
    incarnation: Incarnation,
    has_formed: bool,
    answers: &[Answer],
) -> Option<Refusal> {
    // A leader shows that a cluster has a quorum. A minority that was restored stops nobody.
    let is_working = |other: &&Announcement| other.has_leader;
    let replaces_own = |other: &&Announcement| {
        // Until it has formed, the replacement may yet stop because this cluster has a leader.
        other.incarnation != Incarnation::UNKNOWN
            && other.succession.as_ref().is_some_and(|theirs| theirs.replaces(incarnation))
            && directory.unfenced_from != Some(other.cluster)
    };
    if let Some(other) = announcements(answers).filter(is_working).find(replaces_own) {
        return Some(Refusal::Replaced(Box::new(other.clone())));
    }
    let succession = directory.succession.as_ref()?;
    let is_formed_fellow = |other: &Announcement| {
        other.cluster == directory.cluster && other.incarnation != Incarnation::UNKNOWN
    };
    if has_formed || announcements(answers).any(is_formed_fellow) {
        return None;
    }
    let is_source = |other: &&Announcement| succession.replaces(other.incarnation);
    let source = announcements(answers).filter(is_working).find(is_source)?;
    Some(Refusal::SourceHasLeader(Box::new(source.clone())))
}

fn decide_empty(
    flags: &Flags,
    directory: &Directory,
    is_doubted: bool,
    answers: &[Answer],
) -> Decision {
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
    if let Some(error) = other_cluster(flags, answers) {
        return Decision::Stop(Refusal::OtherCluster(error));
    }
    if !flags.is_initial_member() {
        return Decision::Join(directory.cluster);
    }
    let is_expected = dialers(answers).any(|other| !other.has_same_addresses(flags.new_cluster));
    if flags.initial_members.len() == 1 && flags.bootstrap == Bootstrap::Unanimous && is_expected {
        return Decision::Stop(Refusal::ExpectedElsewhere);
    }
    // The first leader may have no quorum without this node, if both have crashed at once.
    if directory.is_initial_member && !is_doubted && flags.may_create() {
        return Decision::Create;
    }
    if existing.contains(&flags.new_cluster) {
        return Decision::Join(flags.new_cluster);
    }
    if flags.bootstrap == Bootstrap::Permitted {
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
    let is_own = |cluster: &ClusterId| cluster.has_same_addresses(flags.new_cluster);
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
    let is_fellow = |other: &Announcement| other.cluster.has_same_addresses(flags.new_cluster);
    if flags.initial_members.is_empty() || announcements(answers).any(is_fellow) {
        return None;
    }
    let is_mismatch = |error: &&Error| match error {
        Error::ClusterMismatch { have, .. } => !have.has_same_addresses(flags.new_cluster),
        _ => matches!(error, Error::VersionMismatch { .. }),
    };
    refusals(answers).find(is_mismatch).cloned()
}

fn announcements(answers: &[Answer]) -> impl Iterator<Item = &Announcement> {
    answers.iter().filter_map(Answer::announcement)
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
