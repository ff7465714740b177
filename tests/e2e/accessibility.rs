//! Accessibility: axe-core's WCAG checks, and the layout at many viewport sizes.

use crate::axe;
use crate::page::{self, Page, TIMEOUT};
use crate::states::{DARK, NARROW, WIDE, open_at_event, visit_every_state};
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] = scenarios![
    no_state_violates_wcag_or_scrolls_horizontally,
    controls_are_not_clipped_at_any_width,
    page_opened_as_a_file_asks_for_a_web_server,
    all_nodes_are_visible_in_a_short_window,
    landscape_phone_shows_stage_and_playback_controls,
    stage_fills_the_space_left_by_a_menu,
    long_sentence_does_not_move_the_stage,
    failed_check_does_not_shift_the_layout,
    stage_and_playback_controls_are_visible_together,
    rejected_change_is_visible_during_a_lesson_on_a_phone
];

/// A script that lists the toolbar controls that are clipped, overflow their bar or overlap.
const FIND_CRAMPED_CONTROLS: &str = "const controls = (bar) => \
    [...bar.querySelectorAll('h1, button, summary, input, select, output, .clock')] \
        .filter((one) => one.checkVisibility()).map((one) => [one, one.getBoundingClientRect()]); \
    const meet = (a, b) => Math.min(a.right - b.left, b.right - a.left, a.bottom - b.top, \
        b.bottom - a.top) > 1; \
    const cramped = (bar) => controls(bar).filter(([one, box], _, all) => \
        box.right > bar.getBoundingClientRect().right + 1 \
        || (one.matches('output, .clock') && one.scrollWidth > one.clientWidth + 1) \
        || all.some(([other, its]) => other !== one && meet(box, its))); \
    return [...document.querySelectorAll('.top, .transport')].flatMap(cramped) \
        .map(([one]) => `  ${one.id || one.dataset.action || one.className}\\n`).join('')";

/// From this viewport width on, the stage, logs and timeline are visible without scrolling.
const FULL_LAYOUT_WIDTH: u32 = 1080;

fn controls_are_not_clipped_at_any_width(page: &Page) {
    let mut problems = String::new();
    // Start paused, so that the longest speed label and a clock showing minutes stay on screen.
    page.browser.emulate_media(&[("prefers-reduced-motion", "reduce")]);
    const FAILING_RUN: &str = "/#v1.seed=42.nodes=4.mistake=half.do=6000000-split-3-4";
    for link in ["/#v1.lesson=first-election", FAILING_RUN] {
        page.open(link);
        page.set_full_speed();
        page.browser.script(
            "document.querySelector('[data-action=end]').dataset.action = 'go:3000'; return ''",
        );
        page.activate("[data-action='go:3000']");
        for width in (320..=1520).step_by(40) {
            page.browser.set_viewport((width, 800));
            let (cramped, overflow) =
                (page.browser.script(FIND_CRAMPED_CONTROLS), page.horizontal_overflow());
            if !cramped.is_empty() || overflow != "0" {
                problems +=
                    &format!("{link}, {width} px wide: overflows by {overflow} px\n{cramped}");
            }
            if width >= FULL_LAYOUT_WIDTH && page.bottom(".timeline") > 800.0 {
                problems += &format!("{link}, {width} px wide: the timeline is out of view\n");
            }
        }
    }
    assert!(problems.is_empty(), "\n{problems}");
}

fn page_opened_as_a_file_asks_for_a_web_server(page: &Page) {
    const VISIBLE_TEXT: &str =
        "document.getAnimations().forEach((wait) => wait.finish()); return document.body.innerText";
    page.browser.open(concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../web/dist/index.html"));
    assert!(page.browser.script(VISIBLE_TEXT).contains("has to come from a web server"));
    assert!(!page.browser.console().is_empty(), "the browser blocks the module script");
    page.open("/#v1.seed=2.nodes=3");
    assert!(!page.browser.script("return document.body.innerText").contains("web server"));
    assert_eq!(page.count(".loading, [inert]"), 0);
}

fn all_nodes_are_visible_in_a_short_window(page: &Page) {
    for (viewport, nodes) in [((900, 700), 5), ((1024, 640), 9), ((760, 700), 3)] {
        page.browser.set_viewport(viewport);
        page.open(&format!("/#v1.seed=42.nodes={nodes}"));
        let hidden = page.browser.script(
            "const bar = document.querySelector('.transport').getBoundingClientRect().top; \
             const nodes = [...document.querySelectorAll('.node')]; \
             return String(nodes.filter((node) => node.getBoundingClientRect().bottom > \
                 bar).length)",
        );
        assert_eq!(hidden, "0", "hidden nodes out of {nodes} in {viewport:?}");
    }
}

fn landscape_phone_shows_stage_and_playback_controls(page: &Page) {
    for link in ["/#v1.seed=42.nodes=5", "/#v1.lesson=one-way.step=2"] {
        for viewport in [(568, 320), (667, 375), (740, 360), (844, 390), (932, 430)] {
            page.browser.set_viewport(viewport);
            page.open(link);
            let fits = page.browser.script(
                "document.querySelector('#frame').scrollIntoView(); \
                 const [stage, bar, pause] = ['#stage', '.transport', '#pause'] \
                     .map((id) => document.querySelector(id).getBoundingClientRect()); \
                 return String(stage.bottom <= bar.top && bar.bottom <= innerHeight && \
                     pause.width >= 56)",
            );
            assert_eq!(
                (&*fits, &*page.browser.script(FIND_CRAMPED_CONTROLS)),
                ("true", ""),
                "{link} {viewport:?}"
            );
        }
    }
    for viewport in [(568, 320), (667, 375), (844, 340), (844, 390)] {
        page.browser.set_viewport(viewport);
        page.open("/#v1.lesson=leader-crash");
        let fits = page.browser.script(
            "const [stage, title, bar] = ['#stage', '.lesson h3', '.transport'] \
                 .map((id) => document.querySelector(id).getBoundingClientRect()); \
             return String(Math.max(stage.bottom, title.bottom) <= bar.top)",
        );
        assert_eq!(
            fits, "true",
            "a lesson opens with its heading and all nodes in view: {viewport:?}"
        );
    }
}

fn long_sentence_does_not_move_the_stage(page: &Page) {
    const EXTRA_HEIGHT: &str = "const sentence = document.querySelector('#sentence'); \
        return String(Math.round(sentence.offsetHeight - \
            parseFloat(getComputedStyle(sentence).minHeight)))";
    for (events, text) in [(0, "No leader yet"), (90, "should step down")] {
        open_at_event(page, "/#v1.seed=42.nodes=5.do=6000000-split-4-5", events);
        page.browser.wait_for_text("#sentence", text, TIMEOUT);
        for width in [320, 360, 400, 720, FULL_LAYOUT_WIDTH] {
            page.browser.set_viewport((width, 800));
            assert_eq!(page.browser.script(EXTRA_HEIGHT), "0", "{width} wide: {text}");
        }
    }
}

fn failed_check_does_not_shift_the_layout(page: &Page) {
    let header_height = |width| {
        page.browser.set_viewport((width, 800));
        (width, page.bottom(".top"))
    };
    let header_heights =
        || (320..440).step_by(10).chain([1500]).map(header_height).collect::<Vec<_>>();
    page.open("/#v1.seed=2");
    let before = header_heights();
    page.activate("[data-action='show-mistake:half']");
    page.set_full_speed();
    page.browser.wait_for(".broken #play[data-runs=false]", TIMEOUT);
    assert_eq!(header_heights(), before);
}

fn stage_and_playback_controls_are_visible_together(page: &Page) {
    page.browser.set_viewport((768, 1024));
    page.open("/#v1.seed=42.nodes=5");
    let height = page.bottom(".timeline") - page.bottom("#sentence");
    assert!(height < page.bottom(".transport") - 100.0, "{height} px do not fit on a tablet");
    for viewport in [(600, 600), (900, 600), (1200, 600)] {
        page.browser.set_viewport(viewport);
        page.open("/?embed=1&panels=logs,do,picked#v1.seed=42.nodes=5");
        assert!(page.bottom("#play") <= 600.0, "{viewport:?}");
    }
}

fn rejected_change_is_visible_during_a_lesson_on_a_phone(page: &Page) {
    page.browser.set_viewport(NARROW);
    page.open("/#v1.lesson=joint.step=2");
    page.activate("[data-action=add-node]");
    for _ in 0..200 {
        if page.count(".refused") > 0 {
            break;
        }
        page.activate("[data-action=step]");
    }
    page.browser.script("document.querySelector('#dock').scrollIntoView(); return ''");
    assert!(page.browser.text("#sentence").starts_with("The leader has refused"));
    assert!((page.bottom("#frame")..500.0).contains(&page.bottom("#sentence")));
}

fn stage_fills_the_space_left_by_a_menu(page: &Page) {
    page.browser.set_viewport((1080, 900));
    page.open("/#v1.lesson=chaos.step=3");
    page.browser.press_at(page.browser.point_of(".node[data-node='1'] .body", 0.5), "mouse");
    let unused = page.browser.script(
        "const frame = document.querySelector('#frame'), stage = frame.firstElementChild; \
         return String(Math.round(frame.clientWidth - stage.viewBox.baseVal.width * \
             stage.getCTM().a))",
    );
    assert!(unused.parse::<i32>().is_ok_and(|unused| unused < 10), "{unused} px are not used");
}

fn no_state_violates_wcag_or_scrolls_horizontally(page: &Page) {
    let browser = &page.browser;
    let mut problems = String::new();
    visit_every_state(page, &mut |name| {
        // Two of the four combinations cover both themes and both layouts.
        for (theme, features, viewport) in [("light", &[] as &[_], WIDE), ("dark", DARK, NARROW)] {
            browser.emulate_media(features);
            browser.set_viewport(viewport);
            let (report, overflow) =
                (axe::violations(browser, &page::target_dir()), page.horizontal_overflow());
            if !report.is_empty() || overflow != "0" {
                problems +=
                    &format!("{name}, {theme}, {viewport:?}: overflows by {overflow} px\n{report}");
            }
        }
        browser.emulate_media(&[]);
        browser.set_viewport(WIDE);
    });
    assert!(problems.is_empty(), "\n{problems}");
}
