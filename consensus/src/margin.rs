//! The verdict "this node is the slow one".
//!
//! A node that waits cannot tell whether it is slow or whether everyone is. Giving up the
//! leadership helps only in the first case, and otherwise adds an election to the wait. So each
//! part that measures a wait compares it with what another voter has taken for the same work. The
//! node is slow only if the difference exceeds what equal machines show.

use std::time::Duration;

/// How many times as fast as this node another voter must be, at one kind of work.
#[derive(Clone, Copy, Debug)]
pub struct Margin(pub u32);

impl Margin {
    /// Writing the log. Equal disks differ by a small factor, because one write can need several
    /// fsyncs.
    pub const LOG: Self = Self(8);

    /// Sending entries. Among equals a follower can be twice as fast, because it has one recipient
    /// fewer than the leader, and a link that has been idle may allow a burst.
    pub const NETWORK: Self = Self(8);

    /// Reading files, applying entries and writing checkpoints.
    pub const STORAGE: Self = Self(4);

    /// Whether a node that has taken `own` is slow beside a voter that has taken `theirs`. It need
    /// not wait for more than the margin's multiple of `timeout` beyond that, because a voter that
    /// was away for a minute must not have to wait for several more.
    pub fn is_exceeded(self, own: Duration, theirs: Duration, timeout: Duration) -> bool {
        let most = theirs.saturating_add(timeout.saturating_mul(self.0));
        own >= theirs.saturating_mul(self.0).min(most)
    }

    /// How much a voter must do in the time in which this node has done `own`, to show that this
    /// node is slow.
    pub fn work_to_exceed(self, own: u64) -> u64 {
        own * u64::from(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_slow_from_the_margin_on_or_after_a_few_timeouts() {
        let is_slow = |own, theirs, timeout| {
            let [own, theirs, timeout] = [own, theirs, timeout].map(Duration::from_secs);
            Margin(4).is_exceeded(own, theirs, timeout)
        };
        assert_eq!([39, 40].map(|own| is_slow(own, 10, u64::MAX)), [false, true]);
        assert_eq!([63, 64].map(|own| is_slow(own, 60, 1)), [false, true]);
    }
}
