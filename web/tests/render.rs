//! The markup of the stage and the logs, for real runs of the simulator.
#![cfg(not(target_arch = "wasm32"))]

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use raft_web::render::stage::{self, MessageMode, StageFrame, StageOptions};
use raft_web::render::vnode::{VNode, points};
use raft_web::render::{logs, shapes};
use raft_web::simulation::recipe::{Recipe, parse_commands};
use raft_web::simulation::run::Run;
use raft_web::view::geometry::{Point, Rect};
use raft_web::view::layout::Viewport;
use raft_web::view::options::ViewOptions;
use raft_web::view::scene::Scene;
use raft_web::view::{builder, input};
use std::time::Duration;

fn played(fields: &str, until_us: u64) -> Run {
    let mut run = Run::new(Recipe::from_link(&format!("v1.{fields}")).unwrap());
    run.seek_time(Instant(until_us));
    run
}

/// Five nodes, of which node 4 leads and has committed two entries. Each step then issues commands
/// and waits for a number of seconds.
fn after(steps: &[(&str, u64)]) -> Run {
    let mut run = played("seed=42.nodes=5.do=5283600-set-x-1", 8_216_936);
    for (commands, seconds) in steps {
        parse_commands(commands).unwrap().into_iter().for_each(|command| run.issue(command));
        run.seek_time(run.sim().now() + Duration::from_secs(*seconds));
    }
    run
}

fn scene(run: &Run) -> Scene {
    builder::scene(run, &ViewOptions::DEFAULT)
}

fn print(elements: &[VNode]) -> String {
    elements.iter().map(VNode::print).collect()
}

fn draw(scene: &Scene, options: StageOptions, mode: MessageMode) -> String {
    print(&stage::draw(&StageFrame { scene: scene.clone(), options, mode }, None))
}

fn stage_markup(run: &Run) -> String {
    draw(&scene(run), StageOptions::default(), MessageMode::Individual)
}

fn log_markup(run: &Run) -> String {
    print(&logs::draw(&scene(run), true))
}

#[track_caller]
fn assert_counts(markup: &str, expected: &[(&str, usize)]) {
    for (text, count) in expected {
        assert_eq!(markup.matches(text).count(), *count, "occurrences of {text} in {markup}");
    }
}

/// The centre and text of each label that names a fault.
fn fault_labels(scene: &Scene) -> Vec<(Point, String)> {
    let label = |markup: &str| {
        let (position, rest) = markup.split_once(")\" class=\"pill fault\"")?;
        let (x, y) = position.split_once(' ')?;
        let text = rest.split_once("</text>")?.0.rsplit_once('>')?.1;
        Some((Point { x: x.parse().ok()?, y: y.parse().ok()? }, text.to_owned()))
    };
    let markup = draw(scene, StageOptions::default(), MessageMode::Individual);
    markup.split("translate(").filter_map(label).collect()
}

fn fault_texts(run: &Run) -> Vec<String> {
    fault_labels(&scene(run)).into_iter().map(|(_, text)| text).collect()
}

fn degrade(run: &mut Run, from: NodeId, to: NodeId, delay_ms: u64) {
    run.issue(Command::SlowLink { from, to, by: Duration::from_millis(delay_ms) });
    run.issue(Command::LossyLink { from, to, ppm: 500_000 });
}

/// The scene on a phone, a laptop and a projector.
fn scenes(run: &Run) -> [Scene; 3] {
    [(370.0, 380.0), (800.0, 430.0), (1400.0, 560.0)].map(|(width, height)| {
        let viewport = Viewport { width, height, has_client: true };
        builder::scene(run, &ViewOptions { viewport, ..ViewOptions::DEFAULT })
    })
}

#[test]
fn every_node_link_message_and_entry_can_be_selected() {
    let run = after(&[("fire-1", 0)]);
    let (scene, stage) = (scene(&run), stage_markup(&run));
    assert!(!scene.messages.is_empty());
    assert_counts(&stage, &[("select:", 5), ("link:", 10), ("message:", scene.messages.len())]);
    for rest in (stage + &log_markup(&run)).split("data-action=\"").skip(1) {
        let (verb, argument) = rest.split('"').next().unwrap().split_once(':').unwrap();
        assert!(verb == "panel" || input::from_action(verb, argument, &scene).is_some(), "{verb}");
    }
}

#[test]
fn simplified_stage_has_no_controls_and_no_raft_terms() {
    let options = StageOptions {
        interactive: false,
        show_client: false,
        show_timers: false,
        show_terms: false,
        show_roles: false,
        spotlight: vec![NodeId(4)],
        captions: vec![(NodeId(4), "x = 1".to_owned())],
        ..StageOptions::default()
    };
    let markup = draw(&scene(&after(&[])), options, MessageMode::Individual);
    let hidden = ["data-action", "tabindex", "Client", "timer-track", "term 1", "Leader", "crown"];
    assert_counts(&markup, &hidden.map(|text| (text, 0)));
    assert_counts(&markup, &[("dimmed", 4), (">x = 1<", 1), (">Node 4, x = 1<", 1)]);
}

#[test]
fn partition_has_a_divider_and_only_other_cuts_are_drawn_per_link() {
    assert_counts(
        &stage_markup(&after(&[("split-1-3~cut-2-4", 0)])),
        &[("divider", 1), ("link cut", 1), (">majority: 3 of 5<", 1), (">no majority: 2 of 5<", 1)],
    );
}

#[test]
fn side_counts_only_nodes_that_can_vote() {
    for (commands, heading) in [
        ("split-1-2~crash-1~crash-2", ">majority: 3 of 5<"),
        ("split-1-2~crash-1~crash-2", ">no majority: 0 of 5<"),
        ("split-1~pause-2~wipe-3~restart-3", ">no majority: 2 of 5<"),
        ("cut-1-4~cut-1-5~cut-2-4~cut-2-5~cut-3-4~cut-3-5", ">majority: 3 of 5<"),
    ] {
        assert_counts(&stage_markup(&after(&[(commands, 0)])), &[(heading, 1)]);
    }
}

#[test]
fn joint_consensus_shows_each_nodes_configurations() {
    let commands = "4500000-restart-4~5000000-replace-1-4~6734000-split-1-3";
    assert_counts(
        &stage_markup(&played(&format!("seed=25.nodes=3.do={commands}"), 6_800_000)),
        &[(">old only<", 1), (">new only<", 1), (">old + new<", 2), ("no majority: needs both", 2)],
    );
}

#[test]
fn accessible_name_lists_faults_and_the_direction_of_cuts() {
    for (commands, name) in [
        ("split-1-2~pause-1", ">Node 1, follower, term 1, paused, disconnected from 3, 4, 5<"),
        ("cut-2-1", ">Node 1, follower, term 1, cannot receive from 2<"),
        ("cut-2-1", ">Node 2, follower, term 1, cannot send to 1<"),
        ("wipe-2~restart-2", ">Node 2, follower, term 0, cannot vote<"),
    ] {
        assert_counts(&stage_markup(&after(&[(commands, 0)])), &[(name, 1)]);
    }
}

#[test]
fn node_shows_two_faults_and_counts_the_rest() {
    let mut scene = scene(&after(&[("pause-1~clock-1-100000", 0)]));
    assert_eq!(fault_labels(&scene)[1].1, "slow clock");
    scene.nodes[0].machine.full_disk = true;
    assert_eq!(fault_labels(&scene)[1].1, "+2 more");
}

#[test]
fn pre_votes_are_not_called_votes() {
    assert_counts(&stage_markup(&after(&[("split-1", 5)])), &[(">1 pre-vote, needs 3<", 1)]);
}

#[test]
fn long_request_is_truncated() {
    let run = after(&[(&format!("set-{}-1", "k".repeat(60)), 0)]);
    assert_counts(&stage_markup(&run), &[("kkk…", 1), (&"k".repeat(20), 0)]);
}

#[test]
fn link_label_names_the_direction_unless_both_are_equal() {
    let mut run = after(&[]);
    degrade(&mut run, NodeId(3), NodeId(1), 720);
    assert_eq!(fault_texts(&run), ["3→1 +720 ms 50% loss"]);
    degrade(&mut run, NodeId(1), NodeId(3), 720);
    assert_eq!(fault_texts(&run), ["1–3 +720 ms 50% loss"]);
}

#[test]
fn any_single_link_has_space_for_both_labels() {
    for count in 2..=9 {
        let healthy = played(&format!("seed=1.nodes={count}"), 0);
        for (a, b) in scene(&healthy).layout.pairs() {
            let mut run = healthy.fork();
            degrade(&mut run, a, b, 720);
            degrade(&mut run, b, a, 180);
            for scene in scenes(&run) {
                assert_eq!(fault_labels(&scene).len(), 2, "{a}–{b} in {:?}", scene.layout);
            }
        }
    }
}

#[test]
fn link_labels_cover_neither_nodes_nor_each_other() {
    for count in 2..=9 {
        let mut run = played(&format!("seed=1.nodes={count}"), 0);
        scene(&run).layout.pairs().for_each(|(a, b)| degrade(&mut run, a, b, 720));
        for scene in scenes(&run) {
            let labels = fault_labels(&scene);
            assert!(labels.len() >= (count - 1).min(4), "{labels:?} in {:?}", scene.layout);
            let bodies =
                scene.nodes.iter().map(|it| Rect::circle(it.position, scene.layout.radius));
            let mut occupied: Vec<Rect> = bodies.collect();
            for (center, text) in labels {
                let bounds = Rect::new(center, 125.0, 12.0);
                assert!(!occupied.iter().any(|other| other.overlaps(bounds)), "{text}");
                occupied.push(bounds);
            }
        }
    }
}

#[test]
fn dense_mode_draws_each_message_once_with_its_position_and_symbol() {
    let (mut run, mut total) = (played("seed=8.run=swarm", 0), 0);
    for _ in 0..1_500 {
        run.step();
        let (scene, mut drawn) = (scene(&run), Vec::new());
        let markup = draw(&scene, StageOptions::default(), MessageMode::DenseStill);
        for batch in markup.split("<marker ").skip(1) {
            let (symbol, line) = batch.split_once('>').unwrap().1.split_once("</marker>").unwrap();
            let numbers: Vec<&str> = line.split('"').nth(3).unwrap().split(' ').collect();
            let vertices = numbers[2..numbers.len() - 2].chunks(2);
            drawn.extend(vertices.map(|vertex| (vertex.join(" "), symbol.to_owned())));
        }
        let mut expected: Vec<_> = (scene.messages.iter())
            .filter(|it| !(it.lost || it.held || it.delayed))
            .map(|it| (points(&[it.position]), print(&shapes::message(it.kind, it.reply))))
            .collect();
        drawn.sort();
        expected.sort();
        assert_eq!(drawn, expected);
        assert_counts(&markup, &[("message:", scene.messages.len() - drawn.len())]);
        total += drawn.len();
    }
    assert!(total > 1_000, "only {total} messages were batched");
}

#[test]
fn log_shows_where_a_snapshot_ends() {
    assert_counts(&log_markup(&after(&[])), &[("snapshot-end", 0)]);
    assert_counts(&log_markup(&after(&[("snapshot-4", 2)])), &[("snapshot-end", 1)]);
    let writes = ["set-x-1"; 6].join("~");
    let run = after(&[("crash-2", 0), (&writes, 9), ("snapshot-4", 2), ("restart-2", 6)]);
    assert_counts(&log_markup(&run), &[("≤8", 1)]);
}

#[test]
fn log_marks_truncated_entries_for_one_second() {
    let mut run = after(&[("split-4~ask-4~set-x-2", 5), ("healall", 0)]);
    let deadline = run.sim().now() + Duration::from_secs(5);
    while !log_markup(&run).contains("truncated") {
        assert!(run.step() && run.sim().now() < deadline, "node 4 keeps its conflicting entry");
    }
    run.seek_time(run.sim().now() + Duration::from_secs(1));
    assert_counts(&log_markup(&run), &[("truncated", 0)]);
}
