//! Properties that hold whatever the user clicks. Unlike the simulator's fault plans, these actions
//! follow no rules.

use crate::fixture::*;
use raft_core::time::Instant;
use raft_web::simulation::event::EventKind;
use raft_web::simulation::message::MessageKind;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::simulation::session::{Cluster, Session};
use raft_web::view::input::Input;
use raft_web::view::scene::Request;
use std::collections::BTreeSet;

/// Upper bounds for the pause between two actions, from none to the length of an election.
const PAUSES_US: [u64; 5] = [0, 20_000, 150_000, 600_000, 5_000_000];

/// Holds the state of a linear congruential generator, with Knuth's MMIX constants.
struct RandomUser(u64);

impl RandomUser {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    fn choose<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        choices.get(self.below(choices.len().max(1) as u64) as usize)
    }

    fn wait(&mut self, run: &mut Run) {
        let bound = *self.choose(&PAUSES_US).unwrap();
        run.advance(Instant(run.sim().now().0 + self.below(bound + 1)), u64::MAX, None);
    }

    /// Sends a request, or selects and inspects something and clicks one of its items.
    fn act(&mut self, run: &mut Run) {
        let scene = scene(run);
        let selection = match self.below(10) {
            0 => return play(run, "get-x"),
            1 => return play(run, &format!("set-x-{}", run.steps())),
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

fn location(run: &Run) -> String {
    format!("{} at {}", run.session().to_link(), run.sim().now())
}

#[test]
fn checks_pass_headlines_are_short_and_the_link_replays_the_run() {
    let mut links = String::new();
    for seed in 0..60 {
        let (mut user, mut run) = (RandomUser(seed), playground(seed, 1 + seed % 9));
        for _ in 0..100 {
            user.wait(&mut run);
            let headline = headline(&run);
            assert!(headline.len() < 125 && headline.ends_with('.'), "{headline}");
            user.act(&mut run);
            assert_eq!(run.sim().violation(), None, "{}", location(&run));
        }
        play(&mut run, "1");
        let link = run.session().to_link();
        let mut replay = Run::new(Session::from_link(&link).unwrap());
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
fn events_that_the_headline_rules_out_do_not_happen() {
    let election = &[EventKind::Elected, EventKind::SecondLeader][..];
    let claims = [
        ("No leader can be elected", election),
        ("No other node can win", election),
        ("prevent new elections", election),
        ("Nothing can be committed", &[EventKind::Committed]),
    ];
    let mut checked = BTreeSet::new();
    for seed in 0..240 {
        let (mut user, mut run) = (RandomUser(seed), playground(seed, 2 + seed % 4));
        play(&mut run, "6");
        for _ in 0..9 {
            user.act(&mut run);
            user.wait(&mut run);
            let headline = headline(&run);
            // A request in flight may be a leadership transfer.
            let has_request = scene(&run).is_in_flight(|kind| kind == MessageKind::Forward);
            if has_request && headline.contains("prevent new elections") {
                continue;
            }
            for (claim, kinds) in claims.iter().filter(|(claim, _)| headline.contains(claim)) {
                assert!(!happens(&run, kinds), "{}: {headline}", location(&run));
                checked.insert(claim);
            }
        }
    }
    assert_eq!(checked.len(), claims.len(), "{checked:?}");
}

/// Whether such an event occurs within 30 s after the messages in flight have arrived.
fn happens(run: &Run, kinds: &[EventKind]) -> bool {
    let mut run = run.fork();
    play(&mut run, "3");
    let start = run.sim().now();
    play(&mut run, "30");
    run.record().events().iter().any(|event| event.at > start && kinds.contains(&event.kind))
}

#[test]
fn pending_request_always_has_a_specific_and_true_reason() {
    let mut patterns = BTreeSet::new();
    for seed in 0..200 {
        let (mut user, mut run) = (RandomUser(seed), playground(seed, 3 + seed % 3));
        play(&mut run, "6 set-x-1 get-x set-x-2 get-x set-x-3");
        for _ in 0..12 {
            user.act(&mut run);
            for _ in 0..4 {
                play(&mut run, "0.17");
                let request = scene(&run).requests.remove(0);
                assert_eq!(request.reason.is_some(), run.sim().pending_operation().is_some());
                if request.reason.is_some() {
                    let is_valid = request.status.len() <= 32 && is_true(&run, &request);
                    assert!(is_valid, "{}: {request:?}", location(&run));
                    patterns.insert(pattern(&request.status));
                }
            }
        }
    }
    assert!(patterns.len() >= 18, "{patterns:?}");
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
    for seed in 0..20 {
        let mut run = Run::new(Session::new(seed, Cluster::Swarm));
        for _ in 0..300 {
            run.seek(run.steps() + 10);
            assert!(headline(&run).ends_with('.'), "{}", location(&run));
        }
    }
}
