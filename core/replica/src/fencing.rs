//! How a node learns of nodes with which it has no link: those of other clusters, and the members
//! that an empty node waits for.
//!
//! Two such nodes exchange [`Announcement`]s on a connection of their own. [`Fence`] says whom to
//! call and keeps the recent answers, and [`decide`] judges them. The driver moves the
//! announcements, and passes on only those of authenticated peers.
//!
//! The main use is fencing. A restored cluster has a new ID, so it never exchanges entries with its
//! source. But if a majority of the old members boots again, they elect a leader of their own. A
//! cluster whose [`Succession`] says that it replaces its source therefore keeps calling the old
//! members, and those stop. Any other two clusters that meet only report each other.

#[cfg(test)]
mod tests;

use crate::startup::{Answer, Content, Decision, Directory, Flags, decide};
use raft_kv_protocol::announcement::{Announcement, ForeignNode, Relation, Standing, Succession};
use raft_kv_protocol::id::Incarnation;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause between two [rounds](Fence::begin_round) of calls.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The pause while a node may create a cluster. It is shorter than an election timeout, so that
/// all initial members take part in the first election.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(200);

/// For how many rounds a node keeps calling an address after the last reason to do so.
const CALL_ROUNDS: u32 = 5;

/// For how many rounds an announcement counts as current.
const HEARD_ROUNDS: u32 = 3;

/// Maximum number of addresses that are tracked. It exceeds the size of any two clusters.
const ADDRESSES_MAX: usize = 64;

/// A recent announcement.
#[derive(Clone, Debug)]
struct Heard {
    announcement: Announcement,
    /// Whether this node has called the sender, at the address under which this is kept.
    was_called: bool,
    rounds: u32,
}

/// Says whom a running node calls, and keeps what it needs to [`decide`] again.
#[derive(Clone, Debug)]
pub struct Fence {
    flags: Flags,
    directory: Directory,
    /// The peers that have got a link since the last round.
    linked: BTreeSet<String>,
    /// The addresses to call, each with its remaining rounds.
    calls: BTreeMap<String, u32>,
    /// The latest announcement from each address.
    heard: BTreeMap<String, Heard>,
}

impl Fence {
    /// Creates the fence of a process that has opened this `directory`.
    pub fn new(flags: Flags, directory: Directory) -> Self {
        let (linked, calls, heard) = Default::default();
        Self { flags, directory, linked, calls, heard }
    }

    /// Reports that a handshake with the peer at `address` has failed because the clusters differ.
    pub fn on_mismatch(&mut self, address: &str) {
        self.call(address);
    }

    /// Reports a new link to the peer at `address`.
    pub fn on_linked(&mut self, address: &str) {
        if self.linked.len() < ADDRESSES_MAX {
            self.linked.insert(address.to_owned());
        }
    }

    /// The pause before the next round, or `None` if rounds are needless until the next report.
    /// That is so in a formed cluster that replaces no other and meets none.
    pub fn pause(&self) -> Option<Duration> {
        let is_empty = self.directory.content == Content::Empty;
        if is_empty && self.flags.may_create() {
            return Some(BOOTSTRAP_INTERVAL);
        }
        let is_idle = !is_empty
            && self.replaced_addresses().is_empty()
            && self.linked.is_empty()
            && self.calls.is_empty()
            && self.heard.is_empty();
        (!is_idle).then_some(ROUND_INTERVAL)
    }

    /// Returns the addresses with which to exchange announcements now.
    pub fn begin_round(&mut self, standing: Standing<'_>) -> BTreeSet<String> {
        self.observe(standing);
        for address in std::mem::take(&mut self.linked) {
            // A new member must learn the succession, and an empty node who has its cluster's data.
            if self.directory.succession.is_some() || !standing.has_data {
                self.call(&address);
            }
        }
        let mut addresses = BTreeSet::from_iter(self.calls.keys().cloned());
        // Members are dialed anyway, so a mismatch there is reported.
        let is_unknown = |address: &&String| standing.configuration.member_at(address).is_none();
        addresses.extend(self.replaced_addresses().iter().filter(is_unknown).cloned());
        if !standing.has_data {
            addresses.extend(self.flags.initial_members.iter().cloned());
        }
        addresses.remove(&self.flags.address);
        self.calls.retain(|_, rounds| count_down(rounds));
        self.heard.retain(|_, heard| count_down(&mut heard.rounds));
        addresses
    }

    /// What this node says when it calls another, or is called.
    pub fn announcement(&self, standing: Standing<'_>) -> Announcement {
        let members = standing.configuration.members.values();
        Announcement {
            cluster: self.directory.cluster,
            incarnation: standing.committed_incarnation(),
            node: self.flags.node,
            address: self.flags.address.clone(),
            has_data: standing.has_data,
            has_quarantined_data: self.directory.has_quarantined_data,
            has_leader: standing.has_leader,
            members: members.map(|member| member.address.clone()).collect(),
            succession: self.directory.succession.clone(),
            last_write: standing.last_write,
        }
    }

    /// Takes note of the announcement of an authenticated peer. If it is the response to a call,
    /// `called` is the address that was called, which the peer may know by another name.
    ///
    /// Returns a succession that the node has learned from a fellow member. The driver stores it,
    /// so that the knowledge outlasts the initial members.
    pub fn receive(
        &mut self,
        standing: Standing<'_>,
        other: Announcement,
        called: Option<&str>,
    ) -> Option<Succession> {
        self.observe(standing);
        let address = called.unwrap_or(&other.address).to_owned();
        let has_same_id = other.cluster == self.directory.cluster;
        let incarnation = standing.committed_incarnation();
        let have_formed = ![incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
        if has_same_id && have_formed && incarnation == other.incarnation {
            self.calls.remove(&address);
            self.heard.remove(&address);
            let learned = other.succession.filter(|_| self.directory.succession.is_none())?;
            return Some(self.directory.succession.insert(learned).clone());
        }
        // Two restores of one file have the same ID, so only the incarnations will tell. And two
        // clusters that compete go on reporting each other.
        let is_pending = has_same_id && !have_formed && (standing.has_data || other.has_data);
        if is_pending || (has_same_id && have_formed) {
            self.call(&address);
        }
        let earlier = self.heard.get(&address);
        if earlier.is_some() || self.heard.len() < ADDRESSES_MAX {
            let was_called = called.is_some()
                || earlier.is_some_and(|heard| heard.was_called && heard.announcement == other);
            self.heard
                .insert(address, Heard { announcement: other, was_called, rounds: HEARD_ROUNDS });
        }
        None
    }

    /// The recent announcements, as input for [`decide`].
    pub fn answers(&self) -> Vec<Answer> {
        let answer = |(address, heard): (&String, &Heard)| Answer::Announced {
            called: heard.was_called.then(|| address.clone()),
            announcement: Box::new(heard.announcement.clone()),
        };
        self.heard.iter().map(answer).collect()
    }

    /// What the node would do if it started now, with these `answers`.
    pub fn decide(&mut self, standing: Standing<'_>, answers: &[Answer]) -> Decision {
        self.observe(standing);
        decide(&self.flags, &self.directory, answers)
    }

    /// The addresses of all nodes that have lately made contact, and may not be fellow members.
    pub fn contacts(&self) -> impl Iterator<Item = &String> {
        self.linked.iter().chain(self.calls.keys()).chain(self.heard.keys())
    }

    /// The nodes that an operator must know of: those of a competing cluster or, if this node is
    /// empty, all that have data and expect it to be a member.
    pub fn foreign_nodes(&self, standing: Standing<'_>) -> Vec<ForeignNode> {
        let incarnation = standing.committed_incarnation();
        let describe = |(address, heard): (&String, &Heard)| {
            let other = &heard.announcement;
            let have_formed = ![incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
            let is_other_cluster = other.cluster != self.directory.cluster
                || (have_formed && other.incarnation != incarnation);
            let relation = self.relation_to(incarnation, other);
            // Related clusters may know each other's addresses by other names.
            let competes = other.members.contains(&self.flags.address)
                || standing.configuration.member_at(address).is_some()
                || relation != Relation::Other;
            let is_notable = other.has_data && competes && (is_other_cluster || !standing.has_data);
            is_notable.then(|| ForeignNode {
                node: other.node,
                address: other.address.clone(),
                cluster: other.cluster,
                has_leader: other.has_leader,
                relation,
                last_write: other.last_write,
            })
        };
        self.heard.iter().filter_map(describe).collect()
    }

    fn relation_to(&self, incarnation: Incarnation, other: &Announcement) -> Relation {
        match (&self.directory.succession, &other.succession) {
            (Some(own), _) if own.is_from(other.incarnation) => Relation::Source,
            (_, Some(theirs)) if theirs.replaces(incarnation) => Relation::Replacement,
            (_, Some(theirs)) if theirs.is_from(incarnation) => Relation::Copy,
            (Some(own), Some(theirs))
                if own.replaces(theirs.source) && theirs.replaces(own.source) =>
            {
                Relation::RivalReplacement
            }
            _ => Relation::Other,
        }
    }

    /// Brings the description of the directory up to date.
    fn observe(&mut self, standing: Standing<'_>) {
        self.directory.content = Content::of(standing);
    }

    /// Where the members of the cluster that this one replaces have run.
    fn replaced_addresses(&self) -> &[String] {
        self.directory.succession.as_ref().map_or(&[], Succession::replaced_addresses)
    }

    fn call(&mut self, address: &str) {
        let has_room = self.calls.len() < ADDRESSES_MAX || self.calls.contains_key(address);
        if has_room && address != self.flags.address {
            self.calls.insert(address.to_owned(), CALL_ROUNDS);
        }
    }
}

/// Counts a round, and returns whether any remain.
fn count_down(rounds: &mut u32) -> bool {
    *rounds -= 1;
    *rounds > 0
}
