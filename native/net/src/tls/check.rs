//! Tells what a node would make of a certificate, without a node.

use super::certificate::RemoteCertificate;
use super::error::{TlsError, certificate_problem};
use super::pem::{KeyPairPem, Pem, provider};
use super::policy::Policy;
use super::trust::Trust;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::UnixTime;
use rustls::server::ParsedCertificate;

/// What a certificate is good for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Uses {
    /// It is one of the trusted CAs.
    Authority,
    /// A client can present it, with this common name. If it `is_server` too, so can a node.
    Client {
        /// The user that it names.
        name: Option<String>,
        /// Whether clients accept it from a server.
        is_server: bool,
    },
    /// Only a server can present it.
    Server,
    /// It gives access only to metrics and health.
    Monitor,
}

/// Verifies the chain in `certificate` against the CAs in `ca` and the revocation lists in `crls`,
/// as a node and its clients do. Also checks that `key` belongs to it.
///
/// # Errors
/// A file is malformed, or the certificate would be refused.
pub fn check(
    ca: &Pem,
    crls: &[Pem],
    certificate: &Pem,
    key: Option<Pem>,
) -> Result<Uses, TlsError> {
    let (authorities, roots) = ca.authorities()?;
    let chain = Vec::from_iter(certificate.certificates()?.into_iter().map(|(der, _)| der));
    let (leaf, intermediates, now) = (&chain[0], &chain[1..], UnixTime::now());
    let trust = Trust::new(Some(roots.clone()), crls, Policy::default())?;
    let refusal =
        |error| TlsError(format!("{} {}", certificate.source, certificate_problem(&error)));
    trust.check_revocation(&chain).map_err(refusal)?;
    let as_client = trust.check_chain(leaf, intermediates, now);
    if as_client.is_err() && authorities.iter().any(|(der, _)| der == leaf) {
        return Ok(Uses::Authority);
    }
    let parsed = RemoteCertificate::parse(leaf);
    let algorithms = provider().signature_verification_algorithms.all;
    let as_server = ParsedCertificate::try_from(leaf).and_then(|leaf| {
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, now, algorithms)
    });
    let is_server = as_server.is_ok() && parsed.as_ref().is_some_and(|it| it.has_hosts);
    let uses = match as_client {
        Ok(()) if parsed.as_ref().is_some_and(RemoteCertificate::is_monitor) => Uses::Monitor,
        Ok(()) => Uses::Client { name: parsed.and_then(|it| it.name().map(Into::into)), is_server },
        Err(_) if is_server => Uses::Server,
        Err(error) => return Err(refusal(error)),
    };
    let pair = key.map(|key| KeyPairPem { certificate: certificate.clone(), key });
    pair.map(|pair| pair.certified_key()).transpose().map(|_| uses)
}
