//! The rules of the storage's parts, each on its own. `replica/tests` has them at work in a node.

use super::exhaustion::Exhaustion;
use super::*;
use crate::replica::tests::{call, elected, restored, set};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_log::space::free_bytes_needed;
use raft_kv_protocol::api::{Command, Condition, Delete, KeyRange, Op, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, NodeId, Term, Ticket};
use raft_kv_protocol::request::Waits;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::collections::key::Key;
use raft_kv_store::files::MemoryDirectory;
use raft_kv_store::references::ValueName;
use raft_kv_store::version::Position;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The state of a cluster's only voter, which has applied an entry of its own term.
fn leading() -> State {
    let mut replica = elected(Vec::new());
    call(&mut replica, set("key")).unwrap();
    replica.state
}

/// Changes the store behind the back of the log.
fn apply(state: &mut State, write: Write) {
    let index = state.applied.index.next();
    state.store.apply(index, ClusterTime(0), &Command::new(None, write)).1.unwrap();
}

/// A measurement of a disk on which the node has `own_bytes`, including a full reserve.
fn disk(storage: &Storage, total_bytes: u64, own_bytes: u64, free_bytes: u64) -> DiskSpace {
    DiskSpace {
        own_bytes_min: own_bytes,
        own_bytes_max: own_bytes,
        reserve_bytes: storage.space.reserve_bytes(),
        ..DiskSpace::empty(Volume { total_bytes, free_bytes })
    }
}

/// A storage that has made its reserve, and has then measured such a [disk].
fn measured(state: &State, total_bytes: u64, own_bytes: u64, free_bytes: u64) -> Storage {
    let mut storage = Storage::default();
    for _ in 0..2 {
        let space = disk(&storage, total_bytes, own_bytes, free_bytes);
        storage.on_input(state, StorageInput::Space(space));
    }
    storage
}

#[test]
fn checkpoint_keeps_failing_until_it_is_committed_or_skipped() {
    let state = leading();
    let mut storage = Storage::default();
    assert!(storage.begin_checkpoint());
    storage.on_input(&state, StorageInput::CheckpointFailed { is_deleting: false });
    assert!(storage.checkpoints.keeps_failing());
    storage.on_input(&state, StorageInput::CheckpointSkipped);
    assert!(!storage.checkpoints.keeps_failing());
}

#[test]
fn checkpoint_that_a_leaders_snapshot_has_overtaken_is_discarded_once_it_is_prepared() {
    let state = leading();
    let mut storage = Storage::default();
    assert!(storage.begin_checkpoint());
    storage.on_store_replaced();
    assert!(!storage.clones.is_empty(&state), "the driver still has the old store");
    storage.on_input(&state, StorageInput::CheckpointPrepared);
    assert_eq!(storage.tasks, [StorageTask::DiscardCheckpoint]);
    assert!(storage.clones.is_empty(&state));
}

#[test]
fn current_and_previous_checkpoint_are_timed() {
    let mut state = leading();
    let mut storage = Storage::default();
    let duration = Duration::from_secs(3);
    assert!(storage.begin_checkpoint());
    storage.time_checkpoint(&state);
    state.now = state.now + duration;
    assert_eq!(storage.disk_waits(&state).checkpoint_time, duration);

    storage.on_input(&state, StorageInput::CheckpointSkipped);
    storage.time_checkpoint(&state);
    let waits = storage.disk_waits(&state);
    assert_eq!((waits.checkpoint_time, waits.previous_checkpoint_time), (Duration::ZERO, duration));
}

#[test]
fn report_adds_the_stalls_that_have_ended_and_the_one_that_lasts() {
    let mut state = leading();
    let mut stalls = Stalls::default();
    for stall in [Some(Stall::Checkpoint), None, Some(Stall::Checkpoint)] {
        stalls.set_apply(&state, stall);
        state.now = state.now + Duration::from_micros(100);
    }
    let waits = stalls.report(&state, Waits::default());
    assert_eq!(waits.stalled_us[Stall::Checkpoint as usize], 200);
}

#[test]
fn fragmented_store_bars_new_clones_unless_a_present_one_may_wait_for_the_disk() {
    let mut state = leading();
    let mut clones = Clones::default();
    clones.update(&state);
    assert!(clones.allows_new());

    for number in 0..500 {
        apply(&mut state, set(&format!("dead/{number:060}")));
    }
    let keys = KeyRange::Prefix("dead/".into());
    apply(&mut state, Write::Txn(Op::Delete(Delete { keys, previous: false }).into()));
    let revision = state.store.revision();
    apply(&mut state, Write::Compact { revision });
    apply(&mut state, Write::SetLimits { memory: 4_000, disk: GIB });
    state.store.collect_garbage(Revision(u64::MAX), usize::MAX);
    assert!(state.store.must_defragment());

    clones.register(CloneHolder::Job);
    clones.update(&state);
    assert!(!clones.allows_new() && !clones.yields_to_defragmentation());
    clones.register(CloneHolder::Backup(Ticket(1)));
    clones.update(&state);
    assert!(clones.allows_new());
}

#[test]
fn backup_is_told_to_hurry_when_its_clone_becomes_costly_but_a_checkpoint_is_not() {
    let mut state = leading();
    apply(&mut state, Write::SetLimits { memory: MIB, disk: GIB });
    let mut storage = Storage::default();
    let backup = CloneHolder::Backup(Ticket(1));
    storage.register_encoded_clone(&state, CloneHolder::Checkpoint);
    storage.register_encoded_clone(&state, backup);

    let payload = Payload::Command(vec![0; MIB as usize].into());
    let entries = vec![Entry { term: Term(1), time: ClusterTime(0), payload }];
    assert!(
        storage.next_write(&state, Some(DiskWrite { entries, ..DiskWrite::default() })).is_some()
    );
    assert_eq!(storage.tasks, [StorageTask::Hurry(backup)]);
}

#[test]
fn purge_ends_only_after_a_checkpoint_has_retired_the_segments_from_before_it() {
    let mut replica = elected(Vec::new());
    call(&mut replica, Write::Purge).unwrap();
    let state = replica.state;
    let index = state.store.last_purge().index;
    assert_eq!(index, state.raft.log().durable());
    let mut purged = state.store.clone();
    purged.write_files(&mut MemoryDirectory::new(), u64::MAX).unwrap();

    let mut purge = Purge::default();
    let mut tasks = Vec::new();
    purge.poll(&state, true, &mut tasks);
    purge.on_segment_started(&state, index, 5);
    purge.on_checkpoint(&purged.files(), 4, &mut tasks);
    assert_eq!(std::mem::take(&mut tasks), [StorageTask::StartSegment { purge: index }]);

    purge.on_checkpoint(&purged.files(), 5, &mut tasks);
    assert_eq!(tasks, [StorageTask::FinishPurge { purge: index, first_segment: 5 }]);
    assert!(!purge.is_complete(index));
    purge.on_complete(index);
    assert!(purge.is_complete(index));
}

#[test]
fn member_that_has_asked_for_a_value_is_not_relied_on_for_a_while() {
    let mut state = leading();
    let request = Request { number: 1, applied: Index(0), names: Vec::new() };
    let mut donor = Donor::default();
    donor.accept(&state, state.config.id, request.clone());
    for (timeouts, permits) in [(50, false), (51, true)] {
        state.now = state.now + state.config.timing.election_timeout_max * timeouts;
        donor.accept(&state, NodeId(2), request.clone());
        assert_eq!(donor.permits_resync(&state, &request), permits);
    }
}

#[test]
fn answer_to_a_request_for_values_ends_once_it_is_long_enough() {
    let mut state = leading();
    let mut names = Vec::new();
    for key in ["a", "b", "c", "d"] {
        apply(&mut state, Write::set(key.into(), vec![1; 1_000].into(), Condition::Any));
        let position = Position { revision: state.store.revision(), sub: 0 };
        names.push(ValueName { key: Key::new(key.as_bytes()), position });
    }
    let request = Request { number: 1, applied: Index(0), names };
    let (RepairMessage(answer), _) = request.answer(&state.store, 2_500, false);
    assert!(matches!(answer, Message::Copies { values, .. } if values.len() == 3));
}

#[test]
fn puts_outvote_an_exhausted_disk_only_once_the_present_leader_must_know_of_it() {
    let measurements_until_outvoted = |first: &State| {
        let mut state = leading();
        let mut exhaustion = Exhaustion::new(first);
        (2..20).find(|_| {
            apply(&mut state, set("key"));
            exhaustion = exhaustion.continued(&state);
            exhaustion.is_outvoted()
        })
    };
    // Three tell the leader, one counts the puts so far, and one finds more.
    assert_eq!(measurements_until_outvoted(&leading()), Some(5));
    let in_earlier_term = restored(Vec::new(), 0).state;
    assert_eq!(measurements_until_outvoted(&in_earlier_term), Some(6));
}

#[test]
fn outvoted_node_takes_commands_until_they_have_eaten_into_its_reserve() {
    let mut state = leading();
    let mut storage = measured(&state, 10 * GIB, GIB, 0);
    let space = disk(&storage, 10 * GIB, GIB, 0);
    for _ in 0..10 {
        apply(&mut state, set("key"));
        storage.on_input(&state, StorageInput::Space(space));
    }
    assert!(!storage.is_full(&state));
    let eaten = DiskSpace { reserve_bytes: space.reserve_bytes / 2, ..space };
    storage.on_input(&state, StorageInput::Space(eaten));
    assert!(storage.is_full(&state));
}

#[test]
fn capacity_leaves_out_the_files_of_others_and_is_exhausted_within_a_segment_of_the_end() {
    let state = leading();
    let capacity =
        |free_bytes| measured(&state, 10 * GIB, 5 * GIB, free_bytes).disk_capacity().unwrap();
    let DiskCapacity { size, available, is_exhausted } = capacity(17 * MIB);
    // Four fifths of the disk, and of what the node can get, less the log and the reserve.
    assert!((7 * GIB..8 * GIB).contains(&size) && (3 * GIB..4 * GIB).contains(&available));
    assert!(!is_exhausted && capacity(15 * MIB).is_exhausted);
}

#[test]
fn undo_history_gets_a_sixteenth_of_what_is_left_on_a_crowded_disk() {
    let state = leading();
    let storage = measured(&state, 1_000 * GIB, 0, 160 * MIB);
    assert_eq!(storage.space.undo_bytes_max(&state, None, 0), (10 * MIB, Removal::Space));
}

#[test]
fn space_that_a_new_node_asks_for_holds_the_data_and_the_history_with_little_to_spare() {
    let mut state = leading();
    let value = Bytes::from(vec![1; MIB as usize]);
    for number in 0..400 {
        let key = format!("{}", number % 250);
        apply(&mut state, Write::set(key.into(), value.clone(), Condition::Any));
    }
    let free_bytes = free_bytes_needed(&state.store, 10 * GIB);
    let available = measured(&state, 10 * GIB, 0, free_bytes).disk_capacity().unwrap().available;
    assert!((400 * MIB..440 * MIB).contains(&available), "{} MiB", available / MIB);
}
