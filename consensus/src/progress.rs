//! The leader's view of one follower: `nextIndex` and `matchIndex` (Figure 2), and flow control for
//! the messages in flight.

mod chunks;

pub use chunks::ChunkWindow;

use crate::collections::queue::Queue;
use crate::config::{Config, Limits};
use crate::id::{EntryId, Incarnation, Index, Round, StreamId};
use crate::log::Log;
use crate::message::SnapshotMeta;
use crate::time::Instant;
use std::time::Duration;

/// A follower is backlogged when more than `append_bytes_max / BACKLOG_DIVISOR` bytes are in
/// flight. By default that is 16 KiB, which an idle link sends without waiting.
const BACKLOG_DIVISOR: usize = 16;

/// The replication state of one follower. Invariant: `match_index < next_index`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The current replication stream. Replies from other streams are ignored.
    pub stream: StreamId,
    /// The follower's incarnation. [`Incarnation::UNKNOWN`] until an initial member first responds.
    pub incarnation: Incarnation,
    /// Whether the follower has lost entries that it had acknowledged.
    pub log_reverted: bool,
    /// Whether the follower's last reply reported a full disk.
    pub is_full: bool,
    /// The highest index known to match the leader's log and to be durable on the follower.
    pub match_index: Index,
    /// The leader's round when `match_index` was set. Only a reply in a later round is certain to
    /// be newer. The round in the acknowledgement may be older than that of an earlier rejection.
    match_round: Round,
    /// The leader's round when a rejection last made it back off.
    pub(crate) back_off_round: Round,
    /// The index of the next entry to send.
    pub next_index: Index,
    /// How the leader currently replicates to this follower.
    pub mode: Mode,
    /// The latest round the follower has echoed.
    pub round: Round,
    /// For how many milliseconds after receiving that round the follower promises not to vote.
    pub lease_promise_ms: u32,
    /// When the follower last responded in this term.
    pub heard_at: Option<Instant>,
    /// Whether the follower's last acknowledgement covered only entries that were already
    /// committed. Commits do not wait for such a follower, so its entries can be delayed and
    /// batched.
    pub is_straggler: bool,
    /// In [`Mode::Snapshot`], the metadata of the snapshot that is being sent.
    pub(crate) snapshot: Option<Box<SnapshotMeta>>,
    /// Whether the caller is reading entries for this follower from its disk.
    pub(crate) is_reading: bool,
    /// When the follower was last sent the end of the log. The batch delay counts from here, so
    /// entries that flow control held back are not delayed a second time.
    pub sent_all_at: Instant,
    /// Until then, clients of this follower wait for commits. Its entries are not batched, and it
    /// is told of each commit at once instead of with the next message.
    pub announce_until: Instant,
    /// The highest index that the follower has been sent both as an entry and as committed.
    pub announced: Index,
    /// The last index and size in bytes of each unacknowledged AppendEntries, oldest first.
    inflights: Queue<Index, usize>,
    inflight_bytes: usize,
}

/// How the leader replicates to a follower. The modes are those of etcd's raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The point where the logs match is unknown. The leader searches with one probe at a time.
    Probe {
        /// Whether a probe is in flight. If so, the next one waits for a reply or a heartbeat.
        sent: bool,
    },
    /// The logs match, so entries are pipelined without waiting for replies (thesis §10.2.2).
    Replicate,
    /// The entries the follower needs are compacted, so it is sent a snapshot in chunks (§7).
    Snapshot {
        /// The last entry included in the snapshot.
        last: EntryId,
        /// Which chunks are acknowledged and which are in flight.
        chunks: ChunkWindow,
    },
}

impl Progress {
    /// The progress of a new follower. Probing starts at `last`, the end of the leader's log.
    #[doc(hidden)]
    pub fn new(stream: StreamId, incarnation: Incarnation, last: Index) -> Self {
        Self {
            stream,
            incarnation,
            log_reverted: false,
            is_full: false,
            match_round: Round(0),
            back_off_round: Round(0),
            match_index: Index(0),
            next_index: last.next(),
            mode: Mode::Probe { sent: false },
            round: Round(0),
            lease_promise_ms: 0,
            heard_at: None,
            is_straggler: false,
            snapshot: None,
            is_reading: false,
            sent_all_at: Instant::default(),
            announce_until: Instant::default(),
            announced: Index(0),
            inflights: Queue::default(),
            inflight_bytes: 0,
        }
    }

    /// Records a reply. After a silence longer than `timeout`, chunks in flight are presumed lost.
    pub(crate) fn on_reply(&mut self, now: Instant, timeout: Duration) {
        let was_silent = self.heard_at.is_none_or(|at| now - at > timeout);
        self.heard_at = Some(now);
        if let Mode::Snapshot { chunks, .. } = &mut self.mode
            && was_silent
        {
            chunks.resume();
        }
    }

    /// Whether the mode and the in-flight limits allow sending more entries.
    pub fn can_send(&self, limits: &Limits) -> bool {
        self.mode == Mode::Replicate
            && self.inflights.len() < limits.inflight_messages_max
            && self.inflight_bytes < limits.inflight_bytes_max
    }

    /// How many messages and bytes a read from the disk may fill. There is one read at a time, and
    /// it waits until half of the window is free, so that a slow link does not cause many small
    /// reads.
    pub(crate) fn room_for_read(&self, limits: &Limits) -> Option<(usize, usize)> {
        let (messages_max, bytes_max) = (limits.inflight_messages_max, limits.inflight_bytes_max);
        let (messages, bytes) = (self.inflights.len(), self.inflight_bytes);
        (!self.is_reading && messages <= messages_max / 2 && bytes <= bytes_max / 2)
            .then(|| (messages_max - messages, bytes_max - bytes))
    }

    /// Whether a heartbeat could be delayed for long behind the entries in flight.
    pub(crate) fn is_backlogged(&self, limits: &Limits) -> bool {
        self.inflight_bytes > limits.append_bytes_max / BACKLOG_DIVISOR
    }

    /// When the batch for a straggler must be sent, or `None` if no entries are being delayed.
    /// The deadline bounds the added latency in case a commit comes to depend on this follower.
    pub(crate) fn batch_deadline(&self, log: &Log, config: &Config) -> Option<Instant> {
        let unsent = log.last_index().next().0.saturating_sub(self.next_index.0);
        let is_batching = self.is_straggler
            && self.next_index > log.base().index
            && self.announce_until <= self.sent_all_at
            && (1..config.limits.batch_entries_max).contains(&unsent);
        let deadline = || self.sent_all_at + config.timing.batch_delay;
        (is_batching && self.can_send(&config.limits)).then(deadline)
    }

    /// Records a sent AppendEntries with `bytes` bytes of entries that end at index `last`.
    pub(crate) fn on_sent(&mut self, last: Index, bytes: usize) {
        self.next_index = last.next();
        self.inflights.push(last, bytes);
        self.inflight_bytes += bytes;
    }

    /// Records that the follower has been sent the whole log.
    pub(crate) fn on_sent_all(&mut self, now: Instant) {
        self.sent_all_at = now;
    }

    /// Records an acknowledgement up to `match_index`, received while the leader is in `round`.
    /// Returns whether the match index advanced.
    #[doc(hidden)]
    pub fn on_matched(&mut self, match_index: Index, round: Round) -> bool {
        while let Some(bytes) = self.inflights.pop_up_to(match_index) {
            self.inflight_bytes -= bytes;
        }
        self.next_index = self.next_index.max(match_index.next());
        let advanced = match_index > self.match_index;
        if advanced {
            self.match_round = round;
        }
        self.match_index = self.match_index.max(match_index);
        match self.mode {
            // The probe succeeded. A lower index would acknowledge an older message, or mean that
            // the probed entry is not durable yet.
            Mode::Probe { .. } if match_index >= self.next_index.prev() => {
                self.mode = Mode::Replicate;
            }
            Mode::Snapshot { last, .. } if match_index >= last.index => {
                (self.mode, self.snapshot) = (Mode::Replicate, None);
                self.next_index = match_index.next();
            }
            Mode::Probe { .. } | Mode::Snapshot { .. } | Mode::Replicate => {}
        }
        advanced
    }

    /// Whether a reply in `round`, which shows that the follower matches at most up to `index`,
    /// contradicts an earlier acknowledgement. If so, its data directory was restored from an older
    /// copy (dragonboat #256, rethinkdb #5289).
    pub(crate) fn is_log_reversion(&self, index: Index, round: Round) -> bool {
        index < self.match_index && round > self.match_round
    }

    /// Records a log reversion. The follower's acknowledgements no longer count.
    pub(crate) fn on_log_reverted(&mut self) {
        self.log_reverted = true;
        self.match_index = Index(0);
    }

    /// Returns to probing, with `index` (but at least `match_index`) as the previous entry.
    pub(crate) fn back_off(&mut self, index: Index) {
        self.next_index = index.max(self.match_index).next();
        self.mode = Mode::Probe { sent: false };
        self.inflights.clear();
        self.inflight_bytes = 0;
    }

    /// Presumes that the messages in flight are lost, because their connection has ended.
    pub(crate) fn on_new_link(&mut self) {
        match &mut self.mode {
            Mode::Probe { .. } | Mode::Replicate => self.back_off(self.next_index.prev()),
            Mode::Snapshot { chunks, .. } => chunks.resume(),
        }
    }

    /// Records that the follower's disk is full. Until it has free space, it is only probed at each
    /// heartbeat, and is sent no commands or chunks.
    pub(crate) fn on_disk_full(&mut self) {
        self.is_full = true;
        match &mut self.mode {
            Mode::Replicate => {
                self.back_off(self.match_index);
                self.mode = Mode::Probe { sent: true };
            }
            // The follower discarded the chunk, so resend it once there is free space.
            Mode::Snapshot { chunks, .. } => chunks.rewind(),
            Mode::Probe { .. } => {}
        }
    }

    /// Starts sending `snapshot`, unless that transfer is already in
    /// progress. `round` is the leader's current round.
    pub(crate) fn become_snapshot(&mut self, snapshot: &SnapshotMeta, round: Round) {
        if !matches!(self.mode, Mode::Snapshot { last, .. } if last == snapshot.last) {
            self.mode = Mode::Snapshot { last: snapshot.last, chunks: ChunkWindow::new(round) };
            self.inflights.clear();
            (self.inflight_bytes, self.snapshot) = (0, Some(Box::new(snapshot.clone())));
        }
    }

    /// The byte offset of the next chunk to send, if one may be sent now.
    pub(crate) fn next_chunk(&mut self, now: Instant, config: &Config) -> Option<u64> {
        let window_max = config.limits.inflight_bytes_max as u64;
        match &mut self.mode {
            // A follower with a full disk would discard the chunk.
            Mode::Snapshot { chunks, .. } if !self.is_full => {
                chunks.next_to_send(now, config.timing.election_timeout_max, window_max)
            }
            Mode::Snapshot { .. } | Mode::Probe { .. } | Mode::Replicate => None,
        }
    }

    /// Whether the chunk at `offset` is the one that flow control has last asked for.
    pub(crate) fn awaits_chunk(&self, snapshot: EntryId, offset: u64) -> bool {
        let Mode::Snapshot { last, chunks } = self.mode else { return false };
        last == snapshot && chunks.latest == offset
    }

    /// Records that the chunk `offset..end` was sent and is not the last one.
    pub(crate) fn on_chunk_sent(&mut self, offset: u64, end: u64) {
        if let Mode::Snapshot { chunks, .. } = &mut self.mode {
            chunks.on_sent(offset, end);
        }
    }

    /// The highest offset at which a sent chunk has ended, not counting the last chunk.
    pub(crate) fn chunks_end(&self) -> u64 {
        if let Mode::Snapshot { chunks, .. } = &self.mode { chunks.end } else { 0 }
    }

    /// Records that the follower, in `round`, expects the chunk of `snapshot` at `next_offset`.
    pub(crate) fn on_chunk_reply(
        &mut self,
        snapshot: EntryId,
        next_offset: u64,
        round: Round,
        current_round: Round,
    ) {
        if let Mode::Snapshot { last, chunks } = &mut self.mode
            && *last == snapshot
        {
            chunks.on_reply(next_offset, round, current_round);
        }
    }

    /// Whether a snapshot transfer is in progress.
    pub fn is_in_snapshot(&self) -> bool {
        matches!(self.mode, Mode::Snapshot { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_is_resent_immediately_when_a_silent_follower_responds() {
        let timeout = Duration::from_micros(100);
        let mut progress = Progress::new(StreamId::default(), Incarnation(1), Index(0));
        progress.become_snapshot(&SnapshotMeta::default(), Round::default());
        for (at, expected) in [(0, Some(0)), (100, None), (201, Some(0))] {
            progress.on_reply(Instant(at), timeout);
            let Mode::Snapshot { chunks, .. } = &mut progress.mode else { panic!("no snapshot") };
            let offset = chunks.next_to_send(Instant(at), Duration::from_secs(1), 0);
            assert_eq!(offset, expected, "at {at}");
        }
    }

    #[test]
    fn acknowledgement_frees_its_bytes_of_the_inflight_limit() {
        let limits = Limits { inflight_bytes_max: 100, ..Limits::default() };
        let mut progress = Progress::new(StreamId::default(), Incarnation(1), Index(0));
        progress.on_matched(Index(0), Round::default());
        progress.on_sent(Index(1), 60);
        progress.on_sent(Index(2), 60);
        assert!(!progress.can_send(&limits));
        progress.on_matched(Index(1), Round::default());
        assert!(progress.can_send(&limits));
        progress.on_sent(Index(3), 60);
        assert!(!progress.can_send(&limits));
    }
}
