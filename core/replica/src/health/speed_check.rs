//! Finds out whether a long wait is this node's own, or one that every member has.
//!
//! A node can wait for a job that applies an entry, for a read of a file, or for a checkpoint. If
//! its disk is sick, it should leave the clients to the other members. But a large command delays
//! all of them, and so does a storage system that they share. Moving the leadership would then only
//! add elections to the wait, again and again.
//!
//! So a node that has waited for a while asks the voters how fast they are. Each reads a few bytes
//! from its device, and answers with the time that took, with the time of its checkpoints, and with
//! the entries that it has applied. The node is *slow* if its wait has reached the
//! [lag limit](raft_kv_protocol::config::Timing::lag_limit), and a voter has done the same work
//! several times as fast. A slow leader transfers its leadership to that voter, and a slow follower
//! [sends its clients away](crate::health::availability).
//!
//! A node that does not wait sends nothing. Raft itself handles a log that cannot be written.

use crate::state::State;
use crate::storage::DiskWaits;
use raft_kv_consensus::DiskHealth;
use raft_kv_consensus::internal::Margin;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::Stall;
use raft_kv_protocol::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that waits asks this many times within the lag limit, so that a fast voter can show that
/// it is faster by [`Margin::STORAGE`].
const QUESTIONS_PER_LIMIT: u32 = 2 * Margin::STORAGE.0;

/// A question about a member's speed, or the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpeedMessage {
    /// The sender is waiting for its storage.
    Question,
    /// The sender could serve clients. One that could not does not answer.
    Answer {
        /// The last entry that it has applied.
        applied: Index,
        /// How long a read from its device has just taken.
        read_time: Duration,
        /// How long its latest checkpoint has taken, or the current one if that is longer.
        checkpoint_time: Duration,
    },
}

/// What the replica has to do for a check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Decision {
    /// Whether to send the other voters a [`SpeedMessage::Question`].
    pub(crate) should_ask: bool,
    /// The voter to which a leader should transfer its leadership.
    pub(crate) transferee: Option<NodeId>,
}

/// A node's own waits, what the voters have answered, and the questions of others.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpeedCheck {
    /// The commit index when applying had to wait, and that time. It stays until that entry is
    /// applied, so that many short waits add up.
    applying: Option<(Index, Instant)>,
    /// The numbers of the first and the latest read that were seen during that wait.
    reads_seen: Option<(u64, u64)>,
    /// Since when the node has waited for its checkpoint.
    checkpoint_awaited_at: Option<Instant>,
    answers: BTreeMap<NodeId, Answer>,
    asked_at: Option<Instant>,
    /// To whom the node has last tried to transfer its leadership, and when.
    last_transfer: Option<(NodeId, Instant)>,
    /// When the node was last found slow, if that is recent.
    slow_at: Option<Instant>,
    /// The nodes that await this one's answer, and when the read for it has started.
    askers: BTreeSet<NodeId>,
    probed_at: Option<Instant>,
}

/// A voter's latest answer.
#[derive(Clone, Copy, Debug)]
struct Answer {
    at: Instant,
    read_time: Duration,
    checkpoint_time: Duration,
    /// When it has first reported that it has applied what this node is waiting to apply.
    applied_at: Option<Instant>,
}

/// The side that waits.
impl SpeedCheck {
    /// Whether the node is slow, or has just been.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_at.is_some()
    }

    /// Whether the node holds back puts or its next entry for a checkpoint.
    pub(crate) fn awaits_checkpoint(&self) -> bool {
        self.checkpoint_awaited_at.is_some()
    }

    /// Follows the node's waits. `stall` is what holds up its next entry. Heartbeats wake a node
    /// often enough that this needs no deadline of its own.
    pub(crate) fn update(
        &mut self,
        state: &State,
        stall: Option<Stall>,
        disk: DiskWaits,
    ) -> Decision {
        self.update_waits(state, stall, disk);
        let applying_at = self.applying.map(|(_, since)| since);
        let starts = [applying_at, self.checkpoint_awaited_at, disk.read_started_at];
        let longest = starts.into_iter().flatten().min().map(|since| state.now - since);
        if longest.is_none() && self.answers.is_empty() && self.slow_at.is_none() {
            return Decision::default();
        }

        let limit = state.config.timing.lag_limit();
        let interval = limit / QUESTIONS_PER_LIMIT;
        let has_passed =
            |since: Option<Instant>, pause| since.is_none_or(|at| state.now - at >= pause);
        self.answers.retain(|_, answer| state.now - answer.at < limit);
        let faster = self.fastest_voter(state, disk);
        // On a disk that is only slow, one wait ends and the next takes a while to become long.
        self.slow_at.take_if(|at| state.now - *at > limit + 2 * interval);
        self.slow_at = faster.map(|_| state.now).or(self.slow_at);

        let should_ask =
            longest.is_some_and(|wait| wait >= interval) && has_passed(self.asked_at, interval);
        if should_ask {
            self.asked_at = Some(state.now);
        }
        // A leader takes no writes during a transfer, so one that fails is not repeated at once.
        let transferred_at = self.last_transfer.map(|(_, at)| at);
        let transferee = faster.filter(|_| state.is_leader() && has_passed(transferred_at, limit));
        if let Some(voter) = transferee {
            self.last_transfer = Some((voter, state.now));
        }
        Decision { should_ask, transferee }
    }

    fn update_waits(&mut self, state: &State, stall: Option<Stall>, disk: DiskWaits) {
        // Equal nodes take their checkpoints at different moments, so one that happens to be ahead
        // of this node is no faster for that.
        let is_for_checkpoint = stall == Some(Stall::Checkpoint);
        let has_ended = |(target, _): &mut (Index, _)| state.applied.index >= *target;
        if self.applying.take_if(|wait| has_ended(wait) || is_for_checkpoint).is_some() {
            self.answers.values_mut().for_each(|answer| answer.applied_at = None);
            self.reads_seen = None;
        }
        if stall.is_some() && !is_for_checkpoint {
            self.applying.get_or_insert((state.raft.commit_index(), state.now));
        }
        if let Some(number) = disk.read_number.filter(|_| self.applying.is_some()) {
            self.reads_seen = Some((self.reads_seen.map_or(number, |(first, _)| first), number));
        }
        let awaits_checkpoint = is_for_checkpoint || disk.holds_puts;
        self.checkpoint_awaited_at =
            awaits_checkpoint.then(|| self.checkpoint_awaited_at.unwrap_or(state.now));
    }

    /// Of the voters that are much faster at something that this node has long waited for, the one
    /// with the fastest disk. One to which a transfer has just failed comes last.
    fn fastest_voter(&self, state: &State, disk: DiskWaits) -> Option<NodeId> {
        let limit = state.config.timing.lag_limit();
        let long_wait = |since: Instant| Some(state.now - since).filter(|wait| *wait >= limit);
        let is_much_longer = |own, theirs| Margin::STORAGE.is_exceeded(own, theirs, limit);
        let reads = self.reads_seen.map_or(0, |(first, latest)| latest.saturating_sub(first));
        let reads = u32::try_from(reads.saturating_add(1)).unwrap_or(u32::MAX);
        let is_faster = |answer: &Answer| {
            let reads_faster = disk
                .read_started_at
                .and_then(long_wait)
                .is_some_and(|own| is_much_longer(own, answer.read_time));
            // The voter may only have had the values in its cache, so it counts for as long as its
            // disk would have taken for this node's reads.
            let applies_faster =
                self.applying.zip(answer.applied_at).is_some_and(|((_, since), applied_at)| {
                    let theirs = (applied_at - since).max(answer.read_time.saturating_mul(reads));
                    long_wait(since).is_some_and(|own| is_much_longer(own, theirs))
                });
            let checkpoints_faster = self.checkpoint_awaited_at.and_then(long_wait).is_some()
                && is_much_longer(disk.checkpoint_time, answer.checkpoint_time);
            reads_faster || applies_faster || checkpoints_faster
        };
        let is_voter = |node: NodeId| state.raft.configuration().is_voter(node);
        let faster =
            self.answers.iter().filter(|(node, answer)| is_voter(**node) && is_faster(answer));
        let tried = self.last_transfer.map(|(voter, _)| voter);
        let best = faster.min_by_key(|(node, answer)| (Some(**node) == tried, answer.read_time));
        best.map(|(node, _)| *node)
    }

    /// Records the parts of a [`SpeedMessage::Answer`].
    pub(crate) fn on_answer(
        &mut self,
        state: &State,
        from: NodeId,
        applied: Index,
        read_time: Duration,
        checkpoint_time: Duration,
    ) {
        let has_applied = self.applying.is_some_and(|(target, _)| applied >= target);
        let earlier = self.answers.get(&from).and_then(|answer| answer.applied_at);
        let applied_at = has_applied.then(|| earlier.unwrap_or(state.now));
        self.answers.insert(from, Answer { at: state.now, read_time, checkpoint_time, applied_at });
    }
}

/// The side that answers.
impl SpeedCheck {
    /// Notes a question. Returns whether to start a read from the device, and to report its end to
    /// [`SpeedCheck::on_probed`]. There is one such read at a time.
    pub(crate) fn on_question(&mut self, state: &State, from: NodeId) -> bool {
        self.askers.insert(from);
        let is_idle = self.probed_at.is_none();
        self.probed_at.get_or_insert(state.now);
        is_idle
    }

    /// Returns the answer, and the nodes to which to send it. Those are none unless this node could
    /// serve their clients. `is_fit` says that it serves its own, and has read from its device.
    pub(crate) fn on_probed(
        &mut self,
        state: &State,
        is_fit: bool,
        disk: DiskWaits,
    ) -> (SpeedMessage, BTreeSet<NodeId>) {
        let probed_at = self.probed_at.take().unwrap_or(state.now);
        // One file may hang while the others do not.
        let started_at = disk.read_started_at.map_or(probed_at, |other| other.min(probed_at));
        let answer = SpeedMessage::Answer {
            applied: state.applied.index,
            read_time: state.now - started_at,
            checkpoint_time: disk.checkpoint_time.max(disk.previous_checkpoint_time),
        };
        let can_serve = is_fit
            && !self.is_slow()
            && state.has_complete_state()
            && state.raft.inspect().disk_health() == DiskHealth::Healthy;
        let askers = std::mem::take(&mut self.askers);
        (answer, if can_serve { askers } else { BTreeSet::new() })
    }
}
