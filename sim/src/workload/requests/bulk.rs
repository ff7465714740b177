//! The requests of a large seed, which fill the store with numbered keys and drain it again.

use super::{Generator, TTL_MAX};
use raft_kv_protocol::api::{Delete, KeyRange, Op, Put, Txn, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::TXN_OPS_DEFAULT;
use raft_kv_protocol::id::LeaseId;

/// No other client deletes these keys. Some are too long to be stored inline.
fn key(number: u64) -> Bytes {
    let suffix = if number.is_multiple_of(7) { "/of/a/long/path".repeat(4) } else { String::new() };
    format!("e/{number:04}{suffix}").into()
}

impl Generator<'_> {
    fn bulk_number(&mut self) -> u64 {
        self.random.below(self.options.bulk_keys.into())
    }

    pub(super) fn bulk_key(&mut self) -> Bytes {
        key(self.bulk_number())
    }

    /// A range of up to `width` numbered keys.
    pub(super) fn bulk_range(&mut self, width: u64) -> KeyRange {
        let first = self.bulk_number();
        KeyRange::Between { start: key(first), end: key(first + self.random.between(1, width)) }
    }

    /// Puts many keys in one revision: ascending, descending or scattered.
    pub(in crate::workload) fn fill(&mut self) -> Write {
        let (first, count) = (self.bulk_number(), u64::from(self.options.bulk_keys));
        let stride = self.random.pick(&[1, count - 1, 37]);
        let lease = self.lease.filter(|_| self.one_in(4));
        let puts = (0..count).take(TXN_OPS_DEFAULT).map(|step| {
            let key = key((first + step * stride) % count);
            Op::Put(Put { lease, ..Put::new(key, self.value()) })
        });
        Write::Txn(Txn { success: puts.collect(), ..Txn::default() })
    }

    /// Deletes one wide range, which empties nodes of the tree, or many narrow ones, which leaves
    /// nodes to merge.
    pub(in crate::workload) fn drain(&mut self) -> Write {
        let keys = u64::from(self.options.bulk_keys);
        let (ranges, width) = self.random.pick(&[(1, keys), (60, keys / 30)]);
        let previous = self.one_in(2);
        let delete = |_| Op::Delete(Delete { keys: self.bulk_range(width), previous });
        Write::Txn(Txn { success: (0..ranges).map(delete).collect(), ..Txn::default() })
    }

    /// Grants leases that expire together. The first becomes the generator's own.
    pub(in crate::workload) fn grants(&mut self) -> Vec<Write> {
        let (first, ttl) = (self.random.between(1, 1_000), self.random.between(1, TTL_MAX));
        self.lease = Some(LeaseId(first));
        let ids = (first..).take(self.options.leases.into());
        ids.map(|id| Write::Grant { id: Some(LeaseId(id)), ttl }).collect()
    }
}
