//! A node's TLS settings, which can be replaced while it runs.

use super::certificate::{RemoteCertificate, Validity, server_name};
use super::connector::Connector;
use super::error::{NOT_A_NODE, TlsError, certificate_problem};
use super::pem::{Dated, PemFiles, provider};
use super::stream::{ALPN_HTTP1, ALPN_HTTP2, Stream};
use rustls::ServerConfig;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// How long a rejected client has to read the TLS alert, and how much it may send meanwhile.
const ALERT_TIMEOUT: Duration = Duration::from_secs(1);
const ALERT_DRAIN_BYTES_MAX: u64 = 64 << 10;

/// The certificate, key and trusted CAs of a node, for inbound and outbound connections.
pub struct NodeTls {
    /// The node's `host:port`, for which its certificate must be valid.
    address: String,
    current: RwLock<Arc<Loaded>>,
    removals: watch::Sender<Arc<dyn ClientCertVerifier>>,
    runtime: runtime::Handle,
}

/// When the certificates that a node uses expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The node's certificate, or an intermediate CA of its chain if that expires first.
    pub certificate: Validity,
    /// The trusted CA that expires first.
    pub ca: Validity,
}

struct Loaded {
    acceptor: TlsAcceptor,
    connector: Connector,
    verifier: Arc<dyn ClientCertVerifier>,
    authorities: Vec<Dated>,
    expiry: Expiry,
}

impl NodeTls {
    /// Creates the settings of the node at `address` (`host:port`). Outbound handshakes run on
    /// `runtime`, so that their signatures do not delay the driver.
    ///
    /// # Errors
    /// A file is malformed, or peers and clients would reject the certificate: it has expired, is
    /// from another CA, is not valid for the host, or lacks a key usage.
    pub fn new(
        files: &PemFiles,
        address: &str,
        runtime: runtime::Handle,
    ) -> Result<Self, TlsError> {
        let loaded = Loaded::new(files, address)?;
        Ok(Self {
            address: address.to_owned(),
            removals: watch::Sender::new(loaded.verifier.clone()),
            current: RwLock::new(Arc::new(loaded)),
            runtime,
        })
    }

    /// Uses `files` for new connections. If a CA is no longer among them, established connections
    /// verify the remote certificate again.
    ///
    /// # Errors
    /// As for [`NodeTls::new`]. The previous settings then stay in use.
    pub fn replace(&self, files: &PemFiles) -> Result<(), TlsError> {
        let (old, new) = (self.current(), Arc::new(Loaded::new(files, &self.address)?));
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = new.clone();
        // A connection subscribes before it reads `current`, so none can miss the removal.
        if old.authorities.iter().any(|authority| !new.authorities.contains(authority)) {
            self.removals.send_replace(new.verifier.clone());
        }
        Ok(())
    }

    /// When the certificates in use expire.
    pub fn expiry(&self) -> Expiry {
        self.current().expiry
    }

    /// A connector with the current settings.
    pub fn connector(&self) -> Connector {
        let removals = self.removals.subscribe();
        let mut connector = self.current().connector.clone();
        (connector.removals, connector.runtime) = (Some(removals), Some(self.runtime.clone()));
        connector
    }

    /// Performs the handshake of an inbound connection. The caller must set a timeout. The client
    /// is asked for a certificate, but need not present one. If it offers both HTTP versions,
    /// `prefers_http1` decides.
    ///
    /// # Errors
    /// The handshake fails, for example because the client's certificate is not trusted.
    pub async fn accept(&self, tcp: TcpStream, prefers_http1: bool) -> io::Result<Stream> {
        let removals = self.removals.subscribe();
        let mut acceptor = self.current().acceptor.clone();
        if prefers_http1 {
            let mut config = ServerConfig::clone(acceptor.config());
            config.alpn_protocols = vec![ALPN_HTTP1.to_vec(), ALPN_HTTP2.to_vec()];
            acceptor = TlsAcceptor::from(Arc::new(config));
        }
        let handshake = acceptor.accept(tcp).into_fallible();
        match handshake.await {
            Ok(tls) => Ok(Stream::tls(tls.into(), Some(removals))),
            Err((error, mut tcp)) => {
                // Closing with unread input sends a TCP reset, which can overtake the alert.
                let _ = tcp.shutdown().await;
                let mut rest = tcp.take(ALERT_DRAIN_BYTES_MAX);
                let _ = timeout(ALERT_TIMEOUT, copy(&mut rest, &mut sink())).await;
                Err(error)
            }
        }
    }

    fn current(&self) -> Arc<Loaded> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Loaded {
    fn new(files: &PemFiles, address: &str) -> Result<Self, TlsError> {
        let own = files.own.as_ref().ok_or_else(|| {
            TlsError("the node has no certificate; give --cert-file and --key-file".to_owned())
        })?;
        let (authorities, roots) = files.ca.authorities()?;
        let key = own.certified_key()?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .allow_unauthenticated()
            .build()
            .expect("there is at least one CA");

        // Verify the certificate as a peer would.
        let unusable = |problem: &str| {
            TlsError(format!("the certificate {} {problem}", own.certificate.source))
        };
        let (leaf, chain, now) = (&key.cert[0], &key.cert[1..], UnixTime::now());
        WebPkiServerVerifier::builder_with_provider(roots, provider())
            .build()
            .expect("there is at least one CA")
            .verify_server_cert(leaf, chain, &server_name(address)?, &[], now)
            .and_then(|_| verifier.verify_client_cert(leaf, chain, now))
            .map_err(|error| unusable(&certificate_problem(&error)))?;
        if !RemoteCertificate::parse(leaf).is_some_and(|own| own.has_server_usage()) {
            return Err(unusable(NOT_A_NODE));
        }

        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports TLS 1.2 and 1.3")
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), ALPN_HTTP1.to_vec()];
        // A resumed session would skip the verification of the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let expiry = Expiry {
            certificate: first_to_expire(&own.certificate.certificates()?),
            ca: first_to_expire(&authorities),
        };
        let (acceptor, connector) = (TlsAcceptor::from(Arc::new(config)), Connector::new(files)?);
        Ok(Self { acceptor, connector, verifier, authorities, expiry })
    }
}

fn first_to_expire(certificates: &[Dated]) -> Validity {
    let validities = certificates.iter().map(|(_, validity)| *validity);
    validities.min_by_key(|validity| validity.not_after).expect("a file has a certificate")
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("expiry", &self.expiry()).finish_non_exhaustive()
    }
}
