//! Counts the calls of the etcd API as a gRPC server does: from their start to their final status.
//!
//! [`requests`](super::requests) counts a stream when it opens, and has no status codes.

use crate::metrics::histogram::Histogram;
use hyper::HeaderMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use tonic::Code;

/// The values of the header `client-api-version` that are told apart. Any other counts as the
/// first, so that a client cannot create labels.
pub(crate) const CLIENT_VERSIONS: [&str; 6] = ["unknown", "3.3", "3.4", "3.5", "3.6", "3.7"];

/// The number of gRPC's status codes.
pub(crate) const CODES: usize = Code::Unauthenticated as usize + 1;

/// The calls of one method, over gRPC and through the gateway.
#[derive(Debug, Default)]
pub(crate) struct Rpc {
    /// The calls that have begun, by the index of their version in [`CLIENT_VERSIONS`].
    pub started: [AtomicU64; CLIENT_VERSIONS.len()],
    /// The calls that have ended, by status code.
    pub handled: [AtomicU64; CODES],
    /// The time from reading a request to the end of its response.
    pub durations: Histogram,
    /// The size of the requests' bodies.
    pub received_bytes: AtomicU64,
    /// The size of the responses' bodies.
    pub sent_bytes: AtomicU64,
}

/// A call that has begun. It ends when it is dropped, as cancelled unless it has seen a status.
#[derive(Debug)]
pub(crate) struct OpenRpc {
    rpc: Arc<Rpc>,
    started_at: Instant,
    code: Option<Code>,
}

impl OpenRpc {
    /// Counts the start of a call with these request headers.
    pub(crate) fn start(rpc: Arc<Rpc>, headers: &HeaderMap, started_at: Instant) -> Self {
        let version = headers.get("client-api-version");
        let index = version.and_then(|it| CLIENT_VERSIONS.iter().position(|known| it == known));
        rpc.started[index.unwrap_or(0)].fetch_add(1, Relaxed);
        Self { rpc, started_at, code: None }
    }

    /// The counters of the call's method.
    pub(crate) fn counters(&self) -> &Arc<Rpc> {
        &self.rpc
    }

    /// Sets the status, unless the call already has one.
    pub(crate) fn set_code(&mut self, code: Option<Code>) {
        self.code = self.code.or(code);
    }
}

impl Drop for OpenRpc {
    fn drop(&mut self) {
        self.rpc.handled[self.code.unwrap_or(Code::Cancelled) as usize].fetch_add(1, Relaxed);
        self.rpc.durations.record(self.started_at.elapsed(), 1);
    }
}

/// The status in a response's trailers, or in its headers if it failed before its first message.
pub(crate) fn status_code(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}
