//! The *reserve*: a file without content, which holds disk space for checkpoints, and for the log
//! on a copy-on-write file system.
//!
//! The replica [decides](raft_kv_replica::storage::StorageTask::KeepReserve) how large it is.
//! It stays across a restart, so that a node which starts on a full disk has it too.
//!
//! The program that has filled the disk may still be trying to write. So a checkpoint takes only
//! what its next write needs, and the space of a deleted file returns to the reserve at once.

use crate::files::datadir::shorten_reserve;
use crate::files::durable::{create_private, is_full};
use crate::files::name::RESERVE;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::retry_on_intr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The reserve grows by at most this many bytes at a time, so that no spare segment waits long.
const GROWTH_BYTES: u64 = 16 << 20;

/// A write that finds the disk full takes this many bytes of it at a time.
const TAKEN_BYTES: u64 = 256 << 10;

/// The reserve of a running node.
#[derive(Debug)]
pub(crate) struct Reserve {
    dir: PathBuf,
    /// The size that it should have, once the replica has said so.
    wanted_bytes: Mutex<Option<u64>>,
    /// Held while the file changes. That can take long, so the writer thread locks this only on a
    /// full disk.
    changing: Mutex<()>,
    /// Whether it may have another size than it should.
    needs_resize: AtomicBool,
}

impl Reserve {
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            wanted_bytes: Mutex::default(),
            changing: Mutex::default(),
            needs_resize: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_size(&self, bytes: u64) {
        *lock(&self.wanted_bytes) = Some(bytes);
        self.needs_resize.store(true, Ordering::SeqCst);
    }

    pub(crate) fn needs_resize(&self) -> bool {
        self.needs_resize.load(Ordering::SeqCst)
    }

    /// The present length of the file in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        fs::metadata(self.dir.join(RESERVE)).map_or(0, |file| file.len())
    }

    /// Takes one step towards the size that the reserve should have. Returns `false` if there is no
    /// space for that. Blocks.
    ///
    /// A node can run without a reserve, so any other error ends the attempts. If the disk is
    /// broken, the next write of the log finds that out.
    pub(crate) fn resize(&self) -> bool {
        let _changing = lock(&self.changing);
        if !self.needs_resize.swap(false, Ordering::SeqCst) {
            return true;
        }
        let Some(wanted_bytes) = *lock(&self.wanted_bytes) else { return true };
        let before = self.bytes();
        let (is_done, has_space) = match resize(&self.dir, wanted_bytes) {
            Ok(bytes) => (bytes == wanted_bytes, bytes == wanted_bytes || bytes > before),
            Err(error) => (!is_full(&error), !is_full(&error)),
        };
        self.needs_resize.fetch_or(!is_done, Ordering::SeqCst);
        has_space
    }

    /// Takes back as much of what checkpoints have taken as is free now. Blocks.
    pub(crate) fn refill(&self) {
        while self.needs_resize() && self.resize() {}
    }

    /// Runs `write`, and repeats it with more space from the reserve for as long as the disk is
    /// full.
    pub(crate) fn lend_to<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = write();
        if result.as_ref().is_err_and(is_full) {
            let _changing = lock(&self.changing);
            self.needs_resize.store(true, Ordering::SeqCst);
            while result.as_ref().is_err_and(is_full) && shorten_reserve(&self.dir, TAKEN_BYTES) {
                result = write();
            }
        }
        result
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file whose writes get the space of a reserve, if it has one and the disk is full.
pub(crate) struct Backed<'a> {
    pub(crate) file: &'a File,
    pub(crate) reserve: Option<&'a Reserve>,
}

impl Write for Backed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut write = || self.file.write(bytes);
        match self.reserve {
            Some(reserve) => reserve.lend_to(write),
            None => write(),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Brings the reserve in `dir` nearer to `wanted_bytes`, and returns its length.
fn resize(dir: &Path, wanted_bytes: u64) -> io::Result<u64> {
    let path = dir.join(RESERVE);
    let file = match File::options().write(true).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => create_private(&path)?,
        opened => opened?,
    };
    let length = file.metadata()?.len();
    if length > wanted_bytes {
        file.set_len(wanted_bytes)?;
    }
    let disk = statvfs(dir)?;
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    let end = wanted_bytes.min(length + free_bytes.min(GROWTH_BYTES));
    // This starts at 0, because a copy of the directory may have a hole in place of the space.
    if end > 0 {
        retry_on_intr(|| fallocate(&file, FallocateFlags::empty(), 0, end))?;
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_takes_only_what_it_needs_and_the_reserve_is_then_refilled() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path());
        let size = GROWTH_BYTES + 1;
        reserve.set_size(size);
        reserve.refill();
        assert_eq!((reserve.bytes(), reserve.needs_resize()), (size, false));

        let full = || Err(io::Error::from(ErrorKind::StorageFull));
        let mut results = vec![Ok(()), full(), full()];
        reserve.lend_to(|| results.pop().unwrap()).unwrap();
        assert_eq!(reserve.bytes(), size - 2 * TAKEN_BYTES);
        assert!(reserve.lend_to(full).is_err());
        assert_eq!(reserve.bytes(), 0);
        reserve.refill();
        assert_eq!(reserve.bytes(), size);
    }
}
