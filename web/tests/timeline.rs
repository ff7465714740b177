//! The timeline, for real runs of the simulator.
#![cfg(not(target_arch = "wasm32"))]

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::options::{FaultOptions, TargetedFaults, WorkloadOptions};
use raft_kv_sim::scenario::Scenario;
use raft_kv_sim::{Command, Options};
use raft_web::render::{self, timeline::Plot, vnode::VNode};
use raft_web::simulation::branches::Branches;
use raft_web::simulation::event::EventKind;
use raft_web::simulation::link::Link;
use raft_web::simulation::recipe::{Recipe, parse_commands};
use raft_web::simulation::role::Role;
use raft_web::simulation::selection::Selection;
use raft_web::view::builder::timeline::{self as builder, ARROWS_MAX};
use raft_web::view::scene::timeline::{IN_FLIGHT, Omission, Timeline, Window};
use std::time::Duration;

/// An election, a write, two crashes, and another election after the restarts.
const FAILOVER: &str =
    "v1.seed=42.nodes=3.do=5000000-set-x-1~6500000-crash-1~6500000-crash-2~9000000-restartall";

fn ms(ms: u64) -> Instant {
    Instant(ms * 1_000)
}

fn played(link: &str, until_ms: u64) -> Branches {
    let mut branches = Branches::new(Recipe::from_link(link).unwrap());
    branches.run_mut().advance(ms(until_ms), u64::MAX, None);
    branches
}

/// Branches off the original run by crashing node 3, and plays the branch to 14 s.
fn branch_at(branches: &mut Branches, at_ms: u64) {
    branches.switch(0);
    branches.run_mut().seek_time(ms(at_ms));
    branches.issue(Command::Crash(NodeId(3)));
    branches.run_mut().advance(ms(14_000), u64::MAX, None);
}

fn window(from_ms: u64, length_ms: u64) -> Window {
    Window { from: ms(from_ms), length: Duration::from_millis(length_ms) }
}

fn zoomed(branches: &Branches, from_ms: u64, length_ms: u64) -> Timeline {
    builder::timeline(branches, window(from_ms, length_ms), None)
}

fn whole(branches: &Branches, selection: Option<Selection>) -> Timeline {
    builder::timeline(branches, builder::full_window(branches.run()), selection)
}

/// A plot in which the window spans x = 24 to 1,024.
fn plot(timeline: &Timeline) -> Plot<'_> {
    Plot { timeline, width: 1_030.0, height: 150.0 }
}

fn markup(timeline: &Timeline) -> String {
    render::timeline::draw(&plot(timeline)).iter().map(VNode::print).collect()
}

fn branch_bar(branches: &Branches) -> String {
    render::branches::draw(&whole(branches, None)).iter().map(VNode::print).collect()
}

#[test]
fn failover_matches_the_golden_picture() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/timeline.svg");
    let mut branches = played(FAILOVER, 14_000);
    branches.run_mut().seek_time(ms(8_000));
    let layers = markup(&whole(&branches, Some(Selection::Node(NodeId(3)))));
    let actual = format!("<svg>{layers}</svg>\n").replace("><", ">\n<");
    if std::env::var_os("RAFT_REWRITE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    let line = 1 + actual.lines().zip(golden.lines()).take_while(|(a, b)| a == b).count();
    assert!(actual == golden, "line {line} differs; if that is intended, set RAFT_REWRITE=1");
}

#[test]
fn bands_show_leaders_and_crashes_over_the_whole_run() {
    let timeline = whole(&played(FAILOVER, 14_000), None);
    assert_eq!((timeline.window, timeline.lanes.len()), (window(0, 14_000), 3));
    for lane in &timeline.lanes {
        assert!(lane.spans[0].from == ms(0) && lane.spans.is_sorted_by_key(|span| span.from));
        assert_eq!(lane.spans.iter().any(|span| span.role == Role::Down), lane.node <= NodeId(2));
    }
    for label in [">Leader, term 1<", ">Leader, term 2<", ">Down<"] {
        assert!(markup(&timeline).contains(label), "{label} is missing");
    }
}

#[test]
fn band_shows_how_long_a_node_was_paused() {
    let branches = played("v1.seed=42.nodes=3.do=5000000-pause-2~7000000-resume-2", 9_000);
    let timeline = zoomed(&branches, 4_000, 5_000);
    let spans = timeline.lanes[1].spans[1..3].iter().map(|span| (span.from, span.paused));
    assert_eq!(spans.collect::<Vec<_>>(), [(ms(5_000), true), (ms(7_000), false)]);
    assert_eq!(markup(&timeline).matches(">Paused<").count(), 1);
}

#[test]
fn whole_run_shows_only_the_messages_of_the_selection() {
    let branches = played(FAILOVER, 14_000);
    assert!(whole(&branches, None).arrows.is_empty());
    let node = whole(&branches, Some(Selection::Node(NodeId(3)))).arrows;
    assert!(node.iter().all(|arrow| [arrow.from, arrow.to].contains(&NodeId(3))));
    let link = whole(&branches, Some(Selection::Link(NodeId(2), NodeId(3)))).arrows;
    assert!(!link.is_empty() && link.len() < node.len());
}

#[test]
fn zoomed_window_shows_delivered_and_lost_messages() {
    let timeline = zoomed(&played(FAILOVER, 8_900), 6_000, 3_000);
    assert_eq!(timeline.omission, None);
    for arrow in &timeline.arrows {
        assert!(arrow.sent < arrow.arrived && arrow.from != arrow.to);
        assert!(arrow.arrived >= ms(6_000) && arrow.sent <= ms(9_000));
        assert_eq!(arrow.step == IN_FLIGHT, arrow.arrived > timeline.now, "{arrow:?}");
    }
    assert!(timeline.arrows.iter().any(|arrow| arrow.lost && arrow.from == NodeId(3)));
}

#[test]
fn held_message_has_no_arrow() {
    let mut branches = played("v1.seed=42.nodes=3", 0);
    branches.run_mut().seek(1);
    let id = branches.run().sim().flights().next().unwrap().id;
    let has_arrow = |it: &Branches| zoomed(it, 1, 9_000).arrows.iter().any(|arrow| arrow.id == id);
    assert!(has_arrow(&branches));
    branches.issue(parse_commands(&format!("hold-{id}")).unwrap().remove(0));
    assert!(!has_arrow(&branches));
}

#[test]
fn rejection_and_acknowledgement_have_different_shapes() {
    let mut timeline = zoomed(&played(FAILOVER, 14_000), 0, 9_000);
    timeline.arrows.truncate(1);
    let [accepted, rejected] = [true, false].map(|reply| {
        timeline.arrows[0].reply = Some(reply);
        markup(&timeline).split_once("\"arrow ").unwrap().1.split('"').nth(2).unwrap().to_owned()
    });
    assert_ne!(accepted, rejected);
}

#[test]
fn writes_are_bars_and_simultaneous_faults_share_a_flag() {
    let mut branches = played(FAILOVER, 14_000);
    let timeline = whole(&branches, None);
    let requests: Vec<_> = timeline.requests.iter().map(|it| (&*it.text, it.from)).collect();
    assert_eq!(requests, [("x = 1", ms(5_000))]);
    let faults = timeline.flags.iter().filter(|flag| flag.kind == EventKind::Fault);
    let times = faults.map(|flag| {
        branches.run_mut().seek(flag.step);
        branches.run().sim().now()
    });
    assert_eq!(times.collect::<Vec<_>>(), [ms(5_000), ms(6_500), ms(9_000)]);
}

#[test]
fn long_run_has_a_small_picture_that_explains_missing_messages() {
    let mut branches = played("v1.seed=9.nodes=9", 0);
    branches.run_mut().seek(30_000);
    for length_ms in [1_000, 10_000, 100_000, 10_000_000] {
        let timeline = zoomed(&branches, 1, length_ms);
        assert!(timeline.arrows.len() <= ARROWS_MAX && markup(&timeline).len() < 50_000);
        assert_eq!(timeline.omission, (length_ms > 10_000).then_some(Omission::TooMany));
    }
    branches.run_mut().seek(130_000);
    assert_eq!(zoomed(&branches, 4_000, 5_000).omission, Some(Omission::Expired));
    branch_at(&mut branches, 4_000);
    assert_eq!(branches.run().record().arrows_from(), ms(4_000));
}

#[test]
fn pointer_and_playhead_agree_on_the_position_of_a_time() {
    let mut branches = played(FAILOVER, 14_000);
    branches.run_mut().seek_time(ms(8_000));
    let timeline = zoomed(&branches, 4_000, 8_000);
    assert!(markup(&timeline).contains(r#"class="now" x1="524""#));
    let times = [-9.0, 524.0, 9_999.0].map(|x| plot(&timeline).time_at(x));
    assert_eq!(times, [4_000, 8_000, 12_000].map(ms));
    assert_eq!(plot(&zoomed(&branches, 0, 20_000)).time_at(9_999.0), ms(14_000));
}

#[test]
fn zoomed_window_scrolls_without_jumps_and_stays_within_the_run() {
    let start = window(5_000, 10_000);
    for (now, from) in [(0, 0), (5_900, 4_900), (14_000, 5_000), (14_100, 5_100), (20_000, 10_000)]
    {
        assert_eq!(start.following(ms(now), ms(20_000)), window(from, 10_000));
    }
    assert_eq!(start.resized(Duration::from_secs(5), ms(10_000)), window(7_500, 5_000));
}

#[test]
fn axis_has_as_many_decimals_as_its_ticks_need() {
    let branches = played(FAILOVER, 14_000);
    for (length_ms, tick) in [(10_000, "5"), (1_000, "4.5"), (100, "4.05"), (1, "4.0005")] {
        assert!(markup(&zoomed(&branches, 4_000, length_ms)).contains(&format!(">{tick} s<")));
    }
}

#[test]
fn branches_are_compared_from_their_fork_to_the_current_time() {
    let mut branches = played("v1.seed=42.nodes=3", 14_000);
    assert_eq!(branch_bar(&branches), "");
    branches.run_mut().seek_time(ms(6_000));
    branches.issue(Command::CrashLeader);
    let [late, early, before] = [14_000, 6_100, 5_000].map(|at_ms| {
        branches.run_mut().seek_time(ms(at_ms));
        branch_bar(&branches)
    });
    assert!(late.contains("Nodes 1, 2, 3 differ"), "{late}");
    assert!(early.contains("Branched from A at 6 s. Here: no leader"), "{early}");
    assert!(early.contains(" differs."), "{early}");
    assert!(before.contains("branch:1") && !before.contains("Here"), "{before}");
}

#[test]
fn comparison_is_with_the_previously_viewed_branch_and_survives_a_link() {
    let mut branches = played(FAILOVER, 14_000);
    [5_500, 7_000].into_iter().for_each(|at_ms| branch_at(&mut branches, at_ms));
    let compared = |it: &Branches| whole(it, None).comparison.map(|other| (other.name, other.at));
    assert_eq!(compared(&branches), Some(("A".to_owned(), ms(7_000))));
    [1, 2, 2].into_iter().for_each(|index| branches.switch(index));
    assert_eq!(compared(&branches), Some(("B".to_owned(), ms(5_500))));
    let (restored, _) = Link::parse(&Link::to_moment(&branches).to_string()).unwrap().restore();
    assert_eq!(compared(&restored), compared(&branches));
}

#[test]
fn close_forks_share_a_label() {
    let mut branches = played(FAILOVER, 14_000);
    [5_510, 5_500, 5_520, 13_900].into_iter().for_each(|at_ms| branch_at(&mut branches, at_ms));
    let markup = markup(&whole(&branches, None));
    assert!(markup.contains(">C, B, D<") && markup.contains(">E<"), "{markup}");
}

#[test]
fn compared_branch_is_drawn_only_as_far_as_it_was_played() {
    let mut branches = played(FAILOVER, 6_000);
    branch_at(&mut branches, 5_500);
    let picture = markup(&zoomed(&branches, 0, 10_000));
    let bands: Vec<&str> = picture.split('<').filter(|tag| tag.contains("compared")).collect();
    let spans_half_a_second = |band: &&str| band.contains("M574 ") && band.contains(" 623 ");
    assert!(!bands.is_empty() && bands.iter().all(spans_half_a_second), "{bands:?}");
    assert!(!markup(&zoomed(&branches, 7_000, 10_000)).contains("compared"));
    assert!(branch_bar(&branches).contains("A (thin bands) ends at 6 s"));
}

/// Twenty seconds with 64 clients, which may abandon a request after `timeout`.
fn busy(timeout: Duration, give_up_ppm: u32) -> Branches {
    let swarm = Options::swarm(1);
    let (think_max, phase_duration) = (Duration::from_millis(10), Duration::from_secs(60));
    let workload = (swarm.workload).map(|base| WorkloadOptions {
        clients: 64,
        think_max,
        timeout,
        give_up_ppm,
        read_ppm: 0,
        patient_ppm: 0,
        store: None,
        ..base
    });
    let faults = swarm.faults.map(|base| FaultOptions {
        phase_duration,
        targeted: TargetedFaults::default(),
        ..base
    });
    let options = Options { workload, faults, ..Options::playground(1, 3) };
    played(&format!("v1.replay={}", Scenario { options, commands: vec![] }), 20_000)
}

#[test]
fn abandoned_request_ends_with_an_unknown_outcome() {
    let requests = zoomed(&busy(Duration::from_millis(300), 1_000_000), 0, 10_000).requests;
    assert!(requests.iter().all(|request| request.until.is_some()));
    assert!(requests.iter().any(|request| request.executed.is_none()));
}

#[test]
fn concurrent_requests_end_at_their_responses_and_fill_the_window() {
    let branches = busy(Duration::from_secs(60), 0);
    let run = branches.run();
    for request in run.record().requests(ms(0), run.sim().now()) {
        let returned = run.sim().history()[request.operation].returned;
        assert_eq!(request.until.map(|(_, at)| at.0), returned, "{request:?}");
    }
    assert!(whole(&branches, None).requests.iter().any(|request| request.from > ms(18_000)));
}
