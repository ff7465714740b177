//! Stops the members of a cluster that a restore or `--force-new-cluster` has replaced.
//!
//! A restored cluster has a new ID, so it never exchanges entries with the old one. That is not
//! enough: if a majority of the old members boots again, they elect a leader of their own, and
//! clients see two clusters behind one list of addresses.
//!
//! Each member of the new cluster therefore keeps a [`Succession`], which says what the cluster has
//! replaced. Nodes that may belong to different clusters exchange [`Announcement`]s, and a node
//! stops for good if all of these hold:
//!
//! 1. **The other cluster works.** It has a leader, and so a quorum. A minority that was restored
//!    by mistake stops nobody.
//! 2. **This node's cluster is related to it, and older.** An unrelated cluster may have inherited
//!    an address, and is left alone.
//! 3. **The two compete for an address.** A restore at other addresses is a copy, as in a drill,
//!    and the original goes on.
//!
//! [`Fence`] makes these decisions, and says whom to call. Its driver moves the announcements, and
//! passes on only those of authenticated peers. `docs/protocol.md` has examples.

mod succession;
#[cfg(test)]
mod tests;

pub use succession::Succession;

use crate::id::{ClusterId, Incarnation, NodeId};
use crate::raft::Configuration;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause between two [rounds](Fence::begin_round) of calls.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// For how many rounds a node keeps calling an address after the last reason to do so.
const CALL_ROUNDS: u32 = 5;

/// For how many rounds an announcement counts as current.
const HEARD_ROUNDS: u32 = 3;

/// Maximum number of addresses that are tracked. It exceeds the size of any two clusters.
const ADDRESSES_MAX: usize = 64;

/// What a node tells a node that may belong to another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// That cluster's incarnation, or [`Incarnation::UNKNOWN`] unless it is known to be committed.
    pub incarnation: Incarnation,
    /// The sender's ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach the sender.
    pub address: String,
    /// Whether the sender has a log or a snapshot.
    pub has_data: bool,
    /// Whether the sender knows a current leader.
    pub has_leader: bool,
    /// The addresses of the members in the sender's configuration.
    pub members: Vec<String>,
    /// What its cluster has replaced, if that was restored and the sender knows it.
    pub succession: Option<Succession>,
}

/// The present state of a node, as far as fencing depends on it.
#[derive(Clone, Copy, Debug)]
pub struct Standing<'a> {
    /// The node's latest configuration. It is empty while the node waits for a cluster.
    pub configuration: &'a Configuration,
    /// Whether that configuration is known to be committed.
    pub is_committed: bool,
    /// Whether the node has a log or a snapshot.
    pub has_data: bool,
    /// Whether it knows a current leader.
    pub has_leader: bool,
}

impl Standing<'_> {
    /// Another leader can overwrite an uncommitted entry, and the incarnation that it names.
    fn committed_incarnation(&self) -> Incarnation {
        if self.is_committed {
            self.configuration.cluster_incarnation
        } else {
            Incarnation::UNKNOWN
        }
    }

    /// Whether the cluster uses one of `addresses`. A learner that has never responded does not
    /// count, because an operator may have added the address of a running copy by mistake.
    fn uses_any(&self, addresses: &[String]) -> bool {
        self.configuration.members.values().any(|member| {
            let has_responded = member.incarnation != Incarnation::UNKNOWN;
            let is_established = has_responded || self.configuration.is_voter(member.id);
            is_established && addresses.contains(&member.address)
        })
    }
}

/// What the driver must do about an announcement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Continue,
    /// Store this succession durably, and give it to the [`Fence`] of every later start.
    Remember(Succession),
    /// Stop serving, keep the data, and refuse later starts. The sender's cluster has replaced this
    /// node's.
    Stop,
}

/// A node with data that competes with this node's cluster, or that this empty node could lose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForeignNode {
    /// Its ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach it.
    pub address: String,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Whether it knows a current leader.
    pub has_leader: bool,
}

/// Who a node is. This does not change while it runs.
#[derive(Clone, Debug)]
pub struct Local {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach it.
    pub address: String,
    /// Whether it is an initial member of a cluster that began empty.
    pub is_bootstrapped: bool,
}

/// Decides whom a node calls, and whether it must stop.
#[derive(Clone, Debug)]
pub struct Fence {
    local: Local,
    succession: Option<Succession>,
    /// The peers that have got a link since the last round.
    linked: BTreeSet<String>,
    /// The addresses to call, each with its remaining rounds.
    calls: BTreeMap<String, u32>,
    /// The latest announcement from each address, with its remaining rounds.
    heard: BTreeMap<String, (Announcement, u32)>,
}

impl Fence {
    /// Creates the fence of a process, with the `succession` that its data directory holds.
    pub fn new(local: Local, succession: Option<Succession>) -> Self {
        Self {
            local,
            succession,
            linked: BTreeSet::new(),
            calls: BTreeMap::new(),
            heard: BTreeMap::new(),
        }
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

    /// Whether rounds are needless until the next report. That is so in a cluster that was never
    /// restored and meets no other.
    pub fn is_idle(&self) -> bool {
        self.former_addresses().is_empty()
            && self.linked.is_empty()
            && self.calls.is_empty()
            && self.heard.is_empty()
    }

    /// Returns the addresses with which to exchange announcements now. The driver begins the next
    /// round [`ROUND_INTERVAL`] after those calls have ended.
    pub fn begin_round(&mut self, standing: Standing<'_>) -> BTreeSet<String> {
        let is_member = |address: &str| standing.configuration.member_at(address).is_some();
        for address in std::mem::take(&mut self.linked) {
            // A new member must learn the succession, and an empty node who has its cluster's data.
            let may_be_survivor = !standing.has_data && !is_member(&address);
            if self.succession.is_some() || may_be_survivor {
                self.call(&address);
            }
        }
        let mut addresses = BTreeSet::from_iter(self.calls.keys().cloned());
        // Members are dialed anyway, so a mismatch there is reported.
        let is_unknown = |address: &&String| !is_member(address) && **address != self.local.address;
        let former = self.former_addresses().iter().filter(is_unknown);
        addresses.extend(former.cloned());
        self.calls.retain(|_, rounds| count_down(rounds));
        self.heard.retain(|_, (_, rounds)| count_down(rounds));
        addresses
    }

    /// What this node says when it calls another, or is called.
    pub fn announcement(&self, standing: Standing<'_>) -> Announcement {
        let members = standing.configuration.members.values();
        Announcement {
            cluster: self.local.cluster,
            incarnation: standing.committed_incarnation(),
            node: self.local.node,
            address: self.local.address.clone(),
            has_data: standing.has_data,
            has_leader: standing.has_leader,
            members: members.map(|member| member.address.clone()).collect(),
            succession: self.succession.clone(),
        }
    }

    /// Judges the announcement of an authenticated peer.
    ///
    /// If it is the response to a call, `dialed` is the address that was called. The peer occupies
    /// that address even if it knows it by another name, such as `localhost` for `127.0.0.1`.
    pub fn receive(
        &mut self,
        standing: Standing<'_>,
        other: &Announcement,
        dialed: Option<&str>,
    ) -> Verdict {
        let has_same_id = other.cluster == self.local.cluster;
        let incarnation = standing.committed_incarnation();
        let are_formed = ![incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
        if has_same_id && are_formed && incarnation == other.incarnation {
            self.calls.remove(&other.address);
            self.heard.remove(&other.address);
            return self.learn(other.succession.as_ref());
        }
        if self.heard.len() < ADDRESSES_MAX || self.heard.contains_key(&other.address) {
            self.heard.insert(other.address.clone(), (other.clone(), HEARD_ROUNDS));
        }
        if has_same_id && !are_formed {
            // Two restores of one file give the same ID, so only the incarnations will tell.
            self.call(&other.address);
            return Verdict::Continue;
        }
        if self.is_replaced_by(standing, other, dialed) { Verdict::Stop } else { Verdict::Continue }
    }

    /// The addresses of all nodes that have lately made contact, and may not be fellow members.
    pub fn contacts(&self) -> impl Iterator<Item = &String> {
        self.linked.iter().chain(self.calls.keys()).chain(self.heard.keys())
    }

    /// The nodes that an operator must know of: those of a competing cluster or, if this node is
    /// empty, all that have data and expect it to be a member.
    pub fn foreign_nodes(&self, standing: Standing<'_>) -> Vec<ForeignNode> {
        let incarnation = standing.committed_incarnation();
        let is_notable = |other: &&Announcement| {
            let are_formed = ![incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
            let is_other_cluster = other.cluster != self.local.cluster
                || (are_formed && other.incarnation != incarnation);
            let shares_address = other.members.contains(&self.local.address)
                || standing.configuration.member_at(&other.address).is_some();
            other.has_data && shares_address && (is_other_cluster || !standing.has_data)
        };
        let describe = |other: &Announcement| ForeignNode {
            node: other.node,
            address: other.address.clone(),
            cluster: other.cluster,
            has_leader: other.has_leader,
        };
        self.heard.values().map(|(other, _)| other).filter(is_notable).map(describe).collect()
    }

    fn former_addresses(&self) -> &[String] {
        self.succession.as_ref().map_or(&[], |succession| &succession.former_addresses)
    }

    fn call(&mut self, address: &str) {
        let has_room = self.calls.len() < ADDRESSES_MAX || self.calls.contains_key(address);
        if has_room && address != self.local.address {
            self.calls.insert(address.to_owned(), CALL_ROUNDS);
        }
    }

    /// Takes over what a fellow member knows, so that the knowledge outlasts the initial members.
    fn learn(&mut self, theirs: Option<&Succession>) -> Verdict {
        let Some(theirs) = theirs else { return Verdict::Continue };
        let mut merged = self.succession.clone().unwrap_or_else(|| theirs.clone());
        merged.merge(theirs);
        if self.succession.as_ref() == Some(&merged) {
            return Verdict::Continue;
        }
        self.succession = Some(merged.clone());
        Verdict::Remember(merged)
    }

    /// The three rules of the module's comment. `other` belongs to another cluster.
    fn is_replaced_by(
        &self,
        standing: Standing<'_>,
        other: &Announcement,
        dialed: Option<&str>,
    ) -> bool {
        let Some(theirs) = other.succession.as_ref().filter(|_| other.has_leader) else {
            return false;
        };
        // The new cluster expects this node, which has nothing to lose by joining it.
        if !standing.has_data && other.members.contains(&self.local.address) {
            return false;
        }
        let is_source = theirs.is_copy_of(standing.configuration.cluster_incarnation);
        // Wiped members can bootstrap a cluster without any address of the new one. The source is
        // exempt from this rule: if it has given up those addresses, it is no longer in the way.
        let has_taken_former_place = !is_source && standing.uses_any(&theirs.former_addresses);
        let is_at_members_address =
            dialed.is_some_and(|dialed| standing.uses_any(&[dialed.to_owned()]));
        let competes =
            standing.uses_any(&theirs.addresses) || is_at_members_address || has_taken_former_place;
        competes && (is_source || self.is_older_relative(standing, other, theirs))
    }

    fn is_older_relative(
        &self,
        standing: Standing<'_>,
        other: &Announcement,
        theirs: &Succession,
    ) -> bool {
        let cluster = self.local.cluster;
        let incarnation = standing.configuration.cluster_incarnation;
        let is_ancestor = theirs.descends_from(incarnation);
        let is_related =
            cluster.has_same_addresses(other.cluster) || theirs.has_predecessor_like(cluster);
        match &self.succession {
            // A cluster is younger than its source, whatever the clocks have said.
            Some(own) if own.is_copy_of(other.incarnation) => false,
            Some(own) => {
                let is_earlier = (own.restored_at, cluster, incarnation)
                    < (theirs.restored_at, other.cluster, other.incarnation);
                is_earlier && (is_related || own.shares_ancestor_with(theirs))
            }
            None if self.local.is_bootstrapped => is_ancestor || is_related,
            // This node may have just joined a later restore, and not have its succession yet.
            None => {
                is_ancestor || (cluster != other.cluster && theirs.predecessors.contains(&cluster))
            }
        }
    }
}

/// Counts a round, and returns whether any remain.
fn count_down(rounds: &mut u32) -> bool {
    *rounds -= 1;
    *rounds > 0
}
