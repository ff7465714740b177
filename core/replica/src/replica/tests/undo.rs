//! When a node takes a checkpoint for its compacted changes, and when it gives them up.

use super::*;
use crate::storage::{DiskCapacity, DiskSpace, Volume};
use raft_kv_protocol::api::{Delete, KeyRange, Op, UNDO_VERSION};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{FullDisk, Stall};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::checksum::crc32;
use raft_kv_store::files::MemoryDirectory;
use raft_kv_store::journal::undo::{Removal, UndoSettings};

/// A leader with an undo history, and its disk.
struct Node {
    replica: Replica,
    files: MemoryDirectory,
    /// The checkpoint that the driver has been given.
    checkpoint: Option<Box<Snapshot>>,
    removals: Vec<(u64, Removal)>,
}

impl Node {
    /// It has no capacity yet.
    fn new() -> Self {
        let replica = elected(Vec::new());
        let mut node =
            Self { replica, files: MemoryDirectory::new(), checkpoint: None, removals: Vec::new() };
        let incarnation = Incarnation(1);
        let settings = UndoSettings {
            retention: Duration::MAX,
            bytes_max: None,
            since: Index(0),
            incarnation,
        };
        node.keep_undo(settings);
        node
    }

    /// Its memory is so small that a few changes fill the backlog.
    fn with_little_memory() -> Self {
        let mut node = Self::new();
        node.replica.state.config.limits.backlog_bytes_min = 0;
        node.step(Input::Capacity(NodeId(1), Incarnation(1), 4_000));
        node.step(StorageInput::Capacity(Some(DiskCapacity::of(4_000))));
        node.wait(Duration::from_secs(5));
        assert_eq!(node.replica.store().memory_limit(), Some(4_000));
        node
    }

    fn keep_undo(&mut self, settings: UndoSettings) {
        self.replica.state.config.undo = Some(settings);
        self.replica.start_undo();
    }

    fn step(&mut self, input: impl Into<Input>) {
        self.replica.step(self.replica.state.now, input.into());
        self.settle();
    }

    fn wait(&mut self, duration: Duration) {
        self.replica.step(self.replica.state.now + duration, Input::Wake);
        self.settle();
    }

    /// Completes the writes of the log.
    fn settle(&mut self) {
        loop {
            let Effects { write, storage, .. } = self.replica.effects();
            for task in storage {
                if let StorageTask::ReleaseUndo { until, reason } = task {
                    self.removals.push((until.0, reason));
                }
            }
            match write {
                Some(write) => {
                    self.checkpoint = write.snapshot.or(self.checkpoint.take());
                    self.replica.step(self.replica.state.now, Input::Persisted(write.seq));
                }
                None if self.replica.deadline() > self.replica.state.now => return,
                None => self.replica.step(self.replica.state.now, Input::Wake),
            }
        }
    }

    fn commit_checkpoint(&mut self) {
        let mut store = self.checkpoint.take().expect("a checkpoint has begun").store;
        store.write_files(&mut self.files, u64::MAX).unwrap();
        self.step(StorageInput::CheckpointCommitted { files: store.files(), first_segment: 0 });
    }

    fn write(&mut self, write: Write) {
        submit(&mut self.replica, write);
        self.settle();
    }

    fn set_and_compact(&mut self) {
        self.write(set("key"));
        self.write(Write::Compact { revision: self.replica.store().revision() });
    }

    fn is_waiting(&self) -> bool {
        self.replica.applied_index() < self.replica.raft().commit_index()
    }

    fn oldest(&self) -> u64 {
        self.replica.store_status().oldest_revision.0
    }
}

#[test]
fn few_compacted_changes_wait_in_memory_for_a_while_and_are_then_freed_on_an_idle_node() {
    let mut node = Node::new();
    (0..3).for_each(|_| node.set_and_compact());
    node.wait(Duration::from_secs(59));
    assert!(node.checkpoint.is_none() && node.replica.store().has_garbage(Revision(4)));
    node.wait(Duration::from_secs(1));
    node.commit_checkpoint();
    assert!(!node.replica.store().has_garbage(Revision(4)));
    node.wait(Duration::from_secs(600));
    assert_eq!((node.oldest(), node.checkpoint.is_some()), (1, false));
}

#[test]
fn node_stops_applying_instead_of_losing_history_that_it_cannot_write_fast_enough() {
    let mut node = Node::with_little_memory();
    (0..40).for_each(|_| node.write(set("key")));
    assert!(node.is_waiting());
    node.wait(node.replica.state.config.timing.request_timeout);
    assert_eq!(node.replica.waits().stalled_for, Some(Stall::Checkpoint));
    while node.is_waiting() {
        node.commit_checkpoint();
    }
    assert_eq!((node.oldest(), node.removals), (1, Vec::new()));
}

#[test]
fn node_whose_checkpoint_has_no_room_gives_up_history_instead() {
    let mut node = Node::with_little_memory();
    (0..40).for_each(|_| node.write(set("key")));
    node.step(StorageInput::CheckpointFailed { is_deleting: false });
    assert!(!node.is_waiting());
    assert_eq!(node.removals.last(), Some(&(node.oldest(), Removal::Gap)));
}

/// A node with three files of undo history, and the size of that.
fn node_with_history() -> (Node, u64) {
    let mut node = Node::new();
    for _ in 0..3 {
        node.set_and_compact();
        node.step(Input::Snapshot);
        node.commit_checkpoint();
    }
    let bytes = node.replica.store_status().undo_bytes;
    (node, bytes)
}

fn measured(total_bytes: u64, free_bytes: u64) -> DiskSpace {
    DiskSpace::empty(Volume { total_bytes, free_bytes })
}

#[test]
fn history_takes_any_share_of_a_disk_with_room_and_nothing_of_a_full_one() {
    let (mut node, bytes) = node_with_history();
    node.step(StorageInput::Space(measured(2 * bytes, 1 << 40)));
    assert!(!node.replica.status().undo.unwrap().is_cut_short);
    node.step(Input::DiskFull(true));
    assert_eq!(node.removals, [(4, Removal::Space)]);
    assert_eq!((node.oldest(), node.replica.store_status().undo_bytes), (4, 0));
    assert!(node.replica.status().undo.unwrap().is_cut_short);
}

#[test]
fn deleted_values_stay_on_a_disk_with_less_than_a_fifth_free_unless_that_is_short() {
    for (free_bytes, is_kept) in [(19 << 30, true), (0, false)] {
        let mut node = Node::new();
        let noise = |seed: u32| {
            (0..2_000).flat_map(move |it| crc32(seed, &u32::to_le_bytes(it)).to_le_bytes())
        };
        for number in 0..20 {
            let value = Vec::from_iter(noise(number)).into();
            node.write(Write::set(format!("{number}").into(), value, Condition::Any));
        }
        let before = node.replica.store().revision().0;
        let all = Delete { keys: KeyRange::Prefix("".into()), previous: false };
        node.write(Write::Txn(Op::Delete(all).into()));
        node.set_and_compact();
        node.step(Input::Snapshot);
        node.commit_checkpoint();
        let space = DiskSpace { segment_bytes: 16, ..measured(100 << 30, free_bytes) };
        node.step(StorageInput::Space(space));
        assert_eq!(node.oldest() <= before, is_kept, "with {free_bytes} bytes free");
    }
}

#[test]
fn no_jump_of_the_wall_clock_expires_a_change_or_is_believed_at_once() {
    const NOW: u64 = 1_800_000_000_000_000;
    const MONTH: u64 = 30 * 86_400_000_000;
    let (mut node, _) = node_with_history();
    let settings = node.replica.undo_settings().unwrap();
    node.keep_undo(UndoSettings { retention: Duration::from_hours(1), ..settings });
    node.step(Input::SupportedVersion(NodeId(1), UNDO_VERSION));
    node.wait(Duration::from_secs(1));
    let mut write_with = |seconds, error: u64| {
        node.wait(Duration::from_secs(seconds));
        node.step(Input::WallClock(UnixTime(NOW + node.replica.state.now.0 + error)));
        node.write(set("key"));
        assert_eq!(node.oldest(), 1);
        node.replica.store().wall_time()
    };
    let right = write_with(0, 0);
    assert_eq!(write_with(1, MONTH), right.to_unknown());
    assert_eq!(write_with(1, 0) - right, Duration::from_secs(2));
    assert!(write_with(1, MONTH).is_unknown());
    let believed = write_with(60, MONTH);
    assert!(believed.follows_jump() && believed.0 > NOW + MONTH);
    assert!(write_with(1, 0).is_unknown() && write_with(60, 0).is_unknown());
    node.wait(Duration::from_secs(3_601));
    assert_eq!(node.oldest(), 4);
}

#[test]
fn history_beyond_the_size_of_a_segment_leaves_a_fifth_of_the_disk_free() {
    for (free_percent, segment_bytes, oldest) in [(21, 16, 1), (19, 16, 4), (19, 1 << 20, 1)] {
        let (mut node, _) = node_with_history();
        let space = DiskSpace { segment_bytes, ..measured(100 << 30, free_percent << 30) };
        node.step(StorageInput::Space(space));
        assert_eq!(node.oldest(), oldest);
    }
}

#[test]
fn history_stays_within_the_quota_unless_it_has_a_size_of_its_own() {
    for (bytes_max, oldest) in [(None, 2), (Some(1 << 20), 1), (Some(1), 4)] {
        let (mut node, bytes) = node_with_history();
        let settings = node.replica.undo_settings().unwrap();
        node.keep_undo(UndoSettings { bytes_max, ..settings });
        node.step(Input::Quota(Some(bytes - 1)));
        node.wait(Duration::from_secs(1));
        assert_eq!(node.oldest(), oldest, "with a size of {bytes_max:?}");
    }
}

#[test]
fn full_disk_of_the_log_costs_no_history_on_the_other() {
    let (mut node, _) = node_with_history();
    let log = Some(Volume { total_bytes: 1 << 30, free_bytes: 0 });
    node.step(StorageInput::Space(DiskSpace { log, ..measured(1 << 40, 1 << 40) }));
    node.step(Input::DiskFull(true));
    assert_eq!((node.oldest(), node.replica.full_disk()), (1, Some(FullDisk::Log)));
}

#[test]
fn node_without_space_stops_taking_commands_if_small_puts_keep_coming() {
    for (write, is_full) in [(set("key"), true), (Write::Tick, false)] {
        let mut node = Node::new();
        let measure = |node: &mut Node| node.step(StorageInput::Space(measured(1 << 30, 0)));
        (0..5).for_each(|_| measure(&mut node));
        assert!(!node.replica.storage.is_full(&node.replica.state));

        // Another leader would have accepted this, because its own disk has room.
        let command = Command { session: None, write, caller: Caller::Node, time: UnixTime(0) };
        let index = node.replica.applied_index().next();
        node.replica.state.store.apply(index, ClusterTime(0), &command).1.unwrap();
        measure(&mut node);
        assert_eq!(node.replica.storage.is_full(&node.replica.state), is_full);
    }
}
