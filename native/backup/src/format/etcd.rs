//! etcd's snapshot format: the buckets and records that etcd 3.4 to 3.7 keep in a
//! [bbolt database](super::bbolt). `docs/design/formats.md` lists them. In etcd's source, they are
//! defined in `server/storage/schema`.

mod export;
mod import;
#[cfg(test)]
mod tests;

pub(super) use export::{encode, locks_out_root, warning};
pub(super) use import::decode;

use super::bbolt::Reader;
use crate::progress::Progress;
use prost::Message;
use raft_kv_etcd_api::authpb;
use raft_kv_protocol::id::Revision;
use std::fs::File;

/// The names of the buckets.
mod bucket {
    pub(super) const ALARMS: &str = "alarm";
    pub(super) const AUTH: &str = "auth";
    pub(super) const CLUSTER: &str = "cluster";
    pub(super) const KEYS: &str = "key";
    pub(super) const LEASES: &str = "lease";
    pub(super) const MEMBERS: &str = "members";
    pub(super) const META: &str = "meta";
    pub(super) const REMOVED_MEMBERS: &str = "members_removed";
    pub(super) const ROLES: &str = "authRoles";
    pub(super) const USERS: &str = "authUsers";
}

/// The keys of the bucket `auth`.
const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";

/// Keys of the bucket `meta`. A compaction takes effect when it is scheduled.
const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
const CONSISTENT_INDEX: &[u8] = b"consistent_index";
const STORAGE_VERSION: &[u8] = b"storageVersion";
const EXTENSION: &[u8] = b"raftKv";

/// What raft-kv adds to its own snapshots. etcd ignores it.
#[derive(Message)]
struct Extension {
    /// Random, so that nobody can guess the file and derive the key for tokens from it.
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    #[prost(uint32, optional, tag = "2")]
    bcrypt_cost: Option<u32>,
    /// The incarnation of the first cluster that had this data, by which an archive knows its own.
    #[prost(uint64, tag = "3")]
    first_cluster: u64,
    /// The very cluster that wrote the file. Release 0.4 left it out.
    #[prost(message, optional, tag = "4")]
    origin: Option<Origin>,
    /// The deleted users, whose certificates must stay invalid.
    #[prost(bytes = "vec", optional, tag = "5")]
    cutoffs: Option<Vec<u8>>,
}

/// What a restore needs to know about its source, in order to replace it.
#[derive(Message)]
struct Origin {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    #[prost(uint64, tag = "2")]
    incarnation: u64,
    #[prost(message, repeated, tag = "3")]
    voters: Vec<Voter>,
    /// Whether the node had no quorum.
    #[prost(bool, tag = "4")]
    may_be_stale: bool,
}

#[derive(Message)]
struct Voter {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    address: String,
}

/// Leaves out field 3, the remaining time, because a restored lease gets its whole time again.
#[derive(Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    /// In seconds.
    #[prost(int64, tag = "2")]
    ttl: i64,
}

#[derive(Message)]
struct User {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    password_hash: Vec<u8>,
    /// Sorted, because etcd uses binary search.
    #[prost(bytes = "vec", repeated, tag = "3")]
    roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    options: Option<authpb::UserAddOptions>,
}

#[derive(Message)]
struct Role {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    /// Sorted by their first key, because etcd uses binary search.
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<authpb::Permission>,
}

/// The index up to which etcd has recorded that it has applied its log to the database.
pub(crate) fn consistent_index(database: &mut File, progress: &Progress) -> Option<u64> {
    let (length, mut index) = (database.metadata().ok()?.len(), Some(0));
    let scanned =
        Reader::open(database, length, progress).ok()?.scan(bucket::META, |key, value| {
            if key[..] == *CONSISTENT_INDEX {
                index = value[..].try_into().ok().map(u64::from_be_bytes);
            }
            Ok(())
        });
    scanned.ok().and(index)
}

/// The key of change number `sub` of a revision.
fn revision_key(revision: Revision, sub: u64, is_delete: bool) -> Vec<u8> {
    let mark: &[u8] = if is_delete { b"t" } else { b"" };
    [&revision.0.to_be_bytes()[..], b"_", &sub.to_be_bytes(), mark].concat()
}

/// The revision in a [`revision_key`], and whether the change is a delete.
fn parse_revision_key(key: &[u8]) -> Option<(Revision, bool)> {
    let (revision, rest) = key.split_first_chunk()?;
    let mark = rest.strip_prefix(b"_")?.get(size_of::<u64>()..)?;
    matches!(mark, b"" | b"t").then(|| (Revision(u64::from_be_bytes(*revision)), mark == b"t"))
}
