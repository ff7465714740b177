//! Clients that move amounts between accounts in transactions of several keys. A missing account
//! holds 0, so the balances must add up to 0 in every read.

use super::nodes::{Nodes, below, equals, put_op, range_op, text};
use super::users::Users;
use crate::coverage::Coverage;
use raft_kv_etcd_api::etcdserverpb::TxnRequest;
use raft_kv_etcd_api::etcdserverpb::compare::TargetUnion;
use raft_kv_etcd_api::etcdserverpb::response_op::Response;
use raft_kv_etcd_api::mvccpb::KeyValue;
use std::cell::Cell;
use std::rc::Rc;
use tokio::task::JoinSet;

pub(super) const PREFIX: &str = "bank/";
const ACCOUNTS: u64 = 5;
const TELLERS: usize = 3;

/// A handle to the running clients. Each ends at its first violation.
pub(super) struct Bank {
    shared: Rc<Shared>,
    tellers: JoinSet<Result<(), String>>,
}

#[derive(Default)]
struct Shared {
    is_stopped: Cell<bool>,
    transfers: Cell<usize>,
    /// Transfers that were refused because an account had changed since it was read.
    conflicts: Cell<usize>,
}

impl Bank {
    pub(super) fn start(users: &mut Users) -> Self {
        let (shared, mut tellers) = (Rc::new(Shared::default()), JoinSet::new());
        for _ in 0..TELLERS {
            tellers.spawn_local(make_transfers(users.client(), shared.clone()));
        }
        Self { shared, tellers }
    }

    /// Stops the clients, and returns their violations.
    pub(super) async fn finish(self, coverage: &mut Coverage) -> Vec<String> {
        self.shared.is_stopped.set(true);
        let results = self.tellers.join_all().await;
        coverage.require("bank transfers", self.shared.transfers.get());
        coverage.note("conflicting transfers", self.shared.conflicts.get());
        results.into_iter().filter_map(Result::err).collect()
    }
}

async fn make_transfers(mut nodes: Nodes, shared: Rc<Shared>) -> Result<(), String> {
    while !shared.is_stopped.get() {
        nodes.pause(30).await;
        let Ok(accounts) = nodes.list(PREFIX, 0).await else { continue };
        check_total(&accounts)?;
        let from = nodes.random.below(ACCOUNTS);
        let to = (from + 1 + nodes.random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = 1 + nodes.random.below(1_000).cast_signed();
        let mut txn = TxnRequest { failure: vec![range_op(below(PREFIX))], ..Default::default() };
        for (account, change) in [(from, -amount), (to, amount)] {
            let key = format!("{PREFIX}{account}");
            let old = accounts.iter().find(|item| item.key == key);
            let revision = old.map_or(0, |item| item.mod_revision);
            txn.compare.push(equals(key.as_bytes(), TargetUnion::ModRevision(revision)));
            txn.success
                .push(put_op(key, (old.and_then(balance).unwrap_or(0) + change).to_string()));
        }
        txn.success.push(range_op(below(PREFIX)));
        let Ok(mut answer) = nodes.txn(txn).await else { continue };
        match answer.responses.pop().and_then(|last| last.response) {
            Some(Response::ResponseRange(range)) => check_total(&range.kvs)?,
            other => return Err(format!("a transfer's read returned {other:?}")),
        }
        let count = if answer.succeeded { &shared.transfers } else { &shared.conflicts };
        count.update(|count| count + 1);
    }
    Ok(())
}

fn balance(account: &KeyValue) -> Option<i64> {
    text(&account.value).parse().ok()
}

fn check_total(accounts: &[KeyValue]) -> Result<(), String> {
    match accounts.iter().map(balance).sum() {
        Some(0_i64) => Ok(()),
        _ => Err(format!("the bank's balances do not add up to 0: {accounts:?}")),
    }
}
