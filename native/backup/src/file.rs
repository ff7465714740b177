//! Reads and writes backup files.

use crate::content::Backup;
use crate::error::{BackupError, ErrorKind};
use crate::format::{self, Checksum, Format, FormatError};
use crate::progress::Progress;
use crate::scratch::Scratch;
use raft_kv_protocol::id::Incarnation;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Only the owner may read a backup, because it holds all keys and values.
const FILE_MODE: u32 = 0o600;

/// A verified backup file.
#[derive(Clone, Copy, Debug)]
pub struct Verified {
    /// Its length in bytes.
    pub bytes: u64,
    /// Its checksum.
    pub checksum: Checksum,
}

/// A backup file that is being written under a temporary name. Dropping it deletes that file, and
/// leaves an earlier backup at the final name as it was.
#[derive(Debug)]
pub struct PartialBackup {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
    may_overwrite: bool,
}

impl PartialBackup {
    /// Starts a backup that will be stored at `path`. Only its owner can read it.
    ///
    /// # Errors
    /// `path` is something other than a regular file, or its directory cannot be written.
    pub fn create(path: &Path) -> Result<Self, BackupError> {
        // The rename would replace a device or a link, such as /dev/stdout.
        if path.symlink_metadata().is_ok_and(|it| !it.is_file()) || path.file_name().is_none() {
            return Err(ErrorKind::Storage.because(format!(
                "{} is not a regular file; give the name of the backup file to write",
                path.display()
            )));
        }
        let suffix = getrandom::u32()
            .map_err(|error| write_error(path, &io::Error::other(error.to_string())))?;
        let temporary = path.with_added_extension(format!("{suffix:08x}.partial"));
        let mut options = File::options();
        options.read(true).write(true).create_new(true).mode(FILE_MODE);
        let file = options.open(&temporary).map_err(|error| write_error(path, &error))?;
        Ok(Self { file, temporary, path: path.to_owned(), may_overwrite: false })
    }

    /// Lets the backup replace one of another cluster or of a later revision, if `is_allowed`.
    #[must_use]
    pub fn overwriting(mut self, is_allowed: bool) -> Self {
        self.may_overwrite = is_allowed;
        self
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// The write fails.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.file.write_all(bytes).map_err(|error| write_error(&self.path, &error))
    }

    /// Writes all of `backup`, then does as [`PartialBackup::finish`].
    ///
    /// # Errors
    /// As for `append` and `finish`, or a value cannot be read.
    pub fn save(
        mut self,
        backup: &Backup,
        format: Format,
        progress: &Progress,
    ) -> Result<Verified, BackupError> {
        // The size in memory exceeds the encoded size, so the progress shown is a lower bound.
        let mut measured = 0;
        let chunks = format.encode(backup, |bytes| {
            measured += bytes as u64;
            progress.bytes("Measuring", measured, backup.snapshot.store.footprint().total_bytes());
        })?;
        let total = chunks.remaining_bytes();
        for chunk in chunks {
            let (bytes, remaining) = chunk?;
            self.append(&bytes)?;
            progress.bytes("Writing", total - remaining, total);
        }
        self.finish(progress)
    }

    /// Reads the file back to verify it, and durably gives it its final name.
    ///
    /// # Errors
    /// The file is not a whole backup, or the disk fails.
    pub fn finish(mut self, progress: &Progress) -> Result<Verified, BackupError> {
        let failed = |error| write_error(&self.path, &error);
        let checked =
            format::verify(&mut self.file, false, progress).map_err(|error| {
                match error {
            FormatError::Io(error) => failed(error),
            _ => ErrorKind::Storage.because(format!(
                "the new backup failed verification, so {} was not written; try again, and check \
                 the disk if that fails too",
                self.path.display()
            )),
        }
            })?;
        self.commit(checked.checksum)
    }

    /// Verifies and decodes the file as a restore would. [`PartialBackup::commit`] then keeps it.
    ///
    /// # Errors
    /// The file cannot be restored, or the disk fails.
    pub fn decode(&mut self, progress: &Progress) -> Result<(Backup, Checksum), BackupError> {
        format::decode(&mut self.file, false, Scratch::new(Some(parent(&self.path))), progress)
            .map_err(|error| read_error(&self.path, &error))
    }

    /// Durably gives the file its final name. Its `checksum` must have been verified.
    ///
    /// # Errors
    /// The disk fails, or a backup of another cluster or of a later revision has that name.
    pub fn commit(mut self, checksum: Checksum) -> Result<Verified, BackupError> {
        if !self.may_overwrite
            && let Some(what) = self.better_backup()
        {
            return Err(ErrorKind::Foreign.because(format!(
                "{} is a backup of {what}, and was not replaced; choose another name, or add \
                 --overwrite",
                self.path.display()
            )));
        }
        let failed = |error| write_error(&self.path, &error);
        self.file.sync_all().map_err(failed)?;
        let bytes = self.file.metadata().map_err(failed)?.len();
        fs::rename(&self.temporary, &self.path).map_err(failed)?;
        File::open(parent(&self.path)).and_then(|dir| dir.sync_all()).map_err(failed)?;
        Ok(Verified { bytes, checksum })
    }

    /// Describes the file at the final name, if it is intact and may have what this one lacks.
    fn better_backup(&mut self) -> Option<String> {
        let (scratch, quiet) = (|| Scratch::new(Some(parent(&self.path))), &Progress::new(false));
        let mut file = File::open(&self.path).ok()?;
        let old = format::origin(&mut file, scratch(), quiet)?;
        let new = format::origin(&mut self.file, scratch(), quiet)?;
        let what = if old.cluster != new.cluster && old.cluster == Incarnation::UNKNOWN {
            format!("revision {} in etcd's format, which names no cluster", old.revision)
        } else if old.cluster != new.cluster && new.cluster == Incarnation::UNKNOWN {
            format!("a cluster of raft-kv, at revision {}", old.revision)
        } else if new.descends_from(&old) {
            return None;
        } else if old.cluster != new.cluster {
            format!(
                "another cluster, or of writes that a restore has discarded, at revision {}",
                old.revision
            )
        } else if old.revision > new.revision {
            format!(
                "revision {}, which is later than the new one's, {}",
                old.revision, new.revision
            )
        } else {
            return None;
        };
        format::verify(&mut file, true, quiet).ok().map(|_| what)
    }
}

impl Drop for PartialBackup {
    fn drop(&mut self) {
        // Fails after the rename.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Whether `path` stands for standard input or output.
pub fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Writes `backup` to standard output.
///
/// # Errors
/// That is a terminal, or its reader does not take everything.
pub fn print(backup: &Backup, format: Format) -> Result<(), BackupError> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        let message = "standard output is a terminal; redirect it, or give a file";
        return Err(ErrorKind::Usage.because(message.to_owned()));
    }
    let failed = |error| {
        let message =
            format!("cannot write the backup to standard output ({error}); check the reader");
        ErrorKind::Storage.because(message)
    };
    for chunk in format.encode(backup, |_| {})? {
        out.write_all(&chunk?.0).map_err(failed)?;
    }
    out.flush().map_err(failed)
}

/// Verifies and decodes a backup file of either format. With `allows_no_checksum`, the database
/// from etcd's data directory is accepted too. Standard input or a shell's `<(…)` is copied to a
/// temporary file first, because it is read twice. The large values of a large state go to a
/// [`Scratch`] file.
///
/// # Errors
/// The file is unreadable, corrupt, of another version, or not a backup.
pub fn read(
    path: &Path,
    allows_no_checksum: bool,
    progress: &Progress,
) -> Result<(Backup, Verified), BackupError> {
    let decode = || {
        let copy = |source: &mut dyn io::Read| {
            let mut file = tempfile::tempfile()?;
            io::copy(source, &mut file).map(|_| file)
        };
        let is_piped = is_standard_stream(path) || path.starts_with("/dev/fd");
        let mut file = match is_piped {
            true if is_standard_stream(path) => copy(&mut io::stdin())?,
            true => copy(&mut File::open(path)?)?,
            // Opening a named pipe would block, so check the type first.
            false if fs::metadata(path)?.is_file() => File::open(path)?,
            false => {
                let kind = if path.is_dir() { "a directory" } else { "a pipe or a device" };
                return Err(FormatError::NotABackup(Some(kind.to_owned())));
            }
        };
        let scratch = Scratch::new((!is_piped).then(|| parent(path)));
        let (backup, checksum) = format::decode(&mut file, allows_no_checksum, scratch, progress)?;
        Ok((backup, Verified { bytes: file.metadata()?.len(), checksum }))
    };
    decode().map_err(|error| read_error(path, &error))
}

/// Does as [`read`] for a file that is in memory.
///
/// # Errors
/// As for [`read`]. No input causes a panic.
pub fn decode(bytes: &[u8], allows_no_checksum: bool) -> Result<Backup, BackupError> {
    format::decode(
        &mut io::Cursor::new(bytes),
        allows_no_checksum,
        Scratch::new(None),
        &Progress::new(false),
    )
    .map(|(backup, _)| backup)
    .map_err(|error| read_error(Path::new("input"), &error))
}

/// The directory that holds `path`.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn read_error(path: &Path, error: &FormatError) -> BackupError {
    let path = path.display();
    let kind = match error {
        FormatError::Unsupported => ErrorKind::Unsupported,
        FormatError::Io(_) => ErrorKind::Storage,
        _ => ErrorKind::Corrupt,
    };
    kind.because(match error {
        FormatError::NotABackup(Some(kind)) if kind.starts_with("compressed") => {
            format!("{path} is {kind}; decompress it first")
        }
        FormatError::NotABackup(kind) => format!(
            "{path} is {}not a raft-kv backup or a snapshot of etcd; give a file from raft-cli \
             backup, raft-kv export or etcdctl snapshot save",
            kind.as_ref().map_or_default(|kind| format!("{kind}, and "))
        ),
        FormatError::NoChecksum => format!(
            "{path} has no checksum, so it is a truncated snapshot or the database from etcd's \
             data directory, which can lack the last writes in etcd's WAL; use a file from etcdctl \
             snapshot save, or accept that with --skip-hash-check"
        ),
        FormatError::Corrupt(reason) => {
            format!("snapshot {path} is corrupt: {reason}; copy it again, or take a new one")
        }
        FormatError::Incompatible(reason) => format!("cannot convert snapshot {path}: {reason}"),
        FormatError::Length { actual, expected } => format!(
            "backup {path} is {}: it has {actual} bytes instead of {expected}; copy it again, or \
             use another backup",
            if actual < expected { "truncated or corrupt" } else { "corrupt" }
        ),
        FormatError::Checksum => format!(
            "backup {path} is corrupt: its SHA-256 checksum does not match; copy it again, or use \
             another backup"
        ),
        FormatError::Unsupported => format!(
            "backup {path} has a valid checksum, but a format or content that raft-kv {} does not \
             know; use the version that made it, or a newer one",
            env!("CARGO_PKG_VERSION")
        ),
        FormatError::Io(error) => {
            format!("cannot read {path} ({error}); check the path and its permissions")
        }
    })
}

fn write_error(path: &Path, error: &io::Error) -> BackupError {
    let advice =
        if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            "free some space there, or choose another disk"
        } else {
            "check that its directory exists and is writable"
        };
    ErrorKind::Storage.because(format!("cannot write {} ({error}); {advice}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use raft_kv_log::wal::Snapshot;
    use raft_kv_protocol::api::{Bump, Command, Condition, Write};
    use raft_kv_protocol::id::{ClusterId, EntryId};
    use raft_kv_protocol::time::ClusterTime;

    /// `state` after one more write in `cluster`.
    fn written(state: &Snapshot, cluster: u64) -> Snapshot {
        let Snapshot { mut meta, mut store } = state.clone();
        meta.last = EntryId::new(1, meta.last.index.0 + 1);
        meta.configuration.cluster_incarnation = Incarnation(cluster);
        let command = Command::new(None, Write::set("key".into(), "value".into(), Condition::Any));
        store.apply(meta.last.index, ClusterTime(0), &command).1.unwrap();
        Snapshot { meta, store }
    }

    fn restored(state: &Snapshot, cluster: u64) -> Snapshot {
        let parent = state.meta.configuration.cluster_incarnation;
        let store = state.store.clone().restored_with(Bump::default(), parent).unwrap();
        written(&Snapshot { meta: state.meta.clone(), store }, cluster)
    }

    fn replaces(new: &Snapshot, old: &Snapshot) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let save = |state: &Snapshot| {
            let backup = Backup::new(Source::Cluster, ClusterId(1), state.clone());
            let file = PartialBackup::create(&dir.path().join("nightly")).unwrap();
            file.save(&backup, Format::RaftKv, &Progress::new(false))
        };
        save(old).unwrap();
        save(new).inspect_err(|error| assert_eq!(error.kind, ErrorKind::Foreign)).is_ok()
    }

    #[test]
    fn restored_cluster_replaces_only_a_backup_whose_writes_it_has() {
        let monday = written(&Snapshot::default(), 1);
        let tuesday = written(&monday, 1);
        let second = restored(&tuesday, 2);
        let third = restored(&written(&second, 2), 3);
        assert!(replaces(&second, &monday) && replaces(&second, &tuesday));
        assert!(replaces(&third, &tuesday) && replaces(&third, &second));
        assert!(!replaces(&restored(&monday, 4), &tuesday) && !replaces(&tuesday, &second));
        assert!(!replaces(&third, &written(&Snapshot::default(), 9)));
    }
}
