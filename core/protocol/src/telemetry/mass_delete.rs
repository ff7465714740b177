//! Notices when a store loses many of its keys at once.

use crate::id::Revision;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// A fall in the number of keys has ended after this long without a new low.
const QUIET: Duration = Duration::from_secs(1);

/// A fall counts if it takes a tenth of the keys, but no fewer and no more than these are needed.
const KEYS_MIN: u64 = 100;
const KEYS_MAX: u64 = 1_000;

/// A steep fall in the number of keys. It is displayed as a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MassDelete {
    /// A revision shortly before it.
    pub since: Revision,
    /// The number of keys then.
    pub before: u64,
    /// By how many that has fallen.
    pub lost: u64,
}

/// Finds mass deletes in samples of the number of keys, so that a write costs nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct MassDeletes {
    /// The current fall, which may be empty, and the time of its lowest point.
    fall: Option<(MassDelete, Instant)>,
}

impl MassDeletes {
    /// Adds a sample. Returns the mass delete that has just ended, if any.
    pub fn sample(&mut self, now: Instant, revision: Revision, keys: u64) -> Option<MassDelete> {
        if let Some((fall, lowest_at)) = &mut self.fall {
            if keys < fall.before - fall.lost {
                (fall.lost, *lowest_at) = (fall.before - keys, now);
            }
            if keys < fall.before && now - *lowest_at < QUIET {
                return None;
            }
        }
        let level = MassDelete { since: revision, before: keys, lost: 0 };
        let (fall, _) = self.fall.replace((level, now))?;
        (fall.lost >= (fall.before / 10).clamp(KEYS_MIN, KEYS_MAX)).then_some(fall)
    }
}

impl MassDelete {
    /// The command that shows who has deleted what. It does not start at `since`, because
    /// Kubernetes marks a namespace some time before it deletes the objects.
    pub const COMMAND: &str = "raft-cli history --deletes --no-archive";
}

impl fmt::Display for MassDelete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { since, before, lost } = self;
        write!(f, "{lost} of {before} keys were deleted after revision {since}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fall_over_several_samples_is_one_mass_delete_and_churn_is_none() {
        let keys = [300, 290, 301, 250, 251, 100, 1, 1, 1, 1, 2, 90, 0, 0, 0, 0];
        let mut deletes = MassDeletes::default();
        let sample = |(at, keys)| deletes.sample(Instant(at * 400_000), Revision(at), keys);
        let found = Vec::from_iter((0..).zip(keys).filter_map(sample));
        assert_eq!(found, [MassDelete { since: Revision(2), before: 301, lost: 300 }]);
    }
}
