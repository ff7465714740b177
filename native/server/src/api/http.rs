//! The HTTP API: keys at `/v1/kv/{key}`, watches at `/v1/watch/{key}`, transactions at `/v1/txn`,
//! leases at `/v1/lease`, status and health checks, and the web page.

mod keys;
mod lease;
mod preconditions;
mod probes;
pub(crate) mod query;
pub(crate) mod response;
pub(crate) mod txn;
mod watch;

use crate::api::auth::{self, Remote};
use crate::api::body::received;
use crate::api::{Api, monitoring};
use crate::inbox::CallContext;
use axum::body::Body;
use axum::extract::State;
use axum::routing::{MethodRouter, any, get};
use axum::{Extension, Router};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode, Uri};
use query::unescape;
use raft_kv_net::page::{Page, ServedBy};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::{self, Reply};
use response::{HttpResponse, content, json, not_allowed, or_rejection, unexpected};
use std::sync::Arc;

/// gRPC's status code for an unknown method.
const GRPC_UNIMPLEMENTED: u16 = 12;

/// The routes of this API, except for the page, which is the [`fallback`].
pub(crate) fn router(api: Arc<Api>) -> Router {
    let read_only = |route: MethodRouter<Arc<Api>>| route.fallback(reject_method);
    Router::new()
        .route("/v1/kv/", any(serve_key))
        .route("/v1/kv/{*key}", any(serve_key))
        .route("/v1/watch/", read_only(get(serve_watch)))
        .route("/v1/watch/{*key}", read_only(get(serve_watch)))
        .route(txn::PATH, any(serve_txn))
        .route("/v1/lease", any(grant_lease))
        .route("/v1/lease/{id}", any(serve_lease))
        .route("/v1/login", any(log_in))
        .route("/v1/status", read_only(get(status)))
        .route("/metrics", read_only(get(metrics)))
        .route("/livez", read_only(get(probes::liveness)))
        .route("/livez/serializable_read", read_only(get(probes::liveness)))
        .route("/readyz", read_only(get(probes::readiness)))
        .route("/readyz/{check}", read_only(get(probes::single_check)))
        .with_state(api)
}

/// Handles a request that matches no route: a file of the page, or an error.
pub(crate) async fn fallback<B>(page: Page, request: Request<B>) -> HttpResponse {
    if is_grpc(&request) {
        let mut response = content("application/grpc", Body::empty());
        response.headers_mut().insert("grpc-status", GRPC_UNIMPLEMENTED.into());
        return response;
    }
    page.respond(&request, ServedBy::Node).map(Body::from)
}

/// Whether the request is a gRPC call.
pub(crate) fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    request.version() == hyper::Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

async fn reject_method() -> HttpResponse {
    not_allowed("GET, HEAD")
}

/// The key in a path of the form `/v1/{route}/{key}`. Unlike axum's parameters, it may be any
/// bytes.
fn key_of(uri: &Uri) -> Result<Bytes, Error> {
    unescape(uri.path().splitn(4, '/').nth(3).unwrap_or_default())
}

async fn serve_key(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
    head: Parts,
    body: Body,
) -> HttpResponse {
    let response = async {
        let body = Bytes::copy_from_slice(&received(body).await);
        keys::serve(&api, &context, key_of(&head.uri)?, &head, body).await
    };
    or_rejection(response.await)
}

async fn serve_watch(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
    head: Parts,
) -> HttpResponse {
    or_rejection(async { watch::serve(&api, &context, key_of(&head.uri)?, &head).await }.await)
}

async fn serve_txn(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
    head: Parts,
    body: Body,
) -> HttpResponse {
    or_rejection(txn::serve(&api, &context, &head, received(body).await).await)
}

async fn grant_lease(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
    head: Parts,
) -> HttpResponse {
    or_rejection(lease::grant(&api, &context, &head).await)
}

async fn serve_lease(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
    head: Parts,
) -> HttpResponse {
    or_rejection(async { lease::serve(&api, &context, &key_of(&head.uri)?, &head).await }.await)
}

/// `/v1/login`: exchanges Basic credentials for a token.
async fn log_in(State(api): State<Arc<Api>>, head: Parts) -> HttpResponse {
    let response = async {
        if head.method != Method::POST {
            return Ok(not_allowed("POST"));
        }
        let credentials = auth::credentials(&head.headers).ok_or(AuthError::LoginRequired)?;
        let (_, token) = api.auth.log_in(&credentials, Remote::of(&head.extensions)).await?;
        let mut response = json(StatusCode::OK, &serde_json::json!({ "token": token }));
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok::<_, Error>(response)
    };
    or_rejection(response.await)
}

async fn status(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
) -> HttpResponse {
    let response = async {
        match api.inbox.call(context.caller, request::Request::Status).await? {
            Reply::Status(status) => Ok(json(StatusCode::OK, &status)),
            reply => Err(unexpected(&reply)),
        }
    };
    or_rejection(response.await)
}

async fn metrics(
    State(api): State<Arc<Api>>,
    Extension(context): Extension<CallContext>,
) -> HttpResponse {
    let text = monitoring::metrics(api, &context).await;
    or_rejection(text.map(|text| content(monitoring::CONTENT_TYPE, text)))
}
