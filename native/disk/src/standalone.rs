//! A node's storage without a replica, for tests that choose the writes and checkpoints themselves.

use crate::error::NodeError;
use crate::fatal::Fatal;
use crate::identity::Identity;
use crate::log::writer::{self, DiskState, OpenLog, WriterHandle};
use crate::reports::Reports;
use crate::startup::recovery::{self, StoredState};
use raft_kv_consensus::SnapshotMeta;
use raft_kv_log::wal::{DiskWrite, SEGMENT_BYTES, Snapshot, Wal};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::WriteSeq;
use raft_kv_replica::storage::{StorageInput, StorageTask};
use raft_kv_store::journal::StoreFiles;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::{self, Runtime};
use tokio::sync::watch;

/// How often a wait for a report checks that the writer is still running.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A data directory with its writer thread. All methods block.
#[derive(Debug)]
pub struct StandaloneStorage {
    writer: WriterHandle,
    progress: watch::Receiver<DiskState>,
    reports: Receiver<StorageInput>,
    thread: JoinHandle<()>,
    fatal: Fatal,
    last_write: WriteSeq,
    /// Only waits for `progress`.
    runtime: Runtime,
}

impl StandaloneStorage {
    /// Creates or recovers the data directory at `path`, as a starting node does.
    ///
    /// # Errors
    /// The directory is corrupt, or cannot be read or written.
    pub fn open(path: &Path, identity: Identity) -> Result<Self, NodeError> {
        let runtime = runtime::Builder::new_current_thread().build();
        let runtime = runtime.map_err(NodeError::cannot_start)?;
        let recovery::Opened { dir, identity, replayed, log, spares, .. } =
            recovery::inspect(path)?.open(identity)?;
        let wal = Wal::resume(identity.owner(), identity.salt, SEGMENT_BYTES, &replayed);
        let current = replayed.tail.segments.last().map(|(number, _)| *number);
        let fatal = Fatal::default();
        let (sender, reports) = channel();
        let report = Reports::new(move |input| _ = sender.send(input));
        let log = OpenLog { dir, wal, found: log, current, spares };
        let started = writer::start(log, Default::default(), report, fatal.clone());
        let (writer, progress, thread) = started.map_err(NodeError::cannot_start)?;
        Ok(Self { writer, progress, reports, thread, fatal, last_write: WriteSeq(0), runtime })
    }

    /// Loads the snapshot that the log names as `meta`, as a sole member does.
    ///
    /// # Errors
    /// The snapshot or one of its value files cannot be read.
    pub fn load(&self, meta: SnapshotMeta, limits: ValueLimits) -> Result<Snapshot, NodeError> {
        let mut state = StoredState::of(&self.writer.dir, meta);
        state.is_sole_member = true;
        let loaded = state.read(&self.writer.data_files, limits, || true);
        loaded.map_err(|error| NodeError::other(format!("cannot load the snapshot: {error:?}")))
    }

    /// Makes `write` durable. If it has a local snapshot, that checkpoint is only prepared,
    /// and must be [discarded](Self::discard_checkpoint) before another follows.
    ///
    /// # Errors
    /// The writer has stopped after a failure.
    pub fn write(&mut self, write: DiskWrite) -> Result<(), NodeError> {
        self.last_write.0 += 1;
        self.writer.write(DiskWrite { seq: self.last_write, ..write });
        while self.progress.borrow_and_update().durable < self.last_write {
            self.wait_for_progress()?;
        }
        Ok(())
    }

    /// Writes a checkpoint of `snapshot`, and returns its files once it is committed. On a
    /// full disk, it tries again and again.
    ///
    /// # Errors
    /// The writer has stopped after a failure.
    pub fn checkpoint(&mut self, snapshot: Snapshot) -> Result<StoreFiles, NodeError> {
        let write = DiskWrite { snapshot: Some(Box::new(snapshot)), ..DiskWrite::default() };
        self.write(write.clone())?;
        loop {
            match self.reports.recv_timeout(FAILURE_POLL_INTERVAL) {
                Ok(StorageInput::CheckpointPrepared) => {
                    self.writer.execute(StorageTask::CommitCheckpoint);
                }
                Ok(StorageInput::CheckpointFailed { .. }) => {
                    self.writer.execute(StorageTask::RetryCheckpoint);
                }
                Ok(StorageInput::CheckpointSkipped) => self.write(write.clone())?,
                Ok(StorageInput::CheckpointCommitted { files, .. }) => return Ok(files),
                Ok(_) | Err(_) => self.fatal.check()?,
            }
        }
    }

    /// Waits for the checkpoint that a write has begun, and discards it, as a replica does when a
    /// leader's snapshot has replaced its store.
    ///
    /// # Errors
    /// The writer has stopped after a failure.
    pub fn discard_checkpoint(&mut self) -> Result<(), NodeError> {
        loop {
            match self.reports.recv_timeout(FAILURE_POLL_INTERVAL) {
                Ok(StorageInput::CheckpointPrepared | StorageInput::CheckpointFailed { .. }) => {
                    self.writer.execute(StorageTask::DiscardCheckpoint);
                    return Ok(());
                }
                Ok(StorageInput::CheckpointSkipped) => return Ok(()),
                Ok(_) | Err(_) => self.fatal.check()?,
            }
        }
    }

    /// Shuts the writer down, and releases the directory.
    ///
    /// # Errors
    /// The writer has failed, before or during the shutdown.
    pub fn stop(self) -> Result<(), NodeError> {
        drop(self.writer);
        let _ = self.thread.join();
        self.fatal.check()
    }

    fn wait_for_progress(&mut self) -> Result<(), NodeError> {
        // The channel closes only when the writer exits, and it sets `fatal` before that.
        let _ = self.runtime.block_on(self.progress.changed());
        self.fatal.check()
    }
}
