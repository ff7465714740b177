//! The revision jump, which keeps a restored cluster from repeating any revision.
//!
//! The backup does not tell how far its source has got since, nor how far an earlier restore of it
//! has. Only a clock can. But nodes are restored separately and must get the same state, so a
//! restore merely marks the store, and the first command in the new log brings the leader's time.

use crate::store::Store;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::UnixTime;
use serde::{Deserialize, Serialize};

/// The highest revision. etcd's API carries revisions as signed numbers.
pub(super) const REVISION_MAX: u64 = i64::MAX as u64;

/// The cluster version of a restored store. Release 0.5 cannot read it, and has another clock.
pub(super) const RESTORED_VERSION: u32 = 7;

/// The start of 2026, from which the clock counts one revision per microsecond.
const EPOCH: UnixTime = UnixTime(1_767_225_600_000_000);

/// The revision that stands for [`EPOCH`], and so the shortest jump of a clock that is behind.
pub(super) const EPOCH_REVISION: u64 = 1_000_000_000_000;

/// The start of 2028, from which the clock counts one revision in [`SLOW_MICROS`]. That keeps it
/// below 10^14, the largest number that Lua prints in full, until 2056. Up to here it agrees with
/// release 0.5, whose restores it must not fall behind.
const SLOW_FROM: UnixTime = UnixTime(1_830_297_600_000_000);
const SLOW_MICROS: u64 = 25;

/// The least distance above a backup's revision at which the clock is taken as it is.
const MARGIN_MIN: u64 = 40_000;

/// The revision jump of a restored store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Jump {
    /// The [written revision](Store::written_revision) of the backup.
    pub(super) from: Revision,
    /// The new cluster's first revision, or `None` while the store awaits that.
    pub(super) to: Option<Revision>,
}

/// The revision that stands for `time`. No cluster makes revisions as fast on average, so this
/// overtakes all that follow an earlier jump.
fn clock(time: UnixTime) -> u64 {
    microsecond_clock(time.min(SLOW_FROM)) + time.0.saturating_sub(SLOW_FROM.0) / SLOW_MICROS
}

fn microsecond_clock(time: UnixTime) -> u64 {
    EPOCH_REVISION + time.0.saturating_sub(EPOCH.0).min(REVISION_MAX / 4)
}

/// The revision to which a store at `revision` jumps at the time `now`. Its backup is from the time
/// `written_at`, and has this [`lead`](Store::lead_over_clock). It never falls as `now` grows.
fn first_revision(revision: Revision, written_at: UnixTime, lead: u64, now: UnixTime) -> Revision {
    let with_lead = |time| clock(time) + lead.min(REVISION_MAX / 2);
    let margin = (with_lead(written_at).saturating_sub(revision.0) / 2).max(MARGIN_MIN);
    let (wanted, enough) = (with_lead(now), revision.0 + margin);
    if wanted >= enough {
        return Revision(wanted);
    }
    // The clock is behind the backup's. The jump must still grow from one restore to the next, and
    // stay below that of a later one whose clock has caught up. A hyperbola does both.
    let step = u128::from(margin).pow(2) / u128::from(margin + (enough - wanted));
    Revision(revision.0 + (step as u64).max(1))
}

/// The same for a store that release 0.5 has restored. Its log may be applied by either release.
fn first_revision_of_0_5(revision: Revision, now: UnixTime) -> Revision {
    let clock = microsecond_clock(now);
    Revision(if clock > revision.0 { clock } else { revision.0 + clock })
}

impl Store {
    /// Makes a [restored](Store::restored) store jump with its first command. `from` is the
    /// [written revision](Store::written_revision) of the backup.
    pub(crate) fn await_first_revision(&mut self, from: Revision) {
        self.jump = Some(Jump { from, to: None });
    }

    /// By how much every jump from a backup of this store has to be ahead of the clock. That is 0,
    /// unless an operator or a restore by release 0.5 has raised the revision beyond it.
    pub(super) fn lead_over_clock(&self) -> u64 {
        let (revision, time) = (self.revision().0, self.stamps.proposed_at);
        // A snapshot in etcd's format has no time.
        if time == UnixTime(0) {
            return 0;
        }
        // Release 0.5 may have restored this very backup, and then added its clock to the revision.
        let is_for_0_5 = self.settings.cluster_version < RESTORED_VERSION;
        if is_for_0_5 && revision > microsecond_clock(time) + MARGIN_MIN {
            return revision;
        }
        revision.saturating_sub(clock(time))
    }

    /// Whether the store is still at a revision that another cluster may have used. No client must
    /// see it.
    pub fn awaits_first_revision(&self) -> bool {
        self.jump.is_some_and(|jump| jump.to.is_none())
    }

    /// The current revision, or that of the backup if no key has changed since a restore.
    pub fn written_revision(&self) -> Revision {
        let unwritten = self.jump.filter(|jump| jump.to.is_none_or(|to| to == self.revision()));
        unwritten.map_or(self.revision(), |jump| jump.from)
    }

    /// The revision to which the store has jumped, or 0. It has no history before that, and no
    /// journal from before can be continued.
    pub(super) fn jumped_to(&self) -> Revision {
        self.jump.and_then(|jump| jump.to).unwrap_or_default()
    }

    /// Jumps, if the store awaits that. `now` is the time in the command that is being applied.
    pub(super) fn jump_if_awaited(&mut self, now: UnixTime) {
        if let Some(Jump { to: to @ None, .. }) = &mut self.jump {
            let old = self.mvcc.revision();
            let revision = *to.insert(match &self.descent {
                Some(descent) => first_revision(old, self.stamps.proposed_at, descent.lead, now),
                None => first_revision_of_0_5(old, now),
            });
            self.mvcc.skip_to(revision);
            self.give_up_undo(revision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::Bump;
    use raft_kv_protocol::id::Incarnation;

    const SECOND: u64 = 1_000_000;
    const YEAR: u64 = 31_557_600 * SECOND;

    /// A time in January 2027.
    const NOW: u64 = 1_800_000_000 * SECOND;

    /// A store at `revision`, whose last command is of this `time`.
    fn backup(revision: u64, time: u64, cluster_version: u32) -> Store {
        let mut store = Store::default().restored(revision - 1, Incarnation::UNKNOWN).unwrap();
        store.stamps.proposed_at = UnixTime(time);
        store.settings.cluster_version = cluster_version;
        store
    }

    fn restore(backup: &Store, now: u64) -> u64 {
        let mut store = backup.clone().restored_with(Bump::default(), Incarnation(1)).unwrap();
        store.jump_if_awaited(UnixTime(now));
        store.revision().0
    }

    fn restore_by_0_5(backup: &Store, now: u64) -> u64 {
        let mut store = backup.clone().restored(1, Incarnation(1)).unwrap();
        store.await_first_revision(backup.revision());
        store.jump_if_awaited(UnixTime(now));
        store.revision().0
    }

    #[test]
    fn restore_of_every_restored_cluster_stays_below_15_digits_for_25_years() {
        let mut store = backup(7, NOW, 6);
        for month in 1..=25 * 12 {
            let now = NOW + month * (YEAR / 12);
            let revision = restore(&store, now);
            assert_eq!(revision, clock(UnixTime(now)));
            assert!(revision > store.revision().0 && revision < 100_000_000_000_000, "{month}");
            store = backup(revision + 1_000_000, now + 100 * SECOND, 7);
        }
    }

    #[test]
    fn later_restore_of_a_backup_starts_higher_while_the_clock_passes_its_revision() {
        for start in [NOW, NOW + 9 * YEAR] {
            let ahead = clock(UnixTime(start + 15 * SECOND));
            // An operator has raised the revision, or the source's clock was ahead.
            for written_at in [start, start + 20 * SECOND] {
                let store = backup(ahead, written_at, 7);
                let firsts = Vec::from_iter((0..60).map(|at| restore(&store, start + at * SECOND)));
                assert!(firsts[0] > ahead, "{firsts:?}");
                assert!(firsts.is_sorted_by(|a, b| a + 100 < *b), "{firsts:?}");
            }
        }
    }

    #[test]
    fn restore_starts_above_an_earlier_one_by_release_0_5() {
        for revision in [7, clock(UnixTime(NOW - SECOND)), clock(UnixTime(NOW + 15 * SECOND))] {
            let store = backup(revision, NOW, 6);
            let first = restore_by_0_5(&store, NOW + SECOND);
            for later in [NOW + 2 * SECOND, NOW + 60 * SECOND, NOW + 9 * YEAR] {
                assert!(restore(&store, later) > first + 1_000, "{revision} at {later}");
                assert!(restore(&backup(first + 5, NOW + SECOND, 6), later) > first + 1_000);
            }
        }
    }

    #[test]
    fn store_that_release_0_5_has_restored_jumps_as_it_would_there() {
        let late = EPOCH.0 + 9 * YEAR;
        assert_eq!(restore_by_0_5(&backup(7, NOW, 6), late), EPOCH_REVISION + 9 * YEAR);
        let ahead = backup(EPOCH_REVISION + 4, EPOCH.0, 6);
        assert_eq!(restore_by_0_5(&ahead, EPOCH.0 + 5), 2 * EPOCH_REVISION + 10);
    }

    #[test]
    fn first_revision_exceeds_the_old_one_whatever_the_clocks() {
        for revision in [7, clock(UnixTime(NOW)), REVISION_MAX / 2 - 1] {
            for written_at in [0, 1, NOW, u64::MAX] {
                for now in [0, NOW, u64::MAX] {
                    let first = restore(&backup(revision, written_at, 6), now);
                    assert!((revision + 1..REVISION_MAX).contains(&first));
                }
            }
        }
    }
}
