//! The etcd v3 API: gRPC services, and a JSON gateway in front of them.
//!
//! Each service translates its calls into the store's requests. docs/etcd.md lists
//! the calls and the differences from etcd.
//!
//! | Module | Contents |
//! |---|---|
//! | `kv`, `watch`, `lease`, `cluster`, `maintenance`, `auth`, `health` | One service each |
//! | `lock`, `election` | Two services that share a `queue` of keys |
//! | `alarms` | The alarms that `maintenance` and `health` report |
//! | `gateway`, `json` | JSON over HTTP, under `/v3` |
//! | `direct` | A shorter way to `kv`, for its most frequent calls |
//! | `backend` | The services' access to the node |
//! | `measure`, `framing`, `items` | Measuring requests, and encoding large responses |
//! | `convert`, `errors` | Translation of messages and of errors |

mod alarms;
mod auth;
mod backend;
mod cluster;
mod convert;
mod direct;
mod election;
mod errors;
mod framing;
mod gateway;
mod health;
mod items;
mod json;
mod kv;
mod lease;
mod lenient;
mod lock;
mod maintenance;
mod measure;
mod queue;
mod watch;

pub(crate) use direct::DirectCall;
pub(crate) use framing::{PREFIX_BYTES, framed_length};
pub use gateway::calls;
pub(crate) use gateway::{method_name, methods};
pub(crate) use measure::most_elements;

use crate::api::Api;
use crate::api::auth::Remote;
use crate::inbox::{CallContext, Format};
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use backend::{Backend, requires_leader};
use framing::EncodedBody;
use raft_kv_etcd_api::etcdserverpb::auth_server::AuthServer;
use raft_kv_etcd_api::etcdserverpb::cluster_server::ClusterServer;
use raft_kv_etcd_api::etcdserverpb::kv_server::KvServer;
use raft_kv_etcd_api::etcdserverpb::lease_server::LeaseServer;
use raft_kv_etcd_api::etcdserverpb::maintenance_server::MaintenanceServer;
use raft_kv_etcd_api::etcdserverpb::watch_server::WatchServer;
use raft_kv_etcd_api::health::health_server::HealthServer;
use raft_kv_etcd_api::v3electionpb::election_server::ElectionServer;
use raft_kv_etcd_api::v3lockpb::lock_server::LockServer;
use raft_kv_protocol::api::{Caller, ELEMENTS_MAX};
use raft_kv_protocol::error::Error;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

/// The routes of the etcd API: the gRPC paths, `/version`, `/health`, `/v3/*` and `/v3beta/*`.
pub(crate) fn router(api: Arc<Api>) -> Router {
    // The generated servers have the same methods, but no trait in common.
    macro_rules! services {
        ($($server:ident),*) => {
            Router::new()$(.merge(service(
                api.clone(),
                |backend| {
                    let bytes_max = backend.api.message_bytes_max();
                    $server::new(backend).max_decoding_message_size(bytes_max)
                },
            )))*
        };
    }
    let grpc = services!(
        KvServer,
        WatchServer,
        LeaseServer,
        LockServer,
        ElectionServer,
        ClusterServer,
        MaintenanceServer,
        AuthServer,
        HealthServer
    );
    gateway::router(api.clone(), grpc.clone()).merge(grpc).merge(health::router(api))
}

/// The status of a call or a stream that the gate refuses.
pub(crate) fn refusal_status(error: Error) -> Status {
    match error {
        // etcd's text would hide the reason.
        Error::Denied { .. } => Status::unauthenticated(error.to_string()),
        // This is the code with which gRPC servers refuse a message unread.
        Error::TooLarge { .. } => Status::resource_exhausted(error.to_string()),
        error => errors::status(error),
    }
}

/// The response to a call of gRPC or the gateway that the gate refuses.
pub(crate) fn refusal(path: &str, format: Format, error: Error) -> Response {
    let is_recipe = path.contains("lock") || path.contains("election");
    let status = match error {
        Error::Auth { .. } if is_recipe => errors::as_unknown(errors::status(error)),
        error => refusal_status(error),
    };
    let status = errors::from_transport(status);
    if format == Format::Gateway { gateway::failure(path, status) } else { status.into_http() }
}

/// Counts the elements in the body of a request. Each takes far more memory than its encoding.
///
/// # Errors
/// [`Error::TooManyOperations`] if no valid request has that many.
pub(crate) fn count_elements(format: Format, path: &str, body: &[u8]) -> Result<usize, Error> {
    let (count, count_max) = match format {
        Format::Protobuf => (most_elements(path, body)?, ELEMENTS_MAX),
        Format::Gateway => (
            body.iter().filter(|byte| matches!(byte, b'{' | b'[' | b',')).count(),
            3 * ELEMENTS_MAX,
        ),
        Format::Binary | Format::Json => return Ok(0),
    };
    if count > count_max { Err(Error::TooManyOperations) } else { Ok(count) }
}

/// Routes the calls of one gRPC service. Each call gets a server that acts as its caller.
fn service<S>(api: Arc<Api>, server: fn(Backend) -> S) -> Router
where
    S: Service<Request, Response = Response<tonic::body::Body>, Error = Infallible>,
    S: NamedService + Clone + Send + Sync + 'static,
    S::Future: Send,
{
    let call = move |Extension(mut context): Extension<CallContext>, request: Request| async move {
        // The health service needs no log-in, and reads no keys.
        if S::NAME == HealthServer::<Backend>::NAME {
            context.caller = Caller::Node;
        }
        let presence = Remote::of(request.extensions()).presence.clone();
        let backend = Backend { api, context, presence };
        // Operators can still log in and get the status, through the gateway.
        let is_for_operators =
            [MaintenanceServer::<Backend>::NAME, AuthServer::<Backend>::NAME].contains(&S::NAME);
        if let Some(status) = refusal_of(&backend, request.headers(), is_for_operators) {
            return status.into_http();
        }
        let time_limit = time_limit(request.headers());
        // A generated server is always ready.
        let calling = server(backend).call(request);
        let Ok(response) = match time_limit {
            None => calling.await,
            Some(limit) => timeout(limit, calling).await.unwrap_or_else(|_| Ok(timed_out())),
        };
        // A call that fails before its first response has its status in the headers.
        match Status::from_header_map(response.headers()) {
            Some(status) if status.code() == Code::Unimplemented && status.message().is_empty() => {
                errors::unimplemented().into_http()
            }
            Some(status) => errors::from_transport(status).into_http(),
            None => {
                let encoded = response.extensions().get().and_then(EncodedBody::take);
                response.map(|body| encoded.unwrap_or_else(|| Body::new(body)))
            }
        }
    };
    Router::new().route(&format!("/{}/{{method}}", S::NAME), post(call))
}

/// Serves a call that needs no [`service`].
///
/// The future does not keep the `request`, whose headers may share the connection's buffer.
pub(crate) fn serve_directly(
    api: &Arc<Api>,
    call: DirectCall,
    request: Request,
    context: &CallContext,
    remote: &Remote,
) -> impl Future<Output = Response> + use<> {
    let presence = remote.presence.clone();
    let backend = Backend { api: api.clone(), context: context.clone(), presence };
    let refusal = refusal_of(&backend, request.headers(), false);
    let time_limit = time_limit(request.headers());
    async move {
        if let Some(status) = refusal {
            return status.into_http();
        }
        match time_limit {
            None => call.serve(&backend).await,
            // The timer is boxed, because it would enlarge the future of every request.
            Some(limit) => {
                Box::pin(timeout(limit, call.serve(&backend))).await.unwrap_or_else(|_| timed_out())
            }
        }
    }
}

/// Why a node does not even start a call with these `headers`, if it does not.
fn refusal_of(backend: &Backend, headers: &HeaderMap, is_for_operators: bool) -> Option<Status> {
    if backend.api.view.is_unavailable() && !is_for_operators {
        let is_held = backend.api.view.has_holds() && backend.leader().is_none();
        return Some(errors::status(if is_held { Error::Held } else { Error::Unavailable }));
    }
    (requires_leader(headers) && backend.leader().is_none()).then(errors::no_leader)
}

/// The response after a call's [`time_limit`]. The client's cancellation may be stuck in the
/// network.
fn timed_out<B: Default>() -> Response<B> {
    Status::deadline_exceeded("context deadline exceeded").into_http()
}

/// How long the client waits for the response, from the header `grpc-timeout`.
fn time_limit(headers: &HeaderMap) -> Option<Duration> {
    let (unit, digits) = headers.get("grpc-timeout")?.as_bytes().split_last()?;
    let unit = match unit {
        b'H' => Duration::from_hours(1),
        b'M' => Duration::from_mins(1),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(str::from_utf8(digits).ok()?.parse().ok()?)
}
