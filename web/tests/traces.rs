//! The replay of another Raft's trace, without a browser.

use raft_kv_check::{Cause, Rule};
use raft_web::learn::catalog::SECTIONS;
use raft_web::render::vnode::VNode;
use raft_web::trace::diagram::Page;
use raft_web::trace::filter;
use raft_web::trace::filter::Filter;
use raft_web::trace::findings;
use raft_web::trace::replay::{Opening, Replay, time_of};
use raft_web::trace::samples::SAMPLES;
use raft_web::trace::scene::scene;
use raft_web::view::options::ViewOptions;
use std::rc::Rc;

fn open(name: &str, text: &str) -> Replay {
    let mut opening = Opening::new(vec![(name.to_owned(), text.to_owned())]).unwrap();
    let output = std::iter::repeat_with(|| opening.advance().unwrap()).flatten().next().unwrap();
    let test = output.suite.leading();
    Replay::new(Rc::new(output), test)
}

fn markup(nodes: &[VNode]) -> String {
    nodes.iter().map(VNode::print).collect()
}

fn filter(replay: &Replay, search: &str, node: Option<u16>) -> Filter {
    let mut filter = Filter::new(search, node);
    while !filter.is_complete(replay) {
        filter.advance(replay, 2);
    }
    filter
}

const TWO_TESTS: &str = r#"=== RUN TestA
{"node":1,"event":"state","term":1,"role":"leader"}
--- PASS: TestA
=== RUN TestB
{"node":1,"event":"state","term":1,"role":"leader","at":"raft.go:7"}
my own words

{"node":2,"event":"state","term":1,"role":"follower"}
    b_test.go:9: no agreement
--- FAIL: TestB
"#;

#[test]
fn each_sample_opens_at_its_finding_with_the_offending_message_in_view() {
    let ids = ["vote-refused", "truncate", "persist", "up-to-date", "commit-own-term"];
    for (sample, id) in SAMPLES.iter().zip(ids) {
        let replay = open(sample.name, sample.text);
        assert_eq!(replay.run().report.lead(), Some(replay.step()), "{id}");
        let verdict = markup(&findings::verdict(&replay));
        let first = verdict.split("data-rule=\"").nth(1).unwrap_or_default();
        assert!(first.starts_with(id), "{verdict}");
        if id == "persist" {
            continue;
        }
        let messages = scene(&replay, &ViewOptions::DEFAULT, false).messages;
        assert!(messages.iter().any(|message| message.selected), "{id}");
        let filter = filter(&replay, "", None);
        let visible = replay.row() - 10..replay.row() + 1;
        let page =
            Page { replay: &replay, filter: &filter, visible, row_height: 24.0, lane_width: 40.0 };
        assert!(markup(&page.diagram()).contains(" related\""), "{id}");
    }
}

#[test]
fn failed_test_is_opened_first_and_is_never_green() {
    let verdict = markup(&findings::verdict(&open("t", TWO_TESTS)));
    assert!(verdict.contains("TestB failed") && verdict.contains("no agreement"), "{verdict}");
    assert!(!verdict.contains("passed"), "{verdict}");
}

#[test]
fn own_lines_stand_between_the_events_and_can_be_searched() {
    let replay = open("t", TWO_TESTS);
    let numbers = |search, node| {
        let rows = filter(&replay, search, node).rows.into_iter();
        Vec::from_iter(rows.map(|row| replay.lines.all[row as usize].number))
    };
    assert_eq!(numbers("", None), [4, 5, 6, 8, 9, 10]);
    assert_eq!(numbers("", Some(2)), [4, 6, 8, 9, 10]);
    assert_eq!(numbers("OWN w", None), [6]);
    assert_eq!(numbers("term 1, raft.go", None), [5]);
    assert_eq!(filter::text(&replay, &replay.lines.all[2]), "my own words");
    assert_eq!(replay.lines.find(None, 7), Some(3));
}

#[test]
fn going_back_shows_the_same_scene_as_going_forward() {
    let mut replay = open(SAMPLES[3].name, SAMPLES[3].text);
    let steps = 0..replay.trace().steps.len();
    let mut at = |step| {
        replay.seek(time_of(step));
        scene(&replay, &ViewOptions::DEFAULT, false)
    };
    let forward = Vec::from_iter(steps.clone().map(&mut at));
    assert!(forward.iter().any(|scene| scene.leader().is_some() && !scene.messages.is_empty()));
    steps.rev().for_each(|step| assert_eq!(at(step), forward[step], "step {step}"));
}

#[test]
fn each_rule_and_remark_links_to_a_lesson() {
    let causes = Cause::ALL.iter().map(|cause| cause.lesson());
    for name in Rule::ALL.iter().map(|rule| rule.lesson()).chain(causes) {
        let mut lessons = SECTIONS.iter().flat_map(|section| &section.lessons);
        assert!(lessons.any(|lesson| lesson.name == name), "{name}");
    }
}
