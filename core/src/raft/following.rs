//! The follower's side of AppendEntries (§5.3): whom to follow, what to take over, and what to acknowledge.

use crate::id::{EntryId, Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::raft::event::{Event, WhyFollower};
use crate::raft::message::{AppendResult, Body, Entry};
use crate::raft::{Raft, Role};

/// What a follower owes its leader an answer for. One answer covers all that arrived since the last,
/// and another follows when the disk has caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Acknowledgement {
    stream: StreamId,
    round: Round,
    /// The log equals the leader's up to here.
    pub(super) verified: Index,
    /// What the last answer said of it.
    acknowledged: Index,
    due: bool,
}

impl Raft {
    /// The last entry that is known to be committed, though the log may not reach it.
    pub fn known_commit(&self) -> Index {
        match &self.role {
            Role::Follower(follower) => self.commit.max(follower.named_commit),
            Role::Candidate(_) | Role::Leader(_) => self.commit,
        }
    }

    /// Tells of it once, be it by entries or by a snapshot.
    pub(super) fn tell_if_caught_up(&mut self) {
        if let Role::Follower(follower) = &mut self.role
            && let Some(leader) = follower.leader
            && follower.catching_up_to.take_if(|target| *target <= self.commit).is_some()
        {
            self.output.events.push(Event::CaughtUp { leader });
        }
    }

    /// AppendEntries, receiver implementation (Figure 2).
    pub(super) fn on_append_entries(
        &mut self,
        from: NodeId,
        stream: StreamId,
        round: Round,
        prev: EntryId,
        commit: Index,
        entries: Vec<Entry>,
    ) {
        if !self.follow(from, stream, round, commit) {
            return;
        }
        let known = prev.index < self.log.base().index;
        if known && injected(Bug::CompactedIsConflict) {
            self.log.cut_after(self.log.base().index);
        }
        if !known && self.log.term_at(prev.index) != Some(prev.term) {
            // The consistency check (§5.3).
            let hint = self.log.conflict_hint(prev);
            let result = AppendResult::Mismatch { refused: prev.index, hint };
            self.answered(round);
            return self.send(from, Body::AppendEntriesReply { stream, round, result });
        }
        let only_asks = entries.is_empty();
        let entries = self.log.admissible(prev.index, entries, self.disk.is_full);
        let verified = Index(prev.index.0.saturating_add(entries.len() as u64));
        let before = self.log.last_index();
        if let Some((first, last)) = self.log.take_over(prev.index, entries) {
            assert!(
                first > self.commit,
                "Leader Completeness is broken: leader {from} of term {} contradicts entry {first}, \
                 which is committed up to {}",
                self.term(),
                self.commit
            );
            self.output.events.push(Event::Truncated { from: first, last });
            self.drop_configurations(first);
            self.adopt_configurations(first);
        } else {
            self.adopt_configurations(before.next());
        }
        self.verify(verified, only_asks);
        // Only up to what this very message has shown to agree (§5.3).
        self.commit_to(commit.min(verified).min(self.log.last_index()));
    }

    /// Follows `leader`, from whom a message of this term came (§5.2). `false` if the message is of a stream
    /// that was since begun anew.
    pub(super) fn follow(
        &mut self,
        leader: NodeId,
        stream: StreamId,
        round: Round,
        commit: Index,
    ) -> bool {
        let term = self.term();
        if matches!(self.role, Role::Candidate(_)) {
            self.become_follower(term, WhyFollower::LeaderHeard { leader });
        }
        self.believe_own_log();
        let (now, election_due) = (self.now, self.random_election_due());
        let Role::Follower(follower) = &mut self.role else {
            panic!("Election Safety is broken: node {leader} leads term {term}, and so do I");
        };
        (follower.heard_at, follower.election_due) = (now, election_due);
        follower.named_commit = follower.named_commit.max(commit);
        (self.leader_heard_at, self.has_followed) = (now, true);
        match follower.leader {
            None => {
                let behind = commit.0.saturating_sub(self.log.last_index().0);
                follower.leader = Some(leader);
                follower.acknowledgement = Acknowledgement::default();
                follower.catching_up_to = (behind > 0).then_some(commit);
                self.output.events.push(Event::LeaderKnown { leader, term, behind });
            }
            Some(known) => assert!(
                known == leader,
                "Election Safety is broken: nodes {known} and {leader} both lead term {term}"
            ),
        }
        let acknowledgement = &mut follower.acknowledgement;
        if stream > acknowledgement.stream {
            *acknowledgement = Acknowledgement { stream, ..Acknowledgement::default() };
        }
        if round > acknowledgement.round {
            acknowledgement.round = round;
            acknowledgement.due = true;
        }
        stream == acknowledgement.stream
    }

    /// The log equals the leader's up to `index`. A question is answered at once, even with old news;
    /// what must first reach the disk is answered when it has.
    pub(super) fn verify(&mut self, index: Index, answer_now: bool) {
        if let Role::Follower(follower) = &mut self.role {
            let acknowledgement = &mut follower.acknowledgement;
            acknowledgement.verified = acknowledgement.verified.max(index);
            acknowledgement.due |= answer_now;
        }
    }

    /// Another answer than an acknowledgement goes out: it answers its round, too, unless there is a newer one.
    pub(super) fn answered(&mut self, round: Round) {
        if let Role::Follower(follower) = &mut self.role {
            follower.acknowledgement.due &= round < follower.acknowledgement.round;
        }
    }

    /// A follower's answer to all that came since the last.
    pub(super) fn send_acknowledgement(&mut self) {
        let (durable, last) = (self.log.durable(), self.log.last_index());
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader else { return };
        let acknowledgement = &mut follower.acknowledgement;
        let too_early = injected(Bug::AcknowledgesBeforeDurable);
        let match_index = if too_early { last } else { durable }.min(acknowledgement.verified);
        if !acknowledgement.due && match_index <= acknowledgement.acknowledged {
            return;
        }
        acknowledgement.due = false;
        acknowledgement.acknowledged = match_index;
        let (stream, round) = (acknowledgement.stream, acknowledgement.round);
        let result = if self.disk.is_full {
            AppendResult::Full { match_index }
        } else {
            AppendResult::Matched { match_index }
        };
        self.send(leader, Body::AppendEntriesReply { stream, round, result });
    }
}
