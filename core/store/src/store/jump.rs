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

/// The cluster version that has introduced the jump.
const CLUSTER_VERSION: u32 = 4;

/// The start of 2026. Counting from there keeps revisions below 2^53, and so exact in JSON, for
/// 285 years.
const EPOCH: UnixTime = UnixTime(1_767_225_600_000_000);

/// The revision that stands for [`EPOCH`], and so the shortest jump of a clock that is behind.
const EPOCH_REVISION: u64 = 1_000_000_000_000;

/// The revision jump of a restored store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Jump {
    /// The [written revision](Store::written_revision) of the backup.
    pub(super) from: Revision,
    /// The new cluster's first revision, or `None` while the store awaits that.
    pub(super) to: Option<Revision>,
}

/// The revision to which a store at `revision` jumps at the time `now`.
///
/// No cluster makes a revision per microsecond, so the clock overtakes all revisions that follow an
/// earlier jump. If it is behind `revision`, it is wrong or an operator has raised the revision,
/// and the sum still grows from one restore to the next.
fn first_revision(revision: Revision, now: UnixTime) -> Revision {
    let clock = EPOCH_REVISION + now.0.saturating_sub(EPOCH.0).min(REVISION_MAX / 4);
    Revision(if clock > revision.0 { clock } else { revision.0 + clock })
}

impl Store {
    /// Makes a [restored](Store::restored) store jump with its first command. `from` is the
    /// [written revision](Store::written_revision) of the backup.
    pub(crate) fn await_first_revision(&mut self, from: Revision) {
        self.jump = Some(Jump { from, to: None });
        self.settings.cluster_version = self.settings.cluster_version.max(CLUSTER_VERSION);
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
            let revision = *to.insert(first_revision(self.mvcc.revision(), now));
            self.mvcc.skip_to(revision);
            self.give_up_undo(revision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_revision_follows_the_clock_and_exceeds_the_old_one_whatever_the_clock() {
        let at = |revision, now| first_revision(Revision(revision), UnixTime(now)).0;
        assert_eq!(at(7, EPOCH.0 + 5), EPOCH_REVISION + 5);
        assert_eq!(at(EPOCH_REVISION + 4, EPOCH.0 + 5), EPOCH_REVISION + 5);
        assert_eq!(at(EPOCH_REVISION + 5, EPOCH.0 + 5), 2 * EPOCH_REVISION + 10);
        assert_eq!(at(7, 0), EPOCH_REVISION);
        assert!((REVISION_MAX / 2 + 1..REVISION_MAX).contains(&at(REVISION_MAX / 2, u64::MAX)));
    }
}
