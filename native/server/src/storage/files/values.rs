//! A node's [value files](raft_kv_core::values), which are named `values-<number>.val`.
//!
//! A file is deleted once nothing holds it. Every clone of the store holds its own files, and this
//! module holds those that the committed snapshot lists. A backup can therefore read a file that a
//! later checkpoint has replaced, and a file that a crash has left behind goes after the next
//! start. Only the writer thread deletes them. It also commits checkpoints, and stops if a commit
//! fails.
//!
//! A file is opened for each read, so any number of them takes no descriptors.

use crate::descriptors;
use crate::storage::files::SYNC_BYTES;
use crate::storage::files::datadir::{
    DataDir, create_private, is_full, sync_directory, value_file,
};
use crate::storage::files::name::{Name, own_files};
use raft_kv_core::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use raft_kv_core::values::{CorruptFile, FileSet, SharedFile, ValueDirectory};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The value files of a running node.
#[derive(Debug)]
pub(crate) struct ValueFiles {
    /// A thread that outlives the node must not keep the directory locked, or write to it.
    dir: Weak<DataDir>,
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The files that have not been handed over for deletion.
    files: BTreeMap<u64, Arc<ValueFile>>,
    last_number: u64,
    /// The files that were there at the start, until it is known which of them are needed.
    found: BTreeMap<u64, Arc<ValueFile>>,
    /// The files of the latest checkpoint that this process has committed.
    committed: FileSet,
}

/// A file that is read by its path.
#[derive(Debug)]
pub(in crate::storage) struct ValueFile {
    path: PathBuf,
    length: u64,
}

impl ValueFile {
    pub(in crate::storage) fn at(path: PathBuf) -> Self {
        Self { length: fs::metadata(&path).map_or(0, |metadata| metadata.len()), path }
    }
}

impl ReadAt for ValueFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Corrupt> {
        let file = descriptors::retry(|| File::open(&self.path));
        let mut buffer = vec![0; bytes];
        file.and_then(|file| file.read_exact_at(&mut buffer, offset)).map_err(|_| Corrupt)?;
        Ok(buffer)
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self, range: std::ops::Range<u64>) {
        use rustix::fs::{Advice, fadvise};
        let length = std::num::NonZeroU64::new(range.end - range.start);
        if let Ok(file) = File::open(&self.path) {
            let _ = fadvise(file, range.start, length, Advice::DontNeed);
        }
    }
}

impl ValueFiles {
    /// Lists the files of a directory that has just been recovered.
    pub(in crate::storage) fn new(dir: &Arc<DataDir>) -> io::Result<Self> {
        let mut state = State::default();
        for (name, path) in own_files(dir.path())? {
            if let Name::Values(number) = name {
                state.files.insert(number, Arc::new(ValueFile::at(path)));
                state.last_number = state.last_number.max(number);
            }
        }
        state.found = state.files.clone();
        Ok(Self { dir: Arc::downgrade(dir), path: dir.path().to_owned(), state: state.into() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the files from before the start go, except those that the intact snapshot lists.
    pub(crate) fn on_loaded(&self, listed: &FileSet) {
        let found = &mut self.state().found;
        *found = listed.iter().filter_map(|(number, _)| found.remove_entry(&number)).collect();
    }

    /// Holds the files of a snapshot that has been committed, and releases those of the one before.
    pub(in crate::storage) fn on_committed(&self, listed: FileSet) {
        let mut state = self.state();
        state.found.clear();
        state.committed = listed;
    }

    /// Takes the files that nothing holds. The caller deletes them.
    pub(in crate::storage) fn take_unused(&self) -> Vec<PathBuf> {
        let files = &mut self.state().files;
        let unused = files.extract_if(.., |_, file| Arc::strong_count(file) == 1);
        unused.map(|(_, file)| file.path.clone()).collect()
    }

    /// The files of the latest checkpoint that this process has committed.
    pub(in crate::storage) fn committed(&self) -> FileSet {
        self.state().committed.clone()
    }

    /// The directory for one flush or load. `on_written` gets the length of each block, and returns
    /// whether the log is waiting for it.
    pub(crate) fn directory<F: FnMut(usize) -> bool>(&self, on_written: F) -> Directory<'_, F> {
        Directory { files: self, on_written, failure: None }
    }

    /// Creates an empty file with a new number.
    fn create(&self) -> io::Result<(u64, PathBuf, File)> {
        let dir = self.dir.upgrade().ok_or(ErrorKind::Interrupted)?;
        dir.check_in_place()?;
        let number = {
            let last = &mut self.state().last_number;
            *last = last.checked_add(1).ok_or(ErrorKind::InvalidData)?;
            *last
        };
        let path = value_file(&self.path, number);
        create_private(&path).map(|file| (number, path, file))
    }
}

/// The corruption that has caused `error`, if that is its cause.
pub(crate) fn corruption_in(error: &io::Error) -> Option<CorruptFile> {
    error.get_ref()?.downcast_ref().copied()
}

/// Reads and creates value files, and remembers why that has failed.
pub(crate) struct Directory<'a, F> {
    files: &'a ValueFiles,
    on_written: F,
    failure: Option<io::Error>,
}

impl<F: FnMut(usize) -> bool> Directory<'_, F> {
    /// The cause of the latest [`NoSpace`], which may be any error.
    pub(crate) fn take_failure(&mut self) -> io::Error {
        self.failure.take().unwrap_or_else(|| ErrorKind::StorageFull.into())
    }

    /// Writes a new file durably, and returns its length in bytes.
    fn fill(
        &mut self,
        mut file: File,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> io::Result<u64> {
        let mut length = 0;
        let mut unsynced = 0;
        let mut result = Ok(());
        let written = write(&mut |block| {
            length += block.len() as u64;
            unsynced += block.len();
            result = file.write_all(block);
            // An early fsync delays no later one of the log, but is of no use while the log waits.
            if !(self.on_written)(block.len()) && unsynced >= SYNC_BYTES && result.is_ok() {
                (unsynced, result) = (0, file.sync_data());
            }
            if result.is_ok() { Ok(()) } else { Err(NoSpace) }
        });
        result.and(written.map_err(|NoSpace| ErrorKind::StorageFull.into()))?;
        file.sync_all()?;
        descriptors::retry(|| sync_directory(&self.files.path))?;
        Ok(length)
    }
}

impl<F: FnMut(usize) -> bool> ValueDirectory for Directory<'_, F> {
    fn open(&self, number: u64) -> SharedFile {
        let state = &mut *self.files.state();
        // A new file must not take the number of one that is missing.
        state.last_number = state.last_number.max(number);
        let missing = || ValueFile { path: value_file(&self.files.path, number), length: 0 };
        state.files.get(&number).cloned().unwrap_or_else(|| Arc::new(missing()))
    }

    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let created = self.files.create().and_then(|(number, path, file)| {
            // The partial file's space is freed at once, since the disk may be full.
            let length = self.fill(file, write).inspect_err(|_| _ = fs::remove_file(&path))?;
            Ok((number, Arc::new(ValueFile { path, length })))
        });
        match created {
            Ok((number, file)) => {
                self.files.state().files.insert(number, file.clone());
                Ok((number, file))
            }
            Err(error) => {
                // A later full disk must not hide an error that stops the node.
                self.failure =
                    self.failure.take().filter(|earlier| !is_full(earlier)).or(Some(error));
                Err(NoSpace)
            }
        }
    }
}

/// The value files of a stopped node. New ones go to `scratch`, so the directory is not changed.
pub(in crate::storage) struct Stopped<'a> {
    pub(in crate::storage) path: &'a Path,
    pub(in crate::storage) scratch: raft_kv_backup::Scratch,
}

impl ValueDirectory for Stopped<'_> {
    fn open(&self, number: u64) -> SharedFile {
        Arc::new(ValueFile::at(value_file(self.path, number)))
    }

    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        self.scratch.create(write)
    }
}
