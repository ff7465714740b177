//! Maps the requests of each API to the [`Series`] that counts them.

use crate::api::etcd;
use crate::metrics::requests::{Outcome, Requests, Series};
use crate::metrics::rpcs::{OpenRpc, Rpc, status_code};
use hashbrown::HashMap;
use hyper::{Method, StatusCode};
use raft_kv_core::request::Request;
use raft_kv_core::store::command::{Read, Write};
use raft_kv_core::store::range::{KeyRange, Range};
use std::sync::Arc;
use std::time::Instant;
use tonic::Code;

/// The calls of the etcd API that wait for other clients.
pub(super) const BLOCKING_CALLS: [&str; 3] = ["Lock.Lock", "Election.Campaign", "Election.Observe"];

/// Defines a struct with one series per field. The name of a field is its `method` label.
macro_rules! methods {
    ($name:ident, $api:literal: $($method:ident),*) => {
        #[derive(Debug)]
        struct $name {
            $($method: Arc<Series>),*
        }

        impl $name {
            fn register(requests: &Requests) -> Self {
                Self { $($method: requests.register($api, stringify!($method), false)),* }
            }
        }
    };
}

methods!(Http, "http": get, put, delete, watch, status);

methods!(
    WebSocket, "websocket":
    set, delete, txn, compact, lease_grant, lease_keep_alive, lease_revoke, lease_read, get, range,
    history, status, member_change, transfer, auth, other
);

/// The series of all methods.
#[derive(Debug)]
pub struct Methods {
    websocket: WebSocket,
    http: Http,
    /// The calls of gRPC and of the JSON gateway, by path.
    etcd: HashMap<String, (Arc<Series>, Arc<Rpc>)>,
    /// The same calls, by a name such as `KV.Put`.
    rpcs: HashMap<String, Arc<Rpc>>,
}

impl Methods {
    /// Registers the methods of all APIs.
    pub fn new(requests: &Requests) -> Self {
        let mut rpcs = HashMap::<String, Arc<Rpc>>::new();
        let register = |(path, api, name): (String, &'static str, String)| {
            let series = requests.register(api, &name, BLOCKING_CALLS.contains(&name.as_str()));
            (path, (series, rpcs.entry(name).or_default().clone()))
        };
        Self {
            websocket: WebSocket::register(requests),
            http: Http::register(requests),
            etcd: etcd::calls().into_iter().map(register).collect(),
            rpcs,
        }
    }

    /// The counters of a method, by its [name](etcd::method_name).
    pub(crate) fn rpc(&self, name: &str) -> &Rpc {
        &self.rpcs[name]
    }

    /// The series of a request on a WebSocket connection.
    pub fn websocket(&self, request: &Request) -> &Series {
        let methods = &self.websocket;
        match request {
            Request::Write { write, .. } => match write {
                Write::Txn(_) => match write.as_key_write().map(|it| it.value) {
                    Some(Some(_)) => &methods.set,
                    Some(None) => &methods.delete,
                    None => &methods.txn,
                },
                Write::Compact { .. } => &methods.compact,
                Write::Grant { .. } => &methods.lease_grant,
                Write::KeepAlive { .. } | Write::KeepAliveBatch(_) => &methods.lease_keep_alive,
                Write::Revoke { .. } | Write::RevokeOwned(_) => &methods.lease_revoke,
                Write::Auth(_) => &methods.auth,
                _ => &methods.other,
            },
            Request::Read { read, .. } => match read {
                Read::Range(Range { keys: KeyRange::Key(_), .. }) => &methods.get,
                Read::Range(_) => &methods.range,
                Read::Txn(_) => &methods.txn,
                Read::History { .. } | Read::Changes(_) => &methods.history,
                Read::Lease { .. } | Read::Leases | Read::LeasePage { .. } | Read::LeaseUsage => {
                    &methods.lease_read
                }
                Read::Auth(_) => &methods.auth,
                _ => &methods.other,
            },
            Request::Status => &methods.status,
            Request::Change { .. } => &methods.member_change,
            Request::Transfer { .. } => &methods.transfer,
            Request::Finalize { .. } => &methods.other,
        }
    }

    /// Starts to time an HTTP or gRPC request. Probes, scrapes, the page and unknown paths are not
    /// measured.
    pub fn start<B>(&self, request: &hyper::Request<B>) -> Option<Timer<'_>> {
        let (path, http) = (request.uri().path(), &self.http);
        let (started_at, mut rpc) = (Instant::now(), None);
        let series = match *request.method() {
            Method::POST => {
                let (series, counters) = self.etcd.get(path)?;
                rpc = Some(OpenRpc::start(counters.clone(), request.headers(), started_at));
                series
            }
            Method::GET | Method::HEAD if path.starts_with("/v1/kv/") => &http.get,
            Method::PUT if path.starts_with("/v1/kv/") => &http.put,
            Method::DELETE if path.starts_with("/v1/kv/") => &http.delete,
            Method::GET if path.starts_with("/v1/watch/") => &http.watch,
            Method::GET if path == "/v1/status" => &http.status,
            _ => return None,
        };
        Some(Timer { series, started_at, outcome: Outcome::Cancelled, rpc })
    }
}

/// Times a request. If it is dropped without a response, the request counts as cancelled.
#[derive(Debug)]
pub struct Timer<'a> {
    series: &'a Series,
    started_at: Instant,
    outcome: Outcome,
    rpc: Option<OpenRpc>,
}

impl Timer<'_> {
    /// The counters of the method, for a call of the etcd API.
    pub(crate) fn rpc(&self) -> Option<Arc<Rpc>> {
        self.rpc.as_ref().map(|rpc| rpc.counters().clone())
    }

    /// Records the request with the head of its response. A stream thus counts once, when it opens.
    /// Returns a call of the etcd API, which lasts as long as the response's body.
    pub(crate) fn finish<B>(mut self, response: &hyper::Response<B>) -> Option<OpenRpc> {
        let code = status_code(response.headers());
        self.outcome = match (code, response.status()) {
            (Some(Code::Unavailable | Code::ResourceExhausted | Code::Internal), _)
            | (Some(Code::DeadlineExceeded | Code::DataLoss), _)
            | (_, StatusCode::TOO_MANY_REQUESTS) => Outcome::Failed,
            (_, status) if status.is_server_error() => Outcome::Failed,
            (None | Some(Code::Ok), status) if !status.is_client_error() => Outcome::Ok,
            _ => Outcome::Rejected,
        };
        let mut rpc = self.rpc.take()?;
        rpc.set_code(code.or_else(|| response.extensions().get().copied()));
        Some(rpc)
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.series.record(self.started_at.elapsed(), self.outcome, 1);
    }
}

/// Records the responses of one flush of a WebSocket connection. Pipelined requests are read and
/// answered in batches, so consecutive ones with equal measurements are recorded together.
#[derive(Debug)]
pub(crate) struct Batch<'a> {
    now: Instant,
    /// The series, start time and outcome of the last responses, and their number.
    run: Option<(&'a Series, Instant, Outcome, u64)>,
}

impl<'a> Batch<'a> {
    /// Creates a batch of responses that are sent at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { now, run: None }
    }

    /// Adds the response to a request that was read at `started_at`.
    pub(crate) fn add(&mut self, series: &'a Series, started_at: Instant, outcome: Outcome) {
        match &mut self.run {
            Some((last, at, result, count))
                if std::ptr::eq(*last, series) && (*at, *result) == (started_at, outcome) =>
            {
                *count += 1;
            }
            _ => {
                self.record_run();
                self.run = Some((series, started_at, outcome, 1));
            }
        }
    }

    fn record_run(&mut self) {
        if let Some((series, started_at, outcome, count)) = self.run.take() {
            series.record(self.now - started_at, outcome, count);
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.record_run();
    }
}
