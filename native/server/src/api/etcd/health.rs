//! The gRPC health service, and etcd's `/health` and `/version`.

use super::alarms;
use super::backend::{Answer, Backend};
use super::gateway::json_response;
use crate::api::Api;
use crate::inbox::CallContext;
use crate::net::presence::Presence;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use axum::{Extension, Router};
use raft_kv_etcd_api::health::health_check_response::ServingStatus;
use raft_kv_etcd_api::health::{HealthCheckRequest, HealthCheckResponse, health_server::Health};
use raft_kv_protocol::api::{Caller, KeyRange, Range, RangeResult, Read};
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::request::{self, Consistency};
use serde_json::json;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

/// As in etcd, a node is serving even without a leader, because it still answers local reads. One
/// that is unavailable refuses the connection.
#[tonic::async_trait]
impl Health for Backend {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Answer<HealthCheckResponse> {
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() }))
    }

    type WatchStream = BoxStream<HealthCheckResponse>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Answer<Self::WatchStream> {
        self.respond_with_stream(request, |_, request, outbox| async move {
            let is_known = request.service.is_empty();
            let status =
                if is_known { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
            outbox.send(HealthCheckResponse { status: status.into() }).await?;
            pending().await
        })
    }
}

pub(super) fn router(api: Arc<Api>) -> Router {
    Router::new().route("/health", get(health)).route("/version", get(version)).with_state(api)
}

async fn version(State(api): State<Arc<Api>>) -> axum::response::Response {
    let minor = api.etcd_cluster_version();
    let version = &api.settings.options.etcd_version;
    let body = json!({ "etcdserver": version, "etcdcluster": minor, "storage": minor });
    json_response(StatusCode::OK, body.to_string())
}

async fn health(
    State(api): State<Arc<Api>>,
    Extension(mut context): Extension<CallContext>,
    uri: Uri,
) -> axum::response::Response {
    context.caller = Caller::Node;
    let backend = Backend { api, context, presence: Presence::ALWAYS };
    let (status, body) = match check_health(&backend, uri.query().unwrap_or_default()).await {
        Ok(()) => (StatusCode::OK, json!({ "health": "true", "reason": "" })),
        Err(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, json!({ "health": "false", "reason": reason }))
        }
    };
    let checks = &backend.api.metrics.health_checks;
    checks[usize::from(status.is_success())].fetch_add(1, Ordering::Relaxed);
    json_response(status, body.to_string())
}

/// Checks that the node has space and can serve a read. An error is the reason in etcd's
/// words.
async fn check_health(backend: &Backend, query: &str) -> Result<(), String> {
    let has = |parameter| query.split('&').any(|it| it == parameter);
    let failed = |status: Status| format!("RANGE ERROR:{}", status.message());
    let status = backend.overview().await.map_err(failed)?;
    let alarms = alarms::reported(backend.api.settings.identity.node, &status);
    let lacks_space = alarms.iter().any(|it| it.kind == AlarmKind::NoSpace);
    if lacks_space && !has("exclude=NOSPACE") {
        return Err("ALARM NOSPACE".to_owned());
    }
    // Another member's wrong state does not make this node unhealthy.
    let is_raised = status.alarms.iter().any(|it| it.kind == AlarmKind::Corrupt);
    if backend.api.view.has_diverged() || (is_raised && !has("exclude=CORRUPT")) {
        return Err("ALARM CORRUPT".to_owned());
    }
    let consistency = match backend.leader() {
        _ if has("serializable=true") => Consistency::Local,
        Some(_) => Consistency::Linearizable,
        None => return Err("RAFT NO LEADER".to_owned()),
    };
    let read =
        Read::Range(Range { count_only: true, ..Range::new(KeyRange::Key("health".into())) });
    backend
        .call::<RangeResult>(request::Request::Read { read, consistency })
        .await
        .map(drop)
        .map_err(failed)
}
