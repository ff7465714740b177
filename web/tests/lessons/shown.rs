//! What a step says is there to be seen at the moment at which it says so.

use super::turn;
use raft_web::learn::lesson::milestone::{Milestone, Since};
use raft_web::learn::lesson::{self, course::Course};
use raft_web::simulation::branches::Branches;
use raft_web::simulation::run::Run;
use raft_web::view::build::{self, ViewOptions, timeline::first_window};
use raft_web::view::narration;

/// The run at the end of a step, and how it was when the step began.
fn after(name: &str, place: usize) -> (Branches, Since) {
    let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
    let since = Since::now(branches.run());
    course.finish(&mut branches);
    (branches, since)
}

fn is_so(milestone: &str, run: &Run, since: &Since) -> bool {
    Milestone::read(milestone).unwrap().is_met(run, since)
}

/// What a seed stands for changes with the simulator: if this fails, the lesson needs another.
#[test]
fn chaos_has_faults_and_writes_within_two_pages_of_the_timeline() {
    let _turn = turn();
    let (branches, since) = after("chaos", 0);
    let run = branches.run();
    for milestone in ["cut", "written", "elected 2"] {
        assert!(is_so(milestone, run, &since), "{milestone}");
    }
    assert!(first_window(run).share(run.sim().now()) < 2.0);
}

#[test]
fn nobody_acts_by_both_sets_when_only_the_new_one_is_said_to_count() {
    let _turn = turn();
    for place in [1, 3] {
        let (branches, _) = after("joint", place);
        let mut replicas = branches.run().sim().nodes().filter_map(raft_sim::Node::replica);
        assert!(replicas.all(|it| !it.raft().configuration().is_joint()), "{place}");
    }
}

#[test]
fn logs_of_figure_8_are_there_when_it_is_asked_who_can_win() {
    let _turn = turn();
    let lesson = lesson::named("figure-8").unwrap();
    let asks = |step: &lesson::Step| step.question.iter().any(|it| it.asks.contains("node 5 win"));
    let (_, branches) = Course::at(lesson, lesson.steps.iter().position(asks).unwrap());
    assert!(is_so("down 2", branches.run(), &Since::now(branches.run())));
}

#[test]
fn of_two_that_nobody_has_refused_the_one_that_asked_last_is_named() {
    let _turn = turn();
    let (branches, _) = after("who-may-win", 1);
    let run = branches.run();
    let said = narration::sentence(&build::scene(run, &ViewOptions::of(first_window(run))));
    assert!(said.starts_with("The ring of node 1 ran out"), "{said}");
}

/// Where all logs end in one term, "the longest wins" is never found out to be wrong.
#[test]
fn longest_logs_lose_the_second_choice_of_winners() {
    let _turn = turn();
    let lesson = lesson::named("who-may-win").unwrap();
    let place = lesson.steps.iter().rposition(|step| step.winners.is_some()).unwrap();
    let (_, branches) = Course::at(lesson, place);
    let sim = branches.run().sim();
    let fate = |node: &raft_sim::Node| {
        let last = node.replica()?.raft().log().last();
        Some((last.index.0, last.term.0, build::chance::chance(sim, node.id())?.wins))
    };
    let fates: Vec<_> = sim.nodes().filter_map(fate).collect();
    assert_eq!(fates, [(2, 2, true), (2, 2, true), (3, 1, false), (3, 1, false)]);
}

/// A read beside the write could rightly have either value.
#[test]
#[cfg(injected_bugs)]
fn stale_read_is_asked_for_after_the_write_was_answered() {
    let _turn = turn();
    let (branches, _) = after("stale-read", 2);
    let told = branches.run().record().events();
    let last = |words| told.iter().rposition(|it| it.says.starts_with(words)).expect(words);
    assert!(last("set x=2") < last("answer: written") && last("answer: written") < last("get x"));
}

#[test]
fn message_that_a_task_waits_for_has_left_its_sender() {
    let _turn = turn();
    for (name, title, goal) in [
        ("snapshot", "A chunk is lost", Milestone::Chunk),
        ("divergence", "Back to where they agree", Milestone::Mismatch),
    ] {
        let lesson = lesson::named(name).unwrap();
        let place = lesson.steps.iter().position(|step| step.title == title).unwrap();
        let (_, branches) = Course::at(lesson, place);
        let run = branches.run();
        let share = goal.message(run).unwrap().progress_ppm_at(run.sim().now());
        assert!((150_000..850_000).contains(&share), "{name}: {share} millionths of its way");
    }
}
