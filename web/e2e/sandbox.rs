//! User journeys in the Sandbox, from opening the page to sharing a run.

use crate::browser::key::{ESCAPE, LEFT};
use crate::imports::drop_file;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use serde_json::json;

pub(crate) const MAIN: &[Scenario] = scenarios![
    crashed_leader_is_replaced,
    write_commits_and_can_be_read,
    write_in_a_partition_explains_its_wait_and_completes_after_heal,
    entry_written_in_the_minority_is_replaced,
    run_survives_a_reload_back_and_other_tabs,
    partition_is_created_by_lasso_touch_and_keyboard,
    shared_link_restores_the_run_and_its_position,
    what_if_runs_until_the_client_sees_the_harm,
];

pub(crate) const FULL: &[Scenario] = scenarios![
    acting_in_the_past_creates_a_branch,
    message_is_dropped_by_a_click,
    link_is_cut_by_mouse_touch_and_keyboard,
    loss_and_delay_apply_to_all_links,
    lab_switches_to_the_papers_raft_and_sets_the_timing,
    run_too_long_for_a_link_is_not_shared,
    page_works_when_history_updates_are_rejected,
    patched_stage_equals_a_fresh_render,
    theme_survives_a_reload,
];

const FIVE_NODES: &str = "/#sandbox/v1.seed=2.nodes=5";

fn crashed_leader_is_replaced(page: &Page) {
    let browser = &page.browser;
    let first = page.open_with_leader(FIVE_NODES);
    browser.press_at(page.node_center(&first), "mouse");
    browser.click("#menu [data-action^='do:crash-']");
    browser.wait_for(&format!(".node.down[data-node='{first}']"), TIMEOUT);
    assert_ne!(page.leader(), first);
    assert_ne!(browser.attribute(".node.leader", "data-term"), "1");
    let fragment = page.fragment();
    assert!(fragment.contains(&format!("-crash-{first}")), "the URL lacks the crash: {fragment}");
    browser.click("#play");
    browser.press_at(page.node_center(&first), "mouse");
    browser.wait_for("#menu:not([hidden]) [data-action^='do:restart-']", TIMEOUT);
    page.assert_accessible("a node's menu");
}

fn write_commits_and_can_be_read(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#sandbox/v1.seed=2.nodes=3");
    browser.click("#show-client");
    browser.type_into("#value", "blue");
    browser.click("#write");
    browser.wait_for(".request-list .succeeded", TIMEOUT);
    browser.wait_for_text("#logs", "x=blue", TIMEOUT);
    browser.click("#client-forms [data-action=read]");
    browser.wait_for(".request-list .succeeded + .succeeded", TIMEOUT);
    assert!(browser.text(".request-list li:first-child span").contains("blue"));
}

fn write_in_a_partition_explains_its_wait_and_completes_after_heal(page: &Page) {
    let browser = &page.browser;
    // No side of this partition has a majority.
    page.open_at_step("/#sandbox/v1.seed=42.nodes=4.do=6000000-split-1-2", 200);
    browser.click("#show-client");
    browser.click("#write");
    page.speed_up(9);
    browser.click("#play");
    browser.wait_for_text(".request-list", "leader", TIMEOUT);
    browser.wait_for(".client.stalled", TIMEOUT);
    browser.click("[data-action=heal]");
    browser.wait_for(".client.succeeded", TIMEOUT);
}

fn entry_written_in_the_minority_is_replaced(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 100);
    browser.click("[data-action=partition]");
    for side in ["Minority", "Majority"] {
        browser.click(&format!("[aria-label={side}] [data-action^=write]"));
    }
    page.speed_up(9);
    browser.click("#play");
    browser.wait_for_text("#advice", "Now heal", TIMEOUT);
    browser.wait_for_text("#logs", "x=1", TIMEOUT);
    browser.click("[data-action=heal]");
    browser.wait_for_text(".request-list", "was replaced", TIMEOUT);
    browser.wait_for(".request-list .succeeded", TIMEOUT);
    browser.click("#read");
    browser.wait_for_text(".request-list", "Returned 2", TIMEOUT);
}

fn run_survives_a_reload_back_and_other_tabs(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 100);
    browser.keys("lw");
    page.perform("go:300");
    let state = || {
        browser.wait_for(".sandbox .node", TIMEOUT);
        (page.fingerprint(), browser.text("#clock"), browser.text("#details"))
    };
    let left = state();
    page.reload();
    assert_eq!(state(), left);

    browser.click(".tabs [href='#learn']");
    browser.wait_for(".learn", TIMEOUT);
    page.reload();
    browser.click(".tabs [href='#sandbox']");
    assert_eq!(state(), left);

    drop_file(page, include_str!("../traces/unsaved-vote.jsonl"));
    browser.wait_for(".trace-verdict", TIMEOUT);
    page.reload();
    browser.back();
    assert_eq!(state(), left);

    page.perform("go:250");
    let rewound = state();
    browser.script("location.hash = '#sandbox/v1.seed=7.nodes=3'; return ''");
    browser.wait_for("#play[data-playing=true]", TIMEOUT);
    browser.back();
    browser.wait_for(".node.down", TIMEOUT);
    assert_eq!(state(), rewound);
}

fn partition_is_created_by_lasso_touch_and_keyboard(page: &Page) {
    let browser = &page.browser;
    let selected = || {
        browser.script(
            "return [...document.querySelectorAll('.node.selected')] \
             .map((node) => node.dataset.node).join(' ')",
        )
    };
    // Without animation, the nodes are at their final positions at once.
    browser.emulate_media(&[("prefers-reduced-motion", "reduce")]);
    page.open_at_step(FIVE_NODES, 100);
    let (upper, lower) = (page.node_center("2"), page.node_center("3"));
    let outline = [
        (upper.0 - 20.0, upper.1 - 90.0),
        (upper.0 + 40.0, upper.1 - 90.0),
        (lower.0 + 75.0, lower.1 + 40.0),
        (lower.0 - 60.0, lower.1 + 40.0),
    ];
    browser.drag(&outline, "mouse");
    assert_eq!(selected(), "2 3");
    browser.click("#menu [data-action='do:split-2-3']");
    browser.wait_for_text("#stage", "majority: 2 of 5", TIMEOUT);

    browser.keys(&format!("{ESCAPE}h"));
    browser.click("#open-lab");
    browser.click("#faults [data-action^='group:']");
    assert_eq!(selected(), "", "a custom partition starts with no node selected");
    for node in ["1", "2"] {
        browser.press_at(page.node_center(node), "touch");
        browser.wait_for(&format!(".node.selected[data-node='{node}']"), TIMEOUT);
    }
    browser.click("#menu [data-action='do:split-1-2']");

    browser.keys(&format!("{ESCAPE}hg124x"));
    assert!(page.fragment().contains("-split-1-2-4."), "{}", page.fragment());
    assert_eq!(page.count(".divider"), 1);
    browser.keys("x");
    assert_eq!(page.count(".divider"), 0);
}

fn shared_link_restores_the_run_and_its_position(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader(FIVE_NODES);
    browser.keys("lw3");
    browser.click("[data-action=share]");
    browser.wait_for_text("#notice", "Link copied", TIMEOUT);
    let permission = json!({ "permission": { "name": "clipboard-read" }, "setting": "granted" });
    browser.devtools("Browser.setPermission", permission);
    let copied = browser.script_async(
        "navigator.clipboard.readText().then(arguments[0], e => arguments[0](`${e}`))",
    );
    assert_eq!(copied, browser.script("return location.href"));
    let state = || (page.fingerprint(), browser.text("#clock"), browser.text("#details"));
    let shared = state();
    page.open(&format!("/{}", page.fragment()));
    assert_eq!(state(), shared);
    assert_eq!(browser.text("#notice"), "");
}

fn what_if_runs_until_the_client_sees_the_harm(page: &Page) {
    let browser = &page.browser;
    page.open(FIVE_NODES);
    browser.click("#open-lab");
    browser.click("#lab-bugs summary");
    browser.click("[data-action='demo:reads-locally']");
    page.set_full_speed();
    browser.wait_for_text("#bug-banner", "was acknowledged", TIMEOUT);
    assert_eq!(browser.attribute("#play", "data-playing"), "false");
    assert!(browser.text("#stage .client").contains("Returned 1"));
    browser.click("#bug-banner [data-action=bug]");
    assert!(!page.fragment().contains("bug="));
}

fn lab_switches_to_the_papers_raft_and_sets_the_timing(page: &Page) {
    let browser = &page.browser;
    page.open(FIVE_NODES);
    browser.click("#open-lab");
    browser.click("[data-action='protocol:paper']");
    browser.click("#lab-timing summary");
    let set = |field: &str, ms: u32| {
        browser.script(&format!(
            "const field = document.querySelector({field:?}); field.value = {ms}; \
             field.dispatchEvent(new Event('change', {{ bubbles: true }})); return ''"
        ));
    };
    set("#timeout-min", 5_000);
    browser.wait_for_text("#notice", "the shorter one first", TIMEOUT);
    set("#timeout-max", 6_000);
    assert!(page.fragment().contains(".prevote=0.checkquorum=0.timing=5000-6000-500-180"));
    page.perform("next-key-event");
    browser.wait_for(".node.candidate", TIMEOUT);
    page.perform("panel:rules");
    assert!(browser.text(".rules .applied").contains("become a candidate"));
}

fn acting_in_the_past_creates_a_branch(page: &Page) {
    const SECOND_BRANCH: &str = "[data-action='branch:1'][aria-pressed=true]";
    let browser = &page.browser;
    page.open_at_step(&format!("{FIVE_NODES}.do=5000000-crashleader"), 200);
    let fingerprint = page.fingerprint();
    (0..4).for_each(|_| browser.shift(LEFT));
    browser.click("[data-action=partition]");
    browser.wait_for(SECOND_BRANCH, TIMEOUT);

    // Branches are stored in the URL, so the browser's Back button restores them.
    browser.keys("n");
    assert_eq!(page.count("#branches button"), 0);
    browser.wait_for_text("#notice", "returns to your branches", TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for(SECOND_BRANCH, TIMEOUT);
    browser.click("[data-action='branch:0']");
    page.perform("end");
    assert_eq!(page.fingerprint(), fingerprint, "the original branch is unchanged");

    let fragment = page.fragment();
    page.open(&format!("/{fragment}"));
    assert_eq!(page.count("#branches button"), 2);
    let truncated = &fragment[..fragment.len() - 1];
    page.open(&format!("/{truncated}"));
    browser.wait_for_text("#notice", "branches could not be restored", TIMEOUT);
    assert_eq!((page.count("#branches button"), &*page.fragment()), (0, truncated));
}

fn message_is_dropped_by_a_click(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 30);
    browser.press_at(browser.point_of(".message:last-child .hit-area", 0.5), "mouse");
    browser.wait_for(".message.selected", TIMEOUT);
    assert!(browser.attribute("#stage", "title").contains(" to "), "the message has a tooltip");
    browser.click("#menu [data-action^='do:drop-']");
    browser.wait_for(".message.lost", TIMEOUT);
    assert!(page.fragment().contains("-drop-"));
}

fn link_is_cut_by_mouse_touch_and_keyboard(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 0);
    // These links run along the diagonals of their bounding boxes.
    for (a, b, pointer) in [(3, 5, "mouse"), (1, 2, "touch")] {
        let link = format!(".link[data-action='link:{a}-{b}']");
        browser.press_at(browser.point_of(&format!("{link} .hit-area"), 0.5), pointer);
        browser.click(&format!("#menu [data-action='do:cut-{a}-{b}~cut-{b}-{a}']"));
        browser.wait_for(&format!("{link}.cut"), TIMEOUT);
    }
    browser.keys("cx");
    assert_eq!(page.count(".link.cut"), 3);
    browser.keys(&format!("{ESCAPE}h"));
    assert_eq!(page.count(".link.cut"), 0);
}

fn loss_and_delay_apply_to_all_links(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 100);
    browser.click("#open-lab");
    browser.click("#faults [data-action=loss]");
    browser.keys("oy");
    let stage = browser.text("#stage");
    assert!(stage.contains("+180") && stage.contains('%'), "{stage}");
    browser.keys("h");
    assert!(!browser.text("#stage").contains("+180"));
}

fn run_too_long_for_a_link_is_not_shared(page: &Page) {
    let browser = &page.browser;
    let commands = vec!["1-healall"; 20_000].join("~");
    page.open_at_step(&format!("{FIVE_NODES}.do={commands}"), 20_030);
    browser.click("[data-action=share]");
    browser.wait_for_text("#notice", "Link copied", TIMEOUT);
    browser.click("[data-action=partition]");
    browser.click("[data-action=share]");
    browser.wait_for_text("#notice", "too long for a link", TIMEOUT);
}

/// WebKit rejects history updates after 100 of them in 10 seconds.
fn page_works_when_history_updates_are_rejected(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(FIVE_NODES, 100);
    browser.script(
        "history.replaceState = history.pushState = () => \
            { throw new DOMException('', 'SecurityError') }; return ''",
    );
    browser.keys("l");
    browser.wait_for(".node.down", TIMEOUT);
    browser.click("[data-action=share]");
    browser.wait_for_text("#notice", "Try again", TIMEOUT);
    browser.keys("n");
    assert_eq!(page.count(".node.down"), 0);
}

fn patched_stage_equals_a_fresh_render(page: &Page) {
    // Positions are set either as text or as numbers, so they are compared with a tolerance.
    let stage = || {
        // The stage adapts to its final size just before the next paint.
        page.browser.wait_for_paint();
        let all = page.browser.script(
            "const attributes = (it) => it.getAttributeNames().filter((it) => it != 'transform') \
                 .sort().map((name) => `${name}=${it.getAttribute(name)}`); \
             const at = (it) => it.transform?.baseVal[0]?.matrix ?? { e: 0, f: 0 }; \
             return JSON.stringify([...document.querySelectorAll('#stage g *')].map((it) => \
                 [`${it.tagName} ${attributes(it)} ${it.textContent}`, at(it).e, at(it).f]))",
        );
        serde_json::from_str::<Vec<(String, f64, f64)>>(&all).expect("a list of elements")
    };
    let open = |step: u32| page.open(&format!("{FIVE_NODES}.do=5000000-set-x-1.at={step}-0"));
    for (from, to) in [(1, 12), (1, 30), (1, 45), (150, 28), (150, 70)] {
        open(from);
        (0..from.abs_diff(to)).for_each(|_| page.perform(if from < to { "step" } else { "back" }));
        let patched = stage();
        open(to);
        let fresh = stage();
        assert_eq!(patched.len(), fresh.len(), "from {from} to {to}");
        for (a, b) in patched.iter().zip(&fresh) {
            assert!(a.0 == b.0 && (a.1 - b.1).hypot(a.2 - b.2) < 0.1, "{a:?} is not {b:?}");
        }
    }
}

fn theme_survives_a_reload(page: &Page) {
    let background = || page.browser.script("return getComputedStyle(document.body).background");
    page.open("/");
    let light = background();
    page.browser.click("#theme");
    let dark = background();
    assert_ne!(dark, light);
    page.open(FIVE_NODES);
    assert_eq!(background(), dark);
    page.open("/?theme=light");
    assert_eq!(background(), light);
}
