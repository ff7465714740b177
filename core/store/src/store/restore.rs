//! Prepares a store for a new cluster: from a backup, or from the history of another database.
//! Also lists the content of a store for another database.

use crate::files::Directory;
use crate::store::auth::Auth;
use crate::store::descent::Descent;
use crate::store::erasure::Erasures;
use crate::store::journal::Journal;
use crate::store::jump::{RESTORED_VERSION, REVISION_MAX};
use crate::store::version::{Position, Version, VersionData};
use crate::store::{Purge, Store};
use crate::values::{CorruptFile, ValueReader, WriteError};
use raft_kv_protocol::announcement::LastWrite;
use raft_kv_protocol::api::{AuthChange, Backups, Bump, Item, Lineage, Stamp, TTL_MAX, TTL_MIN};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Incarnation, LeaseId, Revision};
use raft_kv_protocol::raft::Configuration;
use raft_kv_protocol::time::ClusterTime;

impl Store {
    /// The timestamp of the last applied command. A cluster that starts from this store must
    /// resume its clock there, or leases would not expire until it has caught up.
    pub fn last_command_time(&self) -> ClusterTime {
        self.leases.clock.last_command
    }

    /// The lineage of the cluster with this configuration and store.
    pub fn lineage(&self, configuration: &Configuration) -> Lineage {
        let cluster = configuration.cluster_incarnation;
        Lineage { cluster, first_cluster: self.ancestor().unwrap_or(cluster) }
    }

    /// The latest write. The revision jump of a restore does not count as one.
    pub fn last_write(&self) -> LastWrite {
        let revision = self.written_revision();
        LastWrite { revision, time: self.time_of(revision) }
    }

    /// The store with which a restored cluster starts.
    ///
    /// Every lease gets its whole time to live again, so that its holder can find the new cluster.
    /// Unless `bump` is 0, the revision grows by `bump` and the history before it is compacted,
    /// which makes watchers list again. Keys keep their revisions and versions, and sessions still
    /// deduplicate the writes that the store includes. The old cluster's alarms end,
    /// and its backups do not count. `parent` is its cluster incarnation, if that is known.
    ///
    /// Returns `None` if the revision would come within a factor of two of its maximum.
    pub fn restored(mut self, bump: u64, parent: Incarnation) -> Option<Self> {
        let revision =
            self.revision().0.checked_add(bump).filter(|bumped| *bumped <= REVISION_MAX / 2)?;
        if bump > 0 {
            self.skip_to(Revision(revision));
            // The new history need not inherit the mistake of a clock that was far ahead.
            self.stamps.current.time = self.stamps.proposed_at;
        }
        self.leases.renew_all();
        self.auth.discard_token_key();
        self.alarms.clear();
        (self.jump, self.descent) = (None, None);
        (self.backups, self.last_purge) = (Backups::default(), Purge::default());
        self.ancestor = self.ancestor.or((parent != Incarnation::UNKNOWN).then_some(parent));
        Some(self)
    }

    /// Does as [`Store::restored`], with either kind of `bump`, and records the store's
    /// [ancestry](Store::ancestry). A jump raises the cluster version for that.
    pub fn restored_with(self, bump: Bump, parent: Incarnation) -> Option<Self> {
        let descent = Descent::from(&self, parent);
        let mut store = match bump {
            // Without a jump, the release that has made the backup can still run the cluster.
            Bump::By(revisions) if self.settings.cluster_version < RESTORED_VERSION => {
                return self.restored(revisions, parent);
            }
            Bump::By(revisions) => self.restored(revisions, parent)?,
            Bump::ToClock(after) => {
                let from = self.written_revision();
                let revisions = after.0.saturating_sub(self.revision().0).saturating_add(1);
                let mut store = self.restored(revisions, parent)?;
                store.await_first_revision(from);
                store
            }
        };
        store.descent = Some(descent);
        store.settings.cluster_version = store.settings.cluster_version.max(RESTORED_VERSION);
        Some(store)
    }

    /// Writes the files of a first checkpoint to the empty `directory`, within `limits`. The result
    /// uses only those, and a local snapshot of it lists them. Blocks.
    ///
    /// The values are copied in the order in which they were stored, so that each old file is read
    /// once, whatever the order of the keys. Nothing that has been compacted is copied.
    ///
    /// # Errors
    ///
    /// A file cannot be written, or a value cannot be read.
    pub fn write_first_files(
        mut self,
        limits: ValueLimits,
        directory: &mut dyn Directory,
    ) -> Result<Self, WriteError> {
        (self.journal, self.erasures) = (Journal::default(), Erasures::default());
        // This makes the compacted changes garbage. To free them would take time, and gain nothing.
        self.collect_garbage(Revision(u64::MAX), 0);
        let values = std::mem::take(&mut self.values);
        self.values = values.copy_to(self.mvcc.references(), limits, directory)?;
        self.write_files(directory, u64::MAX)?;
        Ok(self)
    }

    /// Turns authentication off without a command, and keeps the users and roles.
    pub fn disable_auth(&mut self) {
        self.auth.apply(&AuthChange::Disable).expect("it needs no space and no user");
    }

    /// Gives up what cannot be read, for the rescue of a corrupt directory. Blocks. If any value is
    /// lost, this deletes the keys whose current value is, and compacts the whole history. Returns
    /// those keys, or `None` if nothing is lost.
    pub fn delete_unreadable_keys(&mut self) -> Option<Vec<Bytes>> {
        self.verify_values().err()?;
        let mut reader = ValueReader::default();
        let is_lost = |newest: &Version<'_>| self.item_of(*newest, &mut reader).is_err();
        let lost = self.mvcc.all_newest().filter(is_lost);
        let keys: Vec<Bytes> = lost.map(|newest| newest.key.to_bytes()).collect();
        for key in &keys {
            self.write_key(key, None, LeaseId::NONE);
        }
        self.mvcc.commit();
        // The changes of the compacted revision would stay, and may have a lost value too.
        self.skip_to(self.revision().next());
        Some(keys)
    }

    /// Advances to the later `revision` without any change, and compacts there. No journal can
    /// record that, so the next checkpoint starts a new one.
    fn skip_to(&mut self, revision: Revision) {
        self.mvcc.skip_to(revision);
        self.journal = Journal::default();
    }

    /// Replaces the key that signs tokens with a placeholder, for a backup.
    pub fn withhold_token_key(&mut self) {
        self.auth.withhold_token_key();
    }

    /// Every version and delete that a read or a watch can see from the
    /// [intact revision](Store::intact_revision) on, in the order of writing.
    ///
    /// Sorts the versions from before the compacted revision, which takes 32 bytes for each. A
    /// version whose value is in a corrupt file gives an error.
    pub fn versions(&self) -> impl Iterator<Item = Result<Item, CorruptFile>> {
        let compacted = self.intact_revision();
        let history = self.mvcc.history();
        let base = || {
            let later = history.iter_from(Position::after(compacted));
            self.mvcc
                .all_newest()
                .chain(later.filter_map(|change| change.previous))
                .filter(|version| version.is_live() && version.position.revision < compacted)
        };
        // The copy of the revision saves most comparisons a cache miss.
        let mut sorted: Vec<(Revision, Version<'_>)> = Vec::with_capacity(base().count());
        sorted.extend(base().map(|version| (version.position.revision, version)));
        sorted.sort_unstable_by_key(|&(revision, version)| {
            (revision, &version.data.position.sub, version.key.as_bytes())
        });
        let changes = history.iter_from(Position::start_of(compacted)).map(|change| change.new);
        let mut reader = ValueReader::default();
        sorted
            .into_iter()
            .map(|(_, version)| version)
            .chain(changes)
            .map(move |version| self.item_of(version, &mut reader))
    }

    /// The leases in the order of their IDs, each with its granted time to live in seconds.
    pub fn granted_leases(&self) -> impl Iterator<Item = (LeaseId, u64)> {
        self.leases.by_id().iter().map(|(id, lease)| (*id, lease.ttl))
    }
}

/// Builds a store from the history and the leases of another database.
#[derive(Debug)]
pub struct Import {
    store: Store,
    compacted: Revision,
    /// The position after the last version.
    next: Position,
}

impl Import {
    /// Starts a history that is complete after the revision `compacted`, which is 0 if there has
    /// been no compaction. Returns `None` if no store can reach that revision.
    pub fn new(compacted: Revision) -> Option<Self> {
        let store = Store::default();
        let next = Position::start_of(Revision(1));
        (compacted.0 <= REVISION_MAX).then_some(Self { store, compacted, next })
    }

    /// Adds the next version in the order of [`Store::versions`], or a delete if it has no value.
    /// Versions that the compaction has made invisible may be included.
    ///
    /// Returns `false` if the version is impossible, or if a revision before it is missing, which
    /// watches would silently skip. The import must then be discarded.
    #[must_use]
    pub fn add_version(&mut self, item: Item) -> bool {
        let Item { key, value, create_revision, mod_revision, version, lease } = item;
        let last = self.next.revision;
        let is_valid = !key.is_empty()
            && (2..=REVISION_MAX).contains(&mod_revision.0)
            && (last..=last.max(self.compacted).next()).contains(&mod_revision)
            && match value {
                Some(_) => version > 0 && (1..=mod_revision.0).contains(&create_revision.0),
                None => version == 0 && create_revision.0 == 0,
            };
        if !is_valid {
            return false;
        }
        let position = self.next.max(Position::start_of(mod_revision));
        self.next = position.next();
        let value = value.map(|bytes| self.store.values.intern(bytes.into()));
        let lease = lease.unwrap_or(LeaseId::NONE);
        let stamp = Stamp::default();
        let data = VersionData { value, position, create_revision, version, lease, stamp };
        self.store.mvcc.restore_revision(mod_revision);
        self.store.restore_change(&key, data, ClusterTime::default())
    }

    /// The store so far, for [`Values::spill`](crate::values::Values::spill).
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Records the first cluster that had the data, if that is known. See [`Store::ancestor`].
    pub fn set_ancestor(&mut self, cluster: Incarnation) {
        self.store.ancestor = (cluster != Incarnation::UNKNOWN).then_some(cluster);
    }

    /// Adds a lease with a time to live in seconds.
    pub fn add_lease(&mut self, id: LeaseId, ttl: u64) {
        if id != LeaseId::NONE {
            self.store.leases.remove(id);
            self.store.leases.grant(id, ttl.clamp(TTL_MIN, TTL_MAX), None);
        }
    }

    /// Returns the store. It is at the revision of the last version or of the compaction, whichever
    /// is later. A key whose lease was not added never expires, as in etcd.
    pub fn finish(self, auth: Auth) -> Store {
        let mut store = Store { auth, ..self.store };
        if self.compacted > store.revision() {
            store.mvcc.skip_to(self.compacted);
        } else if self.compacted.0 > 0 {
            store.mvcc.compact(self.compacted).expect("the whole history is readable");
        }
        store
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::state::{Builder, Cursor};
    use raft_kv_protocol::api::{Command, Condition, Write};
    use raft_kv_protocol::id::Index;

    const LEASE: LeaseId = LeaseId(7);

    fn item(key: &str, create_revision: u64, mod_revision: u64, lease: Option<LeaseId>) -> Item {
        let create_revision = Revision(create_revision);
        let mod_revision = Revision(mod_revision);
        let key = key.into();
        let value = Some("value".into());
        Item { key, value, create_revision, mod_revision, version: 3, lease }
    }

    fn items() -> [Item; 3] {
        [item("b", 3, 5, Some(LEASE)), item("a", 2, 9, None), item("c", 9, 9, Some(LeaseId(8)))]
    }

    fn imported() -> Store {
        let mut import = Import::new(Revision(9)).unwrap();
        assert!(items().into_iter().all(|item| import.add_version(item)));
        import.add_lease(LEASE, 5);
        import.add_lease(LeaseId(8), 0);
        import.finish(Auth::default())
    }

    fn apply(store: &mut Store, second: u64, write: Write) {
        let command = Command::new(None, write);
        store.apply(Index(second), ClusterTime(second * 1_000_000), &command).1.unwrap();
    }

    #[test]
    fn import_keeps_revisions_versions_and_leases() {
        let mut store = imported();
        assert!(store.versions().eq(items().map(Ok)));
        assert_eq!((store.revision(), store.compact_revision()), (Revision(9), Revision(9)));
        for (second, keys) in (1..).zip([3, 2, 2, 2, 1]) {
            apply(&mut store, second, Write::Tick);
            assert_eq!(store.len(), keys, "after {second} s");
        }
    }

    #[test]
    fn import_rejects_impossible_versions_and_gaps() {
        for bad in [
            item("", 4, 4, None),
            item("earlier", 2, 2, None),
            item("after a gap", 2, 11, None),
            item("reversed", 5, 4, None),
        ] {
            let mut import = Import::new(Revision(9)).unwrap();
            assert!(import.add_version(item("old", 3, 3, None)));
            assert!(!import.add_version(bad.clone()), "{bad:?}");
        }
    }

    #[test]
    fn import_finishes_a_compaction_and_survives_a_snapshot() {
        let put = |key, revision| item(key, 2, revision, None);
        let delete = |key, at| Item { value: None, version: 0, ..item(key, 0, at, None) };
        let history =
            [put("b", 2), put("a", 2), put("b", 3), put("c", 4), delete("c", 4), delete("a", 5)];
        for (compacted, visible) in [
            (0, &[0, 1, 2, 3, 4, 5][..]),
            (3, &[1, 2, 3, 4, 5]),
            (4, &[1, 2, 3, 4, 5]),
            (5, &[2, 5]),
            (6, &[2]),
        ] {
            let mut import = Import::new(Revision(compacted)).unwrap();
            assert!(history.iter().all(|item| import.add_version(item.clone())));
            let store = import.finish(Auth::default());
            assert_eq!(store.revision().0, compacted.max(5));
            assert!(store.versions().eq(visible.iter().map(|at| Ok(history[*at].clone()))));
            let mut builder = Builder::new(store.header(), Default::default()).unwrap();
            let mut parts = store.parts_after(&Cursor::Start).filter_map(|(_, part)| part);
            assert!(parts.all(|part| builder.push(part)), "compacted at {compacted}");
            assert_eq!(builder.finish(), store);
        }
    }

    #[test]
    fn restore_bumps_the_revision_and_restarts_leases() {
        let mut store = imported();
        (1..=4).for_each(|second| apply(&mut store, second, Write::Tick));
        let mut restored = store.clone().restored(1_000, Incarnation::UNKNOWN).unwrap();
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

        assert_eq!(
            store.clone().restored(0, Incarnation::UNKNOWN).unwrap().compact_revision(),
            Revision(9)
        );
        assert_eq!(store.restored(u64::MAX, Incarnation::UNKNOWN), None);
    }
}
