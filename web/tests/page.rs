//! The page's controllers in a real DOM. Run with `wasm-pack test --headless --chrome web`.
//!
//! These tests dispatch synthetic events and control the clock. web/e2e uses real input.

#![cfg(target_arch = "wasm32")]

use raft_web::browser::patch::Region;
use raft_web::browser::{address, dom};
use raft_web::render::vnode::VNode;
use std::sync::Once;
use wasm_bindgen::JsCast;
use wasm_bindgen_test::{wasm_bindgen_test, wasm_bindgen_test_configure};
use web_sys::{Element, Event, EventInit, HtmlElement, KeyboardEvent, KeyboardEventInit};

wasm_bindgen_test_configure!(run_in_browser);

const RECIPE: &str = "sandbox/v1.seed=2.nodes=5";

const STYLES: &str = concat!(
    include_str!("../styles/base.css"),
    include_str!("../styles/stage.css"),
    include_str!("../styles/timeline.css"),
    include_str!("../styles/learn.css"),
    include_str!("../styles/sandbox.css"),
);

/// Goes to an address. All tests share one instance of the page.
fn open(fragment: &str) {
    static START: Once = Once::new();
    START.call_once(|| {
        let (_, body) = include_str!("../index.html").split_once("<body>").unwrap();
        let markup = format!("<link rel=icon href=data:,><style>{STYLES}</style>{body}");
        find("body").insert_adjacent_html("afterbegin", &markup).unwrap();
        script(
            "window.clockMs = 0; window.requested = []; performance.now = () => clockMs; \
             window.requestAnimationFrame = (callback) => requested.push(callback)",
        );
        // The test runner needs its own panic hook to report failures.
        let hook = std::panic::take_hook();
        raft_web::app::run().unwrap();
        std::panic::set_hook(hook);
    });
    assert!(address::replace(fragment));
    dom::window().dispatch_event(&Event::new("hashchange").unwrap()).unwrap();
}

/// Opens the Sandbox, paused, with an elected leader.
fn open_with_leader() {
    open(&format!("{RECIPE}.at=100-0"));
    assert_eq!(count(".node.leader"), 1);
}

fn script(code: &str) -> Option<f64> {
    js_sys::eval(code).unwrap().as_f64()
}

/// Runs one frame, 250 ms after the previous one. Returns whether the page requests another.
fn frame() -> bool {
    script("clockMs += 250; requested.splice(0).forEach((it) => it()); requested.length")
        > Some(0.0)
}

fn play_until(selector: &str) {
    for _ in 0..500 {
        if count(selector) > 0 {
            return;
        }
        frame();
    }
    panic!("no {selector}: {}", text("main"));
}

fn find(selector: &str) -> Element {
    dom::find(&dom::html(), selector).unwrap()
}

fn count(selector: &str) -> u32 {
    dom::html().query_selector_all(selector).unwrap().length()
}

fn text(selector: &str) -> String {
    find(selector).text_content().unwrap()
}

fn click(selector: &str) {
    find(selector).unchecked_ref::<HtmlElement>().click();
}

fn change(selector: &str, value: &str) {
    let (field, init) = (find(selector), EventInit::new());
    init.set_bubbles(true);
    dom::set_value(&field, value).unwrap();
    field.dispatch_event(&Event::new_with_event_init_dict("change", &init).unwrap()).unwrap();
}

fn press_in(selector: &str, key: &str) {
    let init = KeyboardEventInit::new();
    init.set_bubbles(true);
    init.set_key(key);
    let event = KeyboardEvent::new_with_keyboard_event_init_dict("keydown", &init).unwrap();
    find(selector).dispatch_event(&event).unwrap();
}

fn press(keys: &[&str]) {
    keys.iter().for_each(|key| press_in("body", key));
}

fn fingerprint() -> String {
    find("#clock").get_attribute("data-trace-hash").unwrap()
}

#[wasm_bindgen_test]
fn address_selects_the_tab_and_the_default_is_learn() {
    for (fragment, tab) in [("cluster", "cluster"), ("", "learn"), ("sandbox", "sandbox")] {
        open(fragment);
        assert_eq!((count("main"), count(&format!("main.{tab}"))), (1, 1));
        assert_eq!(text(".tabs [aria-current=page]").to_lowercase(), tab);
    }
}

#[wasm_bindgen_test]
fn invalid_addresses_are_reported() {
    for fragment in
        ["moon", "sandbox/v1.seed=x", "sandbox/challenges/moon", "trace/moon", "learn/moon"]
    {
        raft_web::browser::notice::clear().unwrap();
        open(fragment);
        assert_ne!(text("#notice"), "", "{fragment}");
    }
}

#[wasm_bindgen_test]
fn hidden_or_paused_sandbox_keeps_its_run_and_requests_no_frames() {
    open_with_leader();
    press(&["l", " "]);
    assert!(frame());
    open("cluster");
    assert!(!frame());
    open("sandbox");
    assert!(frame());
    assert_eq!(count(".node.down"), 1);
    press(&[" "]);
    assert!(!frame());
}

#[wasm_bindgen_test]
fn crashed_leader_is_replaced_and_a_write_commits() {
    open_with_leader();
    click("[data-action=crash]");
    assert_eq!((count(".node.down"), count(".node.leader")), (1, 0));
    click("#write");
    click("#play");
    play_until(".client.succeeded");
    assert_eq!(count(".node.leader"), 1);
}

#[wasm_bindgen_test]
fn arrow_keys_step_forward_and_back() {
    open_with_leader();
    let before = fingerprint();
    press(&["ArrowRight"; 3]);
    assert_ne!(fingerprint(), before);
    press(&["ArrowLeft"; 3]);
    assert_eq!(fingerprint(), before);
}

#[wasm_bindgen_test]
fn shortcuts_are_ignored_in_fields_and_can_be_turned_off() {
    open_with_leader();
    press_in("#key", "l");
    click("#single-keys");
    press(&["l"]);
    click("#single-keys");
    assert_eq!(count(".node.down"), 0);
    press(&["l"]);
    assert_eq!(count(".node.down"), 1);
}

#[wasm_bindgen_test]
fn selection_is_inspected_and_announced() {
    open_with_leader();
    press(&["3"]);
    assert_eq!(text("#details h3"), "Node 3");
    assert!(text("#announcer").contains("Node 3"));
    press(&["Escape"]);
    assert_eq!(count("#menu[hidden], #show-events[aria-pressed=true]"), 2);
}

#[wasm_bindgen_test]
fn selecting_a_message_pauses_the_run() {
    open(RECIPE);
    play_until("#stage .message");
    press(&["m"]);
    assert_eq!(count("#play[data-playing=false], .message.selected"), 2);
}

#[wasm_bindgen_test]
fn run_pauses_at_the_chosen_event() {
    open(&format!("{RECIPE}.do=5000000-crash-2"));
    change("#pause-when", "elected");
    play_until("#play[data-playing=false]");
    assert_eq!((count(".node.leader"), count(".node.down")), (1, 0));
    change("#pause-when", "fault");
    click("#play");
    play_until("#play[data-playing=false]");
    change("#pause-when", "");
    assert!(text("#notice").starts_with("Paused at a fault"));
}

#[wasm_bindgen_test]
fn new_setup_starts_a_run_that_keeps_the_injected_bug() {
    open(&format!("{RECIPE}.bug=half"));
    change("#nodes", "3");
    change("#seed", "7");
    assert_eq!(count(".node"), 3);
    assert!(address::current().starts_with("sandbox/v1.seed=7.nodes=3.bug=half"));
}

#[wasm_bindgen_test]
fn form_describes_the_run_after_a_bad_seed() {
    open(RECIPE);
    change("#seed", "abc");
    assert_eq!(dom::value(&find("#seed")), "2");
    change("#nodes", "7");
    assert_eq!(count(".node"), 7);
}

#[wasm_bindgen_test]
fn hints_count_in_a_later_attempt() {
    open("sandbox/challenges/choose-the-leader");
    click("[data-action=hint]");
    click("[data-action=leave-challenge]");
    open("sandbox/challenges/choose-the-leader");
    press(&["3", "t"]);
    click("#play");
    play_until("#verdict.solved");
    let verdict = text("#verdict").replace('\u{a0}', " ");
    assert!(verdict.starts_with("Solved with 1 of 2 hints"), "{verdict}");
}

#[wasm_bindgen_test]
fn link_to_an_example_keeps_its_line() {
    open("trace/unsaved-vote/20");
    press(&["ArrowRight"]);
    assert_eq!(text("#clock"), "unsaved-vote.jsonl:21");
    click("[data-action=share]");
    assert_eq!(address::current(), "trace/unsaved-vote/21");
}

#[wasm_bindgen_test]
fn typed_output_is_checked_on_request() {
    open("trace");
    change("#trace-paste", "no events");
    click("[data-action=check-text]");
    assert!(text("#trace-error").starts_with("The trace cannot be read"));
    change("#trace-paste", r#"{"node":1,"event":"state","term":1,"role":"leader"}"#);
    click("[data-action=check-text]");
    assert_eq!(count(".trace-verdict.passed"), 1);
    click("[data-action=close-file]");
}

#[wasm_bindgen_test]
fn compare_and_set_sends_its_condition() {
    open_with_leader();
    change("#expected", "old");
    click("#show-client");
    click("[data-action=compare-and-set]");
    assert!(text(".request-list code").contains("old"));
}

#[wasm_bindgen_test]
fn long_playback_keeps_the_focus_and_leaks_no_elements() {
    open_with_leader();
    click("#play");
    dom::focus(&find(".node[data-node='2']")).unwrap();
    let before = count("#stage *");
    (0..500).for_each(|_| assert!(frame()));
    assert!(count("#stage *") < before + 100);
    assert_eq!(dom::document().active_element(), Some(find(".node[data-node='2']")));
}

#[wasm_bindgen_test]
fn lesson_waits_for_the_reader() {
    open("learn/elections/1");
    (0..100).for_each(|_| _ = frame());
    assert_eq!(address::current(), "learn/elections/1");
    press(&["PageDown"]);
    assert_eq!(address::current(), "learn/elections/2");
}

#[wasm_bindgen_test]
fn region_keeps_keyed_elements_and_escapes_text() {
    let list = dom::document().create_element("ul").unwrap();
    let mut region = Region::new(list.clone());
    let item = |key: &u64| VNode::new("li").key(*key).text(format!("<b>{key}"));
    region.show([1, 2, 3].iter().map(item).collect()).unwrap();
    let third = list.last_element_child();
    region.show([3, 4, 1].iter().map(item).collect()).unwrap();
    assert_eq!(list.text_content().unwrap(), "<b>3<b>4<b>1");
    assert_eq!(list.first_element_child(), third);
}
