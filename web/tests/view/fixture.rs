//! Prepared runs, and helpers that drive them as a user would.

use raft_kv_consensus::Extensions;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_web::simulation::recipe::{Cluster, Recipe, parse_commands};
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::{Group, Selection};
use raft_web::view::builder::{self, ViewOptions};
use raft_web::view::input::{self, Input};
use raft_web::view::narration;
use raft_web::view::scene::Scene;
use raft_web::view::scene::inspector::{Fact, Inspector};
use raft_web::view::scene::menu::Item;
use std::time::Duration;

pub(crate) fn options(selection: Option<Selection>) -> ViewOptions {
    ViewOptions { selection, ..ViewOptions::DEFAULT }
}

pub(crate) fn playground(seed: u64, nodes: u64) -> Run {
    Run::new(Recipe::new(seed, Cluster::Playground(nodes)))
}

/// A playground whose extensions depend on the seed. Most have both, or neither.
pub(crate) fn varied_playground(seed: u64, nodes: u64) -> Run {
    let choice = seed % 7;
    let extensions = Extensions::new(choice < 4, choice < 3 || choice == 4);
    Run::new(Recipe { extensions, ..Recipe::new(seed, Cluster::Playground(nodes)) })
}

/// The run of a link (without its version), at a time in microseconds.
pub(crate) fn open(link: &str, time_us: u64) -> Run {
    let mut run = Run::new(Recipe::from_link(&format!("v1.{link}")).expect(link));
    run.seek_time(Instant(time_us));
    run
}

/// Five nodes. Node 4 is the leader of term 1, and has committed `x = 1` as entry 2.
pub(crate) fn five(script: &str) -> Run {
    let mut run = open("seed=42.nodes=5.do=5283600-set-x-1", 8_216_936);
    play(&mut run, script);
    run
}

/// Three nodes at 6 s. Node 1 is the leader of term 1, and has committed its no-op.
pub(crate) fn three(script: &str) -> Run {
    let mut run = open("seed=42.nodes=3", 6_000_000);
    play(&mut run, script);
    run
}

/// Runs a script. Each word is a command, as in a link, or a number of seconds to wait.
pub(crate) fn play(run: &mut Run, script: &str) {
    for word in script.split_whitespace() {
        match word.parse() {
            Ok(seconds) => run.seek_time(run.sim().now() + Duration::from_secs_f64(seconds)),
            Err(_) => apply(run, Input::Run(parse_commands(word).expect(word))),
        }
    }
}

#[track_caller]
pub(crate) fn apply(run: &mut Run, input: Input) {
    let Input::Run(commands) = input else { panic!("expected commands, got {input:?}") };
    for command in commands {
        run.finish_instant();
        assert_eq!(run.sim().violation(), None, "{} before {command:?}", run.recipe().to_link());
        run.issue(command);
    }
}

pub(crate) fn scene(run: &Run) -> Scene {
    scene_with(run, None)
}

pub(crate) fn scene_with(run: &Run, selection: impl Into<Option<Selection>>) -> Scene {
    builder::scene(run, &options(selection.into()))
}

pub(crate) fn headline(run: &Run) -> String {
    narration::headline(&scene(run))
}

/// Steps until the scene satisfies `predicate`, for at most 30 simulated seconds.
#[track_caller]
pub(crate) fn until(run: &mut Run, mut predicate: impl FnMut(&Scene) -> bool) -> Scene {
    let deadline = run.sim().now() + Duration::from_secs(30);
    loop {
        let scene = scene(run);
        if predicate(&scene) {
            return scene;
        }
        assert!(scene.now < deadline && run.step(), "timed out at: {}", headline(run));
    }
}

/// Whether there is a leader, and every node that is up has applied its whole log.
pub(crate) fn has_converged(scene: &Scene) -> bool {
    scene.leader().is_some_and(|leader| {
        scene.nodes.iter().all(|node| !node.role.is_up() || node.applied == leader.last_index)
    })
}

pub(crate) fn node(id: u64) -> Selection {
    Selection::Node(NodeId(id))
}

pub(crate) fn link(a: u64, b: u64) -> Selection {
    Selection::Link(NodeId(a), NodeId(b))
}

pub(crate) fn group(ids: &[u64]) -> Selection {
    Selection::Group(Group::of(ids.iter().copied().map(NodeId)))
}

/// The items of all menus, starting with the selection's.
pub(crate) fn items(scene: &Scene) -> impl Iterator<Item = &Item> {
    let menus = [&scene.selection_menu, &scene.toolbar, &scene.cluster_menu];
    menus.into_iter().flat_map(|menu| &menu.items)
}

#[track_caller]
pub(crate) fn item(run: &Run, selection: impl Into<Option<Selection>>, label: &str) -> Item {
    items(&scene_with(run, selection)).find(|item| item.label == label).expect(label).clone()
}

pub(crate) fn click(action: &str, scene: &Scene) -> Option<Input> {
    let (verb, argument) = action.split_once(':').unwrap_or((action, ""));
    input::from_action(verb, argument, scene)
}

/// Clicks the menu item with this label.
#[track_caller]
pub(crate) fn press(run: &mut Run, selection: impl Into<Option<Selection>> + Copy, label: &str) {
    let item = item(run, selection, label);
    assert!(item.enabled, "{item:?}");
    let input = click(&item.action, &scene_with(run, selection)).expect(label);
    apply(run, input);
}

#[track_caller]
pub(crate) fn inspect(run: &Run, selection: Selection) -> Inspector {
    builder::inspector::inspect(run, &options(Some(selection))).expect("the selection exists")
}

#[track_caller]
pub(crate) fn fact(run: &Run, selection: Selection, name: &str) -> Fact {
    inspect(run, selection).facts.into_iter().find(|fact| fact.name == name).expect(name)
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} does not contain {part:?}");
}
