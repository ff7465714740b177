//! User journeys in the sandbox, from opening the page to sharing a run.

use crate::browser::key;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use serde_json::json;

pub(crate) const MAIN: &[Scenario] = scenarios![
    crashed_leader_is_replaced,
    write_commits_and_can_be_read,
    shared_link_restores_the_run_and_its_position,
];

pub(crate) const FULL: &[Scenario] = scenarios![
    acting_in_the_past_creates_a_branch,
    message_is_dropped_by_a_click,
    link_is_cut_by_mouse_touch_keyboard_and_menu,
    links_are_visible_on_hover_on_touch_screens_and_when_cut,
    each_log_marks_its_own_commit_index,
    narration_updates_the_replica_count_while_running,
    focus_follows_the_node_selected_by_key,
    run_too_long_for_a_link_is_not_shared,
    page_works_when_history_updates_are_rejected,
    patched_stage_equals_a_fresh_render,
    back_button_restores_the_previous_position,
    phone_opens_the_panel_that_a_link_names,
    phone_shows_the_menu_of_a_tapped_node,
    phone_shows_the_beginning_of_the_next_step,
    nine_logs_scroll_inside_their_card_in_a_short_window,
    layout_fits_a_small_laptop,
    offscreen_table_is_updated_while_paused,
    no_frames_are_requested_while_paused_or_hidden,
];

fn crashed_leader_is_replaced(page: &Page) {
    let browser = &page.browser;
    let first = page.open_with_leader("/#v1.seed=2.nodes=5");

    // Use real clicks: select the node on the stage, then press its crash button.
    browser.press_at(browser.point_of(&format!(".node[data-node='{first}'] .body"), 0.5), "mouse");
    browser.click("#dock button[data-action^='do:crash-']");
    browser.wait_for(&format!(".node.down[data-node='{first}']"), TIMEOUT);
    let second = page.leader();
    assert_ne!(first, second);
    assert_ne!(browser.attribute(".node.leader", "data-term"), "1");
    assert_eq!(browser.text("#checks-word"), "All checks hold");
    let fragment = page.fragment();
    assert!(fragment.contains(&format!("-crash-{first}")), "the URL lacks the crash: {fragment}");
}

fn write_commits_and_can_be_read(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=3");
    browser.click(".panels [data-action='panel:client']");
    browser.type_into("#value", "blue");
    browser.click("#write button[type=submit]");
    browser.wait_for("#requests li:first-child.done", TIMEOUT);
    browser.wait_for("#logs tr:first-child .entry.committed ~ .entry.committed", TIMEOUT);
    assert!(browser.text("#logs").contains("x=blue"));
    browser.click("#write [data-action=read]");
    browser.wait_for("#requests li:nth-child(2)", TIMEOUT);
    browser.wait_for("#requests li:first-child.done", TIMEOUT);
    assert!(browser.text("#requests li:first-child").contains("blue"));
}

fn acting_in_the_past_creates_a_branch(page: &Page) {
    let browser = &page.browser;
    let first = page.open_with_leader("/#v1.seed=2.nodes=5");
    browser.click("[data-action=crash-leader]");
    browser.wait_for(".node.down", TIMEOUT);
    page.leader();
    browser.click("[data-action=play]");
    let fingerprint = page.fingerprint();

    (0..4).for_each(|_| browser.click("[data-action=last-turn]"));
    browser.click("[data-action=split]");
    browser.wait_for("#branches [data-action='branch:1'][aria-pressed=true]", TIMEOUT);
    assert!(page.fragment().contains("-split-"));

    // Branches are stored in the URL, so the browser's Back button restores them.
    browser.keys("s");
    browser.wait_for_text("#sentence", "with all branches", TIMEOUT);
    let branches_text = browser.text("#branches");
    page.open(&format!("/{}", page.fragment()));
    assert_eq!(browser.text("#branches"), branches_text);
    browser.keys("n");
    assert_eq!(page.count("#branches .tab"), 0);
    browser.wait_for_text("#sentence", "leads to your branches", TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for("#branches [data-action='branch:1'][aria-pressed=true]", TIMEOUT);

    browser.click("#branches [data-action='branch:0']");
    browser.click("[data-action=end]");
    assert_eq!(page.fingerprint(), fingerprint, "the original branch is unchanged");
    let fragment = page.fragment();
    let (current_branch, _) =
        fragment.split_once(".branches=").expect("the URL contains both branches");
    assert!(current_branch.contains(&format!("-crash-{first}")));

    // The URL contains the branches even without sharing. A truncated URL opens only its current
    // branch, and the page reports that.
    page.open(&format!("/{fragment}"));
    assert_eq!(page.count("#branches .tab"), 2);
    let truncated = &fragment[..fragment.len() - 1];
    page.open(&format!("/{truncated}"));
    browser.wait_for_text("#sentence", "other branches are left out", TIMEOUT);
    assert_eq!((page.count("#branches .tab"), &*page.fragment()), (0, truncated));
}

fn message_is_dropped_by_a_click(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    browser.wait_for(".message", TIMEOUT);
    browser.press_at(browser.point_of(".message:last-child .reach", 0.5), "mouse");
    browser.wait_for(".message.selected", TIMEOUT);
    let tooltip = browser.attribute("#frame", "title");
    let (_, description) =
        tooltip.split_once(": ").expect("the message under the pointer has a tooltip");
    assert!(browser.text("#inspector").contains(description), "{tooltip}");
    browser.press_at(browser.point_of("#dock [data-action^='do:drop-']", 0.5), "mouse");
    assert_eq!(browser.attribute("#frame", "title"), "");
    browser.wait_for(".message.lost", TIMEOUT);
    assert!(page.fragment().contains("-drop-"));
}

fn link_is_cut_by_mouse_touch_keyboard_and_menu(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    // A link is drawn along the diagonal of its bounding box. No node covers these points.
    for (pair, fraction, pointer) in [("3-5", 0.3, "mouse"), ("1-2", 0.5, "touch")] {
        let (a, b) = pair.split_once('-').expect("two nodes");
        let link = format!(".link[data-action='link:{pair}']");
        browser.press_at(browser.point_of(&format!("{link} .reach"), fraction), pointer);
        browser.wait_for(&format!("{link}.selected"), TIMEOUT);
        let cut = format!("#dock [data-action='do:cut-{a}-{b}~cut-{b}-{a}']");
        browser.press_at(browser.point_of(&cut, 0.5), pointer);
        browser.wait_for(&format!("{link}.cut"), TIMEOUT);
    }
    // With the keyboard: select the next link and cut it.
    browser.keys("cx");
    browser.wait_for(".link.cut[data-action='link:1-3']", TIMEOUT);
    // From a node's inspector: select one of its links and cut it.
    browser.press_at(browser.point_of(".node[data-node='4'] .body", 0.5), "mouse");
    browser.click("#inspector [data-action='link:4-5']");
    browser.click("#dock [data-action='do:cut-4-5~cut-5-4']");
    browser.wait_for(".link.cut[data-action='link:4-5']", TIMEOUT);
    assert_eq!(page.count(".link.cut"), 4);
    browser.keys(&format!("{}h", key::ESCAPE));
    assert_eq!(page.count(".link.cut"), 0);
}

fn links_are_visible_on_hover_on_touch_screens_and_when_cut(page: &Page) {
    let browser = &page.browser;
    let visible_links = || {
        browser.script(
            "return String([...document.querySelectorAll('.link')] \
             .filter((link) => getComputedStyle(link.querySelector('.wire')).stroke !== \
                 'none').length)",
        )
    };
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    browser.hover(browser.point_of(".client rect", 0.5));
    assert_eq!(visible_links(), "10");
    browser.hover((0.0, 0.0));
    assert_eq!(visible_links(), "0");
    let touch = |is_on| json!({ "enabled": is_on });
    browser.devtools("Emulation.setTouchEmulationEnabled", touch(true));
    let shown_on_touch = visible_links();
    browser.devtools("Emulation.setTouchEmulationEnabled", touch(false));
    assert_eq!((&*shown_on_touch, &*visible_links()), ("10", "0"));
    browser.keys(&format!("cx{}", key::ESCAPE));
    assert_eq!((page.count(".link.cut"), page.count(".link.selected")), (1, 0));
    assert_eq!(visible_links(), "10", "all links are visible while one is cut");
}

fn each_log_marks_its_own_commit_index(page: &Page) {
    // Node 4 has committed entry 3, which the others do not know yet.
    page.open("/#v1.seed=42.nodes=5.do=6000000-set-x-1~7500000-set-x-2.at=170-0000000000000000");
    let before_bars = page.browser.script(
        "return [...document.querySelectorAll('#logs .cell b')] \
         .filter((words) => getComputedStyle(words, '::before').content !== 'none') \
         .map((words) => words.parentNode.cellIndex).join(' ')",
    );
    assert_eq!(before_bars, "2 2 2 3 2");
}

fn narration_updates_the_replica_count_while_running(page: &Page) {
    page.open("/#v1.seed=42.nodes=5.do=6000000-set-x-1.at=80-0000000000000000");
    // How long a sentence stays depends only on the frame timestamps. Fake them at 16 ms per frame.
    let counts = page.browser.script_async(
        "const done = arguments[0], said = new Set(), ask = requestAnimationFrame.bind(window); \
         let now = performance.now(); \
         window.requestAnimationFrame = (draw) => ask(() => { \
             draw(now += 16); \
             const disks = document.querySelector('#sentence').textContent.match(/on.(\\d) of/); \
             if (disks) said.add(disks[1]); \
             if (document.querySelector('.client .asks')?.textContent.includes('✓')) \
                 done([...said].join(' ')); \
         }); \
         document.querySelector('#play').click()",
    );
    assert!(
        counts.split(' ').count() > 2,
        "the sentence showed only these replica counts: {counts}"
    );
}

fn focus_follows_the_node_selected_by_key(page: &Page) {
    page.open_with_leader("/#v1.seed=5.nodes=5");
    page.browser.script("document.querySelector('.node[data-node=\"2\"]').focus(); return ''");
    page.browser.keys("3");
    assert_eq!(page.browser.attribute(".node.selected:focus", "data-node"), "3");
}

fn shared_link_restores_the_run_and_its_position(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=5.nodes=5");
    browser.keys("l");
    browser.wait_for(".node.down", TIMEOUT);
    browser.keys("ws");
    let (fragment, fingerprint, events) =
        (page.fragment(), page.fingerprint(), browser.text("#events"));
    assert!(fragment.contains(&fingerprint), "the URL lacks the fingerprint: {fragment}");
    browser.wait_for_text("#sentence", "It is copied.", TIMEOUT);
    browser.devtools(
        "Browser.setPermission",
        serde_json::json!({ "permission": { "name": "clipboard-read" }, "setting": "granted" }),
    );
    let copied = browser.script_async(
        "navigator.clipboard.readText().then(arguments[0], e => arguments[0](`${e}`))",
    );
    assert_eq!(copied, browser.script("return location.href"));
    let clock = browser.text("#clock");
    page.open(&format!("/{fragment}"));
    assert_eq!((page.fingerprint(), browser.text("#events")), (fingerprint, events));
    assert_eq!(browser.text("#clock"), clock);
    assert!(!browser.text("#sentence").contains("another version"));
}

fn run_too_long_for_a_link_is_not_shared(page: &Page) {
    let browser = &page.browser;
    let commands = vec!["1-healall"; 20_000].join("~");
    page.open(&format!("/#v1.seed=2.nodes=3.do={commands}.at=20030-0000000000000000"));
    browser.keys("s");
    browser.wait_for_text("#sentence", "a link to this moment now", TIMEOUT);
    browser.click("[data-action=split]");
    browser.keys("s");
    browser.wait_for_text("#sentence", "than a link can hold", TIMEOUT);
}

/// WebKit rejects history updates after 100 of them in 10 seconds.
fn page_works_when_history_updates_are_rejected(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=5.nodes=5");
    browser.script(
        "history.replaceState = history.pushState = () => \
            { throw new DOMException('', 'SecurityError') }; return ''",
    );
    browser.keys("ls");
    browser.wait_for(".node.down", TIMEOUT);
    browser.wait_for_text("#sentence", "takes no new address", TIMEOUT);
    browser.keys("n");
    assert_eq!(page.count(".node.down"), 0);
}

fn patched_stage_equals_a_fresh_render(page: &Page) {
    let browser = &page.browser;
    // Positions are set either as text or as numbers, so they are compared with a tolerance.
    let stage = || {
        let all = browser.script(
            "const all = \
                 [...document.querySelectorAll('#stage :is(.timers, .nodes, .messages) *')]; \
             const says = (it) => it.getAttributeNames().filter((name) => name != 'transform') \
                 .sort().map((name) => `${name}=${it.getAttribute(name)}`); \
             const place = (it) => it.transform?.baseVal[0]?.matrix ?? { e: 0, f: 0 }; \
             return JSON.stringify(all.map((it) => \
                 [`${it.tagName} ${says(it)} ${it.textContent}`, place(it).e, place(it).f]))",
        );
        serde_json::from_str::<Vec<(String, f64, f64)>>(&all).expect("a list of elements")
    };
    let open = |steps: u32| {
        page.open(&format!("/#v1.seed=2.nodes=5.do=5000000-set-x-1.at={steps}-0000000000000000"));
    };
    for (from, to) in [(1, 12), (1, 30), (1, 45), (150, 28), (150, 70)] {
        open(from);
        let (act, times) = if from < to { ("step", to - from) } else { ("back", from - to) };
        (0..times).for_each(|_| page.activate(&format!("[data-action={act}]")));
        let patched = stage();
        open(to);
        let fresh = stage();
        assert_eq!(patched.len(), fresh.len(), "from {from} to {to}");
        for (a, b) in patched.iter().zip(&fresh) {
            assert!(a.0 == b.0 && (a.1 - b.1).hypot(a.2 - b.2) < 0.1, "{a:?} is not {b:?}");
        }
    }
}

fn back_button_restores_the_previous_position(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    browser.click("[data-action=play]");
    let fingerprint = page.fingerprint();
    browser.keys("n");
    assert_ne!(page.fingerprint(), fingerprint);
    browser.script("history.back(); return ''");
    browser.wait_for(&format!("[data-trace-hash='{fingerprint}']"), TIMEOUT);
}

fn phone_opens_the_panel_that_a_link_names(page: &Page) {
    page.browser.set_viewport((390, 844));
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000.panel=timeline");
    assert_eq!(page.browser.attribute("main", "data-panel"), "timeline");
}

fn phone_shows_the_menu_of_a_tapped_node(page: &Page) {
    let browser = &page.browser;
    browser.set_viewport((360, 740));
    for link in ["/#v1.seed=2.nodes=5.at=30-0000000000000000", "/#v1.lesson=joint.step=2"] {
        page.open(link);
        browser.press_at(browser.point_of(".node[data-node='2'] .body", 0.5), "touch");
        browser.wait_for(".node.selected", TIMEOUT);
        browser.press_at(browser.point_of("#dock [data-action='do:crash-2']", 0.5), "touch");
        browser.wait_for(".node.down", TIMEOUT);
    }
}

fn phone_shows_the_beginning_of_the_next_step(page: &Page) {
    page.browser.set_viewport((360, 740));
    page.open("/#v1.lesson=quorums");
    page.browser.script("document.querySelector('.lesson-feet').scrollIntoView(); return ''");
    page.activate("[data-action='lesson-next']");
    let (stage, heading) = (page.bottom("#frame"), page.bottom("#lesson h3"));
    assert!(stage < heading && heading < 600.0, "stage to {stage}, heading to {heading}");
}

fn nine_logs_scroll_inside_their_card_in_a_short_window(page: &Page) {
    page.browser.set_viewport((1280, 660));
    page.open("/#v1.seed=2.nodes=9");
    let is_inside = page.browser.script(
        "const [card, logs] = ['.logs', '.logs .scroll'].map((part) => \
            document.querySelector(part)); \
         const inside = logs.getBoundingClientRect().bottom <= \
             card.getBoundingClientRect().bottom; \
         return `${inside} ${logs.scrollHeight > logs.clientHeight}`",
    );
    assert_eq!(is_inside, "true true");
}

fn layout_fits_a_small_laptop(page: &Page) {
    let bottom = |part: &str| page.bottom(part);
    page.browser.set_viewport((1366, 660));
    page.open("/#v1.lesson=start");
    for part in [".timeline", ".lesson"] {
        assert!(bottom(part) <= 660.0, "{part} ends at {}", bottom(part));
    }
    // The tallest layout: a notice above the stage, and a node's full menu below it.
    for viewport in [(1080, 600), (1366, 660), (1280, 740)] {
        page.browser.set_viewport(viewport);
        page.open_with_leader("/#v1.seed=2.nodes=5.mistake=reads-locally");
        page.browser.keys("1");
        assert!(bottom("#dock") < bottom(".scene"), "{viewport:?}");
    }
    for viewport in [(1100, 700), (1080, 900)] {
        page.browser.set_viewport(viewport);
        page.open("/#v1.lesson=add-server.step=4");
        page.browser.keys("1");
        assert!(bottom("#dock") < bottom(".scene"), "beside a lesson, {viewport:?}");
    }
}

fn offscreen_table_is_updated_while_paused(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    page.activate("#play");
    browser.wait_for("#table .badge.leader", TIMEOUT);
    let is_below = "return String(document.querySelector('.cluster').offsetTop >= innerHeight)";
    assert_eq!(browser.script(is_below), "true");
    browser.keys(&key::HOME.to_string());
    assert_eq!(page.count(".node.leader"), 0);
    browser.wait_for("#table:not(:has(.badge.leader))", TIMEOUT);
}

fn no_frames_are_requested_while_paused_or_hidden(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    // Count the page's animation frame requests from here on.
    browser.script(
        "const ask = window.requestAnimationFrame; window.frames_asked = 0; \
         window.ask_quietly = (done) => ask.call(window, done); \
         window.requestAnimationFrame = (done) => \
             { frames_asked++; return ask.call(window, done) }; \
         return ''",
    );
    let frames_in_half_a_second = || -> u32 {
        let count = "const done = arguments[0], before = frames_asked; \
                     setTimeout(() => done(String(frames_asked - before)), 500)";
        browser.script_async(count).parse().expect("a number")
    };
    assert!(frames_in_half_a_second() > 2, "running");
    // Imitate the browser hiding the tab.
    let hide = |hidden: bool| {
        browser.script(&format!(
            "Object.defineProperty(document, 'hidden', {{ configurable: true, get: () => \
                {hidden} }}); \
             document.dispatchEvent(new Event('visibilitychange')); return ''"
        ));
    };
    hide(true);
    // A frame that was already requested may still run, but it must not request another.
    frames_in_half_a_second();
    assert_eq!(frames_in_half_a_second(), 0, "hidden");
    hide(false);
    assert!(frames_in_half_a_second() > 2, "visible again");
    browser.click("[data-action=play]");
    frames_in_half_a_second();
    assert_eq!(frames_in_half_a_second(), 0, "paused");
}
