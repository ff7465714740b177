//! Executes the load's calls through etcd's KV service.

use super::nodes::{CALL_TIMEOUT, INVALID_TOKEN, Link, Nodes, below, equals, range_op};
use super::users::Users;
use crate::value;
use raft_kv_etcd_api::etcdserverpb::compare::TargetUnion;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use raft_kv_etcd_api::etcdserverpb::response_op::Response as Answer;
use raft_kv_etcd_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_sim::linearizability::{Call, Outcome};
use std::error::Error as _;
use std::time::Duration;
use tonic::{Code, Response, Status};

/// The prefix of the load's keys.
pub(crate) const PREFIX: &str = "load/";

/// Probability that a client moves to a random node before a call, so that faulty nodes keep
/// getting calls.
const MOVE_PERCENT: u64 = 2;

/// A client that stays at one node until a call fails.
pub(crate) struct Kv {
    nodes: Nodes,
    node: Option<usize>,
    timeout: Duration,
    has_stale_reads: bool,
}

/// What the error of a call says about its effect.
pub(crate) enum Failure {
    NotExecuted,
    Unknown,
    /// No fault explains this error.
    Unexpected(String),
}

impl Kv {
    /// With `has_stale_reads`, its reads are serializable, which makes them local to its node.
    pub(crate) fn new(users: &mut Users, timeout: Duration, has_stale_reads: bool) -> Self {
        Self { nodes: users.client(), node: None, timeout, has_stale_reads }
    }

    /// Returns the node for the next call, or `None` if the one that it tried does not answer. Like
    /// etcd's client, it sends no write on a connection that is not known to work.
    pub(crate) async fn connect(&mut self) -> Option<usize> {
        if self.node.is_none() || self.nodes.random.chance(MOVE_PERCENT) {
            let (node, key) = (self.nodes.any(), below(PREFIX).key);
            let probe = RangeRequest { key, serializable: true, ..Default::default() };
            let probe = async |link| KvClient::new(link).range(probe).await;
            self.node = self.nodes.call_at(node, CALL_TIMEOUT, probe).await.ok().map(|_| node);
        }
        if self.node.is_none() {
            self.nodes.pause(20).await;
        }
        self.node
    }

    /// Sends a call once.
    pub(crate) async fn perform(
        &mut self,
        node: usize,
        key: &Bytes,
        call: &Call,
    ) -> Result<Outcome, Failure> {
        let send = async |link| send(link, key, call, self.has_stale_reads).await;
        let result = self.nodes.call_at(node, self.timeout, send).await;
        self.node = result.is_ok().then_some(node);
        result.map_err(|status| classify(&status))
    }
}

/// Sends a call as a Range, Put or DeleteRange or, if it has a condition, as a Txn.
async fn send(
    link: Link,
    name: &Bytes,
    call: &Call,
    serializable: bool,
) -> Result<Response<Outcome>, Status> {
    let (mut client, key) = (KvClient::new(link), || name.to_vec().into());
    let get = RangeRequest { key: key(), ..Default::default() };
    let (request, condition) = match call {
        Call::Get => {
            (Request::RequestRange(RangeRequest { serializable, ..get.clone() }), &Condition::Any)
        }
        Call::Set { value, condition } => {
            let value = value::full(value).to_vec().into();
            let put = PutRequest { key: key(), value, prev_kv: true, ..Default::default() };
            (Request::RequestPut(put), condition)
        }
        Call::Delete { condition } => {
            let delete = DeleteRangeRequest { key: key(), ..Default::default() };
            (Request::RequestDeleteRange(delete), condition)
        }
    };
    let operand = match condition {
        Condition::Any => None,
        Condition::Absent => Some(TargetUnion::CreateRevision(0)),
        Condition::Value(value) => Some(TargetUnion::Value(value.to_vec().into())),
        Condition::Revision(revision) => Some(TargetUnion::ModRevision(revision.0.cast_signed())),
    };
    let answer = match (request, operand) {
        (Request::RequestRange(get), None) => {
            Some(Answer::ResponseRange(client.range(get).await?.into_inner()))
        }
        (Request::RequestPut(put), None) => {
            Some(Answer::ResponsePut(client.put(put).await?.into_inner()))
        }
        (Request::RequestDeleteRange(delete), None) => {
            Some(Answer::ResponseDeleteRange(client.delete_range(delete).await?.into_inner()))
        }
        (request, operand) => {
            let txn = TxnRequest {
                compare: operand.map(|operand| equals(name, operand)).into_iter().collect(),
                success: vec![RequestOp { request: Some(request) }],
                failure: vec![range_op(get)],
            };
            client.txn(txn).await?.into_inner().responses.pop().and_then(|last| last.response)
        }
    };
    let outcome = answer.and_then(|answer| outcome(call, answer));
    outcome.map(Response::new).ok_or_else(|| Status::data_loss("the response is incomplete"))
}

fn outcome(call: &Call, answer: Answer) -> Option<Outcome> {
    let revision = |number: i64| Revision(number.cast_unsigned());
    let (header, existed) = match answer {
        Answer::ResponsePut(put) => (put.header, put.prev_kv.is_some()),
        Answer::ResponseDeleteRange(delete) => (delete.header, delete.deleted > 0),
        Answer::ResponseRange(range) => {
            let found = range.kvs.first().map(|it| (it.value.to_vec(), revision(it.mod_revision)));
            return Some(match (call, found) {
                (Call::Get, None) => Outcome::NotFound,
                (Call::Get, Some((value, revision))) => {
                    Outcome::Value { value: value.into(), revision }
                }
                (_, found) => Outcome::ConditionFailed { revision: found.map(|it| it.1) },
            });
        }
        Answer::ResponseTxn(_) => return None,
    };
    Some(Outcome::Written { revision: revision(header?.revision), existed })
}

/// Only a node's own refusal proves that a call was not executed. The code does not, because a
/// timeout and a broken connection are `Unavailable` too.
fn classify(status: &Status) -> Failure {
    match status.message() {
        "etcdserver: no leader"
        | "etcdserver: too many requests"
        | "etcdserver: mvcc: database space exceeded"
        | INVALID_TOKEN => Failure::NotExecuted,
        message if message == Error::Unavailable.to_string() => Failure::NotExecuted,
        // The error is one of TCP, TLS or HTTP/2, which can have almost any code.
        _ if status.source().is_some() => Failure::Unknown,
        message => match status.code() {
            // These are the codes of timeouts, and of responses that break off.
            Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal => Failure::Unknown,
            code => Failure::Unexpected(format!("unexpected gRPC error: {code:?}: {message}")),
        },
    }
}
