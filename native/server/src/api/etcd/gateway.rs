//! The JSON gateway: `POST /v3/...` with the protobuf messages in JSON.
//!
//! The gateway is a gRPC client of the services, inside the process. It converts messages by their
//! descriptors, so it has no code for any single call, and cannot behave differently from gRPC.

use super::backend::REQUIRE_LEADER;
use super::errors;
use super::framing::{Encoded, PREFIX_BYTES, framed_length};
use super::json::convert;
use super::lenient::normalize;
use crate::api::Api;
use crate::api::body::received;
use crate::inbox::CallContext;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor};
use raft_kv_net::json::describe;
use serde_json::json;
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use tonic::{Code, Status};
use tower::Service as _;

/// Converting a byte takes about as long as copying this many.
const WORK_FACTOR: usize = 32;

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
            ("maintenance/hash", "Hash"),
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
    DescriptorPool::decode(raft_kv_etcd_api::DESCRIPTORS).expect("the build has checked them")
});

/// The gateway in front of the gRPC `services`. Clients of etcd 3.3 use the prefix `/v3beta`.
pub(super) fn router(api: Arc<Api>, services: Router) -> Router {
    let router = Router::new().route("/v3/{*path}", post(serve));
    router.route("/v3beta/{*path}", post(serve)).with_state((api, services))
}

/// The part of a path after `/v3/`.
fn below_version(path: &str) -> &str {
    path.splitn(3, '/').nth(2).unwrap_or_default()
}

/// The response to a call that fails before its first message.
pub(super) fn failure(path: &str, status: Status) -> Response {
    let is_stream = find_method(below_version(path)).is_some_and(|it| it.is_server_streaming());
    let code = status.code();
    let json = if is_stream { stream_line(Err(status)) } else { error_json(&status) };
    let mut response = json_response(http_status(code), json);
    // The metrics need the code, and several codes share an HTTP status.
    response.extensions_mut().insert(code);
    response
}

async fn serve(
    State((api, services)): State<(Arc<Api>, Router)>,
    Extension(context): Extension<CallContext>,
    request: Request,
) -> Response {
    let uri = request.uri().clone();
    let path = below_version(uri.path());
    let Some(method) = find_method(path) else {
        let is_in_etcd = path.starts_with("maintenance/");
        let status =
            if is_in_etcd { errors::unimplemented() } else { Status::not_found("Not Found") };
        return failure(uri.path(), status);
    };
    // As over gRPC, a restarted node must not answer from the older state that was on its disk.
    // An empty one has no such state.
    if path != "maintenance/status"
        && api.view.is_starting()
        && api.inbox.standing().await.is_some_and(|own| own.has_data)
    {
        api.view.has_started(api.inbox.timing().call_timeout()).await;
    }
    let started = call(services, &method, context, request).await;
    match (started, method.is_server_streaming()) {
        (Ok((first, _)), false) => json_response(StatusCode::OK, first.unwrap_or_default()),
        (Ok((first, rest)), true) => {
            // Some clients parse each chunk and others each line, so a message is both.
            let lines = stream::iter(first.map(Ok)).chain(rest).map(stream_line);
            json_response(StatusCode::OK, Body::from_stream(lines.map(Ok::<_, Infallible>)))
        }
        (Err(status), _) => failure(uri.path(), status),
    }
}

/// Every method of every service.
pub(crate) fn methods() -> impl Iterator<Item = MethodDescriptor> {
    DESCRIPTORS.services().flat_map(|service| service.methods().collect::<Vec<_>>())
}

/// A name such as `KV.Put`.
pub(crate) fn method_name(method: &MethodDescriptor) -> String {
    format!("{}.{}", method.parent_service().name(), method.name())
}

pub(super) fn grpc_path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Every call: its path, its API (`grpc` or `gateway`), and a name such as `KV.Put`.
pub fn calls() -> Vec<(String, &'static str, String)> {
    let mut calls: Vec<_> =
        methods().map(|it| (grpc_path(&it), "grpc", method_name(&it))).collect();
    for (path, _) in ROUTES.iter().flat_map(|(_, methods)| *methods) {
        let Some(method) = find_method(path) else { continue };
        calls.extend(
            ["v3", "v3beta"].map(|it| (format!("/{it}/{path}"), "gateway", method_name(&method))),
        );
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
    mut services: Router,
    method: &MethodDescriptor,
    context: CallContext,
    request: Request,
) -> Result<(Option<String>, BoxStream<'static, Result<String, Status>>), Status> {
    let (mut head, body) = request.into_parts();
    let (body, called) = (received(body).await, method.clone());
    let account = context.account().clone();
    let parsing = context.account().convert(WORK_FACTOR * body.len(), move || {
        let _charge = account.charge_for_parsing(&body).map_err(errors::status)?;
        parse(&called, &body)
    });
    let messages = parsing.await.map_err(errors::status)??;
    if let Some(value) = std::mem::take(&mut head.headers).remove("grpc-metadata-hasleader") {
        head.headers.insert(REQUIRE_LEADER, value);
    }
    let path = grpc_path(method);
    head.uri = path.parse().expect("the names of services and methods are valid in a path");
    // A router is always ready.
    let Ok(response) = services.call(Request::from_parts(head, Body::from(messages))).await;
    check_status(response.headers())?;
    let state = (response.into_body(), method.output(), context);
    let responses = stream::try_unfold(state, |(mut body, output, context)| async move {
        let account = context.account();
        let Some(message) = next_message(&mut body).await? else { return Ok(None) };
        let (descriptor, work) = (output.clone(), WORK_FACTOR * message.len());
        let json = account.convert(work, move || convert(&descriptor, &message[PREFIX_BYTES..]));
        Ok(Some((json.await.map_err(errors::status)??, (body, output, context))))
    });
    let mut responses = responses.fuse().boxed();
    Ok((responses.try_next().await?, responses))
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

/// Reads a message with its prefix. The services begin a new frame with each message.
async fn next_message(body: &mut Body) -> Result<Option<Vec<u8>>, Status> {
    let mut message = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame.map_err(|error| Status::from_error(error.into_inner()))?.into_data() {
            Ok(data) => message.extend_from_slice(&data),
            Err(frame) => return frame.trailers_ref().map_or(Ok(()), check_status).map(|()| None),
        }
        match framed_length(&message) {
            Some(length) if length <= message.len() => return Ok(Some(message)),
            Some(length) => message.reserve_exact(length - message.len()),
            None => {}
        }
    }
    Ok(None)
}

/// Converts the JSON objects in `body` to gRPC messages. Only a streaming method reads several.
fn parse(method: &MethodDescriptor, body: &[u8]) -> Result<Vec<u8>, Status> {
    // Few bodies need the detour, which copies them twice.
    let messages = parse_strictly(method, body)
        .or_else(|error| parse_strictly(method, &normalize(&method.input(), body).ok_or(error)?));
    messages.map_err(|error| Status::invalid_argument(describe(&error)))
}

fn parse_strictly(method: &MethodDescriptor, body: &[u8]) -> serde_json::Result<Vec<u8>> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut json = serde_json::Deserializer::from_slice(body);
    let mut segments = Vec::new();
    // `end` succeeds if only whitespace is left.
    while json.end().is_err() && (segments.is_empty() || method.is_client_streaming()) {
        let message = DynamicMessage::deserialize_with_options(method.input(), &mut json, &options);
        segments.extend(Encoded::of(&message?).into_segments());
    }
    if segments.is_empty() && !method.is_client_streaming() {
        segments = Encoded::default().into_segments();
    }
    Ok(segments.concat())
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
    use prost::Message as _;
    use raft_kv_etcd_api::etcdserverpb::RangeRequest;

    #[test]
    fn every_method_of_etcd_has_a_route() {
        let paths = ROUTES.iter().flat_map(|(_, methods)| methods.iter());
        let routed: Vec<_> = paths.map(|(path, _)| find_method(path).expect(path)).collect();
        for service in DESCRIPTORS.services().filter(|service| service.name() != "Health") {
            // etcd serves RangeStream only over gRPC.
            for method in service.methods().filter(|method| method.name() != "RangeStream") {
                assert!(routed.contains(&method), "{}", method.full_name());
            }
        }
    }

    #[test]
    fn requests_may_use_any_spelling_of_protobuf_json() {
        let range = find_method("kv/range").unwrap();
        let parse_range = |json: &str| {
            let messages = parse(&range, json.as_bytes()).ok()?;
            Some(RangeRequest::decode(&messages[PREFIX_BYTES..]).unwrap())
        };
        let key = vec![0xfb, 0xff].into();
        let expected = Some(RangeRequest { key, sort_order: 2, limit: 3, ..Default::default() });
        assert_eq!(parse_range(r#"{"key":"+/8=","sort_order":"DESCEND","limit":"3"}"#), expected);
        assert_eq!(
            parse_range(r#"{"key":"-_8","sortOrder":2,"limit":3,"revision":null,"new":[1]}"#),
            expected
        );
        assert_eq!(parse_range(r#"{"key":"+/\r\n8=\n","sort_order":2,"limit":"3e0"}"#), expected);
        assert_eq!(parse_range(" "), Some(RangeRequest::default()));
        assert_eq!(parse_range("{"), None);
        assert_eq!(parse(&find_method("watch").unwrap(), b"{}\n{} {}\n").unwrap(), [0; 15]);
    }
}
