//! The dialing side of TLS.

use super::certificate::{Validity, server_name};
use super::error::TlsError;
use super::pem::{PemFiles, first_to_expire};
use super::policy::Policy;
use super::stream::{ALPN_HTTP1, Stream};
use super::tenure::{Removals, Tenure};
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

/// Opens TLS connections, and verifies that the server's certificate is from a trusted CA and valid
/// for the dialed host. Cheap to clone.
///
/// With the feature `grpc`, it is also a connector for gRPC: pass it to tonic's
/// `Endpoint::connect_with_connector`, with an endpoint of the form `http://host:port`.
#[derive(Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
    validity: Option<Validity>,
    is_on_demand: bool,
    /// Returns the configuration for a connection, if the files have changed.
    renewed: Option<Arc<dyn Fn() -> Option<Arc<ClientConfig>> + Send + Sync>>,
    /// Set for a node's connections.
    pub(super) removals: Option<Removals>,
    /// Runs the handshakes, if not the caller's runtime.
    pub(super) runtime: Option<runtime::Handle>,
}

impl Connector {
    /// Creates a connector that presents the certificate in `files`, if there is one.
    ///
    /// # Errors
    /// A file is malformed, the CA has expired, or the key is not the certificate's.
    pub fn new(files: &PemFiles) -> Result<Self, TlsError> {
        Self::with_policy(files, &Policy::default())
    }

    /// Creates a connector that calls `read` for each connection, so that a program can outlive its
    /// certificate. While the files are unusable, it takes what they had at first.
    ///
    /// # Errors
    /// The first `read` fails, or as for [`Connector::new`].
    pub fn following(
        read: impl Fn() -> Result<PemFiles, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let first = read()?;
        let connector = Self::new(&first)?;
        let renewed = move || {
            let files = read().ok().filter(|files| *files != first)?;
            Self::new(&files).ok().map(|renewed| renewed.config)
        };
        Ok(Self { renewed: Some(Arc::new(renewed)), ..connector })
    }

    pub(super) fn with_policy(files: &PemFiles, policy: &Policy) -> Result<Self, TlsError> {
        let builder = policy
            .configure(ClientConfig::builder_with_provider)?
            .with_root_certificates(files.ca.authorities()?.1);
        let config = match &files.own {
            Some(own) => builder
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.certified_key()?))),
            None => builder.with_no_client_auth(),
        };
        let chain = files.own.as_ref().map(|own| own.certificate.certificates()).transpose()?;
        let validity = first_to_expire(&chain.unwrap_or_default());
        Ok(Self {
            config: Arc::new(config),
            validity,
            is_on_demand: false,
            renewed: None,
            removals: None,
            runtime: None,
        })
    }

    /// When its own certificate is valid, if it has one.
    pub fn validity(&self) -> Option<Validity> {
        self.validity
    }

    /// Sets whether a WebSocket uses TLS only after the node has refused it without. This protects
    /// nothing. It is for a member that still accepts plain peers, while its cluster moves to TLS.
    #[must_use]
    pub fn only_on_demand(self, is_on_demand: bool) -> Self {
        Self { is_on_demand, ..self }
    }

    /// See [`Connector::only_on_demand`]. By default, every connection uses TLS.
    pub fn is_on_demand(&self) -> bool {
        self.is_on_demand
    }

    /// Performs the handshake for HTTP/1.1 on `tcp`, a connection to `address` (`host:port`). The
    /// caller must set a timeout.
    ///
    /// # Errors
    /// The handshake fails. With TLS 1.3, the rejection of a client certificate only fails the
    /// first read. [`explain`](super::explain) describes both.
    pub async fn connect(&self, tcp: TcpStream, address: &str) -> io::Result<Stream> {
        self.handshake(tcp, address, ALPN_HTTP1).await
    }

    pub(super) async fn handshake(
        &self,
        tcp: TcpStream,
        address: &str,
        alpn: &[u8],
    ) -> io::Result<Stream> {
        let name = server_name(address).map_err(io::Error::other)?;
        let renewed = self.renewed.as_ref().and_then(|renewed| renewed());
        let config = renewed.unwrap_or_else(|| self.config.clone());
        let (connector, alpn) = (TlsConnector::from(config), vec![alpn.to_vec()]);
        let handshake = async move { connector.with_alpn(alpn).connect(name, tcp).await };
        let tls = match &self.runtime {
            None => handshake.await?,
            Some(runtime) => {
                // The set aborts the task if the caller gives up.
                let mut task = JoinSet::new();
                task.spawn_on(handshake, runtime);
                task.join_next().await.expect("the set has one task")??
            }
        };
        if let Some(trust) = &self.removals {
            let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
            let checked = trust.borrow().check_revocation(chain);
            checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
        Ok(Stream::tls(tls.into(), self.removals.clone().map(Tenure::new)))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}
