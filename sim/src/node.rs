//! A simulated node: a replica with its disk, clock and inbox.

use crate::checker::{Check, check_assertions};
use crate::checkpoints::Checkpoints;
use crate::clock::Clock;
use crate::disk::Disk;
use crate::memory::Memory;
use crate::queue::Key;
use crate::shared_reads::SharedReads;
use crate::undo::UndoDisk;
use crate::volumes::Volumes;
use raft_kv_consensus::Durable;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Process, StartId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle::Running;
use raft_kv_replica::link::Links;
use raft_kv_replica::{Input, LogUpkeep, Recall, Replica, Stop};
use std::collections::BTreeMap;
use std::time::Duration;

/// Inbox capacity. Further inputs are dropped, as by a full socket buffer. A node reaches this
/// limit during a long pause.
const INBOX_MAX: usize = 10_000;

/// The highest cluster version of a build that has yet to be upgraded. A cluster with the data of
/// release 0.4 lacks all these commands, until its upgrade is finalized.
pub(crate) const OLD_BUILD_VERSION: u32 = 4;

/// A time in which the reads of a node's files hang or fail, although the files are intact.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadOutage {
    pub(crate) ends_at: Instant,
    /// Whether the reads fail, and are repeated.
    pub(crate) has_errors: bool,
    /// Whether the replica has been told of a read that is in progress.
    pub(crate) is_reported: bool,
}

/// What a node does in one turn of its driver.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    /// How many inputs it steps.
    pub(crate) count: usize,
    /// Whether its timer follows them.
    pub(crate) wake: bool,
    /// Whether to fail instead of passing it an input that would trigger an assertion.
    pub(crate) guard: bool,
    /// Whether the small reads among them share barriers.
    pub(crate) shares_reads: bool,
}

/// A simulated node, which may be up or down.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) id: NodeId,
    pub(crate) replica: Option<Replica>,
    /// The lifecycle of its latest run.
    pub(crate) running: Option<Running>,
    /// Set while the node is up, if the network has connections.
    pub(crate) links: Option<Links>,
    pub(crate) disk: Disk,
    /// Its undo history, and the incarnation that this belongs to.
    pub(crate) undo: Option<(Incarnation, UndoDisk)>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) clock: Clock,
    /// The node is configured with the cluster's initial members, as opposed to joining later.
    pub(crate) has_initial_members: bool,
    /// The highest cluster version that its build supports.
    pub(crate) cluster_version_max: u32,
    /// The node never finishes loading its snapshot.
    pub(crate) load_hangs: bool,
    /// No checkpoint of the node ever ends.
    pub(crate) checkpoints_hang: bool,
    /// Set while its reads of files hang or fail.
    pub(crate) read_outage: Option<ReadOutage>,
    /// The next fsync will fail.
    pub(crate) sync_fails: bool,
    /// The last entry that the node had on disk before a backup was restored.
    pub(crate) last_before_rollback: EntryId,
    /// The highest election term in which it got a vote response from an incarnation that had
    /// ended.
    pub(crate) stale_response_term: Term,
    /// The most recently seen process of each peer. This outlasts a restart.
    pub(crate) peer_processes: BTreeMap<NodeId, Process>,
    /// What its replica has asked to be kept for the next start.
    pub(crate) recall: Recall,
    /// What the latest effects of its replica have asked for.
    pub(crate) upkeep: Option<LogUpkeep>,
    pub(crate) needs_token_key: bool,
    pub(crate) stop: Option<Stop>,
    /// The disk has no free space for new commands.
    pub(crate) disk_is_full: bool,
    /// Its file systems, while their space is counted.
    pub(crate) volumes: Option<Volumes>,
    /// How many eighths of its disk other programs have taken, once that has changed.
    pub(crate) disk_eighths_taken: Option<u64>,
    /// The node has replaced a lost one, on a machine that is too small for the cluster.
    pub(crate) is_undersized: bool,
    /// The node is short of memory, and has been told to empty its cache.
    pub(crate) is_short_of_memory: bool,
    /// Whether its latest reading of the wall clock was wrong, and whether it has ever been the
    /// sole voter with such a reading.
    pub(crate) has_wrong_clock: bool,
    pub(crate) was_alone_with_wrong_clock: bool,
    /// The node fails permanently when the fault phase ends.
    pub(crate) abandoned: bool,
    /// When the current pause began.
    pub(crate) paused: Option<Instant>,
    /// The fsync latency set by a command.
    pub(crate) slow_sync: Option<Duration>,
    /// Number of times the node has started.
    pub(crate) starts: u64,
    pub(crate) memory: Memory,
    pub(crate) shared_reads: SharedReads,
    /// Inputs not yet processed.
    inbox: Vec<Input>,
    /// The snapshot that the replica has yet to load.
    pub(crate) loading: Option<Snapshot>,
    /// The encoded snapshots that followers are receiving.
    pub(crate) spools: BTreeMap<EntryId, Bytes>,
    /// The last entry of the latest of those, until all followers have caught up.
    pub(crate) spooled_at: Option<Index>,
    /// The keys of the node's scheduled events, for cancelling them.
    pub(crate) run: Option<Key>,
    pub(crate) wake: Option<(Instant, Key)>,
    pub(crate) links_wake: Option<Key>,
    pub(crate) synced: Option<Key>,
    pub(crate) loaded: Option<Key>,
}

impl Node {
    pub(crate) fn new(id: NodeId, disk: Disk, clock: Clock, cluster_version_max: u32) -> Self {
        Self {
            id,
            replica: None,
            running: None,
            links: None,
            undo: None,
            checkpoints: Checkpoints::default(),
            clock,
            has_initial_members: disk.is_initial_member(),
            cluster_version_max,
            load_hangs: false,
            checkpoints_hang: false,
            read_outage: None,
            sync_fails: false,
            last_before_rollback: EntryId::default(),
            stale_response_term: Term::default(),
            peer_processes: BTreeMap::new(),
            recall: Recall::default(),
            upkeep: None,
            needs_token_key: false,
            stop: None,
            disk_is_full: false,
            volumes: None,
            disk_eighths_taken: None,
            is_undersized: false,
            is_short_of_memory: false,
            has_wrong_clock: false,
            was_alone_with_wrong_clock: false,
            abandoned: false,
            disk,
            paused: None,
            slow_sync: None,
            starts: 0,
            memory: Memory::new(None, |_| false),
            shared_reads: SharedReads::default(),
            inbox: Vec::new(),
            loading: None,
            spools: BTreeMap::new(),
            spooled_at: None,
            run: None,
            wake: None,
            links_wake: None,
            synced: None,
            loaded: None,
        }
    }

    /// Returns the node's ID. IDs start at 1.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns whether the node is running. A paused node counts as up.
    pub fn is_up(&self) -> bool {
        self.replica.is_some()
    }

    /// Returns whether the node has ever started.
    pub fn has_started(&self) -> bool {
        self.starts > 0
    }

    /// Returns whether the node has started more than once.
    pub fn has_restarted(&self) -> bool {
        self.starts > 1
    }

    /// Returns whether the disk has no free space for new commands.
    pub fn disk_is_full(&self) -> bool {
        self.disk_is_full
    }

    /// Whether an fsync is in progress.
    pub fn is_syncing(&self) -> bool {
        self.synced.is_some()
    }

    /// Returns the clock's rate in parts per million of true time.
    pub fn clock_rate_ppm(&self) -> u64 {
        self.clock.rate_ppm()
    }

    /// Returns whether the node is paused.
    pub fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Returns the replica, or `None` while the node is down.
    pub fn replica(&self) -> Option<&Replica> {
        self.replica.as_ref()
    }

    /// Returns the state that a restart would recover now, or `None` if the disk is corrupt.
    pub fn on_disk(&self) -> Option<Durable> {
        self.disk.read().ok().map(|found| found.durable)
    }

    /// Converts true simulated time to the node's own clock.
    pub fn time(&self, now: Instant) -> Instant {
        self.clock.read(now)
    }

    /// Returns the fsync latency set by a command, if any.
    pub fn slow_sync(&self) -> Option<Duration> {
        self.slow_sync
    }

    /// Returns the incarnation of the data directory. It changes when the data is lost.
    pub fn incarnation(&self) -> Incarnation {
        self.disk.incarnation()
    }

    pub(crate) fn is_first_incarnation(&self) -> bool {
        self.incarnation() == Incarnation(self.id.0)
    }

    /// Returns the identity of the node's current process.
    pub(crate) fn process(&self) -> Process {
        // The directory's start count rolls back with a restored backup. The simulator's count does
        // not, so it serves as the process's unique ID.
        let start = StartId::new(self.disk.starts() as u32, self.starts as u32);
        Process { incarnation: self.incarnation(), start }
    }

    /// Returns whether this node rejects `process` as stale, having seen a later start of its
    /// directory.
    pub(crate) fn rejects(&self, node: NodeId, process: Process) -> bool {
        self.peer_processes.get(&node).is_some_and(|last| process.is_stale_copy_of(*last))
    }

    /// Returns whether the node believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.replica().is_some_and(|replica| replica.raft().leader() == Some(self.id))
    }

    /// Queues an input. Returns `false` if the inbox is full. Only messages and requests are
    /// dropped.
    pub(crate) fn receive(&mut self, input: Input) -> bool {
        let has_capacity = self.inbox.len() < INBOX_MAX
            || matches!(
                input,
                Input::Persisted(_)
                    | Input::DiskFull(_)
                    | Input::JobDone(_)
                    | Input::Storage(_)
                    | Input::Fetched(_)
                    | Input::Release(_)
                    | Input::Room { .. }
                    | Input::Watch { .. }
            );
        if has_capacity {
            self.inbox.push(input);
        }
        has_capacity
    }

    pub(crate) fn inbox(&self) -> impl Iterator<Item = &Input> {
        self.inbox.iter()
    }

    /// Returns the number of queued inputs.
    pub(crate) fn waiting(&self) -> usize {
        self.inbox.len()
    }

    /// Steps the replica with some of its inputs.
    pub(crate) fn work(&mut self, now: Instant, turn: Turn) -> Check {
        let Turn { count, wake, guard, shares_reads } = turn;
        let Some(replica) = &mut self.replica else { return Ok(()) };
        let now = self.clock.read(now);
        for input in self.inbox.drain(..count) {
            if guard {
                check_assertions(replica.raft(), &input)?;
            }
            let input = if shares_reads { self.shared_reads.select(input) } else { Some(input) };
            input.into_iter().for_each(|input| replica.step(now, input));
        }
        self.shared_reads.start_barriers().into_iter().for_each(|it| replica.step(now, it));
        if wake {
            replica.step(now, Input::Wake);
        }
        Ok(())
    }

    /// Finishes loading the snapshot into the replica.
    pub(crate) fn load(&mut self, now: Instant) {
        if let (Some(replica), Some(snapshot)) = (&mut self.replica, self.loading.take()) {
            replica.step(self.clock.read(now), Input::SnapshotLoaded(Box::new(snapshot)));
        }
    }

    /// Drops all in-memory state, as in a crash.
    pub(crate) fn clear_memory(&mut self) {
        self.replica = None;
        self.loading = None;
        self.checkpoints = Checkpoints::default();
        self.is_short_of_memory = false;
        self.read_outage = None;
        self.spools.clear();
        self.spooled_at = None;
        self.paused = None;
        self.shared_reads = SharedReads::default();
        self.inbox.clear();
    }

    /// Gives the node another data directory, which recalls nothing.
    pub(crate) fn replace_disk(&mut self, disk: Disk) {
        (self.disk, self.recall) = (disk, Recall::default());
        self.peer_processes.clear();
    }
}

/// Lets `replica` finish the work that it does while its driver is idle. That takes no time.
pub(crate) fn defragment(replica: &mut Replica) {
    replica.step(Instant(0), Input::Idle);
    while replica.is_defragmenting() {
        replica.step(Instant(0), Input::Idle);
    }
}
