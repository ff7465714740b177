//! Certificate files: finds and reads them for nodes and clients, and writes them for
//! `raft-cli certs`.
//!
//! | File in a certificate directory | Contents |
//! |---|---|
//! | `ca.crt`, `ca.key` | The trusted CAs; the key that issues certificates |
//! | `ca.crl` | The certificates that the CA has revoked |
//! | `issued.*.pem` | A copy of each certificate that the CA has issued, so that it can revoke it |
//! | `node.crt`, `node.key` | A node's certificate |
//! | `client.USER.crt`, `client.USER.key` | A client's certificate |
//! | `tls.crt`, `tls.key` | Either, under the names of a Kubernetes secret |

#[cfg(feature = "issue")]
mod write;

#[cfg(feature = "issue")]
pub use write::{
    copy_ca, copy_revocations, create_ca, issued, record, write_pair, write_revocations,
};

use crate::tls::{KeyPairPem, NodeFiles, Pem, PemFiles, Policy, TlsError};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The name of the CA's files, without the extension.
pub const CA: &str = "ca";

/// The name of a node's files, without the extension.
pub const NODE: &str = "node";

/// The name of the files in a Kubernetes secret, without the extension.
const KUBERNETES: &str = "tls";

const CLIENT_PREFIX: &str = "client.";

/// Maximum size of a PEM file. A bundle of all public CAs takes a quarter of it.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The name of a user's files, without the extension.
pub fn client_stem(user: &str) -> String {
    format!("{CLIENT_PREFIX}{user}")
}

/// The path of the certificate named `stem` in `dir`.
pub fn certificate_path(dir: &Path, stem: &str) -> PathBuf {
    dir.join(format!("{stem}.crt"))
}

/// The path of the key named `stem` in `dir`.
pub fn key_path(dir: &Path, stem: &str) -> PathBuf {
    dir.join(format!("{stem}.key"))
}

/// The path of the revocation list in `dir`.
pub fn revocations_path(dir: &Path) -> PathBuf {
    dir.join(format!("{CA}.crl"))
}

/// Where to find certificates. A file that is named takes precedence over the directory's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificatePaths {
    /// A certificate directory.
    pub dir: Option<PathBuf>,
    /// The trusted CAs.
    pub ca: Option<PathBuf>,
    /// The certificate, and its key.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// A node's TLS settings, for its clients, its peers or both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// The node's certificate and key, and the trusted CAs.
    pub paths: CertificatePaths,
    /// The certificate and key with which the node dials its peers, if not its own.
    pub dialing: Option<(PathBuf, PathBuf)>,
    /// A file of certificate revocation lists. The directory's `ca.crl` counts too.
    pub crl: Option<PathBuf>,
    /// Further restrictions.
    pub policy: Policy,
}

impl From<CertificatePaths> for TlsOptions {
    fn from(paths: CertificatePaths) -> Self {
        Self { paths, ..Self::default() }
    }
}

impl TlsOptions {
    /// Reads the files. From a directory, it takes `node.crt` or else `tls.crt`.
    ///
    /// # Errors
    /// A file is missing or unreadable.
    pub fn read(&self) -> Result<NodeFiles, TlsError> {
        let ca = self.paths.read_ca()?;
        let own = self.paths.read_own(|dir| {
            let stem = [NODE, KUBERNETES].into_iter().find(|stem| has_certificate(dir, stem));
            Ok(Some(stem.unwrap_or(NODE).to_owned()))
        })?;
        let own = own.ok_or_else(|| {
            TlsError("the node has no certificate; give --cert-file and --key-file".to_owned())
        })?;
        let dialing = self.dialing.as_ref().map(read_files).transpose()?;
        let beside = self.paths.dir.as_deref().map(revocations_path).filter(|path| path.exists());
        let crls =
            self.crl.iter().chain(&beside).map(|path| read(path)).collect::<Result<_, _>>()?;
        Ok(NodeFiles { own, dialing, ca, crls })
    }
}

impl CertificatePaths {
    /// The files in a certificate directory.
    pub fn in_directory(dir: impl Into<PathBuf>) -> Self {
        Self { dir: Some(dir.into()), ..Self::default() }
    }

    /// Reads a client's files. From a directory, it takes the certificate of `root`, or else
    /// `tls.crt`, or else the only client certificate, if there is one.
    ///
    /// # Errors
    /// A file is missing or unreadable, or the directory has certificates of several users.
    pub fn read_for_client(&self) -> Result<PemFiles, TlsError> {
        let ca = self.read_ca()?.ok_or_else(TlsError::no_ca)?;
        let own = self.read_own(|dir| {
            let preferred = [client_stem("root"), KUBERNETES.to_owned()];
            if let Some(stem) = preferred.into_iter().find(|stem| has_certificate(dir, stem)) {
                return Ok(Some(stem));
            }
            let entries = fs::read_dir(dir).map_err(|error| unreadable(dir, &error))?;
            let mut stems = entries.flatten().filter_map(|entry| {
                let name = entry.file_name().into_string().ok()?;
                let stem = name.strip_suffix(".crt")?;
                stem.starts_with(CLIENT_PREFIX).then(|| stem.to_owned())
            });
            match (stems.next(), stems.next()) {
                (only, None) => Ok(only),
                _ => Err(TlsError(format!(
                    "{} has several client certificates; give --cert-file and --key-file",
                    dir.display()
                ))),
            }
        })?;
        Ok(PemFiles { ca, own })
    }

    /// Reads the trusted CAs, if any are named.
    ///
    /// # Errors
    /// As for [`read`].
    pub fn read_ca(&self) -> Result<Option<Pem>, TlsError> {
        let path = self.ca.clone().or_else(|| Some(certificate_path(self.dir.as_ref()?, CA)));
        path.as_deref().map(read).transpose()
    }

    fn read_own(
        &self,
        choose_stem: impl FnOnce(&Path) -> Result<Option<String>, TlsError>,
    ) -> Result<Option<KeyPairPem>, TlsError> {
        match (&self.own, &self.dir) {
            (Some(files), _) => read_files(files).map(Some),
            (None, Some(dir)) => choose_stem(dir)?.map(|stem| read_pair(dir, &stem)).transpose(),
            (None, None) => Ok(None),
        }
    }
}

fn read_files((certificate, key): &(PathBuf, PathBuf)) -> Result<KeyPairPem, TlsError> {
    Ok(KeyPairPem { certificate: read(certificate)?, key: read(key)? })
}

fn has_certificate(dir: &Path, stem: &str) -> bool {
    certificate_path(dir, stem).exists()
}

/// Reads the certificate and the key named `stem` in `dir`.
///
/// # Errors
/// As for [`read`].
pub fn read_pair(dir: &Path, stem: &str) -> Result<KeyPairPem, TlsError> {
    read_files(&(certificate_path(dir, stem), key_path(dir, stem)))
}

/// Reads a PEM file.
///
/// # Errors
/// The file is missing, unreadable or larger than 1 MiB.
pub fn read(path: &Path) -> Result<Pem, TlsError> {
    // A revocation list may be in the binary format DER.
    let bytes = File::open(path).and_then(|file| raft_kv_text::read_bytes(file, FILE_BYTES_MAX));
    let bytes = bytes.map_err(|error| unreadable(path, &error))?;
    Ok(Pem { source: path.display().to_string(), bytes })
}

fn unreadable(path: &Path, error: &io::Error) -> TlsError {
    TlsError(format!(
        "cannot read {} ({error}); check the path and its permissions, or create certificates with \
         raft-cli certs",
        path.display()
    ))
}
