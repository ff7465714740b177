//! Descriptions of unusable certificates and failed handshakes.

use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose};
use std::{fmt, io};

/// A certificate, key or CA is unusable. Holds one line of the form `what happened; what to do`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsError(pub String);

impl TlsError {
    /// An error with this line.
    pub fn new(message: String) -> Self {
        Self(message)
    }

    /// The error for a missing `--ca-file`.
    pub fn no_ca() -> Self {
        Self("no CA is given; add --ca-file FILE".to_owned())
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

/// Says why the handshake of an accepted connection has failed.
pub fn explain_accept(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error @ Error::InvalidCertificate(_)) => {
            format!("its certificate {}", certificate_problem(error))
        }
        _ => format!("{error}; check both sides' certificates"),
    }
}

/// Explains an error of a connection to `address` as `what happened; what to do`. Returns `None`
/// unless TLS caused the error, in which case retrying the same node will not help.
pub fn explain(error: &io::Error, address: &str) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        error @ Error::InvalidCertificate(_) => {
            format!("the certificate of {address} {}", certificate_problem(error))
        }
        Error::InvalidMessage(_) => format!(
            "{address} does not use TLS; remove --certs-dir and --ca-file here, or start that node \
             with --certs-dir"
        ),
        Error::AlertReceived(AlertDescription::CertificateExpired) => format!(
            "{address} rejected our certificate as expired or not yet valid; renew it, or check \
             the clocks"
        ),
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            format!("{address} rejected our certificate as revoked; get a new one")
        }
        Error::AlertReceived(AlertDescription::AccessDenied) => {
            format!("{address} rejected our certificate for its name; use one with an allowed name")
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            format!("{address} requires a client certificate; add --cert-file and --key-file")
        }
        Error::AlertReceived(alert) => format!(
            "{address} rejected our certificate or TLS settings ({alert:?}); use a client \
             certificate from the cluster's CA, or find the reason with raft-cli certs check"
        ),
        error => format!("TLS with {address} failed ({error}); check the address"),
    })
}

/// Completes the sentence "The certificate ...". The text does not depend on the current time, so
/// that a repeated failure is logged once.
pub(super) fn certificate_problem(error: &Error) -> String {
    use CertificateError::*;
    match error {
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => {
            "has expired; renew it with raft-cli certs, or check the clock".to_owned()
        }
        Error::InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => {
            "is not valid yet; check the clock".to_owned()
        }
        Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "is not signed by a trusted CA; give --certs-dir or --ca-file with the issuing CA"
                .to_owned()
        }
        Error::InvalidCertificate(NotValidForNameContext { expected, presented }) => format!(
            "is not valid for the host {} (its names: {}); use one of its names, or reissue it \
             with raft-cli certs node",
            expected.to_str(),
            list_names(presented),
        ),
        Error::InvalidCertificate(Revoked) => "has been revoked; issue a new one".to_owned(),
        Error::InvalidCertificate(ApplicationVerificationFailure) => {
            "has none of the allowed names; issue one with such a name, or allow its name"
                .to_owned()
        }
        Error::InvalidCertificate(InvalidPurposeContext { required, .. }) => {
            let is_client = *required == ExtendedKeyPurpose::ClientAuth;
            format!(
                "or one of its CAs lacks the extended key usage {}; a client needs clientAuth, and \
                 a node serverAuth too, as raft-cli certs issues them",
                if is_client { "clientAuth" } else { "serverAuth" }
            )
        }
        Error::InvalidCertificate(
            UnsupportedSignatureAlgorithmContext { .. }
            | UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "has an unsupported kind of signature, such as SHA-1; reissue it with SHA-256".into(),
        Error::InvalidCertificate(UnhandledCriticalExtension) => CRITICAL_EXTENSION.to_owned(),
        // rustls has no variants for these errors of its verifier.
        Error::InvalidCertificate(Other(cause)) => match cause.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is a CA's (CA:TRUE), and so cannot identify a node or a client; use a certificate \
                 that a CA has issued"
                    .to_owned()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "or one of its intermediate CAs is not X.509 v3; reissue it with an extension, \
                 such as extendedKeyUsage"
                    .to_owned()
            }
            Some(webpki::Error::UnsupportedCriticalExtension) => CRITICAL_EXTENSION.to_owned(),
            Some(webpki::Error::NameConstraintViolation) => {
                "violates the name constraints of its CA, or those are on other names than DNS \
                 names and IP addresses; reissue it without such names, or by another CA"
                    .to_owned()
            }
            _ => format!("is unusable ({cause}); reissue it, for example with raft-cli certs"),
        },
        error => format!("is unusable ({error}); reissue it, for example with raft-cli certs"),
    }
}

/// Lists a certificate's names, which rustls reports as `DnsName("db1")` or `IpAddress(10.0.0.1)`.
fn list_names(names: &[String]) -> String {
    let bare = names.iter().map(|name| {
        name.split_once('(').map_or(name.as_str(), |(_, rest)| rest.trim_matches(['"', ')']))
    });
    if names.is_empty() { "none".to_owned() } else { bare.collect::<Vec<_>>().join(", ") }
}

const CRITICAL_EXTENSION: &str = "or one of its intermediate CAs has a critical extension that is \
     not supported, such as certificatePolicies or policyConstraints; reissue it with that \
     extension not critical";
