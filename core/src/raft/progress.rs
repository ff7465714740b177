//! One follower as its leader sees it (the thesis's `nextIndex` and `matchIndex`, and what is under way).

mod chunks;

pub use chunks::Chunks;

use crate::collections::queue::Queue;
use crate::config::{Config, Limits};
use crate::id::{EntryId, Incarnation, Index, Round, StreamId};
use crate::time::Instant;
use std::time::Duration;

/// How many entries gather at most for a follower that no commit waits for.
const GATHERED_ENTRIES_MAX: u64 = 512;

/// Entries under way may hold a heartbeat up if they are more than one in so many parts of the longest message: 64 KiB, which
/// take a link of 2 Mbit/s an election timeout.
const CLOGGING_PARTS: usize = 16;

/// Invariant: `match_index < next_index`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The stream of this follower. Replies of another are ignored.
    pub stream: StreamId,
    /// The life of the follower that answers; [`Incarnation::UNKNOWN`] until a founding member has.
    pub life: Incarnation,
    /// The follower lacks what it had acknowledged.
    pub lost: bool,
    /// The follower's disk has no room for commands, as it said last.
    pub is_full: bool,
    /// The follower's log equals the leader's up to here, and is durable so far.
    pub match_index: Index,
    /// The round of the answer that said so.
    matched_in: Round,
    /// The next entry to send.
    pub next_index: Index,
    /// How to send it.
    pub mode: Mode,
    /// The newest round the follower has answered.
    pub round: Round,
    /// When it was last heard from in this term.
    pub heard_at: Option<Instant>,
    /// Its last acknowledgement came after the commit: others are faster, and no commit waits for it.
    pub is_late: bool,
    /// Set from the start of a snapshot's transfer until the follower was sent all that came since: the log must not go on
    /// without it. How many bytes of the snapshot it has got.
    pub snapshot_bytes: Option<u64>,
    /// When it was last sent all there was. Entries gather from then on, so what a full window held back goes at once.
    pub sent_all_at: Instant,
    /// AppendEntries that are not acknowledged, oldest first: the last index and the bytes of each.
    window: Queue<Index, usize>,
    window_bytes: usize,
    /// When it last acknowledged something in the window, or was last heard before that began to fill.
    moved_at: Option<Instant>,
}

/// How a leader sends to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It is not known where the logs agree: one question at a time.
    Probe {
        /// A question is under way; the next heartbeat asks again.
        asked: bool,
    },
    /// The logs agree before `next_index`: entries go out without waiting (thesis §10.2.2).
    Replicate,
    /// The entries are compacted away: the snapshot goes out chunk by chunk (§7).
    Snapshot {
        /// Which snapshot.
        last: EntryId,
        /// How much of it has arrived, and is under way.
        chunks: Chunks,
    },
}

impl Progress {
    /// A follower of which nothing is known: its log may agree with the leader's up to the end.
    pub fn new(stream: StreamId, life: Incarnation, last: Index) -> Self {
        Self {
            stream,
            life,
            lost: false,
            is_full: false,
            matched_in: Round(0),
            match_index: Index(0),
            next_index: last.next(),
            mode: Mode::Probe { asked: false },
            round: Round(0),
            heard_at: None,
            is_late: false,
            snapshot_bytes: None,
            sent_all_at: Instant::default(),
            window: Queue::default(),
            window_bytes: 0,
            moved_at: None,
        }
    }

    /// It has answered. What was sent while it was silent is lost.
    pub fn heard(&mut self, now: Instant, patience: Duration) {
        let was_silent = self.heard_at.is_none_or(|at| now - at > patience);
        self.heard_at = Some(now);
        if let Mode::Snapshot { chunks, .. } = &mut self.mode
            && was_silent
        {
            chunks.resume();
        }
    }

    /// Whether another AppendEntries with entries may go out now.
    pub fn has_room(&self, limits: &Limits) -> bool {
        self.mode == Mode::Replicate
            && self.window.0.len() < limits.append_messages_max
            && self.window_bytes < limits.append_window_bytes_max
    }

    /// Whether a heartbeat may wait long behind the entries that are under way. If none of them has arrived in the time that a
    /// request has, the way is not slow but broken, and another leader may have a better one.
    pub fn is_clogged(&self, now: Instant, config: &Config) -> bool {
        self.window_bytes > config.limits.append_bytes_max / CLOGGING_PARTS
            && self.moved_at.is_some_and(|at| now - at < config.timing.request_timeout)
    }

    /// Until when entries gather for it, `last` being the newest; `None` if they do not. No commit waits for one
    /// that is late, and should one come to, it waits no longer than this.
    pub fn gathers_until(&self, last: Index, config: &Config) -> Option<Instant> {
        let gathered = last.next().0.saturating_sub(self.next_index.0);
        let gathers = self.is_late && (1..GATHERED_ENTRIES_MAX).contains(&gathered);
        let due = || self.sent_all_at + config.timing.gathering_max;
        (gathers && self.has_room(&config.limits)).then(due)
    }

    /// Entries up to `last` were sent.
    pub fn sent(&mut self, last: Index, bytes: usize) {
        self.next_index = last.next();
        if self.window_bytes == 0 {
            self.moved_at = self.heard_at;
        }
        self.window.push(last, bytes);
        self.window_bytes += bytes;
    }

    /// It was sent all there is.
    pub fn sent_all(&mut self, now: Instant) {
        (self.sent_all_at, self.snapshot_bytes) = (now, None);
    }

    /// The follower has the log up to `match_index`, durably, as it says in `round`. Returns whether that is
    /// news.
    pub fn matched(&mut self, match_index: Index, round: Round) -> bool {
        while let Some(bytes) = self.window.take_up_to(match_index) {
            self.window_bytes -= bytes;
            self.moved_at = self.heard_at;
        }
        self.next_index = self.next_index.max(match_index.next());
        let news = match_index > self.match_index;
        if news {
            self.matched_in = round;
        }
        self.match_index = self.match_index.max(match_index);
        match self.mode {
            // Less than what was asked about is an answer to something else, or not on disk yet.
            Mode::Probe { .. } if match_index >= self.next_index.prev() => {
                self.mode = Mode::Replicate;
            }
            Mode::Snapshot { last, .. } if match_index >= last.index => {
                self.mode = Mode::Replicate;
                self.next_index = match_index.next();
            }
            Mode::Probe { .. } | Mode::Snapshot { .. } | Mode::Replicate => {}
        }
        news
    }

    /// Whether an answer in `round`, by which the follower has no more than `index`, takes back what it
    /// acknowledged before: its directory is an older copy (dragonboat #256, rethinkdb #5289).
    pub fn takes_back(&self, index: Index, round: Round) -> bool {
        index < self.match_index && round > self.matched_in
    }

    /// The follower has forgotten what it acknowledged: nothing of it counts any more.
    pub fn forget_all(&mut self) {
        self.lost = true;
        self.match_index = Index(0);
    }

    /// The logs do not agree where the follower was asked: go on after `index`.
    pub fn back_off(&mut self, index: Index) {
        self.next_index = index.max(self.match_index).next();
        self.mode = Mode::Probe { asked: false };
        self.window.0.clear();
        self.window_bytes = 0;
    }

    /// The follower can take no commands: ask at each heartbeat, and send only what is small until it can.
    pub fn has_no_room(&mut self) {
        self.is_full = true;
        match &mut self.mode {
            Mode::Replicate => {
                self.back_off(self.match_index);
                self.mode = Mode::Probe { asked: true };
            }
            // It has thrown the chunk away, and wants it when it has room.
            Mode::Snapshot { chunks, .. } => chunks.go_back(),
            Mode::Probe { .. } => {}
        }
    }

    /// The entry before `next_index` is compacted away: send the snapshot up to `snapshot`, or go on if
    /// that is under way.
    pub fn send_snapshot(&mut self, snapshot: EntryId, since: Round) {
        if !matches!(self.mode, Mode::Snapshot { last, .. } if last == snapshot) {
            self.mode = Mode::Snapshot { last: snapshot, chunks: Chunks::new(since) };
            self.window.0.clear();
            (self.window_bytes, self.snapshot_bytes) = (0, Some(0));
        }
    }

    /// The place of the snapshot's chunk that is due, if one is.
    pub fn due_chunk(&mut self, now: Instant, config: &Config) -> Option<u64> {
        let ahead_max = config.limits.append_window_bytes_max as u64;
        match &mut self.mode {
            // A full disk keeps no chunk: none goes there until an answer says that it has room.
            Mode::Snapshot { chunks, .. } if !self.is_full => {
                chunks.due(now, config.timing.election_timeout_max, ahead_max)
            }
            Mode::Snapshot { .. } | Mode::Probe { .. } | Mode::Replicate => None,
        }
    }

    /// The chunk at `offset` was sent, and another follows it at `end`.
    pub fn sent_chunk(&mut self, offset: u64, end: u64) {
        if let Mode::Snapshot { chunks, .. } = &mut self.mode {
            chunks.sent(offset, end);
        }
    }

    /// The follower wants to go on with `snapshot` at `next_offset`, as it says in `round`; the newest is `newest`.
    pub fn wants_chunk(
        &mut self,
        snapshot: EntryId,
        next_offset: u64,
        round: Round,
        newest: Round,
    ) {
        if let Mode::Snapshot { last, chunks } = &mut self.mode
            && *last == snapshot
        {
            chunks.answered(next_offset, round, newest);
            self.snapshot_bytes = Some(chunks.arrived);
        }
    }

    /// Whether the snapshot is on its way.
    pub fn is_in_snapshot(&self) -> bool {
        matches!(self.mode, Mode::Snapshot { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_that_was_silent_is_sent_its_chunk_again_at_once() {
        let patience = Duration::from_micros(100);
        let mut progress = Progress::new(StreamId::default(), Incarnation(1), Index(0));
        progress.send_snapshot(EntryId::default(), Round::default());
        for (at, due) in [(0, Some(0)), (100, None), (201, Some(0))] {
            progress.heard(Instant(at), patience);
            let Mode::Snapshot { chunks, .. } = &mut progress.mode else { panic!("no snapshot") };
            assert_eq!(chunks.due(Instant(at), Duration::from_secs(1), 0), due, "at {at}");
        }
    }

    #[test]
    fn what_is_acknowledged_makes_room_for_as_many_bytes_as_it_had() {
        let limits = Limits { append_window_bytes_max: 100, ..Limits::default() };
        let mut progress = Progress::new(StreamId::default(), Incarnation(1), Index(0));
        progress.matched(Index(0), Round::default());
        progress.sent(Index(1), 60);
        progress.sent(Index(2), 60);
        assert!(!progress.has_room(&limits));
        progress.matched(Index(1), Round::default());
        assert!(progress.has_room(&limits));
        progress.sent(Index(3), 60);
        assert!(!progress.has_room(&limits));
    }
}
