//! How many bytes a store takes: in memory, on disk, and against each of its limits.
//!
//! `tests/core/capacity.rs` compares these counts with the real heap. Those that the
//! [limits](super::capacity) use decide the results of commands, so changing one needs a new
//! cluster version.

use crate::collections::packed_keys::PACKED_BYTES_MAX;
use crate::store::Store;
use crate::store::version::{VERSION_OVERHEAD_BYTES, large_bytes};
use raft_kv_protocol::api::{Op, Put, Txn};
use raft_kv_protocol::bytes::allocated;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::Revision;

/// What a key counts for in addition to its version, in bytes. That is for an entry in the index of
/// leases and for its tombstone, because one command can delete all keys before any is freed.
const KEY_OVERHEAD_BYTES: u64 = 160;

/// Those have copies of a short key, so up to this many of its bytes count once more.
pub(super) const COPIED_KEY_BYTES_MAX: usize = 96;
const _: () = assert!(COPIED_KEY_BYTES_MAX >= PACKED_BYTES_MAX);

/// The most memory that applying a command to a clone of the store takes for each key, apart from
/// the copies of its name, in bytes.
const JOB_BYTES_PER_KEY: u64 = 256;

/// What a lease counts for, in bytes. Half of it is for a copy, because one command renews all
/// leases on a clone of the store.
pub(super) const LEASE_BYTES: u64 = 256;

/// What a claim counts for apart from its key, which a snapshot repeats.
const CLAIM_BYTES: u64 = 64;

/// The most memory of a session in bytes.
const SESSION_BYTES: u64 = 288;

/// The most memory that a change in the history takes beyond what it counts for, in bytes.
const CHANGE_EXCESS_BYTES: u64 = 96;

/// Users and roles take at most this many times what their own limit counts.
const AUTH_FACTOR: u64 = 4;

/// The cache may always take this fraction of the limit on memory.
const CACHE_DIVISOR: u64 = 16;

/// What `limit` counts of `bytes`, of which `large_bytes` are large values.
#[inline]
pub(super) fn counted(limit: Limit, bytes: u64, large_bytes: u64) -> u64 {
    if limit == Limit::Memory { bytes - large_bytes } else { bytes }
}

/// What a current key counts for against a limit of the capacity, given its length and that of its
/// value.
#[inline]
pub(super) fn key_bytes(limit: Limit, key: usize, value: usize) -> u64 {
    let key_bytes = allocated(key) + key.min(COPIED_KEY_BYTES_MAX);
    let bytes = (VERSION_OVERHEAD_BYTES + key_bytes + allocated(value)) as u64;
    counted(limit, KEY_OVERHEAD_BYTES + bytes, large_bytes(value) as u64)
}

/// What `count` claims count for, whose keys have this total length.
pub(super) fn claim_bytes(count: usize, key_bytes: usize) -> u64 {
    count as u64 * CLAIM_BYTES + key_bytes as u64
}

/// What a key counts for in addition to its name and its value, and what a lease counts for.
pub(super) const ITEM_BYTES: u64 = 32;

/// The sizes of a store, all in bytes. Each takes constant time, unless it says otherwise.
#[derive(Clone, Copy, Debug)]
pub struct Footprint<'a> {
    store: &'a Store,
}

impl Store {
    /// Measures the store.
    pub fn footprint(&self) -> Footprint<'_> {
        Footprint { store: self }
    }
}

impl Footprint<'_> {
    /// The approximate size of the keys and their history with all values, in bytes.
    pub fn data_bytes(self) -> usize {
        self.store.mvcc.live_bytes() + self.store.mvcc.history_bytes()
    }

    /// The same without the [large values](crate::values): what is always in memory.
    pub fn index_bytes(self) -> u64 {
        self.data_bytes() as u64
            - self.store.mvcc.live_large_bytes()
            - self.store.mvcc.history_large_bytes()
    }

    /// The bytes that count against the quota.
    pub fn logical_bytes(self) -> u64 {
        self.store.mvcc.live_data_bytes() as u64
            + (self.store.len() + self.store.lease_count()) as u64 * ITEM_BYTES
    }

    /// The approximate memory that the keys, leases and claims would take with all their values.
    #[inline]
    pub fn used_bytes(self) -> u64 {
        self.store.mvcc.live_bytes() as u64
            + self.store.len() as u64 * KEY_OVERHEAD_BYTES
            + self.store.mvcc.copied_key_bytes() as u64
            + self.store.lease_count() as u64 * LEASE_BYTES
            + self.store.leases.owner_bytes()
            + claim_bytes(self.store.claims.by_key().len(), self.store.claims.key_bytes())
    }

    /// The bytes that count against `limit`.
    #[inline]
    pub fn used_of(self, limit: Limit) -> u64 {
        match limit {
            Limit::Quota => self.logical_bytes(),
            _ => counted(limit, self.used_bytes(), self.store.mvcc.live_large_bytes()),
        }
    }

    /// The approximate memory of the history in bytes, including garbage. It differs between nodes.
    pub fn history_bytes(self) -> u64 {
        self.store.mvcc.history_bytes() as u64
    }

    /// What the history counts for against `limit`, including garbage.
    pub(super) fn history_of(self, limit: Limit) -> u64 {
        counted(limit, self.history_bytes(), self.store.mvcc.history_large_bytes())
    }

    /// What it would count for after a compaction to `revision`.
    pub(super) fn history_from(self, limit: Limit, revision: Revision) -> u64 {
        let mvcc = &self.store.mvcc;
        counted(limit, mvcc.history_bytes_from(revision), mvcc.history_large_bytes_from(revision))
    }

    /// The approximate size of the keys, the leases and the history, including garbage.
    pub fn total_bytes(self) -> u64 {
        self.used_bytes() + self.history_bytes()
    }

    /// Like [`Footprint::total_bytes`], but without garbage: what they take after a restart.
    pub fn retained_bytes(self) -> u64 {
        self.used_bytes() + self.store.mvcc.history_bytes_from(self.store.compact_revision())
    }

    /// The part of the limit on memory that neither keys nor history take.
    pub fn unused_bytes(self) -> u64 {
        let taken = self.used_of(Limit::Memory) + self.history_of(Limit::Memory);
        self.store.memory_limit().map_or(0, |limit| limit.saturating_sub(taken))
    }

    /// A running total of the bytes that were freed. Only the difference between two readings has a
    /// meaning.
    pub fn freed_bytes(self) -> i64 {
        self.store.history_notes.added_bytes.cast_signed() - self.total_bytes().cast_signed()
    }

    /// The memory that the keys and the history leave for the cache, in bytes.
    pub fn cache_room(self) -> u64 {
        let Some(memory_limit) = self.store.memory_limit() else { return u64::MAX };
        self.unused_bytes().saturating_add(memory_limit / CACHE_DIVISOR)
    }

    /// The most memory that applying one command to a clone of the store can add. A delete of all
    /// keys copies the indexes, and adds a tombstone to the history for each key.
    pub fn job_bytes_max(self) -> u64 {
        self.store.len() as u64 * JOB_BYTES_PER_KEY + 2 * self.store.mvcc.copied_key_bytes() as u64
    }

    /// An upper bound on the heap of the whole store, without its clones and the allocator's holes.
    pub fn heap_bytes(self) -> u64 {
        self.data_heap_bytes() + self.store.auth.size() as u64 * AUTH_FACTOR
    }

    /// The same without the users and roles, in time that grows only with the value files.
    pub fn data_heap_bytes(self) -> u64 {
        // A value may keep its log entry alive, if that is only a sixteenth longer.
        let large_bytes = self.data_bytes() as u64 - self.index_bytes();
        self.total_bytes() - large_bytes
            + self.store.values.memory_bytes()
            + self.store.journal_memory_bytes()
            + (self.index_bytes() + self.store.values.cached_bytes()) / 16
            + self.store.mvcc.history().len() as u64 * CHANGE_EXCESS_BYTES
            + self.store.sessions.len() as u64 * SESSION_BYTES
            + self.store.stamps.known_bytes as u64
    }

    /// The length of the large values that the puts of `txn` can keep, in place of bringing their
    /// own.
    pub fn kept_bytes(self, txn: &Txn) -> usize {
        let bytes = |op: &Op| match op {
            Op::Put(Put { key, value: None, .. }) => {
                self.store.mvcc.get(key).map_or(0, |current| current.large_bytes())
            }
            Op::Txn(nested) => self.kept_bytes(nested),
            Op::Put(_) | Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => 0,
        };
        txn.operations().map(bytes).fold(0, usize::saturating_add)
    }

    /// The most that the versions of `txn` can count for against the limits on memory and on the
    /// disks, including the values that it keeps.
    pub fn put_bytes(self, txn: &Txn) -> [u64; 2] {
        let (mut in_memory, mut on_disk) = (0, 0);
        for op in txn.operations() {
            let both = |bytes: usize, large: usize| [(bytes - large) as u64, bytes as u64];
            let [memory, disk] = match op {
                Op::Put(Put { key, value: Some(value), .. }) => {
                    let bytes = VERSION_OVERHEAD_BYTES + key.len() + value.len();
                    both(bytes, large_bytes(value.len()).min(value.len()))
                }
                Op::Put(put) => {
                    let current = self.store.mvcc.get(&put.key);
                    current.map_or([0; 2], |current| both(current.size(), current.large_bytes()))
                }
                Op::Txn(nested) => self.put_bytes(nested),
                Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => continue,
            };
            (in_memory, on_disk) = (in_memory + memory, on_disk + disk);
        }
        [in_memory, on_disk]
    }
}
