//! What a restored store knows about the clusters that its data came from.
//!
//! The revisions of two clusters cannot be compared: both go on from the backup, and a jump puts
//! one of them far ahead without any write. So a restore records where it has left its source.

use crate::store::Store;
use crate::store::jump::EPOCH_REVISION;
use raft_kv_protocol::id::{Incarnation, Revision};
use serde::{Deserialize, Serialize};

/// A store forgets the oldest of its ancestors beyond this many.
const ANCESTORS_MAX: usize = 16;

/// What a restore has recorded in a store. Release 0.5 recorded nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Descent {
    /// The writes that the backup had.
    inherited: Ancestry,
    /// Whether the cluster is a copy, and does not replace its source.
    is_copy: bool,
    /// By how many revisions the [jump](super::jump) is ahead of the clock.
    pub(super) lead: u64,
}

/// The writes that a state includes: each cluster that has made some, with the revision of the last
/// one. The oldest comes first, and there is at least one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ancestry(Vec<(Incarnation, Revision)>);

impl Ancestry {
    /// The last write that both include, if they have a known cluster in common.
    pub fn shared_with(&self, other: &Self) -> Option<Revision> {
        let known = self.0.iter().rev().filter(|(cluster, _)| *cluster != Incarnation::UNKNOWN);
        let mut shared = known.filter_map(|(cluster, own)| {
            let (_, theirs) = other.0.iter().find(|(other, _)| other == cluster)?;
            Some(*own.min(theirs))
        });
        shared.next()
    }

    /// Whether these writes are known to include all of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        let &(cluster, last) = other.0.last().expect("an ancestry is never empty");
        let has_jumped = |revision: Revision| revision.0 >= EPOCH_REVISION;
        let has_last = |&(own, reached): &(Incarnation, Revision)| {
            // The data of etcd names no cluster, so only a jump shows that it is another one.
            let is_unknown = [own, cluster].contains(&Incarnation::UNKNOWN);
            let is_same = match is_unknown {
                true => has_jumped(reached) == has_jumped(last),
                false => own == cluster,
            };
            is_same && reached >= last
        };
        // The first write makes revision 2.
        last <= Revision(1) || self.0.iter().any(has_last)
    }
}

impl Descent {
    /// The descent of a store that is restored from `backup`, a state of the cluster `source`.
    pub(super) fn from(backup: &Store, source: Incarnation) -> Self {
        let mut inherited = backup.ancestry(source);
        inherited.0.drain(..inherited.0.len().saturating_sub(ANCESTORS_MAX));
        Self { inherited, is_copy: false, lead: backup.lead_over_clock() }
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=ANCESTORS_MAX).contains(&self.inherited.0.len())
    }
}

impl Store {
    /// The writes that the store includes, if it is a state of the cluster `own`.
    pub fn ancestry(&self, own: Incarnation) -> Ancestry {
        let mut clusters = match (&self.descent, self.jump) {
            (Some(descent), _) => descent.inherited.0.clone(),
            (None, Some(jump)) => vec![(Incarnation::UNKNOWN, jump.from)],
            (None, None) => Vec::new(),
        };
        let written = self.written_revision();
        if clusters.last().is_none_or(|(_, inherited)| *inherited != written) {
            clusters.push((own, written));
        }
        Ancestry(clusters)
    }

    /// Whether the cluster is known to have been restored as a copy of its source.
    pub fn is_copy(&self) -> bool {
        self.descent.as_ref().is_some_and(|descent| descent.is_copy)
    }

    /// Records that a store which has [just been restored](Store::restored_with) is a copy.
    pub fn mark_as_copy(&mut self) {
        if let Some(descent) = &mut self.descent {
            descent.is_copy = true;
        }
    }
}
