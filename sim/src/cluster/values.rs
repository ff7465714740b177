//! Runs the nodes' jobs on disks that corrupt files, and stands in for the backups that find the
//! corruption.

use crate::checker::Check;
use crate::cluster::fault_atlas::Loss;
use crate::cluster::state::Cluster;
use crate::disk::{BadBytes, MISSING, lacks_a_file, with_bad_bytes};
use crate::sometimes::Point;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::request::Wait;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle;
use raft_kv_replica::storage::{CloneHolder, StorageInput};
use raft_kv_replica::{Effects, Input, Job, JobKind, Replica, Stop};
use std::collections::BTreeSet;

/// A disk gets no further corruption while it has this many bad bytes.
const BAD_BYTES_MAX: usize = 3;

/// The probability that a bad byte is in a journal file.
const JOURNAL_PPM: u32 = 250_000;

impl Cluster {
    /// What a node's disk reads wrongly. It heals when the faults end, because the last copy of a
    /// value may have been hit.
    pub(super) fn bad_bytes_of(&self, index: usize) -> BadBytes {
        self.nodes[index].disk.bad_bytes.clone()
    }

    /// Runs a job, perhaps after another byte of a value file is corrupt.
    pub(super) fn run_job(&mut self, index: usize, job: Job) -> Check {
        if self.is_file_corrupt() {
            self.corrupt_value_file(index);
        }
        let point = match job.kind() {
            JobKind::Load => Some(Point::ColdRead),
            JobKind::WatchLoad => Some(Point::ColdWatch),
            JobKind::Scrub => Some(Point::ValuesScrubbed),
            JobKind::Copy => Some(Point::ValueCopied),
            _ => None,
        };
        point.into_iter().for_each(|point| self.coverage.sometimes.hit(point));
        if job.kind() == JobKind::Copy {
            self.on_values_copied();
        }
        let node = &self.nodes[index];
        let result = with_bad_bytes(self.bad_bytes_of(index), || job.run());
        self.deliver(node.id, Input::JobDone(result))
    }

    /// Flips a bit in one of the node's value files or journal files, or loses the whole file.
    pub(crate) fn corrupt_value_file(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return };
        let all = replica.store().files();
        let revision = replica.store().revision();
        node.disk.bad_bytes.retain(|(file, _)| all.numbers().any(|number| number == *file));
        let is_journal = node.undo.is_some() && self.storage_random.chance(JOURNAL_PPM);
        let files: Vec<_> =
            if is_journal { all.journal().collect() } else { all.values().iter().collect() };
        if files.is_empty() || node.disk.bad_bytes.len() >= BAD_BYTES_MAX {
            return;
        }
        // A node has to give up its history as far as the newest of several corrupt files.
        let count = if is_journal { self.fetch_random.pick(&[1, BAD_BYTES_MAX]) } else { 1 };
        let mut corrupt = BTreeSet::new();
        for _ in 0..count {
            let (number, file) = self.fetch_random.pick(&files);
            let offset = self.fetch_random.below(file.length());
            let place = self.fetch_random.pick(&[offset, offset, MISSING]);
            node.disk.bad_bytes.insert((number, place));
            corrupt.insert(number);
        }
        self.coverage.sometimes.hit_if(corrupt.len() > 1, Point::UndoFilesCorrupt);
        if is_journal {
            self.excuse_corrupt_journal(index, revision);
        } else {
            self.checker.on_corrupt_value_file(node.id);
        }
    }

    /// Starts a node without its data if it asks for that, unless the faults so far make that one
    /// too many. The node then waits until its disk heals.
    pub(super) fn resync_if_needed(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        match node.stop.filter(|_| node.replica.is_some()) {
            Some(stop @ Stop::Resync(_)) if self.atlas().may_lose(index, Loss::Detected) => {
                self.reconsider(index, Some(lifecycle::Event::Stop(stop)))
            }
            Some(stop @ Stop::Outvoted(_)) => {
                self.reconsider(index, Some(lifecycle::Event::Stop(stop)))
            }
            _ => Ok(()),
        }
    }

    /// Reads all values from a clone of a node's state, as a backup does, and reports any
    /// corruption.
    pub(crate) fn back_up_values(&mut self, index: usize) -> Check {
        let id = Ticket(self.now.0);
        let Some(replica) = &mut self.nodes[index].replica else { return Ok(()) };
        // The values are read now, from the same state that the node's next effects will have.
        let Some(snapshot) = replica.clone_state() else { return Ok(()) };
        replica.step(Instant(0), Input::Backup(id));
        self.hold_clone(index, CloneHolder::Backup(id));
        let node = &self.nodes[index];
        let Err(corruption) =
            with_bad_bytes(self.bad_bytes_of(index), || snapshot.store.verify_values())
        else {
            return Ok(());
        };
        self.checker.check_corruption(node.id)?;
        self.deliver(node.id, Input::Storage(StorageInput::Corruption(corruption)))
    }

    /// Whether a node has started without one of its value files, and has not repaired it yet.
    pub(super) fn lacks_value_file(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        let loading = node.loading.as_ref().map(|snapshot| &snapshot.store);
        let mut stores = node.replica().map(Replica::store).into_iter().chain(loading);
        stores.any(lacks_a_file)
    }

    /// Records the coverage points for the values in a node's `effects`, and for its waits.
    pub(super) fn note_values(&mut self, index: usize, effects: &Effects) {
        if let Some(replica) = self.nodes[index].replica().filter(|_| !effects.reply.is_empty()) {
            for (reason, waited_us) in Wait::ALL.into_iter().zip(replica.waits().waited_us) {
                let point = match reason {
                    Wait::Space => Point::WaitedForSpace,
                    Wait::Window => Point::WaitedForWindow,
                    Wait::Congestion => Point::WaitedForCongestion,
                    Wait::Pace => Point::WaitedForPace,
                    Wait::Checkpoint => Point::WaitedForCheckpoint,
                };
                self.coverage.sometimes.hit_if(waited_us > 0, point);
            }
        }
        let is_corrupt = |it: &(_, _)| it.1 == Err(Error::CorruptValue);
        let is_lost = |(_, response): &(_, _)| matches!(response, Err(Error::LostChange { .. }));
        self.coverage.sometimes.hit_if(effects.reply.iter().any(is_lost), Point::UndoValueLost);
        self.coverage.sometimes.hit_if(effects.reply.iter().any(is_corrupt), Point::ValueCorrupt);
    }
}
