//! Which chunks of a snapshot are under way to a follower (§7).
//!
//! A follower takes chunks only in a row, so all that is behind a lost one is sent in vain. A transfer therefore begins with
//! one at a time, and has more under way the more has arrived without trouble. With one for each round trip, clients could
//! write faster than a follower far away is filled.

use crate::id::Round;
use crate::time::Instant;
use std::time::Duration;

/// For so many bytes that have arrived without trouble, one may be sent ahead.
const ARRIVED_FOR_ONE_AHEAD: u64 = 4;

/// How often the wait for a reply is doubled at most.
const DOUBLED_MAX: u32 = 3;

/// A transfer. All places are bytes from the snapshot's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunks {
    /// The follower has all before this place.
    pub arrived: u64,
    /// The leader's round when it heard so. Answers to older chunks carry no later one.
    since: Round,
    /// What had arrived when the leader last went back.
    calm_from: u64,
    /// Where the chunk begins that was due last.
    newest: u64,
    /// Where the next begins; `None` until the newest is made, and if that is the last.
    next: Option<u64>,
    /// When to go back if no reply has come; `None` if the wait is yet to begin.
    due: Option<Instant>,
    /// How often that wait is doubled: each wait adds one, and each reply takes two away.
    doubled: u32,
}

impl Chunks {
    /// Nothing is sent yet, in this round.
    pub(super) fn new(since: Round) -> Self {
        Self { arrived: 0, since, calm_from: 0, newest: 0, next: Some(0), due: None, doubled: 0 }
    }

    /// The place of the chunk that is due, if one is: at most `ahead_max` bytes ahead of what has arrived. One that may be lost
    /// is sent again after `patience`, and later if the way there is long. Copies would only make it longer.
    pub(super) fn due(&mut self, now: Instant, patience: Duration, ahead_max: u64) -> Option<u64> {
        if self.due.is_some_and(|due| now >= due) {
            self.go_back();
        }
        if self.due.is_none() {
            self.due = Some(now + patience * (1 << self.doubled));
            self.doubled = (self.doubled + 1).min(DOUBLED_MAX);
        }
        let ahead = ahead_max.min((self.arrived - self.calm_from) / ARRIVED_FOR_ONE_AHEAD);
        self.newest = self.next.take_if(|next| *next - self.arrived <= ahead)?;
        Some(self.newest)
    }

    /// The chunk at `offset` is on its way, and another follows it at `end`.
    pub(super) fn sent(&mut self, offset: u64, end: u64) {
        if offset == self.newest {
            self.next.get_or_insert(end);
        }
    }

    /// The follower wants to go on at `offset`, as it says in `round`; the leader's is `newest_round`.
    pub(super) fn answered(&mut self, offset: u64, round: Round, newest_round: Round) {
        // Who asks for less than is known to be there is believed if the answer is newer: it has lost what it had.
        let has_lost = offset < self.arrived && round > self.since;
        if offset > self.arrived || has_lost {
            (self.arrived, self.since, self.due) = (offset, newest_round, None);
            self.doubled = self.doubled.saturating_sub(2);
            if has_lost {
                self.go_back();
            } else if offset > self.newest {
                self.next = Some(offset);
            }
        } else if offset == self.arrived && self.newest > offset {
            // A chunk has come out of turn. Only one is under way afterwards, so a doubled answer starts no second row.
            self.go_back();
        }
    }

    /// What is under way is lost: go on behind what has arrived, with one chunk.
    pub(super) fn go_back(&mut self) {
        (self.calm_from, self.newest) = (self.arrived, self.arrived);
        (self.next, self.due) = (Some(self.arrived), None);
    }

    /// The same for a follower that was silent, which says nothing of how long the way to it is.
    pub(super) fn resume(&mut self) {
        self.doubled = 0;
        self.go_back();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_micros(10);

    /// The microseconds at which a chunk is sent that nobody answers.
    fn repeated(chunks: &mut Chunks, during: std::ops::Range<u64>) -> Vec<u64> {
        during.filter(|at| chunks.due(Instant(*at), PATIENCE, 0).is_some()).collect()
    }

    #[test]
    fn wait_for_an_answer_is_doubled_three_times_and_short_again_after_a_silence() {
        let mut chunks = Chunks::new(Round(0));
        assert_eq!(repeated(&mut chunks, 0..240), [0, 10, 30, 70, 150, 230]);
        chunks.resume();
        assert_eq!(repeated(&mut chunks, 240..280), [240, 250, 270]);
    }

    #[test]
    fn answer_that_asks_for_the_chunk_under_way_makes_no_copy_of_it() {
        let mut chunks = Chunks::new(Round(0));
        let due = |chunks: &mut Chunks| chunks.due(Instant(0), PATIENCE, 100);
        assert_eq!(due(&mut chunks), Some(0));
        chunks.answered(0, Round(1), Round(1));
        assert_eq!(due(&mut chunks), None, "nothing was lost");

        chunks.answered(40, Round(1), Round(1));
        assert_eq!(due(&mut chunks), Some(40));
        chunks.sent(40, 50);
        assert_eq!(due(&mut chunks), Some(50));
        chunks.answered(50, Round(1), Round(1));
        assert_eq!(due(&mut chunks), None, "the last was sent ahead");
    }
}
