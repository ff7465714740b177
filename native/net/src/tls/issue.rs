//! A minimal certificate authority. All new keys are ECDSA P-256, which every TLS library supports.

use super::certificate::{
    DAY_SECONDS, MONITOR_UNIT, NODE_UNIT, TIMED_SERIAL_PREFIX, Validity, now, timestamp,
};
use super::error::TlsError;
use super::pem::{KeyPairPem, Pem};
use super::trust::revoked_serials;
use crate::clock::wall_time;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
};
use std::net::IpAddr;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// The validity of a new CA.
const CA_DAYS: u32 = 3_650;

/// A certificate is valid from this long before it was issued, to allow for clock skew.
const BACKDATE_SECONDS: i64 = 60 * 60;

/// Every node certificate is valid for these too, so that tools on the node's machine can use it.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A new certificate and its private key, as PEM text.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key, in PKCS #8 format.
    pub key: String,
    /// When the certificate is valid.
    pub validity: Validity,
}

/// A CA that signs certificates.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Creates a CA that is valid for 10 years. Returns it with its certificate and key.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn generate() -> Result<(Self, Issued), TlsError> {
        Self::with_key(KeyPair::generate().map_err(failed)?)
    }

    /// Does as [`Authority::generate`], but with the same key everywhere. Anyone can therefore
    /// issue its certificates, and they prove nothing.
    ///
    /// # Errors
    /// The certificate cannot be encoded.
    pub fn public() -> Result<(Self, Issued), TlsError> {
        // The PKCS #8 header of an Ed25519 key (RFC 8410 §7), and the key's 32 bytes.
        let header = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        let der = [&header[..], b"this key of raft-kv is no secret"].concat();
        Self::with_key(KeyPair::try_from(der).map_err(failed)?)
    }

    fn with_key(key: KeyPair) -> Result<(Self, Issued), TlsError> {
        // Distinct names let clients tell the old CA from the new one during a rotation.
        let suffix: String =
            key.public_key_raw()[1..5].iter().map(|b| format!("{b:02x}")).collect();
        let mut params = params(&format!("raft-kv CA {suffix}"), CA_DAYS);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![DigitalSignature, KeyCertSign, CrlSign];
        let issued = issued(&params, &params.self_signed(&key).map_err(failed)?, &key);
        Ok((Self(Issuer::new(params, key)), issued))
    }

    /// Loads an existing CA. The certificate file may be a bundle that has other CAs too.
    ///
    /// # Errors
    /// A file is malformed, or the key belongs to no CA in the bundle that is still valid.
    pub fn load(files: &KeyPairPem) -> Result<Self, TlsError> {
        let KeyPairPem { certificate: bundle, key: Pem { source, bytes } } = files;
        let key = KeyPair::from_pem(&String::from_utf8_lossy(bytes)).map_err(|_| {
            TlsError(format!("{source} has no usable key; give an unencrypted PKCS #8 key"))
        })?;
        let own = bundle.authorities()?.0.into_iter().find(|(der, _)| {
            X509Certificate::from_der(der).is_ok_and(|(_, parsed)| {
                *parsed.public_key().subject_public_key.data == *key.public_key_raw()
            })
        });
        let (der, _) = own.ok_or_else(|| {
            let bundle = &bundle.source;
            TlsError(format!(
                "{source} is not the key of a CA in {bundle}; restore the right files"
            ))
        })?;
        Issuer::from_ca_cert_der(&der, key).map(Self).map_err(failed)
    }

    /// Issues a node certificate for `hosts` (DNS names or IP addresses) and for loopback.
    ///
    /// # Errors
    /// A host is not ASCII.
    pub fn node(&self, hosts: &[String], days: u32) -> Result<Issued, TlsError> {
        let mut names = hosts.to_vec();
        let missing = LOOPBACK_HOSTS.iter().filter(|name| !hosts.iter().any(|host| host == *name));
        names.extend(missing.map(|name| (*name).to_owned()));
        let mut params = params(NODE_UNIT, days);
        params.subject_alt_names = CertificateParams::new(names).map_err(failed)?.subject_alt_names;
        params.distinguished_name.push(DnType::OrganizationalUnitName, NODE_UNIT);
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        self.sign(params)
    }

    /// Issues a client certificate whose common name is `user`.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn client(&self, user: &str, days: u32) -> Result<Issued, TlsError> {
        let mut params = params(user, days);
        params.extended_key_usages = vec![ClientAuth];
        // The validity is backdated, so it cannot tell a deleted user's certificate from a new one.
        let random = getrandom::u64().map_err(|_| failed(rcgen::Error::RingUnspecified))?;
        let serial = [TIMED_SERIAL_PREFIX, &wall_time().0.to_be_bytes(), &random.to_be_bytes()];
        params.serial_number = Some(serial.concat().into());
        self.sign(params)
    }

    /// Issues a client certificate that may read only metrics and health.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn monitor(&self, name: &str, days: u32) -> Result<Issued, TlsError> {
        let mut params = params(name, days);
        params.distinguished_name.push(DnType::OrganizationalUnitName, MONITOR_UNIT);
        params.extended_key_usages = vec![ClientAuth];
        self.sign(params)
    }

    /// Returns a revocation list with the entries of an `earlier` one and the first certificate of
    /// each of the `files`, and how many of those are new.
    ///
    /// # Errors
    /// A file is malformed, or has the certificate of a CA.
    pub fn revoke(
        &self,
        earlier: Option<&Pem>,
        files: &[Pem],
    ) -> Result<(String, usize), TlsError> {
        let mut serials = earlier.map(revoked_serials).transpose()?.unwrap_or_default();
        let before = serials.len();
        for file in files {
            let certificates = file.certificates()?;
            let parsed = X509Certificate::from_der(&certificates[0].0).ok().map(|(_, it)| it);
            let Some(certificate) = parsed.filter(|it| !it.is_ca()) else {
                let source = &file.source;
                return Err(TlsError(format!("{source} is a CA; remove it from ca.crt instead")));
            };
            serials.insert(certificate.serial.clone());
        }
        let entry = |serial: &BigUint| RevokedCertParams {
            serial_number: serial.to_bytes_be().into(),
            revocation_time: timestamp(now()),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: timestamp(now() - BACKDATE_SECONDS),
            next_update: timestamp(now() + i64::from(CA_DAYS) * DAY_SECONDS),
            // Entries are only ever added.
            crl_number: (serials.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let text = list.signed_by(&self.0).and_then(|list| list.pem()).map_err(failed)?;
        Ok((text, serials.len() - before))
    }

    /// Issues a certificate with any subject, names, dates and extended key usages.
    ///
    /// # Errors
    /// The parameters cannot be encoded.
    pub fn sign(&self, mut params: CertificateParams) -> Result<Issued, TlsError> {
        // Strict verifiers, such as Python's, require these extensions (RFC 5280 §4.2.1).
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![DigitalSignature];
        let key = KeyPair::generate().map_err(failed)?;
        Ok(issued(&params, &params.signed_by(&key, &self.0).map_err(failed)?, &key))
    }
}

/// The DNS names and IP addresses for which the first certificate in `pem` is valid.
///
/// # Errors
/// The file has no certificate.
pub fn hosts_of(pem: &Pem) -> Result<Vec<String>, TlsError> {
    let certificates = pem.certificates()?;
    let parsed = X509Certificate::from_der(&certificates[0].0).ok();
    let names = parsed.as_ref().and_then(|(_, parsed)| parsed.subject_alternative_name().ok()?);
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            ip.ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    Ok(names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect())
}

fn params(common_name: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = timestamp(now() - BACKDATE_SECONDS);
    params.not_after = timestamp(now() + i64::from(days) * DAY_SECONDS);
    params
}

fn issued(params: &CertificateParams, certificate: &rcgen::Certificate, key: &KeyPair) -> Issued {
    let validity = Validity {
        not_before: params.not_before.unix_timestamp(),
        not_after: params.not_after.unix_timestamp(),
    };
    Issued { certificate: certificate.pem(), key: key.serialize_pem(), validity }
}

fn failed(error: rcgen::Error) -> TlsError {
    TlsError(format!("cannot create a certificate ({error}); check the names and the CA"))
}
