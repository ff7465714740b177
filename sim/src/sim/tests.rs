//! Tests of the interactive commands.

mod history;
mod scripted_clients;

use crate::faults::{MessageAction, RATE_PPM_MAX};
use crate::trace::TraceEvent;
use crate::{Command, Endpoint, Flight, Options, Packet, Property, Sim};
use raft_kv_consensus::{Extensions, Goal, RoleName};
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::id::NodeId;
use std::time::Duration;

fn id(node: u64) -> NodeId {
    NodeId(node)
}

/// Returns an idle three-node cluster with a leader.
fn with_leader() -> Sim {
    let mut sim = Sim::new(Options::playground(2, 3));
    run_until(&mut sim, |sim| leader(sim).is_some());
    sim.run_until(sim.now() + Duration::from_secs(3));
    sim
}

fn leader(sim: &Sim) -> Option<NodeId> {
    sim.nodes().find(|node| node.is_leader()).map(|node| node.id())
}

fn follower(sim: &Sim) -> NodeId {
    sim.nodes()
        .find(|node| node.is_up() && !node.is_leader())
        .map(|node| node.id())
        .expect("three nodes")
}

fn run_until(sim: &mut Sim, condition: impl Fn(&Sim) -> bool) {
    for _ in 0..100_000 {
        if condition(sim) {
            return;
        }
        assert!(sim.step(), "{:?}", sim.violation());
    }
    panic!("condition not reached within 100,000 events");
}

/// Runs until a new peer message is sent, and returns it.
fn next_peer_message(sim: &mut Sim) -> Flight {
    let last = sim.flights().map(|flight| flight.id).max().unwrap_or_default();
    let is_new = |flight: &&Flight| flight.id > last && matches!(flight.packet, Packet::Peer(_));
    run_until(sim, |sim| sim.flights().any(|flight| is_new(&flight)));
    sim.flights().find(is_new).cloned().expect("just seen")
}

fn action(sim: &mut Sim, id: u64, action: MessageAction) {
    sim.command(Command::Message { id, action });
}

fn flight(sim: &Sim, id: u64) -> Option<&Flight> {
    sim.flights().find(|flight| flight.id == id)
}

/// Runs until the message's arrival time, and returns whether it was delivered.
fn is_delivered(sim: &mut Sim, message: &Flight) -> bool {
    sim.keep_trace(true);
    run_until(sim, |sim| sim.next_flight().is_some_and(|next| next.id == message.id));
    sim.trace_mut().take();
    sim.step();
    let lines = sim.trace_mut().take();
    lines.front().is_some_and(|line| matches!(line.event, TraceEvent::Delivered { .. }))
}

#[test]
fn dropped_message_does_not_arrive() {
    let mut sim = with_leader();
    let message = next_peer_message(&mut sim);
    assert!(is_delivered(&mut sim.clone(), &message));
    action(&mut sim, message.id, MessageAction::Drop);
    assert!(!is_delivered(&mut sim, &message));
}

#[test]
fn held_message_makes_no_progress_until_released() {
    let mut sim = with_leader();
    let message = next_peer_message(&mut sim);
    sim.run_until(message.sent_at + (message.arrives_at - message.sent_at) / 2);
    let progress = flight(&sim, message.id).expect("in flight").progress_ppm_at(sim.now());
    assert!((400_000..600_000).contains(&progress), "{progress}");
    action(&mut sim, message.id, MessageAction::Hold);
    sim.run_until(sim.now() + Duration::from_secs(10));
    let held = flight(&sim, message.id).expect("held");
    assert_eq!((held.held, held.progress_ppm_at(sim.now())), (true, progress));
    action(&mut sim, message.id, MessageAction::Release);
    let released = flight(&sim, message.id).expect("in flight again");
    let left = message.arrives_at - message.sent_at - (message.arrives_at - message.sent_at) / 2;
    assert_eq!(
        (released.progress_ppm_at(sim.now()), released.arrives_at),
        (progress, sim.now() + left)
    );
    assert!(is_delivered(&mut sim, &message));
}

#[test]
fn delayed_message_arrives_later_by_the_delay() {
    let mut sim = with_leader();
    let message = next_peer_message(&mut sim);
    action(&mut sim, message.id, MessageAction::Delay(Duration::from_secs(2)));
    run_until(&mut sim, |sim| flight(sim, message.id).is_none());
    assert_eq!(sim.now(), message.arrives_at + Duration::from_secs(2));
}

#[test]
fn only_peer_messages_are_duplicated() {
    let mut sim = with_leader();
    let message = next_peer_message(&mut sim);
    let copies =
        |sim: &Sim, of: &Packet| sim.flights().filter(|flight| flight.packet == *of).count();
    action(&mut sim, message.id, MessageAction::Duplicate);
    assert_eq!(copies(&sim, &message.packet), 2);
    sim.command(Command::Read { key: "k".into() });
    let client_message = |sim: &Sim| {
        sim.flights().find(|flight| matches!(flight.from, Endpoint::Client(_))).cloned()
    };
    run_until(&mut sim, |sim| client_message(sim).is_some());
    let request = client_message(&sim).expect("just seen");
    action(&mut sim, request.id, MessageAction::Duplicate);
    assert_eq!(copies(&sim, &request.packet), 1);
}

#[test]
fn delivered_message_is_the_next_event() {
    let mut sim = with_leader();
    let message = next_peer_message(&mut sim);
    action(&mut sim, message.id, MessageAction::Deliver);
    let now = sim.now();
    run_until(&mut sim, |sim| flight(sim, message.id).is_none());
    assert_eq!(sim.now(), now);
}

#[test]
fn action_on_an_unknown_message_is_ignored() {
    let mut sim = with_leader();
    let mut same = sim.clone();
    let fates = [
        MessageAction::Drop,
        MessageAction::Hold,
        MessageAction::Release,
        MessageAction::Duplicate,
        MessageAction::Deliver,
    ];
    fates.into_iter().for_each(|what| action(&mut sim, u64::MAX, what));
    assert!(sim.flights().eq(same.flights()) && sim.step() == same.step());
}

#[test]
fn slow_and_lossy_links_affect_one_direction_only() {
    let mut sim = with_leader();
    let (leader, other) = (leader(&sim).expect("a leader"), follower(&sim));
    let by = Duration::from_secs(1);
    sim.command(Command::SlowLink { from: leader, to: other, by });
    sim.command(Command::LossyLink { from: other, to: leader, ppm: 1_000_000 });
    let (there, back) = (
        (Endpoint::Node(leader), Endpoint::Node(other)),
        (Endpoint::Node(other), Endpoint::Node(leader)),
    );
    let last = sim.flights().map(|flight| flight.id).max().unwrap_or_default();
    let mut seen = [0, 0];
    for _ in 0..2_000 {
        sim.step();
        for flight in sim.flights().filter(|flight| flight.id > last) {
            let latency = flight.arrives_at - flight.sent_at;
            if (flight.from, flight.to) == there {
                assert!(latency > by && !flight.lost);
                seen[0] += 1;
            } else if (flight.from, flight.to) == back {
                assert!(latency < by && flight.lost);
                seen[1] += 1;
            } else {
                assert!(latency < by && !flight.lost);
            }
        }
    }
    assert!(seen.iter().all(|seen| *seen > 0), "{seen:?}");
    sim.command(Command::HealAll);
    assert_eq!(sim.link_degradation(leader, other), Default::default());
    assert_eq!(sim.link_degradation(other, leader), Default::default());
}

#[test]
fn all_messages_take_longer_until_all_links_are_healed() {
    let mut sim = with_leader();
    let by = Duration::from_secs(1);
    sim.command(Command::Slow(by));
    assert_eq!(sim.network_degradation(), (by, 0));
    let last = sim.flights().map(|flight| flight.id).max().unwrap_or_default();
    run_until(&mut sim, |sim| sim.flights().filter(|flight| flight.id > last).count() > 1);
    let sent = sim.flights().filter(|flight| flight.id > last);
    assert!(sent.into_iter().all(|flight| flight.arrives_at - flight.sent_at > by));
    sim.command(Command::HealAll);
    assert_eq!(sim.network_degradation(), (Duration::ZERO, 0));
}

#[test]
fn fired_timer_starts_a_campaign_immediately() {
    let mut sim = with_leader();
    let other = follower(&sim);
    sim.command(Command::FireTimer(other));
    let (now, campaigns) = (sim.now(), |sim: &Sim| {
        let node = sim.nodes().find(|node| node.id() == other);
        node.and_then(|node| node.replica())
            .is_some_and(|replica| replica.raft().role_name() != RoleName::Follower)
    });
    run_until(&mut sim, campaigns);
    assert_eq!(sim.now(), now);
    // A leader has no election timer.
    let mut sim = with_leader();
    let old_leader = leader(&sim).expect("a leader");
    sim.command(Command::FireTimer(old_leader));
    sim.run_until(sim.now() + Duration::from_secs(5));
    assert_eq!(leader(&sim), Some(old_leader));
}

#[test]
fn fast_clock_times_out_early() {
    let time_to_campaign = |rate_ppm: u32| {
        let mut sim = with_leader();
        let (old_leader, other) = (leader(&sim).expect("a leader"), follower(&sim));
        sim.command(Command::SetClock { node: other, rate_ppm });
        sim.command(Command::Crash(old_leader));
        let (begin, third) = (
            sim.now(),
            sim.nodes().map(|node| node.id()).find(|id| *id != old_leader && *id != other),
        );
        sim.command(Command::Pause(third.expect("three nodes")));
        run_until(&mut sim, |sim| {
            let node = sim.nodes().find(|node| node.id() == other).and_then(|node| node.replica());
            node.is_some_and(|replica| replica.raft().role_name() != RoleName::Follower)
        });
        sim.now() - begin
    };
    let (usual, fast) = (time_to_campaign(1_000_000), time_to_campaign(4_000_000));
    assert!(fast < usual / 3 && fast > usual / 5, "{fast:?} instead of {usual:?}");
    let mut sim = with_leader();
    sim.command(Command::SetClock { node: id(1), rate_ppm: u32::MAX });
    assert_eq!(sim.nodes().next().map(|node| node.clock_rate_ppm()), Some(u64::from(RATE_PPM_MAX)));
    sim.command(Command::EndFaults);
    assert_eq!(sim.nodes().next().map(|node| node.clock_rate_ppm()), Some(1_000_000));
}

#[test]
fn snapshot_is_taken_on_request() {
    let mut sim = with_leader();
    let node = follower(&sim);
    assert_eq!(sim.counters().snapshots_taken, 0);
    sim.command(Command::Snapshot(node));
    assert_eq!(sim.counters().snapshots_taken, 1);
    // Nothing was applied since the last snapshot.
    sim.command(Command::Snapshot(node));
    assert_eq!(sim.counters().snapshots_taken, 1);
}

#[test]
fn scripted_client_writes_conditionally_and_deletes() {
    let mut sim = with_leader();
    let (key, value) = (|| "k".into(), |value: &'static str| value.into());
    let write = |text, condition| Command::WriteIf { key: key(), value: value(text), condition };
    sim.command(write("1", Condition::Absent));
    sim.command(write("2", Condition::Value("1".into())));
    sim.command(write("3", Condition::Value("1".into())));
    sim.command(Command::Delete { key: key() });
    sim.command(Command::Read { key: key() });
    let done =
        |sim: &Sim| sim.history().iter().filter(|operation| operation.returned.is_some()).count();
    run_until(&mut sim, |sim| done(sim) == 5);
    let results: Vec<String> =
        sim.history().iter().map(|operation| format!("{:?}", operation.result)).collect();
    for (result, begins) in
        results.iter().zip(["Written", "Written", "ConditionFailed", "Written", "NotFound"])
    {
        assert!(result.starts_with(&format!("Some({begins}")), "{results:?}");
    }
}

#[test]
fn scripted_client_uses_the_preferred_node_unless_it_is_down() {
    let read = |sim: &mut Sim| {
        sim.command(Command::Read { key: "k".into() });
        let target = |sim: &Sim| sim.pending_operation().and_then(|asking| asking.node);
        run_until(sim, |sim| target(sim).is_some());
        let first = target(sim);
        run_until(sim, |sim| sim.pending_operation().is_none());
        first
    };
    let cluster = with_leader();
    for node in cluster.nodes().filter(|node| node.is_up()).map(|node| node.id()) {
        let mut sim = cluster.clone();
        sim.command(Command::PreferNode(Some(node)));
        assert_eq!(read(&mut sim), Some(node));
        sim.command(Command::Crash(node));
        assert_ne!(read(&mut sim), Some(node));
    }
}

#[test]
fn started_spare_can_be_added_as_a_voter() {
    let mut sim = with_leader();
    let spare = id(4);
    let node = |sim: &Sim| {
        sim.nodes().find(|node| node.id() == spare).map(|node| (node.has_started(), node.is_up()))
    };
    assert_eq!(node(&sim), Some((false, false)));
    sim.command(Command::RestartAll);
    assert_eq!(node(&sim), Some((false, false)));
    sim.command(Command::Restart(spare));
    sim.command(Command::Add { node: spare, goal: Goal::Vote });
    run_until(&mut sim, |sim| {
        let leader = sim.nodes().find(|node| node.is_leader()).and_then(|node| node.replica());
        leader.is_some_and(|replica| replica.raft().configuration().is_voter(spare))
    });
    // Adding a node that does not exist is ignored.
    sim.command(Command::Add { node: id(77), goal: Goal::Vote });
    sim.run_until(sim.now() + Duration::from_secs(5));
    assert_eq!(sim.violation(), None);
}

#[test]
fn leader_without_a_quorum_is_a_violation_only_if_check_quorum_is_promised() {
    for (promised, expected) in
        [(Extensions::NONE, None), (Extensions::default(), Some(Property::CheckQuorum))]
    {
        let options = Options { extensions: Extensions::NONE, ..Options::playground(2, 3) };
        let mut sim = Sim::new(options);
        run_until(&mut sim, |sim| leader(sim).is_some());
        // The running nodes keep the configuration that they started with.
        sim.cluster.options.extensions = promised;
        sim.command(Command::DeafenLeader);
        sim.run_until(sim.now() + Duration::from_secs(30));
        assert_eq!(sim.violation().map(|violation| violation.property), expected);
    }
}
