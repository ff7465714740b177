//! Maps the requests of each API to the [`Series`] that counts them.

use crate::api::etcd;
use crate::metrics::requests::{Requests, Series, Timer};
use hashbrown::HashMap;
use hyper::Method;
use raft_kv_protocol::api::{KeyRange, Range, Read, Write};
use raft_kv_protocol::request::Request;
use std::sync::Arc;
use std::time::Duration;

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
            fn register(requests: &mut Requests) -> Self {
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
pub(crate) struct Methods {
    websocket: WebSocket,
    http: Http,
    /// The calls of gRPC and of the JSON gateway, by path.
    etcd: HashMap<String, Arc<Series>>,
    /// All of them, for reports.
    pub requests: Requests,
}

impl Methods {
    /// Registers the methods of all APIs. With a `slow_request_ms` of 0, no request is slow.
    pub(crate) fn new(slow_request_ms: u64) -> Self {
        let slow = (slow_request_ms > 0).then_some(slow_request_ms);
        let mut requests = Requests::new(slow.map_or(Duration::MAX, Duration::from_millis));
        let (websocket, http) = (WebSocket::register(&mut requests), Http::register(&mut requests));
        let register = |(path, api, name): (String, &'static str, String)| {
            (path, requests.register(api, &name, BLOCKING_CALLS.contains(&name.as_str())))
        };
        Self { websocket, http, etcd: etcd::calls().into_iter().map(register).collect(), requests }
    }

    /// The series of a request on a WebSocket connection.
    pub(crate) fn websocket(&self, request: &Request) -> &Series {
        let methods = &self.websocket;
        match request {
            Request::Write { write, .. } => match write {
                Write::Txn(_) => match write.as_key_write().map(|it| it.value) {
                    Some(Some(_)) => &methods.set,
                    Some(None) => &methods.delete,
                    None => &methods.txn,
                },
                Write::Compact { .. } | Write::Purge | Write::PurgeKeys(_) => &methods.compact,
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
            Request::Status | Request::LogExcerpt { .. } => &methods.status,
            Request::Change { .. } => &methods.member_change,
            Request::Transfer { .. } => &methods.transfer,
            Request::Finalize { .. } => &methods.other,
        }
    }

    /// Starts to time an HTTP or gRPC request. Probes, scrapes, the page and unknown paths are not
    /// measured.
    pub(crate) fn start<B>(&self, request: &hyper::Request<B>) -> Option<Timer> {
        let (path, http) = (request.uri().path(), &self.http);
        let series = match *request.method() {
            Method::POST => self.etcd.get(path)?,
            Method::GET | Method::HEAD if path.starts_with("/v1/kv/") => &http.get,
            Method::PUT if path.starts_with("/v1/kv/") => &http.put,
            Method::DELETE if path.starts_with("/v1/kv/") => &http.delete,
            Method::GET if path.starts_with("/v1/watch/") => &http.watch,
            Method::GET if path == "/v1/status" => &http.status,
            _ => return None,
        };
        Some(Timer::start(series.clone(), request.headers()))
    }
}
