//! What clients ask, gathered for a moment. Who is answered together asks again together, while others are under
//! way: such groups would never meet, and each would cost a round of messages of its own, and a sync.

use super::Replies;
use raft_core::request::{Consistency, Request};
use raft_core::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The longest that a request waits for others: a timer knows nothing shorter.
const GATHERING_MAX: Duration = Duration::from_millis(1);

/// More than these together gain nothing: while other nodes and the disks have so many, the leader can begin with the
/// next.
const REQUESTS_MAX: usize = 512;

/// Most requests that wait here for those before them. Who comes when there are more is for the replica to refuse.
const BACKLOG_MAX: usize = 4_096;

/// Requests of one client, each with its number for it, and where the answers go.
type Asked = (Vec<(u64, Request)>, Replies);

/// Requests wait until those before them are answered, and those who were answered have asked again. What a node
/// answers by itself waits only behind others.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    asked: VecDeque<Asked>,
    /// How many requests these are, and whether any takes a round of messages.
    count: usize,
    takes_a_round: bool,
    /// When the first of them came.
    since: Instant,
    /// How many went on and are not answered.
    under_way: usize,
    /// How many were answered and not followed by another.
    awaited: usize,
    answered_at: Instant,
}

impl Gathering {
    /// Takes requests in.
    pub(super) fn add(&mut self, now: Instant, asked: Asked) {
        if self.asked.is_empty() {
            self.since = now;
        }
        self.count += asked.0.len();
        self.takes_a_round |= asked.0.iter().any(|(_, request)| takes_a_round(request));
        self.awaited = match now <= self.answered_at + GATHERING_MAX {
            true => self.awaited.saturating_sub(asked.0.len()),
            // Whoever was answered has had enough.
            false => 0,
        };
        self.asked.push_back(asked);
    }

    /// When to look again.
    pub(super) fn due(&self) -> Instant {
        match self.asked.is_empty() {
            true => Instant::MAX,
            false if self.is_worth_waiting() => self.since + GATHERING_MAX,
            false => self.since,
        }
    }

    /// Whether more may come that would go together with these.
    fn is_worth_waiting(&self) -> bool {
        self.takes_a_round
            && (self.under_way > 0 || self.awaited > 0)
            && self.count + self.under_way < REQUESTS_MAX
    }

    /// All there is, or as much as goes together, if it has waited long enough; and what is more than may wait.
    pub(super) fn take(&mut self, now: Instant) -> Vec<Asked> {
        if now < self.due() {
            return Vec::new();
        }
        if self.is_worth_waiting() {
            // In vain: an answer may take long, and whoever has one may be content.
            (self.under_way, self.awaited) = (0, 0);
        }
        let (mut taken, mut count) = (Vec::new(), 0);
        while (count < REQUESTS_MAX || self.count - count > BACKLOG_MAX)
            && let Some(asked) = self.asked.pop_front()
        {
            count += asked.0.len();
            taken.push(asked);
        }
        self.count -= count;
        self.under_way += count;
        self.takes_a_round &= !self.asked.is_empty();
        taken
    }

    /// So many were answered.
    pub(super) fn answered(&mut self, now: Instant, count: usize) {
        self.under_way = self.under_way.saturating_sub(count);
        self.awaited += count;
        self.answered_at = now;
    }
}

fn takes_a_round(request: &Request) -> bool {
    match request {
        Request::Write { .. } | Request::Change { .. } | Request::Transfer { .. } => true,
        Request::Read { consistency, .. } => *consistency == Consistency::Linearizable,
        Request::Status => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::kv::command::{Condition, Write};
    use tokio::sync::mpsc;

    fn asked(count: u64) -> Asked {
        let write = Write::Delete { key: "k".into(), condition: Condition::default() };
        let request = Request::Write { session: None, write, count_copies: false };
        ((0..count).map(|id| (id, request.clone())).collect(), mpsc::channel(1).0)
    }

    /// What gathers while so many are under way.
    fn behind(count: u64) -> (Gathering, Instant) {
        let (mut gathering, now) = (Gathering::default(), Instant(1_000_000));
        gathering.add(now, asked(count));
        assert_eq!(took(&mut gathering, now), count as usize);
        (gathering, now)
    }

    fn took(gathering: &mut Gathering, now: Instant) -> usize {
        gathering.take(now).iter().map(|(requests, _)| requests.len()).sum()
    }

    #[test]
    fn who_asks_alone_never_waits() {
        let (mut gathering, mut now) = (Gathering::default(), Instant(1_000_000));
        for pause in [0, 100, 5_000] {
            now = now + Duration::from_micros(pause);
            gathering.add(now, asked(1));
            assert_eq!(took(&mut gathering, now), 1);
            gathering.answered(now, 1);
        }
    }

    #[test]
    fn two_groups_become_one() {
        let (mut gathering, now) = behind(30);
        gathering.add(now, asked(20));
        assert_eq!(took(&mut gathering, now), 0, "others are under way");
        gathering.answered(now, 30);
        assert_eq!(took(&mut gathering, now), 0, "those who were answered will ask again");
        gathering.add(now, asked(29));
        assert_eq!(took(&mut gathering, now), 0);
        gathering.add(now, asked(1));
        assert_eq!(took(&mut gathering, now), 50);
    }

    #[test]
    fn nobody_waits_for_long_nor_twice_for_the_same() {
        let (mut gathering, now) = behind(1);
        assert_eq!(gathering.due(), Instant::MAX);
        gathering.add(now, asked(1));
        assert_eq!((took(&mut gathering, now), gathering.due()), (0, now + GATHERING_MAX));
        let later = now + GATHERING_MAX;
        assert_eq!(took(&mut gathering, later), 1);
        gathering.answered(later, 1);
        gathering.add(later, asked(1));
        assert_eq!(took(&mut gathering, later), 1, "the first has no answer yet");
    }

    #[test]
    fn what_needs_nobody_waits_only_behind_others() {
        let (mut gathering, now) = behind(1);
        let status = || (vec![(0, Request::Status)], mpsc::channel(1).0);
        gathering.add(now, status());
        assert_eq!(took(&mut gathering, now), 1);
        gathering.add(now, asked(1));
        gathering.add(now, status());
        assert_eq!(took(&mut gathering, now), 0);
    }

    #[test]
    fn many_do_not_wait_and_go_in_parts() {
        let (mut gathering, now) = behind(500);
        for _ in 0..40 {
            gathering.add(now, asked(16));
        }
        assert!(gathering.due() <= now);
        assert_eq!((took(&mut gathering, now), took(&mut gathering, now)), (512, 128));
        assert_eq!(gathering.due(), Instant::MAX);
    }

    #[test]
    fn no_more_wait_here_than_may() {
        let (mut gathering, now) = behind(500);
        for _ in 0..100 {
            gathering.add(now, asked(100));
        }
        assert_eq!(took(&mut gathering, now), 6_000);
        assert!(gathering.count <= BACKLOG_MAX);
    }
}
