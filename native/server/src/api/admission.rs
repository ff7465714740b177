//! Which connections a node with TLS serves.

use crate::api::Api;
use crate::api::auth::Remote;
use crate::net::presence::Presence;
use crate::transport::PEER_PATH;
use raft_core::error::Error;
use raft_net::tls::{RemoteCertificate, Stream};
use std::net::IpAddr;
use std::sync::atomic::Ordering;

/// What the handshake of a connection has established.
#[derive(Clone, Debug)]
pub(crate) enum Channel {
    /// The connection does not use TLS.
    Plaintext,
    /// The connection uses TLS, and the client has presented this certificate or none.
    Tls(Option<RemoteCertificate>),
}

impl Channel {
    /// Describes an accepted connection.
    pub(crate) fn of(stream: &Stream) -> Self {
        if stream.is_encrypted() { Self::Tls(stream.remote_certificate()) } else { Self::Plaintext }
    }

    /// Describes the client at `ip` for authentication.
    pub(crate) fn remote(&self, api: &Api, ip: IpAddr, presence: Presence) -> Remote {
        let certificate = self.certificate();
        Remote {
            ip,
            presence,
            certificate_name: certificate.and_then(RemoteCertificate::name).map(Into::into),
            is_server: certificate.is_some_and(RemoteCertificate::has_server_usage),
            must_log_in: matches!(self, Self::Tls(None)) && !api.allow_anonymous,
        }
    }

    /// The client's verified certificate.
    pub(crate) fn certificate(&self) -> Option<&RemoteCertificate> {
        match self {
            Self::Plaintext => None,
            Self::Tls(certificate) => certificate.as_ref(),
        }
    }
}

/// Checks that a request for `path` may be made over `channel`.
///
/// # Errors
/// [`Error::Denied`] if the node uses TLS and the connection does not, or lacks the certificate
/// that the path requires. [`Error::Incomplete`] if a starting node cannot tell yet.
pub(crate) fn check(api: &Api, channel: &Channel, path: &str) -> Result<(), Error> {
    // This is read before the users, which the driver publishes first.
    let is_starting = api.node.is_starting.load(Ordering::Acquire);
    let reason = match channel {
        Channel::Plaintext if api.node.tls.is_none() => return Ok(()),
        Channel::Plaintext => {
            "this node requires TLS; use https://, or add --certs-dir DIR or --ca-file FILE"
        }
        Channel::Tls(Some(certificate)) if path != PEER_PATH || certificate.has_server_usage() => {
            return Ok(());
        }
        Channel::Tls(_) if path == PEER_PATH => {
            "a peer needs a node certificate; issue one with raft-cli certs node"
        }
        Channel::Tls(_) if serves_clients_without_certificate(api) || is_public(api, path) => {
            return Ok(());
        }
        // Authentication may turn out to be on.
        Channel::Tls(_) if is_starting => return Err(Error::Incomplete),
        Channel::Tls(_) => {
            "a client certificate is required; present one from raft-cli certs client \
             (--certs-dir, or --cert-file and --key-file), or start the node with \
             --allow-anonymous"
        }
    };
    Err(Error::Denied { reason: reason.to_owned() })
}

/// Whether a TLS client that presents no certificate may make requests. While authentication is
/// on, it can log in instead.
fn serves_clients_without_certificate(api: &Api) -> bool {
    api.allow_anonymous || api.node.auth.borrow().is_enabled()
}

/// Whether `path` is a health probe, the version or a file of the page. They reveal no data.
fn is_public(api: &Api, path: &str) -> bool {
    matches!(path, "/livez" | "/readyz" | "/health" | "/version" | "/grpc.health.v1.Health/Check")
        || api.page.file(path, false).is_some()
}
