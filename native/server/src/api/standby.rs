//! The API of a node that is rewriting its data directory, and has no replica.
//!
//! `/livez` succeeds. Any other request fails with the status 503, and learns what the node is
//! doing and how far it has come.

use crate::api::admission::Entrance;
use crate::api::http::response::{HttpResponse, content, error_response, json};
use crate::api::server::TLS_HANDSHAKE;
use crate::net::limits::{ConnectionLimits, ConnectionPermit};
use crate::net::listener::Listener;
use crate::settings::Tls;
use hyper::StatusCode;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raft_kv_backup::Progress;
use raft_kv_client::STANDBY_CODE;
use raft_kv_disk::error::NodeError;
use raft_kv_net::tls::Stream;
use raft_kv_net::websocket::HANDSHAKE_TIMEOUT;
use serde_json::json;
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

/// Maximum number of connections. Each lasts for one request.
const CONNECTIONS_MAX: usize = 64;

/// Maximum size of a request head, in bytes.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// The memory for the buffers of all connections, in bytes.
const MEMORY_BYTES: usize = 16 << 20;

/// What a node is doing instead of serving.
#[derive(Clone, Debug)]
pub(crate) struct Activity {
    /// A clause such as "restoring a backup".
    pub(crate) what: &'static str,
    pub(crate) progress: Arc<Progress>,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.progress.latest() {
            Some(step) => write!(f, "{} ({step})", self.what),
            None => f.write_str(self.what),
        }
    }
}

/// Serves the ports of `listener` for as long as the current runtime runs.
///
/// # Errors
/// A port cannot be listened on.
pub(crate) fn serve(
    listener: &mut Listener,
    tls: &Tls,
    activity: &Activity,
) -> Result<(), NodeError> {
    let limits = Arc::new(ConnectionLimits::new(CONNECTIONS_MAX, MEMORY_BYTES));
    listener.serve(&limits, |port| {
        let entrance = Entrance::new(port, tls);
        let activity = activity.clone();
        move |stream, permit: ConnectionPermit| {
            let serving = serve_connection(entrance.clone(), stream, activity.clone());
            async move {
                let serving = async { drop(timeout(HANDSHAKE_TIMEOUT, serving).await) };
                permit.unless_evicted(pin!(serving)).await;
            }
        }
    })
}

async fn serve_connection(
    entrance: Entrance,
    tcp: TcpStream,
    activity: Activity,
) -> io::Result<()> {
    let mut first = [0];
    tcp.peek(&mut first).await?;
    let stream = match entrance.tls.filter(|_| first == [TLS_HANDSHAKE]) {
        Some(tls) => tls.accept(tcp, true).await?,
        None => Stream::plain(tcp),
    };
    let service = service_fn(|request: hyper::Request<_>| {
        ready(Ok::<_, Infallible>(respond(request.uri().path(), &activity)))
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
    builder.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

fn respond(path: &str, activity: &Activity) -> HttpResponse {
    if path == "/livez" || path.starts_with("/livez/") {
        return content("text/plain; charset=utf-8", "ok\n");
    }
    let message = format!("the node is {activity}");
    if path.starts_with("/v3") {
        // The clients of etcd's JSON gateway would take any other body for an empty result.
        let code = i32::from(Code::Unavailable);
        let body = json!({ "error": message, "code": code, "message": message });
        return json(StatusCode::SERVICE_UNAVAILABLE, &body);
    }
    error_response(StatusCode::SERVICE_UNAVAILABLE, STANDBY_CODE, &message)
}
