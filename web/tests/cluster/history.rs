//! Merging the nodes' histories: order, elections, roles and load.

use crate::cluster::support::{
    NOW, failover_events, follows, health_of, node_history, past_of, record, run, sample,
};
use raft_kv_admin::health::Health;
use raft_kv_consensus::{Configuration, Event, Member, StepDownReason};
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use raft_kv_protocol::telemetry::mass_delete::MassDelete;
use raft_kv_protocol::telemetry::node_history::{NodeEvent, NodeHistory, Sample};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_web::cluster::model::format::Clock;
use raft_web::cluster::model::incidents::Kind;
use raft_web::cluster::model::load;
use raft_web::cluster::model::node_history::NodeHistories;
use raft_web::cluster::model::replay::{Past, Replay};
use raft_web::cluster::model::window::Window;
use raft_web::cluster::panels::lists;
use raft_web::render::vnode::VNode;
use raft_web::simulation::role::Role;
use std::rc::Rc;
use std::time::Duration;

/// The survivors' histories. The round trip hides up to 50 ms of each clock's offset.
fn failover(ahead_ms: [u64; 2]) -> NodeHistories {
    let (mut history, error) = (NodeHistories::default(), Duration::from_millis(50));
    for ((node, events), ahead_ms) in (2..).zip(failover_events()).zip(ahead_ms) {
        history.add(NodeId(node), node_history(ahead_ms, &events), NOW - error..=NOW + error);
    }
    history
}

fn roles(replay: &Replay) -> Vec<Role> {
    replay.past.lanes.iter().map(|lane| lane.after(replay.position).unwrap().role).collect()
}

#[test]
fn causes_precede_effects_despite_clock_skew() {
    for ahead_ms in [[0, 0], [43, 0], [0, 43], [3_600_000, 0], [0, 3_600_000]] {
        let events = past_of(&failover(ahead_ms)).events;
        let steps =
            ["requests pre", "its pre-vote", "starts an", "its vote", "elected", "leader 2"];
        let order =
            steps.map(|step| events.iter().position(|it| it.text().contains(step)).unwrap());
        assert!(order.is_sorted(), "{ahead_ms:?}: {events:#?}");
        assert!(events.is_sorted_by_key(|event| event.at));
        assert!(events.last().unwrap().at <= Instant(10_310_000), "{ahead_ms:?}");
    }
}

#[test]
fn survivors_explain_a_failover() {
    let past = Rc::new(past_of(&failover([0, 0])));
    let [election] = &past.incidents[..] else { panic!("{:?}", past.incidents) };
    assert_eq!(election.title, "Node 2 took over from node 1 in term 2");
    assert_eq!(election.reason, "Node 1 stopped sending heartbeats.");
    assert_eq!(election.pause, Some(Duration::from_millis(212)));

    let mut replay = Replay::before(past.clone(), election);
    let mut states = Vec::new();
    for _ in &past.events {
        states.push(roles(&replay));
        replay.step_forward();
    }
    states.dedup();
    assert_eq!(states[0], [Role::Leader, Role::Follower, Role::Follower]);
    let winner = [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader];
    assert_eq!(states[1..], winner.map(|role| [Role::Unreachable, role, Role::Follower]));

    for position in (1..past.events.len()).rev() {
        replay.step_back();
        assert!(replay.position == position && replay.window.contains(replay.at));
    }
}

#[test]
fn old_leader_tells_a_stall_from_a_restart() {
    let started = NodeEvent::Started { version: "1".into(), term: Term(1) };
    for (event, reason) in [
        (NodeEvent::Stalled { duration_ms: 5_200 }, "short of CPU for 5.2 s."),
        (started, "restarted 5 s later."),
    ] {
        let mut history = failover([0, 0]);
        history.add(NodeId(1), node_history(0, &[(15_200, event)]), NOW..=NOW);
        let election = &past_of(&history).incidents[0];
        assert!(election.reason.ends_with(reason), "{election:?}");
    }
}

#[test]
fn step_down_right_after_a_stall_is_explained_by_the_stall() {
    let reason = StepDownReason::NoQuorum;
    let step_down = NodeEvent::Raft(Event::BecameFollower { term: Term(1), reason });
    let events = [(9_000, NodeEvent::Stalled { duration_ms: 5_200 }), (9_001, step_down)];
    let mut history = failover([0, 0]);
    history.add(NodeId(1), node_history(0, &events), NOW..=NOW);
    assert!(past_of(&history).incidents[0].reason.contains("suspended"));
}

#[test]
fn last_contact_with_a_suspended_leader_is_its_last_heartbeat() {
    let (node, leader) = (NodeId(2), NodeId(1));
    for (disconnect_ms, contact_ms) in [(8_000, 1_000), (18_000, 18_000)] {
        let events = [
            (1_200, NodeEvent::LeaderLost { leader, term: Term(1), silent_ms: 200 }),
            (disconnect_ms, NodeEvent::PeerLost { node: leader }),
        ];
        let mut history = NodeHistories::default();
        history.add(node, node_history(0, &events), NOW..=NOW);
        assert_eq!(history.lost_contact_at(node, leader), Some(Instant(contact_ms * 1_000)));
    }
}

#[test]
fn isolated_node_does_not_make_the_others_unreachable() {
    let mut history = failover([0, 0]);
    let lost = [2, 3].map(|node| (20_000, NodeEvent::PeerLost { node: NodeId(node) }));
    history.add(NodeId(1), node_history(0, &lost), NOW..=NOW);
    let replay = Replay::at_end(Rc::new(past_of(&history)), Window::default());
    assert_eq!(roles(&replay)[1..], [Role::Leader, Role::Follower]);
}

#[test]
fn traces_give_the_reasons_for_elections() {
    for (command, reason) in [
        ("6000000-transfer-3", "Node 1 transferred the leadership."),
        ("6000000-crash-1", "Node 1 stopped responding."),
        ("6000000-remove-1", "Node 1 stepped down: it is no longer a voter"),
    ] {
        let elections = past_of(&record(&run(command, 20)).history).incidents;
        assert!(elections.len() == 2 && elections[1].reason.starts_with(reason), "{elections:#?}");
    }
}

#[test]
fn repeated_pre_votes_share_one_event() {
    let past = past_of(&record(&run("6000000-crash-1~6000000-crash-2", 60)).history);
    let pre_votes: Vec<_> =
        past.events.iter().filter(|it| it.text().contains("pre-votes for term 2")).collect();
    assert!(pre_votes.len() == 1 && pre_votes[0].count > 10, "{pre_votes:#?}");
}

#[test]
fn updates_replace_repeats_survive_restarts_and_are_bounded() {
    let (mut history, mut update) =
        (NodeHistories::default(), node_history(0, &[(1, follows(1, 1))]));
    for (started_at, count) in [(0, 1), (0, 7), (500, 9)] {
        (update.cursor.started_at, update.events[0].count) = (UnixTime(started_at), count);
        history.add(NodeId(2), update.clone(), NOW..=NOW);
    }
    assert_eq!(past_of(&history).events.iter().map(|it| it.count).collect::<Vec<_>>(), [9]);
    // A node whose history was lost starts a later one, and the page keeps the earlier.
    update = node_history(0, &[(2, follows(1, 1))]);
    update.cursor.started_at = UnixTime(2_000);
    history.add(NodeId(2), update, NOW..=NOW);
    assert_eq!(past_of(&history).events.len(), 2);

    update = node_history(0, &vec![(1, follows(1, 1)); 3_000]);
    update.seconds = vec![Sample::default(); 5_000];
    (0..40).for_each(|node| history.add(NodeId(node), update.clone(), NOW..=NOW));
    let processes = history.processes();
    let sizes = (processes.len(), processes[0].records.len(), processes[0].seconds.len());
    assert_eq!(sizes, (32, 2_048, 4_096));
}

fn series(nodes: Vec<(u64, Vec<Sample>)>) -> Vec<load::Load> {
    let mut history = NodeHistories::default();
    for (node, (ahead_ms, seconds)) in (1..).zip(nodes) {
        let update = NodeHistory { seconds, ..node_history(ahead_ms, &[(1_000, follows(1, 1))]) };
        history.add(NodeId(node), update, NOW..=NOW);
    }
    let scope = load::Scope { nodes: &[NodeId(1), NodeId(2)], lanes: &[], only: None };
    load::series(&history, Window { from: Instant(0), until: Instant(4_000_000) }, &scope)
}

#[test]
fn load_adds_rates_and_takes_the_slowest_latency_across_skewed_clocks() {
    let series = series(vec![(0, vec![sample(2, 10, 0)]), (7_100, vec![sample(9, 30, 0)])]);
    assert_eq!(series.iter().map(|load| load.samples).collect::<Vec<_>>(), [0, 2, 0, 0]);
    assert_eq!((series[1].writes, series[1].fsync.unwrap().p99_us), (40.0, 60));
}

#[test]
fn commit_index_shows_a_dead_nodes_writes_but_not_the_jump_after_a_start() {
    let samples = (1..).zip([0, 9_000, 9_500, 9_500]).map(|(at, commit)| sample(at, 0, commit));
    let writes: Vec<f64> =
        series(vec![(0, samples.collect())]).iter().map(|it| it.writes).collect();
    assert_eq!(writes, [0.0, 0.0, 500.0, 0.0]);
}

#[test]
fn ticks_of_a_lease_are_no_writes_while_a_node_is_missing() {
    let samples = (1..).zip([0, 2, 5, 6]).map(|(at, commit)| sample(at, 0, commit));
    assert!(series(vec![(0, samples.collect())]).iter().all(|load| load.writes == 0.0));
}

#[test]
fn reads_of_a_dead_leader_are_missing_until_it_is_known_to_be_down() {
    let mut history = NodeHistories::default();
    for (node, events) in (2..).zip(failover_events()) {
        let seconds = (9..=13).map(|second| sample(second, 0, 0)).collect();
        history.add(NodeId(node), NodeHistory { seconds, ..node_history(0, &events) }, NOW..=NOW);
    }
    let (nodes, lanes) = (&[1, 2, 3].map(NodeId), &past_of(&history).lanes);
    let window = Window { from: Instant(8_000_000), until: Instant(13_000_000) };
    let series = load::series(&history, window, &load::Scope { nodes, lanes, only: None });
    let missing: Vec<_> = series.iter().map(|load| load.missing.map(|node| node.0)).collect();
    assert_eq!(missing, [Some(1), Some(1), Some(1), None, None]);
}

/// Three nodes that stop and start at the given seconds. Node 2 is elected at 50 s.
fn restarts(times: [(u64, u64); 3], is_clean: bool) -> NodeHistories {
    let mut history = NodeHistories::default();
    let elected = |node, term| match node {
        2 => NodeEvent::Raft(Event::BecameLeader { term: Term(term) }),
        _ => follows(2, term),
    };
    for (node, (stop, start)) in (1..).zip(times) {
        let events = [
            (1_000, elected(node, 1)),
            (stop * 1_000, NodeEvent::Stopped { is_clean }),
            (start * 1_000, NodeEvent::Started { version: "1".into(), term: Term(1) }),
            (50_000, elected(node, 2)),
        ];
        let seconds = (1..=stop).map(|second| sample(second, 5, 0)).collect();
        history.add(NodeId(node), NodeHistory { seconds, ..node_history(0, &events) }, NOW..=NOW);
    }
    history
}

#[test]
fn outage_has_its_time_its_length_and_what_came_before() {
    let incidents = past_of(&restarts([(20, 40), (20, 49), (20, 50)], false)).incidents;
    let [_, outage] = &incidents[..] else { panic!("{incidents:#?}") };
    assert_eq!((outage.at, &*outage.title), (Instant(20_000_000), "All nodes were down for 20 s"));
    assert_eq!(outage.pause, Some(Duration::from_secs(30)));
    let reason = "Nodes 1, 2 and 3 stopped without a shutdown. The load was 15 writes and 0 reads \
                  per second. The last other event, 19 s earlier: Node 3 ";
    assert!(outage.reason.starts_with(reason), "{}", outage.reason);
}

fn card(past: &Past, health: &Health) -> String {
    lists::latest_incident(past, health, Clock::Elapsed, None).iter().map(VNode::print).collect()
}

#[test]
fn each_node_of_an_outage_has_its_own_times() {
    let mut history = failover([0, 0]);
    let started = NodeEvent::Started { version: "1".into(), term: Term(1) };
    for (node, stop_ms, start_ms) in [(1, 10_000, 52_000), (3, 40_000, 55_000)] {
        let mut events = if node == 3 { failover_events()[1].clone() } else { Vec::new() };
        events.extend([
            (stop_ms, NodeEvent::Stopped { is_clean: false }),
            (start_ms, started.clone()),
        ]);
        history.add(NodeId(node), node_history(0, &events), NOW..=NOW);
    }
    let card = card(&past_of(&history), &Health::unknown("", ""));
    for text in [
        "A majority was down for 12 s",
        "Node 1 was down for 42 s, from 00:00:10 to 00:00:52.",
        "Node 3 was down for 15 s, from 00:00:40 to 00:00:55.",
        "The last other event, 29 s earlier: Node 3 ",
    ] {
        assert!(card.contains(text), "{text:?} is not in {card}");
    }
}

#[test]
fn without_a_quorum_neither_the_card_nor_a_check_says_that_writes_are_fine() {
    for (second_fault, title) in
        [("crash-3", "A majority is out of reach"), ("split-3", "took over from node 1")]
    {
        let recording = record(&run(&format!("6000000-crash-1~20000000-{second_fault}"), 40));
        let health = health_of(&recording);
        let card = card(&past_of(&recording.history), &health);
        assert!(card.contains(title) && card.contains("Writes are failing"), "{card}");
        let (_, writes) = health.checks.iter().find(|(name, _)| *name == "writes").unwrap();
        assert_eq!(writes.sentence(), "Writes do not succeed; see the check \"quorum\".");
    }
}

#[test]
fn only_the_loss_of_a_majority_is_an_outage() {
    let outages = |times| {
        let incidents = past_of(&restarts(times, true)).incidents.into_iter();
        incidents.filter(|it| it.kind == Kind::Outage).map(|it| it.title).collect::<Vec<_>>()
    };
    assert_eq!(outages([(10, 12), (20, 22), (30, 32)]), [""; 0]);
    assert_eq!(outages([(10, 25), (20, 28), (30, 32)]), ["A majority was down for 5 s"]);
}

#[test]
fn outage_is_judged_by_the_voters_of_its_time() {
    let mut history = restarts([(10, 12), (20, 22), (30, 32)], true);
    let member =
        |id| Member { id: NodeId(id), address: String::new(), incarnation: Incarnation(id) };
    let configuration = Box::new(Configuration::initial(&[member(1), member(2)]));
    let removal = NodeEvent::Raft(Event::ConfigurationAdopted { index: Index(9), configuration });
    let mut update = node_history(0, &[(55_000, removal)]);
    update.events[0].id = 9;
    history.add(NodeId(2), update, NOW..=NOW);
    let incidents = Past::new(&history, &[NodeId(1), NodeId(2)]).incidents;
    assert!(incidents.iter().all(|it| it.kind != Kind::Outage), "{incidents:#?}");
}

#[test]
fn node_that_is_still_down_counts_towards_an_outage() {
    let mut history = NodeHistories::default();
    let started = NodeEvent::Started { version: "1".into(), term: Term(1) };
    let lost = NodeEvent::PeerLost { node: NodeId(3) };
    let stopped = NodeEvent::Stopped { is_clean: false };
    history.add(NodeId(1), node_history(0, &[(10_000, stopped), (20_000, started)]), NOW..=NOW);
    history.add(NodeId(2), node_history(0, &[(1_000, follows(1, 1)), (5_000, lost)]), NOW..=NOW);
    assert_eq!(past_of(&history).incidents[0].title, "A majority was out of reach for 10 s");
}

#[test]
fn outage_stays_when_a_hung_node_returns_with_its_history() {
    let lost = |node| NodeEvent::PeerLost { node: NodeId(node) };
    let resumed = |paused_ms| NodeEvent::CommitsResumed { term: Term(2), paused_ms };
    let started = NodeEvent::Started { version: "1".into(), term: Term(1) };
    let (stopped, stalled) =
        (NodeEvent::Stopped { is_clean: false }, NodeEvent::Stalled { duration_ms: 25_100 });
    let mut history = NodeHistories::default();
    for (node, events) in [
        (
            1,
            vec![
                (1_000, follows(2, 1)),
                (5_000, lost(3)),
                (20_400, follows(2, 2)),
                (20_500, resumed(10_500)),
            ],
        ),
        (2, vec![(10_000, stopped), (20_000, started)]),
        (3, vec![(1_000, follows(2, 1)), (30_000, stalled), (30_050, resumed(51))]),
    ] {
        history.add(NodeId(node), node_history(0, &events), NOW..=NOW);
    }
    let outage = &past_of(&history).incidents[0];
    assert_eq!(outage.title, "A majority was out of reach for 10 s");
    assert!(outage.reason.contains("Node 3 hung"), "{outage:?}");
    assert_eq!((outage.downtimes.len(), outage.pause), (2, Some(Duration::from_millis(10_500))));
}

#[test]
fn a_restore_a_crash_loop_and_a_mass_delete_are_incidents_and_init_is_none() {
    let started = |term| NodeEvent::Started { version: "1".into(), term: Term(term) };
    let stopped = |is_clean| NodeEvent::Stopped { is_clean };
    let delete = MassDelete { since: Default::default(), before: 301, lost: 300 };
    for first in [Kind::Election, Kind::Restore] {
        let mut history = NodeHistories::default();
        for node in 1..=3 {
            let mut events = vec![started(0), stopped(true), started(0)];
            events.extend((first == Kind::Restore).then_some(NodeEvent::Restored));
            if node == 1 {
                let elected = NodeEvent::Raft(Event::BecameLeader { term: Term(1) });
                events.extend([elected, NodeEvent::MassDelete(delete)]);
            } else {
                events.push(follows(1, 1));
            }
            events.extend((0..4).filter(|_| node == 3).flat_map(|_| [stopped(false), started(1)]));
            let events = Vec::from_iter((1_000..).step_by(1_000).zip(events));
            history.add(NodeId(node), node_history(0, &events), NOW..=NOW);
        }
        let kinds = Vec::from_iter(past_of(&history).incidents.iter().map(|it| it.kind));
        assert_eq!(kinds, [first, Kind::MassDelete, Kind::CrashLoop]);
    }
}
