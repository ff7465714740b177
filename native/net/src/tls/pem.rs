//! Certificates and keys as PEM text, and their conversion for rustls.

use super::certificate::Validity;
use super::error::TlsError;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};
use std::fmt;
use std::sync::Arc;

/// The contents of a PEM file. `Debug` omits them, because they may include a private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file's path, for error messages.
    pub source: String,
    /// The contents.
    pub bytes: Vec<u8>,
}

/// A certificate, followed by any intermediate CAs, and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPairPem {
    /// The certificate chain.
    pub certificate: Pem,
    /// The unencrypted key, in PKCS #8, PKCS #1 or SEC 1 format.
    pub key: Pem,
}

/// The files of a node, for its clients, its peers or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFiles {
    /// The node's certificate.
    pub own: KeyPairPem,
    /// The certificate with which it dials its peers, if that is another one.
    pub dialing: Option<KeyPairPem>,
    /// The trusted CAs. Without any, clients are not asked for a certificate.
    pub ca: Option<Pem>,
    /// Certificate revocation lists.
    pub crls: Vec<Pem>,
}

/// All that the dialing side of a connection needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemFiles {
    /// The trusted CAs.
    pub ca: Pem,
    /// This side's certificate. A client may have none.
    pub own: Option<KeyPairPem>,
}

/// A certificate that has been parsed, but not verified.
pub(super) type Dated = (CertificateDer<'static>, Validity);

pub(super) fn first_to_expire(certificates: &[Dated]) -> Option<Validity> {
    certificates.iter().map(|(_, validity)| *validity).min_by_key(|validity| validity.not_after)
}

/// Makes our cryptography the default of the process, unless it has one. Libraries that configure
/// their own TLS need that.
pub fn install_provider() {
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

impl Pem {
    /// The certificates in the file, of which there is at least one.
    pub(super) fn certificates(&self) -> Result<Vec<Dated>, TlsError> {
        let parsed = CertificateDer::pem_slice_iter(&self.bytes).map(|der| {
            let der = der.ok()?;
            Validity::of(&der).map(|validity| (der, validity))
        });
        let all: Option<Vec<Dated>> = parsed.collect();
        let all = all.filter(|all| !all.is_empty());
        self.check_whole("CERTIFICATE", all.as_ref().map_or(0, Vec::len))?;
        all.ok_or_else(|| self.not_certificates())
    }

    /// Checks that the file has no block with this `label` beyond the `count` that were read. The
    /// parser skips whatever it does not recognize.
    pub(super) fn check_whole(&self, label: &str, count: usize) -> Result<(), TlsError> {
        let text = String::from_utf8_lossy(&self.bytes);
        let problem = if text.contains("-\0-\0-") || (count > 0 && text.contains('\0')) {
            "has UTF-16 text or binary data; save all of it as PEM in UTF-8".to_owned()
        } else if text.matches(&format!("{label}-----")).count() != 2 * count {
            format!(
                "has a {label} block that is corrupt, or whose BEGIN or END is not alone on its \
                 line; remove any byte order mark, and end each block with a line break"
            )
        } else {
            return Ok(());
        };
        Err(TlsError(format!("{} {problem}", self.source)))
    }

    /// The CAs in the file that have not expired. rustls itself ignores the dates of a CA.
    pub(super) fn authorities(&self) -> Result<(Vec<Dated>, Arc<RootCertStore>), TlsError> {
        let mut authorities = self.certificates()?;
        authorities.retain(|(_, validity)| validity.remaining_seconds() >= 0);
        if authorities.is_empty() {
            return Err(TlsError(format!(
                "the CA in {} has expired; create a new one with raft-cli certs init, or check the \
                 clock",
                self.source
            )));
        }
        let mut roots = RootCertStore::empty();
        for (der, _) in &authorities {
            roots.add(der.clone()).map_err(|_| self.not_certificates())?;
        }
        Ok((authorities, Arc::new(roots)))
    }

    fn not_certificates(&self) -> TlsError {
        let problem = self.problem("has no certificate or a corrupt one");
        TlsError(format!("{problem}; give X.509 certificates in PEM format"))
    }

    /// Says what the file is if it is the wrong kind, and else that it `lacks` something.
    pub(super) fn problem(&self, lacks: &str) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        let labels = text.lines().filter_map(|line| line.strip_prefix("-----BEGIN "));
        let labels = Vec::from_iter(labels.filter_map(|line| line.strip_suffix("-----")).take(3));
        match (raft_kv_text::describe(&self.bytes), &labels[..]) {
            (Some(kind), []) => format!("{} is {kind}", self.source),
            (None, []) if text.contains("-\0-") => {
                format!("{} is UTF-16 without a byte order mark", self.source)
            }
            (None, []) => format!("{} {lacks}", self.source),
            (_, labels) => format!("{} {lacks} (it has {:.200})", self.source, labels.join(", ")),
        }
    }
}

impl KeyPairPem {
    /// Parses both files and checks that they belong together.
    pub(super) fn certified_key(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let chain = self.certificate.certificates()?.into_iter().map(|(der, _)| der).collect();
        let (certificate, key) = (&self.certificate.source, &self.key.source);
        // The parser's error may quote the key, so it is discarded.
        let der = PrivateKeyDer::from_pem_slice(&self.key.bytes).map_err(|_| {
            let problem = self.key.problem("has no private key");
            TlsError(format!("{problem}; give an unencrypted key in PEM format"))
        })?;
        CertifiedKey::from_der(chain, der, &provider()).map(Arc::new).map_err(|error| {
            TlsError(match error {
                Error::InconsistentKeys(_) => format!(
                    "{key} is not the key of the certificate {certificate}; give the pair that was \
                     issued together"
                ),
                error => format!(
                    "cannot use {certificate} with {key} ({error}); use an X.509 v3 certificate \
                     with an ECDSA, Ed25519 or RSA key of at least 2048 bits"
                ),
            })
        })
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("source", &self.source).finish_non_exhaustive()
    }
}
