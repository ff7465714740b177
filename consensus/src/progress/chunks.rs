//! Flow control and retransmission for the chunks of a snapshot transfer (§7).
//!
//! A follower accepts chunks only in order, so a lost chunk wastes all that were sent after it
//! (go-back-N). Like TCP slow start, a transfer begins with one chunk in flight and widens its
//! window as chunks arrive without loss. With only one chunk per round trip, clients could write
//! faster than a distant follower catches up.

use crate::id::Round;
use crate::time::Instant;
use std::time::Duration;

/// The window grows by one byte for this many bytes acknowledged without loss.
const WINDOW_DIVISOR: u64 = 4;

/// The maximum number of times the retransmission timeout is doubled.
const BACKOFF_MAX: u32 = 3;

/// The sender's state for one snapshot transfer. Offsets are in bytes from the snapshot's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkWindow {
    /// The follower has acknowledged everything before this offset.
    pub acked: u64,
    /// The leader's round when `acked` was set. Replies to older chunks cannot carry a later round.
    acked_round: Round,
    /// The value of `acked` at the last rewind. The window grows with the bytes acknowledged since.
    rewound_at: u64,
    /// The offset of the chunk most recently returned by `next_to_send`.
    pub(super) latest: u64,
    /// The offset of the next chunk. `None` until the latest one is sent, and after the last chunk.
    next: Option<u64>,
    /// The highest offset at which a sent chunk has ended, not counting the last chunk.
    pub(super) end: u64,
    /// When to retransmit if no reply arrives; `None` while the timer is not running.
    deadline: Option<Instant>,
    /// The exponent of the timeout's backoff. Starting the timer adds 1, and progress subtracts 2.
    backoff: u32,
}

impl ChunkWindow {
    /// A transfer that starts in `round`.
    pub(super) fn new(round: Round) -> Self {
        Self {
            acked: 0,
            acked_round: round,
            rewound_at: 0,
            latest: 0,
            next: Some(0),
            end: 0,
            deadline: None,
            backoff: 0,
        }
    }

    /// The offset of the next chunk to send, if the window allows one. The window is at most
    /// `window_max` bytes. An unacknowledged chunk is resent after `timeout`, with exponential
    /// backoff, because duplicates would make a slow link even slower.
    pub(super) fn next_to_send(
        &mut self,
        now: Instant,
        timeout: Duration,
        window_max: u64,
    ) -> Option<u64> {
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            self.rewind();
        }
        if self.deadline.is_none() {
            self.deadline = Some(now + timeout * (1 << self.backoff));
            self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        }
        let window = window_max.min((self.acked - self.rewound_at) / WINDOW_DIVISOR);
        self.latest = self.next.take_if(|next| *next - self.acked <= window)?;
        Some(self.latest)
    }

    /// Records that the chunk `offset..end` was sent and is not the last one.
    pub(super) fn on_sent(&mut self, offset: u64, end: u64) {
        self.end = self.end.max(end);
        if offset == self.latest {
            self.next.get_or_insert(end);
        }
    }

    /// Records that the follower, in `round`, expects the chunk at `offset`.
    pub(super) fn on_reply(&mut self, offset: u64, round: Round, current_round: Round) {
        // A lower offset in a newer round is not a delayed reply: the follower lost its progress.
        let lost_progress = offset < self.acked && round > self.acked_round;
        if offset > self.acked || lost_progress {
            (self.acked, self.acked_round, self.deadline) = (offset, current_round, None);
            self.backoff = self.backoff.saturating_sub(2);
            if lost_progress {
                self.rewind();
            } else if offset > self.latest {
                self.next = Some(offset);
            }
        } else if offset == self.acked && self.latest > offset {
            // A chunk arrived out of order. After the rewind only one chunk is in flight, so a
            // duplicate of this reply does not cause a second retransmission.
            self.rewind();
        }
    }

    /// Treats all chunks in flight as lost, and restarts from `acked` with a window of one chunk.
    pub(super) fn rewind(&mut self) {
        (self.rewound_at, self.latest) = (self.acked, self.acked);
        (self.next, self.deadline) = (Some(self.acked), None);
    }

    /// Rewinds and resets the backoff after an outage, which says nothing about the link's latency.
    pub(super) fn resume(&mut self) {
        self.backoff = 0;
        self.rewind();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_micros(10);

    /// The times, in microseconds, at which an unacknowledged chunk is sent.
    fn send_times(chunks: &mut ChunkWindow, during: std::ops::Range<u64>) -> Vec<u64> {
        during.filter(|at| chunks.next_to_send(Instant(*at), TIMEOUT, 0).is_some()).collect()
    }

    #[test]
    fn timeout_doubles_three_times_and_resets_on_resume() {
        let mut chunks = ChunkWindow::new(Round(0));
        assert_eq!(send_times(&mut chunks, 0..240), [0, 10, 30, 70, 150, 230]);
        chunks.resume();
        assert_eq!(send_times(&mut chunks, 240..280), [240, 250, 270]);
    }

    #[test]
    fn reply_that_expects_the_chunk_in_flight_causes_no_retransmission() {
        let mut chunks = ChunkWindow::new(Round(0));
        let next = |chunks: &mut ChunkWindow| chunks.next_to_send(Instant(0), TIMEOUT, 100);
        assert_eq!(next(&mut chunks), Some(0));
        chunks.on_reply(0, Round(1), Round(1));
        assert_eq!(next(&mut chunks), None, "nothing was lost");

        chunks.on_reply(40, Round(1), Round(1));
        assert_eq!(next(&mut chunks), Some(40));
        chunks.on_sent(40, 50);
        assert_eq!(next(&mut chunks), Some(50));
        chunks.on_reply(50, Round(1), Round(1));
        assert_eq!(next(&mut chunks), None, "the last chunk is already in flight");
    }
}
