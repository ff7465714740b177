//! Every lesson, done to its end as the page does it for a visitor: each task is reached.
#![cfg(not(target_arch = "wasm32"))]

#[path = "lessons/branches.rs"]
mod branches;
#[path = "lessons/order.rs"]
mod order;
#[path = "lessons/shown.rs"]
mod shown;

use raft_core::time::Instant;
use raft_sim::Command;
use raft_web::learn::lesson::course::{Course, Help};
use raft_web::learn::lesson::milestone::{Milestone, Since};
use raft_web::learn::lesson::{self, Lesson};
use raft_web::simulation::branches::Branches;
use raft_web::simulation::bugs;
use raft_web::simulation::session::read_commands;
use raft_web::view::build::{self, ViewOptions};
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::timeline::Window;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The mistake that the code makes is one for the whole process: tests that play take turns.
static TURN: Mutex<()> = Mutex::new(());

fn turn() -> MutexGuard<'static, ()> {
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Plays every step of the lesson, and asserts that each reaches its goal.
fn play_to_end(lesson: &'static Lesson) {
    for place in 0..lesson.steps.len() {
        let (mut course, mut branches) = Course::at(lesson, place);
        assert_eq!(course.place(), place);
        course.finish(&mut branches);
        let (title, run) = (&course.step().title, branches.run());
        assert!(
            course.is_done(),
            "{}: “{title}” does not come to its goal; {} s, {} steps",
            lesson.name,
            run.sim().now(),
            run.steps()
        );
        assert_eq!(branches.all().len(), 1, "{}: “{title}” acts in the past", lesson.name);
    }
}

#[test]
fn every_lesson_comes_to_its_last_milestone() {
    let _turn = turn();
    let lessons = lesson::groups().iter().flat_map(|(_, lessons)| lessons);
    // Only a build with mistakes can take those that are about mistakes.
    lessons.filter(|lesson| bugs::CAN || !lesson.is_mistaken()).for_each(play_to_end);
}

#[test]
fn no_task_keeps_a_visitor_waiting_for_minutes() {
    let _turn = turn();
    let lessons = lesson::groups().iter().flat_map(|(_, lessons)| lessons);
    let mut long = Vec::new();
    for lesson in lessons.filter(|lesson| bugs::CAN || !lesson.is_mistaken()) {
        for place in 0..lesson.steps.len() {
            let (mut course, mut branches) = Course::at(lesson, place);
            let began = branches.run().sim().now();
            course.finish(&mut branches);
            let pace = course.step().task.as_ref().and_then(|task| task.pace);
            let speed = pace.map_or(build::usual_speed(branches.run()), f64::from);
            let seconds = (branches.run().sim().now() - began).as_secs_f64() / speed;
            long.extend((seconds > 90.0).then_some((lesson.name, place + 1, seconds)));
        }
    }
    assert!(long.is_empty(), "these steps need a `pace`: {long:?}");
}

#[test]
fn every_step_can_be_read_without_touching_anything() {
    for lesson in lesson::groups().iter().flat_map(|(_, lessons)| lessons) {
        assert!(!lesson.about.is_empty() && lesson.about.ends_with('.'), "{}", lesson.name);
        assert!(lesson.steps.len() >= 2, "{} is no lesson yet", lesson.name);
        for step in &lesson.steps {
            let words: usize = step.text.iter().map(|text| text.split(' ').count()).sum();
            assert!(
                (10..=75).contains(&words),
                "{}: “{}” has {words} words",
                lesson.name,
                step.title
            );
            let has_one_right = |question: &lesson::Question| {
                question.answers.iter().filter(|answer| answer.is_right).count() == 1
            };
            assert!(step.question.iter().all(has_one_right), "{}: “{}”", lesson.name, step.title);
        }
    }
}

#[test]
fn task_that_is_done_in_another_way_is_done() {
    let _turn = turn();
    let lesson = lesson::named("start").expect("the first lesson");
    let (mut course, mut branches) = Course::at(lesson, 2);
    // Not as the lesson would: there is a write under way.
    branches.act(Command::Write { key: "y".into(), value: "2".into() });
    branches.act(Command::CrashLeader);
    while !course.notice(branches.run()) {
        assert!(branches.run_mut().step());
    }
    assert!(course.next(&branches).is_none(), "the run goes on as the visitor made it");
    assert_eq!(course.place(), 3);
}

/// Time passes, and the task is not done by `does` at any moment of it.
fn stays_open(course: &mut Course, branches: &mut Branches, seconds: u64, does: &str) {
    let until = branches.run().sim().now() + Duration::from_secs(seconds);
    while branches.run().sim().now() < until {
        assert!(branches.run_mut().step());
        let (name, place) = (course.lesson().name, course.place());
        assert!(!course.notice(branches.run()), "{name} {place} is done by {does:?}");
    }
}

/// Gives commands in the letters of a link.
fn act(branches: &mut Branches, does: &str) {
    let commands = if does.is_empty() { Vec::new() } else { read_commands(does).expect(does) };
    commands.into_iter().for_each(|command| drop(branches.act(command)));
}

/// As careless as a visitor may be.
#[test]
fn task_is_not_done_by_a_part_of_it() {
    let _turn = turn();
    for (name, place, does) in [
        ("leader-crash", 0, "crashleader"),
        ("leader-crash", 0, "set-x-1~crashleader"),
        ("who-may-win", 0, "split-1~set-x-1"),
        ("lease", 1, "isolateleader"),
        ("minority-leader", 1, ""),
        ("divergence", 0, "isolateleader"),
        ("stale-read", 0, "isolateleader"),
        ("rolling-restart", 0, "set-x-1"),
        ("rolling-restart", 1, "set-x-1"),
        ("slow-disk", 0, "set-x-1"),
        ("slow-disk", 1, "set-x-1"),
        ("disk-loss", 0, "crashleader"),
        ("disruptive", 0, "cut-1-2~cut-2-1"),
        ("transfer", 0, "isolateleader"),
    ] {
        let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
        // By then somebody leads.
        stays_open(&mut course, &mut branches, 6, "");
        act(&mut branches, does);
        stays_open(&mut course, &mut branches, 14, does);
    }
}

#[test]
fn writes_before_the_cut_leave_nobody_behind() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("snapshot").unwrap(), 0);
    for does in ["", "set-x-1~set-x-2~set-x-3", "split-1", "set-x-4~set-x-5~set-x-6"] {
        act(&mut branches, does);
        stays_open(&mut course, &mut branches, 14, does);
    }
}

#[test]
fn task_that_is_done_to_the_wrong_node_is_not_done_and_says_so() {
    let _turn = turn();
    for (name, place, does) in [
        ("minority-leader", 0, "split-{follower}"),
        ("one-way", 0, "cut-{follower}-{leader}"),
        ("one-way", 0, "split-{follower}"),
        ("disruptive", 0, "split-{leader}"),
        ("disk-loss", 0, "wipe-{leader}"),
        ("rolling-restart", 0, "crash-{leader}~set-x-1~restart-{leader}"),
        ("rolling-restart", 1, "crash-{leader}~set-x-1~restart-{leader}"),
        ("slow-disk", 0, "slowdisk-{leader}-1440000~set-x-1"),
    ] {
        let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
        stays_open(&mut course, &mut branches, 8, "");
        assert_eq!(course.astray(branches.run()), None, "{name} {place}: nothing is done yet");
        let id = |leads: bool| {
            let mut nodes = branches.run().sim().nodes();
            nodes.find(|node| node.is_leader() == leads).expect("both roles").id().to_string()
        };
        let commands = does.replace("{leader}", &id(true)).replace("{follower}", &id(false));
        act(&mut branches, &commands);
        stays_open(&mut course, &mut branches, 20, does);
        assert!(
            course.astray(branches.run()).is_some(),
            "{name} {place}: nothing is said to {does}"
        );
    }
}

#[test]
fn task_that_is_done_so_that_its_words_would_be_false_says_so() {
    let _turn = turn();
    for (name, place, seconds, does) in [
        ("leader-crash", 1, 1, "isolateleader~crashleader"),
        ("leader-crash", 1, 0, "crashleader"),
        ("leader-crash", 2, 4, "crashleader"),
        ("leader-crash", 3, 1, "crashleader"),
        ("figure-8", 3, 1, "healall~restartall"),
        ("rolling-restart", 2, 0, "transfer-1~crash-2~set-x-3~restart-2"),
        ("rolling-restart", 0, 6, "crash-1~crash-3"),
        ("rolling-restart", 1, 0, "crash-1~set-x-2~restart-1"),
        ("one-way", 1, 0, "healall~isolateleader"),
        ("transfer", 2, 4, "healall~transfer-1"),
        ("joint", 0, 6, "restart-4~replace-2-4"),
        ("joint", 2, 6, "restart-4~add-4"),
        ("joint", 3, 1, "crashleader"),
        ("add-server", 0, 8, "restart-4~add-4"),
    ] {
        let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
        stays_open(&mut course, &mut branches, seconds, "");
        act(&mut branches, does);
        stays_open(&mut course, &mut branches, 20, does);
        assert!(course.astray(branches.run()).is_some(), "{name} {place}: nothing is said");
    }
}

#[test]
fn help_goes_on_with_the_follower_that_the_visitor_has_left() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("rolling-restart").unwrap(), 0);
    stays_open(&mut course, &mut branches, 6, "");
    act(&mut branches, "crash-3~set-x-1~restart-3");
    assert!((0..1_000).any(|_| branches.run_mut().step() && course.notice(branches.run())));
    assert!(course.next(&branches).is_none() && course.anew(&branches).is_none());
}

#[test]
fn change_that_a_new_leader_refused_can_be_asked_for_again() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("joint").unwrap(), 0);
    while !branches.run().sim().nodes().any(|node| node.is_leader()) {
        branches.run_mut().step();
    }
    act(&mut branches, "restart-4~replace-1-4");
    stays_open(&mut course, &mut branches, 5, "a change that is refused");
    assert!(course.astray(branches.run()).is_some_and(|says| says.contains("too early")));
    act(&mut branches, "replace-1-4");
    assert!((0..1_000).any(|_| branches.run_mut().step() && course.notice(branches.run())));
}

#[test]
fn no_task_is_done_when_its_step_begins() {
    let _turn = turn();
    let lessons = lesson::groups().iter().flat_map(|(_, lessons)| lessons);
    for lesson in lessons.filter(|lesson| bugs::CAN || !lesson.is_mistaken()) {
        for place in 0..lesson.steps.len() {
            let (mut course, branches) = Course::at(lesson, place);
            assert!(!course.notice(branches.run()), "{} {place}", lesson.name);
        }
    }
}

#[test]
fn help_shows_what_its_step_is_about() {
    let _turn = turn();
    for (name, place, milestone) in [
        ("transfer", 2, "tells has caught up"),
        ("leader-crash", 3, "tells more up to date"),
        ("joint", 1, "stepped down"),
    ] {
        let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
        let since = Since::now(branches.run());
        course.finish(&mut branches);
        assert!(Milestone::read(milestone).unwrap().is_met(branches.run(), &since), "{name}");
    }
}

#[test]
fn node_that_is_cut_off_late_has_not_asked_yet() {
    let _turn = turn();
    for (name, does) in [("one-way", "cut-1-2"), ("disruptive", "split-1")] {
        let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), 0);
        branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
        act(&mut branches, does);
        while !course.notice(branches.run()) {
            assert!(branches.run_mut().step() && branches.run().sim().now().0 < 30_000_000);
        }
        assert!(branches.run().sim().now().0 > 21_000_000, "{name}");
    }
}

#[test]
fn help_never_goes_astray() {
    let _turn = turn();
    for lesson in lesson::groups().iter().flat_map(|(_, lessons)| lessons) {
        let can_stray = |step: &lesson::Step| step.task.iter().any(|task| !task.astray.is_empty());
        for place in (0..lesson.steps.len()).filter(|place| can_stray(&lesson.steps[*place])) {
            let (mut course, mut branches) = Course::at(lesson, place);
            course.finish(&mut branches);
            let run = branches.run_mut();
            for step in course.since()..=run.steps() {
                run.seek(step);
                assert_eq!(course.astray(run), None, "{} {place}", lesson.name);
            }
        }
    }
}

#[test]
fn answer_that_ended_a_step_does_not_end_the_next() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("minority-leader").unwrap(), 3);
    course.finish(&mut branches);
    let asked = branches.run().sim().history().iter().last().expect("a write");
    assert!(asked.returned.is_some(), "{asked:?}");
}

#[test]
fn help_that_is_asked_for_again_goes_on_where_it_was() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("two-of-five").unwrap(), 0);
    let down = |branches: &Branches| {
        branches.run().sim().nodes().filter(|node| node.has_started() && !node.is_up()).count()
    };
    course.begin_help(branches.run());
    while down(&branches) == 0 {
        if course.help(&mut branches) == Help::Waits {
            branches.run_mut().step();
        }
    }
    course.finish(&mut branches);
    assert_eq!((course.is_done(), down(&branches)), (true, 2));
}

#[test]
fn help_begins_the_step_anew_if_the_visitor_was_in_its_way() {
    let _turn = turn();
    for name in ["stale-read", "divergence"] {
        let (course, mut branches) = Course::at(lesson::named(name).unwrap(), 0);
        assert!(course.anew(&branches).is_none(), "{name}: nothing is in the way");
        while !build::has_leader(branches.run()) {
            assert!(branches.run_mut().step());
        }
        branches.act(Command::IsolateLeader);
        let (mut course, mut branches) = course.anew(&branches).expect("another beginning");
        course.finish(&mut branches);
        assert!(course.is_done(), "{name}");
    }
}

#[test]
fn help_begins_the_step_anew_if_what_is_to_come_came_before_it() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("leader-crash").unwrap(), 0);
    course.finish(&mut branches);
    branches.act(Command::HealAll);
    while branches.run().sim().history().iter().any(|asked| asked.returned.is_none()) {
        assert!(branches.run_mut().step());
    }
    assert!(course.next(&branches).is_none(), "the run goes on as the visitor made it");
    let (mut course, mut branches) = course.anew(&branches).expect("another beginning");
    course.finish(&mut branches);
    assert!(course.is_done());
}

#[test]
fn shared_step_is_as_far_as_it_was() {
    let _turn = turn();
    let (lesson, place) = (lesson::named("one-write").unwrap(), 1);
    let (mut course, mut branches) = Course::at(lesson, place);
    course.finish(&mut branches);
    let (began, run) = (course.since(), branches.run_mut());
    let mut opened = |since, done| Course::in_run(lesson, place, run, since, done);
    assert_eq!(
        (opened(began, None).is_done(), opened(began, Some(u64::MAX)).is_done()),
        (false, true)
    );
    let (mut whole, mut late) = (opened(began, None), opened(u64::MAX, None));
    assert!(opened(began, Some(u64::MAX)).is_past(branches.run()));
    // What was done of the task counts from where the step began.
    assert_eq!((whole.notice(branches.run()), late.notice(branches.run())), (true, false));
}

/// Or it would have happened already what the next step is about.
#[test]
fn what_was_only_watched_after_a_task_comes_once_more() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("first-election").unwrap(), 0);
    course.finish(&mut branches);
    let done_at = branches.run().steps();
    while !build::has_leader(branches.run()) {
        assert!(branches.run_mut().step());
    }
    let mut again = course.next(&branches).expect("the run as it was when the task was done");
    assert_eq!((course.place(), again.run().steps()), (1, done_at));
    course.finish(&mut again);
    assert!(course.is_done());
}

#[test]
fn task_that_was_done_in_another_branch_is_not_done_in_this_one() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("two-of-five").unwrap(), 0);
    let began = branches.run().steps();
    course.finish(&mut branches);
    assert!(course.is_past(branches.run()));
    branches.run_mut().seek(began);
    branches.act(Command::Write { key: "x".into(), value: "1".into() });
    (0..200).for_each(|_| assert!(branches.run_mut().step()));
    assert!(!course.is_past(branches.run()));
    let next = course.next(&branches).expect("a run in which it was done");
    assert!(next.run().sim().nodes().any(|node| node.has_started() && !node.is_up()));
}

#[test]
fn button_that_is_to_be_pressed_next_is_there() {
    let _turn = turn();
    let window = Window { from: Instant(0), length: Duration::from_secs(9) };
    for lesson in lesson::groups().iter().flat_map(|(_, lessons)| lessons) {
        for place in (0..lesson.steps.len()).filter(|_| bugs::CAN || !lesson.is_mistaken()) {
            let (course, branches) = Course::at(lesson, place);
            let see = |picked| {
                build::scene(branches.run(), &ViewOptions { picked, ..ViewOptions::of(window) })
            };
            let scene = see(None);
            let Some(act) = course.hint(&scene, branches.run()) else { continue };
            let nodes = scene.nodes.iter().map(|node| Selection::Node(node.id));
            let links = scene.links.iter().map(|link| Selection::Link(link.pair.0, link.pair.1));
            let messages = scene.messages.iter().map(|message| Selection::Message(message.id));
            let all = nodes.chain(links).chain(messages);
            let menus = all.map(|picked| see(Some(picked)).menu).chain([scene.tries]);
            let mut items = menus.flat_map(|menu| menu.items);
            assert!(items.any(|item| item.act == act), "{}: no {act} in step {place}", lesson.name);
        }
    }
}

#[test]
fn step_after_one_that_was_done_begins_where_it_ended_and_not_where_the_visitor_went_back_to() {
    let _turn = turn();
    let next = |goes_back: bool| {
        let (mut course, mut branches) = Course::at(lesson::named("one-write").unwrap(), 0);
        course.finish(&mut branches);
        let end = branches.run().steps();
        if goes_back {
            branches.run_mut().seek(0);
        }
        let prepared = course.next(&branches);
        (prepared.map(|prepared| prepared.run().steps()), end)
    };
    assert_eq!(next(false).0, None);
    let (prepared, end) = next(true);
    assert_eq!(prepared, Some(end));
}

#[test]
fn step_that_is_skipped_begins_as_if_it_had_been_done() {
    let _turn = turn();
    let lesson = lesson::named("start").expect("the first lesson");
    let (mut course, branches) = Course::at(lesson, 0);
    let prepared = course.next(&branches).expect("a run in which the first task was done");
    let (same, there) = Course::at(lesson, 1);
    assert_eq!(course, same);
    assert_eq!(prepared.run().sim().trace_hash(), there.run().sim().trace_hash());
    assert!(prepared.run().steps() > 0);
}
