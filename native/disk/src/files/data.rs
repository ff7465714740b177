//! A node's [value files](raft_kv_store::values) and [journal files](raft_kv_store::journal),
//! which are named `values-<number>.val` and `journal-<number>.jnl`.
//!
//! A file is deleted once nothing holds it. Every clone of the store holds its own files, and this
//! module holds those that the committed snapshot lists. A backup can therefore read
//! a file that a later checkpoint has replaced, and a file that a crash has left behind goes after
//! the next start. Only the writer thread deletes them. It also commits checkpoints, and stops if a
//! commit fails.
//!
//! A bounded number of files stay open between reads. They are closed after a second, so that a
//! node soon notices a file that someone has removed or replaced.

use crate::files::SYNC_BYTES;
use crate::files::datadir::DataDir;
use crate::files::durable::{create_private, is_full, sync_directory};
use crate::files::name::{Name, file_name, own_files};
use crate::files::reads::{Reads, is_missing, repeat_offline};
use crate::files::reserve::{Backed, Reserve};
use raft_kv_backup::Scratch;
use raft_kv_protocol::id::Revision;
use raft_kv_store::blocks::{Corrupt, NoSpace, ReadAt, ReadFault, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, SharedFile};
use raft_kv_store::journal::StoreFiles;
use raft_kv_store::values::CorruptFile;
use raft_kv_system::descriptors;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// The most files that stay open. The limit on connections leaves twice as many descriptors.
const OPEN_FILES_MAX: usize = 64;

/// How often all files are closed.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);

/// Blocks are collected into writes of this many bytes.
const WRITE_BYTES: usize = 256 << 10;

/// The value files and the journal files of a running node.
#[derive(Debug)]
pub struct DataFiles {
    /// A thread that outlives the node must not keep the directory locked, or write to it.
    dir: Weak<DataDir>,
    path: PathBuf,
    state: Mutex<State>,
    open: Arc<OpenFiles>,
}

#[derive(Debug)]
struct State {
    /// The files that have not been handed over for deletion.
    files: BTreeMap<u64, Arc<StoredFile>>,
    last_number: u64,
    /// The files that were there at the start, until it is known which of them are needed.
    found: Vec<Arc<StoredFile>>,
    /// The files of the snapshot that a restart would load. The replica's store cannot stand in for
    /// this, because it is dropped when the node stops.
    committed: StoreFiles,
    /// The highest revision if the node keeps no undo history.
    undo_released: Revision,
    closed_at: Instant,
}

impl State {
    fn hold(&mut self, listed: StoreFiles) {
        self.committed = listed;
        self.committed.give_up_undo(self.undo_released);
        if self.undo_released == Revision(u64::MAX) {
            self.committed.give_up_backfill(self.undo_released);
        }
    }
}

/// The descriptors that stay open, by the numbers of their files.
#[derive(Debug, Default)]
struct OpenFiles {
    descriptors: Mutex<BTreeMap<u64, Arc<File>>>,
    /// The files and offsets that were prefetched since all files were last closed. Each page of a
    /// list asks for the same ones, and the system would search its cache for them every time.
    prefetched: Mutex<BTreeSet<(u64, u64)>>,
    /// `None` if the node is stopped. A command that reads its files changes none of them, and
    /// reports an error itself.
    reads: Option<Arc<Reads>>,
}

impl OpenFiles {
    fn get(&self, number: u64, path: &Path) -> io::Result<Arc<File>> {
        if let Some(file) = lock(&self.descriptors).get(&number) {
            return Ok(file.clone());
        }
        let file = Arc::new(descriptors::retry(|| File::open(path))?);
        let mut open = lock(&self.descriptors);
        // The oldest files have the fewest values that are still read.
        if open.len() >= OPEN_FILES_MAX {
            open.pop_first();
        }
        open.insert(number, file.clone());
        Ok(file)
    }

    fn close(&self, number: u64) {
        lock(&self.descriptors).remove(&number);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file that is read by its path.
#[derive(Debug)]
struct StoredFile {
    number: u64,
    path: PathBuf,
    length: u64,
    open: Arc<OpenFiles>,
    /// Why the latest read that has failed did so.
    failure: Mutex<Option<io::Error>>,
}

impl StoredFile {
    fn new(number: u64, path: PathBuf, length: u64, open: &Arc<OpenFiles>) -> Arc<Self> {
        Arc::new(Self { number, path, length, open: open.clone(), failure: Mutex::default() })
    }

    /// After an error, the next attempt opens the file again. A descriptor of a network file system
    /// can go stale.
    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let file = self.open.get(self.number, &self.path)?;
        file.read_exact_at(buffer, offset).inspect_err(|_| self.open.close(self.number))
    }

    /// Runs `read` once, as a read in progress.
    fn attempt(&self, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        match &self.open.reads {
            Some(reads) => reads.attempt(&self.path, read),
            None => read(),
        }
    }
}

impl ReadAt for StoredFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        let read = || self.read_once(offset, buffer);
        let result = match &self.open.reads {
            Some(reads) => reads.repeat(&self.path, read),
            None => repeat_offline(&self.path, read),
        };
        result.map_err(|error| {
            *lock(&self.failure) = Some(error);
            Corrupt
        })
    }

    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadFault> {
        let result = self.attempt(|| {
            uncache(&*self.open.get(self.number, &self.path)?, offset, buffer.len());
            self.read_once(offset, buffer)
        });
        result.map_err(
            |error| if is_missing(&error) { ReadFault::Corrupt } else { ReadFault::Device },
        )
    }

    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.attempt(|| self.read_once(offset, buffer)).is_ok()
    }

    fn prefetch(&self, bytes: Range<u64>) {
        if lock(&self.open.prefetched).insert((self.number, bytes.start)) {
            // The read that follows reports any error.
            let _ = self.attempt(|| {
                self.open.get(self.number, &self.path).map(|file| start_caching(&file, bytes))
            });
        }
    }
}

/// Makes the next read of these bytes come from the device. Does nothing outside Linux.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the call"))]
pub(crate) fn uncache(file: &File, offset: u64, length: usize) {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{Advice, fadvise};
        let _ = fadvise(file, offset, std::num::NonZeroU64::new(length as u64), Advice::DontNeed);
    }
}

/// Has the system read these `bytes` into its cache, without waiting. Does nothing outside Linux.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the call"))]
fn start_caching(file: &File, Range { start, end }: Range<u64>) {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{Advice, fadvise};
        let _ = fadvise(file, start, std::num::NonZeroU64::new(end - start), Advice::WillNeed);
    }
}

/// An open descriptor would keep the space of a deleted file.
impl Drop for StoredFile {
    fn drop(&mut self) {
        self.open.close(self.number);
    }
}

/// A directory that can say why the core could not read one of its files.
pub(crate) trait Explain: Directory {
    /// The path of the file, and the error of its latest failed read. Without one, its bytes were
    /// wrong.
    fn explain(&self, id: FileId) -> (PathBuf, Option<io::Error>);
}

impl DataFiles {
    /// Lists the files of a directory that has just been recovered.
    pub(crate) fn new(dir: &Arc<DataDir>, reads: Arc<Reads>) -> io::Result<Self> {
        Self::list(dir, Some(reads))
    }

    /// The same for a directory that no node is running on.
    pub(crate) fn offline(dir: &Arc<DataDir>) -> io::Result<Self> {
        Self::list(dir, None)
    }

    fn list(dir: &Arc<DataDir>, reads: Option<Arc<Reads>>) -> io::Result<Self> {
        let open = Arc::new(OpenFiles { reads, ..OpenFiles::default() });
        let mut files = BTreeMap::new();
        for (name, path) in own_files(dir.path())? {
            if let Name::File(FileId { number, .. }) = name {
                let length = fs::metadata(&path)?.len();
                files.insert(number, StoredFile::new(number, path, length, &open));
            }
        }
        let state = State {
            last_number: files.last_key_value().map_or(0, |(number, _)| *number),
            found: files.values().cloned().collect(),
            files,
            committed: StoreFiles::default(),
            undo_released: Revision(0),
            closed_at: Instant::now(),
        };
        let path = dir.path().to_owned();
        Ok(Self { dir: Arc::downgrade(dir), path, state: state.into(), open })
    }

    /// Lets the files from before the start go, except those that the intact snapshot lists.
    pub fn on_loaded(&self, listed: StoreFiles) {
        let state = &mut *lock(&self.state);
        // A load that was cancelled may end after a later checkpoint.
        if !std::mem::take(&mut state.found).is_empty() {
            state.hold(listed);
        }
    }

    /// Holds the files of a snapshot that has been committed, and releases those of the one before.
    pub(crate) fn on_committed(&self, listed: StoreFiles) {
        let state = &mut *lock(&self.state);
        state.found.clear();
        state.hold(listed);
    }

    /// Releases the files that have only undo history up to revision `until`, now and later.
    pub fn release_undo(&self, until: Revision) {
        let state = &mut *lock(&self.state);
        state.undo_released = state.undo_released.max(until);
        state.committed.give_up_undo(until);
        state.committed.give_up_backfill(until);
    }

    /// The highest revision that [`DataFiles::release_undo`] has been given.
    pub(crate) fn undo_released(&self) -> Revision {
        lock(&self.state).undo_released
    }

    /// Takes the files that nothing holds. The caller deletes them, and calls this again soon.
    pub(crate) fn take_unused(&self) -> Vec<PathBuf> {
        let state = &mut *lock(&self.state);
        if state.closed_at.elapsed() >= CLOSE_INTERVAL {
            state.closed_at = Instant::now();
            lock(&self.open.descriptors).clear();
            lock(&self.open.prefetched).clear();
        }
        let unused = state.files.extract_if(.., |_, file| Arc::strong_count(file) == 1);
        unused.map(|(_, file)| file.path.clone()).collect()
    }

    /// The numbers of the files of the latest checkpoint.
    pub(crate) fn committed(&self) -> BTreeSet<u64> {
        lock(&self.state).committed.numbers().collect()
    }

    /// The directory for one checkpoint or load. `on_written` gets the length of each block, and
    /// returns whether a write is waiting for it.
    pub(crate) fn directory<F: FnMut(usize) -> bool>(&self, on_written: F) -> Running<'_, F> {
        Running { files: self, reserve: None, on_written, failure: None }
    }

    /// Creates an empty file with a new number.
    fn create(&self, kind: FileKind) -> io::Result<(u64, PathBuf, File)> {
        let dir = self.dir.upgrade().ok_or(ErrorKind::Interrupted)?;
        dir.check_in_place()?;
        let number = {
            let last = &mut lock(&self.state).last_number;
            *last = last.checked_add(1).ok_or(ErrorKind::InvalidData)?;
            *last
        };
        let path = self.path.join(file_name(FileId { number, kind }));
        create_private(&path).map(|file| (number, path, file))
    }
}

/// The corruption that has caused `error`, if that is its cause.
pub fn corruption_in(error: &io::Error) -> Option<CorruptFile> {
    error.get_ref()?.downcast_ref().copied()
}

/// Reads and creates a running node's files, and remembers why that has failed.
pub(crate) struct Running<'a, F> {
    files: &'a DataFiles,
    reserve: Option<&'a Reserve>,
    on_written: F,
    failure: Option<io::Error>,
}

impl<'a, F: FnMut(usize) -> bool> Running<'a, F> {
    /// Lets the new files have the space of `reserve`, if the disk is full.
    pub(crate) fn backed_by(self, reserve: &'a Reserve) -> Self {
        Self { reserve: Some(reserve), ..self }
    }

    /// The cause of the latest [`NoSpace`], which may be any error.
    pub(crate) fn take_failure(&mut self) -> io::Error {
        self.failure.take().unwrap_or_else(|| ErrorKind::StorageFull.into())
    }

    /// Writes a new file durably, and returns its length in bytes.
    fn fill(
        &mut self,
        file: &File,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> io::Result<u64> {
        let mut file =
            BufWriter::with_capacity(WRITE_BYTES, Backed { file, reserve: self.reserve });
        let mut length = 0;
        let mut unsynced = 0;
        let mut result = Ok(());
        let written = write(&mut |block| {
            length += block.len() as u64;
            unsynced += block.len();
            result = file.write_all(block);
            // An early fsync delays no later one of the log, but is of no use while writes wait.
            if !(self.on_written)(block.len()) && unsynced >= SYNC_BYTES && result.is_ok() {
                unsynced = 0;
                result = file.flush().and_then(|()| file.get_ref().file.sync_data());
            }
            if result.is_ok() { Ok(()) } else { Err(NoSpace) }
        });
        result.and(written.map_err(|NoSpace| ErrorKind::StorageFull.into()))?;
        file.flush()?;
        file.get_ref().file.sync_all()?;
        descriptors::retry(|| sync_directory(&self.files.path))?;
        Ok(length)
    }
}

impl<F: FnMut(usize) -> bool> Explain for Running<'_, F> {
    fn explain(&self, id: FileId) -> (PathBuf, Option<io::Error>) {
        let file = lock(&self.files.state).files.get(&id.number).cloned();
        (self.files.path.join(file_name(id)), file.and_then(|file| lock(&file.failure).take()))
    }
}

impl<F: FnMut(usize) -> bool> Directory for Running<'_, F> {
    fn open(&self, id: FileId) -> SharedFile {
        let state = &mut *lock(&self.files.state);
        // A new file must not take the number of one that is missing.
        state.last_number = state.last_number.max(id.number);
        let path = self.files.path.join(file_name(id));
        let missing = || StoredFile::new(id.number, path, 0, &self.files.open);
        state.files.get(&id.number).cloned().unwrap_or_else(missing)
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let create = || self.files.create(kind);
        let created = self.reserve.map_or_else(create, |reserve| reserve.lend_to(create));
        let created = created.and_then(|(number, path, file)| {
            // The partial file's space is freed at once, since the disk may be full.
            let length = self.fill(&file, write).inspect_err(|_| _ = fs::remove_file(&path))?;
            Ok(StoredFile::new(number, path, length, &self.files.open))
        });
        match created {
            Ok(file) => {
                lock(&self.files.state).files.insert(file.number, file.clone());
                Ok((file.number, file))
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

/// The files of a stopped node. New ones go to `scratch`, so the directory is not changed.
pub(crate) struct Stopped<'a> {
    path: &'a Path,
    scratch: Scratch,
    open: Arc<OpenFiles>,
    opened: RefCell<BTreeMap<u64, Arc<StoredFile>>>,
}

impl<'a> Stopped<'a> {
    pub(crate) fn new(path: &'a Path) -> Self {
        Self { path, scratch: Scratch::new(None), open: Arc::default(), opened: RefCell::default() }
    }
}

impl Explain for Stopped<'_> {
    fn explain(&self, id: FileId) -> (PathBuf, Option<io::Error>) {
        let failure =
            self.opened.borrow().get(&id.number).and_then(|file| lock(&file.failure).take());
        (self.path.join(file_name(id)), failure)
    }
}

impl Directory for Stopped<'_> {
    fn open(&self, id: FileId) -> SharedFile {
        let path = self.path.join(file_name(id));
        let metadata = repeat_offline(&path, || fs::metadata(&path));
        let length = metadata.map_or(0, |metadata| metadata.len());
        let new = || StoredFile::new(id.number, path, length, &self.open);
        self.opened.borrow_mut().entry(id.number).or_insert_with(new).clone()
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        self.scratch.create(kind, write)
    }
}
