//! Which certificates an HTTPS check trusts, and why it has not trusted one.

use rustls::CertificateError::{
    BadSignature, Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet,
    NotValidYetContext, Other, UnknownIssuer,
};
use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    AlertDescription, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The settings that trust the certificates in `file`, and those that they have signed.
pub(super) fn trusting(file: &Path) -> Result<ClientConfig, String> {
    let unusable =
        |cause: String| format!("cannot use {} ({cause}); correct --check-ca", file.display());
    let pem = std::fs::read(file).map_err(|error| unusable(error.to_string()))?;
    let verifier =
        Verifier::new(&pem).ok_or_else(|| unusable("it has no PEM certificate".into()))?;
    let builder = ClientConfig::builder_with_provider(default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has them");
    let builder = builder.dangerous();
    Ok(builder.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// The usual verifier, which also accepts a service whose own certificate is among the `trusted`.
/// The usual one never accepts what `openssl req -x509` makes, because that is marked as a CA.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    usual: Arc<WebPkiServerVerifier>,
}

impl Verifier {
    fn new(pem: &[u8]) -> Option<Self> {
        let trusted: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().ok()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let usual =
            WebPkiServerVerifier::builder_with_provider(roots.into(), default_provider().into());
        Some(Self { trusted, usual: usual.build().ok()? })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = self.usual.verify_server_cert(own, intermediates, name, ocsp, now);
        match result {
            // The service's clients would refuse it too. The dates are the first thing checked.
            Err(InvalidCertificate(
                Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
            )) => result,
            // This very certificate identifies the service, whatever its names and its issuer.
            _ if self.trusted.contains(own) => Ok(ServerCertVerified::assertion()),
            _ => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Says what has happened and what to do, if TLS has caused `error`.
pub(super) fn explain(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref() {
        return Some(describe(error));
    }
    // The source of an I/O error is not the error within it, but the source of that.
    match error.downcast_ref::<io::Error>() {
        Some(error) => explain(error.get_ref()?),
        None => explain(error.source()?),
    }
}

/// The text does not depend on the current time, so that a repeated failure is reported once.
fn describe(error: &Error) -> String {
    let text = match error {
        InvalidCertificate(Other(cause))
            if cause.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
        {
            "its certificate is self-signed; give that certificate's file as --check-ca"
        }
        InvalidCertificate(UnknownIssuer | BadSignature) => {
            "its certificate is self-signed, or its CA is not trusted; give the file of the \
             certificate or of the CA as --check-ca"
        }
        InvalidCertificate(Expired | ExpiredContext { .. }) => {
            "its certificate has expired; renew it, or check the clock"
        }
        InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => {
            "its certificate is not valid yet; check the clock"
        }
        InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "its certificate is for another host than the URL's; use one of its names, or give the \
             certificate's own file as --check-ca"
        }
        InvalidMessage(_) => "it does not answer with TLS; check the port, or use an http URL",
        AlertReceived(AlertDescription::CertificateRequired) => {
            "it requires a client certificate; check it with a command such as curl"
        }
        _ => return format!("TLS has failed ({error}); check it with a command such as curl"),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_net::tls::issue::Authority;
    use std::time::Duration;

    #[test]
    fn service_is_trusted_by_its_own_certificate_or_by_its_ca() {
        let (authority, ca) = Authority::generate().unwrap();
        let ca = ca.certificate;
        let issued = authority.node(&["web".into()], 1).unwrap().certificate;
        let other = Authority::generate().unwrap().1.certificate;
        let now = UnixTime::now().as_secs();
        let century = 100 * 365 * 86_400;
        // A CA's certificate stands for a self-signed one.
        for (trusted, shown, host, time, problem) in [
            (&ca, &issued, "web", now, None),
            (&issued, &issued, "db", now, None),
            (&ca, &ca, "localhost", now, None),
            (&ca, &issued, "db", now, Some("for another host")),
            (&other, &issued, "web", now, Some("CA is not trusted")),
            (&other, &ca, "web", now, Some("is self-signed; give")),
            (&ca, &ca, "web", now + century, Some("has expired")),
            (&issued, &issued, "web", now + century, Some("has expired")),
        ] {
            let result = Verifier::new(trusted.as_bytes()).unwrap().verify_server_cert(
                &CertificateDer::from_pem_slice(shown.as_bytes()).unwrap(),
                &[],
                &host.try_into().unwrap(),
                &[],
                UnixTime::since_unix_epoch(Duration::from_secs(time)),
            );
            let said = result.err().map(|it| explain(&io::Error::other(io::Error::other(it))));
            match (said, problem) {
                (None, None) => {}
                (Some(Some(said)), Some(problem)) if said.contains(problem) => {}
                (said, _) => panic!("expected {problem:?}, but got {said:?}"),
            }
        }
        assert!(Verifier::new(b"no certificate").is_none());
    }
}
