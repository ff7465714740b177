//! The interface to the disk: batching changes into writes, tracking the writes in flight, and
//! handling a full or stalled disk. The caller performs the actual I/O.

use crate::bytes::Bytes;
use crate::collections::queue::Queue;
use crate::error::Error;
use crate::event::Event;
use crate::id::{Index, WriteSeq};
use crate::log::Log;
use crate::raft::{Inspection, Raft, Role};
use crate::storage::{SnapshotWrite, WriteBatch};
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The condition of a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskHealth {
    /// No problem is known. A hung disk is detected only once it has something to write.
    #[default]
    Healthy,
    /// The disk has no free space for commands.
    Full,
    /// The disk has completed no write for the request timeout, so it is too slow to serve any
    /// request. Installing a leader's snapshot is exempt, since it waits for a local one to be
    /// saved. An application may report a read that hangs in the same way.
    Hung,
}

impl DiskHealth {
    /// Describes a change to this condition, as a phrase that follows the node's name.
    pub fn describe_change(self) -> &'static str {
        match self {
            Self::Healthy => "has a working disk again",
            Self::Full => "has a full disk and takes no writes",
            Self::Hung => "has a hung disk",
        }
    }
}

/// The state of this node's disk writes.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    /// The sequence number of the latest submitted write.
    pub(super) submitted: WriteSeq,
    /// The writes in flight, oldest first, each with the time of its submission or of the disk's
    /// latest completion, whichever is later.
    in_flight: Queue<WriteSeq, Instant>,
    /// How long the disk took for its latest completion, at most the request timeout.
    pub(super) latency: Duration,
    /// The term or vote changed since the latest write.
    pub(super) hard_state_changed: bool,
    /// The latest snapshot has not been submitted yet.
    pub(super) snapshot_changed: bool,
    /// A leader's snapshot replaced the log since the latest write.
    pub(super) log_replaced: bool,
    /// The chunks of a leader's snapshot that have not been submitted yet.
    received: Vec<(u64, Bytes)>,
    /// The disk has been given some chunks of a snapshot, but not the last.
    pub(super) has_partial_snapshot: bool,
    /// The bytes of chunks in each write in flight.
    received_in_flight: Queue<WriteSeq, usize>,
    /// The write that installs a leader's snapshot, until it completes.
    installing: Option<WriteSeq>,
    /// The disk has no space for commands. A reserve remains for the hard state, no-ops and
    /// configurations.
    pub(super) is_full: bool,
}

impl Raft {
    /// Reports that all writes up to `seq` are durable. This releases held messages, and may win an
    /// election or advance the commit index.
    pub(super) fn persisted(&mut self, seq: WriteSeq) {
        assert!(
            seq <= self.disk.submitted,
            "`Input::Persisted({seq})` names a write that was never issued; the latest is {}",
            self.disk.submitted
        );
        self.disk.latency = self.disk_wait().min(self.config.timing.request_timeout);
        while self.disk.in_flight.pop_up_to(seq).is_some() {
            // Time spent in the queue of a working disk is no sign of a stall.
            self.disk.in_flight.values_mut().for_each(|since| *since = self.now);
        }
        while self.disk.received_in_flight.pop_up_to(seq).is_some() {}
        self.disk.installing.take_if(|write| *write <= seq);
        self.log.persisted(seq);
        let was_open = self.outbox.is_open();
        self.outbox.persisted(seq);
        if !was_open {
            self.extend_election_timer_after_fsync();
        }
        self.tally_votes();
        // The leader's own disk counts towards the quorum like a follower's (thesis §10.2.1).
        self.advance_commit();
    }

    pub(super) fn disk_full(&mut self, is_full: bool) {
        if is_full != self.disk.is_full {
            self.disk.is_full = is_full;
            self.output.events.push(Event::DiskFull { is_full });
            self.transfer_if_disk_full();
        }
    }

    /// Before campaigning with a full disk, discards the uncommitted commands that could not be
    /// written. Otherwise the new leader's no-op would be stuck behind them. This is as safe as a
    /// crash, because they were never acknowledged.
    pub(super) fn discard_unwritable_entries(&mut self) {
        let kept = self.log.submitted().max(self.commit);
        if self.disk.is_full && !self.log.has_unstable(true) && kept < self.log.last_index() {
            self.log.truncate_after(kept);
            self.drop_configurations(kept.next());
        }
    }

    /// Checks that the leader and a responsive quorum have the disk space to commit a command.
    pub(super) fn check_disk_space(&self) -> Result<(), Error> {
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        if self.disk.is_full {
            return Err(Error::DiskFull);
        }
        // Fast path: no disk is full.
        if !leader.followers.values().any(|progress| progress.is_full) {
            return Ok(());
        }
        let has_space = |voter| !leader.followers.get(&voter).is_some_and(|p| p.is_full);
        let configuration = self.configuration();
        if !configuration.has_quorum(has_space) {
            return Err(Error::DiskFull);
        }
        if configuration.has_quorum(|voter| has_space(voter) && !self.is_silent(voter)) {
            Ok(())
        } else {
            Err(Error::NoQuorum)
        }
    }

    /// Adds a chunk of a leader's snapshot to the next write. Offset 0 starts a new file.
    pub(super) fn write_chunk(&mut self, offset: u64, data: Bytes) {
        if offset == 0 {
            self.disk.received.clear();
        }
        self.disk.received.push((offset, data));
    }

    /// Whether chunks arrive faster than the disk writes them.
    pub(super) fn has_chunk_backlog(&self) -> bool {
        let waiting = self.disk.received.iter().map(|(_, data)| data.len());
        waiting.chain(self.disk.received_in_flight.values().copied()).sum::<usize>()
            > self.config.limits.inflight_bytes_max
    }

    /// Whether a leader's snapshot has replaced the log, and is not durable yet.
    pub(super) fn is_installing(&self) -> bool {
        self.disk.log_replaced || self.disk.installing.is_some()
    }

    /// Batches pending changes into the next write (group commit). Returns `None` if there is
    /// nothing to write or too many writes are in flight.
    pub(super) fn next_write(&mut self) -> Option<WriteBatch> {
        let snapshot_index = self.snapshot_last().index;
        let (disk, limits) = (&mut self.disk, &self.config.limits);
        // A local snapshot is written together with or after the last entry it includes.
        let is_covered = |log: &Log| log.submitted() >= snapshot_index;
        // Only a snapshot lets a full disk reuse its log, so the reserve takes the entries that one
        // is waiting for. A full node accepts no others meanwhile.
        let awaits_entries = disk.snapshot_changed && !disk.log_replaced && !is_covered(&self.log);
        let skips_commands = disk.is_full && !awaits_entries;
        let has_work = disk.hard_state_changed
            || !disk.received.is_empty()
            || self.log.has_unstable(skips_commands)
            || (disk.snapshot_changed && (disk.log_replaced || is_covered(&self.log)));
        if !has_work || disk.in_flight.len() >= limits.writes_max {
            return None;
        }
        disk.submitted = disk.submitted.next();
        disk.in_flight.push(disk.submitted, self.now);
        let (first, entries) =
            self.log.take_unstable(disk.submitted, limits.write_bytes_max, skips_commands);
        if disk.log_replaced {
            disk.installing = Some(disk.submitted);
        }
        if !disk.received.is_empty() {
            let bytes = disk.received.iter().map(|(_, data)| data.len()).sum();
            disk.received_in_flight.push(disk.submitted, bytes);
        }
        let snapshot_is_ready = disk.log_replaced || is_covered(&self.log);
        let has_snapshot = snapshot_is_ready && std::mem::take(&mut disk.snapshot_changed);
        let is_received = std::mem::take(&mut disk.log_replaced);
        let kind = if is_received { SnapshotWrite::Received } else { SnapshotWrite::Taken };
        Some(WriteBatch {
            seq: disk.submitted,
            hard_state: std::mem::take(&mut disk.hard_state_changed).then_some(self.hard_state),
            snapshot: self.snapshot.as_ref().filter(|_| has_snapshot).cloned().map(kind),
            received: std::mem::take(&mut disk.received),
            first,
            entries,
            commit: self.inspect().durable_commit(),
        })
    }

    /// How long the disk has had work without completing a write.
    pub(super) fn disk_wait(&self) -> Duration {
        self.disk.in_flight.front().map_or(Duration::ZERO, |(_, since)| self.now - *since)
    }

    /// Whether the disk has completed no write for the maximum election timeout. It may be hung or
    /// merely slow, so the node only postpones campaigning until the write completes.
    pub(super) fn disk_is_stalled(&self) -> bool {
        self.disk_wait() >= self.config.timing.election_timeout_max
    }
}

impl Inspection<'_> {
    /// The highest index that is both committed and durable on this node. Beyond it, the disk may
    /// still hold entries that a leader has since replaced.
    pub fn durable_commit(self) -> Index {
        self.raft.commit.min(self.raft.log.durable())
    }

    /// Whether the disk is out of space for commands.
    pub fn disk_is_full(self) -> bool {
        self.raft.disk.is_full
    }

    /// The disk's condition as of the last step, which was at most an election timeout ago.
    pub fn disk_health(self) -> DiskHealth {
        let is_hung = self.raft.disk_wait() >= self.raft.config.timing.request_timeout;
        match (self.raft.disk.is_full, is_hung && self.raft.disk.installing.is_none()) {
            (true, _) => DiskHealth::Full,
            (false, true) => DiskHealth::Hung,
            (false, false) => DiskHealth::Healthy,
        }
    }

    /// Whether the latest snapshot has yet to be submitted to the disk.
    pub fn has_snapshot_to_write(self) -> bool {
        self.raft.disk.snapshot_changed
    }
}
