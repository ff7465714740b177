//! The JSON gateway: `POST /v3/...` with the protobuf messages in JSON.
//!
//! The gateway is a gRPC client of the services, inside the process. It converts messages by their
//! descriptors, so it has no code for any single call, and cannot behave differently from gRPC.

use super::backend::REQUIRE_LEADER;
use super::errors;
use super::framing::MESSAGE_BYTES_MAX;
use super::json::convert;
use crate::api::auth::{Remote, TOKEN_HEADER};
use crate::api::http::read_request;
use crate::net::limits::Usage;
use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use axum::routing::post;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use prost::bytes::Buf as _;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor};
use serde_json::json;
use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The largest request body. It fits the largest message in base64.
const BODY_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// The most objects and fields in a request body. Each takes far more memory than its text.
const VALUES_MAX: usize = 1 << 17;

/// A response is in memory about this many times while it is converted to JSON.
const RESPONSE_COPIES: usize = 4;

/// The most messages in the body of a streaming call. They are all converted without yielding.
const MESSAGES_MAX: usize = 1_024;

/// The timeout for reading a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The services, each with the paths below `/v3/` and the names of its methods.
const ROUTES: [(&str, &[(&str, &str)]); 8] = [
    (
        "etcdserverpb.KV",
        &[
            ("kv/range", "Range"),
            ("kv/put", "Put"),
            ("kv/deleterange", "DeleteRange"),
            ("kv/txn", "Txn"),
            ("kv/compaction", "Compact"),
        ],
    ),
    ("etcdserverpb.Watch", &[("watch", "Watch")]),
    (
        "etcdserverpb.Lease",
        &[
            ("lease/grant", "LeaseGrant"),
            ("lease/revoke", "LeaseRevoke"),
            ("lease/keepalive", "LeaseKeepAlive"),
            ("lease/timetolive", "LeaseTimeToLive"),
            ("lease/leases", "LeaseLeases"),
            ("kv/lease/revoke", "LeaseRevoke"),
            ("kv/lease/timetolive", "LeaseTimeToLive"),
            ("kv/lease/leases", "LeaseLeases"),
        ],
    ),
    ("v3lockpb.Lock", &[("lock/lock", "Lock"), ("lock/unlock", "Unlock")]),
    (
        "v3electionpb.Election",
        &[
            ("election/campaign", "Campaign"),
            ("election/proclaim", "Proclaim"),
            ("election/leader", "Leader"),
            ("election/observe", "Observe"),
            ("election/resign", "Resign"),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("cluster/member/add", "MemberAdd"),
            ("cluster/member/remove", "MemberRemove"),
            ("cluster/member/update", "MemberUpdate"),
            ("cluster/member/list", "MemberList"),
            ("cluster/member/promote", "MemberPromote"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("maintenance/alarm", "Alarm"),
            ("maintenance/status", "Status"),
            ("maintenance/defragment", "Defragment"),
            ("maintenance/hashkv", "HashKV"),
            ("maintenance/snapshot", "Snapshot"),
            ("maintenance/transfer-leadership", "MoveLeader"),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("auth/enable", "AuthEnable"),
            ("auth/disable", "AuthDisable"),
            ("auth/status", "AuthStatus"),
            ("auth/authenticate", "Authenticate"),
            ("auth/user/add", "UserAdd"),
            ("auth/user/get", "UserGet"),
            ("auth/user/list", "UserList"),
            ("auth/user/delete", "UserDelete"),
            ("auth/user/changepw", "UserChangePassword"),
            ("auth/user/grant", "UserGrantRole"),
            ("auth/user/revoke", "UserRevokeRole"),
            ("auth/role/add", "RoleAdd"),
            ("auth/role/get", "RoleGet"),
            ("auth/role/list", "RoleList"),
            ("auth/role/delete", "RoleDelete"),
            ("auth/role/grant", "RoleGrantPermission"),
            ("auth/role/revoke", "RoleRevokePermission"),
        ],
    ),
];

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(raft_etcd_api::DESCRIPTORS).expect("the build has checked them")
});

/// The gateway in front of the gRPC `services`. Clients of etcd 3.3 use the prefix `/v3beta`.
pub(super) fn router(services: Router) -> Router {
    let router = Router::new().route("/v3/{*path}", post(serve));
    router.route("/v3beta/{*path}", post(serve)).with_state(services)
}

async fn serve(State(services): State<Router>, request: Request) -> Response {
    let path = request.uri().path().splitn(3, '/').nth(2).unwrap_or_default();
    let Some(method) = find_method(path) else {
        let is_in_etcd = path.starts_with("maintenance/");
        let status =
            if is_in_etcd { errors::unimplemented() } else { Status::not_found("Not Found") };
        return json_response(http_status(status.code()), error_json(&status));
    };
    let started = call(services, &method, request).await;
    match (started, method.is_server_streaming()) {
        (Ok((first, _)), false) => json_response(StatusCode::OK, first.unwrap_or_default()),
        (Err(status), false) => json_response(http_status(status.code()), error_json(&status)),
        (Ok((first, rest)), true) => {
            // Some clients parse each chunk and others each line, so a message is both.
            let lines = stream::iter(first.map(Ok)).chain(rest).map(stream_line);
            json_response(StatusCode::OK, Body::from_stream(lines.map(Ok::<_, Infallible>)))
        }
        (Err(status), true) => json_response(http_status(status.code()), stream_line(Err(status))),
    }
}

/// Every call: its path, its API (`grpc` or `gateway`), and a name such as `KV.Put`.
pub fn calls() -> Vec<(String, &'static str, String)> {
    let name = |it: &MethodDescriptor| format!("{}.{}", it.parent_service().name(), it.name());
    let mut calls = Vec::new();
    for service in DESCRIPTORS.services() {
        let path = |it: &MethodDescriptor| format!("/{}/{}", service.full_name(), it.name());
        calls.extend(service.methods().map(|method| (path(&method), "grpc", name(&method))));
    }
    for (path, _) in ROUTES.iter().flat_map(|(_, methods)| *methods) {
        let Some(method) = find_method(path) else { continue };
        calls
            .extend(["v3", "v3beta"].map(|it| (format!("/{it}/{path}"), "gateway", name(&method))));
    }
    calls
}

fn find_method(path: &str) -> Option<MethodDescriptor> {
    ROUTES.iter().find_map(|(service, methods)| {
        let (_, name) = methods.iter().find(|(known, _)| *known == path)?;
        DESCRIPTORS.get_service_by_name(service)?.methods().find(|method| method.name() == *name)
    })
}

/// Calls `method`. Returns its first response, which decides the HTTP status, and the others.
async fn call(
    services: Router,
    method: &MethodDescriptor,
    mut request: Request,
) -> Result<(Option<String>, BoxStream<'static, Result<String, Status>>), Status> {
    if Remote::of(request.extensions()).login_error.is_some() {
        // This applies the much lower limit of a caller that has not logged in.
        let (head, body) = read_request(request, BODY_BYTES_MAX).await.map_err(errors::status)?;
        request = Request::from_parts(head, body.to_vec().into());
    }
    let (head, body) = request.into_parts();
    let body = match timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await {
        Ok(Ok(body)) => body,
        Ok(Err(error)) => {
            return Err(Status::resource_exhausted(format!(
                "cannot read the request body ({error}); send at most {BODY_BYTES_MAX} bytes"
            )));
        }
        Err(_) => {
            return Err(Status::deadline_exceeded(
                "the request body did not end in 10 seconds; send all messages at once",
            ));
        }
    };
    let mut request = tonic::Request::new(stream::iter(parse(method, &body)?));
    if head.headers.get("grpc-metadata-hasleader").is_some_and(|value| value == "true") {
        request.metadata_mut().insert(REQUIRE_LEADER, MetadataValue::from_static("true"));
    }
    for name in [TOKEN_HEADER, "authorization"] {
        let value = head.headers.get(name).map(HeaderValue::as_bytes);
        if let Some(value) = value.and_then(|value| MetadataValue::try_from(value).ok()) {
            request.metadata_mut().insert(name, value);
        }
    }
    request.extensions_mut().insert(Remote::of(&head.extensions).clone());
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let path = path.parse().expect("the names of services and methods are valid in a path");
    let usage = head.extensions.get::<Usage>().cloned();
    let capacity = usage.as_ref().map(|usage| usage.limits().capacity());
    let bytes_max = capacity.map_or(usize::MAX, |it| it.buffer_bytes_max / RESPONSE_COPIES);
    // A router is always ready.
    let mut client = Grpc::new(services).max_decoding_message_size(bytes_max);
    let mut response = client.streaming(request, path, BytesCodec).await?;
    let (mut hold, output) = (response.extensions_mut().remove(), method.output());
    let to_json = move |message| convert(output.clone(), message, usage.clone(), hold.take());
    let mut responses = response.into_inner().and_then(to_json).boxed();
    Ok((responses.try_next().await?, responses))
}

/// Converts the JSON objects in `body` to protobuf. Only a streaming method reads more than one.
fn parse(method: &MethodDescriptor, body: &[u8]) -> Result<Vec<Vec<u8>>, Status> {
    if body.iter().filter(|byte| matches!(byte, b'{' | b',')).count() > VALUES_MAX {
        return Err(Status::resource_exhausted("the request has too many fields; split it"));
    }
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut json = serde_json::Deserializer::from_slice(body);
    let mut messages = Vec::new();
    // `end` succeeds if only whitespace is left.
    while json.end().is_err() && (messages.is_empty() || method.is_client_streaming()) {
        if messages.len() == MESSAGES_MAX {
            return Err(Status::resource_exhausted("the request has too many messages; split it"));
        }
        let message = DynamicMessage::deserialize_with_options(method.input(), &mut json, &options);
        let message = message.map_err(|error| Status::invalid_argument(error.to_string()))?;
        messages.push(message.encode_to_vec());
    }
    if messages.is_empty() && !method.is_client_streaming() {
        messages.push(Vec::new());
    }
    Ok(messages)
}

/// Passes encoded messages on as they are.
#[derive(Clone)]
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for BytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        prost::bytes::BufMut::put_slice(buffer, &message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Builds of etcd differ in where they put the text of an error, so it is in both places.
fn error_json(status: &Status) -> String {
    let (code, message) = (i32::from(status.code()), status.message());
    json!({ "error": message, "code": code, "message": message }).to_string()
}

fn stream_line(response: Result<String, Status>) -> String {
    match response {
        Ok(mut json) => {
            json.insert_str(0, "{\"result\":");
            json + "}\n"
        }
        Err(status) => {
            let (code, http) = (i32::from(status.code()), http_status(status.code()));
            // etcd 3.6 has `code`, and 3.5 has the three fields after it.
            let error = json!({
                "message": status.message(),
                "code": code,
                "grpc_code": code,
                "http_code": http.as_u16(),
                "http_status": http.canonical_reason(),
            });
            format!("{}\n", json!({ "error": error }))
        }
    }
}

/// The standard mapping, from the definition of `google.rpc.Code`.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

pub(super) fn json_response(status: StatusCode, json: impl Into<Body>) -> Response {
    let mut response = Response::new(json.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_etcd_api::etcdserverpb::RangeRequest;

    #[test]
    fn every_method_of_etcd_has_a_route() {
        let paths = ROUTES.iter().flat_map(|(_, methods)| methods.iter());
        let routed: Vec<_> = paths.map(|(path, _)| find_method(path).expect(path)).collect();
        for service in DESCRIPTORS.services().filter(|service| service.name() != "Health") {
            for method in service.methods() {
                assert!(routed.contains(&method), "{}", method.full_name());
            }
        }
    }

    #[test]
    fn requests_may_use_any_spelling_of_protobuf_json() {
        let range = find_method("kv/range").unwrap();
        let parse_range = |json: &str| {
            let messages = parse(&range, json.as_bytes()).ok()?;
            Some(RangeRequest::decode(&messages[0][..]).unwrap())
        };
        let key = vec![0xfb, 0xff].into();
        let expected = Some(RangeRequest { key, sort_order: 2, limit: 3, ..Default::default() });
        assert_eq!(parse_range(r#"{"key":"+/8=","sort_order":"DESCEND","limit":"3"}"#), expected);
        assert_eq!(
            parse_range(r#"{"key":"-_8","sortOrder":2,"limit":3,"revision":null,"new":[1]}"#),
            expected
        );
        assert_eq!(parse_range(" "), Some(RangeRequest::default()));
        assert_eq!(parse_range("{"), None);
        assert_eq!(parse(&find_method("watch").unwrap(), b"{}\n{} {}\n").unwrap().len(), 3);
        assert!(parse(&find_method("watch").unwrap(), &b"{}".repeat(MESSAGES_MAX + 1)).is_err());
    }
}
