//! The driver of the tests and benchmarks that run replicas in memory.
//!
//! It queues the work that a real node gives to its disk and to its other threads. Its user decides
//! when each piece is done, and when the replica learns the result. Messages and replies stay in
//! the effects.

use crate::Effects;
use crate::Fetch;
use crate::Fetched;
use crate::Input;
use crate::Job;
use crate::Recall;
use crate::storage::{CloneHolder, StorageInput};
use raft_kv_consensus::Entry;
use raft_kv_log::wal::{DiskWrite, LogRange, Snapshot, snapshot};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, WriteSeq};
use std::collections::{BTreeMap, VecDeque};

/// A node's disk. `()` is one that keeps nothing.
pub trait Storage {
    /// Makes a write durable. Any checkpoint in it also comes to [`Storage::checkpoint`].
    fn write(&mut self, _write: DiskWrite) {}

    /// Writes the files of a checkpoint, and returns the report on it.
    fn checkpoint(&mut self, snapshot: Snapshot) -> StorageInput {
        StorageInput::CheckpointCommitted { files: snapshot.store.files(), first_segment: 0 }
    }

    /// The latest snapshot.
    fn load(&self) -> Option<Snapshot> {
        None
    }

    /// Reads old entries, up to the first that the disk does not have.
    fn read_log(&mut self, _range: LogRange) -> Vec<Entry> {
        Vec::new()
    }
}

impl Storage for () {}

/// A node's disk, and the work that waits for it. Each queue has its oldest item first.
#[derive(Clone, Debug, Default)]
pub struct Driver<S> {
    /// What survives a crash.
    pub storage: S,
    /// What the replica has asked to be kept for its next start.
    pub recall: Recall,
    /// The writes that are not yet durable.
    pub unsynced: VecDeque<DiskWrite>,
    /// The checkpoints of durable writes, which are not yet complete.
    pub checkpoints: VecDeque<Box<Snapshot>>,
    /// The jobs that have not run.
    pub jobs: VecDeque<Job>,
    /// The fetches that have not run.
    pub fetches: VecDeque<Fetch>,
    /// Whether the replica waits for the latest snapshot.
    pub must_load: bool,
    /// The encoded snapshots that followers are receiving.
    spools: BTreeMap<EntryId, Vec<u8>>,
}

impl<S: Storage> Driver<S> {
    /// Creates a driver without any work.
    pub fn new(storage: S) -> Self {
        let (recall, unsynced, checkpoints, jobs, fetches, must_load, spools) = Default::default();
        Self { storage, recall, unsynced, checkpoints, jobs, fetches, must_load, spools }
    }

    /// Moves the work in `effects` to the queues.
    pub fn accept(&mut self, effects: &mut Effects) {
        if let Some(recall) = effects.recall.take() {
            self.recall = *recall;
        }
        if let Some(write) = effects.write.take() {
            self.unsynced.push_back(write);
        }
        self.must_load |= effects.load.take().is_some();
        if !effects.jobs.is_empty() || !effects.fetches.is_empty() {
            self.jobs.extend(effects.jobs.drain(..));
            self.fetches.extend(effects.fetches.drain(..));
        }
    }

    /// Loses all work, as a crash does.
    pub fn crash(&mut self) {
        (self.unsynced, self.checkpoints, self.jobs, self.fetches) = Default::default();
        (self.must_load, self.spools) = Default::default();
    }

    /// Does all the work at once, and passes each result to `report`.
    pub fn finish(&mut self, mut report: impl FnMut(Input)) {
        self.run_jobs(|_| true, &mut report);
        if let Some(seq) = self.sync(usize::MAX) {
            report(Input::Persisted(seq));
        }
        self.finish_checkpoints(&mut report);
        self.finish_reads(usize::MAX, report);
    }

    /// Runs the jobs that `can_run`.
    pub(crate) fn run_jobs(
        &mut self,
        can_run: impl Fn(&Job) -> bool,
        mut report: impl FnMut(Input),
    ) {
        for _ in 0..self.jobs.len() {
            match self.jobs.pop_front() {
                Some(job) if can_run(&job) => report(Input::JobDone(job.run())),
                held => self.jobs.extend(held),
            }
        }
    }

    /// Makes up to `count` of the oldest writes durable, and returns the last of them.
    pub fn sync(&mut self, count: usize) -> Option<WriteSeq> {
        let mut last = None;
        for _ in 0..count {
            let Some(write) = self.unsynced.pop_front() else { break };
            last = Some(write.seq);
            if let Some(checkpoint) = &write.snapshot {
                self.checkpoints.push_back(checkpoint.clone());
            }
            self.storage.write(write);
        }
        last
    }

    /// Completes the checkpoints of the durable writes.
    pub fn finish_checkpoints(&mut self, mut report: impl FnMut(Input)) {
        while let Some(snapshot) = self.checkpoints.pop_front() {
            report(self.storage.checkpoint(*snapshot).into());
        }
    }

    /// Runs the fetches, and loads the snapshot that the replica waits for. A chunk of a snapshot
    /// has at most `chunk_bytes`.
    pub fn finish_reads(&mut self, chunk_bytes: usize, mut report: impl FnMut(Input)) {
        while let Some(fetch) = self.fetches.pop_front() {
            self.fetch(fetch, chunk_bytes).into_iter().for_each(&mut report);
        }
        if std::mem::take(&mut self.must_load)
            && let Some(snapshot) = self.storage.load()
        {
            report(Input::SnapshotLoaded(Box::new(snapshot)));
        }
    }

    /// Runs one fetch, and returns its result if it has one.
    pub fn fetch(&mut self, fetch: Fetch, chunk_bytes: usize) -> Option<Input> {
        Some(Input::Fetched(match fetch {
            Fetch::Entries(read) => Fetched::Entries(read, self.storage.read_log(read.range)),
            Fetch::Spool(spooled) => {
                let last = spooled.meta.last;
                self.spools.insert(last, snapshot::encode(&spooled.meta, &spooled.store));
                return Some(StorageInput::CloneReleased(CloneHolder::Transfer(last)).into());
            }
            Fetch::Discard(last) => return self.spools.remove(&last).and(None),
            Fetch::Chunk(request) => {
                let offset = usize::try_from(request.offset).unwrap_or(usize::MAX);
                let rest = self.spools.get(&request.last)?.get(offset..).unwrap_or_default();
                let data = &rest[..rest.len().min(chunk_bytes)];
                let (data, done) = (Bytes::copy_from_slice(data), data.len() == rest.len());
                Fetched::Chunk { request, data, done }
            }
        }))
    }
}
