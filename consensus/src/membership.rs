//! Cluster configurations and the transitions between them (§6, thesis chapter 4). This module is
//! pure data; [`change`](crate::raft::change) decides when a leader may make a transition.
//!
//! Adding or removing one voter takes a single entry, because any majority of the old voters
//! overlaps any majority of the new ones (thesis §4.1). Replacing a voter uses joint consensus, in
//! which every decision needs a majority of both sets (§6).
//!
//! A member is identified by its node id *and* the [`incarnation`](crate::raft::incarnation) of its
//! data directory.

use crate::collections::sorted;
use crate::error::Error;
use crate::id::{Incarnation, Index, NodeId};
use crate::injected::{Bug, injected};
use crate::quorum;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The configurations known to a node, oldest first, each with its log index. The first comes from
/// a snapshot, a compacted entry or the initial members. Never empty.
#[derive(Clone, Debug)]
pub(crate) struct Configurations(pub(crate) Vec<(Index, Configuration)>);

impl Configurations {
    /// The active configuration: the latest one, committed or not (§6).
    pub(crate) fn latest(&self) -> &(Index, Configuration) {
        self.0.last().expect("there is always a configuration")
    }

    /// The configuration that was active at `index`, or the oldest one that is known.
    pub(crate) fn at(&self, index: Index) -> &Configuration {
        &self.since(index)[0].1
    }

    /// The configuration that was active at `index`, and all later ones.
    pub(crate) fn since(&self, index: Index) -> &[(Index, Configuration)] {
        let count = self.0.partition_point(|(at, _)| *at <= index);
        &self.0[count.saturating_sub(1)..]
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub id: NodeId,
    /// The address at which the other members reach it, such as `host:port`. Raft only requires it
    /// to be unique.
    pub address: String,
    /// The admitted incarnation of its data directory. [`Incarnation::UNKNOWN`] for an initial
    /// member until a leader has recorded it.
    pub incarnation: Incarnation,
}

impl Member {
    /// A member whose incarnation the leader records when it first responds.
    pub fn new(id: NodeId, address: impl Into<String>) -> Self {
        Self { id, address: address.into(), incarnation: Incarnation::UNKNOWN }
    }
}

/// What happens to a learner once it has caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// It remains a learner.
    Stay,
    /// It is promoted to voter.
    #[default]
    Vote,
    /// It is promoted to voter and replaces the given voter.
    Replace(NodeId),
}

/// A cluster configuration. It takes effect as soon as it is appended to the log (§6).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    /// The voters. In a joint configuration, the new set (C_new).
    #[serde(deserialize_with = "sorted::set")]
    pub voters: BTreeSet<NodeId>,
    /// The old set of voters (C_old) in a joint configuration; otherwise empty.
    #[serde(deserialize_with = "sorted::set")]
    pub outgoing: BTreeSet<NodeId>,
    /// The non-voting members, which only receive the log.
    #[serde(deserialize_with = "sorted::map")]
    pub learners: BTreeMap<NodeId, Goal>,
    /// The address and incarnation of every voter and learner.
    #[serde(deserialize_with = "sorted::map")]
    pub members: BTreeMap<NodeId, Member>,
    /// The incarnation of the leader that bootstrapped the cluster by first recording its members'
    /// incarnations; [`Incarnation::UNKNOWN`] until then. It never changes afterwards, and
    /// distinguishes clusters that were bootstrapped with the same addresses.
    pub cluster_incarnation: Incarnation,
    /// The incarnations that were recorded together with `cluster_incarnation`. They never change
    /// either.
    #[serde(deserialize_with = "sorted::set")]
    pub initial_incarnations: BTreeSet<Incarnation>,
    /// The profiles that members have published. Empty ones are left out.
    #[serde(default, deserialize_with = "sorted::map")]
    pub profiles: BTreeMap<NodeId, Profile>,
    /// The highest id that any member has had. The ids that the cluster chooses lie above it, so a
    /// repeated removal cannot hit the member's replacement.
    #[serde(default)]
    pub highest_id: NodeId,
}

/// What a member tells clients about itself. Consensus does not depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Profile {
    /// The name by which tools find the member, or empty.
    pub name: String,
    /// Where it serves clients, as `http://host:port` or `https://host:port`. Empty if it does so
    /// at the member's address.
    pub client_urls: Vec<String>,
}

impl Profile {
    /// The maximum [size](Self::size) of a profile.
    pub const BYTES_MAX: usize = 2 << 10;

    /// The size of the name and the URLs in bytes, with a separator for each URL.
    pub fn size(&self) -> usize {
        self.name.len() + self.client_urls.iter().map(|url| url.len() + 1).sum::<usize>()
    }

    /// Whether the profile is small enough, and safe to print.
    pub fn is_valid(&self) -> bool {
        let mut texts = self.client_urls.iter().chain([&self.name]);
        self.size() <= Self::BYTES_MAX && !texts.any(|text| text.contains(char::is_control))
    }

    /// The `host:port` of each client URL.
    pub fn client_addresses(&self) -> impl Iterator<Item = &str> {
        let urls = self.client_urls.iter().filter(|url| !url.starts_with("unix"));
        urls.filter_map(|url| Some(url.split_once("://")?.1))
    }
}

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Adds a node as a learner.
    Add {
        /// The new node. With id 0, the cluster chooses an id that it has never used.
        member: Member,
        /// What happens once it has caught up.
        #[serde(default)]
        goal: Goal,
    },
    /// Promotes a learner that has caught up, even if its goal is [`Goal::Stay`].
    Promote(NodeId),
    /// Removes a voter or learner. The leader may remove itself.
    Remove(NodeId),
    /// Adds a node as a learner, unless it is one, that replaces a voter once it has caught up.
    Replace {
        /// The voter to replace.
        node: NodeId,
        /// The new node.
        by: Member,
    },
    /// Changes the address at which the other members reach a member.
    Update {
        /// The member.
        node: NodeId,
        /// Its new address, as `host:port`.
        address: String,
    },
}

impl Configuration {
    /// The configuration that a cluster bootstraps with: all `members` are voters.
    pub fn initial(members: &[Member]) -> Self {
        Self {
            voters: members.iter().map(|member| member.id).collect(),
            members: members.iter().map(|member| (member.id, member.clone())).collect(),
            highest_id: members.iter().map(|member| member.id).max().unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The `host:port` at which clients should reach `member`.
    pub fn client_address<'a>(&'a self, member: &'a Member) -> &'a str {
        let published = self.profiles.get(&member.id).and_then(|it| it.client_addresses().next());
        published.unwrap_or(&member.address)
    }

    /// The [client address](Self::client_address) of each member.
    pub fn client_addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.members.values().map(|member| (member.id, self.client_address(member)))
    }

    /// The member that the others reach at `address`.
    pub fn member_at(&self, address: &str) -> Option<&Member> {
        self.members.values().find(|member| member.address == address)
    }

    /// Whether `node` is a voter, in either set of a joint configuration.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether this is a joint configuration (C_old,new).
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The admitted incarnation of `node`; [`Incarnation::UNKNOWN`] if there is none.
    pub fn incarnation_of(&self, node: NodeId) -> Incarnation {
        self.members.get(&node).map_or(Incarnation::UNKNOWN, |member| member.incarnation)
    }

    /// Whether `node` is a member whose admitted incarnation is known and is not `incarnation`.
    pub fn is_unadmitted(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let admitted = self.members.get(&node).map(|member| member.incarnation);
        admitted.is_some_and(|admitted| admitted != Incarnation::UNKNOWN && admitted != incarnation)
    }

    /// The voters of both sets, without duplicates, in ascending order.
    pub fn all_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters.union(&self.outgoing).copied()
    }

    /// Whether `agrees` holds for a quorum: a majority of the voters and, in a joint configuration,
    /// also a majority of the outgoing voters (§6).
    pub fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        quorum::has_majority(&self.voters, &agrees) && quorum::has_majority(&self.outgoing, &agrees)
    }

    /// The largest value that a quorum has reached, when each voter has reached `value(voter)`.
    pub fn quorum_value<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        let incoming = quorum::majority_value(&self.voters, &value);
        let outgoing = quorum::majority_value(&self.outgoing, &value);
        match (incoming, outgoing) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }
}

/// Transitions. Each function returns a new configuration and leaves `self` unchanged.
impl Configuration {
    /// The configuration that results from `change`. It is joint if a voter is being replaced.
    ///
    /// # Errors
    ///
    /// Fails if the change does not fit the current members, would remove the last voter, or would
    /// exceed `members_max`.
    pub fn after(&self, change: &Change, members_max: usize) -> Result<Self, Error> {
        let mut next = self.clone();
        match change {
            Change::Add { member, goal } => next.add_learner(member, *goal, members_max)?,
            Change::Replace { node, by } if self.has_learner(by) => {
                self.check_voter(*node)?;
                next.set_goal(by.id, Goal::Replace(*node));
            }
            Change::Replace { node, by } => {
                next.add_learner(by, Goal::Replace(*node), members_max)?;
            }
            Change::Promote(node) => {
                let Some(goal) = next.learners.remove(node) else {
                    return Err(if self.voters.contains(node) {
                        Error::AlreadyAVoter(*node)
                    } else {
                        Error::NotAMember(*node)
                    });
                };
                next.voters.insert(*node);
                if let Goal::Replace(old) = goal {
                    if next.voters.remove(&old) {
                        // Two voters change at once, which requires joint consensus (§6).
                        if !injected(Bug::OneStepExchange) {
                            next.outgoing.clone_from(&self.voters);
                        }
                    } else if next.learners.remove(&old).is_some() {
                        // The old voter was demoted in the meantime, so it can simply be removed.
                        next.members.remove(&old);
                    }
                }
            }
            Change::Remove(node) => {
                if next.members.remove(node).is_none() {
                    return Err(Error::NotAMember(*node));
                }
                next.learners.remove(node);
                next.voters.remove(node);
                // Its replacement becomes an ordinary voter, and must not displace a node that is
                // later added with the same id.
                next.cancel_replacement(*node, Goal::Vote);
                if next.voters.is_empty() {
                    return Err(Error::LastVoter);
                }
            }
            Change::Update { node, address } => {
                let member = next.members.get_mut(node).ok_or(Error::NotAMember(*node))?;
                if let Some(other) = self.member_at(address).filter(|other| other.id != *node) {
                    return Err(Error::AddressTaken { by: other.id });
                }
                member.address.clone_from(address);
            }
        }
        next.profiles.retain(|node, _| next.members.contains_key(node));
        Ok(next)
    }

    /// The configuration that follows a joint one (C_new), without the departing voters.
    pub fn after_joint(&self) -> Self {
        let mut next = self.clone();
        let outgoing = std::mem::take(&mut next.outgoing);
        next.members.retain(|node, _| !outgoing.contains(node) || next.voters.contains(node));
        next.profiles.retain(|node, _| next.members.contains_key(node));
        next
    }

    /// Whether `profile` is the one that `node` has published.
    pub fn has_profile(&self, node: NodeId, profile: &Profile) -> bool {
        self.profiles.get(&node).unwrap_or(&Profile::default()) == profile
    }

    /// Replaces the profile of the member `node`.
    pub(crate) fn with_profile(&self, node: NodeId, profile: Profile) -> Self {
        let mut next = self.clone();
        next.profiles.insert(node, profile);
        next.profiles.retain(|_, profile| *profile != Profile::default());
        next
    }

    /// Sets the goal of the learner that was going to replace `voter`, if there is one.
    fn cancel_replacement(&mut self, voter: NodeId, new_goal: Goal) {
        for goal in self.learners.values_mut().filter(|goal| **goal == Goal::Replace(voter)) {
            *goal = new_goal;
        }
    }

    /// Fills in unknown member incarnations from `incarnations`. If the cluster incarnation is
    /// still unknown, sets it to `leader` and records the initial incarnations.
    pub(crate) fn with_incarnations(
        &self,
        incarnations: &BTreeMap<NodeId, Incarnation>,
        leader: Incarnation,
    ) -> Self {
        let mut next = self.clone();
        if next.cluster_incarnation == Incarnation::UNKNOWN {
            next.cluster_incarnation = leader;
            next.initial_incarnations = incarnations.values().copied().collect();
        }
        for member in next.members.values_mut() {
            if member.incarnation == Incarnation::UNKNOWN
                && let Some(incarnation) = incarnations.get(&member.id)
            {
                member.incarnation = *incarnation;
            }
        }
        next
    }

    /// Admits `incarnation` for a member that lost its data. A voter is demoted to a learner until
    /// it has caught up; a learner keeps its goal.
    pub fn with_readmitted(&self, node: NodeId, incarnation: Incarnation) -> Self {
        let mut next = self.clone();
        if next.voters.remove(&node) {
            next.learners.insert(node, Goal::Vote);
        }
        if let Some(member) = next.members.get_mut(&node) {
            member.incarnation = incarnation;
        }
        next
    }

    fn has_learner(&self, member: &Member) -> bool {
        self.learners.contains_key(&member.id)
            && self.member_at(&member.address).is_some_and(|found| found.id == member.id)
    }

    fn check_voter(&self, node: NodeId) -> Result<(), Error> {
        if self.voters.contains(&node) {
            Ok(())
        } else if self.members.contains_key(&node) {
            Err(Error::NotAVoter(node))
        } else {
            Err(Error::NotAMember(node))
        }
    }

    fn set_goal(&mut self, learner: NodeId, goal: Goal) {
        if let Goal::Replace(old) = goal {
            // The latest replacement request wins.
            self.cancel_replacement(old, Goal::Stay);
        }
        self.learners.insert(learner, goal);
    }

    fn add_learner(
        &mut self,
        member: &Member,
        goal: Goal,
        members_max: usize,
    ) -> Result<(), Error> {
        if let Goal::Replace(old) = goal {
            self.check_voter(old)?;
        }
        if self.members.contains_key(&member.id) {
            return Err(Error::AlreadyAMember(member.id));
        }
        if let Some(other) = self.member_at(&member.address) {
            return Err(Error::AddressTaken { by: other.id });
        }
        if self.members.len() >= members_max {
            return Err(Error::TooManyMembers);
        }
        let id = match member.id {
            NodeId(0) => NodeId(self.highest_id.0.checked_add(1).ok_or(Error::TooManyMembers)?),
            id => id,
        };
        self.highest_id = self.highest_id.max(id);
        self.set_goal(id, goal);
        self.members.insert(id, Member { id, ..member.clone() });
        Ok(())
    }
}

impl fmt::Display for Configuration {
    /// Formats as `voters 1 2 3, learners 4`, or as `voters 1 2 3 -> 1 2 4` if joint.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &mut dyn Iterator<Item = &NodeId>| {
            nodes.map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        write!(f, "voters ")?;
        if self.is_joint() {
            write!(f, "{} -> ", list(&mut self.outgoing.iter()))?;
        }
        write!(f, "{}", list(&mut self.voters.iter()))?;
        if self.learners.is_empty() {
            Ok(())
        } else {
            write!(f, ", learners {}", list(&mut self.learners.keys()))
        }
    }
}
