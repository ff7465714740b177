//! A visitor who presses anything. The simulator's own faults keep to a plan, and these do not.

use super::common::Numbers;
use super::*;
use raft_sim::Command;
use raft_web::view::build::inspector::inside;
use raft_web::view::narration;
use raft_web::view::scene::{EventKind, MessageKind};
use std::collections::BTreeSet;

const SESSIONS: u64 = 60;
const PRESSES: u64 = 100;

/// The longest waits between two presses, in microseconds: from none to an election's time.
const WAITS_US: [u64; 5] = [0, 20_000, 150_000, 600_000, 5_000_000];

impl Numbers {
    fn one_of<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.below(all.len().max(1) as u64) as usize)
    }
}

#[test]
fn whatever_is_pressed_no_check_fails_and_the_link_plays_the_same() {
    let mut verbs = BTreeSet::new();
    for seed in 0..SESSIONS {
        let mut numbers = Numbers(seed);
        let mut run = Run::new(Session::new(seed, Cluster::Playground(1 + seed % 7)));
        for _ in 0..PRESSES {
            let longest = *numbers.one_of(&WAITS_US).expect("a wait");
            run.advance(Instant(run.sim().now().0 + numbers.below(longest + 1)), u64::MAX, None);
            for command in anything(&run, &mut numbers) {
                verbs.insert(verb(&command));
                run.act(command);
            }
            assert_eq!(run.sim().violation(), None, "#{}", run.session().to_link());
        }
        let link = run.session().to_link();
        let mut again = Run::new(Session::from_link(&link).expect("a good link"));
        again.seek(run.steps());
        assert_eq!(again.sim().trace_hash(), run.sim().trace_hash(), "#{link}");
    }
    for verb in ["crash", "wipe", "add", "remove", "cut", "hold", "full", "set", "get"] {
        assert!(verbs.contains(verb), "nobody pressed {verb}: {verbs:?}");
    }
}

/// Picks something, looks into it, and presses one of its buttons; or has the client ask.
fn anything(run: &Run, numbers: &mut Numbers) -> Vec<Command> {
    let (scene, key) = (see(run, None), "x".into());
    let picked = match numbers.below(10) {
        0 => return vec![Command::Read { key }],
        1 => return vec![Command::Write { key, value: run.steps().to_string().into() }],
        2 => numbers.one_of(&scene.links).map(|link| Selection::Link(link.pair.0, link.pair.1)),
        3 => numbers.one_of(&scene.messages).map(|message| Selection::Message(message.id)),
        4..7 => numbers.one_of(&scene.nodes).map(|node| Selection::Node(node.id)),
        _ => None,
    };
    assert_eq!(
        inside(run, &ViewOptions { picked, ..VIEW }).is_some(),
        picked.is_some(),
        "{picked:?}"
    );
    let mut items = picked.map_or(scene.tries, |_| see(run, picked).menu).items;
    items.retain(|item| item.enabled);
    numbers.one_of(&items).map(|item| item.commands.clone()).unwrap_or_default()
}

fn verb(command: &Command) -> String {
    let letters = print_commands(std::slice::from_ref(command));
    letters.split('-').next().unwrap_or_default().to_owned()
}

/// Whether something happens in the half minute after all has arrived that is under way, if nobody
/// presses anything.
fn comes(run: &Run, is_it: fn(EventKind) -> bool) -> bool {
    let (mut run, settled) = (run.fork(), run.sim().now() + Duration::from_secs(3));
    run.advance(settled + Duration::from_secs(30), u64::MAX, None);
    run.record().events().iter().any(|told| told.at > settled && is_it(told.turn))
}

#[test]
fn what_the_sentence_rules_out_does_not_happen() {
    let elects: fn(EventKind) -> bool =
        |turn| matches!(turn, EventKind::Elected | EventKind::SecondLeader);
    let commits: fn(EventKind) -> bool = |turn| turn == EventKind::Committed;
    let claims = [
        ("nobody is elected", elects),
        ("nobody can be elected", elects),
        ("nobody else stands", elects),
        ("othing is committed", commits),
    ];
    let mut said = BTreeSet::new();
    for seed in 0..SESSIONS * 4 {
        let mut numbers = Numbers(seed);
        let mut run = Run::new(Session::new(seed, Cluster::Playground(2 + seed % 4)));
        run.advance(Instant(6_000_000), u64::MAX, None);
        for _ in 0..9 {
            anything(&run, &mut numbers).into_iter().for_each(|command| run.act(command));
            let longest = *numbers.one_of(&WAITS_US).expect("a wait");
            run.advance(Instant(run.sim().now().0 + numbers.below(longest + 1)), u64::MAX, None);
            let scene = see(&run, None);
            let sentence = narration::sentence(&scene);
            // What is on its way to a leader at rest may ask it to hand over.
            let is_asked =
                scene.messages.iter().any(|message| message.kind == MessageKind::Forward);
            if is_asked && sentence.contains("nobody else stands") {
                continue;
            }
            for (words, is_it) in claims.into_iter().filter(|(words, _)| sentence.contains(words)) {
                said.insert(words);
                let (link, now) = (run.session().to_link(), run.sim().now());
                assert!(!comes(&run, is_it), "#{link} at {now}: {sentence}");
            }
        }
    }
    assert_eq!(said.len(), claims.len(), "{said:?}");
}
