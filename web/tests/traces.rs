//! The replay of another Raft's trace, without a browser.

use raft_kv_check::Rule;
use raft_web::learn::catalog::SECTIONS;
use raft_web::trace::replay::{Replay, time_of};
use raft_web::trace::samples::SAMPLES;
use raft_web::trace::scene::scene;
use raft_web::view::options::ViewOptions;

fn open(name: &str, text: &str) -> Replay {
    Replay::open(&[(name, text)]).expect("a sample is a trace")
}

#[test]
fn each_sample_opens_at_its_mistake() {
    let rules = [Rule::Truncate, Rule::Persist, Rule::UpToDate, Rule::CommitOwnTerm];
    for (sample, rule) in SAMPLES.iter().zip(rules) {
        let replay = open(sample.name, sample.text);
        let violation = replay.report.violation.as_ref().map(|it| (it.rule, it.step));
        assert_eq!(violation, Some((rule, replay.step())), "{}", sample.name);
    }
}

#[test]
fn going_back_shows_the_same_scene_as_going_forward() {
    let mut replay = open(SAMPLES[2].name, SAMPLES[2].text);
    let steps = 0..replay.trace.steps.len();
    let mut at = |step| {
        replay.seek(time_of(step));
        scene(&replay, &ViewOptions::DEFAULT, false)
    };
    let forward = Vec::from_iter(steps.clone().map(&mut at));
    assert!(forward.iter().any(|scene| scene.leader().is_some() && !scene.messages.is_empty()));
    steps.rev().for_each(|step| assert_eq!(at(step), forward[step], "step {step}"));
}

#[test]
fn each_rule_links_to_a_lesson() {
    for rule in Rule::ALL {
        let mut lessons = SECTIONS.iter().flat_map(|section| &section.lessons);
        assert!(lessons.any(|lesson| lesson.name == rule.lesson()), "{}", rule.id());
    }
}
