//! Notices a leader that lacks committed entries, before it can overwrite them.
//!
//! Raft assumes that no disk goes back in time. If one does, a majority can forget committed
//! entries and write others in their place, even with the same terms and indexes. A node that
//! remembers the first history is a *witness*, and may have the only copy of acknowledged writes.
//!
//! Like PostgreSQL's timeline history, each node therefore keeps a list of the latest
//! [`Leadership`]s: where each term begins in the log, and a random number that its leader chose.
//! The list outlasts the compaction of the log.
//!
//! 1. A node sends its [`Testimony`] on every new link, and to all members when it becomes leader.
//! 2. A follower accepts entries or a snapshot only after it has compared that leader's testimony
//!    with its own. It then takes over the leader's list.
//! 3. Nodes whose committed histories contradict each other ignore each other's Raft messages.
//! 4. A node stops, with its log unchanged, if the contradicting node leads a quorum. That leader
//!    raises an alarm.
//!
//! The lists hold only facts about committed entries. One that is incomplete, or that a crash has
//! set back, can hide a contradiction, but never invents one.

use crate::replica::state::State;
use raft_kv_consensus::{Body, Message};
use raft_kv_protocol::api::{Alarm, Write};
use raft_kv_protocol::bounded;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Term};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A witness is recognized unless it has been away for more elections than this.
const LEADERSHIPS_MAX: usize = 128;

/// Maximum number of contradicting peers that are tracked. It exceeds the size of any cluster.
const PEERS_MAX: usize = 64;

/// One leader's part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// Its term.
    pub term: Term,
    /// Its first entry.
    pub first: Index,
    /// The term of the entry before that.
    pub previous_term: Term,
    /// Tells two leaders of one term apart.
    pub nonce: u64,
}

impl Leadership {
    /// Whether no log can have both this leadership and `entry`.
    fn contradicts(&self, entry: EntryId) -> bool {
        if entry.term < self.term {
            entry.index >= self.first || entry.term > self.previous_term
        } else {
            entry.index < self.first
        }
    }
}

/// What a node knows about the committed history of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Testimony {
    /// The cluster's incarnation, or [`Incarnation::UNKNOWN`] unless it is known to be committed.
    pub cluster: Incarnation,
    /// The sender's current term.
    pub term: Term,
    /// Its last committed entry.
    pub commit: EntryId,
    /// The latest leaderships up to that entry, oldest first. Some may be missing.
    #[serde(deserialize_with = "deserialize_leaderships")]
    pub leaderships: Vec<Leadership>,
    /// Its own leadership, committed or not, if it is the leader.
    pub current: Option<Leadership>,
    /// Whether it is a leader to which a quorum has lately responded.
    pub has_quorum: bool,
    /// Whether it asks for the recipient's testimony.
    pub is_question: bool,
}

fn deserialize_leaderships<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Leadership>, D::Error> {
    bounded::list(deserializer, LEADERSHIPS_MAX)
}

impl Testimony {
    /// Whether `leadership` cannot be part of this node's committed history.
    fn refutes(&self, leadership: &Leadership) -> bool {
        let differs = |own: &Leadership| {
            (own.term == leadership.term && own != leadership)
                || leadership.contradicts(EntryId { term: own.term, index: own.first })
        };
        leadership.contradicts(self.commit) || self.leaderships.iter().any(differs)
    }

    /// Whether the two nodes have committed different entries.
    fn has_forked_from(&self, other: &Self) -> bool {
        other.leaderships.iter().any(|theirs| self.refutes(theirs))
            || self.leaderships.iter().any(|own| other.refutes(own))
    }

    /// Whether `leader` breaks Leader Completeness (§5.4.3). One of an earlier term may lack the
    /// entries of later ones.
    fn is_missed_by(&self, leader: &Self) -> bool {
        leader.current.is_some_and(|current| current.term >= self.term && self.refutes(&current))
    }
}

/// What a node must do about a testimony.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continue,
    /// Stop, because the sender leads a quorum that lacks entries which are committed here.
    Stop,
}

/// What a node does with a message of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Accept,
    Drop,
    /// Drop it, and ask its sender for a testimony.
    Ask,
}

/// A node's part in the comparison of histories.
#[derive(Clone, Debug)]
pub(super) struct Witness {
    nonce: u64,
    /// Committed leaderships by term. The last ones may begin beyond this node's own log.
    committed: BTreeMap<Term, Leadership>,
    /// Leaderships whose first entry may yet be overwritten.
    pending: BTreeMap<Term, Leadership>,
    /// This node's latest own leadership.
    own: Option<Leadership>,
    /// The leader and term whose history agrees with this node's, on the present link.
    verified: Option<(NodeId, Term)>,
    /// The peers that have committed other entries than this node.
    forked: BTreeSet<NodeId>,
    /// The members for which this leader has yet to raise an alarm.
    unreported: BTreeSet<NodeId>,
    /// Whether `committed` has changed since it was last taken to be stored.
    is_changed: bool,
}

impl Witness {
    pub(super) fn new(nonce: u64, committed: &[Leadership]) -> Self {
        Self {
            nonce,
            committed: committed.iter().map(|known| (known.term, *known)).collect(),
            pending: BTreeMap::new(),
            own: None,
            verified: None,
            forked: BTreeSet::new(),
            unreported: BTreeSet::new(),
            is_changed: false,
        }
    }

    pub(super) fn leaderships(&self) -> Vec<Leadership> {
        self.committed.values().copied().collect()
    }

    /// Whether the [leaderships](Self::leaderships) have changed since the last call.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    /// Follows the commit index. Returns whether this node has just become the leader, and must
    /// send its testimony to all members ahead of its first entries.
    pub(super) fn poll(&mut self, state: &State) -> bool {
        let (log, term) = (state.raft.log(), state.raft.term());
        let is_new = state.is_leader() && self.own.is_none_or(|own| own.term != term);
        if is_new {
            let mut before = log.last_index();
            while before > log.base().index && log.term_at(before) == Some(term) {
                before = before.prev();
            }
            let previous_term = log.term_at(before).unwrap_or_default();
            let own = Leadership { term, first: before.next(), previous_term, nonce: self.nonce };
            self.own = Some(own);
            self.pending.insert(term, own);
        }
        if !self.pending.is_empty() {
            let commit = last_committed(state);
            let is_settled = |_: &Term, one: &mut Leadership| {
                one.first <= commit.index || one.term < commit.term
            };
            for (term, settled) in Vec::from_iter(self.pending.extract_if(.., is_settled)) {
                if commit.term == term || log.term_at(settled.first) == Some(term) {
                    self.record(settled);
                }
            }
        }
        is_new
    }

    fn record(&mut self, leadership: Leadership) {
        let is_full = self.committed.len() >= LEADERSHIPS_MAX;
        if is_full && self.committed.range(..=leadership.term).next().is_none() {
            return;
        }
        self.is_changed |= self.committed.insert(leadership.term, leadership) != Some(leadership);
        if self.committed.len() > LEADERSHIPS_MAX {
            self.committed.pop_first();
        }
    }

    pub(super) fn testimony(&self, state: &State, is_question: bool) -> Testimony {
        let (raft, commit) = (&state.raft, last_committed(state));
        let reached = self.committed.values().filter(|known| known.first <= commit.index);
        let is_up = |voter: NodeId| raft.inspect().is_up(voter);
        Testimony {
            cluster: raft.inspect().cluster_incarnation(),
            term: raft.term(),
            commit,
            leaderships: reached.copied().collect(),
            current: self.own.filter(|own| state.is_leader() && own.term == raft.term()),
            has_quorum: state.is_leader() && raft.configuration().has_quorum(is_up),
            is_question,
        }
    }

    /// The process at the other end of a new link may be another one.
    pub(super) fn on_linked(&mut self, peer: NodeId) {
        self.verified.take_if(|(leader, _)| *leader == peer);
        self.forked.remove(&peer);
    }

    /// Judges a message from a peer that is able to send a testimony.
    pub(super) fn admit(&self, state: &State, from: NodeId, message: &Message) -> Admission {
        let changes_log =
            matches!(message.body, Body::AppendEntries { .. } | Body::InstallSnapshot { .. });
        let cluster = state.raft.inspect().cluster_incarnation();
        if ![Incarnation::UNKNOWN, message.cluster_incarnation].contains(&cluster)
            && message.body.is_from_leader()
        {
            // Raft itself ignores the leaders of other clusters.
            Admission::Accept
        } else if self.forked.contains(&from) {
            if changes_log { Admission::Ask } else { Admission::Drop }
        } else if changes_log
            && self.verified != Some((from, message.term))
            && message.term >= state.raft.term()
        {
            Admission::Ask
        } else {
            Admission::Accept
        }
    }

    pub(super) fn on_testimony(
        &mut self,
        state: &State,
        from: NodeId,
        theirs: &Testimony,
    ) -> Verdict {
        let own = self.testimony(state, false);
        self.forked.remove(&from);
        // Another cluster has another history for a good reason.
        let have_formed = ![own.cluster, theirs.cluster].contains(&Incarnation::UNKNOWN);
        if have_formed && own.cluster != theirs.cluster {
            return Verdict::Continue;
        }
        let has_forked = own.has_forked_from(theirs);
        let is_same_cluster = own.cluster == theirs.cluster;
        if has_forked && self.forked.len() < PEERS_MAX {
            self.forked.insert(from);
        }
        let is_member = is_same_cluster && state.raft.configuration().members.contains_key(&from);
        if state.is_leader() && is_member && (has_forked || theirs.is_missed_by(&own)) {
            self.unreported.insert(from);
        }
        if has_forked || own.is_missed_by(theirs) {
            self.verified.take_if(|(leader, _)| *leader == from);
            // A cluster that has yet to form proves nothing against one that has.
            let may_overrule = is_same_cluster || own.cluster == Incarnation::UNKNOWN;
            let is_led = own.has_quorum || state.remote_leader().is_some_and(|own| own != from);
            let is_overruled = theirs.has_quorum && may_overrule && !is_led;
            return if is_overruled { Verdict::Stop } else { Verdict::Continue };
        }
        if let Some(leadership) = theirs.current.filter(|current| current.term >= own.term) {
            self.verified = Some((from, leadership.term));
            // What an earlier leader has said about entries that never came here is now moot.
            let known = self.committed.len();
            self.committed.retain(|_, known| {
                known.first <= own.commit.index || theirs.leaderships.contains(known)
            });
            self.is_changed |= self.committed.len() != known;
            theirs.leaderships.iter().for_each(|known| self.record(*known));
            if self.pending.len() >= LEADERSHIPS_MAX {
                self.pending.pop_first();
            }
            self.pending.insert(leadership.term, leadership);
        }
        Verdict::Continue
    }

    /// An alarm that this leader should propose now.
    pub(super) fn next_alarm(&mut self, state: &State) -> Option<(NodeId, Write)> {
        let alarm = |node: NodeId| Alarm { kind: AlarmKind::LostWrites, node };
        let node = *self.unreported.first()?;
        let write = Write::Raise(alarm(node));
        if !state.is_leader() || state.store.alarms().any(|raised| raised == alarm(node)) {
            self.unreported.remove(&node);
            return None;
        }
        (state.is_current_leader() && write.version() <= state.cluster_version())
            .then_some((node, write))
    }

    pub(super) fn on_alarm_proposed(&mut self, node: NodeId) {
        self.unreported.remove(&node);
    }
}

fn last_committed(state: &State) -> EntryId {
    let index = state.raft.commit_index();
    EntryId { term: state.raft.log().term_at(index).unwrap_or_default(), index }
}

#[cfg(test)]
mod tests;
