//! Lessons of visitors who go back and do something else.

use super::*;

#[test]
fn task_is_open_on_a_branch_that_parted_before_it_was_done() {
    let _turn = turn();
    let (mut course, mut branches) = Course::at(lesson::named("leader-crash").expect("it is"), 0);
    course.finish(&mut branches);
    let mut is_done = |branches: &Branches| course.notice(branches.run()) || course.is_done();
    branches.run_mut().seek(5);
    assert!(is_done(&branches), "looking back undoes nothing");
    branches.act(Command::CrashAll);
    assert!(!is_done(&branches));
    branches.switch(0);
    assert!(is_done(&branches));
}

/// The beginning of a lesson's step, whose task was then done, and what came after watched for a
/// while.
fn watched(name: &str, place: usize) -> (Course, Branches) {
    let (mut course, mut branches) = Course::at(lesson::named(name).expect("it is"), place);
    course.finish(&mut branches);
    let run = branches.run_mut();
    run.seek(run.steps() + 200);
    (course, branches)
}

#[test]
fn task_that_is_done_on_two_branches_is_done_on_both() {
    let _turn = turn();
    let (mut course, mut branches) = watched("split-vote", 0);
    branches.run_mut().seek(0);
    branches.act(Command::Read { key: "x".into() });
    assert!(!course.notice(branches.run()) && !course.is_done());
    course.finish(&mut branches);
    assert!(course.is_done());
    branches.switch(0);
    branches.run_mut().seek(200);
    // By now there are no two candidates any more.
    assert!(!course.notice(branches.run()) && course.is_done());
}

#[test]
fn shared_task_stays_done_on_a_branch_that_parts_after_it_was() {
    let _turn = turn();
    let (course, mut branches) = watched("first-election", 1);
    let (run, lesson) = (branches.run_mut(), course.lesson());
    let mut opened = Course::in_run(lesson, 1, run, course.since(), course.done_at(run));
    run.seek(run.steps() - 3);
    branches.act(Command::CrashAll);
    assert!(!opened.notice(branches.run()) && opened.is_done());
}

#[test]
fn branches_stay_when_what_was_watched_is_to_come_once_more() {
    let _turn = turn();
    let (mut course, mut branches) = watched("first-election", 0);
    branches.run_mut().seek(100);
    branches.act(Command::CrashAll);
    branches.switch(0);
    let mut again = course.next(&branches).expect("the run as it was when the task was done");
    assert_eq!(again.all().len(), 2);
    again.act(Command::CrashAll);
    let text = again.to_link().expect("there are three");
    assert!(Branches::from_link(again.run().session(), &text).is_some(), "{text}");
}
