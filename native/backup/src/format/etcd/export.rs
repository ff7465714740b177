//! Writes a store as a snapshot of etcd 3.5, which 3.4 can read and later releases upgrade.

use super::{
    AUTH_ENABLED, AUTH_REVISION, EXTENSION, Extension, FINISHED_COMPACTION, Lease, Origin, Role,
    SCHEDULED_COMPACTION, User, Voter, bucket, revision_key,
};
use crate::content::Backup;
use crate::etcd_messages::{key_value, permission_message};
use crate::format::bbolt::{self, Bucket, Record};
use crate::format::{Content, Failure};
use prost::Message as _;
use raft_kv_etcd_api::authpb::UserAddOptions;
use raft_kv_log::wal::Snapshot;
use raft_kv_net::password::{bcrypt_cost_of, random_bytes};
use raft_kv_protocol::api::{Lineage, Name, Permission, ROOT};
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_store::Store;
use raft_kv_store::auth::migration::{AuthTables, UserRecord};
use std::iter;

/// Encodes a snapshot up to its checksum; see [`Format::encode`](crate::Format::encode).
pub(crate) fn encode<'a>(
    backup: &'a Backup,
    failure: &Failure,
    on_measured: impl FnMut(usize),
) -> Content<'a> {
    let Snapshot { meta, store } = &backup.snapshot;
    let Lineage { cluster, first_cluster } = store.lineage(&meta.configuration);
    let voters = backup.voters().into_iter().map(|it| Voter { id: it.id.0, address: it.address });
    let origin = Origin {
        cluster: backup.cluster.0,
        incarnation: cluster.0,
        voters: voters.collect(),
        may_be_stale: backup.may_be_stale,
    };
    let extension = Extension {
        nonce: random_bytes::<32>().into(),
        bcrypt_cost: store.auth().bcrypt_cost(),
        first_cluster: first_cluster.0,
        origin: Some(origin),
        cutoffs: store.auth().encode_cutoffs(),
    };
    bbolt::write(|| buckets(store, &extension, failure.clone()), on_measured)
}

/// Whether etcd would demand a log-in, and be unable to verify the password of root.
pub(crate) fn locks_out_root(store: &Store) -> bool {
    let hash = store.auth().user(ROOT).and_then(|root| root.password_hash.as_ref());
    store.auth().is_enabled() && hash.is_some_and(|hash| bcrypt_cost_of(hash).is_none())
}

/// Names the users whose passwords etcd cannot verify, if there are any.
pub(crate) fn warning(store: &Store) -> Option<String> {
    let mut users = store.auth().to_tables().users;
    users.retain(|_, it| it.password_hash.as_ref().is_some_and(|it| bcrypt_cost_of(it).is_none()));
    (!users.is_empty()).then(|| {
        format!(
            "the passwords of the users {:?} are locked in etcd, which knows only bcrypt, but are \
             kept for raft-kv; before a move to etcd, set these passwords again",
            users.keys()
        )
    })
}

pub(super) fn buckets<'a>(
    store: &'a Store,
    extension: &Extension,
    failure: Failure,
) -> Vec<Bucket<'a>> {
    let AuthTables { token_key, revision, users, roles, .. } = store.auth().to_tables();
    let auth = [
        (AUTH_ENABLED.into(), vec![token_key.is_some().into()]),
        (AUTH_REVISION.into(), revision.to_be_bytes().into()),
    ];
    let meta = meta(store.intact_revision(), extension);
    vec![
        (bucket::KEYS, Box::new(changes(store, failure))),
        (bucket::LEASES, Box::new(store.granted_leases().map(lease))),
        (bucket::META, Box::new(meta.into_iter())),
        (bucket::AUTH, Box::new(auth.into_iter())),
        (bucket::USERS, Box::new(users.into_iter().map(user))),
        (bucket::ROLES, Box::new(roles.into_iter().map(role))),
        // These belong to the old cluster, but etcd's restore expects the buckets.
        (bucket::ALARMS, Box::new(iter::empty())),
        (bucket::CLUSTER, Box::new(iter::empty())),
        (bucket::MEMBERS, Box::new(iter::empty())),
        (bucket::REMOVED_MEMBERS, Box::new(iter::empty())),
    ]
}

fn meta(compacted: Revision, extension: &Extension) -> Vec<Record> {
    // A restored cluster has a log and members of its own. etcd 3.6 recognizes the schema of 3.5 by
    // the presence of a term and a configuration.
    let mut records: Vec<Record> = vec![
        ("consistent_index".into(), 1_u64.to_be_bytes().into()),
        ("term".into(), 1_u64.to_be_bytes().into()),
        ("confState".into(), r#"{"voters":[1],"auto_leave":false}"#.into()),
        (EXTENSION.into(), extension.encode_to_vec()),
    ];
    if compacted.0 > 0 {
        let record = |key: &[u8]| (key.into(), revision_key(compacted, 0, false));
        records.extend([SCHEDULED_COMPACTION, FINISHED_COMPACTION].map(record));
    }
    records.sort();
    records
}

fn changes(store: &Store, failure: Failure) -> impl Iterator<Item = Record> {
    let readable =
        store.versions().map_while(move |it| it.inspect_err(|it| failure.set(Some(*it))).ok());
    let (mut versions, mut last, mut sub) = (readable.fuse(), Revision(1), 0);
    iter::from_fn(move || {
        let Some(mut item) = versions.next() else {
            // etcdutl reports and bumps the revision of the last record. If a bump has left the
            // store's revision without one, a delete of the empty key marks it. No watch sees that.
            let is_missing = std::mem::replace(&mut last, store.revision()) < store.revision();
            return is_missing.then(|| (revision_key(last, 0, true), Vec::new()));
        };
        sub = if item.mod_revision == last { sub + 1 } else { 0 };
        last = item.mod_revision;
        let is_delete = item.value.is_none();
        if is_delete {
            // etcd stores only the key of a delete.
            item.mod_revision = Revision(0);
        }
        Some((revision_key(last, sub, is_delete), key_value(item).encode_to_vec()))
    })
}

fn lease((id, ttl): (LeaseId, u64)) -> Record {
    let lease = Lease { id: id.0.cast_signed(), ttl: ttl.cast_signed() };
    (id.0.to_be_bytes().into(), lease.encode_to_vec())
}

/// An Argon2 hash is written as it is. No password matches it in etcd, but raft-kv can restore it.
fn user((name, UserRecord { password_hash, roles }): (Name, UserRecord)) -> Record {
    let user = User {
        name: name.as_bytes().into(),
        options: Some(UserAddOptions { no_password: password_hash.is_none() }),
        password_hash: password_hash.unwrap_or_default().expose().into(),
        roles: roles.iter().map(|role| role.as_bytes().into()).collect(),
    };
    (user.name.clone(), user.encode_to_vec())
}

fn role((name, permissions): (Name, Vec<Permission>)) -> Record {
    let permissions = permissions.into_iter().map(permission_message).collect();
    let role = Role { name: name.as_bytes().into(), permissions };
    (role.name.clone(), role.encode_to_vec())
}
