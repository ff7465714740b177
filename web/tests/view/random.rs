//! Properties that hold whatever the user clicks. Unlike the simulator's fault plans, these actions
//! follow no rules.

use crate::view::fixture::*;
use raft_kv_protocol::time::Instant;
use raft_kv_testbed::sweep;
use raft_web::simulation::recipe::{Cluster, Recipe};
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::view::input::Input;
use raft_web::view::scene::Request;
use std::collections::BTreeSet;

/// Upper bounds for the pause between two actions, from none to the length of an election.
const PAUSES_US: [u64; 5] = [0, 20_000, 150_000, 600_000, 5_000_000];

/// Holds the state of a linear congruential generator, with Knuth's MMIX constants.
pub(crate) struct RandomUser(pub(crate) u64);

impl RandomUser {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    fn choose<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        choices.get(self.below(choices.len().max(1) as u64) as usize)
    }

    pub(crate) fn wait(&mut self, run: &mut Run) {
        let bound = *self.choose(&PAUSES_US).unwrap();
        run.advance(Instant(run.sim().now().0 + self.below(bound + 1)), u64::MAX, None);
    }

    /// Sends a request, or selects and inspects something and clicks one of its items.
    pub(crate) fn act(&mut self, run: &mut Run) {
        let scene = scene(run);
        let selection = match self.below(10) {
            kind @ (0 | 1) => {
                let clients = &scene.side_clients.clients;
                let side = clients.get(run.steps() as usize % (clients.len() + 1));
                let prefix = side.map_or(String::new(), |side| format!("once-{}-", side.place));
                let request =
                    if kind == 0 { "get-x".to_owned() } else { format!("set-x-{}", run.steps()) };
                return play(run, &(prefix + &request));
            }
            2 => self.choose(&scene.links).map(|link| Selection::Link(link.pair.0, link.pair.1)),
            3 => self.choose(&scene.messages).map(|message| Selection::Message(message.id)),
            4..7 => self.choose(&scene.nodes).map(|node| Selection::Node(node.id)),
            _ => None,
        };
        let mut choices = match selection {
            Some(selection) => {
                assert_ne!(inspect(run, selection).facts, []);
                scene_with(run, selection).selection_menu.items
            }
            None => items(&scene).cloned().collect(),
        };
        choices.retain(|item| item.enabled);
        if let Some(item) = self.choose(&choices) {
            apply(run, Input::Run(item.commands.clone()));
        }
    }
}

pub(crate) fn location(run: &Run) -> String {
    format!("{} at {}", run.recipe().to_link(), run.sim().now())
}

#[test]
fn checks_pass_headlines_are_short_and_the_link_replays_the_run() {
    let mut links = String::new();
    for seed in 0..sweep::size(6, 60) {
        let (mut user, mut run) = (RandomUser(seed), varied_playground(seed, 1 + seed % 9));
        for _ in 0..100 {
            user.wait(&mut run);
            let headline = headline(&run);
            assert!(headline.len() < 125 && headline.ends_with('.'), "{headline}");
            user.act(&mut run);
            assert_eq!(run.sim().violation(), None, "{}", location(&run));
        }
        play(&mut run, "1");
        let link = run.recipe().to_link();
        let mut replay = Run::new(Recipe::from_link(&link).unwrap());
        replay.seek_time(run.sim().now());
        assert_eq!(replay.sim().trace_hash(), run.sim().trace_hash(), "{link}");
        assert!(scene(&replay) == scene(&run), "{link}");
        links += &link;
    }
    for verb in ["crash", "wipe", "add", "remove", "cut", "hold", "full", "set", "get", "retry"] {
        assert!(links.contains(&format!("-{verb}")), "{verb} was never issued");
    }
}

#[test]
fn checks_pass_at_the_limits_of_the_timing() {
    let timings = ["50-50-20-1000", "50-50-60000-1", "60000-60000-20-1000", "50-60000-20-1"];
    for (seed, timing) in (0..8).zip(timings.into_iter().cycle()) {
        let extensions = if seed < 4 { "" } else { ".prevote=0.checkquorum=0" };
        let link = format!("seed={seed}.nodes=3.timing={timing}{extensions}");
        let (mut user, mut run) = (RandomUser(seed), open(&link, 0));
        play(&mut run, "fire-1");
        for _ in 0..12 {
            user.wait(&mut run);
            user.act(&mut run);
            assert_eq!(run.sim().violation(), None, "{}", location(&run));
        }
    }
}

#[test]
fn pending_request_always_has_a_specific_and_true_reason() {
    let mut patterns = BTreeSet::new();
    for seed in 0..sweep::size(15, 200) {
        let (mut user, mut run) = (RandomUser(seed), varied_playground(seed, 3 + seed % 3));
        play(&mut run, "6 set-x-1 get-x set-x-2 get-x set-x-3");
        for _ in 0..12 {
            user.act(&mut run);
            for _ in 0..4 {
                play(&mut run, "0.17");
                let scripted = run.sim().scripted_requests().iter();
                let waiting = scripted.filter(|request| request.ended_at.is_none()).count();
                let mut requests = scene(&run).requests;
                requests.retain(|request| request.reason.is_some());
                assert_eq!(requests.len(), waiting);
                for request in requests {
                    let is_valid = request.status.len() <= 32 && is_true(&run, &request);
                    assert!(is_valid, "{}: {request:?}", location(&run));
                    patterns.insert(pattern(&request.status));
                }
            }
        }
    }
    assert!(patterns.len() >= sweep::size(8, 18), "{patterns:?}");
}

fn pattern(status: &str) -> String {
    status.replace(char::is_numeric, "#")
}

/// Checks a status against the simulator's state, and a reported loss against the future.
fn is_true(run: &Run, request: &Request) -> bool {
    let sim = run.sim();
    let digits: Vec<u32> = request.status.chars().filter_map(|digit| digit.to_digit(10)).collect();
    let node = |index: usize| sim.nodes().nth(digits[index] as usize - 1).unwrap();
    let matches_state = match &*pattern(&request.status) {
        "Node # is down" => !node(0).is_up(),
        "Node # is paused" => node(0).is_paused(),
        "Node # cannot reach node #" => sim.is_cut(node(0).id(), node(1).id()),
        "Node # knows no leader" => node(0).replica().unwrap().raft().leader().is_none(),
        "Node # is no longer the leader" => !node(0).is_leader(),
        "Leader # has no majority" => node(0).is_leader() && scene(run).has_faults(),
        "Message is held" => sim.flights().any(|flight| flight.held),
        // This generic status may appear only between two events of the same instant.
        "Processing" => false,
        _ => true,
    };
    matches_state && (!request.lost || needs_retry(run))
}

/// Whether the pending request is sent again before it completes, even if all links are healed.
fn needs_retry(run: &Run) -> bool {
    let mut run = run.fork();
    let lost = run.sim().pending_operation().unwrap();
    play(&mut run, "healall");
    while let Some(pending) = run.sim().pending_operation() {
        if pending.sent > lost.sent || pending.node.is_none() {
            return pending.operation == lost.operation && run.sim().now() <= lost.retry_at;
        }
        assert!(run.step());
    }
    false
}

#[test]
fn swarm_runs_can_be_described() {
    for seed in 0..sweep::size(2, 20) {
        let mut run = Run::new(Recipe::new(seed, Cluster::Swarm));
        for _ in 0..300 {
            run.seek(run.steps() + 10);
            assert!(headline(&run).ends_with('.'), "{}", location(&run));
        }
    }
}
