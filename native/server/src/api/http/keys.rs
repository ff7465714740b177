//! `/v1/kv/{key}`: reads, lists, writes and deletes keys.

use crate::api::Api;
use crate::api::http::preconditions::{Preconditions, Tags, entity_tag};
use crate::api::http::query::Query;
use crate::api::http::response::{HttpResponse, content, json, not_allowed};
use crate::inbox::CallContext;
use axum::body::Body;
use hyper::header::{self, HeaderName};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::api::{
    Compare, Condition, Delete, Item, KeyRange, LeaseInfo, Op, Put, Range, RangeResult, Read,
    Relation, Txn, TxnResult, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_protocol::text;
use serde::Serialize;

/// The store, as one caller may use it.
#[derive(Clone, Copy)]
struct Store<'a> {
    api: &'a Api,
    context: &'a CallContext,
}

impl Store<'_> {
    async fn read(self, read: Read, consistency: Consistency) -> Response {
        self.api.call(self.context, Request::Read { read, consistency }).await
    }

    async fn write(self, write: Write) -> Response {
        self.api.call(self.context, write.into()).await
    }
}

/// One page of a list.
#[derive(Serialize)]
struct Page {
    /// The revision that was read.
    revision: Revision,
    items: Vec<Item>,
    /// The `after` parameter of the next page, if any.
    #[serde(with = "text::option")]
    next: Option<Bytes>,
}

/// The result of a put, or of the delete of one key.
#[derive(Serialize)]
struct Written {
    revision: Revision,
    existed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

/// Handles a request for `key`.
pub(super) async fn serve(
    api: &Api,
    context: &CallContext,
    key: Bytes,
    head: &Parts,
    body: Bytes,
) -> Result<HttpResponse, Error> {
    let (store, mut query) = (Store { api, context }, Query::parse(&head.uri)?);
    let preconditions = Preconditions::parse(&head.headers)?;
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    let is_prefix = head.method != Method::PUT && query.flag("prefix")?;
    if is_prefix && !preconditions.is_empty() {
        return Err(invalid("a prefix has no ETag; remove If-Match and If-None-Match"));
    }
    // Ignoring these would write what the client did not mean to (RFC 9110 §14.5).
    for name in [header::CONTENT_RANGE, header::IF_UNMODIFIED_SINCE] {
        if !is_read && head.headers.contains_key(&name) {
            let advice = "send whole values, and conditions as If-Match";
            return Err(invalid(&format!("the {name} header is not supported; {advice}")));
        }
    }
    match head.method {
        _ if is_read && is_prefix => list(api, store, key, query).await,
        _ if is_read => get(store, key, query, &preconditions).await,
        Method::PUT => put(store, key, body, query, &preconditions).await,
        Method::DELETE if is_prefix => {
            let permits_all = query.all(&head.uri)?;
            query.finish()?;
            delete_prefix(store, key, permits_all).await
        }
        Method::DELETE => {
            let condition = query.condition()?;
            query.finish()?;
            let written = write(store, key, None, None, condition, &preconditions).await?;
            Ok(json(StatusCode::OK, &written))
        }
        _ => Ok(not_allowed("GET, HEAD, PUT, DELETE")),
    }
}

async fn read_range(
    store: Store<'_>,
    range: Range,
    consistency: Consistency,
) -> Result<RangeResult, Error> {
    store.read(Read::Range(range), consistency).await?.try_into()
}

async fn get(
    store: Store<'_>,
    key: Bytes,
    mut query: Query,
    preconditions: &Preconditions,
) -> Result<HttpResponse, Error> {
    let (consistency, revision) = (query.consistency()?, query.revision("revision")?);
    query.finish()?;
    let range = Range { revision, ..Range::new(KeyRange::Key(key)) };
    let item = read_range(store, range, consistency).await?.items.pop().ok_or(Error::NotFound)?;
    let revision = Some(item.mod_revision);
    if preconditions.if_match.as_ref().is_some_and(|tags| !tags.matches(revision)) {
        return Err(Error::ConditionFailed { revision });
    }
    let mut response = content("application/octet-stream", item.value.unwrap_or_default().to_vec());
    if preconditions.if_none_match.as_ref().is_some_and(|tags| tags.matches(revision)) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
    }
    let headers = response.headers_mut();
    headers.insert(header::ETAG, entity_tag(item.mod_revision));
    headers.insert(HeaderName::from_static("raft-revision"), item.mod_revision.0.into());
    headers.insert(HeaderName::from_static("raft-created"), item.create_revision.0.into());
    if let Some(lease) = item.lease.and_then(|lease| lease.to_string().try_into().ok()) {
        headers.insert(HeaderName::from_static("raft-lease"), lease);
    }
    Ok(response)
}

async fn list(
    api: &Api,
    store: Store<'_>,
    prefix: Bytes,
    mut query: Query,
) -> Result<HttpResponse, Error> {
    let (consistency, revision) = (query.consistency()?, query.revision("revision")?);
    let limit = query.positive("limit")?.unwrap_or(u64::MAX);
    let (after, keys_only) = (query.bytes("after")?, query.flag("keys_only")?);
    query.finish()?;
    let keys = KeyRange::Prefix(prefix);
    let keys = after.map(|last| keys.after(&last)).unwrap_or(keys);
    let range = Range { revision, keys_only, ..Range::page(keys, limit, api.inbox.limits()) };
    let RangeResult { revision: current, items, more, .. } =
        read_range(store, range, consistency).await?;
    let next = items.last().filter(|_| more).map(|last| last.key.clone());
    let page = Page { revision: revision.unwrap_or(current), items, next };
    store.context.encode_reply(move || json(StatusCode::OK, &page)).await
}

async fn put(
    store: Store<'_>,
    key: Bytes,
    value: Bytes,
    mut query: Query,
    preconditions: &Preconditions,
) -> Result<HttpResponse, Error> {
    let (condition, ttl, lease) = (query.condition()?, query.positive("ttl")?, query.lease()?);
    query.finish()?;
    if ttl.is_some() && lease.is_some() {
        return Err(invalid("ttl and lease exclude each other; give one of them"));
    }
    let granted = match ttl {
        None => None,
        Some(ttl) => {
            Some(LeaseInfo::try_from(store.write(Write::Grant { id: None, ttl }).await?)?.id)
        }
    };
    let result = write(store, key, Some(value), granted.or(lease), condition, preconditions).await;
    if let Some(id) = granted.filter(|_| result.as_ref().is_err_and(Error::is_refusal)) {
        // If this fails too, the unused lease expires by itself.
        let _ = store.write(Write::Revoke { id }).await;
    }
    let written = result?;
    let mut response = json(StatusCode::OK, &written);
    response.headers_mut().insert(header::ETAG, entity_tag(written.revision));
    Ok(response)
}

async fn delete_prefix(
    store: Store<'_>,
    prefix: Bytes,
    permits_all: bool,
) -> Result<HttpResponse, Error> {
    let is_unconfirmed = !permits_all && prefix.is_empty();
    let delete = Op::Delete(Delete { keys: KeyRange::Prefix(prefix), previous: false });
    if is_unconfirmed {
        // A missing permission is reported first. This branch needs it too, but is never taken.
        store.write(Write::Txn(Txn { failure: vec![delete], ..Txn::default() })).await?;
        return Err(invalid("an empty prefix matches every key; to delete them, add &all"));
    }
    let TxnResult { revision, receipt, .. } =
        store.write(Write::Txn(delete.into())).await?.try_into()?;
    let deleted = receipt.unwrap_or_default().replaced;
    Ok(json(StatusCode::OK, &serde_json::json!({ "revision": revision, "deleted": deleted })))
}

/// Puts `value`, or deletes the key if there is none, provided that all conditions hold.
async fn write(
    store: Store<'_>,
    key: Bytes,
    value: Option<Bytes>,
    lease: Option<LeaseId>,
    condition: Condition,
    preconditions: &Preconditions,
) -> Result<Written, Error> {
    let comparisons = comparisons(store, &key, preconditions).await?;
    let mut txn = match value {
        Some(value) => condition.put(Put { lease, ..Put::new(key, value) }),
        None => condition.delete(key),
    };
    txn.compare.extend(comparisons);
    let written = TxnResult::try_from(store.write(Write::Txn(txn)).await?)?.written()?;
    Ok(Written { revision: written.revision, existed: written.existed, lease })
}

/// Translates the conditional headers of a write into comparisons, all of which must hold.
async fn comparisons(
    store: Store<'_>,
    key: &Bytes,
    Preconditions { if_match, if_none_match }: &Preconditions,
) -> Result<Vec<Compare>, Error> {
    let is_at = |revision| Condition::Revision(revision).compare(key);
    let not = |compare| Compare { relation: Relation::NotEqual, ..compare };
    let mut all = Vec::from_iter(match if_match {
        None => None,
        Some(Tags::Any) => Condition::Absent.compare(key).map(not),
        Some(Tags::Revisions(listed)) if listed.len() == 1 => is_at(listed[0]),
        // Comparisons have no "or". Revisions never return, so only the current one can match.
        Some(tags) => {
            let range = Range { keys_only: true, ..Range::new(KeyRange::Key(key.clone())) };
            let current = read_range(store, range, Consistency::Linearizable).await?;
            match current.items.first().map(|item| item.mod_revision) {
                Some(revision) if tags.matches(Some(revision)) => is_at(revision),
                revision => return Err(Error::ConditionFailed { revision }),
            }
        }
    });
    match if_none_match {
        None => {}
        Some(Tags::Any) => all.extend(Condition::Absent.compare(key)),
        Some(Tags::Revisions(listed)) => {
            all.extend(listed.iter().copied().filter_map(is_at).map(not));
        }
    }
    Ok(all)
}
