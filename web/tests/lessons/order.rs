//! Lessons of visitors who do things too early, too late, or to another node.

use super::*;

/// A step in which groups of commands are given, each after so many seconds, and the task stays
/// open.
fn after(name: &str, place: usize, deeds: &[(u64, &str)]) -> (Course, Branches) {
    let (mut course, mut branches) = Course::at(lesson::named(name).unwrap(), place);
    for (seconds, does) in deeds {
        stays_open(&mut course, &mut branches, *seconds, does);
        let scene = build::scene(branches.run(), &ViewOptions::of(WINDOW));
        let leader = scene.leader().map(|leader| leader.id);
        let others = scene.nodes.iter().filter(|node| node.role.is_up() && Some(node.id) != leader);
        let other = others.max_by_key(|node| node.last).expect("a follower").id.to_string();
        let leader = leader.map(|id| id.to_string()).unwrap_or_default();
        act(&mut branches, &does.replace("{leader}", &leader).replace("{follower}", &other));
    }
    stays_open(&mut course, &mut branches, 20, name);
    (course, branches)
}

const WINDOW: Window = Window { from: Instant(0), length: Duration::from_secs(1) };

#[test]
fn task_whose_point_is_missed_is_not_done_and_says_why() {
    let _turn = turn();
    for (name, place, deeds, says) in [
        ("who-may-win", 0, &[(0, "split-1-2~set-x-1")][..], "before there was a leader"),
        ("snapshot", 0, &[(0, "split-1~set-x-1~set-x-2~set-x-3~set-x-4~set-x-5")], "before there"),
        ("snapshot", 1, &[(0, "snapshot-{follower}")], "not the leader"),
        ("snapshot", 3, &[], "has arrived"),
        ("divergence", 2, &[(0, "healall")], "too soon"),
        ("lease", 2, &[(20, "set-x-2~get-x")], "has run out"),
        ("stale-read", 1, &[(0, "set-x-2~get-x~get-x")], "was not asked"),
        ("minority-leader", 1, &[(0, "ask-1~set-x-1")], "has not taken"),
        ("minority-leader", 3, &[(0, "set-y-2")], "was not asked first"),
        ("minority-leader", 3, &[(0, "ask-{follower}~set-y-2")], "was not asked first"),
        ("disruptive", 2, &[(8, "isolateleader")], "was cut off"),
    ] {
        // The last opens a mistake.
        if name != "disruptive" || bugs::CAN {
            let (course, branches) = after(name, place, deeds);
            let said = course.astray(branches.run());
            assert!(said.is_some_and(|said| said.contains(says)), "{name} {place}: {said:?}");
        }
    }
}

#[test]
fn write_before_a_fault_does_not_count_for_it_and_the_next_does() {
    let _turn = turn();
    let crashes = [(6, "set-x-1"), (4, "crash-{follower}"), (0, "crash-{follower}")];
    for (name, place, deeds) in [
        ("two-of-five", 0, &crashes[..]),
        ("quorums", 1, &crashes),
        ("minority-leader", 3, &[(0, "set-y-2"), (20, "ask-{leader}")]),
        ("slow-disk", 0, &[(6, "set-x-1"), (4, "slowdisk-{follower}-1440000")]),
        ("slow-disk", 1, &[(6, "set-x-1"), (4, "slowdisk-{leader}-1440000")]),
    ] {
        let (mut course, mut branches) = after(name, place, deeds);
        assert_eq!(course.astray(branches.run()), Some("That write came before. Write once more."));
        act(&mut branches, "set-x-2");
        let is_done = |_| branches.run_mut().step() && course.notice(branches.run());
        assert!((0..2_000).any(is_done), "{name} {place}");
    }
}

#[test]
fn chunk_can_be_lost_and_comes_again_whenever_the_link_is_healed() {
    let _turn = turn();
    for steps in (0..400).step_by(3) {
        let (mut course, mut branches) = Course::at(lesson::named("snapshot").unwrap(), 2);
        branches.run_mut().advance(Instant(u64::MAX), steps, None);
        for place in 2..5 {
            assert!(!course.notice(branches.run()), "step {place}, {steps} events late");
            course.finish(&mut branches);
            assert!(course.is_done(), "step {place}, {steps} events late");
            assert!(course.next(&branches).is_none(), "it is the visitor's run that goes on");
        }
    }
}

#[test]
fn help_does_every_task_however_fast_time_runs() {
    let _turn = turn();
    let lessons = lesson::groups().iter().flat_map(|(_, lessons)| lessons);
    for lesson in lessons.filter(|lesson| bugs::CAN || !lesson.is_mistaken()) {
        for frame in [4, 70, 60_000].map(Duration::from_millis) {
            for place in 0..lesson.steps.len() {
                let (mut course, mut branches) = Course::at(lesson, place);
                course.begin_help(branches.run());
                let is_done = |_| {
                    let until = branches.run().sim().now() + frame;
                    course.advance(&mut branches, until, None);
                    course.is_done()
                };
                assert!((0..100_000).any(is_done), "{} {place}, frames of {frame:?}", lesson.name);
            }
        }
    }
}

#[test]
fn mark_next_goes_back_whoever_is_made_leader_and_whenever() {
    let _turn = turn();
    let seen = |branches: &Branches| build::scene(branches.run(), &ViewOptions::of(WINDOW));
    for (follower, seconds) in (0..3).flat_map(|follower| [(follower, 0), (follower, 9)]) {
        let (mut course, mut branches) = Course::at(lesson::named("divergence").unwrap(), 2);
        stays_open(&mut course, &mut branches, seconds, "");
        let scene = seen(&branches);
        let leader = scene.leader().expect("a leader");
        let away = scene.nodes.iter().position(|node| node.term < leader.term).expect("cut off");
        let mut near = scene.nodes.iter().filter(|it| it.term == leader.term && it.id != leader.id);
        act(&mut branches, &format!("transfer-{}", near.nth(follower).expect("three").id));
        assert!((0..500).any(|_| branches.run_mut().step() && course.notice(branches.run())));
        act(&mut branches, "healall");
        let marks = (0..200).filter_map(|_| {
            branches.run_mut().step();
            Some(seen(&branches).logs.rows[away].believed?.next?.0)
        });
        let mut marks: Vec<u64> = marks.collect();
        marks.dedup();
        assert!(marks[0] > 2 && marks[1] == 2, "{follower} after {seconds} s: {marks:?}");
    }
}
