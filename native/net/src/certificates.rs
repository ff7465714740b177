//! Certificate files: finds and reads them for nodes and clients, and writes them for
//! `raft-cli certs`.
//!
//! | File in a certificate directory | Contents |
//! |---|---|
//! | `ca.crt`, `ca.key` | The trusted CAs; the key that issues certificates |
//! | `node.crt`, `node.key` | A node's certificate |
//! | `client.USER.crt`, `client.USER.key` | A client's certificate |
//! | `tls.crt`, `tls.key` | Either, under the names of a Kubernetes secret |

use crate::tls::issue::Issued;
use crate::tls::{KeyPairPem, NodeFiles, Pem, PemFiles, Policy, TlsError};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The name of the CA's files, without the extension.
pub const CA: &str = "ca";

/// The name of a node's files, without the extension.
pub const NODE: &str = "node";

/// The name of the files in a Kubernetes secret, without the extension.
const KUBERNETES: &str = "tls";

const CLIENT_PREFIX: &str = "client.";

/// Maximum size of a PEM file. A bundle of all public CAs takes a quarter of it.
const FILE_BYTES_MAX: u64 = 1 << 20;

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
    /// A file of certificate revocation lists.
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
        Ok(NodeFiles { own, dialing, ca, crl: self.crl.as_deref().map(read).transpose()? })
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

    fn read_ca(&self) -> Result<Option<Pem>, TlsError> {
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
    let (source, mut bytes) = (path.display().to_string(), Vec::new());
    let size =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if size.map_err(|error| unreadable(path, &error))? as u64 > FILE_BYTES_MAX {
        return Err(TlsError(format!("{source} is larger than 1 MiB; give a PEM file")));
    }
    Ok(Pem { source, bytes })
}

fn unreadable(path: &Path, error: &io::Error) -> TlsError {
    TlsError(format!(
        "cannot read {} ({error}); check the path and its permissions, or create certificates with \
         raft-cli certs",
        path.display()
    ))
}

/// Writes a new CA to `dir`.
///
/// # Errors
/// The directory has a CA already, or is not writable.
pub fn create_ca(dir: &Path, ca: &Issued) -> Result<(), TlsError> {
    let (certificate, key) = (certificate_path(dir, CA), key_path(dir, CA));
    if let Some(existing) = [&certificate, &key].into_iter().find(|path| path.exists()) {
        return Err(TlsError(format!(
            "{} exists, and a CA is never overwritten; issue certificates from it with raft-cli \
             certs node or client, or choose another directory",
            existing.display()
        )));
    }
    create(&key, ca.key.as_bytes(), KEY_MODE)?;
    create(&certificate, ca.certificate.as_bytes(), CERTIFICATE_MODE)
}

/// Copies the trusted CAs, without any key, to `dir` unless it has its own `ca.crt`.
///
/// # Errors
/// The directory is not writable.
pub fn copy_ca(dir: &Path, ca: &Pem) -> Result<(), TlsError> {
    if has_certificate(dir, CA) {
        return Ok(());
    }
    create(&certificate_path(dir, CA), &ca.bytes, CERTIFICATE_MODE)
}

/// Writes or replaces the certificate and the key named `stem` in `dir`. A reader never sees a
/// partial file.
///
/// # Errors
/// The directory is not writable.
pub fn write_pair(dir: &Path, stem: &str, issued: &Issued) -> Result<(), TlsError> {
    let files = [
        (key_path(dir, stem), &issued.key, KEY_MODE),
        (certificate_path(dir, stem), &issued.certificate, CERTIFICATE_MODE),
    ];
    let temporary = |path: &Path| path.with_added_extension("tmp");
    for (path, text, mode) in &files {
        // An interrupted run may have left the file behind.
        let _ = fs::remove_file(temporary(path));
        create(&temporary(path), text.as_bytes(), *mode)?;
    }
    files.iter().try_for_each(|(path, ..)| {
        fs::rename(temporary(path), path).map_err(|error| unwritable(path, &error))
    })
}

const KEY_MODE: u32 = 0o600;
const CERTIFICATE_MODE: u32 = 0o644;

/// Creates a file that must not exist, and its directory if necessary.
fn create(path: &Path, bytes: &[u8], mode: u32) -> Result<(), TlsError> {
    let write = || {
        if let Some(dir) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write().map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &io::Error) -> TlsError {
    TlsError(format!("cannot write {} ({error}); check the directory", path.display()))
}
