//! Writes the certificates that `raft-cli certs` issues.

use super::{CA, certificate_path, has_certificate, key_path, read, revocations_path};
use crate::clock::wall_time;
use crate::tls::issue::Issued;
use crate::tls::{Pem, TlsError};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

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
    replace(&[
        (&key_path(dir, stem), issued.key.as_bytes(), KEY_MODE),
        (&certificate_path(dir, stem), issued.certificate.as_bytes(), CERTIFICATE_MODE),
    ])
}

/// Writes or replaces the revocation list in `dir`.
///
/// # Errors
/// The directory is not writable.
pub fn write_revocations(dir: &Path, list: &[u8]) -> Result<(), TlsError> {
    replace(&[(&revocations_path(dir), list, CERTIFICATE_MODE)])
}

/// Copies the revocation list of `dir` to `out`, if there is one.
///
/// # Errors
/// The list is unreadable, or `out` is not writable.
pub fn copy_revocations(dir: &Path, out: &Path) -> Result<(), TlsError> {
    let list = revocations_path(dir);
    if list.exists() { write_revocations(out, &read(&list)?.bytes) } else { Ok(()) }
}

/// Keeps a copy of a certificate named `stem` in the CA's `dir`.
///
/// # Errors
/// The directory is not writable.
pub fn record(dir: &Path, stem: &str, issued: &Issued) -> Result<(), TlsError> {
    let path = dir.join(format!("{}{}.pem", record_prefix(stem), wall_time().0));
    create(&path, issued.certificate.as_bytes(), CERTIFICATE_MODE)
}

/// The certificates named `stem` that the CA's `dir` has, or has [recorded](record).
///
/// # Errors
/// One of them is unreadable.
pub fn issued(dir: &Path, stem: &str) -> Result<Vec<Pem>, TlsError> {
    let prefix = record_prefix(stem);
    let is_record = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()?.strip_prefix(&prefix));
        name.and_then(|rest| rest.strip_suffix(".pem")).is_some_and(|it| it.parse::<u64>().is_ok())
    };
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = files.filter(is_record).chain([certificate_path(dir, stem)]);
    paths.filter(|path| path.is_file()).map(|path| read(&path)).collect()
}

/// The records are plain files, so that `cp DIR/*` takes them along.
fn record_prefix(stem: &str) -> String {
    format!("issued.{stem}.")
}

/// Writes all `files`, with their contents and modes, and only then puts them into place.
fn replace(files: &[(&Path, &[u8], u32)]) -> Result<(), TlsError> {
    let temporary = |path: &Path| path.with_added_extension("tmp");
    for (path, bytes, mode) in files {
        // An interrupted run may have left the file behind.
        let _ = fs::remove_file(temporary(path));
        create(&temporary(path), bytes, *mode)?;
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
