//! The space-time diagram, from real runs of the simulator.
#![cfg(not(target_arch = "wasm32"))]

use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_sim::options::{FaultOptions, WorkloadOptions};
use raft_sim::replay::Replay;
use raft_sim::{Command, Options};
use raft_web::render::{panels, timeline as picture};
use raft_web::sandbox::controls::Action;
use raft_web::simulation::branches::Branches;
use raft_web::simulation::session::{Cluster, Session};
use raft_web::view::build::{self, ViewOptions};
use raft_web::view::layout::Point;
use raft_web::view::scene::timeline::{Timeline, Window};
use raft_web::view::scene::{EventKind, Role};
use std::time::Duration;

const FRAME: picture::Frame = picture::Frame { down: false, along: 1_240.0, across: 180.0 };
const DOWN: picture::Frame = picture::Frame { down: true, along: 460.0, across: 300.0 };
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/timeline.svg");

/// An election, a write, a crash of the leader, and the next one.
const STORY: &str =
    "v1.seed=42.nodes=3.do=5000000-set-x-1~6500000-crash-1~6500000-crash-2~9000000-restartall";

fn played(link: &str, until_ms: u64) -> Branches {
    let mut branches = Branches::new(Session::from_link(link).expect("a link that can be read"));
    branches.run_mut().advance(Instant(until_ms * 1_000), u64::MAX, None);
    branches
}

fn see(branches: &Branches, from_ms: u64, length_ms: u64) -> Timeline {
    let window =
        Window { from: Instant(from_ms * 1_000), length: Duration::from_millis(length_ms) };
    build::timeline::timeline(branches, &ViewOptions::of(window))
}

#[test]
fn picture_of_a_story_is_the_golden_one() {
    let mut branches = played(STORY, 14_000);
    branches.run_mut().seek_time(Instant(8_000_000));
    let mut now = picture::svg_string(&see(&branches, 0, 14_000), &FRAME).replace("><", ">\n<");
    now.push('\n');
    if std::env::var_os("RAFT_REWRITE").is_some() {
        std::fs::write(GOLDEN, &now).expect("the picture can be written");
    }
    let golden = std::fs::read_to_string(GOLDEN).expect("the golden picture is there");
    let same = now.lines().zip(golden.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        now == golden,
        "line {} differs; if that is meant, RAFT_REWRITE=1 cargo test -p raft-web --test timeline",
        same + 1
    );
}

#[test]
fn lanes_show_who_led_when_and_who_was_down() {
    let branches = played(STORY, 14_000);
    let timeline = see(&branches, 0, 14_000);
    assert_eq!(timeline.lanes.len(), 3);
    for (lane, node) in timeline.lanes.iter().zip(branches.run().sim().nodes()) {
        assert_eq!(lane.spells[0].from, Instant(0));
        assert!(lane.spells.is_sorted_by_key(|spell| spell.from));
        let last = lane.spells.last().expect("a lane is never empty");
        assert_eq!(last.role == Role::Down, !node.is_up());
        let was_down = lane.spells.iter().any(|spell| spell.role == Role::Down);
        assert_eq!(was_down, lane.node <= NodeId(2), "{:?}", lane.spells);
    }
    let leads = timeline.lanes.iter().flat_map(|lane| &lane.spells);
    assert!(leads.filter(|spell| spell.role == Role::Leader).count() >= 2);
}

#[test]
fn lane_shows_for_how_long_its_node_was_frozen() {
    let branches = played("v1.seed=42.nodes=3.do=5000000-pause-2~7000000-resume-2", 9_000);
    let timeline = see(&branches, 4_000, 5_000);
    let spells = timeline.lanes[1].spells.iter().map(|spell| (spell.from.0, spell.frozen));
    assert_eq!(spells.skip(1).take(2).collect::<Vec<_>>(), [(5_000_000, true), (7_000_000, false)]);
    assert_eq!(picture::svg_string(&timeline, &FRAME).matches(">frozen<").count(), 1);
}

#[test]
fn lane_of_a_node_without_a_vote_has_a_square_name() {
    let timeline = see(&played("v1.seed=42.nodes=3.do=5000000-restart-4", 6_000), 0, 9_000);
    assert_eq!(
        timeline.lanes.iter().map(|lane| lane.votes).collect::<Vec<_>>(),
        [true, true, true, false]
    );
    assert_eq!(picture::svg_string(&timeline, &FRAME).matches("rx=\"2\"").count(), 1);
}

#[test]
fn message_that_is_held_reaches_no_lane() {
    let mut branches = played("v1.seed=42.nodes=3", 0);
    branches.run_mut().seek(1);
    let id = branches.run().sim().flights().next().expect("a pre-vote").id;
    let is_drawn =
        |branches: &Branches| see(branches, 0, 9_000).arrows.iter().any(|arrow| arrow.id == id);
    assert!(is_drawn(&branches));
    let hold =
        raft_web::simulation::session::read_commands(&format!("hold-{id}")).expect("a command");
    hold.into_iter().for_each(|command| branches.run_mut().act(command));
    assert!(!is_drawn(&branches));
}

#[test]
fn branches_differ_in_what_has_happened_by_the_moment_in_view() {
    let mut branches = played("v1.seed=42.nodes=3", 14_000);
    branches.run_mut().seek_time(Instant(6_000_000));
    branches.act(Command::CrashLeader);
    let mut differ = |at_ms: u64| {
        branches.run_mut().seek_time(Instant(at_ms * 1_000));
        see(&branches, 0, 14_000).difference.expect("two branches").nodes.len()
    };
    assert_eq!([differ(14_000), differ(6_100)], [3, 1]);
}

#[test]
fn arrows_are_the_messages_of_the_window_with_what_was_lost() {
    let branches = played(STORY, 8_900);
    let timeline = see(&branches, 6_000, 3_000);
    let sim = branches.run().sim();
    assert!(!timeline.arrows.is_empty() && !timeline.crowded);
    for arrow in &timeline.arrows {
        assert!(arrow.sent < arrow.arrived && arrow.from != arrow.to);
        assert!(arrow.arrived >= Instant(6_000_000) && arrow.sent <= Instant(9_000_000));
        assert_eq!(arrow.step == u64::MAX, arrow.arrived > sim.now(), "{arrow:?}");
    }
    let lost = timeline.arrows.iter().filter(|arrow| arrow.lost && arrow.from == NodeId(3));
    assert!(lost.count() > 0, "what was sent to a node that is down is lost");
}

#[test]
fn writes_are_bands_and_faults_are_flags_that_lead_to_their_moment() {
    let mut branches = played(STORY, 14_000);
    let timeline = see(&branches, 0, 14_000);
    assert_eq!(timeline.bands.len(), 1);
    assert_eq!((&*timeline.bands[0].asks, timeline.bands[0].from), ("x = 1", Instant(5_000_000)));
    let faults: Vec<_> =
        timeline.flags.iter().filter(|flag| flag.turn == EventKind::Fault).cloned().collect();
    assert_eq!(faults.len(), 4, "{faults:?}");
    for flag in faults {
        branches.run_mut().seek(flag.step);
        assert_eq!(branches.run().sim().now(), flag.at);
    }
}

#[test]
fn early_branch_of_a_long_run_keeps_its_messages_from_where_it_parts() {
    let mut branches = Branches::new(Session::new(9, Cluster::Playground(9)));
    branches.run_mut().seek(130_000);
    branches.run_mut().seek_time(Instant(4_000_000));
    assert!(see(&branches, 0, 9_000).kept_from > Instant(9_000_000));
    branches.act(Command::CrashLeader);
    assert_eq!(see(&branches, 0, 9_000).kept_from, Instant(4_000_000));
}

#[test]
fn picture_stays_small_however_long_the_window() {
    let mut branches = Branches::new(Session::new(9, Cluster::Playground(9)));
    branches.run_mut().seek(30_000);
    let end_ms = branches.run().record().end().0 / 1_000;
    for length_ms in [1_000, 10_000, 100_000, end_ms] {
        let timeline = see(&branches, 0, length_ms);
        assert!(timeline.arrows.len() <= build::timeline::ARROWS_MAX);
        let picture = picture::svg_string(&timeline, &FRAME);
        assert!(picture.matches('<').count() < 4_000, "{length_ms} ms");
    }
    assert!(see(&branches, 0, end_ms).crowded);
    let timeline = see(&branches, 0, 1_000);
    let all: u32 = timeline.density.iter().sum();
    assert!(all > 10_000, "the overview counts every message: {all}");
    assert_eq!(timeline.kept_from, Instant(0));
    branches.run_mut().seek(130_000);
    let timeline = see(&branches, 0, 1_000);
    assert!(timeline.kept_from > Instant(0) && timeline.arrows.is_empty(), "the oldest are gone");
}

#[test]
fn pointer_and_picture_agree_on_where_a_moment_is() {
    let mut branches = played(STORY, 14_000);
    branches.run_mut().seek_time(Instant(8_000_000));
    let timeline = see(&branches, 4_000, 8_000);
    for frame in [FRAME, DOWN] {
        let picture = picture::svg_string(&timeline, &frame);
        let now = picture.split("class=\"now\" points=\"").last().expect("there is a now");
        let numbers: Vec<f64> = now
            .split(['"', ' '])
            .filter(|word| !word.is_empty())
            .take(2)
            .map(|word| word.parse().expect("a number"))
            .collect();
        let at = Point { x: numbers[0], y: numbers[1] };
        let at = if frame.down { Point { x: 40.0, ..at } } else { Point { y: 40.0, ..at } };
        let moment = frame.moment(&timeline, at);
        assert!(moment.0.abs_diff(timeline.now.0) < 20_000, "{moment:?}");
    }
    // The overview is of the whole run, and no pointer leads beyond its end.
    let overview = |x: f64| FRAME.moment(&timeline, Point { x, y: FRAME.across - 2.0 });
    assert_eq!((overview(-9.0), overview(9_999.0)), (Instant(0), Instant(14_000_000)));
    assert_eq!(FRAME.moment(&timeline, Point { x: 9_999.0, y: 60.0 }), Instant(12_000_000));
}

#[test]
fn run_that_is_shorter_than_the_window_stands_in_the_overview_below_itself() {
    let timeline = see(&played(STORY, 3_000), 0, 9_000);
    let moment = |y: f64| FRAME.moment(&timeline, Point { x: 300.0, y });
    assert_eq!(moment(FRAME.across - 2.0), moment(60.0));
    assert!(moment(60.0) > Instant(1_500_000) && moment(60.0) < timeline.end);
}

#[test]
fn narrow_picture_is_the_wide_one_on_its_side() {
    let timeline = see(&played(STORY, 10_000), 0, 10_000);
    let lines = |frame| picture::svg_string(&timeline, &frame).matches("class=\"arrow").count();
    assert_eq!(lines(FRAME), lines(DOWN));
}

#[test]
fn window_turns_its_page_when_the_present_leaves_it_and_zooms_around_it() {
    let window = Window { from: Instant(0), length: Duration::from_secs(10) };
    assert_eq!(window.holding(Instant(9_000_000)), window);
    let next = window.holding(Instant(9_900_000));
    assert!(next.from > window.from && next.share(Instant(9_900_000)) < 0.5);
    let back = next.holding(Instant(1_000_000));
    assert!((0.0..=0.5).contains(&back.share(Instant(1_000_000))));
    let near = window.zoomed(Instant(5_000_000), (1, 2), Duration::from_secs(1));
    assert_eq!((near.from, near.length), (Instant(2_500_000), Duration::from_secs(5)));
    let least = Duration::from_secs(4);
    assert_eq!(near.zoomed(Instant(5_000_000), (1, 2), least).length, least);
}

#[test]
fn branches_are_shown_with_their_fork_and_their_difference() {
    let mut branches = played(STORY, 14_000);
    assert!(see(&branches, 0, 14_000).branches.is_empty());
    branches.run_mut().seek_time(Instant(5_500_000));
    branches.act(Command::Crash(NodeId(3)));
    branches.run_mut().advance(Instant(14_000_000), u64::MAX, None);
    let timeline = see(&branches, 0, 14_000);
    let names: Vec<&str> = timeline.branches.iter().map(|tab| &*tab.name).collect();
    assert_eq!(names, ["A", "B"]);
    let difference = timeline.difference.clone().expect("they differ");
    assert_eq!((&*difference.name, difference.at), ("A", Instant(5_500_000)));
    assert!(difference.nodes.contains(&NodeId(3)));
    assert!(timeline.lanes.iter().all(|lane| !lane.beside.is_empty()));
    let printed: String =
        panels::branches(&timeline).iter().map(raft_web::render::vnode::VNode::print).collect();
    assert!(printed.contains("Parted from A at 5.500 s"), "{printed}");
    let scene = build::scene(branches.run(), &ViewOptions::of(timeline.window));
    let leader = scene.leader().expect("led");
    let state =
        format!("node {} leads term {}, {} committed", leader.id, leader.term, leader.commit);
    assert!(
        printed.contains(&format!("Here {state}; in A (the thin stripes) node")),
        "{state}: {printed}"
    );
    // Also from the past of it, until they parted.
    branches.run_mut().seek_time(Instant(6_000_000));
    let printed = |branches: &Branches| -> String {
        let marks = panels::branches(&see(branches, 0, 14_000));
        marks.iter().map(raft_web::render::vnode::VNode::print).collect()
    };
    assert!(printed(&branches).contains("Parted from A"));
    branches.run_mut().seek_time(Instant(5_000_000));
    assert!(!printed(&branches).contains("Parted from A at 5.500 s;"));
    assert_eq!(Action::of_element("branch:0", &scene), Some(Action::Branch(0)));
}

#[test]
fn branch_is_compared_with_the_one_that_was_looked_at_before_also_behind_a_link() {
    let mut branches = played(STORY, 14_000);
    for (at_ms, node) in [(5_500, 3), (7_000, 1)] {
        branches.switch(0);
        branches.run_mut().seek_time(Instant(at_ms * 1_000));
        branches.act(Command::Crash(NodeId(node)));
        branches.run_mut().advance(Instant(14_000_000), u64::MAX, None);
    }
    let other = |branches: &Branches| {
        let versus = see(branches, 0, 14_000).difference.expect("there are several");
        (versus.name, versus.at.0 / 1_000)
    };
    assert_eq!(other(&branches), ("A".to_owned(), 7_000));
    // To press the one in view changes nothing.
    [1, 2, 2].into_iter().for_each(|place| branches.switch(place));
    assert_eq!(other(&branches), ("B".to_owned(), 5_500));
    let again = Branches::from_link(branches.run().session(), &branches.to_link().unwrap());
    assert_eq!(other(&again.unwrap()), other(&branches));
}

#[test]
fn branches_that_part_close_together_share_their_words_inside_the_picture() {
    let mut branches = played(STORY, 14_000);
    for at_ms in [5_510, 5_500, 5_520, 13_900, 2_000] {
        branches.switch(0);
        branches.run_mut().seek_time(Instant(at_ms * 1_000));
        branches.act(Command::Crash(NodeId(3)));
    }
    for frame in [FRAME, DOWN] {
        let picture = picture::svg_string(&see(&branches, 0, 14_000), &frame);
        let names = picture.split('<').filter(|tag| tag.contains("fork-name"));
        let mut said = Vec::new();
        for (tag, words) in names.filter_map(|tag| tag.split_once('>')) {
            let x: f64 = tag.split('"').nth(3).and_then(|x| x.parse().ok()).expect("an x");
            assert!(x + 6.0 * words.len() as f64 <= frame.size().0, "{words} is cut off: {tag}");
            said.push(words);
        }
        assert_eq!(said, ["F begins", "C, B, D begin", "E begins"]);
    }
}

#[test]
fn of_another_branch_no_more_is_shown_than_was_played() {
    let mut branches = played(STORY, 6_000);
    branches.run_mut().seek_time(Instant(5_500_000));
    branches.act(Command::Crash(NodeId(3)));
    branches.run_mut().advance(Instant(14_000_000), u64::MAX, None);
    let frame = picture::Frame { along: 1_034.0, ..FRAME };
    let picture = |from_ms| picture::svg_string(&see(&branches, from_ms, 10_000), &frame);
    let stripes = picture(0);
    let stripes: Vec<&str> = stripes.split('<').filter(|tag| tag.contains("beside")).collect();
    let is_half_a_second = |tag: &&str| tag.contains(r#"x="584""#) && tag.contains(r#"width="50""#);
    assert!(!stripes.is_empty() && stripes.iter().all(is_half_a_second), "{stripes:?}");
    assert!(!picture(7_000).contains("beside"));
    let words = panels::branches(&see(&branches, 0, 14_000))[1].print();
    assert!(words.contains("A was played only to 6.000 s"), "{words}");
}

/// Twenty seconds of 64 clients, of which some give up when they have waited so long.
fn crowded(patience: Duration, give_up_ppm: u32) -> Branches {
    let workload = Options::swarm(1).workload.map(|workload| WorkloadOptions {
        clients: 64,
        think_max: Duration::from_millis(10),
        timeout: patience,
        give_up_ppm,
        ..workload
    });
    let lasting = Duration::from_secs(60);
    let faults =
        Options::swarm(1).faults.map(|faults| FaultOptions { phase_duration: lasting, ..faults });
    let options = Options { workload, faults, ..Options::playground(1, 3) };
    played(&format!("v1.replay={}", Replay { options, commands: vec![] }), 20_000)
}

#[test]
fn request_that_was_given_up_waits_no_more() {
    let branches = crowded(Duration::from_millis(300), 1_000_000);
    let bands = see(&branches, 0, 10_000).bands;
    assert!(bands.iter().all(|band| band.until.is_some()));
    assert!(bands.iter().any(|band| band.done.is_none()));
}

#[test]
fn request_that_many_overtake_is_seen_to_end_and_bands_fill_the_window() {
    let branches = crowded(Duration::from_secs(60), 0);
    let run = branches.run();
    for band in run.record().bands(Instant(0), run.sim().now()) {
        let returned = run.sim().history()[band.place].returned;
        assert_eq!(band.until.map(|(_, at)| at.0), returned, "{band:?}");
    }
    let timeline = see(&branches, 10_000, 10_000);
    assert!(timeline.bands.iter().any(|band| band.from > Instant(18_000_000)));
}

#[test]
fn axis_is_in_seconds_with_as_many_decimals_as_its_steps_need() {
    let branches = played(STORY, 14_000);
    for (length_ms, tick) in
        [(10_000, ">5 s<"), (1_000, ">4.5 s<"), (100, ">4.05 s<"), (1, ">4.0005 s<")]
    {
        let picture = picture::svg_string(&see(&branches, 4_000, length_ms), &FRAME);
        assert!(picture.contains(tick), "{length_ms} ms: {picture}");
    }
}

#[test]
fn no_looks_other_than_yes() {
    let mut timeline = see(&played(STORY, 14_000), 0, 14_000);
    timeline.arrows.retain(|arrow| arrow.answer.is_some() && !arrow.lost);
    timeline.arrows.truncate(1);
    let [yes, no] = [true, false].map(|answer| {
        timeline.arrows[0].answer = Some(answer);
        let picture = picture::svg_string(&timeline, &FRAME);
        picture.split(" d=\"").nth(1).and_then(|path| path.split('"').next()).map(str::to_owned)
    });
    assert_ne!(yes, no);
}
