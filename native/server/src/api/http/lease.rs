//! `/v1/lease` grants a lease, and `/v1/lease/{id}` shows, renews and revokes one.

use crate::api::Api;
use crate::api::http::query::{LEASE_ADVICE, Query, parse_lease};
use crate::api::http::response::{HttpResponse, json, not_allowed};
use crate::inbox::CallContext;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::api::{LeaseInfo, Read, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use serde_json::json;

/// Handles a request for a new lease.
pub(super) async fn grant(
    api: &Api,
    context: &CallContext,
    head: &Parts,
) -> Result<HttpResponse, Error> {
    if head.method != Method::POST {
        return Ok(not_allowed("POST"));
    }
    let mut query = Query::parse(&head.uri)?;
    let ttl = query.positive("ttl")?;
    query.finish()?;
    let ttl = ttl.ok_or_else(|| invalid("a lease needs a time to live; add ?ttl=SECONDS"))?;
    Ok(describe(api.call(context, Write::Grant { id: None, ttl }.into()).await?.try_into()?))
}

/// Handles a request for the lease with the hexadecimal `id`.
pub(super) async fn serve(
    api: &Api,
    context: &CallContext,
    id: &[u8],
    head: &Parts,
) -> Result<HttpResponse, Error> {
    Query::parse(&head.uri)?.finish()?;
    let id = str::from_utf8(id).ok().and_then(parse_lease);
    let id = id.ok_or_else(|| invalid(&format!("the path names no lease; {LEASE_ADVICE}")))?;
    let request = match head.method {
        Method::GET | Method::HEAD => Read::Lease { id, keys: false }.into(),
        Method::POST => Write::KeepAlive { id }.into(),
        Method::DELETE => {
            let revision =
                Revision::try_from(api.call(context, Write::Revoke { id }.into()).await?)?;
            return Ok(json(StatusCode::OK, &json!({ "revision": revision })));
        }
        _ => return Ok(not_allowed("GET, HEAD, POST, DELETE")),
    };
    Ok(describe(api.call(context, request).await?.try_into()?))
}

fn describe(LeaseInfo { id, ttl, remaining, .. }: LeaseInfo) -> HttpResponse {
    json(StatusCode::OK, &json!({ "lease": id, "ttl": ttl, "remaining": remaining }))
}
