//! Prepares a store for a new cluster: from a backup, or from the keys of another database.

use crate::id::{LeaseId, Revision};
use crate::store::Store;
use crate::store::key::Key;
use crate::store::lease::{TTL_MAX, TTL_MIN};
use crate::store::mvcc::{Mvcc, Position, Version};
use crate::store::range::Item;
use crate::time::ClusterTime;
use std::sync::Arc;

/// The highest revision. etcd's API carries revisions as signed numbers.
const REVISION_MAX: u64 = i64::MAX as u64;

impl Store {
    /// The timestamp of the last applied command. A cluster that starts from this store must
    /// resume its clock there, or leases would not expire until it has caught up.
    pub fn last_command_time(&self) -> ClusterTime {
        self.leases.clock.last_command
    }

    /// The store with which a restored cluster starts.
    ///
    /// Every lease gets its whole time to live again, so that its holder can find the new cluster.
    /// Unless `bump` is 0, the revision grows by `bump` and the history before it is compacted,
    /// which makes watchers list again. Keys keep their revisions and versions, and sessions still
    /// deduplicate the writes that the store includes.
    ///
    /// Returns `None` if the revision would come within a factor of two of its maximum.
    pub fn restored(mut self, bump: u64) -> Option<Self> {
        let revision = self.revision().0.checked_add(bump).filter(|it| *it <= REVISION_MAX / 2)?;
        if bump > 0 {
            self.mvcc.skip_to(Revision(revision));
        }
        self.leases.renew_all();
        Some(self)
    }
}

/// Builds a store from the keys and leases that another database had at one revision. The store
/// is compacted at that revision.
#[derive(Debug)]
pub struct Import {
    store: Store,
    /// The position of the next key that was written at the store's revision.
    next: Position,
}

impl Import {
    /// Starts with no keys. Returns `None` if no store can be at `revision`.
    pub fn new(revision: Revision) -> Option<Self> {
        (1..=REVISION_MAX).contains(&revision.0).then(|| Self {
            store: Store { mvcc: Mvcc::restore(revision, revision), ..Store::default() },
            next: Position::start_of(revision),
        })
    }

    /// Adds a key. Its lease gets the shortest time to live, unless [`Import::add_lease`] gives it
    /// another. Returns `false` if the key is empty, repeated or has impossible revisions; the
    /// import must then be discarded.
    #[must_use]
    pub fn add_key(&mut self, item: Item) -> bool {
        let Item { key, value, create_revision, mod_revision, version, lease } = item;
        let is_valid = !key.is_empty()
            && value.is_some()
            && version > 0
            && (1..=mod_revision.0).contains(&create_revision.0);
        let (key, lease) = (Key::new(&key), lease.unwrap_or(LeaseId::NONE));
        if self.store.leases.get(lease).is_none() {
            self.add_lease(lease, TTL_MIN);
        }
        self.store.leases.move_key(&key, LeaseId::NONE, lease);
        let value = value.map(Into::into);
        let at =
            |position| Arc::new(Version { key, value, position, create_revision, version, lease });
        let is_added = if mod_revision == self.next.revision {
            let position = self.next;
            self.next = position.next();
            self.store.mvcc.restore_change(at(position), ClusterTime::default()).is_ok()
        } else {
            self.store.mvcc.restore_base(at(Position::start_of(mod_revision)))
        };
        is_valid && is_added
    }

    /// Adds a lease, or changes its time to live, which is in seconds.
    pub fn add_lease(&mut self, id: LeaseId, ttl: u64) {
        if id != LeaseId::NONE {
            self.store.leases.start(id, ttl.clamp(TTL_MIN, TTL_MAX));
        }
    }

    /// The leases so far, including those that only a key has named.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.store.leases.by_id().iter().map(|(id, _)| *id)
    }

    /// Returns the store.
    pub fn finish(self) -> Store {
        self.store
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Index;
    use crate::store::auth::Caller;
    use crate::store::command::{Command, Condition, Write};

    const LEASE: LeaseId = LeaseId(7);

    fn item(key: &str, create_revision: u64, mod_revision: u64, lease: Option<LeaseId>) -> Item {
        let (create_revision, mod_revision) = (Revision(create_revision), Revision(mod_revision));
        let (key, value) = (key.into(), Some("value".into()));
        Item { key, value, create_revision, mod_revision, version: 3, lease }
    }

    fn items() -> [Item; 3] {
        [item("a", 2, 9, None), item("b", 3, 5, Some(LEASE)), item("c", 9, 9, Some(LeaseId(8)))]
    }

    fn imported() -> Store {
        let mut import = Import::new(Revision(9)).unwrap();
        assert!(items().into_iter().all(|item| import.add_key(item)));
        import.add_lease(LEASE, 5);
        import.finish()
    }

    fn apply(store: &mut Store, second: u64, write: Write) {
        let command = Command { session: None, write, caller: Caller::Anonymous };
        store.apply(Index(second), ClusterTime(second * 1_000_000), &command).1.unwrap();
    }

    #[test]
    fn import_keeps_revisions_versions_and_leases() {
        let mut store = imported();
        assert!(store.items().eq(items()));
        assert_eq!((store.revision(), store.compact_revision()), (Revision(9), Revision(9)));
        for (second, keys) in (1..).zip([3, 2, 2, 2, 1]) {
            apply(&mut store, second, Write::Tick);
            assert_eq!(store.len(), keys, "after {second} s");
        }
    }

    #[test]
    fn import_rejects_impossible_keys() {
        for bad in [
            item("", 1, 1, None),
            item("old", 2, 2, None),
            item("old", 9, 9, None),
            item("future", 2, 10, None),
            item("reversed", 5, 4, None),
        ] {
            let mut import = Import::new(Revision(9)).unwrap();
            assert!(import.add_key(item("old", 2, 2, None)));
            assert!(!import.add_key(bad.clone()), "{bad:?}");
        }
    }

    #[test]
    fn restore_bumps_the_revision_and_restarts_leases() {
        let mut store = imported();
        (1..=4).for_each(|second| apply(&mut store, second, Write::Tick));
        let mut restored = store.clone().restored(1_000).unwrap();
        assert!(restored.items().eq(store.items()));
        let revision = Revision(store.revision().0 + 1_000);
        assert_eq!((restored.revision(), restored.compact_revision()), (revision, revision));
        (5..=8).for_each(|second| apply(&mut restored, second, Write::Tick));
        assert!(restored.get(b"b").is_some());
        let condition = Condition::Revision(Revision(9));
        apply(&mut restored, 9, Write::set("a".into(), "new".into(), condition));
        assert_eq!(restored.get(b"a").unwrap().mod_revision, revision.next());
        apply(&mut restored, 10, Write::Tick);
        assert_eq!(restored.get(b"b"), None);

        assert_eq!(store.clone().restored(0).unwrap().compact_revision(), Revision(9));
        assert_eq!(store.restored(u64::MAX), None);
    }
}
