//! The settings with which a client connects to nodes.

use crate::login::Login;
use raft_kv_net::certificates::CertificatePaths;
use raft_kv_net::tls::{Connector, TlsError};

/// How to connect to a node. The default is plain TCP. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// If set, connections use TLS.
    pub tls: Option<Connector>,
    /// If set, connections log in. Otherwise the client certificate names the user, if any.
    pub login: Option<Login>,
}

impl ConnectOptions {
    /// Options for TLS with the CA and, if there is one, the client certificate at `paths`. The
    /// files are read once.
    ///
    /// ```no_run
    /// use raft_kv_client::{CertificatePaths, Client, ConnectOptions};
    /// use std::time::Duration;
    ///
    /// let options = ConnectOptions::with_tls(&CertificatePaths::in_directory("certs"))?;
    /// let addresses = vec!["db1:8001".to_owned()];
    /// let client = Client::new(addresses, Duration::from_secs(5)).with_options(options);
    /// # Ok::<(), raft_kv_net::tls::TlsError>(())
    /// ```
    ///
    /// # Errors
    /// A file is unreadable or malformed, or the key is not the certificate's.
    pub fn with_tls(paths: &CertificatePaths) -> Result<Self, TlsError> {
        Ok(Some(Connector::new(&paths.read_for_client()?)?).into())
    }

    /// Whether an address that a node has named may be dialled without the user's consent. Behind
    /// a tunnel it can lead to another program, which only TLS keeps from getting the password.
    pub fn may_dial_members(&self) -> bool {
        self.tls.is_some() || self.login.is_none()
    }
}

impl From<Option<Connector>> for ConnectOptions {
    fn from(tls: Option<Connector>) -> Self {
        Self { tls, login: None }
    }
}
