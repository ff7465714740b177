//! What a node demands of a connection beyond a certificate from a trusted CA.

use super::certificate::RemoteCertificate;
use super::error::TlsError;
use super::pem::provider;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ConfigSide, SupportedCipherSuite, WantsVerifier, WantsVersions};
use std::sync::Arc;

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// Restrictions on a node's connections. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether the handshake fails for a client without a certificate.
    pub requires_certificate: bool,
    /// Unless empty, the certificate of the dialing side must have one of these common names.
    pub common_names: Vec<String>,
    /// Unless empty, that certificate must be valid for one of these hosts.
    pub hosts: Vec<String>,
    /// Unless empty, the only cipher suites for TLS 1.2, by their IANA names. Names of suites that
    /// rustls lacks have no effect. As in Go, the suites of TLS 1.3 are not configurable.
    pub cipher_suites: Vec<String>,
    /// The only version, if not both.
    pub version: Option<Version>,
}

impl Policy {
    /// Whether only certificates with certain names are accepted.
    pub fn restricts_names(&self) -> bool {
        !self.common_names.is_empty() || !self.hosts.is_empty()
    }

    /// Starts a client's or a server's configuration with the allowed versions and suites.
    pub(super) fn configure<S: ConfigSide>(
        &self,
        builder: fn(Arc<CryptoProvider>) -> ConfigBuilder<S, WantsVersions>,
    ) -> Result<ConfigBuilder<S, WantsVerifier>, TlsError> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.cipher_suites.retain(|suite| self.allows_suite(*suite));
        let versions: &[_] = match self.version {
            Some(Version::Tls12) => &[&TLS12],
            Some(Version::Tls13) => &[&TLS13],
            None => &[&TLS12, &TLS13],
        };
        builder(Arc::new(provider)).with_protocol_versions(versions).map_err(|_| {
            let advice = "allow TLS 1.3, or a suite with ECDHE and either AES-GCM or ChaCha20";
            TlsError(format!("none of the cipher suites is supported; {advice}"))
        })
    }

    fn allows_suite(&self, suite: SupportedCipherSuite) -> bool {
        let name = suite.suite().as_str().unwrap_or_default();
        // Go also knows the ChaCha20 suites without their hash.
        let is_named = |it: &String| name == it || name.strip_suffix("_SHA256") == Some(it);
        suite.tls13().is_some()
            || self.cipher_suites.is_empty()
            || self.cipher_suites.iter().any(is_named)
    }

    pub(super) fn allows_names(&self, certificate: &RemoteCertificate) -> bool {
        let Self { common_names: names, hosts, .. } = self;
        (names.is_empty() || names.iter().any(|name| certificate.name() == Some(name)))
            && (hosts.is_empty() || hosts.iter().any(|host| certificate.is_valid_for(host)))
    }
}
