//! The writes whose responses need no store.
//!
//! A driver builds those responses, and frees the requests, on the threads that send them.

use raft_kv_protocol::api::{Delete, Op, Put, Receipt, Txn, TxnOutcome, TxnResult};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_store::Store;

/// A transaction that has been applied successfully, and whose result is small and follows from its
/// outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub(crate) txn: Txn,
    pub(crate) outcome: TxnOutcome,
    pub(crate) receipt: Receipt,
}

impl Written {
    /// Whether `txn` has executed at most one put or delete, which asks for no previous item.
    #[inline]
    pub(crate) fn suits(txn: &Txn, outcome: &TxnOutcome) -> bool {
        matches!(
            txn.branch(outcome.path & 1 == 1),
            [] | [Op::Put(Put { previous: false, .. }) | Op::Delete(Delete { previous: false, .. })]
        )
    }

    /// Builds the response.
    pub fn into_response(self) -> Response {
        let result = Store::txn_result_without_history(&self.txn, self.outcome)?;
        Ok(Reply::Txn(TxnResult { receipt: Some(self.receipt), ..result }))
    }
}
