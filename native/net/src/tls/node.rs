//! A node's TLS settings, which can be replaced while it runs.

use super::certificate::{RemoteCertificate, Validity, server_name};
use super::connector::Connector;
use super::error::{TlsError, certificate_problem};
use super::pem::{Dated, KeyPairPem, NodeFiles, Pem, PemFiles, first_to_expire, provider};
use super::policy::Policy;
use super::stream::{ALPN_HTTP1, ALPN_HTTP2, Stream};
use super::tenure::Tenure;
use super::trust::Trust;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, Error, ServerConfig};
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
    audience: Audience,
    current: RwLock<Arc<Loaded>>,
    removals: watch::Sender<Arc<Trust>>,
    runtime: runtime::Handle,
}

/// Whom a node's settings are for.
#[derive(Clone, Debug)]
pub enum Audience {
    /// Only clients.
    Clients,
    /// Peers, and perhaps clients. They reach the node at this `host:port`, if it is known.
    Peers(Option<String>),
}

/// When the certificates that a node uses expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The node's certificate, or an intermediate CA of its chain if that expires first.
    pub certificate: Validity,
    /// The trusted CA that expires first.
    pub ca: Option<Validity>,
}

struct Loaded {
    acceptor: TlsAcceptor,
    /// How the node dials its peers, and the certificate that it presents to them.
    dialer: Option<(Connector, RemoteCertificate)>,
    has_dialing_pair: bool,
    trust: Arc<Trust>,
    authorities: Vec<Dated>,
    expiry: Expiry,
}

impl NodeTls {
    /// Creates a node's settings. Outbound handshakes run on `runtime`, so that their signatures do
    /// not delay the driver.
    ///
    /// # Errors
    /// A file is malformed, or peers would reject the certificate: it has expired, is from another
    /// CA, is not valid for the host, or lacks a key usage. One that is only for clients may have
    /// expired, because the node can still vote.
    pub fn new(
        files: &NodeFiles,
        policy: &Policy,
        audience: Audience,
        runtime: runtime::Handle,
    ) -> Result<Self, TlsError> {
        let loaded = Loaded::new(files, policy, &audience)?;
        Ok(Self {
            audience,
            removals: watch::Sender::new(loaded.trust.clone()),
            current: RwLock::new(Arc::new(loaded)),
            runtime,
        })
    }

    /// Uses `files` for new connections. If a CA is no longer among them, or the revocation lists
    /// have changed, established connections verify the remote certificate again.
    ///
    /// # Errors
    /// As for [`NodeTls::new`], or the certificate has expired. The previous settings then stay in
    /// use.
    pub fn replace(&self, files: &NodeFiles) -> Result<(), TlsError> {
        if files.own.certificate.certificates()?[0].1.remaining_seconds() < 0 {
            return Err(unusable(&files.own, &CertificateError::Expired.into()));
        }
        let old = self.current();
        let new = Arc::new(Loaded::new(files, &old.trust.policy, &self.audience)?);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = new.clone();
        // A connection subscribes before it reads `current`, so none can miss the removal.
        if old.authorities.iter().any(|authority| !new.authorities.contains(authority))
            || old.trust.revoked != new.trust.revoked
        {
            self.removals.send_replace(new.trust.clone());
        }
        Ok(())
    }

    /// When the certificates in use expire.
    pub fn expiry(&self) -> Expiry {
        self.current().expiry
    }

    /// A connector with the current settings, unless they are only for clients.
    pub fn connector(&self) -> Option<Connector> {
        let removals = self.removals.subscribe();
        let mut connector = self.current().dialer.as_ref()?.0.clone();
        (connector.removals, connector.runtime) = (Some(removals), Some(self.runtime.clone()));
        Some(connector)
    }

    /// Whether `certificate` has the extended key usages of a peer.
    pub fn may_be_peer(&self, certificate: &RemoteCertificate) -> bool {
        self.current().dialer.as_ref().is_some_and(|(_, own)| certificate.has_usages_of_peer(own))
    }

    /// Whether the certificate of a node that this one has dialed would also let that node dial in.
    /// Where nodes have a second certificate for dialing, the first needs no usage for that,
    /// unless the second may be among the revoked ones.
    pub fn may_be_dialed_peer(&self, certificate: &RemoteCertificate) -> bool {
        let Loaded { trust, has_dialing_pair, .. } = &*self.current();
        (!trust.policy.restricts_names() || trust.policy.allows_names(certificate))
            && ((*has_dialing_pair && trust.revoked.is_empty())
                || (certificate.may_dial && self.may_be_peer(certificate)))
    }

    /// Whether this node dials with another certificate than the one with which it accepts.
    pub fn has_dialing_certificate(&self) -> bool {
        self.current().has_dialing_pair
    }

    /// Watches for changes from now on that can make a certificate untrusted.
    pub fn watch_trust(&self) -> TrustWatch {
        TrustWatch(self.removals.subscribe())
    }

    /// Whether `certificate` names no host, like the one with which this node dials. The hosts of
    /// peers cannot be checked then. cfssl's profile for clients issues such certificates.
    pub fn is_peer_without_host(&self, certificate: &RemoteCertificate) -> bool {
        !certificate.has_hosts && self.current().dialer.as_ref().is_some_and(|it| !it.1.has_hosts)
    }

    /// Performs the handshake of an inbound connection. The caller must set a timeout. If the
    /// client offers both HTTP versions, `prefers_http1` decides.
    ///
    /// # Errors
    /// The handshake fails, for example because the client's certificate is not trusted.
    pub async fn accept(&self, tcp: TcpStream, prefers_http1: bool) -> io::Result<Stream> {
        let removals = self.removals.subscribe();
        let current = self.current();
        let mut acceptor = current.acceptor.clone();
        if prefers_http1 {
            let mut config = ServerConfig::clone(acceptor.config());
            config.alpn_protocols = vec![ALPN_HTTP1.to_vec(), ALPN_HTTP2.to_vec()];
            acceptor = TlsAcceptor::from(Arc::new(config));
        }
        let handshake = acceptor.accept(tcp).into_fallible();
        match handshake.await {
            Ok(tls) => {
                let chain = tls.get_ref().1.peer_certificates();
                let tenure = chain.map(|chain| Tenure::of_client(removals, chain));
                Ok(Stream::tls(tls.into(), tenure))
            }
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

/// Notices when a CA is removed, or the revocation lists change.
#[derive(Debug)]
pub struct TrustWatch(watch::Receiver<Arc<Trust>>);

impl TrustWatch {
    /// Whether that has happened.
    pub fn has_changed(&self) -> bool {
        self.0.has_changed().unwrap_or(true)
    }

    /// Waits until it happens.
    pub async fn changed(&mut self) {
        let _ = self.0.changed().await;
    }
}

impl Loaded {
    fn new(files: &NodeFiles, policy: &Policy, audience: &Audience) -> Result<Self, TlsError> {
        let (authorities, roots) = files.ca.as_ref().map(Pem::authorities).transpose()?.unzip();
        let authorities = authorities.unwrap_or_default();
        let trust = Arc::new(Trust::new(roots, &files.crls, policy.clone())?);
        let dialer = match audience {
            Audience::Clients => None,
            Audience::Peers(address) => Some(dialer(files, &trust, address.as_deref())?),
        };

        let mut chains = files.own.certificate.certificates()?;
        if let Some(dialing) = &files.dialing {
            chains.extend(dialing.certificate.certificates()?);
        }
        let mut config = policy
            .configure(ServerConfig::builder_with_provider)?
            .with_client_cert_verifier(trust.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(files.own.certified_key()?)));
        config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), ALPN_HTTP1.to_vec()];
        // A resumed session would skip the verification of the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let expiry = Expiry {
            certificate: first_to_expire(&chains).expect("a file has a certificate"),
            ca: first_to_expire(&authorities),
        };
        let acceptor = TlsAcceptor::from(Arc::new(config));
        Ok(Self {
            acceptor,
            dialer,
            has_dialing_pair: files.dialing.is_some(),
            trust,
            authorities,
            expiry,
        })
    }
}

/// Verifies the certificates of the node at `address` as a peer would, and prepares to dial.
fn dialer(
    files: &NodeFiles,
    trust: &Trust,
    address: Option<&str>,
) -> Result<(Connector, RemoteCertificate), TlsError> {
    let ca = files.ca.clone().ok_or_else(TlsError::no_ca)?;
    let (chain, now) = (&files.own.certified_key()?.cert, UnixTime::now());
    let (roots, name) = (ca.authorities()?.1, address.map(server_name).transpose()?);
    let algorithms = provider().signature_verification_algorithms.all;
    let verified = ParsedCertificate::try_from(&chain[0]).and_then(|leaf| {
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &chain[1..], now, algorithms)?;
        name.map_or(Ok(()), |name| verify_server_name(&leaf, &name))
    });
    verified.map_err(|error| unusable(&files.own, &error))?;

    let own = files.dialing.as_ref().unwrap_or(&files.own);
    let chain = &own.certified_key()?.cert;
    let certificate = (trust.check_chain(&chain[0], &chain[1..], now))
        .and_then(|()| {
            RemoteCertificate::parse(&chain[0]).ok_or(CertificateError::BadEncoding.into())
        })
        .map_err(|error| unusable(own, &error))?;
    let files = PemFiles { ca, own: Some(own.clone()) };
    Ok((Connector::with_policy(&files, &trust.policy)?, certificate))
}

fn unusable(pair: &KeyPairPem, error: &Error) -> TlsError {
    TlsError(format!("the certificate {} {}", pair.certificate.source, certificate_problem(error)))
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("expiry", &self.expiry()).finish_non_exhaustive()
    }
}
