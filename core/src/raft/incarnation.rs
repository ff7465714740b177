//! The lives of data directories: telling a server that remembers from one that has forgotten.
//!
//! Raft counts on every voter to remember its votes and its acknowledgements. A directory that was wiped,
//! or lost to damage, begins a new life under a new [`Incarnation`], and knows nothing. The configuration
//! names the life of each member that was admitted; what another life says of its vote and its log counts
//! for nothing. When the admitted life is silent and another is heard, the leader makes the member a
//! learner of that life, which refills and is promoted as any other ([`change`](super::change)). Since
//! that takes one voter away, it needs the votes of those who remember: if too few are left, nothing can
//! be decided, and that is right.

use crate::id::{EntryId, Incarnation, Index, NodeId, StreamId, Term};
use crate::injected::{Bug, injected};
use crate::raft::event::{Event, WhyFollower};
use crate::raft::message::{AppendResult, Body, Message, VoteRefusal};
use crate::raft::{Raft, Role};
use crate::time::Instant;
use std::collections::BTreeMap;

/// Which lives this server has heard of.
#[derive(Clone, Debug, Default)]
pub(super) struct Incarnations {
    /// Members that speak as another life than the admitted one.
    strangers: BTreeMap<NodeId, Stranger>,
    /// This server's own life is not admitted: it was founded by nobody and added by nobody yet, or
    /// someone who must know has said so.
    turned_away: bool,
    /// A candidate has asked for the vote of this server and cannot have it: the log here is newer, so it may be
    /// the only one that can win.
    pub(super) asked_in_vain: bool,
    /// The strangers are so many that no quorum is left.
    quorum_lost: bool,
    /// The founder of another cluster whose leader was heard.
    foreign: Incarnation,
}

/// A life that was not admitted, as it was last heard.
#[derive(Clone, Copy, Debug)]
struct Stranger {
    life: Incarnation,
    term: Term,
    heard_at: Instant,
    /// It has no vote, as it said last, or knows nothing that this server does not: nobody has admitted it. That is
    /// believed until then, whatever else is heard of it, which may be late.
    lost_until: Option<Instant>,
}

impl Raft {
    /// Hears from `life` of `node`. Returns whether that is not the life that was admitted.
    pub(super) fn meet(&mut self, node: NodeId, life: Incarnation, message: &Message) -> bool {
        let progress = match &self.role {
            Role::Leader(leader) => leader.followers.get(&node),
            Role::Follower(_) | Role::Candidate(_) => None,
        };
        let is_stranger = match progress {
            // Of a founding member, the first life that this leader heard of is the one.
            Some(known) => known.life != Incarnation::UNKNOWN && known.life != life,
            None => self.configuration().is_stranger(node, life),
        };
        if injected(Bug::TrustsAnyIncarnation) {
            return false;
        }
        if is_stranger {
            // A stream begins when a life is admitted: what does not answer it may be late, from a life before.
            if progress.is_some_and(|progress| !answers(&message.body, progress.stream)) {
                return true;
            }
            let term = message.term;
            let known = self.lives.strangers.get(&node).filter(|known| known.life == life);
            let lost_until = known.and_then(|known| known.lost_until);
            self.lives
                .strangers
                .insert(node, Stranger { life, term, heard_at: self.now, lost_until });
            self.look_for_a_quorum();
        } else if self.lives.strangers.remove(&node).is_some() {
            self.lives.quorum_lost = false;
        }
        is_stranger
    }

    /// The life that speaks as the member `node` now and is not the admitted one. A life of now answers the
    /// leader in its term: what was said in an earlier one may be late, from a life that was lost long ago,
    /// and no reason to take the vote from the one that was admitted since.
    pub(super) fn stranger(&self, node: NodeId) -> Option<Incarnation> {
        let Stranger { life, term, heard_at, .. } = *self.lives.strangers.get(&node)?;
        let is_of_now = self.now - heard_at <= self.config.timing.election_timeout_max;
        (is_of_now && term >= self.term()).then_some(life)
    }

    /// Says so when too few voters remember for anything to be decided. A leader knows who has forgotten. Who was away
    /// may not know of the lives that were admitted since, and goes by what they answer.
    fn look_for_a_quorum(&mut self) {
        let leads = matches!(self.role, Role::Leader(_));
        let is_of_now = |known: &Stranger| known.lost_until >= Some(self.now);
        let is_lost = |voter: NodeId| {
            if leads {
                !self.is_up(voter) && self.stranger(voter).is_some()
            } else {
                self.lives.strangers.get(&voter).is_some_and(is_of_now)
            }
        };
        let configuration = self.configuration();
        let has_quorum = configuration.has_quorum(|voter| !is_lost(voter));
        // Whoever has a leader knows that enough remember, whatever became of those that it knew.
        let follows = !leads && self.leader().is_some();
        if !has_quorum && !self.is_stranger_here() && !follows && !self.lives.quorum_lost {
            let lost = configuration.all_voters().filter(|voter| is_lost(*voter));
            let event = Event::QuorumLost { lost: lost.collect() };
            self.output.events.push(event);
            self.lives.quorum_lost = true;
        }
    }

    /// A stranger has answered. One that would give its vote has no newer log, and so no newer configuration.
    pub(super) fn note_answer(&mut self, node: NodeId, refused: Option<VoteRefusal>) {
        let is_lost = matches!(refused, None | Some(VoteRefusal::TurnedAway));
        if let Some(stranger) = self.lives.strangers.get_mut(&node) {
            stranger.lost_until =
                is_lost.then_some(self.now + self.config.timing.election_timeout_max);
            self.look_for_a_quorum();
        }
    }

    /// Whether a log that knows `founder` is of another cluster, or lacks what is committed here. Where nodes were removed and
    /// their machines wiped, a second cluster can be founded under the name of the first: its leaders must find no followers
    /// here. Those of the first have in their logs what is committed (§5.4.3), its founder above all.
    pub(super) fn is_foreign(&self, founder: Incarnation) -> bool {
        let committed = self.configurations.0.iter().rfind(|(index, _)| *index <= self.commit);
        let own = committed.map_or(Incarnation::UNKNOWN, |(_, known)| known.founder);
        own != Incarnation::UNKNOWN && own != founder
    }

    /// Whether a foreign leader is not to be answered, and tells once of one that leads another cluster. In an earlier term it
    /// may be one of our own that was deposed before it had founded anything, so it hears of the later term. Who leads on in
    /// that one is another cluster's, and from then on hears nothing: the two would depose each other's leaders for ever.
    pub(super) fn leads_others(&mut self, node: NodeId, message: &Message) -> bool {
        let (founder, is_of_now) = (message.founder, message.term >= self.term());
        let is_told = founder != Incarnation::UNKNOWN && founder == self.lives.foreign;
        if is_of_now && !is_told && founder != Incarnation::UNKNOWN {
            self.lives.foreign = founder;
            self.output.events.push(Event::ForeignLeader { node });
        }
        is_told || is_of_now
    }

    /// Someone who must know says that the configuration at `index` does not admit this life: it stands in
    /// no election and votes in none until a newer one does. In whatever term it was said.
    pub(super) fn turn_away(&mut self, by: NodeId, index: Index) {
        let (own, configuration) = self.configurations.newest();
        // A leader that removed itself has that very configuration.
        let is_news =
            index > *own || (index == *own && !configuration.members.contains_key(&self.id()));
        if !is_news || self.lives.turned_away {
            return;
        }
        self.lives.turned_away = true;
        self.output.events.push(Event::NotAdmitted { by });
        // A follower stays what it is: it may have asked its leader something.
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.term(), WhyFollower::NotAdmitted { by });
        }
    }

    /// Whether this server takes its cluster for new: it has nothing, and knows nobody's life. It may be
    /// wrong, if its directory was wiped.
    pub(super) fn is_newborn(&self) -> bool {
        let (index, configuration) = self.configurations.newest();
        let mut members = configuration.members.values();
        *index == Index(0)
            && self.log.last() == EntryId::default()
            && members.any(|member| member.incarnation == Incarnation::UNKNOWN)
    }

    /// Whether this server's own configuration names another life of it.
    pub(super) fn is_stranger_here(&self) -> bool {
        self.configuration().is_stranger(self.id(), self.config.incarnation)
    }

    /// Whether this life is not admitted, as far as it knows.
    pub(super) fn is_turned_away(&self) -> bool {
        self.lives.turned_away
    }

    /// A server that starts votes only if it was there at the founding, or its log has ever admitted it.
    pub(super) fn look_whether_admitted(&mut self) {
        let (id, life) = (self.id(), self.config.incarnation);
        let mut known = self.configurations.0.iter().map(|(_, configuration)| configuration);
        self.lives.turned_away =
            !known.any(|known| known.members.contains_key(&id) && !known.is_stranger(id, life));
    }

    /// A candidate was refused its vote because of this server's log.
    pub(super) fn note_asked_in_vain(&mut self) {
        self.lives.asked_in_vain = self.configuration().members.contains_key(&self.id());
    }

    /// A configuration is in force that may name this life, or admit who was a stranger.
    pub(super) fn forget_admitted_strangers(&mut self) {
        self.believe_own_log();
        let configuration = &self.configurations.newest().1;
        let strangers = &mut self.lives.strangers;
        strangers.retain(|node, stranger| configuration.is_stranger(*node, stranger.life));
    }

    /// A leader speaks to its members only: one that its own log admits was turned away for nothing, or
    /// long ago.
    pub(super) fn believe_own_log(&mut self) {
        (self.lives.asked_in_vain, self.lives.quorum_lost) = (false, false);
        if self.lives.turned_away {
            let (index, configuration) = self.configurations.newest();
            let own = configuration.members.get(&self.config.id);
            let is_admitted = own.is_some_and(|own| own.incarnation == self.config.incarnation);
            self.lives.turned_away = *index == Index(0) || !is_admitted;
        }
    }
}

/// Whether this answers what a leader sent in stream `current`. The epoch that comes back with a stale term is one of that term.
fn answers(body: &Body, current: StreamId) -> bool {
    match body {
        Body::AppendEntriesReply { result: AppendResult::StaleTerm, .. } => false,
        Body::AppendEntriesReply { stream, .. } | Body::InstallSnapshotReply { stream, .. } => {
            *stream == current
        }
        _ => false,
    }
}
