//! How entries travel and commit: the leader's side of AppendEntries (§5.3), the commit rule (§5.4.2), heartbeats and
//! CheckQuorum (thesis §6.2). The other side is in [`following`](super::following).
//!
//! Nothing is sent in the middle of a step. What is new goes out when the output is taken, so that all
//! that arrived together travels in one message.

use crate::error::Error;
use crate::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::raft::event::{Event, WhyFollower};
use crate::raft::message::{AppendResult, Body, Entry, Message, Payload};
use crate::raft::progress::{Mode, Progress};
use crate::raft::reads::Reads;
use crate::raft::snapshot::ChunkWanted;
use crate::raft::transfer::Transfer;
use crate::raft::{Raft, Role};
use crate::time::{ClusterTime, Instant, micros};
use std::collections::BTreeMap;

/// The answer to a command that would wait too long.
const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 100 };

/// A leader's state.
#[derive(Clone, Debug)]
pub struct Leader {
    /// The other servers as this leader sees them.
    pub followers: BTreeMap<NodeId, Progress>,
    /// Rounds, and reads that wait for them.
    pub(super) reads: Reads,
    /// When to speak even if there is nothing to say.
    pub(super) heartbeat_due: Instant,
    /// The first entry of this leader's term: a no-op (§8).
    pub(super) first: Index,
    /// A transfer under way.
    pub(super) transfer: Option<Transfer>,
    /// A successor was told to stand: nobody's promise to follow holds for the rest of the term.
    pub(super) lease_is_void: bool,
    /// Only rounds from here on have asked the voters of today.
    pub(super) lease_from: Round,
    /// The stream of the next follower that is new.
    pub(super) next_stream: StreamId,
    /// Bytes of entries that are not committed.
    pub(super) uncommitted_bytes: usize,
    /// When this leader's term began, and the cluster's clock then.
    pub(super) clock: (Instant, ClusterTime),
}

impl Leader {
    /// When this leader's term began.
    pub fn since(&self) -> Instant {
        self.clock.0
    }

    /// The cluster's clock.
    fn time(&self, now: Instant) -> ClusterTime {
        let (since, time) = self.clock;
        ClusterTime(time.0.saturating_add(micros(now - since)))
    }
}

impl Raft {
    /// The other servers as this one sees them, if it leads.
    pub fn followers(&self) -> std::collections::btree_map::Iter<'_, NodeId, Progress> {
        match &self.role {
            Role::Leader(leader) => leader.followers.iter(),
            Role::Follower(_) | Role::Candidate(_) => Default::default(),
        }
    }

    /// Takes a command in (§5.3). It is committed when the commit index reaches the entry returned, if
    /// the entry there still has that term.
    pub fn propose(&mut self, now: Instant, payload: Payload) -> Result<EntryId, Error> {
        let before = self.begin(now);
        let Role::Leader(leader) = &self.role else {
            return Err(Error::NotLeader { hint: self.leader() });
        };
        // A quorum may be faster than this disk.
        let waiting_bytes = leader.uncommitted_bytes.max(self.log.unwritten_bytes());
        let is_too_much = waiting_bytes > self.config.limits.uncommitted_bytes_max;
        if is_too_much || leader.transfer.is_some() {
            return Err(OVERLOADED);
        }
        self.look_for_room()?;
        if self.is_congested(leader) {
            return Err(OVERLOADED);
        }
        let id = self.append(payload);
        before.check(self);
        Ok(id)
    }

    /// Whether an entry of this term has waited for half of the time that a request has. One behind it would be given up and
    /// sent again, and the copies alone can keep the wait that long for ever.
    fn is_congested(&self, leader: &Leader) -> bool {
        let patience_us = micros(self.config.timing.request_timeout) / 2;
        let oldest = self.log.entry(self.commit.next().max(leader.first));
        oldest.is_some_and(|entry| leader.time(self.now).0 - entry.time.0 > patience_us)
    }

    /// Adds an entry of this leader's term.
    pub(super) fn append(&mut self, payload: Payload) -> EntryId {
        let (now, term) = (self.now, self.term());
        let Role::Leader(leader) = &mut self.role else { unreachable!("only leaders append") };
        let entry = Entry { term, time: leader.time(now), payload };
        leader.uncommitted_bytes += entry.size();
        let id = self.log.append(entry);
        self.adopt_configurations(id.index);
        id
    }

    /// The heartbeat is due (§5.2): gives up if leading makes no sense any more, and else starts a round.
    pub(super) fn on_leader_wake(&mut self) {
        let stalled = self.disk_is_stalled();
        let (id, configuration) = (self.id(), &self.configurations.newest().1);
        let has_quorum = configuration.has_quorum(|voter| self.is_answered_by(voter));
        let Role::Leader(leader) = &mut self.role else { return };
        leader.reads.count(configuration, id, &leader.followers);
        let patience = self.config.timing.election_timeout_max;
        let is_unanswered = leader.reads.is_unanswered(self.now, patience);
        let why = if stalled {
            // Others commit without this disk, but nobody can tell for how long (hashicorp/raft #503).
            WhyFollower::DiskStalled
        } else if is_unanswered && !has_quorum {
            // Thesis §6.2. The answers may be old ones: behind much that is under way a round takes long.
            WhyFollower::NoQuorum
        } else if self.now >= leader.heartbeat_due {
            leader.heartbeat_due = self.now + self.config.timing.heartbeat_interval;
            leader.reads.begin_round(self.now);
            self.hand_over_if_better();
            return self.tend_members();
        } else {
            return;
        };
        self.become_follower(self.term(), why);
    }

    /// Whether a voter that has its state has answered lately, or is this leader.
    fn is_answered_by(&self, voter: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.is_up(voter) && leader.followers.get(&voter).is_none_or(|progress| !progress.lost)
    }

    /// A leader's messages: what is new for each follower, or the round alone.
    pub(super) fn send_entries(&mut self) {
        let (id, term, founder) = (self.id(), self.term(), self.configuration().founder);
        let (limits, log, commit) = (&self.config.limits, &self.log, self.commit);
        let Role::Leader(leader) = &mut self.role else { return };
        let announce = leader.reads.begin_due_round(self.now);
        let round = leader.reads.round();
        for (node, progress) in leader.followers.iter_mut() {
            let compacted = progress.next_index <= log.base().index;
            if compacted || progress.is_in_snapshot() {
                // A transfer under way goes on, unless a newer snapshot has taken the place of its own.
                if injected(Bug::NoSnapshotWhenCompacted) {
                    continue;
                }
                let newest = self.snapshot.as_ref().expect("the log was compacted").last;
                progress.send_snapshot(newest, round);
            }
            let stream = progress.stream;
            let mut send = |prev: EntryId, entries: Vec<Entry>| {
                let body = Body::AppendEntries { stream, round, prev, commit, entries };
                self.outbox.send(*node, Message { term, founder, body });
            };
            let before = |next: Index| {
                let index = next.prev();
                EntryId { term: log.term_at(index).expect("looked up before"), index }
            };
            if announce
                && (progress.is_in_snapshot() || progress.is_clogged(self.now, &self.config))
            {
                // However long a chunk or entries are on their way, this heartbeat may overtake them. It asks for nothing:
                // before its first entry every log is like every other.
                send(EntryId::default(), Vec::new());
            }
            match &mut progress.mode {
                // What was asked may be lost: every round asks again.
                Mode::Probe { asked: true } if !announce => {}
                Mode::Probe { asked } => {
                    *asked = true;
                    // A full disk has room for what is small, and else its owner could commit nothing.
                    let small = if progress.is_full {
                        log.small_slice(
                            progress.next_index,
                            limits.append_entries_max,
                            limits.append_bytes_max,
                        )
                    } else {
                        Vec::new()
                    };
                    send(before(progress.next_index), small);
                }
                Mode::Snapshot { last, .. } => {
                    let last = *last;
                    let due = progress.due_chunk(self.now, &self.config);
                    let chunk = due.map(|offset| ChunkWanted { to: *node, last, offset });
                    self.output.chunks.extend(chunk);
                }
                Mode::Replicate => {
                    let (first, last) = (progress.next_index, log.last_index());
                    let gathers = progress
                        .gathers_until(last, &self.config)
                        .is_some_and(|due| self.now < due);
                    while !gathers && progress.has_room(limits) && progress.next_index <= last {
                        let (most, bytes) = (limits.append_entries_max, limits.append_bytes_max);
                        let entries = log.slice(progress.next_index, most, bytes);
                        let bytes = entries.iter().map(Entry::size).sum();
                        let last = Index(progress.next_index.0 + entries.len() as u64 - 1);
                        send(before(progress.next_index), entries);
                        progress.sent(last, bytes);
                    }
                    if progress.next_index > first.max(last) {
                        progress.sent_all(self.now);
                    }
                    if announce && progress.next_index == first {
                        send(before(first), Vec::new());
                    }
                }
            }
        }
        if announce {
            let configuration = &self.configurations.newest().1;
            leader.reads.count(configuration, id, &leader.followers);
        }
    }

    /// A follower's answer (Figure 2, "Rules for Servers", leaders).
    pub(super) fn on_append_reply(
        &mut self,
        from: NodeId,
        life: Incarnation,
        stream: StreamId,
        round: Round,
        result: AppendResult,
    ) {
        // It may answer a message of an earlier term. If that was ours, too, its round was one of then, and must not confirm
        // a read of today.
        if result == AppendResult::StaleTerm || !self.heard_from(from, life, stream, round) {
            return;
        }
        match result {
            AppendResult::Matched { match_index } => {
                self.on_match(from, round, match_index, false);
            }
            AppendResult::Full { match_index } => self.on_match(from, round, match_index, true),
            AppendResult::Mismatch { refused, hint } => {
                self.on_mismatch(from, round, refused, hint);
            }
            AppendResult::StaleTerm => {}
        }
    }

    /// The follower has the log up to `match_index` on its disk, which may be full.
    fn on_match(&mut self, from: NodeId, round: Round, match_index: Index, is_full: bool) {
        let (last, commit) = (self.log.last_index(), self.commit);
        let Some(progress) = self.follower(from) else { return };
        let is_news = match_index <= last && progress.matched(match_index, round);
        if is_full {
            progress.has_no_room();
        } else {
            progress.is_full = false;
            if is_news {
                progress.is_late = match_index <= commit;
            }
        }
        if is_news {
            self.advance_commit();
        }
    }

    /// The follower lacks the entry at `refused`, or has another there; up to `hint` the logs may agree (§5.3).
    fn on_mismatch(&mut self, from: NodeId, round: Round, refused: Index, hint: EntryId) {
        let agreed = if injected(Bug::HintDoesNotMove) {
            refused
        } else {
            self.log.conflict_hint(hint).index.min(refused.prev())
        };
        let Some(progress) = self.follower(from) else { return };
        // The hint may be the refused place itself, with an entry of another term.
        if progress.takes_back(hint.index.min(refused.prev()), round) {
            return progress.forget_all();
        }
        // Only the answer to the newest question counts; a late one says nothing new.
        let is_late = match progress.mode {
            Mode::Probe { .. } => refused != progress.next_index.prev(),
            Mode::Replicate => false,
            Mode::Snapshot { .. } => true,
        };
        // There is no going back behind what was acknowledged: the same question would get the same answer, at once and again.
        if !is_late && refused > progress.match_index {
            progress.back_off(agreed);
        }
    }

    /// Another server as this one sees it, if it leads.
    pub(super) fn follower(&mut self, node: NodeId) -> Option<&mut Progress> {
        match &mut self.role {
            Role::Leader(leader) => leader.followers.get_mut(&node),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    /// Notes that a follower answered. Returns whether the answer counts: this server leads, and it is of today's stream.
    pub(super) fn heard_from(
        &mut self,
        from: NodeId,
        life: Incarnation,
        stream: StreamId,
        round: Round,
    ) -> bool {
        let id = self.id();
        let Role::Leader(leader) = &mut self.role else { return false };
        let known = leader.followers.get_mut(&from).filter(|known| known.stream == stream);
        let Some(progress) = known else { return false };
        progress.life = life;
        progress.heard(self.now, self.config.timing.election_timeout_max);
        if progress.lost {
            return false;
        }
        // A round that has not begun yet is nothing that anyone could have heard of in this term.
        if round > progress.round && round <= leader.reads.round() {
            progress.round = round;
            let configuration = &self.configurations.newest().1;
            leader.reads.count(configuration, id, &leader.followers);
        }
        true
    }

    /// §5.3 and §5.4.2: an entry is committed once a quorum has it on disk, the leader's own disk being
    /// one of them, and only an entry of the leader's own term is committed by counting.
    pub(super) fn advance_commit(&mut self) {
        let (id, mut durable) = (self.id(), self.log.durable());
        let is_alone = || self.configuration().all_voters().eq([id]);
        if injected(Bug::LeaderDoesNotWait) || (injected(Bug::LoneVoterDoesNotWait) && is_alone()) {
            durable = self.log.last_index();
        }
        let Role::Leader(leader) = &self.role else { return };
        let reached =
            self.configuration().quorum_value(|voter| match leader.followers.get(&voter) {
                Some(progress) => progress.match_index,
                None if voter == id => durable,
                None => Index(0),
            });
        let Some(reached) = reached.filter(|reached| *reached > self.commit) else { return };
        let is_own_term = self.log.term_at(reached) == Some(self.term());
        if !is_own_term && !injected(Bug::CommitsOldTermsByCounting) {
            return;
        }
        let newly = (self.commit.next().0..=reached.0).filter_map(|i| self.log.entry(Index(i)));
        let bytes: usize = newly.map(Entry::size).sum();
        if let Role::Leader(leader) = &mut self.role {
            leader.uncommitted_bytes = leader.uncommitted_bytes.saturating_sub(bytes);
        }
        self.commit_to(reached);
        self.leave_joint();
    }

    pub(super) fn commit_to(&mut self, index: Index) {
        if index <= self.commit {
            return;
        }
        let before = std::mem::replace(&mut self.commit, index);
        // The entries have come another way.
        self.incoming.take_if(|incoming| incoming.last.index <= index);
        if injected(Bug::ConfigurationAtCommit) {
            self.adopt_configurations(before.next());
        }
        let term = self.log.term_at(index).expect("only entries of the log are committed");
        self.output.events.push(Event::Committed { to: EntryId { term, index } });
        self.tell_if_caught_up();
    }
}
