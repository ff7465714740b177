//! Clients whose calls must never succeed: those without the permission, and one whose token a
//! change of its password has ended. That change also makes the permitted clients log in again.
//!
//! The audit of the load's keys finds a forbidden write that took effect without an answer.

use super::kv;
use super::nodes::{INVALID_TOKEN, Link, Nodes, below, put_op};
use super::users::{BY_PASSWORD, OUTSIDE, PASSWORD, Users};
use super::watches;
use crate::coverage::Coverage;
use futures_util::stream;
use raft_kv_etcd_api::etcdserverpb::auth_client::AuthClient;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::{
    AuthUserChangePasswordRequest, DeleteRangeRequest, RangeRequest, TxnRequest,
};
use std::cell::Cell;
use std::rc::Rc;
use tokio::task::JoinSet;
use tonic::{Response, Status};

/// The longest pause between two attempts to change the password, in milliseconds.
const CHANGE_PAUSE_MS: u64 = 4_000;

/// The errors with which a node refuses a caller.
const REFUSALS: [&str; 3] =
    ["etcdserver: permission denied", "etcdserver: user name is empty", INVALID_TOKEN];

/// A handle to the running clients. Each ends at its first violation.
pub(super) struct Intruders {
    shared: Rc<Shared>,
    ended_tokens: Rc<Cell<usize>>,
    clients: JoinSet<Result<(), String>>,
}

#[derive(Default)]
struct Shared {
    is_stopped: Cell<bool>,
    refusals: Cell<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Attempt {
    /// A transaction with a forbidden put beside one that the outsider may make.
    Txn,
    Delete,
    Read,
    LocalRead,
    Watch,
}

impl Intruders {
    /// Returns `None` if authentication is off.
    pub(super) fn start(users: &mut Users) -> Option<Self> {
        users.outsiders.first()?;
        let (shared, mut clients) = (Rc::new(Shared::default()), JoinSet::new());
        for (number, nodes) in (1..).zip(&mut users.outsiders) {
            clients.spawn_local(intrude(number, nodes.fork(), shared.clone()));
        }
        let (root, user) = (users.root.fork(), users.by_password.fork());
        clients.spawn_local(use_ended_tokens(root, user, shared.clone()));
        Some(Self { shared, ended_tokens: users.by_password.ended_tokens.clone(), clients })
    }

    /// Stops the clients, and returns their violations.
    pub(super) async fn finish(self, coverage: &mut Coverage) -> Vec<String> {
        self.shared.is_stopped.set(true);
        let results = self.clients.join_all().await;
        coverage.require("forbidden calls refused", self.shared.refusals.get());
        coverage.require("ended tokens replaced", self.ended_tokens.get());
        results.into_iter().filter_map(Result::err).collect()
    }
}

impl Shared {
    /// Fails if a forbidden call has succeeded. An error due to a fault is not counted.
    fn judge<T>(&self, what: &str, answer: Result<T, Status>) -> Result<(), String> {
        let status = answer.err().ok_or_else(|| format!("{what} succeeded"))?;
        let is_refusal = REFUSALS.iter().any(|text| status.message().ends_with(text));
        self.refusals.update(|count| count + usize::from(is_refusal));
        Ok(())
    }
}

async fn intrude(number: u32, mut nodes: Nodes, shared: Rc<Shared>) -> Result<(), String> {
    use Attempt::{Delete, LocalRead, Read, Txn, Watch};
    while !shared.is_stopped.get() {
        nodes.pause(150).await;
        let attempt = nodes.random.pick(&[Txn, Delete, Read, LocalRead, Watch]);
        let answer = nodes.call(async |link| attempt.send(link).await.map(Response::new)).await;
        shared.judge(&format!("a forbidden {attempt:?} of outsider {number}"), answer)?;
    }
    Ok(())
}

impl Attempt {
    async fn send(self, link: Link) -> Result<(), Status> {
        let (mut kv, keys) = (KvClient::new(link.clone()), below(kv::PREFIX));
        match self {
            Self::Txn => {
                let mut txn = forbidden_put();
                txn.success.insert(0, put_op(OUTSIDE.to_owned(), String::new()));
                kv.txn(txn).await.map(drop)
            }
            Self::Delete => {
                let RangeRequest { key, range_end, .. } = keys;
                kv.delete_range(DeleteRangeRequest { key, range_end, prev_kv: false })
                    .await
                    .map(drop)
            }
            Self::Read | Self::LocalRead => {
                let serializable = matches!(self, Self::LocalRead);
                kv.range(RangeRequest { serializable, limit: 1, ..keys }).await.map(drop)
            }
            Self::Watch => {
                let requests = stream::iter([watches::create(0)]);
                let mut responses = WatchClient::new(link).watch(requests).await?.into_inner();
                match responses.message().await? {
                    Some(first) if !first.canceled => Ok(()),
                    first => Err(Status::aborted(first.unwrap_or_default().cancel_reason)),
                }
            }
        }
    }
}

/// Repeatedly gets a token, sets the same password anew, and writes with that token.
async fn use_ended_tokens(
    mut root: Nodes,
    mut user: Nodes,
    shared: Rc<Shared>,
) -> Result<(), String> {
    while !shared.is_stopped.get() {
        user.pause(100).await;
        if user.list(watches::PREFIX, 0).await.is_err() {
            continue;
        }
        let (name, password) = (BY_PASSWORD.to_owned(), PASSWORD.to_owned());
        let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
        if root
            .call(async |link| AuthClient::new(link).user_change_password(change).await)
            .await
            .is_ok()
        {
            shared.judge("a put with an ended token", user.txn(forbidden_put()).await)?;
            user.pause(CHANGE_PAUSE_MS).await;
        }
    }
    Ok(())
}

/// A put of a key that the load never writes.
fn forbidden_put() -> TxnRequest {
    let put = put_op(format!("{}forbidden", kv::PREFIX), String::new());
    TxnRequest { success: vec![put], ..Default::default() }
}
