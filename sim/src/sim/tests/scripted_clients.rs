//! Tests of the scripted watcher, the lock clients and the one-shot clients.

use crate::workload::lock_client::LockClientId::{A, B};
use crate::workload::lock_client::{LockAction, LockClientId, PROTECTED_KEY};
use crate::{Command, Fate, Options, Sim};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::NodeId;
use std::time::Duration;

/// The key of client A under its first lease.
const LOCK_KEY: &str = "demo/lock/1";

/// Executes `command`, and runs long enough for an election or for a lease to expire.
fn run(sim: &mut Sim, command: Command) {
    sim.command(command);
    sim.run_until(sim.now() + Duration::from_secs(20));
    assert_eq!(sim.violation(), None);
}

/// A holder gives up a lease that it cannot renew, so elections must be much shorter than that.
fn with_quick_elections() -> Sim {
    let mut options = Options::playground(1, 3);
    options.timing.election_timeout_min /= 3;
    options.timing.election_timeout_max /= 3;
    (options.network.delay_min, options.network.delay_max) =
        (Duration::from_millis(1), Duration::from_millis(10));
    let mut sim = Sim::new(options);
    sim.run_until(sim.now() + Duration::from_secs(20));
    sim
}

fn lock(sim: &mut Sim, client: LockClientId, action: LockAction) {
    run(sim, Command::Lock { client, action });
}

fn value(sim: &Sim, key: &str) -> Option<Bytes> {
    sim.cluster.leader().unwrap().store().get(key.as_bytes())?.value
}

#[test]
fn watch_resumes_at_another_node_without_gap_or_duplicate() {
    let mut sim = Sim::new(Options::playground(1, 3));
    let set = |value: &str| Command::Write { key: "x".into(), value: value.into() };
    let watch = |node| Command::Watch { key: "x".into(), node: NodeId(node) };
    for command in [set("0"), watch(1), set("1"), Command::Crash(NodeId(1)), set("2")] {
        run(&mut sim, command);
    }
    assert_eq!(sim.watcher().node(), None);
    for command in [watch(1), watch(99), watch(2), set("3"), watch(3), set("4")] {
        run(&mut sim, command);
    }
    let received = sim.watcher().received.iter();
    let received = Vec::from_iter(received.map(|(node, item)| (node.0, item.value.clone())));
    let expected = [(1, "1"), (2, "2"), (2, "3"), (3, "4")];
    assert_eq!(received, expected.map(|(node, value)| (node, Some(value.into()))));
}

#[test]
fn only_a_fencing_token_stops_the_write_of_a_paused_holder() {
    for (is_fenced, expected) in [(false, "stale"), (true, "fresh")] {
        let sim = &mut with_quick_elections();
        let write = |value: &str| LockAction::Write { value: value.into(), is_fenced };
        lock(sim, A, LockAction::Acquire);
        lock(sim, A, LockAction::Pause);
        lock(sim, A, write("stale"));
        assert_eq!((value(sim, LOCK_KEY), value(sim, PROTECTED_KEY)), (None, None));
        lock(sim, B, LockAction::Acquire);
        lock(sim, B, write("fresh"));
        assert!(sim.lock_client(A).token().unwrap() < sim.lock_client(B).token().unwrap());
        lock(sim, A, LockAction::Resume);
        assert_eq!(value(sim, PROTECTED_KEY), Some(expected.into()));
        assert_eq!(sim.lock_client(A).token(), None);
        // A read of the reserved key must not upset the linearizability check.
        run(sim, Command::Read { key: PROTECTED_KEY.into() });
    }
}

#[test]
fn running_holder_keeps_the_lock_through_a_failover() {
    let sim = &mut with_quick_elections();
    lock(sim, A, LockAction::Acquire);
    run(sim, Command::CrashLeader);
    lock(sim, B, LockAction::Acquire);
    assert_eq!(value(sim, LOCK_KEY), Some("A".into()));
    assert!(matches!(sim.lock_client(B).last_result(), Some((_, false))));
}

#[test]
fn one_shot_write_in_a_minority_is_replaced_and_never_repeated() {
    for seed in 0..10 {
        let sim = &mut Sim::new(Options::playground(seed, 3));
        run(sim, Command::HealAll);
        let leader = sim.cluster.leader_id().unwrap();
        sim.command(Command::IsolateLeader);
        for (place, key) in [(leader, "minority"), (NodeId(leader.0 % 3 + 1), "majority")] {
            let write = Command::Write { key: key.into(), value: "1".into() };
            let (key, call) = write.as_request().unwrap();
            sim.command(Command::SendOnce { place, key, call });
        }
        sim.run_until(sim.now() + Duration::from_secs(30));
        let fate =
            |sim: &Sim, request: usize| Some(sim.scripted_requests()[request].entry?.fate?.0);
        assert_eq!([fate(sim, 0), fate(sim, 1)], [None, Some(Fate::Committed)], "seed {seed}");
        run(sim, Command::HealAll);
        assert_eq!(fate(sim, 0), Some(Fate::Replaced), "seed {seed}");
        assert_eq!((value(sim, "minority"), value(sim, "majority")), (None, Some("1".into())));
        assert!(sim.clients.one_shots.is_empty() && sim.cluster.attempts.is_empty());
    }
}
