//! What there is to see, from real runs of the simulator: sessions, scenes, sentences and pictures.
#![cfg(not(target_arch = "wasm32"))]

use raft_core::id::{Index, NodeId};
use raft_core::time::Instant;
use raft_sim::Command;
use raft_web::render::vnode::{VNode, points};
use raft_web::render::{panels, shapes, stage};
use raft_web::sandbox::controls::Action;
use raft_web::simulation::run::Run;
use raft_web::simulation::session::{Cluster, Session};
use raft_web::view::build::{self, ViewOptions};
use raft_web::view::narration;
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::logs::Cell;
use raft_web::view::scene::timeline::Window;
use raft_web::view::scene::{BallotState, Crowd, Role, Scene};
use std::time::Duration;

const VIEW: ViewOptions =
    ViewOptions::of(Window { from: Instant(0), length: Duration::from_secs(9) });

fn playground(seed: u64, nodes: u64) -> Run {
    Run::new(Session::new(seed, Cluster::Playground(nodes)))
}

fn see(run: &Run) -> Scene {
    build::scene(run, &VIEW)
}

/// Goes on until there is something to see; fails if it does not come within a minute of the run.
fn until(run: &mut Run, mut what: impl FnMut(&Scene) -> bool) -> Scene {
    while run.sim().now() < Instant(60_000_000) {
        let scene = see(run);
        if what(&scene) {
            return scene;
        }
        run.step();
    }
    panic!("it did not come: {}", narration::sentence(&see(run)));
}

fn press(run: &mut Run, act: &str) {
    match Action::of_element(act, &see(run)) {
        Some(Action::Do(commands)) => commands.into_iter().for_each(|command| run.act(command)),
        other => panic!("{act} is {other:?}"),
    }
}

fn is_settled(scene: &Scene) -> bool {
    let last = scene.leader().map(|leader| leader.last);
    last.is_some()
        && scene.nodes.iter().all(|node| node.role == Role::Down || Some(node.applied) == last)
}

#[test]
fn words_beside_the_lowest_nodes_are_inside_the_picture() {
    for (nodes, aspect) in (1..=9).flat_map(|nodes| [(nodes, 0.5), (nodes, 0.9)]) {
        let scene = build::scene(&playground(1, nodes), &ViewOptions { aspect, ..VIEW });
        let picture = stage::svg_string(&scene);
        for (node, drawn) in scene.nodes.iter().zip(picture.split("data-node=").skip(1)) {
            let (_, note) = drawn.split_once("class=\"note\"").expect("words beside the node");
            let y = note.split(" y=\"").nth(1).and_then(|rest| rest.split('"').next());
            let y: f64 = y.and_then(|y| y.parse().ok()).expect("their line");
            assert!(node.at.y + y + 3.0 <= scene.layout.height, "node {} of {nodes}", node.id);
        }
    }
}

#[test]
fn crowd_has_each_message_once_at_its_place_and_in_its_shape() {
    let (mut run, mut in_crowds) = (Run::new(Session::new(8, Cluster::Swarm)), 0);
    for _ in 0..2_000 {
        run.step();
        let scene = Scene { crowd: Some(Crowd::Still), ..build::scene(&run, &VIEW) };
        let picture = stage::svg_string(&scene);
        let mut drawn = Vec::new();
        for alike in picture.split("<marker ").skip(1) {
            let (shape, line) = alike.split_once("</marker>").expect("a shape and a line");
            let shape = shape.split_once('>').expect("what is in it").1;
            let corners: Vec<&str> = line.split('"').nth(3).expect("corners").split(' ').collect();
            let corners = corners[2..corners.len() - 2].chunks(2);
            drawn.extend(corners.map(|at| (at.join(" "), shape.to_owned())));
        }
        let mut plain = Vec::new();
        for message in scene.messages.iter().filter(|message| !message.lost) {
            let shape = shapes::message(message.kind, message.answer, message.term);
            plain.push((points(&[message.at]), shape.iter().map(VNode::print).collect::<String>()));
        }
        drawn.sort();
        plain.sort();
        assert_eq!(drawn, plain);
        assert_eq!(picture.matches("message lost").count(), scene.messages.len() - plain.len());
        in_crowds += plain.len();
    }
    assert!(in_crowds > 5_000, "{in_crowds}");
}

#[test]
fn fresh_cluster_is_followers_whose_timers_run() {
    let scene = see(&playground(1, 5));
    assert_eq!(scene.nodes.len(), 5);
    for node in &scene.nodes {
        assert_eq!((node.role, node.leader), (Role::Follower, None));
        assert!(node.timer.is_some_and(|share| (0.5..=1.0).contains(&share)));
    }
    assert!(scene.messages.is_empty() && scene.sides.is_empty() && !scene.is_damaged());
    assert!(narration::sentence(&scene).ends_with("The shortest ring is next."));
}

#[test]
fn copies_are_counted_of_the_same_entry_and_not_of_the_same_place() {
    let mut run = playground(3, 3);
    until(&mut run, is_settled);
    run.act(Command::Write { key: "x".into(), value: "1".into() });
    let alone = until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.last.0 == 2));
    press(&mut run, "cut-leader");
    until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.durable.0 == 2));
    press(&mut run, "crash-leader");
    run.act(Command::RestartAll);
    let next = until(&mut run, |scene| scene.leader().is_some());
    assert!(next.leader().unwrap().term > alone.leader().unwrap().term);
    // The node that led has another second entry, and is still cut off.
    assert!(
        narration::sentence(&next).contains("on 0 of 3 disks"),
        "{}",
        narration::sentence(&next)
    );
}

#[test]
fn leader_that_all_hear_and_that_hears_nobody_is_told_so() {
    let mut run = playground(3, 3);
    let leader = until(&mut run, is_settled).leader().unwrap().id;
    run.act(Command::DeafenLeader);
    let scene = see(&run);
    let words = format!("Node {leader} still leads term 1 but gets no answer from the others.");
    assert!(narration::sentence(&scene).starts_with(&words), "{}", narration::sentence(&scene));
}

#[test]
fn leader_that_some_or_all_do_not_hear_is_told_so() {
    let mut run = playground(3, 3);
    let leader = until(&mut run, is_settled).leader().unwrap().id;
    let other = if leader == NodeId(1) { NodeId(2) } else { NodeId(1) };
    assert!(narration::sentence(&see(&run)).ends_with("nobody else stands."));
    run.act(Command::Cut { from: leader, to: other });
    let words = format!("No heartbeat of leader {leader} reaches node {other}.");
    assert!(narration::sentence(&see(&run)).starts_with(&words));
    run.act(Command::PauseLeader);
    let words = format!("Leader {leader} is frozen and sends nothing.");
    assert!(narration::sentence(&see(&run)).starts_with(&words));
}

#[test]
fn node_that_is_cut_off_no_more_reaches_those_that_start_later_too() {
    let mut run = playground(3, 5);
    let leader = until(&mut run, is_settled).leader().unwrap().id;
    for is_cut in [true, false] {
        let scene =
            build::scene(&run, &ViewOptions { picked: Some(Selection::Node(leader)), ..VIEW });
        let cut_off = scene.menu.items.iter().find(|item| item.words == "Cut off").unwrap();
        cut_off.commands.iter().for_each(|command| run.act(command.clone()));
        assert_eq!(run.sim().is_cut(leader, NodeId(6)), is_cut);
        assert_eq!(run.sim().is_cut(NodeId(6), leader), is_cut);
    }
}

#[test]
fn timer_that_is_shortest_starts_the_election() {
    for seed in 1..20 {
        let mut run = playground(seed, 5);
        let start = see(&run);
        let first = start.nodes.iter().min_by_key(|node| node.timer_us).unwrap().id;
        let scene =
            until(&mut run, |scene| scene.nodes.iter().any(|node| node.role != Role::Follower));
        let campaigner = scene.nodes.iter().find(|node| node.role != Role::Follower).unwrap();
        assert_eq!((campaigner.id, campaigner.role), (first, Role::PreCandidate), "seed {seed}");
    }
}

#[test]
fn first_visit_sees_elections_that_one_node_wins_at_the_first_try() {
    let mut run = Run::new(Session::default());
    for term in 1..=2 {
        let mut campaigners = std::collections::BTreeSet::new();
        let scene = until(&mut run, |scene| {
            let campaigns = |role| matches!(role, Role::PreCandidate | Role::Candidate);
            campaigners
                .extend(scene.nodes.iter().filter(|node| campaigns(node.role)).map(|node| node.id));
            scene.leader().is_some()
        });
        assert_eq!(
            (campaigners.len(), scene.leader().unwrap().term.0),
            (1, term),
            "choose another seed"
        );
        run.advance(Instant(scene.now.0 + 4_000_000), u64::MAX, None);
        press(&mut run, "crash-leader");
    }
}

#[test]
fn candidate_shows_each_voters_answer() {
    let mut run = playground(7, 5);
    let scene =
        until(&mut run, |scene| scene.nodes.iter().any(|node| node.role == Role::Candidate));
    let candidate = scene.nodes.iter().find(|node| node.role == Role::Candidate).unwrap();
    assert_eq!(candidate.ballots.len(), 5);
    let coming = |scene: &Scene| {
        let candidates = scene.nodes.iter().filter(|node| node.role == Role::Candidate);
        candidates.flat_map(|node| &node.ballots).any(|ballot| ballot.state == BallotState::Coming)
    };
    until(&mut run, coming);
    let scene = until(&mut run, |scene| scene.leader().is_some());
    assert!(scene.leader().unwrap().ballots.is_empty());
}

#[test]
fn write_goes_from_memory_to_disk_to_committed_to_applied() {
    let mut run = playground(3, 3);
    until(&mut run, is_settled);
    run.act(Command::Write { key: "x".into(), value: "1".into() });
    let holds = |scene: &Scene, wanted: &Cell| {
        scene.logs.rows.iter().flat_map(|row| &row.cells).any(|cell| cell == wanted)
    };
    let term = see(&run).leader().unwrap().term;
    let says = "x=1".to_owned();
    let steps = [(false, false, false), (true, false, false), (true, true, true)];
    for (durable, committed, applied) in steps {
        let wanted = Cell::Entry { term, says: says.clone(), durable, committed, applied };
        until(&mut run, |scene| holds(scene, &wanted));
    }
    let scene =
        until(&mut run, |scene| scene.requests.first().is_some_and(|ask| ask.done.is_some()));
    assert_eq!((&*scene.requests[0].asks, scene.requests[0].done), ("x = 1", Some(true)));
}

#[test]
fn crashed_node_keeps_its_disk_and_loses_its_memory() {
    let mut run = playground(3, 3);
    until(&mut run, is_settled);
    let leader = see(&run).leader().unwrap().id;
    press(&mut run, "crash-leader");
    let scene = see(&run);
    let place = scene.nodes.iter().position(|node| node.id == leader).unwrap();
    assert_eq!((scene.nodes[place].role, scene.nodes[place].timer), (Role::Down, None));
    let kept = &scene.logs.rows[place].cells[0];
    assert!(matches!(kept, Cell::Entry { durable: true, committed: false, .. }), "{kept:?}");
    let scene = until(&mut run, |scene| scene.leader().is_some());
    assert_ne!(scene.leader().unwrap().id, leader);
    press(&mut run, "repair");
    until(&mut run, |scene| !scene.is_damaged() && is_settled(scene));
}

#[test]
fn split_shows_two_sides_and_only_one_with_a_majority() {
    let mut run = playground(5, 5);
    until(&mut run, is_settled);
    press(&mut run, "split");
    let scene = see(&run);
    let leader = scene.leader().unwrap().id;
    assert_eq!(scene.sides.iter().map(|side| side.nodes.len()).max(), Some(3));
    for side in &scene.sides {
        assert_eq!(side.quorum, !side.nodes.contains(&leader));
    }
    assert_eq!(scene.links.iter().filter(|link| link.cut_there && link.cut_back).count(), 6);
    press(&mut run, "repair");
    let scene = until(&mut run, is_settled);
    assert!(scene.sides.is_empty());
}

#[test]
fn while_two_sets_of_members_count_no_single_number_is_a_majority() {
    let link = "v1.seed=25.nodes=3.do=4500000-restart-4~5000000-replace-1-4~6734000-split-1-3";
    let mut run = Run::new(Session::from_link(link).expect("a good link"));
    until(&mut run, |scene| scene.joint.is_some() && !scene.sides.is_empty());
    // Nobody can lead: of 2, 3 and 4 each side lacks two.
    let scene =
        until(&mut run, |scene| scene.nodes.iter().any(|node| node.role == Role::PreCandidate));
    assert!(narration::sentence(&scene).contains("a majority of each (§6)"));
    // Who lacks the entry goes by the old members, of which two are enough.
    let majorities: Vec<Option<usize>> = scene.nodes.iter().map(|node| node.majority).collect();
    assert_eq!(majorities, [None, Some(2), None, Some(2)]);
    assert!(stage::svg_string(&scene).contains("no majority of both"));
}

#[test]
fn old_leader_without_a_majority_can_overlap_with_a_new_one() {
    let overlaps = |seed: &u64| {
        let mut run = playground(*seed, 5);
        until(&mut run, is_settled);
        press(&mut run, "split");
        let steps_down = Instant(run.sim().now().0 + 10_000_000);
        while run.sim().now() < steps_down {
            run.step();
            let scene = see(&run);
            if scene.nodes.iter().filter(|node| node.role == Role::Leader).count() == 2 {
                return narration::sentence(&scene).contains("both believe they lead");
            }
        }
        false
    };
    assert!((0..50).any(|seed| overlaps(&seed)));
}

#[test]
fn table_says_of_followers_alone_when_they_would_stand_for_election() {
    let scene = until(&mut playground(5, 5), is_settled);
    let printed: String = panels::table(&scene).iter().map(VNode::print).collect();
    assert_eq!(printed.matches(" ms").count(), 4, "{printed}");
}

#[test]
fn every_button_drawn_does_something() {
    let mut run = playground(5, 5);
    until(&mut run, is_settled);
    press(&mut run, "split");
    let scene =
        build::scene(&run, &ViewOptions { picked: Some(Selection::Node(NodeId(2))), ..VIEW });
    let drawn = [
        stage::draw(&scene, None),
        panels::dock(&scene),
        panels::table(&scene),
        panels::logs(&scene),
    ];
    let printed: String = drawn.iter().flatten().map(VNode::print).collect();
    let acts: Vec<&str> =
        printed.split("data-action=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(acts.len() > 30, "{acts:?}");
    for act in acts {
        let is_off = printed.contains(&format!("data-action=\"{act}\" aria-disabled"));
        assert!(is_off || Action::of_element(act, &scene).is_some(), "{act}");
    }
}

#[test]
fn session_reopened_from_its_link_is_the_same_run() {
    let mut run = playground(11, 5);
    for act in ["do:cut-1-2~cut-2-1", "split", "do:crash-3", "repair", "do:split-1"] {
        run.advance(Instant(run.sim().now().0 + 1_234_567), u64::MAX, None);
        run.step();
        press(&mut run, act);
        run.act(Command::Write { key: "k".into(), value: act.to_owned().into() });
    }
    let end = Instant(run.sim().now().0 + 5_000_000);
    run.advance(end, u64::MAX, None);
    let link = run.session().to_link();
    let mut again = Run::new(Session::from_link(&link).unwrap());
    again.advance(end, u64::MAX, None);
    assert_eq!(again.sim().trace_hash(), run.sim().trace_hash(), "{link}");
    assert_eq!(see(&again), see(&run));
}

#[test]
fn sentences_are_short_whatever_happens() {
    let acts = [
        "crash-leader",
        "split",
        "repair",
        "add-node",
        "do:remove-2",
        "cut-leader",
        "do:crash-1",
        "do:cut-1-2",
        "do:restart-1",
    ];
    for seed in 0..30 {
        let mut run = playground(seed, 1 + seed % 9);
        for step in 0..3_000_u64 {
            run.step();
            let scene = see(&run);
            let sentence = narration::sentence(&scene);
            assert!(sentence.len() < 125 && sentence.ends_with('.'), "seed {seed}: {sentence}");
            let act = acts[((step + seed) % acts.len() as u64) as usize];
            if step % 97 == 0
                && let Some(Action::Do(commands)) = Action::of_element(act, &scene)
            {
                commands.into_iter().for_each(|command| run.act(command));
            }
        }
    }
}

#[test]
fn picture_has_every_node_and_every_message() {
    let mut run = playground(7, 5);
    let scene = until(&mut run, |scene| scene.messages.len() >= 4);
    let picture = stage::svg_string(&scene);
    assert_eq!(picture.matches("data-node=").count(), 5);
    assert_eq!(picture.matches("class=\"message\"").count(), scene.messages.len());
    assert!(picture.starts_with("<svg") && picture.ends_with("</svg>"));
}

#[test]
fn story_tells_of_elections_with_reasons_and_not_of_every_message() {
    let mut run = playground(7, 5);
    let scene = until(&mut run, is_settled);
    let told = |part: &str| scene.story.iter().any(|happening| happening.says.contains(part));
    assert!(told("stands for election in term 1") && told("leads term 1"));
    assert!(!told("hears from") && !told("has write"));
    assert!(scene.story.iter().any(|happening| happening.why.contains('§')));
    assert!(scene.story.iter().all(|happening| !happening.says.contains("@t")));
}

#[test]
fn every_test_run_of_the_simulator_can_be_drawn() {
    for seed in 0..20 {
        let mut run = Run::new(Session::new(seed, Cluster::Swarm));
        for _ in 0..300 {
            run.seek(run.steps() + 10);
            let scene = see(&run);
            assert!(!stage::svg_string(&scene).is_empty());
            assert!(!narration::sentence(&scene).is_empty());
            panels::logs(&scene);
            panels::story(&scene);
        }
    }
}

#[test]
fn playground_in_which_all_are_down_is_not_over() {
    let mut run = playground(1, 1);
    until(&mut run, |scene| scene.leader().is_some());
    run.act(Command::Crash(NodeId(1)));
    let scene = see(&run);
    assert!(run.next_at().is_none() && !scene.over, "{}", narration::sentence(&scene));
}

#[test]
fn a_log_that_is_far_behind_says_where_it_ends() {
    let mut run = playground(42, 3);
    until(&mut run, is_settled);
    press(&mut run, "do:crash-3");
    (0..12).for_each(|_| press(&mut run, "do:set-x-1"));
    let on_disk = Index(run.on_disk(NodeId(3)).expect("it is down").entries.len() as u64);
    let logs = until(&mut run, |scene| scene.logs.indexes[0] > on_disk).logs;
    assert_eq!(logs.rows[2].cells[..2], [Cell::Behind(on_disk), Cell::Empty]);
    assert!(!matches!(logs.rows[0].cells[0], Cell::Behind(_)));
}

#[test]
fn an_old_entry_that_is_picked_is_in_view_with_those_before_it_and_with_all_who_have_it() {
    let mut run = playground(42, 3);
    until(&mut run, is_settled);
    (0..20).for_each(|_| press(&mut run, "do:set-x-1"));
    let newest = until(&mut run, |scene| is_settled(scene) && scene.logs.indexes[0] > Index(12));
    press(&mut run, "do:crash-3");
    let view = |index| ViewOptions { picked: Some(Selection::Entry(Index(index))), ..VIEW };
    let logs = build::scene(&run, &view(8)).logs;
    assert_eq!((logs.indexes[0], logs.picked), (Index(3), Some(Index(8))));
    assert_eq!(build::scene(&run, &view(u64::MAX)).logs.indexes, newest.logs.indexes);

    let inside = build::inspector::inside(&run, &view(8)).expect("an entry");
    let facts: Vec<_> = inside.facts.iter().map(|fact| (fact.name, &*fact.value)).collect();
    assert_eq!(
        facts,
        [
            ("on disk", "x=1 of term 1: node 1, 2, 3"),
            ("committed", "yes"),
            ("known to", "node 1, 2"),
            ("took effect", "yes")
        ]
    );
}

#[test]
fn a_change_that_is_refused_is_said_for_a_while_or_until_something_else_is_done() {
    let mut run = playground(42, 3);
    until(&mut run, is_settled);
    press(&mut run, "do:restart-4~split-4~learn-4");
    until(&mut run, |scene| scene.nodes[3].role_word() == "learner");
    let refuses = |scene: &Scene| narration::sentence(scene).starts_with("The leader has refused");
    press(&mut run, "do:promote-4");
    assert!(narration::sentence(&until(&mut run, refuses)).contains("another change"));
    until(&mut run, |scene| !refuses(scene));
    press(&mut run, "do:promote-4");
    until(&mut run, refuses);
    press(&mut run, "do:crashall");
    assert!(!refuses(&see(&run)), "there is no leader any more");
}
