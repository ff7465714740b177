//! Which certificates a node accepts from the side that dials.
//!
//! rustls and webpki verify the chain. This adds the revocation lists and the allowed names, within
//! the handshake, so that the other side is told why it is refused.

use super::certificate::RemoteCertificate;
use super::error::TlsError;
use super::pem::{Pem, provider};
use super::policy::Policy;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

/// The object identifier of anyExtendedKeyUsage (RFC 5280 §4.2.1.12).
const ANY_USAGE: [usize; 5] = [2, 5, 29, 37, 0];

/// Which remote certificates a node accepts at one time.
#[derive(Debug)]
pub(super) struct Trust {
    verifier: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    /// Serial numbers.
    pub(super) revoked: BTreeSet<BigUint>,
    pub(super) policy: Policy,
}

impl Trust {
    /// Without any `roots`, clients are not asked for a certificate.
    pub(super) fn new(
        roots: Option<Arc<RootCertStore>>,
        lists: &[Pem],
        policy: Policy,
    ) -> Result<Self, TlsError> {
        let verifier = match roots.clone() {
            Some(roots) => {
                let mut builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
                if !policy.requires_certificate && !policy.restricts_names() {
                    builder = builder.allow_unauthenticated();
                }
                builder.build().expect("there is at least one CA")
            }
            None if policy.requires_certificate || policy.restricts_names() => {
                return Err(TlsError::no_ca());
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let roots = roots.unwrap_or_else(|| Arc::new(RootCertStore::empty()));
        let revoked: Vec<_> = lists.iter().map(revoked_serials).collect::<Result<_, _>>()?;
        let revoked = revoked.into_iter().flatten().collect();
        Ok(Self { verifier, roots, revoked, policy })
    }

    /// Checks that a trusted CA has issued `leaf` for a client.
    pub(super) fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let has_any_usage = || {
            let algorithms = provider().signature_verification_algorithms.all;
            let (roots, usage) = (&self.roots.roots, ClientOrAnyUsage);
            EndEntityCert::try_from(leaf).is_ok_and(|leaf| {
                leaf.verify_for_usage(algorithms, roots, intermediates, now, usage, None, None)
                    .is_ok()
            })
        };
        match self.verifier.verify_client_cert(leaf, intermediates, now) {
            Err(Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }))
                if has_any_usage() =>
            {
                Ok(())
            }
            verified => verified.map(drop),
        }
    }

    /// Checks that no certificate of `chain` has been revoked.
    pub(super) fn check_revocation<'a>(
        &self,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Result<(), Error> {
        let is_good = |der: &CertificateDer<'_>| {
            X509Certificate::from_der(der).is_ok_and(|(_, it)| !self.revoked.contains(&it.serial))
        };
        let is_good = self.revoked.is_empty() || chain.into_iter().all(is_good);
        is_good.then_some(()).ok_or(CertificateError::Revoked.into())
    }

    /// Checks the chain of a connection again, as if its handshake at `began_at` had happened with
    /// these settings.
    pub(super) fn recheck(
        &self,
        chain: &[CertificateDer<'_>],
        began_at: UnixTime,
    ) -> Result<(), Error> {
        let [leaf, intermediates @ ..] = chain else { return Ok(()) };
        self.check_chain(leaf, intermediates, began_at)?;
        self.check_revocation(chain)
    }
}

impl ClientCertVerifier for Trust {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_chain(leaf, intermediates, now)?;
        self.check_revocation(iter::once(leaf).chain(intermediates))?;
        let is_allowed = !self.policy.restricts_names()
            || RemoteCertificate::parse(leaf).is_some_and(|leaf| self.policy.allows_names(&leaf));
        let refusal = CertificateError::ApplicationVerificationFailure;
        is_allowed.then(ClientCertVerified::assertion).ok_or(refusal.into())
    }

    fn offer_client_auth(&self) -> bool {
        self.verifier.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

/// Takes anyExtendedKeyUsage for clientAuth, as Go does.
struct ClientOrAnyUsage;

impl ExtendedKeyUsageValidator for ClientOrAnyUsage {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        match KeyUsage::client_auth().validate(usages) {
            Err(webpki::Error::RequiredEkuNotFoundContext(missing))
                if missing.present.iter().any(|usage| *usage == ANY_USAGE) =>
            {
                Ok(())
            }
            result => result,
        }
    }
}

/// The serial numbers in a file of revocation lists, in PEM or DER format.
///
/// As in etcd, a list's signature, issuer and dates are not checked. The operator has supplied the
/// file, and it can only take access away. rustls would also reject lists of version 1.
pub(super) fn revoked_serials(file: &Pem) -> Result<BTreeSet<BigUint>, TlsError> {
    let unusable = || {
        let problem = file.problem("is not a revocation list");
        TlsError(format!("{problem}; give a CRL in PEM or DER format"))
    };
    let lists = CertificateRevocationListDer::pem_slice_iter(&file.bytes);
    let mut lists: Vec<_> = lists.collect::<Result<_, _>>().unwrap_or_default();
    file.check_whole("CRL", lists.len())?;
    if lists.is_empty() {
        lists.push(file.bytes.clone().into());
    }
    let mut serials = BTreeSet::new();
    for der in &lists {
        // Lists in DER format can be joined too.
        let mut unread = Some(&der[..]);
        while let Some(bytes) = unread {
            let (rest, list) =
                CertificateRevocationList::from_der(bytes).map_err(|_| unusable())?;
            serials.extend(list.iter_revoked_certificates().map(|it| it.serial().clone()));
            unread = (!rest.trim_ascii().is_empty()).then_some(rest);
        }
    }
    Ok(serials)
}
