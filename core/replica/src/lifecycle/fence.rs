//! How a node learns of nodes with which it has no link: those of other clusters, and the members
//! that an empty node waits for.
//!
//! Two such nodes exchange [`Announcement`]s on a connection of their own. [`Fence`] says whom to
//! call and keeps the recent answers. The driver moves the announcements, and passes on only those
//! of authenticated peers.
//!
//! The main use is fencing. A restored cluster has a new ID, so it never exchanges entries with its
//! source. But if a majority of the old members boots again, they elect a leader of their own. A
//! cluster whose [`Succession`] says that it replaces its source therefore keeps calling the old
//! members, and those are held. If an operator takes that fence back, the source does the same to
//! its replacement. Any other two clusters that meet only report each other.

#[cfg(test)]
mod tests;

use crate::Standing;
use crate::lifecycle::directory::{Directory, Flags};
use crate::lifecycle::evidence::{ADDRESSES_MAX, Answer, belongs_to};
use raft_kv_protocol::announcement::{Announcement, ForeignNode, Intent, Relation, Succession};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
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

/// A recent announcement.
#[derive(Clone, Debug)]
struct Heard {
    announcement: Announcement,
    /// Whether this node has called the sender, at the address under which this is kept.
    was_called: bool,
    rounds: u32,
}

/// Says whom a node calls, and keeps what it has heard.
#[derive(Clone, Debug)]
pub struct Fence {
    pub(super) flags: Flags,
    pub(super) directory: Directory,
    /// Whether the node had data in the last round.
    has_data: bool,
    /// The address of each peer that has had a link.
    pub(super) peers: BTreeMap<NodeId, String>,
    /// The peers that have got a link since the last round.
    linked: BTreeSet<String>,
    /// The addresses to call, each with its remaining rounds.
    calls: BTreeMap<String, u32>,
    /// The latest announcement from each address.
    heard: BTreeMap<String, Heard>,
    dialed_by: Option<ClusterId>,
}

impl Fence {
    pub(super) fn new(flags: Flags, directory: Directory, has_data: bool) -> Self {
        let (peers, linked, calls, heard, dialed_by) = Default::default();
        Self { flags, directory, has_data, peers, linked, calls, heard, dialed_by }
    }

    /// Reports that a member of this other `cluster` has dialed the node, even without any proof.
    pub fn on_dialed(&mut self, cluster: ClusterId) {
        self.dialed_by = Some(cluster);
    }

    /// Reports that a handshake with the peer at `address` has failed because the clusters differ.
    pub fn on_mismatch(&mut self, address: &str) {
        self.call(address);
    }

    /// Reports a new link to the peer `node` at `address`.
    pub fn on_linked(&mut self, node: NodeId, address: &str) {
        // The node there has left the other cluster.
        if self
            .heard
            .get(address)
            .is_some_and(|it| it.announcement.cluster != self.directory.cluster)
        {
            self.heard.remove(address);
        }
        if self.linked.len() < ADDRESSES_MAX {
            self.linked.insert(address.to_owned());
        }
        // IDs mostly grow, so the lowest is likely that of a former member.
        if self.peers.len() >= ADDRESSES_MAX && !self.peers.contains_key(&node) {
            self.peers.pop_first();
        }
        self.peers.insert(node, address.to_owned());
    }

    /// The pause before the next round, or `None` if rounds are needless until the next report.
    /// That is so in a formed cluster that replaces no other and meets none.
    pub fn pause(&self) -> Option<Duration> {
        if !self.has_data && self.flags.may_create() {
            return Some(BOOTSTRAP_INTERVAL);
        }
        let is_idle = self.has_data
            && self.fenced_addresses().next().is_none()
            && self.linked.is_empty()
            && self.calls.is_empty()
            && self.heard.is_empty();
        (!is_idle).then_some(ROUND_INTERVAL)
    }

    /// Returns the addresses to call now, and what to announce at each.
    pub fn begin_round(&mut self, standing: &Standing) -> Vec<(String, Announcement)> {
        self.has_data = standing.has_data;
        for address in std::mem::take(&mut self.linked) {
            // A new member must learn the succession, and an empty node who has its cluster's data.
            if self.directory.succession.is_some() || !standing.has_data {
                self.call(&address);
            }
        }
        let mut addresses = BTreeSet::from_iter(self.calls.keys());
        // Members are dialed anyway, so a mismatch there is reported.
        let is_unknown = |address: &&String| standing.configuration.member_at(address).is_none();
        addresses.extend(self.fenced_addresses().filter(is_unknown));
        if !standing.has_data {
            addresses.extend(&self.flags.initial_members);
            addresses.extend(&self.directory.record.data_at);
        }
        addresses.remove(&self.flags.address);
        let mut round = Vec::new();
        for address in addresses {
            let own = match self.heard.get(address) {
                Some(heard) => self.response(standing, &heard.announcement),
                None => self.announcement(standing),
            };
            round.push((address.clone(), own));
        }
        self.calls.retain(|_, rounds| count_down(rounds));
        self.heard.retain(|_, heard| count_down(&mut heard.rounds));
        round
    }

    /// What this node says to one of which it knows nothing.
    pub fn announcement(&self, standing: &Standing) -> Announcement {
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

    /// What this node says to the sender of `other`.
    pub fn response(&self, standing: &Standing, other: &Announcement) -> Announcement {
        let mut own = self.announcement(standing);
        if self.directory.record.fenced().any(|fenced| belongs_to(other, fenced)) {
            own.succession = Some(Succession {
                intent: Intent::Replacement,
                source: other.incarnation,
                source_cluster: other.cluster,
                source_addresses: other.members.clone(),
            });
        }
        own
    }

    /// Takes note of the announcement of an authenticated peer. If it is the response to a call,
    /// `called` is the address that was called, which the peer may know by another name.
    pub fn receive(&mut self, standing: &Standing, other: Announcement, called: Option<&str>) {
        let address = called.unwrap_or(&other.address).to_owned();
        let has_same_id = other.cluster == self.directory.cluster;
        let incarnation = standing.committed_incarnation();
        let have_formed = ![incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
        if has_same_id && have_formed && incarnation == other.incarnation {
            self.calls.remove(&address);
            self.heard.remove(&address);
            // The knowledge must outlast the initial members.
            self.directory.succession = self.directory.succession.take().or(other.succession);
            return;
        }
        // The source may have gained members since its backup was made.
        let Directory { succession, record, .. } = &self.directory;
        if succession.as_ref().is_some_and(|own| own.replaces(other.incarnation))
            || record.fenced().any(|fenced| belongs_to(&other, fenced))
        {
            let is_unknown =
                |address: &&String| standing.configuration.member_at(address).is_none();
            other.members.iter().filter(is_unknown).for_each(|address| self.call(address));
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
    }

    pub(super) fn forget_answers(&mut self) {
        self.heard.clear();
    }

    /// What the node has lately heard.
    pub fn answers(&self) -> Vec<Answer> {
        let answer = |(address, heard): (&String, &Heard)| Answer::Announced {
            called: heard.was_called.then(|| address.clone()),
            announcement: Box::new(heard.announcement.clone()),
        };
        self.heard.iter().map(answer).chain(self.dialed_by.map(Answer::DialedBy)).collect()
    }

    /// The addresses of all nodes that have lately made contact, and may not be fellow members.
    pub fn contacts(&self) -> impl Iterator<Item = &String> {
        self.linked.iter().chain(self.calls.keys()).chain(self.heard.keys())
    }

    /// The nodes that an operator must know of: those of a competing cluster or, if this node is
    /// empty, all that have data and expect it to be a member.
    pub fn foreign_nodes(&self, standing: &Standing) -> Vec<ForeignNode> {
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

    /// Where the members have run of the clusters whose place this one takes.
    fn fenced_addresses(&self) -> impl Iterator<Item = &String> {
        let Directory { succession, record, .. } = &self.directory;
        let others = record.fenced().flat_map(|other| &other.addresses);
        succession.iter().flat_map(Succession::replaced_addresses).chain(others)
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
