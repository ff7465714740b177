//! Log replication, follower side: the AppendEntries consistency check (§5.3) and acknowledgements.
//! The leader's side is in [`replication`](super::replication).

use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::message::{AppendResult, Body, Entry};
use crate::raft::invariants::ADVICE;
use crate::raft::snapshot::IncomingSnapshot;
use crate::raft::{Follower, Inspection, Raft, Role};

/// The state of a follower's next AppendEntries reply. One reply covers all messages received since
/// the previous one, and another follows when more entries become durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Acknowledgement {
    stream: StreamId,
    round: Round,
    /// The log is known to match the leader's up to this index, durable or not.
    pub(super) verified: Index,
    /// The match index in the previous reply.
    acknowledged: Index,
    /// Whether to reply even if the match index has not advanced.
    must_reply: bool,
    /// Whether the reply to a snapshot chunk waits for the disk.
    owes_chunk_reply: bool,
}

impl Raft {
    /// Emits [`Event::CaughtUp`] once, when entries or a snapshot bring the follower up to date.
    pub(super) fn report_if_caught_up(&mut self) {
        if let Role::Follower(follower) = &mut self.role
            && let Some(leader) = follower.leader
            && follower.catching_up_to.take_if(|target| *target <= self.commit).is_some()
        {
            self.output.events.push(Event::CaughtUp { leader });
        }
    }

    /// Handles AppendEntries from the leader of the current term (Figure 2).
    pub(super) fn on_append_entries(
        &mut self,
        from: NodeId,
        stream: StreamId,
        round: Round,
        prev: EntryId,
        leader_commit: Index,
        entries: Vec<Entry>,
    ) {
        if !self.follow(from, stream, round, leader_commit) {
            return;
        }

        // §5.3, the consistency check: the log must contain the entry that precedes the new ones.
        // Compacted entries are committed, so they match the leader's.
        let is_compacted = prev.index < self.log.base().index;
        if !is_compacted && self.log.term_at(prev.index) != Some(prev.term) {
            let hint = self.log.conflict_hint(prev);
            let result = AppendResult::Mismatch { rejected: prev.index, hint };
            self.mark_round_replied(round);
            return self.send_append_reply(from, stream, round, result);
        }

        // §5.3: delete conflicting entries and append the missing ones.
        let is_heartbeat = entries.is_empty();
        let entries = self.log.storable_prefix(prev.index, entries, self.disk.is_full);
        let last_new = Index(prev.index.0.saturating_add(entries.len() as u64));
        let old_last = self.log.last_index();
        if let Some((first, last)) = self.log.append_from_leader(prev.index, entries) {
            assert!(
                first > self.commit,
                "Leader Completeness is broken: leader {from} of term {} overwrites entry {first}, \
                 but the commit index is {}; this node's data directory holds committed writes \
                 that the other nodes lack, probably because one of them was restored from a \
                 backup. Do not wipe it: stop all nodes, copy every data directory, and see \
                 raft-cli manual no-node-can-start",
                self.term(),
                self.commit
            );
            self.output.events.push(Event::Truncated { from: first, last });
            self.drop_configurations(first);
            self.adopt_configurations(first);
        } else {
            self.adopt_configurations(old_last.next());
        }
        self.mark_verified(last_new, is_heartbeat);

        // Figure 2: commitIndex = min(leaderCommit, index of last new entry). Entries beyond that
        // may still differ from the leader's.
        self.commit_to(leader_commit.min(last_new).min(self.log.last_index()));
    }

    /// Accepts `leader` as the leader of the current term and restarts the election timer (§5.2).
    /// Returns `false` if its message belongs to an outdated stream and must be ignored.
    pub(super) fn follow(
        &mut self,
        leader: NodeId,
        stream: StreamId,
        round: Round,
        commit: Index,
    ) -> bool {
        let term = self.term();
        if matches!(self.role, Role::Candidate(_)) {
            self.become_follower(term, StepDownReason::LeaderHeard { leader });
        }
        self.refresh_own_admission();
        let (now, deadline) = (self.now, self.random_election_deadline());
        let Role::Follower(follower) = &mut self.role else {
            panic!(
                "Election Safety is broken: node {leader} and this node both lead term {term}; \
                 {ADVICE}"
            );
        };
        (follower.heard_at, follower.election_deadline) = (now, deadline);
        follower.leader_commit = follower.leader_commit.max(commit);
        (self.leader_heard_at, self.has_followed) = (now, true);
        self.quiet.on_heartbeat(now, term, self.log.last());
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
                "Election Safety is broken: nodes {known} and {leader} both lead term {term}; \
                 {ADVICE}"
            ),
        }
        let acknowledgement = &mut follower.acknowledgement;
        if stream > acknowledgement.stream {
            *acknowledgement = Acknowledgement { stream, ..Acknowledgement::default() };
        }
        if round > acknowledgement.round {
            acknowledgement.round = round;
            acknowledgement.must_reply = true;
        }
        stream == acknowledgement.stream
    }

    /// Records that the log matches the leader's up to `index`. The reply is sent when more of the
    /// log is durable, or with the next output if `reply_now` is set.
    pub(super) fn mark_verified(&mut self, index: Index, reply_now: bool) {
        if let Role::Follower(follower) = &mut self.role {
            let acknowledgement = &mut follower.acknowledgement;
            acknowledgement.verified = acknowledgement.verified.max(index);
            acknowledgement.must_reply |= reply_now;
        }
    }

    /// Records that another kind of reply echoes `round`, so that round needs no acknowledgement.
    pub(super) fn mark_round_replied(&mut self, round: Round) {
        if let Role::Follower(follower) = &mut self.role {
            follower.acknowledgement.must_reply &= round < follower.acknowledgement.round;
        }
    }

    /// Delays the reply to a snapshot chunk, which makes the leader wait for this node's disk.
    pub(super) fn defer_chunk_reply(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.acknowledgement.owes_chunk_reply = true;
        }
    }

    /// Sends that reply, once the disk has caught up.
    pub(super) fn send_deferred_chunk_reply(&mut self) {
        if let Some(IncomingSnapshot { last, offset: next_offset, .. }) = self.incoming_snapshot
            && !self.has_chunk_backlog()
            && let Role::Follower(Follower {
                leader: Some(leader), ref mut acknowledgement, ..
            }) = self.role
            && std::mem::take(&mut acknowledgement.owes_chunk_reply)
        {
            let Acknowledgement { stream, round, .. } = *acknowledgement;
            self.send(leader, Body::InstallSnapshotReply { stream, round, last, next_offset });
        }
    }

    pub(super) fn hold_acknowledgements(&mut self, is_held: bool) {
        self.held_at = is_held.then(|| self.held_at.unwrap_or(self.log.durable()));
    }

    /// Sends one reply for all AppendEntries received since the previous reply, if one is needed.
    pub(super) fn send_acknowledgement(&mut self) {
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader else { return };
        let acknowledgement = &mut follower.acknowledgement;
        // Acknowledge only entries that match the leader's and are durable.
        let mut match_index = acknowledgement.verified.min(self.log.durable());
        match_index = match_index.min(self.held_at.unwrap_or(match_index));
        if injected(Bug::AcknowledgesBeforeDurable) {
            match_index = acknowledgement.verified.min(self.log.last_index());
        }
        if !acknowledgement.must_reply && match_index <= acknowledgement.acknowledged {
            return;
        }
        acknowledgement.must_reply = false;
        acknowledgement.acknowledged = match_index;
        let (stream, round) = (acknowledgement.stream, acknowledgement.round);
        let result = if self.disk.is_full {
            AppendResult::Full { match_index }
        } else {
            AppendResult::Matched { match_index }
        };
        self.send_append_reply(leader, stream, round, result);
    }

    /// Sends an AppendEntries reply that echoes `round`.
    pub(super) fn send_append_reply(
        &mut self,
        leader: NodeId,
        stream: StreamId,
        round: Round,
        result: AppendResult,
    ) {
        let lease_promise_ms = self.config.timing.lease_promise_ms();
        self.send(leader, Body::AppendEntriesReply { stream, round, result, lease_promise_ms });
    }
}

impl Inspection<'_> {
    /// The highest index known to be committed. It may be beyond the end of the local log.
    pub fn known_commit(self) -> Index {
        match &self.raft.role {
            Role::Follower(follower) => self.raft.commit.max(follower.leader_commit),
            Role::Candidate(_) | Role::Leader(_) => self.raft.commit,
        }
    }
}
