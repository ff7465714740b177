//! The client's errors.

use raft_kv_net::websocket::ConnectionError;
use raft_kv_protocol::error::Error;
use std::fmt;

/// The error of a client request. `Display` prints `what happened; what to do`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientError {
    /// No node was reachable. The request had no effect.
    Unreachable {
        /// The last address tried, as `host:port`.
        address: String,
        /// Why the last attempt failed.
        reason: String,
    },
    /// A node rejected the request, or the outcome is unknown ([`Error::OutcomeUnknown`]).
    Api(Error),
}

/// Describes a connection error for the user.
pub(crate) fn describe(error: ConnectionError) -> String {
    match error {
        ConnectionError::Closed(reason) => reason,
        ConnectionError::Protocol(error) => format!("protocol error: {error}"),
    }
}

pub(crate) fn unreachable(address: &str, reason: impl Into<String>) -> ClientError {
    ClientError::Unreachable { address: address.to_owned(), reason: reason.into() }
}

impl From<Error> for ClientError {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

impl ClientError {
    /// The error for a reply whose type does not match the request.
    pub fn unexpected(reply: &impl fmt::Debug) -> Self {
        let reason =
            format!("unexpected reply ({reply:?}); use the same version of the client and raft-kv");
        Self::Api(Error::Invalid { reason })
    }

    /// Whether the request may succeed once the cluster is available again.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Api(error) => error.is_transient(),
        }
    }

    /// What went wrong at one node, for a command that queries each node separately.
    pub fn reason(&self) -> String {
        match self {
            Self::Unreachable { reason, .. } => reason.clone(),
            Self::Api(error) => error.to_string(),
        }
    }

    /// The stable error code used in JSON output.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "unreachable",
            Self::Api(error) => error.code(),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { address, reason } => write!(
                f,
                "no node is reachable ({address}: {reason}): the request was not executed; \
                 start the nodes or check their addresses"
            ),
            Self::Api(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ClientError {}
