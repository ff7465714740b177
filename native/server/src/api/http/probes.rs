//! `/livez` and `/readyz`, with the single checks that etcd has below them.

use super::response::{HttpResponse, content, error_response, json};
use crate::api::Api;
use axum::extract::State;
use hyper::{StatusCode, Uri};
use raft_kv_consensus::NotReady;
use raft_kv_protocol::api::{Caller, Read, Txn};
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::request::{Consistency, Request, Status};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The timeout of a health check. Orchestrators probe about once per second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const ADMISSION_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// `/livez`: whether the driver loop responds.
pub(super) async fn liveness(State(api): State<Arc<Api>>) -> HttpResponse {
    let result = status(&api).await.map(drop);
    respond(&api, result.clone(), json!({ "live": result.is_ok() }))
}

/// `/readyz`: whether the node is [ready](raft_kv_consensus::NotReady), and can serve a
/// linearizable read. The read comes first, so that the status reflects all that was committed
/// before the probe.
///
/// With etcd's `exclude=linearizable_read`, the node needs no quorum. With
/// `exclude=data_corruption`, it ignores the alarm `CORRUPT`.
pub(super) async fn readiness(State(api): State<Arc<Api>>, uri: Uri) -> HttpResponse {
    let has = |parameter| uri.query().unwrap_or_default().split('&').any(|it| it == parameter);
    let check = |status: Result<Status, String>| {
        status.and_then(|it| if has("exclude=data_corruption") { Ok(()) } else { check_alarm(&it) })
    };
    if has("exclude=linearizable_read") {
        let read = read(&api, Consistency::Local).await;
        return report(&api, read.and(check(status(&api).await)), &[]);
    }
    let read = read(&api, Consistency::Linearizable).await;
    if read.is_ok() {
        let _ = timeout(PROBE_TIMEOUT / 2, admission(&api)).await;
    }
    match status(&api).await {
        Ok(Status { not_ready, .. }) if !not_ready.is_empty() => {
            let reasons: Vec<String> = not_ready.iter().map(ToString::to_string).collect();
            report(&api, Err(reasons.join(". ")), &not_ready)
        }
        status => report(&api, check(status).and(read), &[]),
    }
}

/// `/readyz/{check}`: one of etcd's checks.
pub(super) async fn single_check(State(api): State<Arc<Api>>, uri: Uri) -> HttpResponse {
    let result = match uri.path().trim_start_matches("/readyz/") {
        "serializable_read" => read(&api, Consistency::Local).await,
        "linearizable_read" => read(&api, Consistency::Linearizable).await,
        "data_corruption" if api.view.has_diverged() => Err(NotReady::Diverged.to_string()),
        "data_corruption" => status(&api).await.and_then(|status| check_alarm(&status)),
        "non_learner" => status(&api).await.and_then(|status| {
            let is_voter = status.configuration.is_voter(status.node);
            is_voter.then_some(()).ok_or_else(|| NotReady::NotPromoted.to_string())
        }),
        _ => {
            let message = "no such check; try serializable_read, linearizable_read, \
                           data_corruption or non_learner";
            return error_response(StatusCode::NOT_FOUND, "no_such_page", message);
        }
    };
    report(&api, result, &[])
}

fn check_alarm(status: &Status) -> Result<(), String> {
    let alarm = status.alarms.iter().find(|alarm| alarm.kind == AlarmKind::Corrupt);
    alarm.map_or(Ok(()), |alarm| Err(format!("alarm {alarm} is raised")))
}

/// A new cluster serves a heartbeat before it records its members. A script that has seen it serve
/// expects it to be ready.
async fn admission(api: &Api) {
    while status(api).await.is_ok_and(|status| status.not_ready == [NotReady::NotAdmitted]) {
        sleep(ADMISSION_POLL_INTERVAL).await;
    }
}

async fn status(api: &Api) -> Result<Status, String> {
    let response = timeout(PROBE_TIMEOUT, api.inbox.call(Caller::Node, Request::Status)).await;
    let status = response.ok().and_then(|response| response.ok()?.try_into().ok());
    status.ok_or_else(|| "the node is not responding; check its standard error".to_owned())
}

async fn read(api: &Api, consistency: Consistency) -> Result<(), String> {
    let request = Request::Read { read: Read::Txn(Txn::default()), consistency };
    match timeout(PROBE_TIMEOUT, api.inbox.call(Caller::Node, request)).await {
        Ok(response) => response.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err("no read was confirmed within 1 second; see /v1/status".to_owned()),
    }
}

fn report(api: &Api, result: Result<(), String>, codes: &[NotReady]) -> HttpResponse {
    let body = match result {
        Ok(()) => json!({ "ready": true }),
        Err(_) => json!({ "ready": false, "not_ready": codes }),
    };
    respond(api, result, body)
}

/// Answers with `body` and the reason for a failure, or else with etcd's text.
fn respond(api: &Api, result: Result<(), String>, mut body: Value) -> HttpResponse {
    let (status, text) = match result {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => {
            body["reason"] = json!(reason);
            (StatusCode::SERVICE_UNAVAILABLE, format!("[-]failed: {reason}\n"))
        }
    };
    if !api.settings.options.admission.has_text_probes {
        return json(status, &body);
    }
    let mut response = content("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response
}
