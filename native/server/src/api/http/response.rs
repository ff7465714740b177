//! Builds the responses of the HTTP API.

use crate::api::MESSAGE_CHARS_MAX;
use axum::body::Body;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::Reply;

/// A response with any body.
pub(crate) type HttpResponse = hyper::Response<Body>;

/// A `200 OK` response.
pub(crate) fn content(content_type: &'static str, body: impl Into<Body>) -> HttpResponse {
    let mut response = HttpResponse::new(body.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // Any response may be outdated by the next write.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// A response with a JSON body.
pub(crate) fn json(status: StatusCode, value: &impl serde::Serialize) -> HttpResponse {
    let mut response = content("application/json", raft_kv_net::json::encode(value));
    *response.status_mut() = status;
    response
}

/// The response for an error of the store.
pub(crate) fn rejection(error: &Error) -> HttpResponse {
    #[warn(clippy::wildcard_enum_match_arm, reason = "each new error needs its own arm")]
    let status = match error {
        Error::Invalid { .. }
        | Error::ClusterMismatch { .. }
        | Error::VersionMismatch { .. }
        | Error::DuplicateKey
        | Error::TooManyOperations
        | Error::FutureRevision { .. } => StatusCode::BAD_REQUEST,
        Error::Denied { .. } | Error::Auth { reason: AuthError::PermissionDenied } => {
            StatusCode::FORBIDDEN
        }
        Error::Auth {
            reason: AuthError::LoginRequired | AuthError::InvalidToken | AuthError::LoginFailed,
        } => StatusCode::UNAUTHORIZED,
        Error::Auth { .. } => StatusCode::CONFLICT,
        Error::Compacted { .. } => StatusCode::GONE,
        Error::NotFound | Error::LeaseNotFound => StatusCode::NOT_FOUND,
        Error::SequencePassed
        | Error::LeaseExists
        | Error::SessionExpired
        | Error::Refused { .. }
        | Error::NodeTaken { .. }
        | Error::OlderCopy { .. } => StatusCode::CONFLICT,
        Error::ConditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
        Error::TooLarge { .. } | Error::ResultOmitted { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        Error::NoQuorum
        | Error::Incomplete
        | Error::Held
        | Error::CorruptValue
        | Error::LostChange { .. }
        | Error::Unavailable
        | Error::NotLeader { .. }
        | Error::Overloaded { .. } => StatusCode::SERVICE_UNAVAILABLE,
        Error::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Error::DiskFull | Error::QuotaExceeded { .. } | Error::Alarm { .. } => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = error_response(status, error.code(), &error.to_string());
    if status == StatusCode::UNAUTHORIZED {
        // Offering Basic would make a browser cache the password and send it for any page.
        let challenge = HeaderValue::from_static("Bearer realm=\"raft-kv\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    if let Error::Overloaded { retry_after_ms } = error {
        response.headers_mut().insert(header::RETRY_AFTER, retry_after_ms.div_ceil(1_000).into());
    }
    response
}

pub(super) fn or_rejection(result: Result<HttpResponse, Error>) -> HttpResponse {
    result.unwrap_or_else(|error| rejection(&error))
}

pub(crate) fn error_response(status: StatusCode, code: &str, message: &str) -> HttpResponse {
    let message = format!("{message:.MESSAGE_CHARS_MAX$}");
    json(status, &serde_json::json!({ "error": { "code": code, "message": message } }))
}

pub(super) fn not_allowed(methods: &'static str) -> HttpResponse {
    let message = format!("method not allowed on this path; use {methods}");
    let mut response =
        error_response(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", &message);
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(methods));
    response
}

pub(super) fn unexpected(reply: &Reply) -> Error {
    invalid(&format!("internal error: unexpected reply ({reply:?}); please report this"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_rounded_up_to_whole_seconds() {
        let response = rejection(&Error::Overloaded { retry_after_ms: 1_500 });
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[header::RETRY_AFTER], "2");
    }
}
