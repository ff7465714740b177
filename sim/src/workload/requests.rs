//! Random requests for the whole store: ranges, transactions, leases, compaction and watches.
//!
//! Some are invalid. Nothing here asks the store's own validation; the model is the judge.

mod boundaries;
mod bulk;

use crate::disk::lacks_a_file;
use crate::model::contains;
use crate::model::validity::conflict;
use crate::options::{FuzzOptions, TTL_MAX};
use crate::random::Random;
use crate::workload::unusual::{unusual_key, unusual_keys};
use raft_kv_protocol::api::{
    BackupRecord, ChangeQuery, Compare, Delete, Item, KeyRange, Moment, Op, Put, Range, Read,
    Relation, RevisionBounds, SortBy, Target, Txn, Watch, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{ClaimId, Index, LeaseId, Revision};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::Store;

/// The keys that these requests write. They sort before the keys of the single-key clients, whose
/// linearizability check must know every write to its keys.
const KEYS: [&str; 6] = ["a", "a/1", "a/2", "b", "b/1", "c"];

/// Generates requests near the state that a client has last seen, so that most of them succeed and
/// some hit a boundary.
pub(super) struct Generator<'a> {
    pub(super) random: &'a mut Random,
    pub(super) store: &'a Store,
    /// The client's lease, if it has one.
    pub(super) lease: Option<LeaseId>,
    pub(super) options: FuzzOptions,
    /// Whether the store has no other client, so that any key may be written.
    pub(super) is_alone: bool,
}

impl<'a> Generator<'a> {
    /// A generator with a few ordinary keys, for a client that has last seen `store`.
    pub(super) fn new(random: &'a mut Random, store: &'a Store, lease: Option<LeaseId>) -> Self {
        Self { random, store, lease, options: FuzzOptions::default(), is_alone: false }
    }

    fn is_unusual(&mut self) -> bool {
        self.random.chance(self.options.unusual_ppm)
    }

    fn is_bulk(&mut self) -> bool {
        self.options.bulk_keys > 0 && !self.one_in(8)
    }

    /// A number at which an addition or a conversion may overflow.
    fn extreme(&mut self) -> u64 {
        self.random.pick(&[0, 0, 1, 1 << 32, (1 << 63) - 1, 1 << 63, u64::MAX - 1, u64::MAX])
    }

    /// A number in `min..=max`, unless it is an unusual one.
    fn number(&mut self, min: u64, max: u64) -> u64 {
        if self.is_unusual() { self.extreme() } else { self.random.between(min, max) }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    fn key(&mut self) -> Bytes {
        if self.is_unusual() {
            unusual_key(self.random)
        } else if self.is_bulk() {
            self.bulk_key()
        } else if self.is_alone && self.one_in(2) {
            // With so few letters, many keys are prefixes or direct neighbours of others.
            let length = self.random.pick(&[1, 2, 2, 3]);
            Vec::from_iter((0..length).map(|_| self.random.pick(b"\0/ab\xff"))).into()
        } else {
            self.random.pick(&KEYS).into()
        }
    }

    /// There are few values, so that comparisons hold and sorting has ties.
    fn value(&mut self) -> Bytes {
        if self.is_unusual() {
            return unusual_key(self.random);
        }
        self.random.pick(&["", "x", "y", "a value that is a little longer"]).into()
    }

    /// A range without any key of the single-key clients or of a lock, if there are such clients.
    fn writable_keys(&mut self) -> KeyRange {
        if self.is_alone && self.one_in(4) {
            return match self.random.below(8) {
                0 => {
                    self.random.pick(&[KeyRange::Prefix(Bytes::new()), KeyRange::From("\0".into())])
                }
                1 | 2 => KeyRange::From(self.key()),
                _ => KeyRange::Between { start: self.key(), end: self.key() },
            };
        }
        if self.is_unusual() {
            let keys = unusual_keys(self.random);
            // No unusual bound lies among those keys, so a range has all of them or none.
            if self.is_alone || !contains(&keys, &"key".into()) {
                return keys;
            }
        }
        match self.random.below(3) {
            0 => KeyRange::Key(self.key()),
            1 => KeyRange::Prefix(self.key().max("\0".into())),
            _ if self.is_bulk() => self.bulk_range(40),
            _ => KeyRange::Between { start: self.key(), end: self.random.pick(&["b", "d"]).into() },
        }
    }

    fn keys(&mut self) -> KeyRange {
        match self.random.below(5) {
            _ if self.is_unusual() => unusual_keys(self.random),
            0 | 1 if self.is_bulk() => self.bulk_range(100),
            0 => KeyRange::Prefix(Bytes::new()),
            1 => KeyRange::From(self.key()),
            _ => self.writable_keys(),
        }
    }

    fn revision(&mut self) -> Revision {
        let (oldest, newest) = (self.store.compact_revision().0, self.store.revision().0);
        let between = self.random.between(oldest, newest);
        let choices = [oldest.saturating_sub(2), oldest, between, between, newest, newest + 1];
        Revision(if self.is_unusual() { self.extreme() } else { self.random.pick(&choices).max(1) })
    }

    /// The client's own lease, or one of the IDs that all clients compete for.
    fn lease(&mut self) -> LeaseId {
        if self.is_alone
            && self.one_in(2)
            && let Some(id) = self.existing_lease()
        {
            return id;
        }
        let shared = LeaseId(self.number(1, 2));
        self.lease.filter(|_| !self.one_in(8)).unwrap_or(shared)
    }

    pub(super) fn existing_lease(&mut self) -> Option<LeaseId> {
        let position = self.random.below(self.store.lease_count() as u64);
        self.store.granted_leases().nth(position as usize).map(|(id, _)| id)
    }

    fn bounds(&mut self) -> RevisionBounds {
        let min = if self.one_in(8) { self.revision() } else { Revision(0) };
        RevisionBounds { min, max: self.one_in(8).then(|| self.revision()) }
    }

    pub(super) fn range(&mut self) -> Range {
        use SortBy::{CreateRevision, Key, ModRevision, Value, Version};
        let limit_max = self.random.pick(&[3, 3, self.store.len() as u64 + 1]);
        Range {
            keys: self.keys(),
            revision: self.one_in(4).then(|| self.revision()),
            limit: self.one_in(2).then(|| self.number(1, limit_max)),
            sort_by: self.random.pick(&[Key, Key, Version, CreateRevision, ModRevision, Value]),
            descending: self.one_in(3),
            keys_only: self.one_in(6),
            count_only: self.one_in(10),
            mod_revision: self.bounds(),
            create_revision: self.bounds(),
            bytes_max: self.one_in(4).then(|| self.number(0, 11)),
            skip_count: self.one_in(4),
        }
    }

    fn compare(&mut self) -> Compare {
        use Relation::{Equal, Greater, Less, NotEqual};
        let target = match self.random.below(6) {
            0 => Target::Version(self.number(0, 2).cast_signed()),
            1 if self.one_in(2) => Target::CreateRevision(0),
            1 => Target::CreateRevision(self.revision().0.cast_signed()),
            2 => Target::ModRevision(self.revision().0.cast_signed()),
            3 => Target::Value(self.value()),
            4 => Target::Claim(ClaimId(self.number(0, 2))),
            _ => Target::Lease(if self.one_in(2) { self.lease() } else { LeaseId::NONE }),
        };
        let relation = self.random.pick(&[Equal, NotEqual, Greater, Less]);
        let keys = self.keys();
        let item = if lacks_a_file(self.store) { None } else { self.store.get(keys.start()) };
        let item = item.filter(|_| self.one_in(2));
        Compare { keys, relation, target: item.map_or(target, |item| self.target_near(item)) }
    }

    /// A target that `item` meets exactly, or misses by one.
    fn target_near(&mut self, item: Item) -> Target {
        let offset = self.random.pick(&[-1, 0, 0, 1]);
        match self.random.below(5) {
            0 => Target::Version(item.version.cast_signed() + offset),
            1 => Target::CreateRevision(item.create_revision.0.cast_signed() + offset),
            2 => Target::ModRevision(item.mod_revision.0.cast_signed() + offset),
            3 => Target::Value(item.value.unwrap_or_default()),
            _ => Target::Lease(item.lease.unwrap_or(LeaseId::NONE)),
        }
    }

    fn put(&mut self) -> Put {
        let has_lease = self.one_in(if self.lease.is_some() { 2 } else { 20 });
        Put {
            key: self.key(),
            value: (!self.one_in(16)).then(|| self.value()),
            lease: has_lease.then(|| self.lease()),
            keep_lease: (!has_lease || self.is_unusual()) && self.one_in(12),
            previous: self.one_in(2),
        }
    }

    fn operations(&mut self, depth: u32, may_write: bool) -> Vec<Op> {
        let count = self.random.between(u64::from(depth == 0), 4 - u64::from(depth));
        let mut operations = Vec::new();
        for _ in 0..if self.is_unusual() { count / 2 } else { count } {
            let op = self.operation(depth, may_write);
            // With so few keys, most transactions would otherwise write one of them twice.
            if self.one_in(12) || operations.iter().all(|other| conflict(other, &op).is_none()) {
                operations.push(op);
            }
        }
        operations
    }

    fn operation(&mut self, depth: u32, may_write: bool) -> Op {
        match self.random.below(8) {
            0..3 if may_write => Op::Put(self.put()),
            3 if may_write => {
                Op::Delete(Delete { keys: self.writable_keys(), previous: self.one_in(2) })
            }
            4 if depth < 2 => Op::Txn(self.txn(depth + 1, may_write)),
            5 if may_write => Op::Claim { key: self.key(), id: ClaimId(self.number(1, 2)) },
            _ => Op::Range(self.range()),
        }
    }

    fn txn(&mut self, depth: u32, may_write: bool) -> Txn {
        Txn {
            compare: (0..self.random.below(3)).map(|_| self.compare()).collect(),
            success: self.operations(depth, may_write),
            failure: self.operations(depth, may_write),
        }
    }

    pub(super) fn read(&mut self) -> Read {
        match self.random.below(10) {
            0 | 9 if self.one_in(2) => self.read_of_the_past(),
            0 => Read::History { key: self.key(), before: self.one_in(3).then(|| self.revision()) },
            1 => Read::Lease { id: self.lease(), keys: !self.one_in(4) },
            2 if self.one_in(2) => Read::Leases,
            2 => Read::Hash { revision: self.one_in(2).then(|| self.revision()) },
            3..5 => Read::Txn(self.txn(0, false)),
            _ => Read::Range(self.range()),
        }
    }

    fn read_of_the_past(&mut self) -> Read {
        // Runs last for some seconds, and wall clocks start near 0.
        let time = UnixTime(self.random.below(1 << 24) >> self.random.below(4));
        match self.random.below(4) {
            0 => Read::Usage { prefix: self.range().keys.start().clone(), since: time },
            1 => Read::Log { after: (!self.one_in(8)).then(|| self.index()) },
            _ => {
                let any = Revision(self.random.between(0, self.store.revision().0));
                let moments =
                    [Moment::Time(time), Moment::Revision(self.revision()), Moment::Revision(any)];
                Read::Changes(ChangeQuery {
                    keys: self.range().keys,
                    since: (!self.one_in(3)).then(|| self.random.pick(&moments)),
                    skip: self.random.pick(&[0, 0, 1, 3]),
                    until: self.one_in(4).then(|| self.revision()),
                    previous: self.one_in(2),
                })
            }
        }
    }

    /// A log index that may exist. Not every entry makes a revision.
    fn index(&mut self) -> Index {
        Index(self.revision().0.saturating_mul(self.random.between(1, 4)))
    }

    pub(super) fn write(&mut self) -> Write {
        match self.random.below(16) {
            0 if self.one_in(4) => Write::RecordBackup(BackupRecord {
                index: self.index(),
                revision: self.revision(),
                time: UnixTime(0),
                is_continuous: true,
            }),
            // A standalone run compacts at a rate of its own, so that some have a long history.
            0 if self.is_alone && !self.one_in(8) => Write::KeepAlive { id: self.lease() },
            0 if self.one_in(12) => Write::Purge,
            0 if self.one_in(6) => Write::PurgeKeys(self.keys()),
            0 => Write::Compact { revision: self.revision() },
            1 if self.one_in(3) => Write::Revoke { id: self.lease() },
            2..5 if self.lease.is_none() => Write::Grant {
                id: self.one_in(3).then(|| self.lease()),
                ttl: self.random.between(1, TTL_MAX),
            },
            _ => Write::Txn(self.txn(0, true)),
        }
    }

    /// A transaction with one operation. A user with few permissions may execute few longer ones.
    pub(super) fn short_write(&mut self) -> Write {
        let op = if self.one_in(4) {
            Op::Delete(Delete { keys: self.writable_keys(), previous: self.one_in(2) })
        } else {
            Op::Put(self.put())
        };
        let compare = self.one_in(4).then(|| self.compare()).into_iter().collect();
        Write::Txn(Txn { compare, success: vec![op], failure: Vec::new() })
    }

    /// A write in one of the shapes that have a compact encoding, or one that narrowly misses them:
    /// compare a key, put or delete it, and otherwise read it.
    pub(super) fn single_key_write(&mut self) -> Write {
        let key = self.key();
        let [compared, deleted, read] = [(); 3].map(|()| {
            if self.one_in(8) { self.writable_keys() } else { KeyRange::Key(key.clone()) }
        });
        let mut compare = Compare { keys: compared, ..self.compare() };
        compare.relation = self.random.pick(&[Relation::Equal, compare.relation]);
        let write = match self.random.below(4) {
            0 => Op::Delete(Delete { keys: deleted, previous: self.one_in(2) }),
            1 => Op::Put(Put { key, ..self.put() }),
            _ => Op::Put(Put::new(key, self.value())),
        };
        let read =
            if self.one_in(4) { Range { keys: read, ..self.range() } } else { Range::new(read) };
        Write::Txn(Txn {
            compare: (!self.one_in(4)).then_some(compare).into_iter().collect(),
            success: vec![write],
            failure: self.one_in(2).then_some(Op::Range(read)).into_iter().collect(),
        })
    }

    pub(super) fn watch(&mut self) -> Watch {
        let keys = self.keys();
        // Only the fuzz client watches an empty range, because the others insist on their watches.
        let is_kept = self.options.unusual_ppm > 0 || contains(&keys, keys.start());
        Watch {
            keys: if is_kept { keys } else { KeyRange::Prefix(Bytes::new()) },
            from_revision: (!self.one_in(3)).then(|| self.revision()),
            previous: self.one_in(2),
            no_puts: self.one_in(8),
            no_deletes: self.one_in(8),
        }
    }
}
