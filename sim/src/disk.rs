//! A simulated disk that holds the real bytes of the write-ahead log (WAL).
//!
//! Writes queue in memory while an fsync is in flight, and the next fsync covers all of them (group
//! commit). A crash keeps synced data. Any part of the unsynced data may survive, because a page
//! cache writes back in any order. Snapshots are the exception: each is synced before the record
//! that refers to it, so it survives completely or not at all.

mod corruption;
mod files;
mod old_entries;
mod pages;
mod values;

pub(crate) use files::Checkpoint;
pub(crate) use values::{
    BadBytes, MISSING, ValueFiles, during_outage, lacks_a_file, with_bad_bytes,
};

use crate::disk::files::{Files, Identity, written};
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::Hold;
use raft_kv_consensus::{Durable, SnapshotMeta};
use raft_kv_log::wal::snapshot::Decoder;
use raft_kv_log::wal::{
    DiskWrite, LogIndex, LogRetention, Op, Owner, Rebuild, Replay, ReplayError, Replayed, Snapshot,
    Tail, Wal,
};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, Revision, WriteSeq};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle::Record;
use raft_kv_store::journal::StoreFiles;
use raft_kv_store::journal::undo::UndoSettings;
use std::time::Duration;

/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;

/// The idle time after which a sync marker is appended to the log, as in the native node.
const SYNC_MARKER_DELAY: Duration = Duration::from_millis(100);

/// A node's data directory and its writes in flight.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    owner: Owner,
    segment_bytes: u64,
    /// The files that are guaranteed to survive a crash.
    synced: Files,
    /// The operations issued since the last sync, in order.
    unsynced: Vec<Op>,
    /// The sync in flight.
    syncing: Option<Batch>,
    /// The work that is queued for the next sync.
    waiting: Vec<Append>,
    /// The operations that were unsynced at the last crash.
    interrupted: Vec<Op>,
    /// A pending [`Op::Retire`], executed with the next sync or sync marker.
    retiring: Option<(u64, Option<EntryId>)>,
    /// The WAL writer; `None` while the node is down.
    wal: Option<Wal>,
    /// Where the entries are, including those that are not synced yet.
    index: LogIndex,
    /// Which retired segments to keep.
    retention: LogRetention,
    /// The time of the last sync, start or resumption from a pause.
    idle_since: Instant,
    /// The commit index that the next sync marker will record.
    commit: Index,
    /// An earlier copy of this incarnation's files.
    backup: Option<Box<Files>>,
    /// Whether corruption was injected since the node last started.
    is_corrupt: bool,
    pub(crate) bad_bytes: BadBytes,
    /// How the node stores the values of a state that it loads.
    pub(crate) value_limits: ValueLimits,
}

/// Something that a driver appends to the log.
#[derive(Clone, Debug)]
pub(crate) enum Append {
    /// A write of the replica.
    Write(Box<DiskWrite>),
    /// A checkpoint that was prepared in the background. Its files are stored, and then logged.
    Checkpoint(Box<Snapshot>),
    /// The first record of a new segment, with which the purge of this entry begins.
    NewSegment(Index),
}

/// What one sync makes durable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Batch {
    /// The replica's latest write, if the batch has any.
    pub(crate) write: Option<WriteSeq>,
    /// The last entry of the background checkpoint, if the batch logs one.
    pub(crate) checkpoint: Option<EntryId>,
    /// The latest purge for which the batch starts a segment, and the number of that.
    pub(crate) new_segment: Option<(Index, u64)>,
}

/// The result of reading a data directory without modifying it.
pub(crate) struct Found {
    pub(crate) durable: Durable,
    /// The latest snapshot, including its store.
    pub(crate) snapshot: Option<Snapshot>,
    replayed: Replayed,
    index: LogIndex,
}

impl Found {
    /// See [`Tail::is_last_record_corrupt`].
    pub(crate) fn is_last_record_corrupt(&self) -> bool {
        self.replayed.tail.is_last_record_corrupt
    }
}

/// The state that a node starts with.
pub(crate) struct Recovered {
    pub(crate) durable: Durable,
    /// The snapshot to load.
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether the log ended in a torn write.
    pub(crate) torn: bool,
    /// Whether recovery left a stale record behind; see [`Disk::has_stale_record`].
    pub(crate) has_stale_record: bool,
}

impl Disk {
    /// An empty data directory for a new incarnation.
    pub(crate) fn new(owner: Owner, segment_bytes: u64, is_initial_member: bool) -> Self {
        let identity = Identity { is_initial_member, ..Identity::default() };
        Self {
            owner,
            segment_bytes,
            synced: Files { identity, ..Files::default() },
            unsynced: Vec::new(),
            syncing: None,
            waiting: Vec::new(),
            interrupted: Vec::new(),
            retiring: None,
            wal: None,
            index: LogIndex::default(),
            retention: LogRetention::ALL,
            idle_since: Instant(0),
            commit: Index(0),
            backup: None,
            is_corrupt: false,
            bad_bytes: BadBytes::new(),
            value_limits: ValueLimits::default(),
        }
    }

    /// The salt of the log's checksums, which differs between incarnations.
    fn salt(&self) -> u32 {
        self.owner.incarnation.0 as u32
    }

    /// The incarnation that owns the directory.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.owner.incarnation
    }

    /// The number of times that this incarnation has started.
    pub(crate) fn starts(&self) -> u64 {
        self.synced.identity.starts
    }

    /// Whether this incarnation was created with the list of initial members.
    pub(crate) fn is_initial_member(&self) -> bool {
        self.synced.identity.is_initial_member
    }

    /// Records that this incarnation joins its cluster instead.
    pub(crate) fn give_up_bootstrap(&mut self) {
        self.synced.identity.is_initial_member = false;
    }

    /// Whether the directory may lack something that its node has promised.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.record().holds.contains(Hold::Unconfirmed)
    }

    /// Makes this a directory that its node recognizes as a copy.
    pub(crate) fn mark_as_copy(&mut self) {
        self.synced.identity.record.holds.set(Hold::Unconfirmed, true);
    }

    /// The content of the marker `hold`.
    pub(crate) fn record(&self) -> &Record {
        &self.synced.identity.record
    }

    pub(crate) fn store(&mut self, record: Record) {
        self.synced.identity.record = record;
    }

    /// Makes the next start the one with this number.
    pub(crate) fn skip_to_start(&mut self, number: u32) {
        self.synced.identity.starts = u64::from(number) - 1;
    }

    /// Whether corruption was injected since the node last started.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt
    }

    /// An empty disk for a new incarnation of the same node.
    pub(crate) fn wiped(&self, incarnation: Incarnation, is_initial_member: bool) -> Self {
        let owner = Owner { incarnation, ..self.owner };
        Self::new(owner, self.segment_bytes, is_initial_member)
    }

    /// Takes a backup of the synced files.
    pub(crate) fn take_backup(&mut self) {
        self.backup = Some(Box::new(self.synced.clone()));
    }

    /// A disk restored from the backup, or `None` if no backup was taken.
    pub(crate) fn restore_backup(&self) -> Option<Self> {
        let backup = self.backup.as_deref()?;
        let synced = backup.clone();
        Some(Self { synced, backup: self.backup.clone(), ..self.wiped(self.incarnation(), false) })
    }

    /// Reads the directory without modifying it. The error describes what is corrupt or missing.
    pub(crate) fn read(&self) -> Result<Found, String> {
        if self.synced.identity.is_corrupt {
            return Err("its identity file is corrupt".to_owned());
        }
        let mut replay = self.synced.replay(self.salt()).map_err(|error| error.to_string())?;
        let (index, earlier_terms) = replay.take_index();
        let mut replayed = replay.finish().map_err(|error| error.to_string())?;
        let snapshot =
            replayed.snapshot.as_ref().map(|meta| self.read_snapshot(meta)).transpose()?;
        let entries = std::mem::take(&mut replayed.entries);
        let (hard_state, commit) = (replayed.hard_state, replayed.commit);
        let durable = Durable {
            hard_state,
            snapshot: replayed.snapshot.clone(),
            entries,
            commit,
            earlier_terms,
        };
        Ok(Found { durable, snapshot, replayed, index })
    }

    /// Reads the snapshot that the log describes as `meta`. All its value files must be there.
    pub(crate) fn read_snapshot(&self, meta: &SnapshotMeta) -> Result<Snapshot, String> {
        let snapshot = self.decode_snapshot(meta)?;
        let unreadable = snapshot.store.values().files().unreadable().next();
        unreadable.map_or(Ok(snapshot), |corruption| Err(corruption.to_string()))
    }

    /// Like [`Disk::read_snapshot`], but the store may list files that could not be opened.
    pub(crate) fn decode_snapshot(&self, meta: &SnapshotMeta) -> Result<Snapshot, String> {
        let last = meta.last;
        let file = self.synced.snapshots.get(&last);
        let file = file.ok_or_else(|| format!("snapshot {last} is missing"))?;
        let mut decoder = Decoder::for_node(self.value_limits);
        let decoded = decoder.push(&file.read());
        let snapshot = decoded.and_then(|()| decoder.finish_in(&self.synced.values, &|| true));
        let snapshot = snapshot.map_err(|error| format!("snapshot {last} is {error}"))?;
        if snapshot.meta != *meta {
            return Err(format!("snapshot {last} does not match its log record"));
        }
        Ok(snapshot)
    }

    /// Moves the values of a state that the node is loading into files, if they are many.
    pub(crate) fn spill(&mut self, loaded: &mut Snapshot) {
        loaded.store.values_mut().spill(&mut self.synced.values).expect("the disk has space");
    }

    /// Takes the local snapshot that has become durable since the last call, if any.
    pub(crate) fn take_checkpoint(&mut self) -> Option<Checkpoint> {
        self.synced.unreported.take()
    }

    /// Notes that the node has been told of the checkpoint with these `files`.
    pub(crate) fn on_checkpoint_reported(&mut self, files: &StoreFiles) {
        self.synced.values.on_committed(files);
    }

    /// See [`ValueFiles::delete_unheld`].
    pub(crate) fn delete_undo_files(
        &mut self,
        own: &StoreFiles,
        released: Revision,
        random: &mut Random,
    ) -> bool {
        self.synced.values.delete_unheld(own, released, random)
    }

    /// The total length of the value files and the journal in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.synced.values.bytes()
    }

    /// Gives every later checkpoint room for all its rewrites.
    pub(crate) fn end_shortages(&mut self) {
        self.synced.always_has_room = true;
    }

    /// Leaves the next checkpoint no room to rewrite any value file.
    pub(crate) fn deny_next_rewrites(&mut self) {
        self.synced.denies_next_rewrites = true;
    }

    /// Makes the next checkpoint plan for a disk that has `free_bytes`, or else for any disk.
    pub(crate) fn set_free_bytes(&mut self, free_bytes: Option<u64>) {
        self.synced.free_bytes = free_bytes;
    }

    /// See [`ValueFiles::held_bytes`].
    pub(crate) fn held_bytes(&self, own: Option<&StoreFiles>, released: Revision) -> u64 {
        self.synced.values.held_bytes(own, released)
    }

    /// The total length of the segments that recovery needs, in bytes.
    pub(crate) fn live_log_bytes(&self) -> u64 {
        let live = self.synced.segments.range(self.first_live_segment()..);
        live.map(|(_, segment)| segment.len() as u64).sum()
    }

    /// Writes the files of a checkpoint that then fails, so that no snapshot lists them.
    pub(crate) fn fail_checkpoint(&mut self, snapshot: &Snapshot) {
        self.synced.write_files(&mut snapshot.clone());
    }

    /// Lets the [crash](Disk::crash) that follows interrupt a checkpoint in the background. Its
    /// files and its snapshot may be stored, but it is not logged.
    pub(crate) fn interrupt_checkpoint(&mut self, snapshot: Box<Snapshot>) {
        self.unsynced.push(Op::StoreSnapshot(snapshot));
    }

    /// The first segment that recovery needs.
    pub(crate) fn first_live_segment(&self) -> u64 {
        let oldest = self.synced.segments.keys().next().copied();
        self.retiring.map(|(segment, _)| segment).or(oldest).unwrap_or_default()
    }

    /// Whether a retired segment with a lower number than `segment` is still kept.
    pub(crate) fn has_retired_before(&self, segment: u64) -> bool {
        self.synced.retired.keys().next().is_some_and(|oldest| *oldest < segment)
    }

    /// The latest purge that this directory records as complete.
    pub(crate) fn purged(&self) -> Index {
        self.synced.purged
    }

    /// Durably records that the purge of entry `index` is complete.
    pub(crate) fn record_purge(&mut self, index: Index) {
        self.synced.purged = index;
    }

    /// Applies the log up to entry `last` to the `checkpoint`. See [`Rebuild`] for the rest.
    pub(crate) fn rebuild(
        &mut self,
        mut checkpoint: Snapshot,
        last: Index,
        undo: Option<UndoSettings>,
    ) -> Result<Snapshot, ReplayError> {
        checkpoint.store.values_mut().set_limits(self.value_limits);
        let mut rebuild = Rebuild::new(self.salt(), checkpoint, last, undo);
        for (number, segment) in &self.synced.segments {
            rebuild.push(*number, &segment.read())?;
            let spilled = rebuild.store_mut().values_mut().spill(&mut self.synced.values);
            spilled.expect("the disk has space");
        }
        rebuild.finish()
    }

    /// Opens the WAL for writing. Erases a torn tail and deletes unreferenced snapshots.
    pub(crate) fn open(
        &mut self,
        now: Instant,
        found: Found,
        sometimes: &mut Sometimes,
    ) -> Recovered {
        let Found { durable, snapshot, replayed, index } = found;
        (self.index, self.retention) = (index, LogRetention::ALL);
        self.wal = Some(Wal::resume(self.owner, self.salt(), self.segment_bytes, &replayed));
        self.synced.identity.starts += 1;
        self.synced.value_limits = self.value_limits;
        (self.idle_since, self.is_corrupt) = (now, false);
        let tail = &replayed.tail;
        sometimes.hit_if(tail.torn, Point::TornTail);
        if tail.torn {
            self.synced.repair(tail);
        }
        let last = replayed.snapshot.as_ref().map(|meta| meta.last);
        let is_referenced = |name: &EntryId| Some(*name) == last;
        sometimes
            .hit_if(!self.synced.snapshots.keys().all(is_referenced), Point::SnapshotUnreferenced);
        self.synced.snapshots.retain(|name, _| is_referenced(name));
        let listed = snapshot.as_ref().map(|loaded| loaded.store.files()).unwrap_or_default();
        self.synced.values.on_stored(&listed);
        self.synced.values.on_committed(&listed);
        sometimes.hit_if(self.synced.values.retire(), Point::ValueFileUnreferenced);
        self.synced.unreported = None;
        let is_haunted = self.has_stale_record(tail);
        self.interrupted.clear();
        self.synced.received.clear();
        Recovered { durable, snapshot, torn: tail.torn, has_stale_record: is_haunted }
    }

    /// Whether an unsynced record survives beyond the end of the log, where it would become valid
    /// again if the lost write before it were repeated byte for byte.
    fn has_stale_record(&self, tail: &Tail) -> bool {
        let end = tail.segments.last().map(|(number, _)| (*number, tail.offset));
        let is_next = |op: &&Op| match op {
            Op::Write { number, offset, .. } => Some((*number, *offset)) == end,
            _ => false,
        };
        let Some(next) = self.interrupted.iter().find(is_next) else { return false };
        let mut again = self.synced.clone();
        again.execute(next.clone());
        let length = written(next).len() as u64;
        again
            .replay(self.salt())
            .and_then(Replay::finish)
            .is_ok_and(|replayed| replayed.tail.offset > tail.offset + length)
    }

    /// Queues work for the next sync.
    pub(crate) fn append(&mut self, work: Append) {
        self.waiting.push(work);
    }

    /// Starts a sync of all queued work. Returns false if there is none or a sync is in flight.
    pub(crate) fn begin_sync(&mut self, sometimes: &mut Sometimes) -> bool {
        if self.syncing.is_some() || self.waiting.is_empty() {
            return false;
        }
        sometimes.hit_if(self.waiting.len() > 1, Point::GroupCommit);
        self.retire(sometimes);
        let wal = self.wal.as_mut().expect("only a running node writes");
        let batch = self.syncing.insert(Batch::default());
        for work in self.waiting.drain(..) {
            match work {
                Append::Write(write) => {
                    batch.write = Some(write.seq);
                    let ops = wal.append(&write);
                    self.index.add_write(&write, &ops);
                    self.unsynced.extend(ops);
                }
                Append::Checkpoint(snapshot) => {
                    batch.checkpoint = Some(snapshot.meta.last);
                    let ops = wal.append_stored_snapshot(snapshot.meta.clone());
                    self.unsynced.push(Op::StoreSnapshot(snapshot));
                    self.unsynced.extend(ops);
                }
                Append::NewSegment(purge) => {
                    let ops = wal.append_new_segment();
                    let Some(Op::OpenSegment { number, .. }) = ops.first() else {
                        unreachable!("a segment is opened before it is written to")
                    };
                    batch.new_segment = Some((purge, *number));
                    self.unsynced.extend(ops);
                }
            }
        }
        true
    }

    /// Completes the sync in flight, and returns what is now durable.
    pub(crate) fn finish_sync(&mut self, now: Instant, sometimes: &mut Sometimes) -> Batch {
        self.persist(sometimes);
        self.idle_since = now;
        self.syncing.take().expect("a sync is in flight")
    }

    fn persist(&mut self, sometimes: &mut Sometimes) {
        for op in self.unsynced.drain(..) {
            self.synced.record_coverage(&op, self.segment_bytes, sometimes);
            match op {
                Op::Retire { segment, snapshot } => self.retiring = Some((segment, snapshot)),
                op => self.synced.execute(op),
            }
        }
        sometimes.hit_if(self.synced.has_spilled, Point::ValuesSpilled);
        self.wal.as_mut().expect("only a running node syncs").on_synced();
    }

    /// Retires the files that the latest synced checkpoint has made obsolete.
    pub(crate) fn retire(&mut self, sometimes: &mut Sometimes) {
        if let Some((segment, snapshot)) = self.retiring.take() {
            self.synced.execute(Op::Retire { segment, snapshot });
            self.recycle(sometimes);
        }
    }

    /// Sets the commit index for the next sync marker. Ignored once the disk has been idle for
    /// [`SYNC_MARKER_DELAY`], because a real node would have written the sync marker already.
    pub(crate) fn note_commit(&mut self, now: Instant, commit: Index) {
        if now - self.idle_since < SYNC_MARKER_DELAY {
            self.commit = commit;
        }
    }

    /// Catches up on an idle disk's background work. After [`SYNC_MARKER_DELAY`] it retires old
    /// files and appends a sync marker, which lets recovery tell corruption of the last record from
    /// a torn tail.
    ///
    /// Nothing waits for a sync marker, so it needs no timer: the simulator calls this lazily,
    /// before a write or a disk fault.
    pub(crate) fn run_idle_work(&mut self, now: Instant, sometimes: &mut Sometimes) {
        let is_idle = self.syncing.is_none() && now - self.idle_since >= SYNC_MARKER_DELAY;
        let Some(wal) = self.wal.as_mut().filter(|_| is_idle) else { return };
        self.unsynced = wal.append_sync_marker(self.commit).unwrap_or_default();
        if !self.unsynced.is_empty() {
            sometimes.hit(Point::SyncMarkerWritten);
            self.retire(sometimes);
            self.persist(sometimes);
        }
    }

    /// Restarts the idle timer after a pause, during which the node could not write a sync marker.
    pub(crate) fn reset_idle_timer(&mut self, now: Instant) {
        self.idle_since = now;
    }

    /// Whether any write is queued or being synced.
    pub(crate) fn has_writes_in_flight(&self) -> bool {
        self.syncing.is_some() || !self.waiting.is_empty()
    }

    /// Simulates a power failure. Unsynced data is lost, kept or partly kept, at random.
    pub(crate) fn crash(&mut self, random: &mut Random, sometimes: &mut Sometimes) {
        self.wal = None;
        self.syncing = None;
        self.waiting.clear();
        if let Some((segment, snapshot)) = self.retiring.take() {
            self.synced.retire_some(segment, snapshot, random);
        }
        let ops = std::mem::take(&mut self.unsynced);
        self.interrupted.clone_from(&ops);
        let issued = random.between(0, ops.len() as u64) as usize;
        let mode = random.pick(&[
            CrashMode::Lost,
            CrashMode::Kept,
            CrashMode::Torn,
            CrashMode::Scattered,
            CrashMode::NewFilesLost,
        ]);
        let torn = random.below(issued as u64) as usize;
        // A checkpoint may have written its value files, and not yet its snapshot.
        let unfinished = ops.get(issued).cloned();
        for (number, op) in ops.iter().enumerate() {
            match op {
                Op::Write { .. } => sometimes.hit(Point::CrashDuringLogWrite),
                Op::OpenSegment { .. } => sometimes.hit(Point::CrashDuringNewSegment),
                Op::Receive { .. } => sometimes.hit(Point::CrashDuringReceivedChunk),
                Op::StoreSnapshot(_) => {
                    sometimes.hit_if(number < issued, Point::CrashAfterCheckpointFile);
                }
                Op::StoreReceived(_) | Op::Retire { .. } => {}
            }
        }
        for (number, op) in ops.into_iter().take(issued).enumerate() {
            match (mode, &op) {
                // Files are retired only after the sync, which never finished. A snapshot has its
                // own sync.
                (_, Op::Retire { .. }) => {}
                (_, Op::StoreSnapshot(_) | Op::Receive { .. } | Op::StoreReceived(_))
                | (CrashMode::Kept, _) => self.synced.execute(op),
                (CrashMode::Lost, _) | (CrashMode::NewFilesLost, Op::OpenSegment { .. }) => {}
                (CrashMode::NewFilesLost, _) => self.synced.execute(op),
                (CrashMode::Torn, _) if number > torn => {}
                (CrashMode::Torn, _) if number < torn => self.synced.execute(op),
                (CrashMode::Torn, _) => {
                    let kept = random.below(1 << 16) as usize % (written(&op).len() + 1);
                    self.synced.execute_partially(op, |at| at < kept);
                }
                (CrashMode::Scattered, Op::OpenSegment { .. }) if random.chance(300_000) => {}
                (CrashMode::Scattered, _) => {
                    let sectors = written(&op).end / SECTOR_BYTES + 1;
                    let start = written(&op).start;
                    let kept: Vec<bool> = (0..sectors).map(|_| random.chance(500_000)).collect();
                    self.synced.execute_partially(op, |at| kept[(start + at) / SECTOR_BYTES]);
                }
            }
        }
        if let Some(Op::StoreSnapshot(mut snapshot)) = unfinished {
            sometimes
                .hit_if(snapshot.store.values().dirty_bytes() > 0, Point::CrashDuringValueFiles);
            self.synced.write_files(&mut snapshot);
        }
    }
}

/// What a crash does to the unsynced writes.
#[derive(Clone, Copy, Debug)]
enum CrashMode {
    Lost,
    Kept,
    /// A prefix survives, cut at an arbitrary byte.
    Torn,
    /// A random subset of the sectors survives.
    Scattered,
    /// All data survives, but the directory entries of new files do not.
    NewFilesLost,
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::HardState;
    use raft_kv_protocol::id::{ClusterId, NodeId, Term};

    /// A disk that has lost the first of two writes and kept the second.
    fn disk_with_a_hole() -> Disk {
        let owner = Owner { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
        let mut disk = Disk::new(owner, 4 << 10, true);
        let found = disk.read().expect("an empty disk is readable");
        disk.open(Instant(0), found, &mut Sometimes::default());
        for term in [1, 2] {
            let hard_state = Some(HardState { term: Term(term), vote: None });
            let write = DiskWrite { seq: WriteSeq(term), hard_state, ..DiskWrite::default() };
            disk.append(Append::Write(Box::new(write)));
        }
        disk.begin_sync(&mut Sometimes::default());
        disk.interrupted = std::mem::take(&mut disk.unsynced);
        let lost = disk.interrupted.iter().position(|op| matches!(op, Op::Write { .. }));
        for (position, op) in disk.interrupted.clone().into_iter().enumerate() {
            if Some(position) != lost {
                disk.synced.execute(op);
            }
        }
        disk
    }

    #[test]
    fn an_unrepaired_torn_tail_is_reported() {
        let has_stale_record = |adjust: fn(&mut Tail)| {
            let mut disk = disk_with_a_hole();
            let mut found = disk.read().expect("a torn tail is not corruption");
            assert!(found.replayed.tail.torn && !found.is_last_record_corrupt());
            adjust(&mut found.replayed.tail);
            disk.open(Instant(1), found, &mut Sometimes::default()).has_stale_record
        };
        assert!(!has_stale_record(|_| ()));
        assert!(has_stale_record(|tail| tail.torn = false));
    }
}
