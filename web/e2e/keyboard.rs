//! Keyboard-only use: every action works without a pointer, and the focus is always visible.

use crate::browser::key::{END, ENTER, ESCAPE, HOME, LEFT, PAGE_DOWN, PAGE_UP, RIGHT, TAB};
use crate::page::{Page, TIMEOUT};
use crate::states::{BUSY, NARROW, WIDE};
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] = scenarios![
    tab_reaches_every_control_with_visible_focus,
    keyboard_runs_pauses_steps_and_scrubs,
    keyboard_selects_and_acts_on_nodes_links_messages_and_entries,
    keyboard_submits_a_write,
    keyboard_searches_for_a_seed,
    shortcuts_work_with_other_keyboard_layouts,
];

/// An upper bound on the page's number of tab stops.
const TAB_STOPS_MAX: usize = 250;

/// A script that checks that an element has the focus, shows a focus indicator, and is at least
/// partly visible (WCAG 2.4.7, 2.4.11). Returns the problem, or an empty string.
const CHECK_FOCUS: &str = "\
    const it = document.activeElement; \
    if (!it || it === document.body) return 'no element has the focus'; \
    const shown = it.closest('label.button') ?? it, name = (it.id && '#' + it.id) || \
        it.dataset.action || it.outerHTML.slice(0, 90); \
    const halo = it.matches('.node') && getComputedStyle(it.querySelector('.hit-area')); \
    const rim = halo ? halo.stroke : getComputedStyle(shown).outlineStyle; \
    if (rim === 'none' || halo.display === 'none') return `${name}: no focus indicator`; \
    const { left, right, top, bottom } = shown.getBoundingClientRect(); \
    const points = [[.5, .5], [.1, .1], [.9, .1], [.1, .9], [.9, .9]] \
      .map(([x, y]) => document.elementFromPoint(left + (right - left) * x, \
          top + (bottom - top) * y)); \
    return points.some((hit) => shown.contains(hit)) ? '' : `${name}: hidden behind \
        ${points[0]?.outerHTML.slice(0, 90)}`";

fn tab_reaches_every_control_with_visible_focus(page: &Page) {
    let browser = &page.browser;
    for viewport in [WIDE, NARROW] {
        browser.set_viewport(viewport);
        page.open_at_step(BUSY, 159);
        // All focusable elements, in document order.
        browser.script(
            "const all = 'a[href], button, input, select, summary, [tabindex=\"0\"]'; \
             window.stops = [...document.querySelectorAll(all)].filter((stop) => \
                 stop.checkVisibility({ visibilityProperty: true }) && stop.tabIndex >= 0); \
             return ''",
        );
        let mut last = -1;
        for _ in 0..TAB_STOPS_MAX {
            browser.keys(&TAB.to_string());
            let stop: i32 = browser
                .script("return String(stops.indexOf(document.activeElement))")
                .parse()
                .unwrap();
            if stop <= last {
                break;
            }
            assert_eq!(stop, last + 1, "{viewport:?}: Tab skips the stop after {last}");
            assert_eq!(focus_problem(page), "", "{viewport:?}");
            last = stop;
        }
        assert_eq!(
            browser.script("return String(stops.length - 1)"),
            last.to_string(),
            "{viewport:?}"
        );
    }
}

fn keyboard_runs_pauses_steps_and_scrubs(page: &Page) {
    let browser = &page.browser;
    page.open("/#sandbox/v1.seed=2.nodes=5");
    browser.wait_for("#play[data-playing=true]", TIMEOUT);
    tab_to(page, "#play");
    browser.keys(" ");
    browser.wait_for("#play[data-playing=false]", TIMEOUT);
    let events =
        || -> u64 { browser.attribute("#clock", "data-events").parse().expect("a number") };
    let played = events();
    browser.keys(&HOME.to_string());
    browser.shift(RIGHT);
    let (notable, fingerprint) = (events(), page.fingerprint());
    assert!(notable > 0);
    browser.keys(&format!("{RIGHT}{RIGHT}{LEFT}"));
    assert_eq!(events(), notable + 1);
    browser.shift(LEFT);
    assert_eq!((events(), page.fingerprint()), (notable, fingerprint));
    browser.shift(RIGHT);
    assert!(events() > notable);
    let played = played.max(events());

    tab_to(page, ".timeline-slider");
    let position = || -> u64 {
        browser.attribute(".timeline-slider", "aria-valuenow").parse().expect("a number")
    };
    browser.keys(&HOME.to_string());
    assert_eq!((events(), position()), (0, 0));
    browser.keys(&format!("{PAGE_UP}{PAGE_UP}"));
    let two_pages = position();
    browser.keys(&PAGE_DOWN.to_string());
    assert!(0 < position() && position() < two_pages);
    browser.keys(&END.to_string());
    assert_eq!(events(), played);
    assert_eq!(focus_problem(page), "");
}

fn keyboard_selects_and_acts_on_nodes_links_messages_and_entries(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(BUSY, 159);
    let press = |selector: &str| {
        press(page, selector);
        assert_eq!(focus_problem(page), "", "after {selector}");
    };
    press(".node[data-node='3']");
    browser.wait_for(".node.selected[data-node='3']", TIMEOUT);
    press("#menu [data-action='do:crash-3']");
    browser.wait_for(".node.down[data-node='3']", TIMEOUT);
    press(".node[data-node='5']");

    // Links are not tab stops on the stage. The inspector has buttons for a node's links instead.
    press("#details [data-action='link:1-5']");
    press("#menu [data-action='do:cut-1-5~cut-5-1']");
    browser.wait_for(".link.cut[data-action='link:1-5']", TIMEOUT);
    press("button[data-action='entry:2']");
    assert!(browser.text("#details h3").starts_with("Entry 2"));
    browser.keys("m");
    browser.wait_for(".message.selected", TIMEOUT);
    press("#menu [data-action^='do:drop-']");
    browser.wait_for(".message.lost", TIMEOUT);
    browser.keys(&ESCAPE.to_string());
    assert_eq!(page.count(".selected"), 0, "Escape clears the selection");
    assert_eq!(focus_problem(page), "");
    // A button keeps the focus when it becomes disabled.
    press("[data-action=heal]");
    assert_eq!(
        (page.count(".node.down"), page.count("[data-action=heal][aria-disabled=true]:focus")),
        (0, 1)
    );
}

fn keyboard_submits_a_write(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#sandbox/v1.seed=2.nodes=3");
    press(page, "#show-client");
    tab_to(page, "#value");
    browser.keys(&format!("blue{ENTER}"));
    browser.wait_for(".request-list .succeeded", TIMEOUT);
    assert!(browser.text(".request-list").contains("blue"));
    assert_eq!(page.count("#value:focus"), 1);
}

fn keyboard_searches_for_a_seed(page: &Page) {
    let browser = &page.browser;
    page.open_at_step(BUSY, 0);
    press(page, "#open-lab");
    press(page, "#lab-search summary");
    tab_to(page, "#search-target");
    browser.keys("two ");
    press(page, "#search");
    browser.wait_for("#open-lab:focus", TIMEOUT);
    assert_eq!(page.count(".node.leader"), 2);
}

/// Presses Tab, wrapping around if necessary, until the element has the focus. Asserts that the
/// focus is visible there.
fn tab_to(page: &Page, selector: &str) {
    let has_focus = format!("return String(document.activeElement.matches({selector:?}))");
    for _ in 0..TAB_STOPS_MAX {
        page.browser.keys(&TAB.to_string());
        if page.browser.script(&has_focus) == "true" {
            assert_eq!(focus_problem(page), "");
            return;
        }
    }
    panic!("Tab never reaches {selector}");
}

/// Tabs to the element and presses Enter.
fn press(page: &Page, selector: &str) {
    tab_to(page, selector);
    page.browser.keys(&ENTER.to_string());
}

fn focus_problem(page: &Page) -> String {
    page.browser.script(CHECK_FOCUS)
}

fn shortcuts_work_with_other_keyboard_layouts(page: &Page) {
    page.open_with_leader("/#sandbox/v1.seed=2.nodes=3");
    let is_handled = |key: &str| {
        let event =
            format!("new KeyboardEvent('keydown', {{ bubbles: true, cancelable: true, {key} }})");
        page.browser.script(&format!("return String(!document.body.dispatchEvent({event}))"))
            == "true"
    };
    assert!(is_handled("key: '[', ctrlKey: true, altKey: true"), "AltGr");
    assert!(!is_handled("key: '[', metaKey: true"), "the browser's Back shortcut");
    assert!(!is_handled("key: 'Escape', isComposing: true"), "Escape ends an IME composition");
    assert!(is_handled("key: 'х', code: 'BracketLeft'"));
    assert!(!is_handled("key: 'ń', code: 'KeyN'"), "AltGr, which some systems do not report");
    assert!(is_handled("key: 'д', code: 'KeyL'"));
    page.browser.wait_for(".node.down", TIMEOUT);
}
