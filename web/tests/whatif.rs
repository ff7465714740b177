//! Every mistake that a visitor can switch on: in its scenario a check turns red, and with the
//! right code none does. Only a build with `--cfg injected_bugs` can make them: `cargo xtask
//! injected-bugs --slice`.
#![cfg(not(target_arch = "wasm32"))]

use raft_web::sandbox::link::Link;
use raft_web::simulation::bugs::{self, InjectedBug};
use raft_web::simulation::run::Run;
use raft_web::simulation::search::{self, Search, Task};
use raft_web::simulation::session::Session;
use raft_web::simulation::text::Worded;
use raft_web::view::build::checks::{self, State};
use raft_web::view::scene::EventKind;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The longest scenario, in steps.
const STEPS_MAX: u64 = 5_000;

/// Seeds within which the search must find a mistake in five nodes: some seconds of a browser.
const WITHIN_SEEDS: u64 = 1_000;

/// The mistake that the code makes is one for the whole process: tests that play take turns.
static TURN: Mutex<()> = Mutex::new(());

fn turn() -> MutexGuard<'static, ()> {
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn played(bug: &'static InjectedBug, is_made: bool) -> Run {
    let session = Session::from_link(&format!("v1.{}", bug.shows)).expect("a good session");
    assert!(session.bug.is_none(), "{}: the scenario is one of the right code", bug.name);
    let mut run = Run::new(Session { bug: is_made.then_some(bug), ..session });
    while run.steps() < STEPS_MAX && run.step() {}
    run
}

#[test]
fn right_code_passes_every_scenario() {
    let _turn = turn();
    for bug in bugs::ALL {
        let run = played(bug, false);
        assert_eq!(run.sim().violation(), None, "{}", bug.name);
        assert_eq!(checks::checks(&run).broken, None);
    }
}

#[test]
#[cfg_attr(not(injected_bugs), ignore = "needs injected bugs: cargo xtask verify injected-bugs")]
fn every_mistake_is_caught_in_its_scenario() {
    let _turn = turn();
    for bug in bugs::ALL {
        let mut run = played(bug, true);
        let violation = run.sim().violation().cloned();
        let violation = violation.unwrap_or_else(|| panic!("{} is not caught", bug.name));
        println!("{}: {violation}", bug.name);
        let checks = checks::checks(&run);
        let broken = checks.broken.expect("the check that failed");
        assert!(!broken.is_ahead && !broken.about.is_empty(), "{}: {broken:?}", bug.name);
        let bad = checks.groups.iter().flat_map(|group| &group.lines);
        let bad: Vec<&str> =
            bad.filter(|line| line.state == State::Broken).map(|line| &*line.name).collect();
        assert_eq!(bad, [Worded(&violation.property).to_string()], "{}", bug.name);
        let compared = |at| run.record().state_at(at).ends_with(&format!("{} fails", broken.name));
        assert!(compared(broken.at) && !compared(Default::default()), "{}", bug.name);
        let told = run.record().events().iter().filter(|it| it.turn == EventKind::CheckFailed);
        let told: Vec<&str> = told.map(|it| &*it.why).collect();
        assert!(matches!(told[..], [why] if why.len() < 250), "not once and briefly: {told:?}");
        // Going back leaves the mark, and the way there again.
        assert!(!run.step(), "nothing happens after a check that failed");
        run.seek(broken.step / 2);
        let before = checks::checks(&run);
        assert!(before.broken.as_ref().is_some_and(|broken| broken.is_ahead));
        assert!(before.groups.iter().flat_map(|g| &g.lines).all(|l| l.state != State::Broken));
        run.seek(broken.step);
        assert_eq!(run.sim().violation(), Some(&violation));
    }
}

#[test]
#[cfg_attr(not(injected_bugs), ignore = "needs injected bugs: cargo xtask verify injected-bugs")]
fn search_finds_a_link_to_a_failed_check_that_the_right_code_passes() {
    let _turn = turn();
    let wanted = search::named("check-fails").expect("it can be looked for");
    for bug in bugs::ALL {
        let mut hunt = Search::new(Task { wanted, nodes: 5, seed: 1, bug: Some(bug) });
        let found = (0..WITHIN_SEEDS).find_map(|_| hunt.play_next());
        let found = found.unwrap_or_else(|| panic!("{} is not found", bug.name));
        let link = Link::read(&found.link().print()).expect("a good link");
        let mut run = Run::new(link.session.clone());
        assert_eq!(Link::go(&found.seen, &mut run), None, "{}", bug.name);
        assert!(run.sim().violation().is_some(), "{}", bug.name);
        let mut right = Run::new(Session { bug: None, ..link.session });
        right.seek(2 * found.seen.steps);
        assert_eq!(right.sim().violation(), None, "{}", bug.name);
    }
}

#[test]
#[cfg(injected_bugs)]
fn sentence_counts_as_the_mistaken_code_does() {
    use raft_core::time::Instant;
    use raft_web::view::build;
    use raft_web::view::narration;
    use raft_web::view::scene::timeline::Window;

    let _turn = turn();
    let session = Session::from_link("v1.seed=42.nodes=4.do=0-crash-3~0-crash-4").expect("a link");
    let window = Window { from: Instant(0), length: std::time::Duration::from_secs(9) };
    for (bug, words) in [(None, "Only 2 of 4"), (bugs::named("half"), "leads term 1")] {
        let mut run = Run::new(Session { bug, ..session.clone() });
        run.seek_time(Instant(20_000_000));
        let said = narration::sentence(&build::scene(&run, &build::ViewOptions::of(window)));
        assert!(said.contains(words), "{said}");
    }
}

#[test]
#[cfg(injected_bugs)]
fn link_to_a_run_in_which_a_node_stops_opens_one_event_before() {
    use raft_core::injected::{Bug, inject};
    use raft_sim::replay::{Failure, Replay};

    let _turn = turn();
    inject(Some(Bug::LateMessageTruncates));
    let stops = |replay: &Replay| matches!(replay.play().failure, Some(Failure::Panic(_)));
    let replay =
        (0..100).map(Replay::from_seed).find(stops).expect("a node finds its commits cut off");
    let link = Link::read(&replay.link()).expect("a good link");
    let (mut sim, seen) = (replay.start(), link.seen.expect("a moment"));
    (0..seen.steps).for_each(|_| assert!(sim.step()));
    assert_eq!(sim.trace_hash(), seen.hash);
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| sim.step())).is_err());
}
