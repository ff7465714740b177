//! Lessons, checks and mistakes in a real browser: the body of `index.html`, clicked through.
#![cfg(target_arch = "wasm32")]

#[path = "page/visit.rs"]
#[expect(dead_code, reason = "this visitor clicks, and types little")]
mod visit;

use raft_web::lesson::course::Course;
use raft_web::{lesson, whatif};
use visit::Visit;
use wasm_bindgen::JsCast;
use wasm_bindgen_test::{wasm_bindgen_test, wasm_bindgen_test_configure};
use web_sys::HtmlElement;

wasm_bindgen_test_configure!(run_in_browser);

#[wasm_bindgen_test]
fn every_lesson_reaches_its_goal_in_a_browser() {
    let lessons = lesson::groups().iter().flat_map(|(_, lessons)| lessons);
    for lesson in lessons.filter(|lesson| whatif::CAN || !lesson.is_mistaken()) {
        let (mut course, mut branches) = Course::at(lesson, lesson.steps.len() - 1);
        course.finish(&mut branches);
        assert!(course.is_done(), "{}", lesson.name);
    }
}

fn address() -> String {
    web_sys::window().unwrap().location().hash().unwrap()
}

#[wasm_bindgen_test]
fn first_visit_is_shown_round_without_a_touch() {
    let mut visit = Visit::to("");
    assert_eq!(visit.text("#lesson .lesson-head .quiet"), "1 of 4");
    visit.page.begin().unwrap();
    if visit.attribute("#play", "data-runs") == "false" {
        // A browser whose system wants little motion waits for the visitor.
        visit.key(" ");
    }
    visit.until("#lesson .dots .past:nth-child(4)");
    assert!(visit.now_ms < 61_000.0, "it takes {} ms", visit.now_ms);
    assert_eq!(visit.count("#requests .done"), 1);
    visit.click("[data-act=lesson-leave]");
    assert!(visit.text("#lesson").is_empty());
    assert!(address().starts_with("#v1.seed=42.nodes=5.do="), "{}", address());
}

#[wasm_bindgen_test]
fn lesson_is_done_to_its_end_by_its_buttons() {
    let mut visit = Visit::to("v1.lesson=one-write");
    let steps = lesson::named("one-write").unwrap().steps.len();
    for step in 1..=steps {
        assert_eq!(visit.text("#lesson .lesson-head .quiet"), format!("{step} of {steps}"));
        assert!(address().ends_with(&format!("lesson=one-write.step={step}")), "{}", address());
        visit.click("[data-act=lesson-help]");
        visit.until("#lesson .task.done");
        assert_eq!(visit.attribute("#play", "data-runs"), "false", "time stands at the milestone");
        if step < steps {
            visit.key(".");
        }
    }
    assert_eq!(visit.count("#lesson [data-act^='lesson:']"), 1, "the next lesson is offered");
    visit.click("[data-act=lesson-back]");
    assert_eq!(visit.text("#lesson .lesson-head .quiet"), format!("{} of {steps}", steps - 1));
}

#[wasm_bindgen_test]
fn help_that_was_paused_goes_on_by_its_button() {
    let mut visit = Visit::to("v1.lesson=one-write");
    visit.click("[data-act=lesson-help]");
    assert_eq!(visit.text("[data-act=lesson-help]"), "Under way …");
    visit.key(" ");
    assert_eq!(visit.text("[data-act=lesson-help]"), "Go on");
    visit.click("[data-act=lesson-help]");
    visit.until("#lesson .task.done");
}

#[wasm_bindgen_test]
fn keyboard_that_asked_for_help_goes_on_to_the_next_step() {
    let mut visit = Visit::to("v1.lesson=leader-crash.step=2");
    visit.find("[data-act=lesson-help]").unchecked_into::<HtmlElement>().focus().unwrap();
    visit.click("[data-act=lesson-help]");
    visit.until("#lesson .task.done");
    let focused = visit::document().active_element().unwrap();
    assert_eq!(focused.get_attribute("data-act").as_deref(), Some("lesson-next"));
}

#[wasm_bindgen_test]
fn head_names_the_run_that_a_step_opens() {
    let visit = Visit::to("v1.lesson=divergence.step=6");
    visit.click("[data-act=lesson-next]");
    assert_eq!(visit.find("#nodes").unchecked_into::<web_sys::HtmlSelectElement>().value(), "7");
}

#[wasm_bindgen_test]
fn escape_closes_the_list_of_lessons_and_no_lesson() {
    let visit = Visit::to("v1.lesson=divergence");
    visit.key("Escape");
    assert_eq!(visit.count("#lesson .task"), 1);
    visit.click("[data-act=lessons]");
    visit.key("Escape");
    assert!(!visit.root.class_list().contains("learning"));
}

#[wasm_bindgen_test]
fn shared_moment_of_a_lesson_is_the_same_step_and_as_far() {
    let moment = "seed=42.nodes=5.at=10-0000000000000000";
    let visit = Visit::to(&format!("v1.lesson=first-election.step=2.{moment}.done=10"));
    assert_eq!(visit.count("#lesson .task.done"), 1);
    drop(visit);
    let mut visit = Visit::to(&format!("v1.lesson=start.step=1.{moment}"));
    visit.key(" ");
    visit.until("#lesson .dots .past:nth-child(3)");
}

#[wasm_bindgen_test]
fn next_step_begins_with_the_buttons_of_the_cluster() {
    let mut visit = Visit::to("v1.lesson=disruptive");
    visit.click("[data-act=lesson-help]");
    visit.until("#lesson .task.done");
    visit.key("2");
    visit.click("#dock [data-act=done]");
    visit.key("2");
    assert_eq!(visit.count("#dock [data-act=repair]"), 0);
    visit.key(".");
    assert_eq!(visit.count("#dock .hinted[data-act=repair]"), 1);
}

#[wasm_bindgen_test]
fn visitors_own_click_ticks_the_task() {
    let mut visit = Visit::to("v1.lesson=start.step=3");
    assert_eq!(visit.count("#lesson .task.done"), 0);
    assert_eq!(visit.count("button.hinted[data-act=crash-leader]"), 0, "first some time passes");
    visit.click("[data-act=crash-leader]");
    visit.key(" ");
    visit.until("#lesson .task.done");
    assert_eq!(visit.text("#lesson .tick"), "✓");
}

#[wasm_bindgen_test]
fn answer_is_judged_and_can_be_thought_over() {
    let visit = Visit::to("v1.lesson=first-election.step=3");
    visit.click("[data-act='answer:0']");
    assert!(visit.text("#lesson .because").starts_with("Not quite."));
    visit.click("[data-act='answer:1']");
    assert!(visit.text("#lesson .because").starts_with("Right."));
    assert_eq!(visit.count("#lesson .answer[aria-pressed=true]"), 1);
}

#[wasm_bindgen_test]
fn who_may_win_is_answered_by_picking_nodes() {
    let visit = Visit::to("v1.lesson=who-may-win.step=3");
    assert_eq!(visit.count("#lesson .answer"), 0);
    for node in ["1", "2", "3", "4", "5"] {
        visit.key(node);
    }
    // Two have the entry, two lack it, and one is down.
    let judged = ["right", "wrong"].map(|word| visit.count(&format!("#lesson .answer.{word}")));
    assert_eq!(judged, [2, 3]);
    assert_eq!(visit.text("#lesson .because"), "You have found all of them.");
}

#[wasm_bindgen_test]
fn mistake_turns_a_check_red_and_one_can_go_there_again() {
    const { assert!(whatif::CAN, "the page is built with the mistakes") };
    let mut visit = Visit::to("v1.seed=42.nodes=4");
    visit.click("[data-act='show-mistake:half']");
    assert!(visit.text("#mistaken").contains("mistake on purpose"));
    assert!(address().contains("mistake=half"), "{}", address());
    visit.until("#checked .broken-check");
    assert_eq!(visit.text("#checks-word"), "Vote Rule fails");
    assert_eq!(visit.attribute("#play", "data-runs"), "false");
    let events = visit.events();
    visit.click("[data-act=read]");
    assert!(visit.text("#sentence").contains("Go back"), "{}", visit.text("#sentence"));
    visit.key("Home");
    assert_eq!(visit.text("#checks-word"), "A check will fail");
    visit.click("#checked [data-act^='go:']");
    assert_eq!((visit.events(), &*visit.text("#checks-word")), (events, "Vote Rule fails"));
    assert!(visit.count("#timeline .flag.check") > 0);
    visit.click("#mistaken [data-act='mistake:']");
    assert!(!address().contains("mistake="), "{}", address());
    assert_eq!(visit.text("#checks-word"), "All checks hold");
}
