//! The HTTP API: keys at `/v1/kv/{key}`, status and health checks, the web page, and upgrades to
//! WebSocket.
//!
//! An HTTP write has no session and so is not idempotent. It is proposed once and never retried.

pub mod query;

use crate::api::websocket::{CLIENT_READ_BUFFER_BYTES, serve_client};
use crate::api::{Api, page};
use crate::client::CLIENT_PATH;
use crate::inbox::Inbox;
use crate::net::limits::ConnectionPermit;
use crate::net::websocket::{self, HANDSHAKE_TIMEOUT, Socket, invalid};
use crate::transport::{PEER_PATH, accept};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{self, Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use query::{Query, unescape};
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::raft::readiness::NotReady;
use raft_core::request::{self, Consistency, Reply};
use raft_core::store::command::{Read, Write};
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// Maximum size of a request head. It fits the largest key, fully percent-encoded, and the headers.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// Maximum number of headers in a request.
const HEADERS_MAX: usize = 64;

/// An idle connection is closed after this time. Proxies keep theirs for 60 s, and the node should
/// not close first, because a request sent at that moment is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// A connection older than this is closed after its next response. Together with [`CLOSE_TIMEOUT`],
/// this bounds how long a slow reader can hold a connection.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// How long a closing connection may take to finish its last response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection stays open at shutdown for a request that may already be in transit.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(100);

/// The timeout for reading a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of bytes to [`discard`] from an unwanted request body.
const DISCARD_BYTES_MAX: usize = 64 << 20;

/// How long [`discard`] waits for the next chunk. A client that is still sending needs far less.
const DISCARD_CHUNK_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of a health check. Orchestrators probe about once per second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

type HttpResponse = Response<Full<body::Bytes>>;

/// Serves an accepted connection until it closes or is upgraded to WebSocket.
pub async fn serve_connection(api: Arc<Api>, stream: TcpStream, permit: ConnectionPermit) {
    // Responses are small and clients wait for them, so Nagle's algorithm would only add latency.
    if stream.set_nodelay(true).is_err() {
        return;
    }
    let permit = Arc::new(permit);
    let service = service_fn(|request| handle(api.clone(), permit.clone(), request));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // Some clients shut down their write side right after sending a request.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);
    let never_admitted = async {
        sleep(HANDSHAKE_TIMEOUT).await;
        if !permit.is_pending() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        _ = connection.as_mut() => return,
        () = never_admitted => return,
        () = sleep(CONNECTION_AGE_MAX + IDLE_TIMEOUT) => {}
        () = async { api.limits.shutting_down().await; sleep(SHUTDOWN_GRACE).await } => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(CLOSE_TIMEOUT, connection).await;
}

/// Handles one request: checks its host and origin, routes it and adds the common headers.
async fn handle(
    api: Arc<Api>,
    permit: Arc<ConnectionPermit>,
    mut request: Request<Incoming>,
) -> Result<HttpResponse, Infallible> {
    // Health checks are exempt, because a prober may not know the node's host name.
    let mut response = match api.hosts.check(request.headers()) {
        Err(error) if !is_probe(&request) => {
            permit.admit_as_client(&api.limits);
            rejection(&error)
        }
        _ => {
            let response = route(&api, permit.clone(), &mut request).await;
            response.unwrap_or_else(|error| rejection(&error))
        }
    };
    let status = response.status();
    // A connection outside the client pool must close: it holds a permit that peers need.
    let stays_http = status != StatusCode::SWITCHING_PROTOCOLS;
    let is_unadmitted = stays_http && !permit.is_client();
    // With `Expect: 100-continue`, reading the body would prompt the client to send it.
    if !is_unadmitted && !request.headers().contains_key(header::EXPECT) {
        discard(request.body_mut()).await;
    }
    let headers = response.headers_mut();
    let is_expired =
        stays_http && (api.limits.is_shutting_down() || permit.age() > CONNECTION_AGE_MAX);
    if is_unadmitted || is_expired || status == StatusCode::FORBIDDEN {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // Stored values must not run as a page, should a browser display one.
    let deny_all = || HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert_with(deny_all);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(response)
}

async fn route(
    api: &Arc<Api>,
    permit: Arc<ConnectionPermit>,
    request: &mut Request<Incoming>,
) -> Result<HttpResponse, Error> {
    let path = request.uri().path().to_owned();
    if path == PEER_PATH {
        let config = websocket::config(PEER_FRAME_BYTES_MAX, accept::READ_BUFFER_BYTES);
        let node = api.node.clone();
        return upgrade(request, config, move |socket| {
            accept::serve_peer(node, socket, move || permit.release())
        });
    }
    // Health checks bypass the limit: a node that is at its client limit is still healthy.
    if !is_probe(request) && !permit.admit_as_client(&api.limits) {
        return Err(Error::Overloaded { retry_after_ms: 1_000 });
    }
    if path == CLIENT_PATH {
        let config = websocket::config(CLIENT_FRAME_BYTES_MAX, CLIENT_READ_BUFFER_BYTES);
        let api = api.clone();
        return upgrade(request, config, move |socket| async move {
            serve_client(api, socket).await;
            drop(permit);
        });
    }
    let inbox = &api.node.inbox;
    if let Some(key) = path.strip_prefix("/v1/kv/") {
        let key = unescape(key)?;
        return match *request.method() {
            Method::GET | Method::HEAD => get(inbox, key, request).await,
            Method::PUT => put(inbox, key, request).await,
            Method::DELETE => delete(inbox, key, request).await,
            _ => Ok(not_allowed("GET, HEAD, PUT, DELETE")),
        };
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(not_allowed("GET, HEAD"));
    }
    match path.as_str() {
        "/v1/status" => match inbox.call(request::Request::Status).await? {
            Reply::Status(status) => Ok(json(StatusCode::OK, &status)),
            reply => Err(unexpected(&reply)),
        },
        "/livez" => Ok(liveness(inbox).await),
        "/readyz" => Ok(readiness(inbox).await),
        path => Ok(page(path, accepts_gzip(request.headers()))),
    }
}

fn is_probe(request: &Request<Incoming>) -> bool {
    matches!(request.uri().path(), "/livez" | "/readyz")
}

/// The Content-Security-Policy of the page. It may run its own code and connect to any host, since
/// nodes can join after it was loaded. It uses `http:` to poll whether a node is back.
const PAGE_CSP: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; \
     style-src 'self' 'unsafe-inline'; img-src 'self' data:; connect-src 'self' ws: http:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

fn page(path: &str, accepts_gzip: bool) -> HttpResponse {
    let Some(file) = page::file(path, accepts_gzip) else {
        let message = "no such page; try /, /v1/kv/KEY, /v1/status, /livez or /readyz";
        return error_response(StatusCode::NOT_FOUND, "no_such_page", message);
    };
    let mut response = content(file.content_type, file.bytes);
    let headers = response.headers_mut();
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    if file.is_gzipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_CSP));
    response
}

/// Whether `Accept-Encoding` lists gzip with a non-zero weight (RFC 9110 §12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values =
        headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut codings = values.flat_map(|value| value.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

async fn get(
    inbox: &Inbox,
    key: Bytes,
    request: &Request<Incoming>,
) -> Result<HttpResponse, Error> {
    let consistency = Query::parse(request.uri())?.consistency()?;
    let request = request::Request::Read { read: Read::Get { key }, consistency };
    let item = match call(inbox, request).await? {
        Reply::Item(item) => item,
        reply => return Err(unexpected(&reply)),
    };
    let value = body::Bytes::copy_from_slice(&item.value.unwrap_or_default());
    let mut response = content("application/octet-stream", value);
    let headers = response.headers_mut();
    headers.insert(HeaderName::from_static("raft-revision"), item.mod_revision.0.into());
    headers.insert(HeaderName::from_static("raft-created"), item.create_revision.0.into());
    Ok(response)
}

async fn put(
    inbox: &Inbox,
    key: Bytes,
    request: &mut Request<Incoming>,
) -> Result<HttpResponse, Error> {
    let condition = Query::parse(request.uri())?.condition()?;
    let value = read_body(request.body_mut(), inbox.limits().request_bytes_max).await?;
    write(inbox, Write::Set { key, value, condition }).await
}

async fn delete(
    inbox: &Inbox,
    key: Bytes,
    request: &Request<Incoming>,
) -> Result<HttpResponse, Error> {
    let condition = Query::parse(request.uri())?.condition()?;
    write(inbox, Write::Delete { key, condition }).await
}

async fn write(inbox: &Inbox, write: Write) -> Result<HttpResponse, Error> {
    let request = request::Request::Write { session: None, write, count_replicas: false };
    match call(inbox, request).await? {
        Reply::Written { revision, existed, .. } => {
            let body = serde_json::json!({ "revision": revision, "existed": existed });
            Ok(json(StatusCode::OK, &body))
        }
        reply => Err(unexpected(&reply)),
    }
}

/// Sends a request to the replica and waits for at most the request timeout.
async fn call(inbox: &Inbox, request: request::Request) -> Result<Reply, Error> {
    let timeout_error = match request {
        request::Request::Write { .. } => Error::OutcomeUnknown,
        _ => Error::NoQuorum,
    };
    let response = timeout(inbox.timing().request_timeout, inbox.call(request)).await;
    response.unwrap_or(Err(timeout_error))
}

async fn read_body(body: &mut Incoming, limit: usize) -> Result<Bytes, Error> {
    let too_large = |actual: u64| Error::TooLarge { limit: limit as u64, actual };
    let declared = body.size_hint().lower();
    if declared > limit as u64 {
        return Err(too_large(declared));
    }
    match timeout(BODY_TIMEOUT, Limited::new(&mut *body, limit).collect()).await {
        Ok(Ok(body)) => Ok(Bytes::copy_from_slice(&body.to_bytes())),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // The client is already sending the body, even if it used `Expect: 100-continue`.
            discard(body).await;
            Err(too_large(limit as u64 + 1))
        }
        Ok(Err(error)) => {
            Err(invalid(&format!("cannot read the request body ({error}); send it again")))
        }
        Err(_) => Err(invalid("the request body did not arrive in 10 seconds; send it again")),
    }
}

/// Reads and drops an unwanted body. A client whose connection is closed while it is still sending
/// would never see the error response.
async fn discard(body: &mut Incoming) {
    let draining = async {
        let mut bytes = 0;
        while let Ok(Some(Ok(frame))) = timeout(DISCARD_CHUNK_TIMEOUT, body.frame()).await
            && bytes < DISCARD_BYTES_MAX
        {
            bytes += frame.data_ref().map_or(0, |data| data.len());
        }
    };
    let _ = timeout(BODY_TIMEOUT, draining).await;
}

/// `/livez`: whether the driver loop responds.
async fn liveness(inbox: &Inbox) -> HttpResponse {
    match timeout(PROBE_TIMEOUT, inbox.call(request::Request::Status)).await {
        Ok(Ok(_)) => json(StatusCode::OK, &serde_json::json!({ "live": true })),
        _ => {
            let reason = "the node is not responding; check its standard error";
            json(
                StatusCode::SERVICE_UNAVAILABLE,
                &serde_json::json!({ "live": false, "reason": reason }),
            )
        }
    }
}

/// `/readyz`: whether the node is [ready](raft_core::raft::readiness), and can serve a linearizable
/// read. The read comes first, so that the status reflects all that was committed before the probe.
async fn readiness(inbox: &Inbox) -> HttpResponse {
    let read = Read::List { prefix: Bytes::new(), after: None, limit: 1, keys_only: true };
    let request = request::Request::Read { read, consistency: Consistency::Linearizable };
    let read = timeout(PROBE_TIMEOUT, inbox.call(request)).await;
    let Ok(Ok(Reply::Status(status))) =
        timeout(PROBE_TIMEOUT, inbox.call(request::Request::Status)).await
    else {
        return not_ready("the node does not respond; see /livez", &[]);
    };
    let reasons: Vec<String> = status.not_ready.iter().map(ToString::to_string).collect();
    match read {
        _ if !reasons.is_empty() => not_ready(&reasons.join(". "), &status.not_ready),
        Ok(Ok(_)) => json(StatusCode::OK, &serde_json::json!({ "ready": true })),
        Ok(Err(error)) => not_ready(&error.to_string(), &[]),
        Err(_) => not_ready("no quorum confirmed a read within 1 second; see /v1/status", &[]),
    }
}

fn not_ready(reason: &str, codes: &[NotReady]) -> HttpResponse {
    let body = serde_json::json!({ "ready": false, "reason": reason, "not_ready": codes });
    json(StatusCode::SERVICE_UNAVAILABLE, &body)
}

/// Responds with `101 Switching Protocols` and spawns `serve` on the upgraded connection.
fn upgrade<F: Future<Output = ()> + Send>(
    request: &mut Request<Incoming>,
    config: WebSocketConfig,
    serve: impl FnOnce(Socket) -> F + Send + 'static,
) -> Result<HttpResponse, Error> {
    let response = create_response_with_body(request, Full::default)
        .map_err(|error| invalid(&format!("{error}; use the WebSocket protocol (RFC 6455)")))?;
    let upgraded = hyper::upgrade::on(request);
    tokio::spawn(async move {
        // The client may disconnect before the upgrade completes.
        let Ok(upgraded) = upgraded.await else { return };
        let Ok(parts) = upgraded.downcast::<TokioIo<TcpStream>>() else { return };
        let (stream, read) = (websocket::stream(parts.io.into_inner()), parts.read_buf.into());
        serve(WebSocketStream::from_partially_read(stream, read, Role::Server, Some(config)).await)
            .await;
    });
    Ok(response)
}

fn content(content_type: &'static str, bytes: body::Bytes) -> HttpResponse {
    let mut response = Response::new(Full::new(bytes));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // Any response may be outdated by the next write.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

fn json(status: StatusCode, value: &impl serde::Serialize) -> HttpResponse {
    let bytes = serde_json::to_vec(value).expect("responses always encode");
    let mut response = content("application/json", bytes.into());
    *response.status_mut() = status;
    response
}

fn rejection(error: &Error) -> HttpResponse {
    let status = match error {
        Error::Invalid { .. } | Error::ClusterMismatch { .. } | Error::VersionMismatch { .. } => {
            StatusCode::BAD_REQUEST
        }
        Error::Denied { .. } => StatusCode::FORBIDDEN,
        Error::DuplicateKey | Error::TooManyOperations | Error::FutureRevision { .. } => {
            StatusCode::BAD_REQUEST
        }
        Error::Compacted { .. } => StatusCode::GONE,
        Error::NotFound | Error::LeaseNotFound => StatusCode::NOT_FOUND,
        Error::SequencePassed
        | Error::LeaseExists
        | Error::SessionExpired
        | Error::Refused { .. }
        | Error::NodeTaken { .. }
        | Error::OlderCopy { .. } => StatusCode::CONFLICT,
        Error::ConditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
        Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        Error::NoQuorum
        | Error::Incomplete
        | Error::NotLeader { .. }
        | Error::Overloaded { .. } => StatusCode::SERVICE_UNAVAILABLE,
        Error::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Error::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
    };
    let mut response = error_response(status, error.code(), &error.to_string());
    if let Error::Overloaded { retry_after_ms } = error {
        response.headers_mut().insert(header::RETRY_AFTER, retry_after_ms.div_ceil(1_000).into());
    }
    response
}

fn error_response(status: StatusCode, code: &str, message: &str) -> HttpResponse {
    json(status, &serde_json::json!({ "error": { "code": code, "message": message } }))
}

fn not_allowed(methods: &'static str) -> HttpResponse {
    let message = format!("method not allowed on this path; use {methods}");
    let mut response =
        error_response(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", &message);
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(methods));
    response
}

fn unexpected(reply: &Reply) -> Error {
    invalid(&format!("internal error: unexpected reply ({reply:?}); please report this"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_accepted_unless_its_weight_is_zero() {
        let accepts = |value: &'static str| {
            let value = HeaderValue::from_static(value);
            accepts_gzip(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, value)]))
        };
        for value in ["gzip", "gzip, deflate, br, zstd", "br;q=1, GZIP ; q=0.5", "br,gzip;q=1.0"] {
            assert!(accepts(value), "{value}");
        }
        for value in ["", "br", "identity", "gzip;q=0", "gzip; q=0.000", "xgzip", "gzip;q=x"] {
            assert!(!accepts(value), "{value}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
    }

    #[test]
    fn retry_after_is_rounded_up_to_whole_seconds() {
        let response = rejection(&Error::Overloaded { retry_after_ms: 1_500 });
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[header::RETRY_AFTER], "2");
    }
}
