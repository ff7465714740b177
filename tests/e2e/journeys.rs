//! What visitors do on the page, from opening it to sharing what they saw.

use crate::browser::key;
use crate::page::{ELECTION_MAX, Page};
use crate::{Scene, scenes};
use serde_json::json;

pub(crate) const SCENES: &[Scene] = scenes![
    leader_is_elected_crashed_by_a_click_and_replaced,
    write_is_seen_to_commit_and_is_read_again,
    going_back_and_acting_begins_a_branch_and_both_are_there,
    message_is_dropped_by_a_click,
    link_is_cut_by_pointer_by_tap_by_keys_and_from_the_menu,
    links_show_to_a_pointer_and_a_finger_and_when_one_is_cut,
    bar_of_each_log_stands_after_what_its_node_knows_to_be_committed,
    numbers_of_the_sentence_follow_the_stage_while_time_runs,
    focus_on_the_stage_goes_to_the_node_that_a_key_picks,
    shared_link_is_the_same_run_at_the_same_moment,
    run_that_no_link_can_hold_is_not_offered_as_one,
    page_goes_on_while_the_browser_takes_no_address,
    stage_that_was_patched_is_as_one_drawn_anew,
    way_back_leads_to_the_moment_that_was_left,
    phone_opens_the_panel_that_a_link_names,
    phone_shows_what_can_be_done_with_a_node_that_is_tapped,
    phone_shows_the_beginning_of_the_next_step,
    nine_logs_scroll_inside_their_card_in_a_low_window,
    small_laptop_shows_all_at_once_and_keeps_the_buttons_in_their_card,
    table_below_the_window_catches_up_while_time_stands_still,
    no_frames_come_while_the_page_is_paused_or_hidden,
];

fn leader_is_elected_crashed_by_a_click_and_replaced(page: &Page) {
    let browser = &page.browser;
    let first = page.open_led("/#v1.seed=2.nodes=5");

    // By the same clicks as anyone's: pick the node on the stage, then press its button.
    browser.press_at(browser.point_of(&format!(".node[data-node='{first}'] .body"), 0.5), "mouse");
    browser.click("#dock button[data-act^='do:crash-']");
    browser.wait_for(&format!(".node.down[data-node='{first}']"), ELECTION_MAX);
    let second = page.leader();
    assert_ne!(first, second);
    assert_ne!(browser.attribute(".node.leader", "data-term"), "1");
    assert_eq!(browser.text("#checks-word"), "All checks hold");
    let address = page.address();
    assert!(address.contains(&format!("-crash-{first}")), "what was done is in it: {address}");
}

fn write_is_seen_to_commit_and_is_read_again(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=2.nodes=3");
    browser.click(".panels [data-act='panel:client']");
    browser.type_into("#value", "blue");
    browser.click("#write button[type=submit]");
    browser.wait_for("#requests li:first-child.done", ELECTION_MAX);
    browser.wait_for("#logs tr:first-child .entry.committed ~ .entry.committed", ELECTION_MAX);
    assert!(browser.text("#logs").contains("x=blue"));
    browser.click("#write [data-act=read]");
    browser.wait_for("#requests li:nth-child(2)", ELECTION_MAX);
    browser.wait_for("#requests li:first-child.done", ELECTION_MAX);
    assert!(browser.text("#requests li:first-child").contains("blue"));
}

fn going_back_and_acting_begins_a_branch_and_both_are_there(page: &Page) {
    let browser = &page.browser;
    let first = page.open_led("/#v1.seed=2.nodes=5");
    browser.click("[data-act=crash-leader]");
    browser.wait_for(".node.down", ELECTION_MAX);
    page.leader();
    browser.click("[data-act=play]");
    let hash = page.hash();

    (0..4).for_each(|_| browser.click("[data-act=last-turn]"));
    browser.click("[data-act=split]");
    browser.wait_for("#branches [data-act='branch:1'][aria-pressed=true]", ELECTION_MAX);
    assert!(page.address().contains("-split-"));

    // They are in a link, and so behind the browser's way back.
    browser.keys("s");
    browser.wait_for_text("#sentence", "with all branches", ELECTION_MAX);
    let compared = browser.text("#branches");
    page.open(&format!("/{}", page.address()));
    assert_eq!(browser.text("#branches"), compared);
    browser.keys("n");
    assert_eq!(page.count("#branches .tab"), 0);
    browser.wait_for_text("#sentence", "leads to your branches", ELECTION_MAX);
    browser.script("history.back(); return ''");
    browser.wait_for("#branches [data-act='branch:1'][aria-pressed=true]", ELECTION_MAX);

    browser.click("#branches [data-act='branch:0']");
    browser.click("[data-act=end]");
    assert_eq!(page.hash(), hash, "the branch that was is as it was");
    let address = page.address();
    let (own, _) = address.split_once(".branches=").expect("both are in it");
    assert!(own.contains(&format!("-crash-{first}")));

    // The address has them without being asked. One that is cut short has its own branch, and says so.
    page.open(&format!("/{address}"));
    assert_eq!(page.count("#branches .tab"), 2);
    let cut_short = &address[..address.len() - 1];
    page.open(&format!("/{cut_short}"));
    browser.wait_for_text("#sentence", "other branches are left out", ELECTION_MAX);
    assert_eq!((page.count("#branches .tab"), &*page.address()), (0, cut_short));
}

fn message_is_dropped_by_a_click(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    browser.wait_for(".message", ELECTION_MAX);
    browser.press_at(browser.point_of(".message:last-child .reach", 0.5), "mouse");
    browser.wait_for(".message.selected", ELECTION_MAX);
    let tooltip = browser.attribute("#frame", "title");
    let (_, says) = tooltip.split_once(": ").expect("the message under the pointer has a tooltip");
    assert!(browser.text("#inspector").contains(says), "{tooltip}");
    browser.press_at(browser.point_of("#dock [data-act^='do:drop-']", 0.5), "mouse");
    assert_eq!(browser.attribute("#frame", "title"), "");
    browser.wait_for(".message.lost", ELECTION_MAX);
    assert!(page.address().contains("-drop-"));
}

fn link_is_cut_by_pointer_by_tap_by_keys_and_from_the_menu(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    // A link's line runs along the diagonal of its box; where it is pressed no node is in the way.
    for (pair, share, pointer) in [("3-5", 0.3, "mouse"), ("1-2", 0.5, "touch")] {
        let (a, b) = pair.split_once('-').expect("two nodes");
        let link = format!(".link[data-act='link:{pair}']");
        browser.press_at(browser.point_of(&format!("{link} .reach"), share), pointer);
        browser.wait_for(&format!("{link}.selected"), ELECTION_MAX);
        let cut = format!("#dock [data-act='do:cut-{a}-{b}~cut-{b}-{a}']");
        browser.press_at(browser.point_of(&cut, 0.5), pointer);
        browser.wait_for(&format!("{link}.cut"), ELECTION_MAX);
    }
    // By keys alone: the connection after that, and cut it.
    browser.keys("cx");
    browser.wait_for(".link.cut[data-act='link:1-3']", ELECTION_MAX);
    // From the menu of a node, one of its connections.
    browser.press_at(browser.point_of(".node[data-node='4'] .body", 0.5), "mouse");
    browser.click("#inspector [data-act='link:4-5']");
    browser.click("#dock [data-act='do:cut-4-5~cut-5-4']");
    browser.wait_for(".link.cut[data-act='link:4-5']", ELECTION_MAX);
    assert_eq!(page.count(".link.cut"), 4);
    browser.keys(&format!("{}h", key::ESCAPE));
    assert_eq!(page.count(".link.cut"), 0);
}

fn links_show_to_a_pointer_and_a_finger_and_when_one_is_cut(page: &Page) {
    let browser = &page.browser;
    let shown = || {
        browser.script(
            "return String([...document.querySelectorAll('.link')] \
             .filter((link) => getComputedStyle(link.querySelector('.wire')).stroke !== 'none').length)",
        )
    };
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000");
    browser.point_at(browser.point_of(".client rect", 0.5));
    assert_eq!(shown(), "10");
    browser.point_at((0.0, 0.0));
    assert_eq!(shown(), "0");
    let touch = |is_on| json!({ "enabled": is_on });
    browser.protocol("Emulation.setTouchEmulationEnabled", touch(true));
    let to_a_finger = shown();
    browser.protocol("Emulation.setTouchEmulationEnabled", touch(false));
    assert_eq!((&*to_a_finger, &*shown()), ("10", "0"));
    browser.keys(&format!("cx{}", key::ESCAPE));
    assert_eq!((page.count(".link.cut"), page.count(".link.selected")), (1, 0));
    assert_eq!(shown(), "10", "what is left of the network is seen, too");
}

fn bar_of_each_log_stands_after_what_its_node_knows_to_be_committed(page: &Page) {
    // Node 4 has committed entry 3, which the others do not know yet.
    page.open("/#v1.seed=42.nodes=5.do=6000000-set-x-1~7500000-set-x-2.at=170-0000000000000000");
    let before_bars = page.browser.script(
        "return [...document.querySelectorAll('#logs .cell b')] \
         .filter((words) => getComputedStyle(words, '::before').content !== 'none') \
         .map((words) => words.parentNode.cellIndex).join(' ')",
    );
    assert_eq!(before_bars, "2 2 2 3 2");
}

fn numbers_of_the_sentence_follow_the_stage_while_time_runs(page: &Page) {
    page.open("/#v1.seed=42.nodes=5.do=6000000-set-x-1.at=80-0000000000000000");
    // The page's clock alone says how long a sentence stays: here each frame takes 16 ms of it.
    let said = page.browser.script_later(
        "const done = arguments[0], said = new Set(), ask = requestAnimationFrame.bind(window); \
         let now = performance.now(); \
         window.requestAnimationFrame = (draw) => ask(() => { \
             draw(now += 16); \
             const disks = document.querySelector('#sentence').textContent.match(/on.(\\d) of/); \
             if (disks) said.add(disks[1]); \
             if (document.querySelector('.client .asks')?.textContent.includes('✓')) done([...said].join(' ')); \
         }); \
         document.querySelector('#play').click()",
    );
    assert!(said.split(' ').count() > 2, "of the disks that held the entry it said only: {said}");
}

fn focus_on_the_stage_goes_to_the_node_that_a_key_picks(page: &Page) {
    page.open_led("/#v1.seed=5.nodes=5");
    page.browser.script("document.querySelector('.node[data-node=\"2\"]').focus(); return ''");
    page.browser.keys("3");
    assert_eq!(page.browser.attribute(".node.selected:focus", "data-node"), "3");
}

fn shared_link_is_the_same_run_at_the_same_moment(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=5.nodes=5");
    browser.keys("l");
    browser.wait_for(".node.down", ELECTION_MAX);
    browser.keys("ws");
    let (address, hash, events) = (page.address(), page.hash(), browser.text("#events"));
    assert!(address.contains(&hash), "the fingerprint is in it: {address}");
    browser.wait_for_text("#sentence", "It is copied.", ELECTION_MAX);
    browser.protocol(
        "Browser.setPermission",
        serde_json::json!({ "permission": { "name": "clipboard-read" }, "setting": "granted" }),
    );
    let copied = browser.script_later(
        "navigator.clipboard.readText().then(arguments[0], e => arguments[0](`${e}`))",
    );
    assert_eq!(copied, browser.script("return location.href"));
    let clock = browser.text("#clock");
    page.open(&format!("/{address}"));
    assert_eq!((page.hash(), browser.text("#events")), (hash, events));
    assert_eq!(browser.text("#clock"), clock);
    assert!(!browser.text("#sentence").contains("another version"));
}

fn run_that_no_link_can_hold_is_not_offered_as_one(page: &Page) {
    let browser = &page.browser;
    let commands = vec!["1-healall"; 20_000].join("~");
    page.open(&format!("/#v1.seed=2.nodes=3.do={commands}.at=20030-0000000000000000"));
    browser.keys("s");
    browser.wait_for_text("#sentence", "a link to this moment now", ELECTION_MAX);
    browser.click("[data-act=split]");
    browser.keys("s");
    browser.wait_for_text("#sentence", "than a link can hold", ELECTION_MAX);
}

/// As WebKit does after a hundred in ten seconds.
fn page_goes_on_while_the_browser_takes_no_address(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=5.nodes=5");
    browser.script(
        "history.replaceState = history.pushState = () => { throw new DOMException('', 'SecurityError') }; return ''",
    );
    browser.keys("ls");
    browser.wait_for(".node.down", ELECTION_MAX);
    browser.wait_for_text("#sentence", "takes no new address", ELECTION_MAX);
    browser.keys("n");
    assert_eq!(page.count(".node.down"), 0);
}

fn stage_that_was_patched_is_as_one_drawn_anew(page: &Page) {
    let browser = &page.browser;
    // Places are written as text or as numbers, which differ in their last digits.
    let stage = || {
        let all = browser.script(
            "const all = [...document.querySelectorAll('#stage :is(.timers, .nodes, .messages) *')]; \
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
        (0..times).for_each(|_| page.press(&format!("[data-act={act}]")));
        let patched = stage();
        open(to);
        let anew = stage();
        assert_eq!(patched.len(), anew.len(), "from {from} to {to}");
        for (a, b) in patched.iter().zip(&anew) {
            assert!(a.0 == b.0 && (a.1 - b.1).hypot(a.2 - b.2) < 0.1, "{a:?} is not {b:?}");
        }
    }
}

fn way_back_leads_to_the_moment_that_was_left(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=2.nodes=5");
    browser.click("[data-act=play]");
    let hash = page.hash();
    browser.keys("n");
    assert_ne!(page.hash(), hash);
    browser.script("history.back(); return ''");
    browser.wait_for(&format!("[data-trace-hash='{hash}']"), ELECTION_MAX);
}

fn phone_opens_the_panel_that_a_link_names(page: &Page) {
    page.browser.screen((390, 844));
    page.open("/#v1.seed=2.nodes=5.at=30-0000000000000000.panel=timeline");
    assert_eq!(page.browser.attribute("main", "data-panel"), "timeline");
}

fn phone_shows_what_can_be_done_with_a_node_that_is_tapped(page: &Page) {
    let browser = &page.browser;
    browser.screen((360, 740));
    for link in ["/#v1.seed=2.nodes=5.at=30-0000000000000000", "/#v1.lesson=joint.step=2"] {
        page.open(link);
        browser.press_at(browser.point_of(".node[data-node='2'] .body", 0.5), "touch");
        browser.wait_for(".node.selected", ELECTION_MAX);
        browser.press_at(browser.point_of("#dock [data-act='do:crash-2']", 0.5), "touch");
        browser.wait_for(".node.down", ELECTION_MAX);
    }
}

fn phone_shows_the_beginning_of_the_next_step(page: &Page) {
    page.browser.screen((360, 740));
    page.open("/#v1.lesson=quorums");
    page.browser.script("document.querySelector('.lesson-feet').scrollIntoView(); return ''");
    page.press("[data-act='lesson-next']");
    let (stage, heading) = (page.bottom("#frame"), page.bottom("#lesson h3"));
    assert!(stage < heading && heading < 600.0, "stage to {stage}, heading to {heading}");
}

fn nine_logs_scroll_inside_their_card_in_a_low_window(page: &Page) {
    page.browser.screen((1280, 660));
    page.open("/#v1.seed=2.nodes=9");
    let is_inside = page.browser.script(
        "const [card, logs] = ['.logs', '.logs .scroll'].map((part) => document.querySelector(part)); \
         const inside = logs.getBoundingClientRect().bottom <= card.getBoundingClientRect().bottom; \
         return `${inside} ${logs.scrollHeight > logs.clientHeight}`",
    );
    assert_eq!(is_inside, "true true");
}

fn small_laptop_shows_all_at_once_and_keeps_the_buttons_in_their_card(page: &Page) {
    let bottom = |part: &str| page.bottom(part);
    page.browser.screen((1366, 660));
    page.open("/#v1.lesson=start");
    for part in [".timeline", ".lesson"] {
        assert!(bottom(part) <= 660.0, "{part} ends at {}", bottom(part));
    }
    // What takes most room: a notice above the stage, and below it all that can be done with a node.
    for screen in [(1080, 600), (1366, 660), (1280, 740)] {
        page.browser.screen(screen);
        page.open_led("/#v1.seed=2.nodes=5.mistake=reads-locally");
        page.browser.keys("1");
        assert!(bottom("#dock") < bottom(".scene"), "{screen:?}");
    }
    for screen in [(1100, 700), (1080, 900)] {
        page.browser.screen(screen);
        page.open("/#v1.lesson=add-server.step=4");
        page.browser.keys("1");
        assert!(bottom("#dock") < bottom(".scene"), "beside a lesson, {screen:?}");
    }
}

fn table_below_the_window_catches_up_while_time_stands_still(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=2.nodes=5");
    page.press("#play");
    browser.wait_for("#table .badge.leader", ELECTION_MAX);
    let is_below = "return String(document.querySelector('.cluster').offsetTop >= innerHeight)";
    assert_eq!(browser.script(is_below), "true");
    browser.keys(&key::HOME.to_string());
    assert_eq!(page.count(".node.leader"), 0);
    browser.wait_for("#table:not(:has(.badge.leader))", ELECTION_MAX);
}

fn no_frames_come_while_the_page_is_paused_or_hidden(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=2.nodes=5");
    // Counts what the page asks for from now on; what the test itself asks for is left out.
    browser.script(
        "const ask = window.requestAnimationFrame; window.frames_asked = 0; \
         window.ask_quietly = (done) => ask.call(window, done); \
         window.requestAnimationFrame = (done) => { frames_asked++; return ask.call(window, done) }; \
         return ''",
    );
    let frames_in_half_a_second = || -> u32 {
        let count = "const done = arguments[0], before = frames_asked; \
                     setTimeout(() => done(String(frames_asked - before)), 500)";
        browser.script_later(count).parse().expect("a number")
    };
    assert!(frames_in_half_a_second() > 2, "frames come while it runs");
    // As a browser says that nobody sees the page.
    let hide = |hidden: bool| {
        browser.script(&format!(
            "Object.defineProperty(document, 'hidden', {{ configurable: true, get: () => {hidden} }}); \
             document.dispatchEvent(new Event('visibilitychange')); return ''"
        ));
    };
    hide(true);
    // One that had been asked for may still come, and asks for no other.
    frames_in_half_a_second();
    assert_eq!(frames_in_half_a_second(), 0, "hidden");
    hide(false);
    assert!(frames_in_half_a_second() > 2, "seen again");
    browser.click("[data-act=play]");
    frames_in_half_a_second();
    assert_eq!(frames_in_half_a_second(), 0, "paused");
}
