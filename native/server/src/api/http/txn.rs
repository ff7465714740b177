//! `/v1/txn`: executes a transaction that is given as JSON, as for `raft-cli txn`.

use crate::api::Api;
use crate::api::http::query::Query;
use crate::api::http::response::{HttpResponse, json, not_allowed};
use crate::inbox::CallContext;
use axum::body::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::api::{OpResult, Txn, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_store::typed::TypedTxn;
use serde::Serialize;

/// The path of this route.
pub(crate) const PATH: &str = "/v1/txn";

/// A [`TxnResult`] without its receipt, which belongs to the WebSocket protocol.
#[derive(Serialize)]
struct Executed {
    revision: Revision,
    succeeded: bool,
    results: Vec<OpResult>,
}

pub(super) async fn serve(
    api: &Api,
    context: &CallContext,
    head: &Parts,
    body: Bytes,
) -> Result<HttpResponse, Error> {
    if head.method != Method::POST {
        return Ok(not_allowed("POST"));
    }
    let mut query = Query::parse(&head.uri)?;
    let may_delete_all = query.all(&head.uri)?;
    query.finish()?;

    let (account, payer) = (context.account(), context.clone());
    let parsing = account.convert(body.len(), move || {
        let _charge = payer.account().charge_for_parsing(&body)?;
        serde_json::from_slice::<TypedTxn>(&body).map_err(|error| {
            let problem = raft_kv_net::json::describe(&error);
            invalid(&format!("invalid transaction ({problem}); see raft-cli txn --help"))
        })
    });
    let txn = parsing.await??;
    if txn.can_delete_all() && !may_delete_all {
        return Err(invalid("the transaction can delete every key; to permit that, add ?all"));
    }

    let TxnResult { revision, succeeded, results, .. } =
        api.call(context, Txn::from(txn).into()).await?.try_into()?;
    let executed = Executed { revision, succeeded, results };
    context.encode_reply(move || json(StatusCode::OK, &executed)).await
}
