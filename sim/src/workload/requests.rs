//! Random requests for the whole store: ranges, transactions, leases, compaction and watches.

use crate::random::Random;
use raft_core::bytes::Bytes;
use raft_core::id::{LeaseId, Revision};
use raft_core::store::command::{Read, Write};
use raft_core::store::range::{KeyRange, Range, RevisionBounds, SortBy};
use raft_core::store::txn::{Compare, Delete, Op, Put, Relation, Target, Txn};
use raft_core::store::watch::Watch;

/// The keys that these requests write. They sort before the keys of the single-key clients, whose
/// linearizability check must know every write to its keys.
const KEYS: [&str; 6] = ["a", "a/1", "a/2", "b", "b/1", "c"];

/// The longest time to live that a client requests, in seconds.
pub(crate) const TTL_MAX: u64 = 3;

/// Generates requests near the state that a client has last seen, so that most of them succeed and
/// some hit a boundary.
pub(super) struct Generator<'a> {
    pub(super) random: &'a mut Random,
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    /// The client's lease, if it has one.
    pub(super) lease: Option<LeaseId>,
}

impl Generator<'_> {
    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    fn key(&mut self) -> Bytes {
        self.random.pick(&KEYS).into()
    }

    /// There are few values, so that comparisons hold and sorting has ties.
    fn value(&mut self) -> Bytes {
        self.random.pick(&["", "x", "y", "a value that is a little longer"]).into()
    }

    fn writable_keys(&mut self) -> KeyRange {
        match self.random.below(3) {
            0 => KeyRange::Key(self.key()),
            1 => KeyRange::Prefix(self.key()),
            _ => KeyRange::Between { start: self.key(), end: self.random.pick(&["b", "d"]).into() },
        }
    }

    fn keys(&mut self) -> KeyRange {
        match self.random.below(5) {
            0 => KeyRange::Prefix(Bytes::new()),
            1 => KeyRange::From(self.key()),
            _ => self.writable_keys(),
        }
    }

    fn revision(&mut self) -> Revision {
        let (oldest, newest) = (self.compacted.0, self.revision.0);
        let between = self.random.between(oldest, newest);
        let choices = [oldest.saturating_sub(2), oldest, between, between, newest, newest + 1];
        Revision(self.random.pick(&choices).max(1))
    }

    /// The client's own lease, or one of the IDs that all clients compete for.
    fn lease(&mut self) -> LeaseId {
        let shared = LeaseId(self.random.between(1, 2));
        self.lease.filter(|_| !self.one_in(8)).unwrap_or(shared)
    }

    fn bounds(&mut self) -> RevisionBounds {
        let min = if self.one_in(8) { self.revision() } else { Revision(0) };
        RevisionBounds { min, max: self.one_in(8).then(|| self.revision()) }
    }

    fn range(&mut self) -> Range {
        use SortBy::{CreateRevision, Key, ModRevision, Value, Version};
        Range {
            keys: self.keys(),
            revision: self.one_in(4).then(|| self.revision()),
            limit: self.one_in(2).then(|| self.random.between(1, 3)),
            sort_by: self.random.pick(&[Key, Key, Version, CreateRevision, ModRevision, Value]),
            descending: self.one_in(3),
            keys_only: self.one_in(6),
            count_only: self.one_in(10),
            mod_revision: self.bounds(),
            create_revision: self.bounds(),
            bytes_max: self.one_in(4).then(|| self.random.below(12)),
            skip_count: self.one_in(4),
        }
    }

    fn compare(&mut self) -> Compare {
        use Relation::{Equal, Greater, Less, NotEqual};
        let target = match self.random.below(5) {
            0 => Target::Version(self.random.below(3).cast_signed()),
            1 => Target::CreateRevision(self.random.pick(&[0, self.compacted.0.cast_signed()])),
            2 => Target::ModRevision(self.revision().0.cast_signed()),
            3 => Target::Value(self.value()),
            _ => Target::Lease(if self.one_in(2) { self.lease() } else { LeaseId::NONE }),
        };
        let relation = self.random.pick(&[Equal, NotEqual, Greater, Less]);
        Compare { keys: self.keys(), relation, target }
    }

    fn put(&mut self) -> Put {
        let has_lease = self.one_in(if self.lease.is_some() { 2 } else { 20 });
        Put {
            key: self.key(),
            value: (!self.one_in(16)).then(|| self.value()),
            lease: has_lease.then(|| self.lease()),
            keep_lease: !has_lease && self.one_in(12),
            previous: self.one_in(2),
        }
    }

    fn operations(&mut self, depth: u32, may_write: bool) -> Vec<Op> {
        let count = self.random.between(u64::from(depth == 0), 4 - u64::from(depth));
        let operation = |_| match self.random.below(8) {
            0..3 if may_write => Op::Put(self.put()),
            3 if may_write => {
                Op::Delete(Delete { keys: self.writable_keys(), previous: self.one_in(2) })
            }
            4 if depth < 2 => Op::Txn(self.txn(depth + 1, may_write)),
            _ => Op::Range(self.range()),
        };
        (0..count).map(operation).collect()
    }

    fn txn(&mut self, depth: u32, may_write: bool) -> Txn {
        loop {
            let txn = Txn {
                compare: (0..self.random.below(3)).map(|_| self.compare()).collect(),
                success: self.operations(depth, may_write),
                failure: self.operations(depth, may_write),
            };
            if txn.validate().is_ok() {
                return txn;
            }
        }
    }

    pub(super) fn read(&mut self) -> Read {
        match self.random.below(10) {
            0 => Read::History { key: self.key(), before: self.one_in(3).then(|| self.revision()) },
            1 => Read::Lease { id: self.lease(), keys: !self.one_in(4) },
            2 if self.one_in(2) => Read::Leases,
            2..5 => Read::Txn(self.txn(0, false)),
            _ => Read::Range(self.range()),
        }
    }

    pub(super) fn write(&mut self) -> Write {
        match self.random.below(16) {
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
        let txn = Txn { compare, success: vec![op], failure: Vec::new() };
        if txn.validate().is_ok() { Write::Txn(txn) } else { self.write() }
    }

    pub(super) fn watch(&mut self) -> Watch {
        let keys = self.keys();
        Watch {
            keys: if keys.is_empty() { KeyRange::Prefix(Bytes::new()) } else { keys },
            from_revision: (!self.one_in(3)).then(|| self.revision()),
            previous: self.one_in(2),
            no_puts: self.one_in(8),
            no_deletes: self.one_in(8),
        }
    }
}
