//! Checks what a node says about the state from which it answers.
//!
//! Every local read is checked against the entry that its node had applied when the read arrived.
//! The term of that entry therefore never makes old data look new.

use crate::checker::{Check, Checker, Property, View, ensure};
use raft_kv_protocol::request::Reply;
use raft_kv_replica::{Effects, Freshness};

impl Checker {
    /// Checks the node's [`Freshness`] after a step with these `effects`.
    pub(super) fn check_freshness(&self, view: &View<'_>, effects: &Effects) -> Check {
        let (node, Freshness { applied, answered_term, .. }) = (view.node, view.freshness);
        let term_at = |index| self.committed_term(index).unwrap_or_default();
        let index = if view.is_loading { Default::default() } else { view.applied };
        ensure((applied.index, applied.term) == (index, term_at(index)), Property::Model, || {
            format!("node {node} reports entry {applied} for a store that ends at entry {index}")
        })?;
        let receipts = effects.reply.iter().filter_map(|(_, response)| match response {
            Ok(Reply::Txn(txn)) => txn.receipt,
            _ => None,
        });
        let lowest = receipts.map(|it| term_at(it.index)).fold(applied.term, Ord::max);
        let terms = lowest..=term_at(self.committed());
        ensure(terms.contains(&answered_term), Property::Model, || {
            format!("node {node} answers with term {answered_term}, which is not in {terms:?}")
        })
    }
}
