//! Finds the writes that one state has made since it has parted from another.

use crate::content::Backup;
use raft_kv_protocol::api::Item;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_store::Store;
use raft_kv_store::values::CorruptFile;
use std::collections::BTreeMap;

/// The latest write of one key that the other state lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnWrite {
    /// The key.
    pub key: Bytes,
    /// Its value, or `None` if it was deleted.
    pub value: Option<Bytes>,
    /// Whether the other state has changed the key too.
    pub is_conflict: bool,
}

impl Backup {
    /// The last revision that this state and `other` are known to have in common.
    pub fn fork_from(&self, other: &Self) -> Revision {
        let (own, theirs) = (&self.snapshot.store, &other.snapshot.store);
        let incarnation = |it: &Self| it.snapshot.meta.configuration.cluster_incarnation;
        if incarnation(self) != incarnation(other)
            && let Some(shared) = self.ancestry().shared_with(&other.ancestry())
        {
            return shared;
        }
        let start = own.compact_revision().max(theirs.compact_revision());
        let histories = own.changes_after(start).zip(theirs.changes_after(start));
        let equal = histories.take_while(|(own, theirs)| own == theirs).last();
        if let Some((Ok(last), _)) = equal {
            return last.item.mod_revision;
        }
        // The fork is older than the history, so only the keys that neither has changed can tell.
        let unchanged = own.try_items().flatten().filter(|item| {
            item.mod_revision <= start && theirs.get(&item.key).as_ref() == Some(item)
        });
        unchanged.map(|item| item.mod_revision).max().unwrap_or(Revision(1))
    }

    /// What this state has done to the keys under `prefix` after the revision `fork`, unless
    /// `other` has come to the same result. A key with a lease belongs to a program, and is left
    /// out.
    ///
    /// # Errors
    /// A value cannot be read.
    pub fn writes_since(
        &self,
        fork: Revision,
        other: &Self,
        prefix: &[u8],
    ) -> Result<Vec<OwnWrite>, CorruptFile> {
        let (own, theirs) = (&self.snapshot.store, &other.snapshot.store);
        let mut writes = BTreeMap::new();
        for item in items_under(own, prefix) {
            let Item { key, value, create_revision, mod_revision, lease, .. } = item?;
            if mod_revision <= fork || lease.is_some() {
                continue;
            }
            let is_conflict = match theirs.get(&key) {
                Some(other) if other.value == value => continue,
                Some(other) => other.mod_revision > fork,
                None => create_revision <= fork,
            };
            writes.insert(key.clone(), OwnWrite { key, value, is_conflict });
        }
        for item in items_under(theirs, prefix) {
            let Item { key, create_revision, mod_revision, lease, .. } = item?;
            if create_revision <= fork && lease.is_none() && own.get(&key).is_none() {
                let is_conflict = mod_revision > fork;
                writes.insert(key.clone(), OwnWrite { key, value: None, is_conflict });
            }
        }
        Ok(writes.into_values().collect())
    }
}

fn items_under(store: &Store, prefix: &[u8]) -> impl Iterator<Item = Result<Item, CorruptFile>> {
    store.try_items().filter(|item| !item.as_ref().is_ok_and(|item| !item.key.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use raft_kv_log::wal::Snapshot;
    use raft_kv_protocol::api::{Bump, Command, Condition, Write};
    use raft_kv_protocol::id::{ClusterId, Incarnation, Index};
    use raft_kv_protocol::time::ClusterTime;

    /// Applies `KEY=VALUE`, or deletes `KEY`.
    fn with(mut backup: Backup, writes: &str) -> Backup {
        for text in writes.split_whitespace() {
            let write = match text.split_once('=') {
                Some((key, value)) => Write::set(key.into(), value.into(), Condition::Any),
                None => Write::delete(text.into(), Condition::Any),
            };
            let (store, command) = (&mut backup.snapshot.store, Command::new(None, write));
            store.try_apply(Index(1), ClusterTime(0), &command).unwrap().1.unwrap();
        }
        backup
    }

    #[test]
    fn own_writes_are_those_after_the_fork_and_conflict_with_those_of_the_other() {
        let mut empty = Backup::new(Source::Cluster, ClusterId(1), Snapshot::default());
        empty.snapshot.meta.configuration.cluster_incarnation = Incarnation(1);
        let shared = || with(empty.clone(), "a=0 b=0 c=0 d=0 e=0 f=0 gone=0");
        let mut restored = shared();
        let store = restored.snapshot.store.restored_with(Bump::default(), Incarnation(1));
        restored.snapshot.store = store.unwrap();
        restored.snapshot.meta.configuration.cluster_incarnation = Incarnation(2);

        let held = with(shared(), "a=1 b=1 c d e=1 f=same new=1");
        for working in [shared(), restored] {
            let working = with(working, "b=2 d=2 e f=same gone other=2");
            assert_eq!([held.fork_from(&working), working.fork_from(&held)], [Revision(8); 2]);
            let writes = held.writes_since(Revision(8), &working, b"").unwrap();
            let found = writes.iter().map(|it| (&it.key[..], it.value.is_some(), it.is_conflict));
            let expected: [(&[u8], _, _); 6] = [
                (b"a", true, false),
                (b"b", true, true),
                (b"c", false, false),
                (b"d", false, true),
                (b"e", true, true),
                (b"new", true, false),
            ];
            assert_eq!(Vec::from_iter(found), expected);
            assert_eq!(held.writes_since(Revision(8), &working, b"n").unwrap().len(), 1);
        }
    }
}
