//! Warnings about refused connections and requests. A client often shows its user no reason.

use raft_kv_protocol::error::Error;
use raft_kv_system::throttle::Throttle;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::warn;

/// A reason is cut off after this many characters, because it may quote the client's headers.
const REASON_CHARS_MAX: usize = 400;

/// The kinds of refusal. Each has its own rate limit, so that a frequent one hides no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Handshake,
    Connection,
    Stream,
    Request,
}

/// A node's rate limits, one for each [`Refusal`].
pub(super) type Throttles = Arc<[Throttle; Refusal::Request as usize + 1]>;

/// Logs the refusals on one connection.
#[derive(Clone)]
pub(super) struct RefusalLog {
    pub(super) throttles: Throttles,
    pub(super) client: SocketAddr,
}

impl RefusalLog {
    pub(super) fn warn(&self, refusal: Refusal, reason: impl Display) {
        let what = match refusal {
            Refusal::Handshake => "a TLS handshake",
            Refusal::Connection => "a connection",
            Refusal::Stream => "an HTTP/2 stream",
            Refusal::Request => "a request",
        };
        if self.throttles[refusal as usize].allows() {
            warn!("refused {what} from {}: {:.REASON_CHARS_MAX$}", self.client, reason.to_string());
        }
    }

    /// Logs a request that is rejected before it is routed.
    pub(super) fn rejected(&self, error: &Error) {
        self.warn(Refusal::Request, error);
    }

    /// Logs the end of a connection if hyper could not parse its request.
    pub(super) fn closed(&self, result: hyper::Result<()>) {
        if let Err(error) = result
            && error.is_parse()
        {
            let advice = "check the client, and that it uses TLS only if this node does";
            self.warn(Refusal::Connection, format_args!("{error}; {advice}"));
        }
    }
}
