//! The data directory: its file names, its lock, and durable file operations.
//!
//! | name | content |
//! |---|---|
//! | `identity` | the directory's owner, see [`Identity`] |
//! | `segment-<number>.wal` | a log segment |
//! | `snapshot-<term>-<index>.snap` | a snapshot |
//! | `spare-<number>.wal` | a preallocated segment |
//! | `damaged-*` | quarantined files of earlier incarnations, kept until this one is a voter |
//! | `*.tmp` | a file that is being created or deleted; removed after a crash |
//!
//! The lock is on the directory itself, so that a rejected start leaves no lock file behind.

use crate::error::StartupError;
use crate::storage::identity::Identity;
use raft_core::id::EntryId;
use std::fs::{self, File, TryLockError};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// The name of the identity file.
pub(super) const IDENTITY: &str = "identity";

/// The name prefix of quarantined files.
pub(super) const QUARANTINE_PREFIX: &str = "damaged-";

/// An open, exclusively locked data directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Holds the lock, and is used to fsync the directory.
    handle: File,
}

impl DataDir {
    /// The path of a segment.
    pub fn segment(&self, number: u64) -> PathBuf {
        self.path.join(format!("segment-{number:016x}.wal"))
    }

    /// The path of a snapshot.
    pub fn snapshot(&self, last: EntryId) -> PathBuf {
        self.path.join(format!("snapshot-{:016x}-{:016x}.snap", last.term.0, last.index.0))
    }

    /// The path of a preallocated segment.
    pub fn spare(&self, number: u64) -> PathBuf {
        self.path.join(format!("spare-{number:016x}.wal"))
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fsyncs the directory, which makes earlier creations, renames and deletions durable.
    pub fn sync(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    /// Creates or replaces `path` atomically and durably, with the content that `write` produces.
    pub fn store(
        &self,
        path: &Path,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let temporary = path.with_added_extension("tmp");
        let stored = File::create(&temporary).and_then(|mut file| {
            write(&mut file)?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        });
        if stored.is_err() {
            // Free the partial file's space, since the disk may be full.
            let _ = fs::remove_file(&temporary);
        }
        stored?;
        self.sync()
    }

    /// Records in the identity file that the first segment exists, so that recovery can tell a lost
    /// log from an empty one.
    pub fn record_log_created(&self) -> io::Result<()> {
        let text = fs::read_to_string(self.path.join(IDENTITY))?;
        let identity = Identity::decode(&text).map_err(|_| io::ErrorKind::InvalidData)?;
        self.write_identity(&Identity { segment: 1, ..identity }, &mut Vec::new())
    }

    /// Lists the quarantined files.
    pub fn quarantined_files(&self) -> io::Result<Vec<PathBuf>> {
        let names = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.path()));
        let is_quarantined = |path: &PathBuf| {
            path.file_name().is_some_and(|name| {
                name.as_encoded_bytes().starts_with(QUARANTINE_PREFIX.as_bytes())
            })
        };
        names.filter(|path| path.as_ref().map_or(true, is_quarantined)).collect()
    }

    /// Writes the identity file. On a full disk, deletes one of `spares` to make space.
    pub(super) fn write_identity(
        &self,
        identity: &Identity,
        spares: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        let (file, text) = (self.path.join(IDENTITY), identity.encode());
        retry_if_full(spares, || self.store(&file, |file| file.write_all(text.as_bytes())))
    }

    /// Durably creates a missing directory and its ancestors, and locks it.
    pub(super) fn create(path: &Path) -> Result<Self, StartupError> {
        let missing: Vec<&Path> = path
            .ancestors()
            .take_while(|path| !path.as_os_str().is_empty() && !path.exists())
            .collect();
        let failed = |error: io::Error| io_error("create", path, &error);
        fs::create_dir_all(path).map_err(failed)?;
        for created in missing {
            let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
            let parent = File::open(parent.unwrap_or(Path::new("."))).map_err(failed)?;
            parent.sync_all().map_err(failed)?;
        }
        let dir = Self::lock(path)?;
        match fs::read_dir(path).map_err(failed)?.next() {
            None => Ok(dir),
            Some(_) => Err(StartupError::other(format!(
                "data directory {} was just created by another process; start the node again",
                path.display()
            ))),
        }
    }

    /// Opens and locks an existing directory.
    pub(super) fn lock(path: &Path) -> Result<Self, StartupError> {
        let handle = File::open(path).map_err(|error| io_error("open", path, &error))?;
        if !path.is_dir() {
            return Err(StartupError::other(format!(
                "{} is not a directory; choose another --data-dir",
                path.display()
            )));
        }
        match handle.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), handle }),
            Err(TryLockError::WouldBlock) => Err(StartupError::other(format!(
                "data directory {} is in use by another process; stop it or choose another \
                 --data-dir",
                path.display()
            ))),
            Err(TryLockError::Error(error)) => Err(io_error("lock", path, &error)),
        }
    }
}

/// Whether `error` means that the disk is full or a quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Runs `write`. If the disk is full, deletes one of `spares` and retries once. Copy-on-write file
/// systems need free space even to overwrite.
pub(super) fn retry_if_full(
    spares: &mut Vec<PathBuf>,
    write: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    match (write(), spares.last()) {
        (Err(error), Some(spare)) if is_full(&error) => {
            fs::remove_file(spare)?;
            spares.pop();
            write()
        }
        (written, _) => written,
    }
}

/// Writes zeros to the byte range `from..to`. Later writes to that range neither allocate blocks
/// nor change the file's length, so their fsync needs no metadata update.
pub fn fill_with_zeros(file: &mut File, from: u64, to: u64) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    file.seek(SeekFrom::Start(from))?;
    let mut remaining = to.saturating_sub(from);
    while remaining > 0 {
        let chunk = remaining.min(ZEROS.len() as u64);
        file.write_all(&ZEROS[..chunk as usize])?;
        remaining -= chunk;
    }
    Ok(())
}

/// The error for an I/O failure at startup. `verb` completes "cannot ... data directory".
pub(super) fn io_error(verb: &str, path: &Path, error: &io::Error) -> StartupError {
    let advice = if is_full(error) {
        "free some space there, then start the node again"
    } else {
        "make it readable and writable or choose another --data-dir"
    };
    StartupError::other(format!(
        "cannot {verb} data directory {} ({error}); {advice}",
        path.display()
    ))
}
