//! The directory of [undo files](raft_kv_core::store::undo), and the thread that changes it.
//!
//! | name | content |
//! |---|---|
//! | `undo/<revision>.undo` | the compacted changes that end with this revision |
//! | `undo/since-<incarnation>-<start>-<index>` | nothing; the index is [`UndoSettings::since`] |
//!
//! The files count only if that *marker* names the directory's incarnation and an earlier start of
//! it. Otherwise an older copy was put over the directory, and they may have changes that its log
//! will never have. A node without an undo history has no such directory.

use crate::fatal::Fatal;
use crate::identity::Identity;
use crate::storage::files::SYNC_BYTES;
use crate::storage::files::datadir::{DIRECTORY_MODE, DataDir, create_private, is_full};
use crate::storage::files::name::hex;
use crate::storage::files::values::corruption_in;
use crate::storage::log::writer::disk_error;
use crate::storage::reports::Reports;
use crate::throttle::Throttle;
use crate::{background, descriptors};
use raft_kv_core::blocks::{Corrupt, NoSpace, ReadAt};
use raft_kv_core::id::{Index, Revision};
use raft_kv_core::replica::storage::{StorageInput, UndoInput};
use raft_kv_core::store::undo::{
    Removal, UndoDirectory, UndoFailure, UndoFile, UndoHistory, UndoSettings, UndoTask, UndoWrite,
};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;
use tracing::{info, warn};

/// The folder of `member` that has the files.
pub(in crate::storage) const FOLDER: &str = "undo";

/// The undo files of a node, for reading.
#[derive(Debug)]
pub(crate) struct UndoFiles {
    path: PathBuf,
    /// Their total length, including the one that is being written.
    bytes: AtomicU64,
}

/// Sends work to the undo thread. That ends once all clones are dropped.
#[derive(Clone, Debug)]
pub(crate) struct UndoQueue(Sender<Message>);

/// The other end of an [`UndoQueue`].
pub(crate) struct UndoTasks(Receiver<Message>);

enum Message {
    Task(UndoTask),
    /// Is dropped once the earlier tasks are done and reported.
    Wait(#[allow(dead_code, reason = "dropping it is the signal")] Sender<()>),
}

impl UndoQueue {
    /// Creates a queue. The replica bounds its length.
    pub(crate) fn new() -> (Self, UndoTasks) {
        let (sender, receiver) = channel();
        (Self(sender), UndoTasks(receiver))
    }

    /// Queues a task. Never blocks.
    pub(crate) fn push(&self, task: UndoTask) {
        // The thread ends early only if the node is stopping.
        let _ = self.0.send(Message::Task(task));
    }

    /// Blocks until all tasks so far are done and reported, or until one has failed. In that case,
    /// the node's [`Fatal`] is set before this returns.
    pub(crate) fn wait(&self) {
        let (sender, receiver) = channel();
        drop(self.0.send(Message::Wait(sender)));
        let _ = receiver.recv();
    }
}

impl UndoFiles {
    pub(crate) fn new(dir: &DataDir) -> Self {
        Self { path: dir.path().join(FOLDER), bytes: AtomicU64::new(0) }
    }

    /// The total length of the files in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn file(&self, last: Revision) -> PathBuf {
        self.path.join(format!("{:016x}.undo", last.0))
    }

    /// Lists the names in the directory that a node may have created, in ascending order.
    fn names(&self) -> io::Result<Vec<String>> {
        let entries = match descriptors::retry(|| fs::read_dir(&self.path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let name = entry?.file_name().into_string().unwrap_or_default();
            if name.starts_with("since-") || revision_in(name.trim_end_matches(".tmp")).is_some() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync(&self) -> io::Result<()> {
        descriptors::retry(|| File::open(&self.path))?.sync_all()
    }
}

/// The total length of the undo files among the node's files in `dir`, before they are opened.
pub(crate) fn bytes_in(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir.join(FOLDER)).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}

fn revision_in(name: &str) -> Option<Revision> {
    hex(name.strip_suffix(".undo")?).map(Revision)
}

impl UndoDirectory for UndoFiles {
    fn open(&self, last: Revision) -> Option<Box<dyn ReadAt>> {
        let file = descriptors::retry(|| File::open(self.file(last))).ok()?;
        Some(Box::new(OpenFile { length: file.metadata().ok()?.len(), file }))
    }
}

struct OpenFile {
    file: File,
    length: u64,
}

impl ReadAt for OpenFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Corrupt> {
        let mut buffer = vec![0; bytes];
        self.file.read_exact_at(&mut buffer, offset).map(|()| buffer).map_err(|_| Corrupt)
    }
}

/// Writes and removes the undo files.
pub(crate) struct UndoWriter {
    dir: Arc<DataDir>,
    files: Arc<UndoFiles>,
    /// The name of the file that says since when the history is kept.
    marker: String,
    warnings: Throttle,
}

impl UndoWriter {
    /// Opens the undo history of a node whose log ends with entry `log_end`, and removes the files
    /// that are not part of it. With a `retention` of zero, removes them all, and returns `None`.
    ///
    /// # Errors
    /// The directory cannot be read or changed.
    pub(crate) fn open(
        dir: Arc<DataDir>,
        files: Arc<UndoFiles>,
        identity: &Identity,
        log_end: Index,
        retention: Duration,
    ) -> io::Result<Option<(Self, UndoHistory)>> {
        let prefix = format!("since-{:016x}-", identity.incarnation.0);
        let mut names = files.names()?;
        let starts = u64::from(identity.starts);
        let latest = names.iter().rfind(|name| name.starts_with(&prefix)).cloned();
        let since = latest.as_ref().filter(|_| !retention.is_zero()).and_then(|name| {
            let (start, index) = name[prefix.len()..].split_once('-')?;
            hex(index).filter(|_| hex(start).is_some_and(|start| start < starts))
        });
        // A marker sorts last and so goes first, in case the node crashes before it has finished.
        let is_obsolete = |name: &mut String| since.is_none() || name.ends_with(".tmp");
        let obsolete: Vec<String> = names.extract_if(.., is_obsolete).collect();
        obsolete.iter().rev().try_for_each(|name| fs::remove_file(files.path.join(name)))?;
        if retention.is_zero() {
            if !obsolete.is_empty() {
                files.sync()?;
                info!("removed the undo history, because --undo-retention is 0");
            }
            // The directory may be missing, or hold the files of others.
            let _ = fs::remove_dir(&files.path);
            return Ok(None);
        }
        if since.is_none() && obsolete.iter().any(|name| revision_in(name).is_some()) {
            warn!("removed undo files that are not known to belong to this log");
        }
        let latest = since.and(latest);
        let since = since.map_or(log_end, Index);
        let marker = format!("{prefix}{starts:016x}-{:016x}", since.0);
        if let Some(latest) = latest {
            fs::rename(files.path.join(latest), files.path.join(&marker))?;
            files.sync()?;
        }
        let writer = Self { dir, files, marker, warnings: Throttle::new() };
        // On a full disk, the first write tries again.
        writer
            .create_directory()
            .or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })?;

        let names: Vec<Revision> = names.iter().filter_map(|name| revision_in(name)).collect();
        let settings = UndoSettings::new(retention, since, identity.incarnation);
        let mut tasks = Vec::new();
        let history = UndoHistory::open(settings, names, &*writer.files, &mut tasks);
        for task in tasks {
            writer.execute(task).map_err(|(_, error)| error)?;
        }
        writer.files.bytes.store(history.bytes(), Ordering::Relaxed);
        Ok(Some((writer, history)))
    }

    /// Starts the thread that executes `tasks`, and sends their results to `reports`. It stops the
    /// node on any failure but a full disk.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub(crate) fn start(
        self,
        tasks: UndoTasks,
        reports: Reports,
        fatal: Fatal,
    ) -> io::Result<JoinHandle<()>> {
        background::spawn("undo", move || {
            // The closure only borrows `tasks`. Dropping them ends every `UndoQueue::wait`, which
            // must not happen before a failure is known.
            let result: Option<Result<(), (PathBuf, io::Error)>> = fatal.catch_panic(|| {
                for message in &tasks.0 {
                    if let Message::Task(task) = message {
                        let result = self.execute(task)?;
                        result
                            .into_iter()
                            .for_each(|input| reports.send(StorageInput::Undo(input)));
                    }
                }
                Ok(())
            });
            if let Some(Err((path, error))) = result {
                fatal.set(disk_error("write", &path, &error));
            }
        })
    }

    fn execute(&self, task: UndoTask) -> Result<Option<UndoInput>, (PathBuf, io::Error)> {
        let (last, result) = match task {
            UndoTask::Barrier(index) => return Ok(Some(UndoInput::BarrierPassed(index))),
            UndoTask::Remove(last, reason) => (last, self.remove(last, reason).map(|()| None)),
            UndoTask::Write(write) => {
                let last = write.last();
                let input = match self.write(*write) {
                    Ok(file) => Ok(UndoInput::Written(Box::new(file))),
                    Err(error) if is_full(&error) => {
                        self.warn(last, Removal::Space);
                        Ok(UndoInput::Failed(last, UndoFailure::NoSpace))
                    }
                    Err(error) => corruption_in(&error).ok_or(error).map(|corruption| {
                        self.warn(last, Removal::Corruption);
                        UndoInput::Failed(last, UndoFailure::CorruptValue(corruption))
                    }),
                };
                (last, input.map(Some))
            }
        };
        result.map_err(|error| (self.files.file(last), error))
    }

    /// Durably creates the directory and its marker, unless they exist. An operator who is short of
    /// space may have removed them while the node was running.
    fn create_directory(&self) -> io::Result<()> {
        let marker = self.files.path.join(&self.marker);
        if marker.exists() {
            return Ok(());
        }
        self.dir.check_in_place()?;
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(&self.files.path)?;
        create_private(&marker)?;
        self.files.sync()?;
        self.dir.sync()
    }

    fn write(&self, write: UndoWrite) -> io::Result<UndoFile> {
        self.create_directory()?;
        let path = self.files.file(write.last());
        let mut length = 0;
        let mut written = None;
        let stored = self.dir.store(&path, |file| {
            let mut failure = None;
            let mut sink = |bytes: &[u8]| {
                let is_sync_due = (length + bytes.len()) / SYNC_BYTES > length / SYNC_BYTES;
                length += bytes.len();
                self.files.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                let appended = file.write_all(bytes);
                failure = appended.and_then(|()| sync_if(file, is_sync_due)).err();
                if failure.is_some() { Err(NoSpace) } else { Ok(()) }
            };
            let result = write.run(&*self.files, &mut sink);
            written = Some(result.map_err(|cause| match cause {
                UndoFailure::CorruptValue(corruption) => io::Error::other(corruption),
                UndoFailure::NoSpace => failure.unwrap_or(ErrorKind::StorageFull.into()),
            })?);
            Ok(())
        });
        if let Err(error) = stored.and_then(|()| self.files.sync()) {
            self.deduct(length as u64);
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        Ok(written.expect("the file was stored"))
    }

    fn remove(&self, last: Revision, reason: Removal) -> io::Result<()> {
        self.warn(last, reason);
        self.dir.check_in_place()?;
        let path = self.files.file(last);
        match remove_file(&path) {
            Ok(length) => self.deduct(length),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn deduct(&self, length: u64) {
        self.files.bytes.store(self.files.bytes().saturating_sub(length), Ordering::Relaxed);
    }

    /// Logs that the history up to revision `last` goes before its time.
    fn warn(&self, last: Revision, reason: Removal) {
        let cause = match reason {
            Removal::Merged | Removal::Expired | Removal::Purged => return,
            Removal::Space => "it may take only a tenth of the disk, and less if that is short",
            Removal::Corruption => {
                "an undo file or a value file is corrupt or missing; check the disk"
            }
            Removal::Gap => "a leader's snapshot or a missing file has left a gap after it",
        };
        if self.warnings.allows() {
            warn!(
                "dropping the undo history up to at least revision {last}, because {cause}; \
                 raft-cli status --verbose shows how far back each node reaches"
            );
        }
    }
}

fn sync_if(file: &File, is_due: bool) -> io::Result<()> {
    if is_due { file.sync_data() } else { Ok(()) }
}

/// Removes a file, and returns its length.
fn remove_file(path: &Path) -> io::Result<u64> {
    let length = fs::symlink_metadata(path)?.len();
    fs::remove_file(path).map(|()| length)
}
