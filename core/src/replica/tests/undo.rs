//! When a node writes and removes undo files.

use super::*;
use crate::id::Revision;
use crate::replica::storage::DiskCapacity;
use crate::replica::storage::{DiskSpace, Volume};
use crate::request::Stall;
use crate::store::undo::{MemoryDirectory, Removal, UndoHistory, UndoSettings, UndoWrite};

/// A leader with an undo history. It has no capacity yet.
fn with_undo() -> Replica {
    let mut replica = elected(Vec::new());
    let settings = UndoSettings {
        merged_bytes: 0,
        ..UndoSettings::new(Duration::MAX, Index(0), Incarnation(1))
    };
    let history = UndoHistory::open(settings, [], &MemoryDirectory::new(), &mut Vec::new());
    step(&mut replica, UndoInput::Opened(history.into()));
    replica
}

fn step(replica: &mut Replica, input: UndoInput) {
    replica.step(replica.state.now, Input::from(input));
}

/// Completes the writes of the log. Returns the undo tasks, and whether a checkpoint was written.
fn settle(replica: &mut Replica) -> (Vec<UndoTask>, bool) {
    let mut tasks = Vec::new();
    let mut has_checkpoint = false;
    loop {
        let Effects { write, undo, .. } = replica.effects();
        tasks.extend(undo);
        let Some(write) = write else { return (tasks, has_checkpoint) };
        has_checkpoint |= write.snapshot.is_some();
        replica.step(replica.state.now, Input::Persisted(write.seq));
    }
}

/// Makes one revision, and compacts it. Returns the undo tasks.
fn set_and_compact(replica: &mut Replica) -> Vec<UndoTask> {
    let revision = replica.store().revision().next();
    [set("key"), Write::Compact { revision }].into_iter().fold(Vec::new(), |mut tasks, write| {
        submit(replica, write);
        tasks.extend(settle(replica).0);
        tasks
    })
}

fn only_write(mut tasks: Vec<UndoTask>) -> UndoWrite {
    let (Some(UndoTask::Write(write)), None) = (tasks.pop(), tasks.pop()) else { panic!() };
    *write
}

fn finish(replica: &mut Replica, write: UndoWrite) {
    let file = write.run(&MemoryDirectory::new(), &mut |_| Ok(())).unwrap();
    step(replica, UndoInput::Written(file.into()));
}

#[test]
fn changes_wait_in_memory_for_the_next_file_but_a_snapshot_writes_them_at_once() {
    let mut replica = with_undo();
    let first = only_write(set_and_compact(&mut replica));
    finish(&mut replica, first);
    assert_eq!(set_and_compact(&mut replica), []);
    assert_eq!(replica.store_status().oldest_revision, Revision(1));
    replica.step(replica.state.now, Input::Snapshot);
    let (tasks, has_checkpoint) = settle(&mut replica);
    assert_eq!((only_write(tasks).last(), has_checkpoint), (Revision(3), true));
}

#[test]
fn node_stops_applying_instead_of_losing_history_that_it_cannot_write_fast_enough() {
    let mut replica = with_undo();
    replica.state.config.limits.backlog_bytes_min = 0;
    replica.step(replica.state.now, Input::Capacity(NodeId(1), Incarnation(1), 4_000));
    let disk = DiskCapacity { size: 4_000, available: 4_000 };
    replica.step(replica.state.now, StorageInput::Capacity(disk).into());
    let mut tasks = Vec::new();
    for _ in 0..40 {
        submit(&mut replica, set("key"));
        tasks.extend(settle(&mut replica).0);
    }
    let is_waiting = |replica: &Replica| replica.applied_index() < replica.raft().commit_index();
    assert!(is_waiting(&replica) && replica.deadline() > replica.state.now);
    let later = replica.state.now + replica.state.config.timing.request_timeout;
    replica.step(later, Input::Wake);
    assert_eq!(replica.waits().stalled_for, Some(Stall::Undo));
    while is_waiting(&replica) {
        for task in std::mem::take(&mut tasks) {
            finish(&mut replica, only_write(vec![task]));
        }
        tasks = settle(&mut replica).0;
    }
    assert_eq!(replica.store_status().oldest_revision, Revision(1));
}

#[test]
fn oldest_files_give_way_to_a_tenth_of_the_disk_and_all_to_a_full_disk() {
    let mut replica = with_undo();
    for _ in 0..3 {
        replica.step(replica.state.now + Duration::from_secs(1), Input::Wake);
        let write = only_write(set_and_compact(&mut replica));
        finish(&mut replica, write);
    }
    let disk_bytes = 10 * replica.store_status().undo_bytes - 1;
    let volume = Volume { total_bytes: disk_bytes, free_bytes: u64::MAX };
    let space = DiskSpace {
        data: volume,
        log: volume,
        own_bytes_min: 0,
        own_bytes_max: 0,
        undo_bytes: 0,
        retired_bytes: 0,
        segment_bytes: 1,
    };
    replica.step(replica.state.now, StorageInput::Space(space).into());
    let removal = |last| UndoTask::Remove(Revision(last), Removal::Space);
    assert_eq!(settle(&mut replica).0, [removal(2)]);
    replica.step(replica.state.now, Input::DiskFull(true));
    assert_eq!(settle(&mut replica).0, [removal(3), removal(4)]);
    assert_eq!(replica.store_status().oldest_revision, Revision(4));
}
