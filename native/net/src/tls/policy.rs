//! What a node demands of a connection beyond a certificate from a trusted CA.

use super::certificate::RemoteCertificate;
use super::error::TlsError;
use super::pem::{Pem, provider};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ConfigSide, SupportedCipherSuite, WantsVerifier, WantsVersions};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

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

/// Which remote certificates a node accepts at one time.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// Serial numbers.
    pub(super) revoked: BTreeSet<BigUint>,
    pub(super) policy: Policy,
}

impl Trust {
    /// Checks that no certificate of `chain` has been revoked.
    pub(super) fn check_revocation(&self, chain: &[CertificateDer<'_>]) -> io::Result<()> {
        let is_good = |der: &CertificateDer<'_>| {
            X509Certificate::from_der(der).is_ok_and(|(_, it)| !self.revoked.contains(&it.serial))
        };
        require(self.revoked.is_empty() || chain.iter().all(is_good), "has been revoked")
    }

    /// Checks what the handshake has not, for the chain of the dialing side.
    pub(super) fn check_dialer(&self, chain: &[CertificateDer<'_>]) -> io::Result<()> {
        let leaf = || chain.first().and_then(RemoteCertificate::parse);
        let is_allowed = !self.policy.restricts_names()
            || leaf().is_some_and(|leaf| self.policy.allows_names(&leaf));
        require(is_allowed, "has none of the allowed names").and(self.check_revocation(chain))
    }

    /// Checks the chain of an established connection again.
    pub(super) fn recheck(&self, chain: &[CertificateDer<'_>]) -> io::Result<()> {
        let [leaf, intermediates @ ..] = chain else { return Ok(()) };
        let verified = self.verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
        verified.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        self.check_revocation(chain)
    }
}

fn require(condition: bool, problem: &str) -> io::Result<()> {
    let error = || io::Error::new(ErrorKind::InvalidData, format!("the certificate {problem}"));
    condition.then_some(()).ok_or_else(error)
}

/// The serial numbers in a file of revocation lists, in PEM or DER format.
///
/// As in etcd, a list's signature, issuer and dates are not checked. The operator has supplied the
/// file, and it can only take access away. rustls would also reject lists of version 1.
pub(super) fn revoked_serials(file: &Pem) -> Result<BTreeSet<BigUint>, TlsError> {
    let unusable = || {
        let source = &file.source;
        TlsError(format!("{source} is not a revocation list; give a CRL in PEM or DER format"))
    };
    let lists = CertificateRevocationListDer::pem_slice_iter(&file.bytes);
    let mut lists: Vec<_> = lists.collect::<Result<_, _>>().map_err(|_| unusable())?;
    if lists.is_empty() {
        lists.push(file.bytes.clone().into());
    }
    let mut serials = BTreeSet::new();
    for der in &lists {
        let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| unusable())?;
        serials.extend(list.iter_revoked_certificates().map(|it| it.serial().clone()));
    }
    Ok(serials)
}
