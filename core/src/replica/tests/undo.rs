//! When a node takes a checkpoint for its compacted changes, and when it gives them up.

use super::*;
use crate::files::MemoryDirectory;
use crate::id::Revision;
use crate::replica::storage::{DiskCapacity, DiskSpace, Shortage, Volume};
use crate::request::Stall;
use crate::store::journal::undo::{Removal, UndoSettings};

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
        let settings = UndoSettings { retention: Duration::MAX, since: Index(0), incarnation };
        node.step(StorageInput::Undo(settings));
        node
    }

    /// Its memory is so small that a few changes fill the backlog.
    fn with_little_memory() -> Self {
        let mut node = Self::new();
        node.replica.state.config.limits.backlog_bytes_min = 0;
        node.step(Input::Capacity(NodeId(1), Incarnation(1), 4_000));
        node.step(StorageInput::Capacity(DiskCapacity { size: 4_000, available: 4_000 }));
        node.wait(Duration::from_secs(5));
        assert_eq!(node.replica.store().memory_limit(), Some(4_000));
        node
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
    let shortage = Shortage { missing_bytes: 1, is_deleting: false, spares: 0 };
    node.step(StorageInput::CheckpointFailed(shortage));
    assert!(!node.is_waiting());
    assert_eq!(node.removals.last(), Some(&(node.oldest(), Removal::Gap)));
}

#[test]
fn oldest_history_gives_way_to_a_tenth_of_the_disk_and_all_to_a_full_disk() {
    let mut node = Node::new();
    for _ in 0..3 {
        node.set_and_compact();
        node.step(Input::Snapshot);
        node.commit_checkpoint();
    }
    let disk_bytes = 10 * node.replica.store_status().undo_bytes - 1;
    let volume = Volume { total_bytes: disk_bytes, free_bytes: u64::MAX };
    node.step(StorageInput::Space(DiskSpace {
        data: volume,
        log: volume,
        own_bytes_min: 0,
        own_bytes_max: 0,
        retired_bytes: 0,
        segment_bytes: 1,
    }));
    node.step(Input::DiskFull(true));
    assert_eq!(node.removals, [(2, Removal::Space), (4, Removal::Space)]);
    assert_eq!((node.oldest(), node.replica.store_status().undo_bytes), (4, 0));
}
