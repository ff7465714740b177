//! The memory of ranges that are sorted by value.
//!
//! A sort holds the values that it selects, even if its range returns only their keys. They and the
//! results before it count against the limit on a reply (docs/design/formats.md). So a request can
//! be too large although its reply would fit (seed 138044142).

use crate::model::{Model, contains};
use raft_kv_protocol::api::{
    Op, OpResult, Range, RangeResult, Read, SortBy, Txn, TxnResult, Write,
};
use raft_kv_protocol::config::SMALL_BYTES_MAX;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::{Reply, Response};

impl Model {
    /// Whether `response` rightly refuses `read` for the memory of a sort.
    pub(crate) fn allows_refused_sort(
        &self,
        read: &Read,
        expected: &Response,
        response: &Response,
    ) -> bool {
        let Err(Error::TooLarge { .. }) = response else { return false };
        let peak_bytes = match (read, expected) {
            (Read::Range(range), Ok(Reply::Range(result))) => self.held_bytes(range, result, false),
            (Read::Txn(txn), Ok(Reply::Txn(result))) => self.peak_bytes(txn, result, false),
            _ => 0,
        };
        peak_bytes > self.limits.reply_bytes_max
    }

    /// Whether `response` rightly omits the result of `write`, because a sort takes too much memory
    /// or lacks a value.
    pub(crate) fn allows_omitted_sort(
        &self,
        write: &Write,
        expected: &Response,
        response: &Response,
    ) -> bool {
        let (Write::Txn(txn), Ok(Reply::Txn(result))) = (write, expected) else { return false };
        let TxnResult { revision, succeeded, .. } = *result;
        *response == Err(Error::ResultOmitted { revision, succeeded })
            && (self.peak_bytes(txn, result, true) > self.limits.reply_bytes_max
                || self.sorts_erased(txn))
    }

    /// The most memory that one sort of `txn` and the results before it may take.
    fn peak_bytes(&self, txn: &Txn, result: &TxnResult, is_write: bool) -> usize {
        let ops = if result.succeeded { &txn.success } else { &txn.failure };
        let mut earlier = TxnResult { results: Vec::new(), ..result.clone() };
        let mut peak_bytes = 0;
        for (op, op_result) in ops.iter().zip(&result.results) {
            let sort_bytes = match (op, op_result) {
                (Op::Range(range), OpResult::Range(found)) => {
                    self.held_bytes(range, found, is_write)
                }
                (Op::Txn(nested), OpResult::Txn(found)) => self.peak_bytes(nested, found, is_write),
                _ => 0,
            };
            if sort_bytes > 0 {
                let earlier_bytes = Reply::Txn(earlier.clone()).size().memory();
                peak_bytes = peak_bytes.max(earlier_bytes + sort_bytes);
            }
            earlier.results.push(op_result.clone());
        }
        peak_bytes
    }

    /// The most bytes of large values that the sort of `range` may hold.
    fn held_bytes(&self, range: &Range, result: &RangeResult, is_write: bool) -> usize {
        if range.sort_by != SortBy::Value || range.count_only {
            return 0;
        }
        let revision = range.revision.unwrap_or(result.revision);
        let mut items = Vec::from_iter(self.keys(revision).values());
        // In the middle of a write, a range may still see what a later operation replaces.
        if is_write && range.revision.is_none() {
            items.extend(self.changes(revision).iter().flat_map(|change| &change.previous));
        }
        items.retain(|item| contains(&range.keys, &item.key));
        let values = items.iter().filter_map(|item| item.value.as_ref());
        let mut lengths = Vec::from_iter(values.map(|value| value.len()));
        lengths.retain(|length| *length > SMALL_BYTES_MAX);
        lengths.order();
        // Besides the result, it holds the value that tells whether more follow, and a candidate.
        let count = range.limit.map_or(u64::MAX, |limit| limit.saturating_add(2));
        lengths.iter().rev().take(usize::try_from(count).unwrap_or(usize::MAX)).sum()
    }
}
