//! Counts how much of a value file is still needed, without visiting its values.
//!
//! A value *dies* at the revision that replaces or deletes its last version. It is still needed
//! after that, by the history in memory and then by the undo history, until the *horizon* reaches
//! that revision. Each checkpoint counts the deaths since the previous one, so a file's counts say
//! at which horizon it will have shrunk to a half, to a quarter, and so on.

use raft_kv_protocol::id::Revision;
use serde::{Deserialize, Serialize};

/// How many halvings of a file are recorded.
const HALVINGS: usize = 4;

/// A file never seems to have shrunk below this fraction while a death is beyond the horizon.
pub(super) const LEAST_DIVISOR: u64 = 1 << HALVINGS;

/// The counts of one file. All sizes are lengths of values before compression, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Usage {
    /// All its values.
    pub(super) total_bytes: u64,
    /// The values that have not died.
    pub(super) current_bytes: u64,
    /// No value has died before this revision. `None` if none has died at all.
    first_death: Option<Revision>,
    /// No value has died after this revision.
    pub(super) last_death: Revision,
    /// When `current_bytes` fell below a half of `total_bytes`, below a quarter, and so on.
    halved_at: [Option<Revision>; HALVINGS],
}

impl Usage {
    pub(super) fn new(total_bytes: u64) -> Self {
        Self {
            total_bytes,
            current_bytes: total_bytes,
            first_death: None,
            last_death: Revision(0),
            halved_at: [None; HALVINGS],
        }
    }

    /// Counts values of `bytes` that have died at `revision`. Deaths should be counted in order.
    pub(super) fn on_death(&mut self, bytes: u64, revision: Revision) {
        self.current_bytes = self.current_bytes.saturating_sub(bytes);
        self.first_death = Some(self.first_death.map_or(revision, |first| first.min(revision)));
        self.last_death = self.last_death.max(revision);
        for (count, halved_at) in (1..).zip(&mut self.halved_at) {
            if halved_at.is_none()
                && self.current_bytes.saturating_mul(1 << count) < self.total_bytes
            {
                *halved_at = Some(self.last_death);
            }
        }
    }

    /// Starts to count anew with values of `needed_bytes`. The others have died already: those that
    /// were not counted so far at `revision` or later, and all of them before the horizon.
    pub(super) fn reset(&mut self, needed_bytes: u64, revision: Revision) {
        *self = Self { first_death: self.first_death, ..Self::new(self.total_bytes) };
        if needed_bytes < self.total_bytes {
            self.on_death(self.total_bytes - needed_bytes, revision);
        }
    }

    /// Makes the file count as one with a death before every purge, so that it is rewritten.
    pub(super) fn condemn(&mut self) {
        self.first_death = Some(Revision(0));
    }

    pub(super) fn is_condemned(&self) -> bool {
        self.has_death_until(Revision(0))
    }

    /// Whether any value is needed once the horizon has reached `horizon`.
    pub(super) fn is_needed_at(&self, horizon: Revision) -> bool {
        self.current_bytes > 0 || self.last_death > horizon
    }

    /// Whether any value may have died at `revision` or before.
    pub(super) fn has_death_until(&self, revision: Revision) -> bool {
        self.first_death.is_some_and(|first| first <= revision)
    }

    /// An upper bound on the values that are needed at `horizon`. It is exact once the horizon has
    /// passed all deaths.
    pub(super) fn needed_bytes(&self, horizon: Revision) -> u64 {
        if self.last_death <= horizon {
            return self.current_bytes;
        }
        let passed = self.halved_at.iter().flatten().filter(|revision| **revision <= horizon);
        match passed.count() {
            0 => self.total_bytes,
            halvings => self.total_bytes.saturating_sub(1) >> halvings,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_bytes_are_never_underestimated_and_become_exact() {
        // A file of 100 values of 10 bytes, of which one dies at each revision up to 97.
        let mut usage = Usage::new(1_000);
        (1..=97).for_each(|revision| usage.on_death(10, Revision(revision)));
        for horizon in 0..=97 {
            assert!(usage.needed_bytes(Revision(horizon)) >= 1_000 - 10 * horizon, "at {horizon}");
        }
        let estimates = [50, 51, 76, 96, 97].map(|horizon| usage.needed_bytes(Revision(horizon)));
        assert_eq!(estimates, [1_000, 499, 249, 62, 30]);
    }

    /// A purge must still find the file that has a value from before it.
    #[test]
    fn new_count_remembers_the_first_death() {
        let mut usage = Usage::new(1_000);
        usage.on_death(10, Revision(5));
        usage.reset(500, Revision(9));
        assert!(usage.has_death_until(Revision(5)) && !usage.has_death_until(Revision(4)));
    }
}
