//! One client's gRPC connections to all nodes, and its log-in.

use super::users::PASSWORD;
use crate::random::Random;
use raft_kv_etcd_api::etcdserverpb::auth_client::AuthClient;
use raft_kv_etcd_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request as Op;
use raft_kv_etcd_api::etcdserverpb::{
    AuthenticateRequest, Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use raft_kv_etcd_api::mvccpb::KeyValue;
use raft_kv_net::tls::Connector;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// Shorter than a lease, so that its holder can try another node in time.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The error after which etcd's client logs in again.
pub(super) const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

/// A gRPC connection with a user's token, if there is one.
pub(crate) type Link = InterceptedService<Channel, Token>;

#[derive(Clone)]
pub(crate) struct Token(pub(crate) Option<String>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        }
        Ok(request)
    }
}

/// One client's access to the cluster.
pub(crate) struct Nodes {
    channels: Vec<Channel>,
    /// The user as whom it logs in by password. Otherwise its certificate counts, if it has one.
    user: Option<&'static str>,
    token: Token,
    /// How often this client and its forks have had to log in again.
    pub(super) ended_tokens: Rc<Cell<usize>>,
    pub(super) random: Random,
}

impl Nodes {
    pub(super) fn new(
        addresses: &[String],
        tls: Option<&Connector>,
        user: Option<&'static str>,
        random: Random,
    ) -> Self {
        let channels = addresses.iter().map(|address| channel(address, tls)).collect();
        Self { channels, user, token: Token(None), ended_tokens: Rc::default(), random }
    }

    /// Returns the same connections and credentials for another client.
    pub(super) fn fork(&mut self) -> Self {
        let (channels, ended_tokens) = (self.channels.clone(), self.ended_tokens.clone());
        let random = self.random.fork();
        Self { channels, user: self.user, token: Token(None), ended_tokens, random }
    }

    /// Returns a random node, which may be down or not a member.
    pub(super) fn any(&mut self) -> usize {
        self.random.below(self.channels.len() as u64) as usize
    }

    /// Returns the connection to a node. Logs in there first if this client needs a token.
    async fn link(&mut self, node: usize) -> Result<Link, Status> {
        let channel = self.channels[node].clone();
        if let (Some(user), None) = (self.user, &self.token.0) {
            let request = AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
            let answer = AuthClient::new(channel.clone()).authenticate(request).await?;
            self.token = Token(Some(answer.into_inner().token));
        }
        Ok(InterceptedService::new(channel, self.token.clone()))
    }

    /// Discards the token if that is what `error` asks for, and returns whether it is.
    pub(super) fn on_error(&mut self, error: &str) -> bool {
        let has_ended = error.ends_with(INVALID_TOKEN) && self.token.0.take().is_some();
        self.ended_tokens.update(|count| count + usize::from(has_ended));
        has_ended
    }

    /// Makes a call at a random node. After an error, a write may or may not take effect.
    pub(super) async fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(Link) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let node = self.any();
        self.call_at(node, CALL_TIMEOUT, call).await
    }

    /// Makes a call at `node`, and cancels it after `wait_max`.
    pub(super) async fn call_at<T>(
        &mut self,
        node: usize,
        wait_max: Duration,
        call: impl AsyncFnOnce(Link) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let answer = timeout(wait_max, async { call(self.link(node).await?).await }).await;
        let answer = answer.map_err(|_| no_answer())?;
        answer.map(Response::into_inner).inspect_err(|status| _ = self.on_error(status.message()))
    }

    pub(super) async fn txn(&mut self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call(async |link| KvClient::new(link).txn(request).await).await
    }

    /// Reads the keys under `prefix` linearizably at `revision`, or at the latest if that is 0.
    pub(super) async fn list(
        &mut self,
        prefix: &str,
        revision: i64,
    ) -> Result<Vec<KeyValue>, Status> {
        let request = RangeRequest { revision, ..below(prefix) };
        Ok(self.call(async |link| KvClient::new(link).range(request).await).await?.kvs)
    }

    /// Waits for a random time of up to `max_ms` milliseconds.
    pub(super) async fn pause(&mut self, max_ms: u64) {
        sleep(Duration::from_millis(self.random.below(max_ms + 1))).await;
    }
}

/// Returns a connection that is opened on first use, and again after it breaks.
pub(crate) fn channel(address: &str, tls: Option<&Connector>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    // If only the node learns of a reset, a TLS handshake would wait forever. This is the timeout
    // that gRPC's other implementations have by default.
    let endpoint =
        endpoint.expect("a node's address is valid").connect_timeout(Duration::from_secs(20));
    match tls {
        Some(tls) => endpoint.connect_with_connector_lazy(tls.clone()),
        None => endpoint.connect_lazy(),
    }
}

/// The error of a call that has timed out.
pub(super) fn no_answer() -> Status {
    Status::deadline_exceeded("no answer")
}

/// A read of the keys under `prefix`. All our keys are ASCII.
pub(super) fn below(prefix: &str) -> RangeRequest {
    let range_end = [prefix.as_bytes(), &[0xff]].concat().into();
    RangeRequest { key: prefix.to_owned().into(), range_end, ..Default::default() }
}

/// A put in a transaction.
pub(super) fn put_op(key: String, value: String) -> RequestOp {
    let put = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    RequestOp { request: Some(Op::RequestPut(put)) }
}

/// A read in a transaction.
pub(super) fn range_op(range: RangeRequest) -> RequestOp {
    RequestOp { request: Some(Op::RequestRange(range)) }
}

/// A comparison that holds if a field of `key` equals `operand`.
pub(super) fn equals(key: &[u8], operand: TargetUnion) -> Compare {
    let target = match operand {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    let (key, target) = (key.to_vec().into(), target.into());
    Compare { key, target, target_union: Some(operand), ..Default::default() }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
