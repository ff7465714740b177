//! Preallocates and recycles log segments, keeps the [reserve](crate::files::reserve), and
//! deletes obsolete files, on a background thread.
//!
//! A *spare* is a full-length file that is ready to become a segment. With spares, switching
//! segments does not wait for allocation, and a full disk is detected while one is left.

use crate::files::DISK_FULL_RETRY;
use crate::files::datadir::DataDir;
use crate::files::durable::{create_private, fill_with_zeros, is_full};
use crate::files::name::{Name, own_files};
use crate::files::reserve::Reserve;
use crate::space::measure_volume;
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_protocol::id::EntryId;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::{Errno, retry_on_intr};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The number of spares that commands need: one for the next segment, and one for while its
/// replacement is created.
///
/// The disk counts as full while there are fewer and no space for another. Writes in flight, terms
/// and votes still fit into the remaining spare.
const SPARES_MIN: usize = 2;

/// The number of spares to keep ready. If the free space vanishes, the additional one takes the
/// writes until the capacity has followed, and then the deletes.
const SPARES_TARGET: usize = SPARES_MIN + 1;

/// Maximum number of spares kept for recycling. About this many segments fill up between two
/// snapshots, so a busy log neither creates nor deletes files.
pub(super) const SPARES_KEPT_MAX: usize = 10;

/// If no segment has filled up for this long, the spares beyond [`SPARES_TARGET`] are deleted.
const SPARES_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many bytes of a file are allocated, or deleted, per step. Allocating or deleting a whole
/// snapshot's worth at once delayed client writes by up to 190 ms.
const CREATE_CHUNK_BYTES: u64 = 1 << 20;
const DELETE_CHUNK_BYTES: u64 = 4 << 20;

/// After an fsync this slow, the rest of a spare is synced at once. One fsync per chunk would keep
/// the log waiting for longer than the single large one.
const SLOW_SYNC: Duration = Duration::from_millis(250);

/// The pool of spares and its background thread. Deleting a large file is as slow as creating one,
/// so the thread also does that, when it has no other task.
pub(super) struct Preallocator {
    dir: Arc<DataDir>,
    ready: Vec<PathBuf>,
    /// The task that the thread is running. There is at most one at a time.
    running: Option<Task>,
    /// The retirement to run next.
    retirement: Option<Retirement>,
    /// Files to delete. Recovery does not require files with these names to be complete.
    obsolete: Vec<PathBuf>,
    /// Set while there is no space for a spare: when to retry creating a spare.
    retry_at: Option<Instant>,
    reserve: Arc<Reserve>,
    /// Set while there is no space to complete the reserve: when to try again.
    reserve_retry_at: Option<Instant>,
    /// Whether a spare has found no space since [`Preallocator::take_shortage`].
    has_new_shortage: bool,
    /// No segment with a lower number is recycled.
    first_recycled: u64,
    /// When a spare was last taken.
    taken_at: Instant,
    tasks: SyncSender<Task>,
    done: Receiver<io::Result<TaskOutput>>,
    thread: JoinHandle<()>,
}

/// A task for the background thread.
#[derive(Clone)]
enum Task {
    Create(PathBuf),
    Retire(Retirement),
    /// Deletes the last chunk of a file.
    DeleteChunk(PathBuf),
    ResizeReserve,
}

/// The files that a task produced.
#[derive(Default)]
struct TaskOutput {
    spares: Vec<PathBuf>,
    obsolete: Vec<PathBuf>,
    /// Whether the reserve has found no space.
    is_reserve_short: bool,
}

/// Retires the segments before `first_needed` and the snapshots before `snapshot`.
#[derive(Clone)]
struct Retirement {
    /// The retired segments from this one on are kept for lagging nodes.
    first_kept: u64,
    first_needed: u64,
    snapshot: Option<EntryId>,
    /// How many of the segments to recycle as spares.
    keep: usize,
}

impl Preallocator {
    /// Starts the thread with the existing spares, and begins to create any that are missing.
    pub(super) fn start(
        dir: &Arc<DataDir>,
        ready: Vec<PathBuf>,
        reserve: Arc<Reserve>,
    ) -> io::Result<Self> {
        let (tasks, task_receiver) = sync_channel(1);
        let (report, done) = sync_channel(1);
        let thread_dir = dir.clone();
        let thread_reserve = reserve.clone();
        let thread = thread::Builder::new().name("spares".to_owned()).spawn(move || {
            for task in task_receiver {
                if report.send(run_task(&thread_dir, &thread_reserve, task)).is_err() {
                    return;
                }
            }
        })?;
        let mut spares = Self {
            dir: dir.clone(),
            ready,
            running: None,
            retirement: None,
            obsolete: Vec::new(),
            retry_at: None,
            reserve,
            reserve_retry_at: None,
            has_new_shortage: false,
            first_recycled: 0,
            taken_at: Instant::now(),
            tasks,
            done,
            thread,
        };
        spares.schedule();
        Ok(spares)
    }

    /// Collects the result of a finished task and schedules the next one. Never blocks.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        if self.running.is_some() {
            match self.done.try_recv() {
                Ok(done) => self.finish_task(done)?,
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return Err(thread_died()),
            }
        }
        self.schedule();
        Ok(())
    }

    /// Renames a spare to `segment`.
    ///
    /// The last one is handed out only once it is known whether there is space for another, so that
    /// a full disk is detected in time. This blocks only if segments fill up faster than zeros can
    /// be written.
    ///
    /// # Errors
    /// `StorageFull` if there is no spare and no space for one, or the error of a failed task
    /// or of the rename.
    pub(super) fn take_as(&mut self, segment: &Path) -> io::Result<()> {
        if self.ready.is_empty() {
            self.retry_at = self.retry_at.map(|_| Instant::now());
            self.schedule();
        }
        while self.ready.len() < SPARES_MIN && self.running.is_some() {
            let done = self.done.recv().map_err(|_| thread_died())?;
            self.finish_task(done)?;
            self.schedule();
        }
        let spare = self.ready.last().ok_or(io::ErrorKind::StorageFull)?;
        self.dir.check_in_place()?;
        // The rename comes first, because the next spare may be created under the same name.
        fs::rename(spare, segment)?;
        self.ready.pop();
        self.taken_at = Instant::now();
        self.schedule();
        Ok(())
    }

    /// Whether the spares are too few, and there is no space for another.
    pub(super) fn is_full(&self) -> bool {
        self.retry_at.is_some() && self.ready.len() < SPARES_MIN
    }

    /// Whether the disk has just been found to have no space for a spare.
    pub(super) fn take_shortage(&mut self) -> bool {
        std::mem::take(&mut self.has_new_shortage)
    }

    /// Deletes the spares beyond those that the log needs.
    pub(super) fn drop_excess_spares(&mut self) {
        // A created spare is never deleted, because its name may be needed again meanwhile.
        let excess = self.ready.len().saturating_sub(SPARES_TARGET);
        let created = self.created_names();
        let recycled = self.ready.extract_if(.., |path| !created.contains(path));
        self.obsolete.extend(recycled.take(excess));
    }

    /// Whether there is outstanding work, so that [`Self::poll`] should be called again soon.
    pub(super) fn needs_polling(&self) -> bool {
        self.running.is_some()
            || !self.obsolete.is_empty()
            || self.retry_at.is_some()
            || self.reserve.needs_resize()
    }

    /// Gives the `kept` segments their names as retired ones, recycles or deletes those before
    /// them, and deletes the snapshots before `snapshot`. The log record that makes them all
    /// obsolete must be durable.
    pub(super) fn retire(&mut self, kept: Range<u64>, snapshot: Option<EntryId>) {
        let first_kept = kept.start;
        let first_needed = kept.end;
        // This covers everything that a still pending retirement would have removed.
        self.retirement = Some(Retirement { first_kept, first_needed, snapshot, keep: 0 });
        self.schedule();
    }

    /// Deletes the segments before number `first` instead of recycling them, including those that
    /// are spares already.
    pub(super) fn recycle_only_from(&mut self, first: u64) {
        self.first_recycled = first;
        self.drop_old_spares();
        self.schedule();
    }

    fn drop_old_spares(&mut self) {
        // The names sort by number.
        let old = self.dir.spare(self.first_recycled);
        let created = self.created_names();
        self.obsolete
            .extend(self.ready.extract_if(.., |number| *number < old && !created.contains(number)));
    }

    /// Whether segments and snapshots are being renamed.
    pub(super) fn is_retiring(&self) -> bool {
        self.retirement.is_some() || matches!(self.running, Some(Task::Retire(_)))
    }

    /// Schedules files for deletion.
    pub(super) fn remove(&mut self, files: Vec<PathBuf>) {
        self.obsolete.extend(files);
        self.schedule();
    }

    /// Whether files are being deleted.
    pub(super) fn is_deleting(&self) -> bool {
        !self.obsolete.is_empty()
            || self.retirement.is_some()
            || matches!(self.running, Some(Task::DeleteChunk(_) | Task::Retire(_)))
    }

    /// Finishes the running task and any pending retirement, and stops the thread.
    pub(super) fn stop(mut self) {
        while self.running.is_some()
            && let Ok(done) = self.done.recv()
        {
            self.running = None;
            let Ok(TaskOutput { obsolete, .. }) = done else { break };
            self.obsolete.extend(obsolete);
            // No more spares are needed, so only a retirement is scheduled.
            if let Some(retirement) = self.retirement.take() {
                self.start_task(Task::Retire(retirement));
            }
        }
        // No write can be delayed now, so delete whole files. The next start cleans up failures.
        for path in &self.obsolete {
            let _ = fs::remove_file(path);
        }
        self.abort();
    }

    /// Waits for the running task and stops the thread, without touching any other file.
    pub(super) fn abort(self) {
        drop((self.tasks, self.done));
        let _ = self.thread.join();
    }

    fn finish_task(&mut self, done: io::Result<TaskOutput>) -> io::Result<()> {
        match (self.running.take(), done) {
            (Some(Task::ResizeReserve), Ok(TaskOutput { is_reserve_short, .. })) => {
                self.reserve_retry_at = is_reserve_short.then(|| Instant::now() + DISK_FULL_RETRY);
            }
            (_, Ok(TaskOutput { spares, obsolete, .. })) => {
                self.ready.extend(spares);
                self.obsolete.extend(obsolete);
                self.drop_old_spares();
            }
            (Some(Task::Create(_)), Err(error)) if is_full(&error) => {
                self.has_new_shortage |= self.retry_at.is_none();
                self.retry_at = Some(Instant::now() + DISK_FULL_RETRY);
            }
            (_, Err(error)) => return Err(error),
        }
        self.clear_full_if_complete();
        Ok(())
    }

    fn clear_full_if_complete(&mut self) {
        if self.ready.len() >= SPARES_TARGET {
            self.retry_at = None;
        }
    }

    fn start_task(&mut self, task: Task) {
        if self.tasks.try_send(task.clone()).is_ok() {
            self.running = Some(task);
        }
    }

    /// Starts the most urgent task if the thread is idle: retire, then create, then delete, and
    /// then grow the reserve.
    fn schedule(&mut self) {
        if self.running.is_some() {
            return;
        }
        if let Some(retirement) = self.retirement.take() {
            let keep = self.spares_kept_max().saturating_sub(self.ready.len());
            return self.start_task(Task::Retire(Retirement { keep, ..retirement }));
        }
        if self.ready.len() > SPARES_TARGET && self.taken_at.elapsed() > SPARES_IDLE_TIMEOUT {
            self.drop_excess_spares();
        }
        let may_create = self.retry_at.is_none_or(|at| at <= Instant::now());
        if self.ready.len() >= SPARES_TARGET || !may_create {
            if let Some(path) = self.obsolete.pop() {
                self.start_task(Task::DeleteChunk(path));
            } else if self.reserve.needs_resize()
                && self.reserve_retry_at.is_none_or(|at| at <= Instant::now())
            {
                self.start_task(Task::ResizeReserve);
            }
            return;
        }
        let free = self.created_names().into_iter().find(|path| !self.ready.contains(path));
        if let Some(path) = free {
            self.start_task(Task::Create(path));
        }
    }

    /// How many spares to keep for recycling. On a disk that is short, checkpoints need that space.
    fn spares_kept_max(&self) -> usize {
        let free_bytes =
            measure_volume(self.dir.log_path()).map_or(u64::MAX, |disk| disk.free_bytes);
        let has_room = free_bytes >= 2 * SPARES_KEPT_MAX as u64 * SEGMENT_BYTES;
        if has_room { SPARES_KEPT_MAX } else { SPARES_TARGET }
    }

    /// The names for new spares. Segment numbers start at 1 and never reach the maximum, so no
    /// recycled spare has them.
    fn created_names(&self) -> [PathBuf; SPARES_TARGET] {
        [0, u64::MAX, u64::MAX - 1].map(|number| self.dir.spare(number))
    }
}

fn run_task(dir: &DataDir, reserve: &Reserve, task: Task) -> io::Result<TaskOutput> {
    dir.check_in_place()?;
    match task {
        Task::Create(path) => {
            create_spare(&path)?;
            Ok(TaskOutput { spares: vec![path], ..TaskOutput::default() })
        }
        Task::Retire(retirement) => retire(dir, &retirement),
        Task::DeleteChunk(path) => {
            // A file that cannot be truncated must not stop the node.
            let has_more = delete_chunk(&path).unwrap_or_else(|_| {
                let _ = fs::remove_file(&path);
                false
            });
            reserve.refill();
            let obsolete = if has_more { vec![path] } else { Vec::new() };
            Ok(TaskOutput { obsolete, ..TaskOutput::default() })
        }
        Task::ResizeReserve => {
            Ok(TaskOutput { is_reserve_short: !reserve.resize(), ..TaskOutput::default() })
        }
    }
}

/// Renames obsolete segments to spares and obsolete snapshots to temporary files.
///
/// The renames must be durable before a file is overwritten or truncated. Otherwise recovery could
/// find the old name with changed content, and report corruption.
fn retire(dir: &DataDir, retirement: &Retirement) -> io::Result<TaskOutput> {
    let needed = retirement.snapshot.map(|last| dir.snapshot(last));
    let mut old = Vec::new();
    let mut done = TaskOutput::default();
    for (name, path) in own_files(dir.path())? {
        if let Name::Segment(number) | Name::Retired(number) = name {
            old.push((number, path));
        } else if matches!(name, Name::Snapshot(_))
            && needed.as_ref().is_some_and(|needed| path < *needed)
        {
            // Names sort by term and index. A later snapshot is one that is about to be logged.
            let obsolete = path.with_added_extension("tmp");
            fs::rename(path, &obsolete)?;
            done.obsolete.push(obsolete);
        }
    }
    old.retain(|(number, _)| *number < retirement.first_needed);
    // Retire in ascending order, so that a crash in between leaves no gap.
    old.sort_unstable();
    for (number, path) in old {
        let is_retained = number >= retirement.first_kept;
        let spare = if is_retained { dir.retired(number) } else { dir.spare(number) };
        // The node has not depended on a retired segment, so it may be unreadable or gone.
        if !is_retained && path == dir.retired(number) {
            let obsolete = spare.with_added_extension("tmp");
            // It must go even if it cannot be renamed, because a purge waits for that.
            let is_renamed = fs::rename(&path, &obsolete).is_ok();
            done.obsolete.push(if is_renamed { obsolete } else { path });
            continue;
        }
        if path != spare {
            fs::rename(path, &spare)?;
        }
        if is_retained {
            continue;
        }
        // Recycling a file with a hard link would overwrite someone's backup. One that a large
        // entry has extended would waste space, and a short one is corrupt.
        let is_reusable =
            |metadata: fs::Metadata| metadata.nlink() == 1 && metadata.len() == SEGMENT_BYTES;
        let is_kept = done.spares.len() < retirement.keep && is_reusable(spare.metadata()?);
        if is_kept { &mut done.spares } else { &mut done.obsolete }.push(spare);
    }
    dir.sync()?;
    Ok(done)
}

/// Truncates a file by one chunk, or deletes it if only one is left. Returns whether it still
/// exists.
pub(crate) fn delete_chunk(path: &Path) -> io::Result<bool> {
    let metadata = path.symlink_metadata()?;
    let length = metadata.len().saturating_sub(DELETE_CHUNK_BYTES);
    // Truncating a file with a hard link would destroy someone's backup.
    if length == 0 || metadata.nlink() > 1 {
        return fs::remove_file(path).map(|()| false);
    }
    let file = File::options().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all().map(|()| true)
}

/// Creates a spare whose content, but not yet its name, is durable. Cleans up on failure.
fn create_spare(path: &Path) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    let created = create_private(&temporary).and_then(|mut file| {
        allocate(&file)?;
        let mut offset = 0;
        let mut end = CREATE_CHUNK_BYTES;
        while offset < SEGMENT_BYTES {
            fill_with_zeros(&mut file, offset, end)?;
            let started = Instant::now();
            file.sync_all()?;
            offset = end;
            end = if started.elapsed() < SLOW_SYNC {
                end + CREATE_CHUNK_BYTES
            } else {
                SEGMENT_BYTES
            };
        }
        fs::rename(&temporary, path)
    });
    if created.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    created
}

/// Allocates a whole segment up front, so that a full disk fails before anything is written. Does
/// nothing if the file system does not support it.
fn allocate(file: &File) -> io::Result<()> {
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, SEGMENT_BYTES)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        reserved => reserved.map_err(io::Error::from),
    }
}

fn thread_died() -> io::Error {
    io::Error::other("the preallocation thread has died")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Identity, Origin};
    use crate::startup::recovery;
    use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};

    /// Otherwise writes could use up the spares before the disk is known to be full.
    #[test]
    fn last_spare_is_taken_only_after_trying_to_create_another() {
        let directory = tempfile::tempdir().unwrap();
        let node = NodeId(1);
        let incarnation = Incarnation(7);
        let origin = Origin::Joined;
        let identity = Identity {
            cluster: ClusterId(1),
            node,
            incarnation,
            salt: 7,
            starts: 1,
            segment: 0,
            origin,
        };
        let opened = recovery::inspect(directory.path()).unwrap().open(identity).unwrap();
        let dir = Arc::new(opened.dir);
        create_spare(&dir.spare(1)).unwrap();
        let reserve = Arc::new(Reserve::new(dir.path()));
        let mut spares = Preallocator::start(&dir, vec![dir.spare(1)], reserve).unwrap();
        spares.take_as(&dir.segment(1)).unwrap();
        assert_eq!(spares.ready.len(), 1);
        spares.stop();
    }

    #[test]
    fn file_is_deleted_in_chunks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("obsolete");
        let length = || path.metadata().map_or(0, |metadata| metadata.len());
        File::create(&path).unwrap().set_len(2 * DELETE_CHUNK_BYTES + 1).unwrap();
        assert!(delete_chunk(&path).unwrap());
        assert_eq!(length(), DELETE_CHUNK_BYTES + 1);
        assert!(delete_chunk(&path).unwrap());
        assert_eq!(length(), 1);
        assert!(!delete_chunk(&path).unwrap());
        assert!(!path.exists());
    }

    #[test]
    fn deletion_leaves_a_hard_link_intact() {
        let directory = tempfile::tempdir().unwrap();
        let [path, backup] = ["obsolete", "backup"].map(|name| directory.path().join(name));
        File::create(&path).unwrap().set_len(2 * DELETE_CHUNK_BYTES).unwrap();
        fs::hard_link(&path, &backup).unwrap();
        assert!(!delete_chunk(&path).unwrap());
        assert_eq!(backup.metadata().unwrap().len(), 2 * DELETE_CHUNK_BYTES);
    }
}
