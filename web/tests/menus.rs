//! What can be done, and that it is done: every item of every menu, and how the scene shows it.
#![cfg(not(target_arch = "wasm32"))]

#[path = "menus/client.rs"]
mod client;
mod common;
#[path = "menus/labels.rs"]
mod labels;
#[path = "menus/random.rs"]
mod random;

use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_web::render::stage;
use raft_web::sandbox::controls::Action;
use raft_web::simulation::run::Run;
use raft_web::simulation::session::{Cluster, Session, print_commands, read_commands};
use raft_web::view::build::{self, ViewOptions};
use raft_web::view::scene::group::Group;
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::menu::Item;
use raft_web::view::scene::timeline::Window;
use raft_web::view::scene::{Degradation, Machine, Membership, Node, Role, Scene};
use std::time::Duration;

const VIEW: ViewOptions =
    ViewOptions::of(Window { from: Instant(0), length: Duration::from_secs(9) });

/// A cluster that has a leader, and a few heartbeats behind it.
fn led(nodes: u64) -> Run {
    let mut run = Run::new(Session::new(2, Cluster::Playground(nodes)));
    until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.commit.0 > 0));
    run
}

fn see(run: &Run, picked: impl Into<Option<Selection>>) -> Scene {
    build::scene(run, &ViewOptions { picked: picked.into(), ..VIEW })
}

#[track_caller]
fn until(run: &mut Run, is_so: impl Fn(&Scene) -> bool) -> Scene {
    while run.sim().now() < Instant(120_000_000) {
        let scene = see(run, None);
        if is_so(&scene) {
            return scene;
        }
        run.step();
    }
    panic!("it did not come to that");
}

fn item(scene: &Scene, words: &str) -> Item {
    let all = scene.menu.items.iter().chain(&scene.tries.items);
    let found = all.clone().find(|item| item.words == words);
    found.cloned().unwrap_or_else(|| {
        panic!("no {words} among {:?}", all.map(|i| &i.words).collect::<Vec<_>>())
    })
}

/// Presses a button, as the page does: by the name that it has there.
fn press(run: &mut Run, picked: impl Into<Option<Selection>>, words: &str) {
    let scene = see(run, picked);
    let item = item(&scene, words);
    assert!(item.enabled, "{words} makes no sense now");
    match Action::of_element(&item.act, &scene) {
        Some(Action::Do(commands)) => commands.into_iter().for_each(|command| run.act(command)),
        other => panic!("{words} is {other:?}"),
    }
}

/// The nodes with which one has no link that works both ways.
fn cut_from(scene: &Scene, id: NodeId) -> Vec<NodeId> {
    let others = scene.nodes.iter().map(|node| node.id);
    others.filter(|other| !scene.carries(id, *other) || !scene.carries(*other, id)).collect()
}

fn node(scene: &Scene, id: NodeId) -> Node {
    scene.node(id).cloned().expect("on the stage")
}

fn follower(run: &Run) -> NodeId {
    let scene = see(run, None);
    scene.nodes.iter().find(|node| node.role == Role::Follower).expect("a follower").id
}

#[test]
fn switches_of_a_node_show_on_the_stage_and_are_taken_back_by_the_same_button() {
    let well = Machine {
        frozen: false,
        slow_disk: false,
        hung_disk: false,
        full_disk: false,
        clock_ppm: 1_000_000,
    };
    let ill = [
        ("Freeze", Machine { frozen: true, ..well }),
        ("Slow disk", Machine { slow_disk: true, ..well }),
        ("Hang disk", Machine { hung_disk: true, ..well }),
        ("Full disk", Machine { full_disk: true, ..well }),
    ];
    for (words, machine) in ill {
        let mut run = led(3);
        let id = follower(&run);
        press(&mut run, Selection::Node(id), words);
        let scene = see(&run, Selection::Node(id));
        assert_eq!((node(&scene, id).machine, item(&scene, words).on), (machine, true), "{words}");
        assert!(scene.is_damaged() && machine.words().count() == 1);
        let mut repaired = run.fork();
        press(&mut run, Selection::Node(id), words);
        press(&mut repaired, None, "Repair all");
        for run in [run, repaired] {
            let scene = see(&run, Selection::Node(id));
            let (machine, on) = (node(&scene, id).machine, item(&scene, words).on);
            assert_eq!((machine, on), (well, false), "{words}");
            assert!(!scene.is_damaged());
        }
    }
}

#[test]
fn clock_is_slow_then_fast_then_right() {
    let mut run = led(3);
    let id = follower(&run);
    for (words, ppm) in [("Clock", 100_000), ("Slow clock", 4_000_000), ("Fast clock", 1_000_000)] {
        press(&mut run, Selection::Node(id), words);
        assert_eq!(node(&see(&run, None), id).machine.clock_ppm, ppm);
        let inside = build::inspector::inside(
            &run,
            &ViewOptions { picked: Some(Selection::Node(id)), ..VIEW },
        );
        let clock = inside.expect("a node").facts.into_iter().find(|fact| fact.name == "clock");
        let says = format!("runs at {} % of the true speed", ppm / 10_000);
        assert_eq!(clock.map(|fact| fact.value), (ppm != 1_000_000).then_some(says));
    }
}

#[test]
fn node_is_crashed_restarted_cut_off_and_rejoined_by_the_menu_and_by_its_keys() {
    let mut run = led(5);
    let id = follower(&run);
    let picked = Selection::Node(id);
    for (key, words) in [("k", "Crash"), ("K", "Restart"), ("x", "Cut off"), ("x", "Cut off")] {
        let scene = see(&run, picked);
        let by_key = Action::of_key(key, &scene).expect(words);
        assert_eq!(
            Some(by_key.clone()),
            Action::of_element(&item(&scene, words).act, &scene),
            "{words}"
        );
        let Action::Do(commands) = by_key else { panic!("{by_key:?}") };
        commands.into_iter().for_each(|command| run.act(command));
        let scene = see(&run, picked);
        match (key, item(&scene, "Cut off").on) {
            ("k", _) => assert_eq!(node(&scene, id).role, Role::Down),
            ("K", _) => assert_ne!(node(&scene, id).role, Role::Down),
            (_, is_alone) => assert_eq!(is_alone, cut_from(&scene, id).len() == 4),
        }
    }
    assert!(!see(&run, None).is_damaged());
}

#[test]
fn timer_fires_leadership_is_handed_over_and_a_snapshot_is_taken() {
    let mut run = led(3);
    let id = follower(&run);
    press(&mut run, Selection::Node(id), "Fire timer");
    assert_eq!(node(&see(&run, None), id).role, Role::PreCandidate);
    let mut run = led(3);
    let id = follower(&run);
    press(&mut run, Selection::Node(id), "Make leader");
    until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.id == id));
    until(&mut run, |scene| node(scene, id).applied.0 > 0);
    press(&mut run, Selection::Node(id), "Snapshot");
    assert_eq!(run.sim().counters().snapshots_taken, 1);
    assert!(
        !item(&see(&run, Selection::Node(id)), "Fire timer").enabled,
        "a leader has no such timer"
    );
}

#[test]
fn node_without_a_ring_has_no_timer_to_fire() {
    let link = "v1.seed=42.nodes=5.do=4000000-crash-4~4000000-wipe-2~4500000-restart-2";
    let mut run = Run::new(Session::from_link(link).unwrap());
    run.seek_time(Instant(7_900_000));
    let fire = item(&see(&run, Selection::Node(NodeId(2))), "Fire timer");
    assert!(!fire.enabled && fire.means.contains("no ring"), "{fire:?}");
}

#[test]
fn nodes_are_added_promoted_and_removed_and_nine_are_the_most() {
    let mut run = led(3);
    press(&mut run, None, "Add node 4");
    let added = NodeId(4);
    until(&mut run, |scene| {
        scene.node(added).is_some_and(|node| node.standing == Membership::Learner)
    });
    until(&mut run, |scene| {
        scene.node(added).is_some_and(|node| node.standing == Membership::Voter)
    });
    // One change at a time: the next is refused until this is committed, and the story says why.
    press(&mut run, Selection::Node(added), "Remove");
    until(&mut run, |scene| scene.story.iter().any(|told| told.why.contains("in progress")));
    press(&mut run, Selection::Node(added), "Remove");
    until(&mut run, |scene| {
        scene.node(added).is_some_and(|node| node.standing == Membership::Outside)
    });
    until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.commit == leader.last));
    press(&mut run, Selection::Node(added), "Add");
    until(&mut run, |scene| {
        scene.node(added).is_some_and(|node| node.standing == Membership::Voter)
    });
    for id in 5..=9 {
        until(&mut run, |scene| scene.leader().is_some_and(|leader| leader.commit == leader.last));
        press(&mut run, None, &format!("Add node {id}"));
        until(&mut run, |scene| scene.voters().count() == id as usize);
    }
    assert!(see(&run, None).tries.items.iter().all(|item| !item.words.starts_with("Add")));
}

#[test]
fn started_node_stays_a_learner_or_takes_the_place_of_another() {
    let mut run = led(3);
    let (started, old) = (NodeId(4), follower(&run));
    press(&mut run, None, "Start node 4");
    until(&mut run, |scene| scene.node(started).is_some_and(|node| node.role.is_up()));
    let mut learns = run.fork();
    press(&mut learns, Selection::Node(started), "Add as learner");
    until(&mut learns, |scene| node(scene, started).standing == Membership::Learner);
    learns.advance(learns.sim().now() + Duration::from_secs(10), u64::MAX, None);
    assert_eq!(node(&see(&learns, None), started).standing, Membership::Learner);
    press(&mut run, Selection::Node(old), "Replace by 4");
    let both = until(&mut run, |scene| scene.joint.is_some()).joint;
    let ids = |ids: [u64; 3]| ids.map(NodeId).to_vec();
    let new = ids([1, 2, 3]).into_iter().filter(|id| *id != old).chain([started]).collect();
    assert_eq!(both, Some([ids([1, 2, 3]), new]));
    until(&mut run, |scene| scene.joint.is_none() && scene.voters().count() == 3);
    assert_eq!(node(&see(&run, None), old).standing, Membership::Outside);
}

#[test]
fn wiped_node_comes_back_as_a_learner_and_gets_its_vote_again() {
    let mut run = led(5);
    let id = follower(&run);
    press(&mut run, Selection::Node(id), "Wipe disk");
    assert_eq!(node(&see(&run, None), id).role, Role::Down);
    press(&mut run, Selection::Node(id), "Restart");
    until(&mut run, |scene| node(scene, id).standing == Membership::Learner);
    until(&mut run, |scene| node(scene, id).standing == Membership::Voter);
}

#[test]
fn link_is_cut_slow_and_lossy_in_each_direction_by_itself() {
    let (a, b) = (NodeId(1), NodeId(3));
    let picked = Selection::Link(a, b);
    let state = |scene: &Scene| {
        let link = scene.links.iter().find(|link| link.pair == (a, b)).expect("a link");
        assert!(link.selected);
        (link.cut_there, link.cut_back, link.there, link.back)
    };
    let well = Degradation::default();
    let (slow, lossy) =
        (Degradation { later_ms: 720, ..well }, Degradation { loss_percent: 50, ..well });
    for (words, ill) in [
        ("Cut", (true, true, well, well)),
        ("Cut 1→3", (true, false, well, well)),
        ("Cut 3→1", (false, true, well, well)),
        ("Slow 1→3", (false, false, slow, well)),
        ("Slow 3→1", (false, false, well, slow)),
        ("Lossy 1→3", (false, false, lossy, well)),
        ("Lossy 3→1", (false, false, well, lossy)),
    ] {
        let mut run = led(3);
        for expected in [ill, (false, false, well, well)] {
            press(&mut run, picked, words);
            let scene = see(&run, picked);
            assert_eq!((state(&scene), scene.is_damaged()), (expected, expected == ill), "{words}");
            assert_eq!(item(&scene, "Cut").on, expected.0 && expected.1, "{words}");
        }
    }
}

#[test]
fn nodes_are_picked_together_by_keys_and_are_cut_off_and_crashed_together() {
    let mut run = led(5);
    // The group begins as the fewer side; each number adds a node or takes it away.
    let mut picked = Action::of_key("g", &see(&run, None)).expect("a group");
    let Action::Pick(Selection::Group(first)) = picked else { panic!("{picked:?}") };
    assert_eq!(first.nodes().count(), 2);
    for key in ["1", "2", "3", "4", "5"].into_iter().filter(|key| first.to_string().contains(key)) {
        let Action::Pick(group) = picked else { panic!("{picked:?}") };
        picked = Action::of_key(key, &see(&run, group)).expect(key);
    }
    assert_eq!(picked, Action::Pick(Selection::Group(Group::default())));
    let (one, other) = (Group::of([1, 3].map(NodeId)), Group::of([2, 5].map(NodeId)));
    let on = |run: &Run, group| item(&see(run, Selection::Group(group)), "Cut off").on;
    assert!(!item(&see(&run, Selection::Group(Group::default())), "Cut off").enabled);
    // Two groups and who is left: three sides.
    press(&mut run, Selection::Group(one), "Cut off");
    assert!(on(&run, one) && on(&run, Group::of([2, 4, 5].map(NodeId))) && !on(&run, other));
    press(&mut run, Selection::Group(other), "Cut off");
    let sides: Vec<usize> = see(&run, None).sides.iter().map(|side| side.nodes.len()).collect();
    assert_eq!(sides, [1, 2, 2]);
    assert_eq!(Action::of_key("x", &see(&run, Selection::Group(other))), {
        let scene = see(&run, Selection::Group(other));
        Action::of_element(&item(&scene, "Cut off").act, &scene)
    });
    // The same button heals what is between these and all others, and nothing else.
    press(&mut run, Selection::Group(other), "Cut off");
    let cut = cut_from(&see(&run, None), NodeId(4));
    assert!(cut == [NodeId(1), NodeId(3)] && !on(&run, other));
    press(&mut run, None, "Repair all");
    assert!(!see(&run, None).is_damaged());
    press(&mut run, Selection::Group(one), "Crash");
    let down = |run: &Run| see(run, None).nodes.iter().filter(|n| n.role == Role::Down).count();
    assert_eq!(down(&run), 2);
    press(&mut run, Selection::Group(one), "Restart");
    assert_eq!(down(&run), 0);
}

#[test]
fn group_is_seen_on_the_stage_and_says_what_it_could_decide() {
    let run = led(5);
    let leader = see(&run, None).leader().expect("led").id;
    let inside = |group| {
        let picked = Some(Selection::Group(group));
        let inside =
            build::inspector::inside(&run, &ViewOptions { picked, ..VIEW }).expect("picked");
        inside.facts.into_iter().map(|fact| fact.value).collect::<Vec<String>>().join("; ")
    };
    let all = (1..=5).map(NodeId);
    let two = Group::of(all.filter(|id| *id != leader).take(2));
    assert_eq!(inside(two), format!("2 of 5: no majority; node {leader}, on the other side"));
    let three = two.turned(leader);
    assert!(inside(three).starts_with("3 of 5: a majority"), "{}", inside(three));
    let selected = |group| {
        let scene = see(&run, Selection::Group(group));
        Group::of(scene.nodes.iter().filter(|node| node.selected).map(|node| node.id))
    };
    assert_eq!(selected(three), three);
}

#[test]
fn all_links_lose_and_delay_more_with_each_press_and_then_nothing() {
    let named = |run: &Run, name: &str| {
        let scene = see(run, None);
        let mut items = scene.tries.items.iter();
        let item = items.find(|item| item.words.starts_with(name)).expect(name).clone();
        (item.words, item.key, item.on)
    };
    for (name, words) in [
        ("Loss", ["Loss 10 %", "Loss 30 %", "Loss 60 %", "Loss"]),
        ("Delay", ["Delay 180 ms", "Delay 720 ms", "Delay 1620 ms", "Delay"]),
    ] {
        let mut run = led(3);
        for (press, expected) in words.into_iter().enumerate() {
            let (_, key, _) = named(&run, name);
            let Some(Action::Do(commands)) = Action::of_key(key, &see(&run, None)) else {
                panic!("{key} does nothing")
            };
            commands.into_iter().for_each(|command| run.act(command));
            let (words, _, on) = named(&run, name);
            let scene = see(&run, None);
            assert_eq!((&*words, on, scene.is_damaged()), (expected, press < 3, press < 3));
            let drawn = stage::svg_string(&scene);
            assert_eq!(drawn.contains("all links"), press < 3, "{expected}");
            if press == 1 {
                let mut repaired = run.fork();
                self::press(&mut repaired, None, "Repair all");
                assert_eq!(see(&repaired, None).everywhere, Degradation::default());
            }
        }
    }
}

#[test]
fn message_is_dropped_held_released_delayed_doubled_and_delivered() {
    let mut run = led(3);
    let id = until(&mut run, |scene| scene.messages.iter().any(|m| m.can_double && !m.lost))
        .messages
        .iter()
        .find(|message| message.can_double)
        .expect("between nodes")
        .id;
    let picked = Selection::Message(id);
    let message =
        |run: &Run| see(run, picked).messages.iter().find(|message| message.id == id).cloned();
    let at = message(&run).expect("under way").at;

    let mut dropped = run.fork();
    press(&mut dropped, picked, "Drop");
    let lost = message(&dropped).expect("it falls where it is");
    assert!(
        lost.lost && lost.at.distance(at) < 1.0 && !item(&see(&dropped, picked), "Drop").enabled
    );

    // Also one that has only just been sent.
    let mut at_once = led(3);
    let known: Vec<u64> = see(&at_once, None).messages.iter().map(|message| message.id).collect();
    let fresh =
        |scene: &Scene| scene.messages.iter().find(|message| !known.contains(&message.id)).cloned();
    let fresh = fresh(&until(&mut at_once, |scene| fresh(scene).is_some())).expect("just sent");
    press(&mut at_once, Selection::Message(fresh.id), "Drop");
    assert!(
        see(&at_once, None).messages.iter().any(|message| message.id == fresh.id && message.lost)
    );

    let mut held = run.fork();
    press(&mut held, picked, "Hold");
    held.advance(held.sim().now() + Duration::from_secs(1), u64::MAX, None);
    let waits = message(&held).expect("it stays");
    assert!(waits.held && waits.at.distance(at) < 1.0 && see(&held, None).is_damaged());
    press(&mut held, picked, "Hold");
    assert!(message(&held).is_some_and(|goes_on| !goes_on.held && goes_on.at.distance(at) < 1.0));

    let mut delayed = run.fork();
    press(&mut delayed, picked, "Delay");
    assert!(message(&delayed).is_some_and(|late| late.late && late.at.distance(at) < 1.0));

    let mut doubled = run.fork();
    let before = see(&doubled, None).messages.len();
    press(&mut doubled, picked, "Duplicate");
    assert_eq!(see(&doubled, None).messages.len(), before + 1);

    let mut delivered = run.fork();
    let now = delivered.sim().now();
    press(&mut delivered, picked, "Deliver now");
    assert_eq!((message(&delivered), delivered.sim().now()), (None, now));
}

#[test]
fn keys_go_through_messages_and_links_and_the_key_of_one_works_on_it() {
    let mut run = led(3);
    until(&mut run, |scene| scene.messages.len() > 1);
    let scene = see(&run, None);
    let Some(Action::Pick(first)) = Action::of_key("m", &scene) else {
        panic!("messages are under way")
    };
    let Some(Action::Pick(second)) = Action::of_key("m", &see(&run, first)) else {
        panic!("there is another")
    };
    assert_ne!(first, second);
    let Selection::Message(id) = second else { panic!("{second:?}") };
    let dropped = Action::of_key("d", &see(&run, second));
    assert_eq!(dropped, read_commands(&format!("drop-{id}")).map(Action::Do));
    let Some(Action::Pick(link)) = Action::of_key("c", &scene) else { panic!("there are links") };
    assert_eq!(link, Selection::Link(NodeId(1), NodeId(2)));
    assert_eq!(
        Action::of_key("x", &see(&run, link)),
        read_commands("cut-1-2~cut-2-1").map(Action::Do)
    );
}

#[test]
fn what_a_menu_does_is_in_the_link() {
    let mut run = led(5);
    until(&mut run, |scene| !scene.messages.is_empty());
    let message = see(&run, None).messages[0].id;
    for picked in [
        Selection::Node(NodeId(1)),
        Selection::Link(NodeId(1), NodeId(2)),
        Selection::Message(message),
    ] {
        let scene = see(&run, picked);
        assert!(scene.menu.items.len() >= 5, "{picked:?}");
        // And the first leads back to what can be done with the cluster.
        assert_eq!(Action::of_element(&scene.menu.items[0].act, &scene), Some(Action::Escape));
        let items = scene.menu.items.iter().chain(&scene.tries.items);
        for item in items.filter(|item| item.enabled && !item.commands.is_empty()) {
            assert_eq!(
                read_commands(&print_commands(&item.commands)),
                Some(item.commands.clone()),
                "{item:?}"
            );
            assert!(!item.words.is_empty() && item.means.len() < 90, "{item:?}");
        }
        let mut keys: Vec<&str> =
            scene.menu.items.iter().map(|item| item.key).filter(|key| !key.is_empty()).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), scene.menu.items.iter().filter(|item| !item.key.is_empty()).count());
    }
}
