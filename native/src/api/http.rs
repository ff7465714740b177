//! HTTP: keys at `/v1/kv/{key}`, how the node is, the page, and the upgrades to WebSocket. A write over
//! HTTP has no session, so it is sent to the log once and never again.

use crate::api::page;
use crate::api::websocket as clients;
use crate::net::listener::Place;
use crate::net::websocket::{self, Socket, invalid};
use crate::node::Node;
use crate::transport;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{self, Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use query::{Query, unescape};
use raft_core::bytes::Bytes;
use raft_core::config::{Limits, Timing};
use raft_core::error::Error;
use raft_core::kv::command::{Read, Write};
use raft_core::request::{self, Consistency, Reply};
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

pub mod query;

/// How long a value may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of what nobody wants is taken in, so that the client comes to reading why.
const DISCARD_BYTES_MAX: usize = 64 << 20;

/// How long the next piece of it is waited for: one that is on its way comes at once.
const DISCARD_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a probe waits for an answer: probes come once a second or so.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

type Answer = Response<Full<body::Bytes>>;

/// Answers a request that came over the connection with this place.
pub async fn answer(
    node: Arc<Node>,
    place: Arc<Place>,
    mut request: Request<Incoming>,
) -> Result<Answer, Infallible> {
    // Who probes a node may know it by its number only.
    let mut answer = match node.names.check(request.headers()) {
        Err(error) if !is_probe(&request) => {
            place.move_to_clients(&node.budget);
            refusal(&error)
        }
        _ => {
            let answer = route(&node, place.clone(), &mut request).await;
            answer.unwrap_or_else(|error| refusal(&error))
        }
    };
    let status = answer.status();
    // It would keep a place that other nodes arrive through.
    let stays_http = status != StatusCode::SWITCHING_PROTOCOLS;
    let has_no_place = stays_http && !place.is_of_a_client();
    // Who asks before sending something is not asked for it.
    if !has_no_place && !request.headers().contains_key(header::EXPECT) {
        discard(request.body_mut()).await;
    }
    let headers = answer.headers_mut();
    let is_to_end = stays_http && place.is_to_end(&node.budget);
    if has_no_place || is_to_end || status == StatusCode::FORBIDDEN {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // What is no page may do nothing, should a browser show it.
    let nothing = || HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert_with(nothing);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(answer)
}

async fn route(
    node: &Arc<Node>,
    place: Arc<Place>,
    request: &mut Request<Incoming>,
) -> Result<Answer, Error> {
    let path = request.uri().path().to_owned();
    if path == transport::PEER_PATH {
        let config = websocket::config(PEER_FRAME_BYTES_MAX, transport::READ_BUFFER_BYTES);
        let node = node.clone();
        return upgrade(request, config, move |socket| {
            transport::receive(node, socket, move || place.give_up())
        });
    }
    // A node with all the clients that it can have is well.
    if !is_probe(request) && !place.move_to_clients(&node.budget) {
        return Err(Error::Overloaded { retry_after_ms: 1_000 });
    }
    if path == crate::client::CLIENT_PATH {
        let config = websocket::config(CLIENT_FRAME_BYTES_MAX, clients::READ_BUFFER_BYTES);
        let node = node.clone();
        return upgrade(request, config, move |socket| async move {
            clients::serve(node, socket).await;
            drop(place);
        });
    }
    if let Some(key) = path.strip_prefix("/v1/kv/") {
        let key = unescape(key)?;
        return match *request.method() {
            Method::GET | Method::HEAD => get(node, key, request).await,
            Method::PUT => put(node, key, request).await,
            Method::DELETE => delete(node, key, request).await,
            _ => Ok(not_allowed("GET, HEAD, PUT, DELETE")),
        };
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(not_allowed("GET, HEAD"));
    }
    match path.as_str() {
        "/v1/status" => match node.inbox.ask(request::Request::Status).await? {
            Reply::Status(status) => Ok(json(StatusCode::OK, &status)),
            reply => Err(unexpected(&reply)),
        },
        "/livez" => Ok(live(node).await),
        "/readyz" => Ok(ready(node).await),
        path => Ok(page(path, takes_gzip(request.headers()))),
    }
}

fn is_probe(request: &Request<Incoming>) -> bool {
    matches!(request.uri().path(), "/livez" | "/readyz")
}

/// What a page of a node may do: run its own code, and speak to nodes, also to those that join after it was opened.
/// By `http:` it asks whether one is back.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self' \
     'unsafe-inline'; img-src 'self' data:; connect-src 'self' ws: http:; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'";

fn page(path: &str, takes_gzip: bool) -> Answer {
    let Some(file) = page::file(path, takes_gzip) else {
        let message = "no such page; try /, /v1/kv/KEY, /v1/status, /livez or /readyz";
        return error_answer(StatusCode::NOT_FOUND, "no_such_page", message);
    };
    let mut answer = content(file.content_type, file.bytes);
    let headers = answer.headers_mut();
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    if file.is_gzipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_POLICY));
    answer
}

/// Whether the answer may be compressed: gzip is named, as all browsers do, and not with the weight zero (RFC 9110
/// §12.5.3).
fn takes_gzip(headers: &HeaderMap) -> bool {
    let named =
        headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut codings = named.flat_map(|value| value.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

async fn get(node: &Node, key: Bytes, request: &Request<Incoming>) -> Result<Answer, Error> {
    let consistency = Query::of(request.uri())?.consistency()?;
    let request = request::Request::Read { read: Read::Get { key }, consistency };
    let item = match ask(node, request).await? {
        Reply::Item(item) => item,
        reply => return Err(unexpected(&reply)),
    };
    let value = body::Bytes::copy_from_slice(&item.value.unwrap_or_default());
    let mut answer = content("application/octet-stream", value);
    let headers = answer.headers_mut();
    headers.insert(HeaderName::from_static("raft-revision"), item.modified.0.into());
    headers.insert(HeaderName::from_static("raft-created"), item.created.0.into());
    Ok(answer)
}

async fn put(node: &Node, key: Bytes, request: &mut Request<Incoming>) -> Result<Answer, Error> {
    let condition = Query::of(request.uri())?.condition()?;
    let value = read_body(request.body_mut()).await?;
    write(node, Write::Set { key, value, condition }).await
}

async fn delete(node: &Node, key: Bytes, request: &Request<Incoming>) -> Result<Answer, Error> {
    let condition = Query::of(request.uri())?.condition()?;
    write(node, Write::Delete { key, condition }).await
}

async fn write(node: &Node, write: Write) -> Result<Answer, Error> {
    let request = request::Request::Write { session: None, write, count_copies: false };
    match ask(node, request).await? {
        Reply::Written { revision, existed, .. } => {
            let body = serde_json::json!({ "revision": revision, "existed": existed });
            Ok(json(StatusCode::OK, &body))
        }
        reply => Err(unexpected(&reply)),
    }
}

/// Asks the replica, and waits as long as a node keeps a request that it has passed on.
async fn ask(node: &Node, request: request::Request) -> Result<Reply, Error> {
    let in_vain = match request {
        request::Request::Write { .. } => Error::OutcomeUnknown,
        _ => Error::NoQuorum,
    };
    let answer = timeout(Timing::default().request_timeout, node.inbox.ask(request)).await;
    answer.unwrap_or(Err(in_vain))
}

async fn read_body(body: &mut Incoming) -> Result<Bytes, Error> {
    let limit = Limits::default().value_bytes_max;
    let too_large = |actual: u64| Error::TooLarge { limit: limit as u64, actual };
    let least = body.size_hint().lower();
    if least > limit as u64 {
        return Err(too_large(least));
    }
    match timeout(BODY_TIMEOUT, Limited::new(&mut *body, limit).collect()).await {
        Ok(Ok(body)) => Ok(Bytes::copy_from_slice(&body.to_bytes())),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // The client was asked for it, if it asked before.
            discard(body).await;
            Err(too_large(limit as u64 + 1))
        }
        Ok(Err(error)) => {
            Err(invalid(&format!("the value did not arrive ({error}); send it again")))
        }
        Err(_) => Err(invalid("the value did not arrive in 10 seconds; send it again")),
    }
}

/// Takes in what nobody wants: a client whose connection closes while it sends never reads why.
async fn discard(body: &mut Incoming) {
    let taking = async {
        let mut bytes = 0;
        while let Ok(Some(Ok(frame))) = timeout(DISCARD_PAUSE_MAX, body.frame()).await
            && bytes < DISCARD_BYTES_MAX
        {
            bytes += frame.data_ref().map_or(0, |data| data.len());
        }
    };
    let _ = timeout(BODY_TIMEOUT, taking).await;
}

/// Whether the node's loop turns.
async fn live(node: &Node) -> Answer {
    match timeout(PROBE_TIMEOUT, node.inbox.ask(request::Request::Status)).await {
        Ok(Ok(_)) => json(StatusCode::OK, &serde_json::json!({ "live": true })),
        _ => {
            let reason = "the node does not answer; look at its standard error";
            json(
                StatusCode::SERVICE_UNAVAILABLE,
                &serde_json::json!({ "live": false, "reason": reason }),
            )
        }
    }
}

/// Whether the node can serve: a linearizable read goes through it.
async fn ready(node: &Node) -> Answer {
    let read = Read::List { prefix: Bytes::new(), after: None, limit: 1, keys_only: true };
    let request = request::Request::Read { read, consistency: Consistency::Linearizable };
    let reason = match timeout(PROBE_TIMEOUT, node.inbox.ask(request)).await {
        Ok(Ok(_)) => return json(StatusCode::OK, &serde_json::json!({ "ready": true })),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no quorum has confirmed a read for a second; see /v1/status".to_owned(),
    };
    json(StatusCode::SERVICE_UNAVAILABLE, &serde_json::json!({ "ready": false, "reason": reason }))
}

/// Answers with the switch to WebSocket, and serves the connection from then on.
fn upgrade<F: Future<Output = ()> + Send>(
    request: &mut Request<Incoming>,
    config: WebSocketConfig,
    serve: impl FnOnce(Socket) -> F + Send + 'static,
) -> Result<Answer, Error> {
    let answer = create_response_with_body(request, Full::default)
        .map_err(|error| invalid(&format!("{error}; speak WebSocket (RFC 6455)")))?;
    let upgraded = hyper::upgrade::on(request);
    tokio::spawn(async move {
        // The client that asked for the switch may be gone before it happens.
        let Ok(upgraded) = upgraded.await else { return };
        let Ok(parts) = upgraded.downcast::<TokioIo<TcpStream>>() else { return };
        let (stream, read) = (websocket::stream(parts.io.into_inner()), parts.read_buf.into());
        serve(WebSocketStream::from_partially_read(stream, read, Role::Server, Some(config)).await)
            .await;
    });
    Ok(answer)
}

fn content(content_type: &'static str, bytes: body::Bytes) -> Answer {
    let mut answer = Response::new(Full::new(bytes));
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // What was true a moment ago may not be.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    answer
}

fn json(status: StatusCode, value: &impl serde::Serialize) -> Answer {
    let bytes = serde_json::to_vec(value).expect("answers always encode");
    let mut answer = content("application/json", bytes.into());
    *answer.status_mut() = status;
    answer
}

fn refusal(error: &Error) -> Answer {
    let status = match error {
        Error::Invalid { .. } | Error::ClusterMismatch { .. } | Error::VersionMismatch { .. } => {
            StatusCode::BAD_REQUEST
        }
        Error::Denied { .. } => StatusCode::FORBIDDEN,
        Error::NotFound => StatusCode::NOT_FOUND,
        Error::SequencePassed
        | Error::SessionExpired
        | Error::Refused { .. }
        | Error::NodeTaken { .. }
        | Error::OlderCopy { .. } => StatusCode::CONFLICT,
        Error::ConditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
        Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        Error::NoQuorum | Error::NotLeader { .. } | Error::Overloaded { .. } => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Error::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Error::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
    };
    let mut answer = error_answer(status, error.code(), &error.to_string());
    if let Error::Overloaded { retry_after_ms } = error {
        answer.headers_mut().insert(header::RETRY_AFTER, retry_after_ms.div_ceil(1_000).into());
    }
    answer
}

fn error_answer(status: StatusCode, code: &str, message: &str) -> Answer {
    json(status, &serde_json::json!({ "error": { "code": code, "message": message } }))
}

fn not_allowed(methods: &'static str) -> Answer {
    let message = format!("this path knows other methods; use {methods}");
    let mut answer = error_answer(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", &message);
    answer.headers_mut().insert(header::ALLOW, HeaderValue::from_static(methods));
    answer
}

fn unexpected(reply: &Reply) -> Error {
    invalid(&format!("the node answered another question ({reply:?}); report this"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_names_gzip_takes_it_unless_with_no_weight() {
        let takes = |value: &'static str| {
            let value = HeaderValue::from_static(value);
            takes_gzip(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, value)]))
        };
        for value in ["gzip", "gzip, deflate, br, zstd", "br;q=1, GZIP ; q=0.5", "br,gzip;q=1.0"] {
            assert!(takes(value), "{value}");
        }
        for value in ["", "br", "identity", "gzip;q=0", "gzip; q=0.000", "xgzip", "gzip;q=x"] {
            assert!(!takes(value), "{value}");
        }
        assert!(!takes_gzip(&HeaderMap::new()));
    }

    #[test]
    fn an_overloaded_node_says_in_whole_seconds_when_to_ask_again() {
        let answer = refusal(&Error::Overloaded { retry_after_ms: 1_500 });
        assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(answer.headers()[header::RETRY_AFTER], "2");
    }
}
