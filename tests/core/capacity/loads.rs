//! Series of writes that take as much memory as they can for what they count.

use crate::capacity::subject::{CAPACITY, SESSIONS_MAX, Subject};
use raft_kv_protocol::api::{
    Access, Alarm, AuthChange, BackupRecord, Condition, Delete, KeyRange, Name, Op, OwnedLeases,
    Permission, Put, Session, TTL_MAX, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{ClaimId, ClientId, Index, LeaseId, NodeId, Sequence};
use raft_kv_protocol::time::UnixTime;

/// The lease of all leased keys. It ends with the next tick.
const HOLDER: LeaseId = LeaseId(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) key_bytes: usize,
    pub(crate) value_bytes: usize,
    pub(crate) is_leased: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Load {
    /// Adds keys until the store is full.
    Keys(Shape),
    /// Fills the history with versions of one key.
    Versions(Shape),
    Claims,
    /// Keeps one in this many keys. It works from the last, which leaves trees the sparsest.
    ThinKeys(usize),
    DeleteAll,
    Compact,
    /// Grants leases until the store refuses.
    Leases,
    Renewals,
    ThinLeases(usize),
    RevokeHolder,
    RevokeOwned,
    Expire,
    /// Lets this many users send the later writes.
    Callers(u64),
    Sessions,
    Users,
    /// Alarms and reports of backups.
    Records,
    /// Removes all keys and leases, after which the store must accept both again.
    Free,
}

impl Load {
    pub(crate) fn apply(self, it: &mut Subject) {
        match self {
            Self::Keys(shape) => {
                it.write(Write::Grant { id: Some(HOLDER), ttl: 2 });
                while put(it, it.index, shape) {}
            }
            Self::Versions(shape) => {
                (0..CAPACITY as usize / (240 + shape.value_bytes))
                    .for_each(|_| _ = put(it, 0, shape));
            }
            Self::Claims => {
                it.has_claims = true;
                for key in keys(it) {
                    it.write(Write::Txn(Op::Claim { key, id: ClaimId(u64::MAX) }.into()));
                }
            }
            Self::ThinKeys(step) => {
                thin(keys(it), step)
                    .for_each(|key| _ = it.write(Write::delete(key, Condition::Any)));
            }
            Self::DeleteAll => {
                let delete = Delete { keys: KeyRange::Prefix(Bytes::new()), previous: false };
                assert!(it.write(Write::Txn(Op::Delete(delete).into())));
            }
            Self::Compact => _ = it.write(Write::Compact { revision: it.store.revision() }),
            Self::Leases => {
                while it.write(Write::Grant { id: Some(LeaseId(it.index << 40)), ttl: TTL_MAX }) {}
            }
            Self::Renewals => {
                thin(leases(it), 31).for_each(|id| _ = it.write(Write::KeepAlive { id }));
                it.write(Write::RenewAll);
            }
            Self::ThinLeases(step) => {
                thin(leases(it), step).for_each(|id| _ = it.write(Write::Revoke { id }));
            }
            Self::RevokeHolder => _ = it.write(Write::Revoke { id: HOLDER }),
            Self::RevokeOwned => {
                let all = OwnedLeases { owner: None, first: HOLDER, last: LeaseId(u64::MAX) };
                assert!(it.write(Write::RevokeOwned(all)));
            }
            Self::Expire => assert!(it.write(Write::Tick)),
            Self::Callers(count) => (it.callers, it.callers_max) = (count, count),
            Self::Sessions => {
                for _ in 0..4 * SESSIONS_MAX {
                    it.write_in(Some(session(it, !it.index)), Write::KeepAlive { id: HOLDER });
                }
            }
            Self::Users => (0..300).for_each(|_| add_user(it)),
            Self::Records => add_records(it),
            Self::Free => {
                leases(it).into_iter().for_each(|id| assert!(it.write(Write::Revoke { id })));
                Self::DeleteAll.apply(it);
                assert!(it.write(Write::Grant { id: None, ttl: 2 }));
                assert!(it.write(Write::set("key".into(), "value".into(), Condition::Any)));
            }
        }
    }
}

fn put(it: &mut Subject, number: u64, shape: Shape) -> bool {
    let key = [&(number as u32).to_be_bytes()[..], &vec![0; shape.key_bytes - 4]].concat();
    let put = Put::new(key.into(), vec![0; shape.value_bytes].into());
    let put = Put { lease: shape.is_leased.then_some(HOLDER), ..put };
    // A session lengthens the log entry, whose buffer the value may share.
    it.write_in(Some(session(it, u64::MAX)), Write::Txn(Op::Put(put).into()))
}

fn session(it: &Subject, client: u64) -> Session {
    let sequence = Sequence(1 << 63 | it.index);
    Session { client: ClientId(client), opened: Index(it.index), sequence }
}

fn keys(it: &Subject) -> Vec<Bytes> {
    it.store.items().map(|item| item.key).collect()
}

fn leases(it: &Subject) -> Vec<LeaseId> {
    it.store.granted_leases().map(|(id, _)| id).collect()
}

/// All but one in `step` items, from the last.
fn thin<T>(items: Vec<T>, step: usize) -> impl Iterator<Item = T> {
    items.into_iter().enumerate().rev().filter(move |(at, _)| at % step > 0).map(|(_, item)| item)
}

/// Adds a user with a role of its own, so that every list has a single element.
fn add_user(it: &mut Subject) {
    let name = Name::from(it.index.to_string());
    let key = vec![1; if it.index % 400 < 4 { 4_000 } else { 1 }];
    it.auth_bytes += (4 * 64 + 3 * name.len() + key.len()) as u64;
    let permission = Permission { access: Access::ReadWrite, keys: KeyRange::Key(key.into()) };
    for change in [
        AuthChange::AddUser { user: name.clone(), password_hash: None },
        AuthChange::AddRole { role: name.clone() },
        AuthChange::GrantPermission { role: name.clone(), permission },
        AuthChange::GrantRole { user: name.clone(), role: name },
    ] {
        assert!(it.write(Write::Auth(change)));
    }
}

fn add_records(it: &mut Subject) {
    for number in 0..5_000 {
        it.write(Write::Raise(Alarm { kind: AlarmKind::NoSpace, node: NodeId(number) }));
        it.write(Write::RecordBackup(BackupRecord {
            index: Index(it.index),
            revision: it.store.revision(),
            time: UnixTime(number),
            is_continuous: number % 2 == 0,
        }));
    }
    it.check(&Load::Records);
    for alarm in it.store.alarms().collect::<Vec<_>>() {
        it.write(Write::Disarm(alarm));
    }
}
