//! Explains why a request to a bucket has failed.

use object_store::Error;
use std::iter::successors;

/// The causes that call for different remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The service is overloaded, or limits the rate of requests.
    Throttled,
    /// Its certificate is not trusted.
    Tls,
    /// Its host name cannot be resolved.
    Name,
    /// It cannot be reached, or the connection has broken.
    Connection,
    /// The bucket does not exist.
    NoBucket,
    /// The credentials are missing, wrong or insufficient.
    Credentials,
    Other,
}

impl Cause {
    /// `object_store` keeps the types of most causes private, so their texts have to tell.
    pub(super) fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let texts = successors(Some(error), |error| error.source()).map(ToString::to_string);
        let text = texts.collect::<String>();
        let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
        let is_denied = matches!(
            error.downcast_ref(),
            Some(Error::PermissionDenied { .. } | Error::Unauthenticated { .. })
        );
        if has(&[
            "status code: 429",
            "status code: 500",
            "status code: 502",
            "status code: 503",
            "status code: 504",
        ]) {
            Self::Throttled
        } else if has(&["NoSuchBucket"]) {
            Self::NoBucket
        // Without keys, the client asks the machine for its role.
        } else if is_denied || has(&["status code: 401", "status code: 403", "/latest/api/token"]) {
            Self::Credentials
        } else if has(&["invalid peer certificate"]) {
            Self::Tls
        } else if has(&["dns error"]) {
            Self::Name
        } else if has(&["error sending request", "response body", "deadline has elapsed"]) {
            Self::Connection
        } else {
            Self::Other
        }
    }

    /// Whether it may pass by itself. `has_answered` is whether the service has done so before.
    /// Otherwise an address that leads nowhere is more likely to be mistyped.
    pub(super) fn may_pass(self, has_answered: bool) -> bool {
        self == Self::Throttled || (has_answered && matches!(self, Self::Name | Self::Connection))
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Throttled => "the service is overloaded or throttles requests; try again later",
            Self::Tls => {
                "its TLS certificate is not trusted; check the endpoint's host name, and give a \
                 private CA's certificate as AWS_CA_BUNDLE"
            }
            Self::Name => "its host name is unknown; check AWS_ENDPOINT_URL and AWS_REGION",
            Self::Connection => "check that the service is up, AWS_ENDPOINT_URL, and the network",
            Self::NoBucket => "check the bucket's name, or create it",
            Self::Credentials => {
                "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or the machine's role, and what \
                 the bucket's policy allows them"
            }
            Self::Other => {
                "check that the bucket exists, AWS_REGION, AWS_ENDPOINT_URL and, for an http \
                 endpoint, AWS_ALLOW_HTTP=true"
            }
        }
    }
}

/// The innermost cause, which is the most specific. Of an XML response from S3, only the message.
pub(super) fn describe(error: &dyn std::error::Error) -> String {
    let last = successors(Some(error), |error| error.source()).last();
    let text = last.unwrap_or(error).to_string();
    let message = text.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
    message
        .map_or(&text[..], |(message, _)| message)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}
