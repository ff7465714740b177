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
//! 4. A leader that hears of such a history raises an alarm, unless that has no write of a client.
//! 5. A node is held, with its log unchanged, only by evidence that outweighs its own. No peer's
//!    word about a quorum is enough, because an old copy has an old configuration too:
//!    - [`Hold::LostWrites`], if a leader contradicts it, and it cannot have a quorum without the
//!      members that do so. A quorum that agrees with it lifts this.
//!    - [`Hold::OldCopy`], if the cluster has gone on with members that it has never heard of. For
//!      a sole voter, any such peer that has committed more is proof, because nothing is committed
//!      without that voter. For other nodes, the peer must lead a quorum.
//! 6. A held node that has no write of a client which the leader lacks gives up its history.
//!
//! The lists hold only facts about committed entries. One that is incomplete, or that a crash has
//! set back, can hide a contradiction, but never invents one.

use crate::recall::Leadership;
use crate::state::State;
use raft_kv_consensus::{Body, Hold, Message, Payload};
use raft_kv_protocol::api::{Alarm, Command, Write};
use raft_kv_protocol::bounded;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Term};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A witness is recognized unless it has been away for more elections than this.
const LEADERSHIPS_MAX: usize = 128;

/// Maximum number of contradicting peers that are tracked. It exceeds the size of any cluster.
const PEERS_MAX: usize = 64;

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

    /// The last entry of `term` that this node is known to have.
    fn end_of(&self, term: Term) -> Option<Index> {
        let mut later = self.leaderships.iter().chain(&self.current);
        match later.find(|next| next.previous_term == term && next.term > term) {
            Some(next) => Some(next.first.prev()),
            None if self.commit.term == term => Some(self.commit.index),
            None => None,
        }
    }

    /// An index up to which the logs of both nodes are known to be equal.
    fn shared_with(&self, other: &Self) -> Index {
        for leadership in self.leaderships.iter().rev() {
            if other.leaderships.contains(leadership) {
                let ends = [self, other].map(|it| it.end_of(leadership.term));
                return ends[0].min(ends[1]).unwrap_or(leadership.first);
            }
        }
        Index(0)
    }
}

/// What a node must do about a testimony.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The hold that the evidence calls for.
    pub(crate) hold: Option<Hold>,
    /// Whether a quorum shares this node's history.
    pub(crate) is_upheld: bool,
    /// Whether the sender gets this node's testimony.
    pub(crate) replies: bool,
    /// The peers to ask for theirs.
    pub(crate) questions: Vec<NodeId>,
}

/// How a peer's history compares with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    /// One is a prefix of the other, and the peer is an admitted member of this cluster.
    Agrees,
    /// One of the two leads, and lacks what the other has committed.
    Misses,
    /// They have committed different entries.
    Forked,
}

/// What a node does with a message of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Accept,
    Drop,
    /// Drop it, and ask its sender for a testimony.
    Ask,
}

/// A node's part in the comparison of histories.
#[derive(Clone, Debug)]
pub(crate) struct Witness {
    nonce: u64,
    /// Committed leaderships by term. The last ones may begin beyond this node's own log.
    committed: BTreeMap<Term, Leadership>,
    /// Leaderships whose first entry may yet be overwritten.
    pending: BTreeMap<Term, Leadership>,
    /// This node's latest own leadership.
    own: Option<Leadership>,
    /// The leader and term whose history agrees with this node's, on the present link.
    verified: Option<(NodeId, Term)>,
    /// What each peer has last said on the present link.
    peers: BTreeMap<NodeId, Comparison>,
    /// The leader and term that have shown their quorum to this held node, and whether the node has
    /// writes which that leader lacks.
    outweighed: Option<(NodeId, Term, bool)>,
    /// The members for which this leader has yet to raise an alarm.
    unreported: BTreeSet<NodeId>,
    /// Whether `committed` has changed since it was last taken to be stored.
    is_changed: bool,
}

impl Witness {
    pub(crate) fn new(nonce: u64, committed: &[Leadership]) -> Self {
        Self {
            nonce,
            committed: committed.iter().map(|known| (known.term, *known)).collect(),
            pending: BTreeMap::new(),
            own: None,
            verified: None,
            peers: BTreeMap::new(),
            outweighed: None,
            unreported: BTreeSet::new(),
            is_changed: false,
        }
    }

    pub(crate) fn leaderships(&self) -> Vec<Leadership> {
        self.committed.values().copied().collect()
    }

    /// Whether the [leaderships](Self::leaderships) have changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    /// Follows the commit index. Returns whether this node has just become the leader, and must
    /// send its testimony to all members ahead of its first entries.
    pub(crate) fn poll(&mut self, state: &State) -> bool {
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
            // An empty node may have taken over the list of a cluster that is gone since.
            let known = self.committed.len();
            self.committed.retain(|_, known| known.first < own.first);
            self.is_changed |= self.committed.len() != known;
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

    pub(crate) fn testimony(&self, state: &State, is_question: bool) -> Testimony {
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
    pub(crate) fn on_linked(&mut self, peer: NodeId) {
        self.verified.take_if(|(leader, _)| *leader == peer);
        self.peers.remove(&peer);
    }

    /// The peers that have committed other entries than this node.
    pub(crate) fn forked(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied().filter(|peer| self.has_forked_from(*peer))
    }

    fn has_forked_from(&self, peer: NodeId) -> bool {
        self.peers.get(&peer) == Some(&Comparison::Forked)
    }

    /// The leader for whose history this held node can give up its own without any loss.
    pub(crate) fn outvoted_by(&self) -> Option<NodeId> {
        match self.outweighed {
            Some((leader, _, false)) => Some(leader),
            _ => None,
        }
    }

    /// Judges a message from a peer that is able to send a testimony.
    pub(crate) fn admit(&self, state: &State, from: NodeId, message: &Message) -> Admission {
        let changes_log =
            matches!(message.body, Body::AppendEntries { .. } | Body::InstallSnapshot { .. });
        let cluster = state.raft.inspect().cluster_incarnation();
        if ![Incarnation::UNKNOWN, message.cluster_incarnation].contains(&cluster)
            && message.body.is_from_leader()
        {
            // Raft itself ignores the leaders of other clusters.
            Admission::Accept
        } else if self.outweighed == Some((from, message.term, true)) {
            // This leader has nothing new to say.
            Admission::Drop
        } else if self.has_forked_from(from) {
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

    pub(crate) fn on_testimony(
        &mut self,
        state: &State,
        (from, incarnation): (NodeId, Incarnation),
        theirs: &Testimony,
    ) -> Verdict {
        let own = self.testimony(state, false);
        let earlier = self.peers.remove(&from);
        let mut verdict = Verdict { replies: theirs.is_question, ..Verdict::default() };
        // Another cluster has another history for a good reason.
        let have_formed = ![own.cluster, theirs.cluster].contains(&Incarnation::UNKNOWN);
        if have_formed && own.cluster != theirs.cluster {
            return verdict;
        }
        let configuration = state.raft.configuration();
        let comparison = if own.has_forked_from(theirs) {
            Comparison::Forked
        } else if own.is_missed_by(theirs) || theirs.is_missed_by(&own) {
            Comparison::Misses
        } else {
            Comparison::Agrees
        };
        let counts = comparison != Comparison::Agrees
            || (have_formed && configuration.incarnation_of(from) == incarnation);
        if counts && self.peers.len() < PEERS_MAX {
            self.peers.insert(from, comparison);
        }
        if have_formed && shows_old_copy(state, from, theirs, comparison) {
            verdict.hold = Some(Hold::OldCopy);
        }
        if comparison == Comparison::Agrees {
            let agrees = |id| id == state.config.id || self.peers.get(&id) == Some(&comparison);
            verdict.is_upheld = counts && configuration.has_quorum(agrees);
            self.follow(from, &own, theirs);
            return verdict;
        }

        self.verified.take_if(|(leader, _)| *leader == from);
        if state.is_leader() && verdict.hold.is_none() && own.cluster == theirs.cluster {
            // Every node speaks once on a new link. Only one with lost writes answers after that.
            if earlier.is_none_or(|earlier| earlier == Comparison::Agrees) {
                verdict.questions.push(from);
            } else if !theirs.is_question {
                self.unreported.insert(from);
            }
        }
        // A cluster that has yet to form proves nothing against one that has.
        let may_overrule = own.cluster == theirs.cluster || own.cluster == Incarnation::UNKNOWN;
        let Some(leadership) = theirs.current.filter(|_| may_overrule) else { return verdict };
        let has_own_writes = has_writes_after(state, own.shared_with(theirs));
        // Two leaders must not answer each other for ever.
        verdict.replies = has_own_writes && (theirs.is_question || !state.is_leader());
        if !theirs.has_quorum {
            return verdict;
        }
        let is_led = own.has_quorum || state.remote_leader().is_some_and(|leader| leader != from);
        if verdict.hold.is_none() && !is_led {
            let may_agree = |id| self.peers.get(&id).is_none_or(|it| *it == Comparison::Agrees);
            if configuration.has_quorum(may_agree) {
                // What they have said on their links may be from before they followed this leader.
                verdict.questions.extend(configuration.all_voters().filter(|id| may_agree(*id)));
            } else {
                verdict.hold = Some(Hold::LostWrites);
            }
        }
        let holds = state.raft.inspect().holds();
        let is_held = [Hold::OldCopy, Hold::LostWrites].into_iter().any(|it| holds.contains(it));
        if is_held || verdict.hold.is_some() {
            self.outweighed = Some((from, leadership.term, has_own_writes));
        }
        verdict
    }

    /// Takes over the list of a peer whose history agrees with this node's, if that is the leader.
    fn follow(&mut self, from: NodeId, own: &Testimony, theirs: &Testimony) {
        let Some(leadership) = theirs.current.filter(|current| current.term >= own.term) else {
            return;
        };
        (self.verified, self.outweighed) = (Some((from, leadership.term)), None);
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

    /// An alarm that this leader should propose now.
    pub(crate) fn next_alarm(&mut self, state: &State) -> Option<(NodeId, Write)> {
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

    pub(crate) fn on_alarm_proposed(&mut self, node: NodeId) {
        self.unreported.remove(&node);
    }
}

/// Whether the testimony of a peer in the same cluster proves that this node has forgotten changes
/// of the members.
fn shows_old_copy(state: &State, from: NodeId, theirs: &Testimony, comparison: Comparison) -> bool {
    let (configuration, id) = (state.raft.configuration(), state.config.id);
    // A node that is being resynced passes through the configurations of its predecessor.
    if configuration.members.contains_key(&from)
        || configuration.incarnation_of(id) != state.config.incarnation
    {
        return false;
    }
    let has_forked = comparison == Comparison::Forked;
    if configuration.all_voters().eq([id]) {
        return has_forked || theirs.commit.index > state.raft.log().last_index();
    }
    // A peer with a lower ID may have been removed, and be the old copy itself.
    has_forked && theirs.has_quorum && from > configuration.highest_id
}

/// Whether the log may have anything after `index` that a client has asked for, committed or not.
fn has_writes_after(state: &State, index: Index) -> bool {
    let log = state.raft.log();
    for index in index.0 + 1..=log.last_index().0 {
        let Some(entry) = log.entry(Index(index)) else { return true };
        let Payload::Command(bytes) = &entry.payload else { continue };
        let is_upkeep = |command: &Command| {
            matches!(
                command.write,
                Write::Tick
                    | Write::RenewAll
                    | Write::Configure(_)
                    | Write::SetLimits { .. }
                    | Write::SetQuota { .. }
                    | Write::Raise(_)
            )
        };
        if !Command::decode_all(bytes).is_some_and(|commands| commands.iter().all(is_upkeep)) {
            return true;
        }
    }
    false
}

fn last_committed(state: &State) -> EntryId {
    let index = state.raft.commit_index();
    EntryId { term: state.raft.log().term_at(index).unwrap_or_default(), index }
}

#[cfg(test)]
mod tests;
