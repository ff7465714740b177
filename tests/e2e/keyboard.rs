//! Keyboard-only use: every action works without a pointer, and the focus is always visible.

use crate::browser::key::{END, ENTER, ESCAPE, HOME, LEFT, PAGE_DOWN, PAGE_UP, RIGHT, TAB};
use crate::page::{Page, TIMEOUT};
use crate::states::{BUSY, NARROW, WIDE, open_at_event};
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] = scenarios![
    tab_reaches_every_control_with_visible_focus,
    dom_order_follows_the_layout_and_keeps_the_focus,
    keyboard_runs_pauses_steps_and_scrubs,
    keyboard_selects_and_acts_on_nodes_links_messages_and_entries,
    keyboard_submits_a_write,
    keyboard_completes_a_lesson_step,
    keyboard_shares_a_run_and_searches_for_a_seed,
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
    const corners = it.matches('.node') && getComputedStyle(it.querySelector('.corners')); \
    const rim = corners ? corners.stroke : getComputedStyle(shown).outlineStyle; \
    if (rim === 'none' || corners.display === 'none') return `${name}: no focus indicator`; \
    const { left, right, top, bottom } = shown.getBoundingClientRect(); \
    const points = [[.5, .5], [.1, .1], [.9, .1], [.1, .9], [.9, .9]] \
      .map(([x, y]) => document.elementFromPoint(left + (right - left) * x, \
          top + (bottom - top) * y)); \
    return points.some((hit) => shown.contains(hit)) ? '' : `${name}: hidden behind \
        ${points[0]?.outerHTML.slice(0, 90)}`";

fn tab_reaches_every_control_with_visible_focus(page: &Page) {
    let browser = &page.browser;
    for (path, viewport, panel) in [
        (BUSY, WIDE, "picked"),
        (BUSY, NARROW, "picked"),
        ("/#v1.lesson=figure-8.step=2", WIDE, "client"),
        ("/#v1.lesson=figure-8.step=2", NARROW, "logs"),
    ] {
        browser.set_viewport(viewport);
        open_at_event(page, path, 159);
        browser.keys("4");
        page.activate(&format!(".panels [data-action='panel:{panel}']"));
        // All focusable elements, in document order.
        browser.script(
            "const all = 'a[href], button, input, select, summary, [tabindex=\"0\"]'; \
             window.stops = [...document.querySelectorAll(all)].filter((stop) => \
                 stop.checkVisibility()); \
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
            assert_eq!(stop, last + 1, "{path} {viewport:?}: Tab skips the stop after {last}");
            assert_eq!(focus_problem(page), "", "{path} {viewport:?}");
            last = stop;
        }
        assert_eq!(
            browser.script("return String(stops.length - 1)"),
            last.to_string(),
            "{path} {viewport:?}"
        );
    }
}

fn dom_order_follows_the_layout_and_keeps_the_focus(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=3");
    browser.script("document.querySelector('.panels [data-action$=logs]').click(); return ''");
    for (viewport, focus, order) in [
        ((800, 1000), "#scrub", ".scene + .timeline + .logs + .panels ~ .transport:last-child"),
        (NARROW, "#checks summary", ".top:has(#checks + .setup) + main .panels + .logs"),
        (WIDE, "#seed", ".top:has(.setup ~ #checks) + main .scene + .logs + .panels ~ .timeline"),
    ] {
        browser.script(&format!("document.querySelector('{focus}').focus(); return ''"));
        browser.set_viewport(viewport);
        browser.wait_for(order, TIMEOUT);
        assert_eq!(page.count(&format!("{focus}:focus")), 1, "{viewport:?}");
    }
}

fn keyboard_runs_pauses_steps_and_scrubs(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5");
    browser.wait_for("#play[data-runs=true]", TIMEOUT);
    tab_to(page, "#play");
    browser.keys(" ");
    browser.wait_for("#play[data-runs=false]", TIMEOUT);
    let events = || -> u64 { browser.attribute("body", "data-events").parse().expect("a number") };
    let played = events();
    browser.keys(&HOME.to_string());
    press(page, "[data-action=next-turn]");
    let (notable, fingerprint) = (events(), page.fingerprint());
    assert!(notable > 0);
    browser.keys(&format!("{RIGHT}{RIGHT}{LEFT}"));
    assert_eq!(events(), notable + 1);
    browser.shift(LEFT);
    assert_eq!((events(), page.fingerprint()), (notable, fingerprint));
    browser.shift(RIGHT);
    assert!(events() > notable);
    let played = played.max(events());

    tab_to(page, "#scrub");
    let position =
        || -> u64 { browser.attribute("#scrub", "aria-valuenow").parse().expect("a number") };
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
    open_at_event(page, BUSY, 159);
    let press = |selector: &str| {
        press(page, selector);
        assert_eq!(focus_problem(page), "", "after {selector}");
    };
    press(".node[data-node='3']");
    browser.wait_for(".node.selected[data-node='3']", TIMEOUT);
    press("#dock [data-action='do:crash-3']");
    browser.wait_for(".node.down[data-node='3']", TIMEOUT);
    press("#table [data-action='open:5']");
    browser.wait_for("#dock [data-action='do:crash-5']:focus", TIMEOUT);

    // Links are not tab stops on the stage. The inspector has buttons for a node's links instead.
    press("#inspector [data-action='link:1-5']");
    press("#dock [data-action='do:cut-1-5~cut-5-1']");
    browser.wait_for(".link.cut[data-action='link:1-5']", TIMEOUT);
    press(".index[data-action='entry:2']");
    assert!(browser.text("#inspector h3").starts_with("Entry 2"));
    browser.keys("m");
    browser.wait_for(".message.selected", TIMEOUT);
    press("#dock [data-action^='do:drop-']");
    browser.wait_for(".message.lost", TIMEOUT);
    browser.keys(&ESCAPE.to_string());
    assert_eq!(page.count(".selected"), 0, "Escape clears the selection");
    assert_eq!(focus_problem(page), "");
    // A button keeps the focus when it becomes disabled.
    press("#dock [data-action=repair]");
    assert_eq!(
        (page.count(".node.down"), page.count("[data-action=repair][aria-disabled]:focus")),
        (0, 1)
    );
    // When the menu changes, the focus must not stay on a button that now has another command.
    browser.keys("2");
    browser.wait_for("#dock .row-name:focus", TIMEOUT);
}

fn keyboard_submits_a_write(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=3");
    press(page, ".panels [data-action='panel:client']");
    tab_to(page, "#value");
    browser.keys(&format!("blue{ENTER}"));
    browser.wait_for("#requests li:first-child.done", TIMEOUT);
    assert!(browser.text("#requests").contains("blue"));
    browser.wait_for("#logs tr:first-child .entry.committed ~ .entry.committed", TIMEOUT);
    assert_eq!(page.count("#value:focus"), 1);
}

fn keyboard_completes_a_lesson_step(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=3");
    let press = |selector: &str| press(page, selector);
    press(".top [data-action=lessons]");
    press("[data-action='lesson:minority-leader']");
    page.set_full_speed();
    press("#lesson [data-action=lesson-help]");
    browser.wait_for("#lesson .task.done", TIMEOUT);
    assert_eq!(focus_problem(page), "", "after the focused button was removed");
    press("#lesson [data-action=lesson-next]");
    browser.wait_for("#lesson [data-action='answer:1']", TIMEOUT);
    assert_eq!(focus_problem(page), "");
    press("#lesson [data-action='answer:1']");
    browser.wait_for("#lesson .answer.right:focus", TIMEOUT);
    press("#lesson [data-action=lesson-leave]");
    browser.wait_for("[data-action=lessons]:focus", TIMEOUT);
    assert_eq!(page.count("#lesson *"), 0);
}

fn keyboard_shares_a_run_and_searches_for_a_seed(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2.nodes=5");
    press(page, "#share > summary");
    press(page, "#share [data-action=share]");
    browser.wait_for_text("#sentence", "The address is a link", TIMEOUT);
    assert!(page.fragment().contains(&page.fingerprint()));
    browser.keys(&ESCAPE.to_string());
    browser.wait_for("#share:not([open]) > summary:focus", TIMEOUT);
    // A sheet also closes when the focus leaves it.
    browser.keys(&ENTER.to_string());
    browser.wait_for("#share[open]", TIMEOUT);
    tab_to(page, "#hunt > summary");
    assert_eq!(page.count("#share[open]"), 0);

    browser.keys(&ENTER.to_string());
    tab_to(page, "#wanted");
    browser.keys("two n");
    assert_eq!(browser.script("return document.querySelector('#wanted').value"), "two-leaders");
    press(page, "#search");
    browser.wait_for("#hunt:not([open]) > summary:focus", TIMEOUT);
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
    page.open_with_leader("/#v1.seed=2.nodes=3");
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
