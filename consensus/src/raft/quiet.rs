//! Measures for how long a leader has sent heartbeats without appending anything.
//!
//! The cluster clock is recorded only in entries. Without this, each election would set it back by
//! the time since the last one, and a lease in an idle cluster would end that much too late.

use crate::id::{EntryId, Term};
use crate::time::Instant;
use std::time::Duration;

/// The latest period of heartbeats without a new entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Quiet {
    /// The last entry of the log meanwhile.
    last: EntryId,
    /// The first and the latest heartbeat since that entry was appended.
    since: Instant,
    until: Instant,
}

impl Quiet {
    /// Notes that the leader of `term` is alive, while the log ends with entry `last`.
    pub(super) fn on_heartbeat(&mut self, now: Instant, term: Term, last: EntryId) {
        if last.term == term {
            let since = if last == self.last { self.since } else { now };
            *self = Self { last, since, until: now };
        }
    }

    /// A lower bound on the time for which the leader of entry `last` has outlived it.
    pub(super) fn time_after(self, last: EntryId) -> Duration {
        if last == self.last { self.until - self.since } else { Duration::ZERO }
    }
}
