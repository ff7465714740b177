//! Linearizable reads without a log entry (ReadIndex, thesis §6.4), and the heartbeat rounds that
//! they share with CheckQuorum (thesis §6.2).
//!
//! The leader numbers its broadcasts, called *rounds*, and followers echo the number. An echo of
//! round `r` proves that the follower still accepted this leader after `r` began. A read goes
//! through three steps:
//!
//! 1. The leader records its commit index as the read index.
//! 2. It waits for a quorum to echo a round that began after the read arrived. No newer leader can
//!    then have existed when it arrived, so the read index covers all writes acknowledged before.
//! 3. The caller serves the read once the read index is applied.
//!
//! Followers serve reads too, by requesting a read index from the leader. The optional read lease
//! skips step 2 and relies on bounded clock drift instead (thesis §6.4.1).

use crate::collections::queue::Queue;
use crate::error::Error;
use crate::id::{Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::membership::Configuration;
use crate::message::Body;
use crate::progress::Progress;
use crate::raft::{Follower, Inspection, Raft, Role};
use crate::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// The caller's identifier for a read.
pub type ReadToken = u64;

/// A read whose read index is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfirmedRead {
    /// The token passed to [`Raft::read`].
    pub token: ReadToken,
    /// The read can be served once this index is applied.
    pub index: Index,
}

/// A leader's rounds and the reads waiting for them.
#[derive(Clone, Debug)]
pub(super) struct LeaderReads {
    /// The current round.
    round: Round,
    /// Whether the current round has yet to be sent.
    unsent: bool,
    /// The start time of each round that no quorum has echoed yet.
    unconfirmed: Queue<Round, Instant>,
    /// The latest round that a quorum has echoed.
    quorum_round: Round,
    /// When that round began. Initially the time of the election.
    quorum_at: Instant,
    /// Reads keyed by the round they wait for, oldest first.
    waiting: Queue<Round, PendingRead>,
    /// Reads that arrived after the current round began, and need the next one.
    new: Vec<PendingRead>,
}

/// An unconfirmed read and its read index.
#[derive(Clone, Copy, Debug)]
struct PendingRead {
    reader: Reader,
    index: Index,
}

/// The origin of a read.
#[derive(Clone, Copy, Debug)]
enum Reader {
    /// A caller on this node.
    Local(ReadToken),
    /// A follower's ReadIndex request with the given number.
    Follower(NodeId, u64),
}

/// A follower's reads. They are batched: one ReadIndex request is in flight at a time, and it
/// covers all reads that arrived before it was first sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FollowerReads {
    /// Reads waiting for the next request.
    new: Vec<ReadToken>,
    in_flight: Option<ReadIndexRequest>,
    /// Whether to send a request even if no read needs one.
    must_probe: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReadIndexRequest {
    number: u64,
    first_sent_at: Instant,
    sent_at: Instant,
    tokens: Vec<ReadToken>,
}

impl Raft {
    /// Starts a linearizable read, which later appears as a [`ConfirmedRead`] in the output. It
    /// works on followers too. `token` is any number that no other read has had. A retry may use it
    /// again.
    ///
    /// The read is silently dropped if leadership changes first. It may also be dropped if more
    /// than [`reads_max`](crate::config::Limits::reads_max) reads are waiting. A client needs a
    /// timeout, after which it repeats the read.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] if this node knows no leader.
    pub fn read(&mut self, now: Instant, token: ReadToken) -> Result<(), Error> {
        let before = self.begin_step(now);
        match &mut self.role {
            Role::Leader(_) => self.enqueue_read(Reader::Local(token)),
            Role::Follower(follower) if follower.leader.is_some() => {
                follower.reads.add(token, self.config.limits.reads_max);
            }
            Role::Follower(_) | Role::Candidate(_) => return Err(Error::NotLeader { hint: None }),
        }
        before.check(self);
        Ok(())
    }

    pub(super) fn probe_leader(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.reads.must_probe = follower.reads.in_flight.is_none();
        }
    }

    fn enqueue_read(&mut self, reader: Reader) {
        if let Role::Leader(leader) = &mut self.role {
            // §8: a new leader's commit index may be outdated until its no-op is committed.
            let index =
                if waits_for_noop() { self.commit.max(leader.term_start) } else { self.commit };
            // The followers' requests must not displace reads that a local caller still waits for.
            let limits = &self.config.limits;
            leader.reads.add(
                PendingRead { reader, index },
                limits.reads_max.saturating_add(limits.members_max),
            );
        }
    }

    /// On a follower, sends a ReadIndex request for new reads, or retries the one in flight.
    pub(super) fn send_read_index(&mut self) {
        let retry_after = || self.config.timing.heartbeat_interval * 2;
        let Role::Follower(Follower { leader: Some(leader), reads, .. }) = &mut self.role else {
            return;
        };
        let leader = *leader;
        let number = match &mut reads.in_flight {
            // A retry reuses the number, so that a reply to either attempt is accepted.
            Some(request) if self.now - request.sent_at >= retry_after() => {
                request.sent_at = self.now;
                request.number
            }
            None if std::mem::take(&mut reads.must_probe) || !reads.new.is_empty() => {
                let number = self.next_read_index;
                self.next_read_index = number.wrapping_add(1);
                let tokens = std::mem::take(&mut reads.new);
                reads.in_flight = Some(ReadIndexRequest {
                    number,
                    first_sent_at: self.now,
                    sent_at: self.now,
                    tokens,
                });
                number
            }
            _ => return,
        };
        self.send(leader, Body::ReadIndex { number });
    }

    /// Handles a follower's ReadIndex request like a local read.
    pub(super) fn on_read_index(&mut self, from: NodeId, number: u64) {
        if let Some(progress) = self.follower(from) {
            // A client is now waiting for this follower's log, so stop delaying its entries.
            progress.is_straggler = false;
        }
        self.enqueue_read(Reader::Follower(from, number));
    }

    /// Handles the leader's reply, which confirms all reads covered by the request.
    pub(super) fn on_read_index_reply(&mut self, number: u64, index: Index) {
        let Role::Follower(follower) = &mut self.role else { return };
        if let Some(request) = follower.reads.in_flight.take_if(|request| request.number == number)
        {
            let confirmed = request.tokens.into_iter().map(|token| ConfirmedRead { token, index });
            self.output.reads.extend(confirmed);
            // The read index is committed, so commit as much of it as is known to match.
            let verified = follower.acknowledgement.verified.min(self.log.last_index());
            self.commit_to(index.min(verified));
        }
    }

    /// Confirms new reads without a round while the read lease is valid, since no other leader can
    /// have been elected (thesis §6.4.1).
    pub(super) fn confirm_reads_by_lease(&mut self) {
        if self.inspect().read_lease_remaining(self.now).is_zero() {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        for read in std::mem::take(&mut leader.reads.new) {
            self.confirm_read(read);
        }
    }

    /// Records the promise in a follower's reply, unless a later round has been echoed already.
    pub(super) fn record_lease_promise(
        &mut self,
        from: NodeId,
        stream: StreamId,
        round: Round,
        promise_ms: u32,
    ) {
        if let Some(progress) = self.follower(from)
            && progress.stream == stream
            && round >= progress.round
        {
            progress.lease_promise_ms = promise_ms;
        }
    }

    /// Confirms the reads whose round a quorum has echoed, once the leader's no-op is committed.
    pub(super) fn confirm_reads(&mut self) {
        let mut confirmed = Vec::new();
        if let Role::Leader(leader) = &mut self.role
            && (self.commit >= leader.term_start || !waits_for_noop())
        {
            let reads = &mut leader.reads;
            let quorum_round = reads.quorum_round;
            while let Some(read) = reads.waiting.pop_up_to(quorum_round) {
                confirmed.push(read);
            }
        }
        confirmed.into_iter().for_each(|read| self.confirm_read(read));
    }

    fn confirm_read(&mut self, PendingRead { reader, index }: PendingRead) {
        match reader {
            Reader::Local(token) => self.output.reads.push(ConfirmedRead { token, index }),
            Reader::Follower(node, number) => {
                self.send(node, Body::ReadIndexReply { number, index });
            }
        }
    }
}

impl Inspection<'_> {
    /// Whether this node is the leader and has reads waiting for a quorum to echo a round.
    pub fn is_confirming_reads(self) -> bool {
        matches!(&self.raft.role, Role::Leader(leader) if !leader.reads.waiting.is_empty())
    }

    /// Whether this is a follower that has long asked for a read index in vain, although its leader
    /// has committed in this term and could answer. It keeps asking, so this ends by itself.
    pub fn is_unanswered(self) -> bool {
        let Role::Follower(follower) = &self.raft.role else { return false };
        let is_late = |request: &ReadIndexRequest| {
            self.raft.now - request.first_sent_at > self.raft.config.timing.lag_limit()
        };
        follower.reads.in_flight.as_ref().is_some_and(is_late)
            && self.raft.log.term_at(self.raft.commit) == Some(self.raft.term())
    }

    /// How long the leader's read lease lasts from `now`; zero if it has none (thesis §6.4.1).
    ///
    /// A follower that receives a round promises neither to vote nor to campaign for its minimum
    /// election timeout. The read lease runs from the start of the latest round that a quorum has
    /// echoed, for the shortest promise among the voters that echoed it, less an allowance for a
    /// slow clock here and a fast one there.
    pub fn read_lease_remaining(self, now: Instant) -> Duration {
        let timing = &self.raft.config.timing;
        let drift = timing.read_lease_drift_percent.or(injected(Bug::ReadsLocally).then_some(0));
        let (Role::Leader(leader), Some(drift)) = (&self.raft.role, drift) else {
            return Duration::ZERO;
        };
        // During a transfer, the transferee can be elected at any time.
        let is_transferring = leader.read_lease_revoked || leader.transfer.is_some();
        if self.raft.commit < leader.term_start
            || (is_transferring && !injected(Bug::LeaseDuringTransfer))
        {
            return Duration::ZERO;
        }
        let drift = drift.min(100);
        let promise = leader
            .followers
            .iter()
            .filter(|(node, progress)| {
                progress.round >= leader.reads.quorum_round
                    && self.raft.configuration().is_voter(**node)
            })
            .map(|(_, progress)| Duration::from_millis(progress.lease_promise_ms.into()))
            .fold(timing.election_timeout_min, Duration::min);
        let duration = promise * (100 - drift) / (100 + drift);
        let remaining = if leader.reads.quorum_round >= leader.read_lease_min_round {
            duration.saturating_sub(now - leader.reads.quorum_at)
        } else {
            Duration::ZERO
        };
        if injected(Bug::ReadsLocally) { timing.election_timeout_min } else { remaining }
    }
}

/// Whether reads wait for the new leader's no-op to commit (§8). Always true in a real node.
fn waits_for_noop() -> bool {
    !injected(Bug::ReadsBeforeOwnCommit) && !injected(Bug::NoNoop)
}

impl FollowerReads {
    /// Queues a read. The queue is bounded in case the leader is heard but cannot be reached. The
    /// caller keeps at most `reads_max` reads waiting, so it has given up on the dropped ones.
    fn add(&mut self, token: ReadToken, reads_max: usize) {
        if self.new.len() >= reads_max.saturating_mul(2) {
            self.new.drain(..reads_max);
        }
        self.new.push(token);
    }
}

impl LeaderReads {
    /// The state at the start of a leader's term.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            round: Round(0),
            unsent: false,
            unconfirmed: Queue::default(),
            quorum_round: Round(0),
            quorum_at: now,
            waiting: Queue::default(),
            new: Vec::new(),
        }
    }

    /// The current round.
    pub(super) fn round(&self) -> Round {
        self.round
    }

    /// Whether the latest round that a quorum has echoed began more than `timeout` ago.
    pub(super) fn quorum_timed_out(&self, now: Instant, timeout: Duration) -> bool {
        now - self.quorum_at > timeout
    }

    /// Drops the start times of rounds that began more than `timeout` ago, and so can grant no read
    /// lease. A leader that stays without a quorum would otherwise collect them without bound.
    pub(super) fn forget_old_rounds(&mut self, now: Instant, timeout: Duration) {
        while self.unconfirmed.pop_front_if(|began| now - *began > timeout).is_some() {}
    }

    /// Queues a read. The queue is bounded in case the leader cannot commit. The oldest reads are
    /// dropped: their callers have given up, or will retry.
    fn add(&mut self, read: PendingRead, reads_max: usize) {
        if self.waiting.len() >= reads_max.saturating_mul(2) {
            drop(self.waiting.drain(..reads_max));
        }
        self.new.push(read);
    }

    /// Begins a new round, and assigns all new reads to it.
    pub(super) fn begin_round(&mut self, now: Instant) {
        self.round = self.round.next();
        self.unconfirmed.push(self.round, now);
        self.unsent = true;
        let round = self.round;
        for read in self.new.drain(..) {
            self.waiting.push(round, read);
        }
    }

    /// Begins a round if new reads need one. Returns whether the current round has yet to be sent,
    /// and marks it as sent.
    pub(super) fn take_unsent_round(&mut self, now: Instant) -> bool {
        if !self.new.is_empty() {
            self.begin_round(now);
        }
        std::mem::take(&mut self.unsent)
    }

    /// Recomputes the latest round that a quorum has echoed. The leader, `id`, counts as having
    /// echoed the current round.
    pub(super) fn update_quorum_round(
        &mut self,
        configuration: &Configuration,
        id: NodeId,
        followers: &BTreeMap<NodeId, Progress>,
    ) {
        let echoed = configuration.quorum_value(|voter| match followers.get(&voter) {
            Some(progress) => progress.round,
            None if voter == id => self.round,
            None => Round(0),
        });
        self.quorum_round = self.quorum_round.max(echoed.unwrap_or_default());
        while let Some(at) = self.unconfirmed.pop_up_to(self.quorum_round) {
            self.quorum_at = at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_read_queue_is_bounded() {
        let mut reads = FollowerReads::default();
        for token in 0..1_000 {
            reads.add(token, 10);
            assert!(reads.new.len() <= 20);
            assert!(reads.new.ends_with(&Vec::from_iter(token.saturating_sub(9)..=token)));
        }
    }

    #[test]
    fn only_rounds_older_than_the_timeout_are_forgotten() {
        let mut reads = LeaderReads::new(Instant(0));
        (1..=10).for_each(|time| reads.begin_round(Instant(time)));
        reads.forget_old_rounds(Instant(10), Duration::from_micros(3));
        assert_eq!(reads.unconfirmed.front(), Some(&(Round(7), Instant(7))));
    }

    #[test]
    fn leader_read_queue_keeps_the_limit_and_at_most_twice_as_many() {
        let mut reads = LeaderReads::new(Instant(0));
        for token in 1..100 {
            reads.add(PendingRead { reader: Reader::Local(token), index: Index(1) }, 10);
            reads.begin_round(Instant(0));
            assert!((token.min(10)..=20).contains(&(reads.waiting.len() as u64)));
        }
    }
}
