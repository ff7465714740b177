//! Which requests a node serves on a connection, by its port and its certificate.

use crate::api::Api;
use crate::api::auth::Remote;
use crate::net::presence::Presence;
use crate::options::{Port, Traffic};
use crate::settings::Tls;
use crate::transport::PEER_PATH;
use raft_kv_client::CLIENT_PATH;
use raft_kv_net::tls::{NodeTls, RemoteCertificate, Stream};
use raft_kv_protocol::error::Error;
use std::net::IpAddr;
use std::sync::Arc;

/// The port at which a connection has arrived.
#[derive(Clone, Debug)]
pub(crate) struct Entrance {
    pub(crate) traffic: Traffic,
    /// Set if the port offers TLS.
    pub(crate) tls: Option<Arc<NodeTls>>,
    requires_tls: bool,
}

impl Entrance {
    pub(crate) fn new(port: &Port, tls: &Tls) -> Self {
        let tls = match port.traffic {
            // While a cluster moves to TLS, the members that have moved dial plain ports with it.
            Traffic::Peers => tls.peers.clone(),
            _ => tls.clients.clone().filter(|_| !port.is_plain || port.offers_tls),
        };
        Self { traffic: port.traffic, requires_tls: tls.is_some() && !port.is_plain, tls }
    }
}

/// What the port and the handshake of a connection have established.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    pub(crate) traffic: Traffic,
    pub(crate) is_encrypted: bool,
    requires_tls: bool,
    /// The client's verified certificate.
    certificate: Option<RemoteCertificate>,
    has_peer_certificate: bool,
}

impl Channel {
    /// Describes an accepted connection.
    pub(crate) fn of(stream: &Stream, Entrance { traffic, tls, requires_tls }: &Entrance) -> Self {
        let certificate = stream.remote_certificate();
        let both = tls.as_ref().zip(certificate.as_ref());
        Self {
            traffic: *traffic,
            is_encrypted: stream.is_encrypted(),
            requires_tls: *requires_tls,
            has_peer_certificate: both.is_some_and(|(tls, it)| tls.may_be_peer(it)),
            certificate,
        }
    }

    /// Describes the client at `ip` for authentication.
    pub(crate) fn remote(&self, api: &Api, ip: IpAddr, presence: Presence) -> Remote {
        let (admission, certificate) = (&api.settings.options.admission, self.certificate.as_ref());
        // The CA of the peers has no say in who the users are.
        let is_at_peer_port = self.traffic == Traffic::Peers;
        let of_user = certificate.filter(|_| admission.certificates_name_users && !is_at_peer_port);
        Remote {
            ip,
            presence,
            certificate_user: of_user.and_then(|it| Some((it.name()?.into(), it.issued_at()))),
            may_be_peer: self.has_peer_certificate || is_at_peer_port,
            is_at_peer_port,
            must_log_in: self.is_encrypted && certificate.is_none() && !admission.allow_anonymous,
        }
    }

    /// Checks that a request for `path` may be made over this channel.
    ///
    /// # Errors
    /// [`Error::Denied`] if the port does not serve the request, or the connection lacks the TLS or
    /// the certificate that it requires. [`Error::Incomplete`] if a starting node cannot tell yet.
    pub(crate) fn check(&self, api: &Api, path: &str, is_grpc: bool) -> Result<(), Error> {
        // This is read before the users, which the driver publishes first.
        let is_starting = api.view.is_starting();
        let is_for_peers = path == PEER_PATH || self.traffic == Traffic::Peers;
        let reason = match &self.certificate {
            // An etcd member takes the status 403 on these paths to mean that it has been removed.
            _ if path == "/raft" || path.starts_with("/raft/") => return Err(Error::NotFound),
            _ if !serves(self.traffic, path, is_grpc) => return Err(wrong_port(self.traffic)),
            Some(certificate) if certificate.is_monitor() => {
                if path == "/metrics" || is_probe(path) {
                    return Ok(());
                }
                "this certificate may read only metrics and health; use one from raft-cli certs \
                 client without --monitor"
            }
            _ if !self.requires_tls || self.has_peer_certificate => return Ok(()),
            _ if !self.is_encrypted => {
                "this node requires TLS; use https://, or add --certs-dir DIR or --ca-file FILE"
            }
            _ if is_for_peers => {
                "a peer needs a node certificate; issue one with raft-cli certs node"
            }
            Some(_) => return Ok(()),
            None if serves_clients_without_certificate(api) || is_public(api, path) => {
                return Ok(());
            }
            // Authentication may turn out to be on.
            None if is_starting => return Err(Error::Incomplete),
            None => {
                "a client certificate is required; present one from raft-cli certs client \
                 (--certs-dir, or --cert-file and --key-file), or start the node with \
                 --allow-anonymous"
            }
        };
        Err(Error::Denied { reason: reason.to_owned() })
    }
}

fn serves(traffic: Traffic, path: &str, is_grpc: bool) -> bool {
    match traffic {
        _ if path == PEER_PATH => traffic.has_peers(),
        Traffic::All | Traffic::Clients => true,
        // The router looks only at the path, and that of a gRPC method starts with a package.
        Traffic::Grpc => is_grpc && path.split('/').nth(1).is_some_and(|it| it.contains('.')),
        Traffic::Http => !is_grpc,
        // Nodes ask each other about the membership in the clients' protocol.
        Traffic::Peers => matches!(path, CLIENT_PATH | "/version"),
        Traffic::Metrics => path == "/metrics" || is_probe(path),
    }
}

/// The error for a request that a port with this `traffic` does not serve.
pub(crate) fn wrong_port(traffic: Traffic) -> Error {
    let reason = match traffic {
        Traffic::All | Traffic::Clients => "this port serves only clients; use the peer address",
        Traffic::Grpc => "this port serves only gRPC clients; use the node's HTTP address",
        Traffic::Http => "this port serves only HTTP clients; use the node's gRPC address",
        Traffic::Peers => "this port serves only peers; use the node's client address",
        Traffic::Metrics => "this port serves only metrics and probes; use the client address",
    };
    Error::Denied { reason: reason.to_owned() }
}

/// Whether a TLS client that presents no certificate may make requests. While authentication is
/// on, it can log in instead.
fn serves_clients_without_certificate(api: &Api) -> bool {
    api.settings.options.admission.allow_anonymous || api.view.auth().is_enabled()
}

/// Whether `path` is a health probe or the version.
pub(crate) fn is_probe(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz" | "/health" | "/version")
        || path.starts_with("/livez/")
        || path.starts_with("/readyz/")
}

/// Whether `path` is a probe or a file of the page. They reveal no data.
fn is_public(api: &Api, path: &str) -> bool {
    is_probe(path) || path == "/grpc.health.v1.Health/Check" || api.page.has_file(path)
}
