//! Decides whether a restore would discard writes.
//!
//! Only changes of keys, users and roles count. The position in the log does not tell, because
//! elections, ticks and the record of the backup itself add entries too.

use crate::content::Backup;
use raft_kv_net::clock::format_time;
use raft_kv_protocol::id::{ClusterId, Revision};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::{Ancestry, Store};
use std::fmt;

/// Describes old data that has writes which a restore's source lacks. `Display` prints a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewerWrites {
    /// Whether those are only changes of users and roles.
    is_auth_only: bool,
    old: LastWrite,
    source: LastWrite,
}

/// The last revision that has changed a key, and its time or 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastWrite(Revision, UnixTime);

impl Backup {
    /// Whether this state has writes that a restore of `source` would discard.
    pub fn writes_missing_in(&self, source: &Self) -> Option<NewerWrites> {
        let (old, new) = (&self.snapshot.store, &source.snapshot.store);
        let identity = |it: &Self| (it.cluster, it.snapshot.meta.configuration.cluster_incarnation);
        let is_same_log =
            source.cluster != ClusterId::default() && identity(self) == identity(source);
        let end = |it: &Self| (it.snapshot.meta.last.term, it.snapshot.meta.last.index);
        let (has_keys, has_auth) = if is_same_log && end(self) <= end(source) {
            // The source has all that was committed (§5.4.1), so this log's tail does not count.
            // The rest can be ahead only if a node has forgotten entries.
            (self.committed_revision.min(old.written_revision()) > new.written_revision(), false)
        } else if is_same_log {
            let is_ahead = old.written_revision() > new.written_revision();
            (is_ahead || has_overwritten_tail(old, source), has_newer_auth(old, new))
        } else {
            (!source.ancestry().includes(&self.ancestry()), has_newer_auth(old, new))
        };
        let last = |store: &Store| {
            LastWrite(store.written_revision(), store.time_of(store.written_revision()))
        };
        (has_keys || has_auth).then(|| NewerWrites {
            is_auth_only: !has_keys,
            old: last(old),
            source: last(new),
        })
    }

    pub(crate) fn ancestry(&self) -> Ancestry {
        self.snapshot.store.ancestry(self.snapshot.meta.configuration.cluster_incarnation)
    }
}

/// Whether a later leader has given the revisions of the uncommitted tail of `source` to other
/// writes, which `old` has.
fn has_overwritten_tail(old: &Store, source: &Backup) -> bool {
    let (new, committed) = (&source.snapshot.store, source.committed_revision);
    if old.written_revision() <= committed {
        return false;
    }
    let after = committed.max(old.compact_revision().max(new.compact_revision()).prev());
    old.changes_after(after).zip(new.changes_after(after)).any(|(own, other)| own != other)
}

/// The generation alone would also count the key for tokens that a restored cluster supplies.
fn has_newer_auth(old: &Store, new: &Store) -> bool {
    let content = |store: &Store| {
        let tables = store.auth().to_tables();
        (store.auth().is_enabled(), tables.users, tables.roles)
    };
    old.auth().generation() > new.auth().generation() && content(old) != content(new)
}

impl fmt::Display for NewerWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_auth_only, old, source } = self;
        let what = if *is_auth_only { "changes of users or roles" } else { "writes" };
        write!(f, "has {what} that the source lacks: it is at {old}, and the source at {source}")
    }
}

impl fmt::Display for LastWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self(revision, UnixTime(0)) => write!(f, "revision {revision} (of an unknown time)"),
            Self(revision, time) => write!(f, "revision {revision} ({})", format_time(time)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use raft_kv_log::wal::Snapshot;
    use raft_kv_protocol::api::{AuthChange, Caller, Command, Condition, Write};
    use raft_kv_protocol::api::{Bump, CLUSTER_VERSION_MAX, Settings};
    use raft_kv_protocol::id::{EntryId, Incarnation};
    use raft_kv_protocol::time::ClusterTime;

    fn set(key: &str) -> Write {
        Write::set(key.into(), "value".into(), Condition::Any)
    }

    /// Appends entries of `term` that are not known to be committed.
    fn with_tail(backup: &Backup, term: u64, writes: &[Write]) -> Backup {
        let mut backup = backup.clone();
        let Snapshot { meta, store } = &mut backup.snapshot;
        for write in writes {
            meta.last = EntryId::new(term, meta.last.index.0 + 1);
            let command = Command::of(Caller::Node, None, write.clone());
            store.apply(meta.last.index, ClusterTime(0), &command).1.unwrap();
        }
        backup
    }

    fn with(backup: &Backup, term: u64, writes: &[Write]) -> Backup {
        Backup::new(backup.source, backup.cluster, with_tail(backup, term, writes).snapshot)
    }

    fn source() -> Backup {
        with(&Backup::new(Source::Cluster, ClusterId(1), Snapshot::default()), 1, &[set("a")])
    }

    #[test]
    fn only_changes_of_keys_users_and_roles_are_newer() {
        let add_role = Write::Auth(AuthChange::AddRole { role: "role".into() });
        for (write, is_newer) in [(Write::Tick, false), (set("b"), true), (add_role, true)] {
            let later = with_tail(&source(), 2, &[write]);
            for cluster in [ClusterId(1), ClusterId(0)] {
                let source = Backup { cluster, ..source() };
                assert_eq!(later.writes_missing_in(&source).is_some(), is_newer);
                assert_eq!(source.writes_missing_in(&later), None);
            }
        }
    }

    #[test]
    fn of_two_tails_the_one_of_the_later_term_is_newer_whatever_their_lengths() {
        let stale = with_tail(&source(), 1, &[set("b"), set("c")]);
        let elected = with_tail(&source(), 2, &[set("d")]);
        assert_eq!(stale.writes_missing_in(&elected), None);
        assert!(elected.writes_missing_in(&stale).is_some());
        assert_eq!(with(&source(), 2, &[set("b")]).writes_missing_in(&stale), None);
    }

    #[test]
    fn committed_writes_are_newer_than_a_later_term_that_has_lost_them() {
        let forgetful = with(&source(), 2, &[Write::Tick]);
        assert!(with(&source(), 1, &[set("b")]).writes_missing_in(&forgetful).is_some());
    }

    #[test]
    fn revision_jump_is_no_write() {
        let mut restored = Backup { cluster: ClusterId(2), ..source() };
        let store = &mut restored.snapshot.store;
        *store = store.clone().restored_with(Bump::default(), Incarnation(1)).unwrap();
        let started = with(&restored, 2, &[Write::Tick]);
        assert_eq!(started.writes_missing_in(&source()), None);
        assert!(with(&started, 2, &[set("b")]).writes_missing_in(&source()).is_some());
        assert!(with(&source(), 1, &[set("b")]).writes_missing_in(&started).is_some());
    }

    /// The cluster with this `number`, after a restore of `backup` and one write.
    fn restored(backup: &Backup, bump: Bump, number: u64) -> Backup {
        let mut restored = Backup { cluster: ClusterId(number), ..backup.clone() };
        let Snapshot { meta, store } = &mut restored.snapshot;
        let incarnation = &mut meta.configuration.cluster_incarnation;
        let parent = std::mem::replace(incarnation, Incarnation(number));
        *store = store.clone().restored_with(bump, parent).unwrap();
        with(&restored, number, &[set("restored")])
    }

    #[test]
    fn another_cluster_has_only_the_writes_that_it_has_inherited_whatever_its_revision() {
        let settings = Settings { cluster_version: CLUSTER_VERSION_MAX, ..Settings::default() };
        let mut first = with(&source(), 1, &[Write::Configure(settings)]);
        first.snapshot.meta.configuration.cluster_incarnation = Incarnation(1);
        for bump in [Bump::default(), Bump::By(0), Bump::By(1_000)] {
            let second = restored(&first, bump, 2);
            let third = restored(&second, bump, 3);
            for (old, source) in [(&first, &second), (&first, &third), (&second, &third)] {
                assert_eq!(old.writes_missing_in(source), None, "{bump:?}");
                assert!(with(old, 9, &[set("b")]).writes_missing_in(source).is_some(), "{bump:?}");
                assert!(source.writes_missing_in(old).is_some(), "{bump:?}");
            }
            assert!(restored(&first, bump, 4).writes_missing_in(&third).is_some(), "{bump:?}");
        }
    }
}
