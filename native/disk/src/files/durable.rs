//! The file operations that all parts of the data directory share, and their errors.

use crate::error::NodeError;
use raft_kv_protocol::time::UnixTime;
use raft_kv_system::descriptors;
use rustix::fs::OFlags;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Files and directories are for their owner alone, because they hold all keys and values.
pub(crate) const FILE_MODE: u32 = 0o600;

pub(crate) const DIRECTORY_MODE: u32 = 0o700;

/// Whether a file, a directory or a link has the name `path`. Unlike [`Path::exists`], this does
/// not take an error for absence, so a caller may replace or delete data if it returns `false`.
pub(crate) fn is_present(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(false),
            _ => Err(error),
        },
    }
}

/// Makes earlier creations, renames and deletions in the directory `path` durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Durably creates a directory that only its owner can access, unless it exists.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        DirBuilder::new().mode(DIRECTORY_MODE).create(path)?;
    }
    sync_directory(raft_kv_backup::file::parent(path))
}

/// Durably creates the empty file `name` in `dir`.
pub(crate) fn create_marker(dir: &Path, name: &str) -> io::Result<()> {
    create_private(&dir.join(name))?.sync_all()?;
    sync_directory(dir)
}

/// Creates or truncates a file that only its owner can access. Does not follow a symbolic link.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(true).mode(FILE_MODE);
    options.custom_flags(OFlags::NOFOLLOW.bits() as i32);
    descriptors::retry(|| options.open(path))
}

/// Whether `error` means that the disk is full or a quota is exceeded.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Writes zeros to the byte range `from..to`. Later writes to that range neither allocate blocks
/// nor change the file's length, so their fsync needs no metadata update.
pub(crate) fn fill_with_zeros(file: &mut File, from: u64, to: u64) -> io::Result<()> {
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
pub(crate) fn io_error(verb: &str, path: &Path, error: &io::Error) -> NodeError {
    let advice = if is_full(error) {
        "free some space there, then start the node again"
    } else {
        "make it readable and writable or choose another --data-dir"
    };
    NodeError::other(format!("cannot {verb} data directory {} ({error}); {advice}", path.display()))
}

/// When a file was last modified. For a directory, that is when a file last got or lost a name.
pub(crate) fn modified_at(metadata: &fs::Metadata) -> UnixTime {
    let seconds = u64::try_from(metadata.mtime()).unwrap_or(0);
    let micros = metadata.mtime_nsec().cast_unsigned() / 1_000;
    UnixTime(seconds.saturating_mul(1_000_000).saturating_add(micros))
}
