//! The writer thread: executes writes in order, with one fsync for all that are queued (group
//! commit), and reports how far the log is durable and whether the disk is full. Between them it
//! executes the replica's [storage tasks](StorageTask).
//!
//! On a full disk the writer retries until there is free space. Any other I/O error stops the
//! node: the state after a failed fsync is unknown, and a retry can falsely succeed. So
//! does the removal of a file that recovery needs, which is checked after every fsync.

mod checkpoint;
mod incoming;
mod purge;

use crate::clones::Clones;
use crate::error::NodeError;
use crate::fatal::Fatal;
use crate::files::data::DataFiles;
use crate::files::datadir::DataDir;
use crate::files::durable::is_full;
use crate::files::name::{IDENTITY, Name};
use crate::files::reads::Reads;
use crate::files::reserve::Reserve;
use crate::files::{DISK_FULL_RETRY, undo};
use crate::log::live_files::{Fingerprint, LiveFiles};
use crate::log::old_entries::{FoundLog, OldEntries};
use crate::log::spares::Preallocator;
use crate::measurements::Fsyncs;
use crate::reports::Reports;
use crate::space::measure_disks;
use crate::{place, quarantine};
use checkpoint::Checkpoint;
use incoming::Incoming;
use purge::FinishingPurge;
use raft_kv_log::wal::{DiskWrite, Op, Wal};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, WriteSeq};
use raft_kv_replica::storage::{StorageInput, StorageTask};
use raft_kv_store::journal::StoreFiles;
use raft_kv_system::descriptors;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::{SetOnce, watch};
use tracing::warn;

/// How often to poll background work. Also the idle time after which a sync marker is appended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often an idle writer checks that its files are still in place.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// After an fsync this slow, the writer pauses briefly. The entries that were waiting for a free
/// write then join the next fsync, instead of the one after it.
const SLOW_SYNC: Duration = Duration::from_millis(500);
const SLOW_SYNC_PAUSE: Duration = Duration::from_millis(25);

/// For how long a leader's snapshot waits for space. The leader's state may have shrunk meanwhile.
const SNAPSHOT_SPACE_TIMEOUT: Duration = Duration::from_secs(15);

/// The size of a page in the page cache on most machines.
const PAGE_BYTES: u64 = 4 << 10;

/// The writer's progress, as reported to the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Every write up to this one is durable.
    pub durable: WriteSeq,
    /// Whether the disk is full, so that only a preallocated segment is left.
    pub is_full: bool,
}

/// A handle to the writer thread.
#[derive(Debug)]
pub struct WriterHandle {
    /// The replica bounds its length.
    queue: Sender<Job>,
    /// The commit index for the next sync marker.
    commit: Arc<AtomicU64>,
    pub dir: Arc<DataDir>,
    pub clones: Arc<Clones>,
    pub old_entries: Arc<OldEntries>,
    pub data_files: Arc<DataFiles>,
    pub reads: Arc<Reads>,
    /// Set once a leader's snapshot has long waited for space. Only a new start gives it up.
    pub snapshot_lacks_space: Arc<SetOnce<()>>,
    /// Counts the writes that have failed for lack of space.
    pub(crate) shortages: Arc<AtomicU64>,
}

#[derive(Debug)]
enum Job {
    Write(Box<DiskWrite>),
    Task(StorageTask),
    Membership { cluster: Incarnation, is_voter: bool },
}

impl WriterHandle {
    /// Queues a write. Never blocks.
    ///
    /// A local snapshot only compacts the log, which holds the same information until then. It is
    /// therefore prepared in the background, and the write counts as durable without it. A snapshot
    /// from the leader holds new state, and is stored before the write is reported as durable.
    pub fn write(&self, write: DiskWrite) {
        self.enqueue(Job::Write(Box::new(write)));
    }

    /// Queues a task behind the writes so far. Never blocks.
    pub fn execute(&self, task: StorageTask) {
        match task {
            // This must not wait for the disk, which may be what the holder has to hurry for.
            StorageTask::Hurry(holder) => self.clones.hurry(holder),
            StorageTask::ReleaseUndo { until, reason } => {
                self.data_files.release_undo(until);
                undo::report_removal(until, reason);
            }
            StorageTask::ReportCorruptJournal(number) => warn!(
                "journal file {number:016x} is corrupt or missing, and is being written again from \
                 memory; check the disk"
            ),
            task => self.enqueue(Job::Task(task)),
        }
    }

    /// Sets the index up to which entries are committed and durable, for the next sync marker.
    pub fn set_commit(&self, commit: Index) {
        self.commit.store(commit.0, Ordering::Relaxed);
    }

    /// Reports the node's `cluster`, so that quarantined files are deleted once it has resynced.
    pub fn report_membership(&self, cluster: Incarnation, is_voter: bool) {
        self.enqueue(Job::Membership { cluster, is_voter });
    }

    fn enqueue(&self, job: Job) {
        // If the thread has failed, the node is stopping, and the job never counts as durable.
        let _ = self.queue.send(job);
    }
}

/// A log that recovery has opened, and in which the writer continues.
pub struct OpenLog {
    pub dir: DataDir,
    pub wal: Wal,
    pub found: FoundLog,
    /// The segment in which it ends.
    pub current: Option<u64>,
    pub spares: Vec<PathBuf>,
}

/// Starts the writer thread.
///
/// After the returned [`WriterHandle`] is dropped, the thread finishes the queued writes and exits.
/// It times its fsyncs in `fsyncs`, and sends the results of tasks to `reports`. After a failure it
/// sets `fatal`, and reports nothing more as durable.
///
/// # Errors
/// The current segment cannot be opened, or a thread cannot be spawned.
pub fn start(
    OpenLog { dir, wal, found, current, spares }: OpenLog,
    fsyncs: Arc<Fsyncs>,
    reports: Reports,
    fatal: Fatal,
) -> io::Result<(WriterHandle, watch::Receiver<DiskState>, JoinHandle<()>)> {
    if let Some(index) = purge::read_record(&dir, found.salt) {
        reports.send(StorageInput::PurgeComplete(index));
    }
    let (queue, jobs) = channel();
    let (progress, state) = watch::channel(DiskState::default());
    let dir = Arc::new(dir);
    let open = |number| File::options().write(true).open(dir.segment(number));
    let retired = Retired {
        segments: found.first_kept..found.first_live,
        snapshot: None,
        checked_at: Instant::now(),
    };
    let reads = Arc::new(Reads::new(fatal.clone()));
    let handle = WriterHandle {
        queue,
        commit: Arc::default(),
        dir: dir.clone(),
        clones: Arc::new(Clones::new(reports.clone())),
        old_entries: Arc::new(OldEntries::new(Arc::downgrade(&dir), found, reads.clone())),
        data_files: Arc::new(DataFiles::new(&dir, reads.clone())?),
        reads,
        snapshot_lacks_space: Arc::default(),
        shortages: Arc::default(),
    };
    let reserve = Arc::new(Reserve::new(dir.path()));
    let writer = Writer {
        segments: current.zip(current.map(open).transpose()?).into_iter().collect(),
        live_files: LiveFiles::new(&dir)?,
        last_written: None,
        last_synced: None,
        preallocator: Preallocator::start(&dir, spares, reserve.clone())?,
        reserve,
        dir,
        wal,
        commit: handle.commit.clone(),
        jobs,
        deferred: VecDeque::new(),
        progress,
        reports,
        fsyncs,
        checkpoint: Checkpoint::None,
        purge: None,
        clones: handle.clones.clone(),
        data_files: handle.data_files.clone(),
        incoming: None,
        snapshot_lacks_space: handle.snapshot_lacks_space.clone(),
        is_marked: false,
        unsynced: Unsynced::default(),
        old_entries: handle.old_entries.clone(),
        shortages: handle.shortages.clone(),
        retired,
    };
    let run = move || writer.run(&fatal);
    let thread = thread::Builder::new().name("disk".to_owned()).spawn(run)?;
    Ok((handle, state, thread))
}

struct Writer {
    dir: Arc<DataDir>,
    wal: Wal,
    commit: Arc<AtomicU64>,
    jobs: Receiver<Job>,
    /// Jobs received while waiting for free space.
    deferred: VecDeque<Job>,
    progress: watch::Sender<DiskState>,
    reports: Reports,
    fsyncs: Arc<Fsyncs>,
    /// The open segments: the current one, and its predecessors until the next fsync.
    segments: BTreeMap<u64, File>,
    live_files: LiveFiles,
    /// The latest record, and the latest one before the current batch.
    last_written: Option<Fingerprint>,
    last_synced: Option<Fingerprint>,
    preallocator: Preallocator,
    reserve: Arc<Reserve>,
    checkpoint: Checkpoint,
    purge: Option<FinishingPurge>,
    clones: Arc<Clones>,
    data_files: Arc<DataFiles>,
    incoming: Option<Incoming>,
    snapshot_lacks_space: Arc<SetOnce<()>>,
    /// Whether the log ends in a sync marker that covers all entries as committed. The marker lets
    /// recovery tell corruption of the last record from a torn tail.
    is_marked: bool,
    unsynced: Unsynced,
    old_entries: Arc<OldEntries>,
    shortages: Arc<AtomicU64>,
    retired: Retired,
}

/// What the next fsync has to cover, and what follows from it.
#[derive(Default)]
struct Unsynced {
    has_records: bool,
    /// Whether a segment has got its name, so that the directory must be synced too.
    has_new_segment: bool,
    /// The files of a leader's snapshot, if the fsync makes that the node's state.
    installed: Option<StoreFiles>,
    /// The first segment and the snapshot still needed. Older files are retired after the fsync.
    retire: Option<(u64, Option<EntryId>)>,
}

/// The segments that recovery does not need, but that are kept for lagging nodes.
struct Retired {
    segments: Range<u64>,
    /// The snapshot with which the last of them was retired.
    snapshot: Option<EntryId>,
    /// When it was last checked that they are still wanted.
    checked_at: Instant,
}

impl Writer {
    fn run(mut self, fatal: &Fatal) {
        match fatal.catch_panic(|| self.run_batches()) {
            Some(Ok(())) => {
                // The log has all that an unfinished checkpoint would have had.
                self.discard_checkpoint();
                // A copy from before this stop then has an outdated record, whatever puts it back.
                if self.check_files().is_ok() {
                    self.record_place();
                }
                self.preallocator.stop();
            }
            Some(Err(error)) => {
                fatal.set(error);
                self.preallocator.abort();
            }
            None => self.preallocator.abort(),
        }
        // That thread shares the lock on the directory.
        self.checkpoint.abandon();
    }

    /// Runs until shutdown or the first failure.
    fn run_batches(&mut self) -> Result<(), NodeError> {
        loop {
            match self.run_batch() {
                Ok(true) => {}
                Ok(false) | Err(Failure::Shutdown) => return Ok(()),
                Err(Failure::Lost(error)) => return Err(error),
                Err(Failure::Unreadable(_)) => unreachable!("that only skips its checkpoint"),
                Err(Failure::Io { path, error }) => {
                    // A removed directory is the better explanation.
                    self.check_files()?;
                    return Err(disk_error("write", &path, &error));
                }
            }
        }
    }

    /// Fails if a restart would not find what the node has written.
    fn check_files(&mut self) -> Result<(), NodeError> {
        let Some(path) = self.live_files.find_lost(&self.dir, self.last_synced) else {
            return Ok(());
        };
        Err(NodeError::other(format!(
            "{} was removed, replaced or made unreadable while the node was running; put the \
             original back if it was moved, and start the node again",
            path.display()
        )))
    }

    /// Records the directory's place with the current segment. The files must have been checked,
    /// or the record would vouch for a copy that was put there meanwhile.
    fn record_place(&self) {
        // After a shutdown on a full disk, the last segment's name may not be durable.
        if let Some((number, _)) = self.segments.last_key_value()
            && !self.unsynced.has_new_segment
        {
            place::record(self.dir.path(), *number);
        }
    }

    /// Waits for jobs and executes them as one batch. Returns `false` on shutdown.
    fn run_batch(&mut self) -> Result<bool, Failure> {
        let (first, is_shutdown, is_idle) = self.next_job();
        if is_idle {
            self.check_files().map_err(Failure::Lost)?;
        }
        self.poll_preallocator()?;
        if self.retired.checked_at.elapsed() >= POLL_INTERVAL {
            self.release_retired(self.preallocator.is_full());
            self.poll_purge()?;
        }
        self.poll_checkpoint()?;
        let mut jobs: Vec<Job> = first.into_iter().chain(self.deferred.drain(..)).collect();
        jobs.extend(self.jobs.try_iter());
        // A commit goes first, because on a full disk a write may wait for the space that it frees.
        // The checkpoint's own entries were made durable by an earlier batch.
        jobs.sort_by_key(|job| !matches!(job, Job::Task(StorageTask::CommitCheckpoint)));
        let mut durable = None;
        for job in jobs {
            match job {
                Job::Write(write) => {
                    durable = Some(write.seq);
                    self.append(*write)?;
                }
                Job::Task(task) => self.execute_task(task)?,
                Job::Membership { cluster, is_voter } => {
                    let files = quarantine::on_membership(&self.dir, cluster, is_voter);
                    let files = files.map_err(|error| Failure::new(self.dir.path(), error))?;
                    self.preallocator.remove(files);
                }
            }
        }
        let started_at = Instant::now();
        self.sync()?;
        let was_slow = started_at.elapsed() > SLOW_SYNC;
        // A sync marker is optional, so it must not use up the last spare of a full disk.
        if (is_idle || is_shutdown) && !self.preallocator.is_full() {
            let commit = Index(self.commit.load(Ordering::Relaxed));
            let ops = self.wal.append_sync_marker(commit).unwrap_or_default();
            self.execute(ops)?;
            self.sync()?;
            // If some entries are not yet known to be committed, another marker follows later.
            self.is_marked = self.wal.is_fully_committed();
        }
        self.publish(durable, self.preallocator.is_full());
        if was_slow {
            thread::sleep(SLOW_SYNC_PAUSE);
        }
        Ok(!is_shutdown)
    }

    fn execute_task(&mut self, task: StorageTask) -> Result<(), Failure> {
        match task {
            StorageTask::CommitCheckpoint => self.commit_checkpoint()?,
            StorageTask::RetryCheckpoint => self.retry_checkpoint(),
            StorageTask::DiscardCheckpoint => self.discard_checkpoint(),
            StorageTask::KeepReserve(bytes) => self.reserve.set_size(bytes),
            StorageTask::StartSegment { purge } => self.start_segment(purge)?,
            StorageTask::FinishPurge { purge, first_segment } => {
                self.finish_purge(purge, first_segment)?;
            }
            StorageTask::Hurry(_)
            | StorageTask::ReleaseUndo { .. }
            | StorageTask::ReportCorruptJournal(_) => unreachable!("the handle does not queue it"),
        }
        Ok(())
    }

    fn poll_preallocator(&mut self) -> Result<(), Failure> {
        self.preallocator.poll().map_err(|error| Failure::new(self.dir.path(), error))?;
        // Puts could use up the remaining spares before the next regular measurement.
        if self.preallocator.take_shortage()
            && let Some(space) = measure_disks(self.dir.path(), self.old_entries.retired_bytes())
        {
            self.reports.send(StorageInput::Space(space));
        }
        Ok(())
    }

    /// Deletes the unused value and journal files. Recycles the retired segments that the replica
    /// does not want kept, or all of them if the disk `is_full`.
    fn release_retired(&mut self, is_full: bool) {
        self.retired.checked_at = Instant::now();
        if let Checkpoint::Failed(snapshot) = &mut self.checkpoint {
            snapshot.store.give_up_undo(self.data_files.undo_released());
        }
        self.preallocator.remove(self.data_files.take_unused());
        if !self.retired.segments.is_empty() {
            let kept = self.old_entries.retain(self.retired.segments.clone(), is_full);
            if kept != self.retired.segments {
                self.retired.segments = kept.clone();
                self.preallocator.retire(kept, self.retired.snapshot);
            }
        }
    }

    /// Gives up what is only kept for lagging nodes, after a write has failed on a full disk.
    fn make_space(&mut self) {
        self.shortages.fetch_add(1, Ordering::Relaxed);
        self.preallocator.drop_excess_spares();
        self.release_retired(true);
    }

    /// Waits for the next job. Returns `(job, is_shutdown, is_idle)`.
    fn next_job(&mut self) -> (Option<Job>, bool, bool) {
        if let Some(job) = self.deferred.pop_front() {
            return (Some(job), false, false);
        }
        let must_poll = self.preallocator.needs_polling()
            || self.checkpoint.is_preparing()
            || self.purge.is_some()
            || (!self.is_marked && !self.preallocator.is_full());
        let timeout = match must_poll {
            // Each poll deletes one chunk, and a purge may leave gigabytes to delete.
            true if self.is_marked && self.preallocator.is_deleting() => POLL_INTERVAL / 10,
            true => POLL_INTERVAL,
            false => IDLE_CHECK_INTERVAL,
        };
        match self.jobs.recv_timeout(timeout) {
            Ok(job) => (Some(job), false, false),
            Err(RecvTimeoutError::Timeout) => (None, false, true),
            Err(RecvTimeoutError::Disconnected) => (None, true, false),
        }
    }

    fn append(&mut self, mut write: DiskWrite) -> Result<(), Failure> {
        if let Some(snapshot) = write.snapshot.take() {
            self.prepare_checkpoint(snapshot);
        }
        let ops = self.wal.append(&write);
        self.old_entries.add_write(&write, &ops);
        self.execute(ops)
    }

    fn execute(&mut self, ops: Vec<Op>) -> Result<(), Failure> {
        for op in ops {
            match op {
                Op::StoreSnapshot(_) => {
                    unreachable!("local snapshots are stored in the background")
                }
                Op::Receive { offset, bytes } => self.receive(offset, &bytes)?,
                Op::StoreReceived(last) => self.store_received(last)?,
                Op::OpenSegment { number, header, bytes } => {
                    let header = padded(0, header);
                    self.retry_while_full(|writer| writer.open(number, &header, bytes))?;
                }
                Op::Write { number, offset, bytes } => {
                    let bytes = padded(offset, bytes);
                    self.retry_while_full(|writer| writer.write(number, offset, &bytes))?;
                    self.unsynced.has_records = true;
                    self.is_marked = false;
                    self.last_written = Fingerprint::of(number, offset, &bytes);
                }
                Op::Retire { segment, snapshot } => {
                    self.unsynced.retire = Some((segment, snapshot));
                }
            }
        }
        Ok(())
    }

    fn write(&self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        let file = self.segments.get(&number).expect("only an open segment is written to");
        // Copy-on-write file systems need free space even for a preallocated segment.
        let write = || file.write_all_at(bytes, offset);
        let written = self.write_to_log(write);
        written.map_err(|error| Failure::new(&self.dir.segment(number), error))
    }

    /// Runs `write`, with the space of the reserve if that is on the log's disk and nothing else is
    /// free. The reserve is for the deletes that make room, and those go through the log first.
    fn write_to_log(&self, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        if self.dir.log_path() == self.dir.path() { self.reserve.lend_to(write) } else { write() }
    }

    /// Runs `operation`, and retries while the disk is full. Waiting is safe, because the write has
    /// not been reported as durable.
    fn retry_while_full<T>(
        &mut self,
        mut operation: impl FnMut(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut full_since = None;
        loop {
            match operation(self) {
                Err(failure) if failure.is_full() => {
                    let waited = full_since.get_or_insert_with(Instant::now).elapsed();
                    if self.incoming.is_some() && waited >= SNAPSHOT_SPACE_TIMEOUT {
                        let _ = self.snapshot_lacks_space.set(());
                    }
                    self.publish(None, true);
                    // Deleting obsolete files may free enough space.
                    self.make_space();
                    self.poll_preallocator()?;
                    let delay = if self.preallocator.is_deleting() {
                        POLL_INTERVAL
                    } else {
                        DISK_FULL_RETRY
                    };
                    match self.jobs.recv_timeout(delay) {
                        Ok(job) => self.deferred.push_back(job),
                        Err(RecvTimeoutError::Timeout) => {}
                        Err(RecvTimeoutError::Disconnected) => return Err(Failure::Shutdown),
                    }
                }
                done => return done,
            }
        }
    }

    /// Turns a preallocated file into the next segment, of at least `bytes`.
    fn open(&mut self, number: u64, header: &[u8], bytes: u64) -> Result<(), Failure> {
        let path = self.dir.segment(number);
        let mut open = || {
            self.preallocator.take_as(&path)?;
            let file = descriptors::retry(|| File::options().write(true).open(&path))?;
            self.write_to_log(|| file.write_all_at(header, 0))?;
            // One entry can be larger than a spare. The length must be final before it is tracked.
            if file.metadata()?.len() < bytes {
                file.set_len(bytes.next_multiple_of(PAGE_BYTES))?;
            }
            self.live_files.track(Name::Segment(number), path.clone())?;
            Ok(file)
        };
        let file = open().map_err(|error| Failure::new(&path, error))?;
        self.segments.insert(number, file);
        self.unsynced.has_new_segment = true;
        Ok(())
    }

    /// Fsyncs everything written so far, and only then retires the files that became obsolete.
    fn sync(&mut self) -> Result<(), Failure> {
        if !self.unsynced.has_records {
            return Ok(());
        }
        let unsynced = std::mem::take(&mut self.unsynced);
        self.sync_received()?;
        for (number, file) in &self.segments {
            let started_at = Instant::now();
            file.sync_data().map_err(|error| Failure::new(&self.dir.segment(*number), error))?;
            self.fsyncs.log.record(started_at.elapsed(), 1);
        }
        self.check_files().map_err(Failure::Lost)?;
        self.last_synced = self.last_written;
        let dir_error = |error| Failure::new(self.dir.path(), error);
        if unsynced.has_new_segment {
            self.dir.sync().map_err(dir_error)?;
            if self.segments.keys().eq([&1]) {
                self.dir
                    .record_log_created()
                    .map_err(dir_error)
                    .or_else(Failure::ignore_if_full)?;
                self.live_files
                    .track(Name::Identity, self.dir.path().join(IDENTITY))
                    .map_err(dir_error)?;
            }
            self.record_place();
        }
        self.wal.on_synced();
        if let Some(files) = unsynced.installed {
            self.data_files.on_committed(files);
        }
        while self.segments.len() > 1 {
            self.segments.pop_first();
        }
        if let Some((segment, snapshot)) = unsynced.retire {
            self.live_files.retire(segment, snapshot);
            if let Some(last) = snapshot {
                self.live_files
                    .track(Name::Snapshot(last), self.dir.snapshot(last))
                    .map_err(dir_error)?;
            }
            let retired = self.retired.segments.start.max(1).min(segment)..segment;
            self.retired.segments = self.old_entries.retain(retired, self.preallocator.is_full());
            self.retired.snapshot = snapshot;
            self.preallocator.retire(self.retired.segments.clone(), snapshot);
        }
        Ok(())
    }

    fn publish(&self, durable: Option<WriteSeq>, is_full: bool) {
        self.progress.send_if_modified(|state| {
            let before = *state;
            *state = DiskState { durable: durable.unwrap_or(before.durable), is_full };
            *state != before
        });
    }
}

/// Pads a write at `offset`, the end of the log, with zeros up to a page boundary. A partial page
/// would make the kernel read that page from disk first, if it has been evicted from the cache.
fn padded(offset: u64, mut bytes: Vec<u8>) -> Vec<u8> {
    let end = (offset + bytes.len() as u64).next_multiple_of(PAGE_BYTES);
    let length = (end - offset) as usize;
    bytes.reserve_exact(length - bytes.len());
    bytes.resize(length, 0);
    bytes
}

/// The reason why an operation of the writer did not complete.
#[derive(Debug)]
enum Failure {
    /// An I/O error.
    Io { path: PathBuf, error: io::Error },
    /// A file that recovery needs is gone.
    Lost(NodeError),
    /// This file of a checkpoint does not have what was written to it.
    Unreadable(PathBuf),
    /// The node shut down while a write was waiting for free space.
    Shutdown,
}

impl Failure {
    fn new(path: &Path, error: io::Error) -> Self {
        Self::Io { path: path.to_owned(), error }
    }

    fn is_full(&self) -> bool {
        matches!(self, Self::Io { error, .. } if is_full(error))
    }

    fn ignore_if_full(self) -> Result<(), Self> {
        if self.is_full() { Ok(()) } else { Err(self) }
    }
}

/// The error for a failed attempt to `verb` the file at `path`.
pub fn disk_error(verb: &str, path: &Path, error: &io::Error) -> NodeError {
    let path = path.display();
    let line = format!("cannot {verb} {path} ({error}); check the disk, then start the node again");
    NodeError::other(line)
}

#[cfg(test)]
mod tests;
