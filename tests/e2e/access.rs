//! Whether everybody can use the page: what axe-core finds, and screens of every width.

use crate::page::{self, ELECTION_MAX, Page};
use crate::states::{DARK, NARROW, WIDE, after, every_state};
use crate::{Scene, scenes};
use std::fs;

pub(crate) const SCENES: &[Scene] = scenes![
    no_state_violates_wcag_or_scrolls_sideways,
    controls_are_whole_at_every_width,
    page_that_is_opened_as_a_file_says_what_it_needs,
    all_nodes_are_in_view_in_a_low_window,
    phone_held_sideways_shows_stage_and_time_at_once,
    stage_takes_the_shape_that_a_menu_leaves_it,
    long_sentence_does_not_move_the_stage,
    check_that_fails_does_not_move_the_page,
    stage_is_in_view_with_what_moves_time,
    refusal_is_seen_beside_a_lesson_on_a_phone
];

/// WCAG 2.2, levels A and AA, as axe names them.
const STANDARD: &str = "['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']";

/// What is found: a rule and the elements that break it, a line each. A page that runs meanwhile is as it was for each
/// rule by itself.
const FIND: &str = "const done = arguments[0]; \
    const element = (node) => `    ${node.target.join(' ')}: ${node.failureSummary.replace(/\\s+/g, ' ')}\\n`; \
    const rule = (broken) => `  ${broken.id}: ${broken.help}\\n${broken.nodes.map(element).join('')}`; \
    axe.run({ runOnly: STANDARD, resultTypes: ['violations'] }) \
        .then(({ violations }) => done(violations.map(rule).join('')), (error) => done(String(error)))";

/// The controls above and below the stage that are cut off, outside their bar or under another one, a line each.
const CRAMPED: &str = "const controls = (bar) => [...bar.querySelectorAll('h1, button, summary, input, select, output, .clock')] \
        .filter((one) => one.checkVisibility()).map((one) => [one, one.getBoundingClientRect()]); \
    const meet = (a, b) => Math.min(a.right - b.left, b.right - a.left, a.bottom - b.top, b.bottom - a.top) > 1; \
    const cramped = (bar) => controls(bar).filter(([one, box], _, all) => box.right > bar.getBoundingClientRect().right + 1 \
        || (one.matches('output, .clock') && one.scrollWidth > one.clientWidth + 1) \
        || all.some(([other, its]) => other !== one && meet(box, its))); \
    return [...document.querySelectorAll('.top, .transport')].flatMap(cramped) \
        .map(([one]) => `  ${one.id || one.dataset.act || one.className}\\n`).join('')";

/// From this width on, stage, logs and timeline are seen without scrolling.
const ALL_AT_ONCE: u32 = 1080;

fn controls_are_whole_at_every_width(page: &Page) {
    let mut found = String::new();
    // Time stands still, so that the longest word for a speed and a clock of minutes stay.
    page.browser.prefers(&[("prefers-reduced-motion", "reduce")]);
    const FAILS: &str = "/#v1.seed=42.nodes=4.mistake=half.do=6000000-split-3-4";
    for link in ["/#v1.lesson=first-election", FAILS] {
        page.open(link);
        page.full_speed();
        page.browser
            .script("document.querySelector('[data-act=end]').dataset.act = 'go:3000'; return ''");
        page.press("[data-act='go:3000']");
        for width in (320..=1520).step_by(40) {
            page.browser.screen((width, 800));
            let (cramped, sideways) = (page.browser.script(CRAMPED), page.sideways());
            if !cramped.is_empty() || sideways != "0" {
                found += &format!("{link}, {width} wide: {sideways} sideways\n{cramped}");
            }
            if width >= ALL_AT_ONCE && page.bottom(".timeline") > 800.0 {
                found += &format!("{link}, {width} wide: the timeline is pushed out of view\n");
            }
        }
    }
    assert!(found.is_empty(), "\n{found}");
}

fn page_that_is_opened_as_a_file_says_what_it_needs(page: &Page) {
    const SAYS: &str =
        "document.getAnimations().forEach((wait) => wait.finish()); return document.body.innerText";
    page.browser.open(concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../web/dist/index.html"));
    assert!(page.browser.script(SAYS).contains("has to come from a web server"));
    assert!(!page.browser.console().is_empty(), "the browser refuses the script");
    page.open("/#v1.seed=2.nodes=3");
    assert!(!page.browser.script("return document.body.innerText").contains("web server"));
    assert_eq!(page.count(".loading, [inert]"), 0);
}

fn all_nodes_are_in_view_in_a_low_window(page: &Page) {
    for (screen, nodes) in [((900, 700), 5), ((1024, 640), 9), ((760, 700), 3)] {
        page.browser.screen(screen);
        page.open(&format!("/#v1.seed=42.nodes={nodes}"));
        let hidden = page.browser.script(
            "const bar = document.querySelector('.transport').getBoundingClientRect().top; \
             const nodes = [...document.querySelectorAll('.node')]; \
             return String(nodes.filter((node) => node.getBoundingClientRect().bottom > bar).length)",
        );
        assert_eq!(hidden, "0", "of {nodes} nodes in {screen:?}");
    }
}

fn phone_held_sideways_shows_stage_and_time_at_once(page: &Page) {
    for link in ["/#v1.seed=42.nodes=5", "/#v1.lesson=one-way.step=2"] {
        for screen in [(568, 320), (667, 375), (740, 360), (844, 390), (932, 430)] {
            page.browser.screen(screen);
            page.open(link);
            let fits = page.browser.script(
                "document.querySelector('#frame').scrollIntoView(); \
                 const [stage, bar, pause] = ['#stage', '.transport', '#pause'] \
                     .map((id) => document.querySelector(id).getBoundingClientRect()); \
                 return String(stage.bottom <= bar.top && bar.bottom <= innerHeight && pause.width >= 56)",
            );
            assert_eq!((&*fits, &*page.browser.script(CRAMPED)), ("true", ""), "{link} {screen:?}");
        }
    }
    for screen in [(568, 320), (667, 375), (844, 340), (844, 390)] {
        page.browser.screen(screen);
        page.open("/#v1.lesson=leader-crash");
        let fits = page.browser.script(
            "const [stage, title, bar] = ['#stage', '.lesson h3', '.transport'] \
                 .map((id) => document.querySelector(id).getBoundingClientRect()); \
             return String(Math.max(stage.bottom, title.bottom) <= bar.top)",
        );
        assert_eq!(
            fits, "true",
            "a lesson begins with its words and all nodes in view: {screen:?}"
        );
    }
}

fn long_sentence_does_not_move_the_stage(page: &Page) {
    const BEYOND: &str = "const sentence = document.querySelector('#sentence'); \
        return String(Math.round(sentence.offsetHeight - parseFloat(getComputedStyle(sentence).minHeight)))";
    for (events, words) in [(0, "No leader yet"), (90, "should step down")] {
        after(page, "/#v1.seed=42.nodes=5.do=6000000-split-4-5", events);
        page.browser.wait_for_text("#sentence", words, ELECTION_MAX);
        for width in [320, 360, 400, 720, ALL_AT_ONCE] {
            page.browser.screen((width, 800));
            assert_eq!(page.browser.script(BEYOND), "0", "{width} wide: {words}");
        }
    }
}

fn check_that_fails_does_not_move_the_page(page: &Page) {
    let head = |width| {
        page.browser.screen((width, 800));
        (width, page.bottom(".top"))
    };
    let heads = || (320..440).step_by(10).chain([1500]).map(head).collect::<Vec<_>>();
    page.open("/#v1.seed=2");
    let before = heads();
    page.press("[data-act='show-mistake:half']");
    page.full_speed();
    page.browser.wait_for(".broken #play[data-runs=false]", ELECTION_MAX);
    assert_eq!(heads(), before);
}

fn stage_is_in_view_with_what_moves_time(page: &Page) {
    page.browser.screen((768, 1024));
    page.open("/#v1.seed=42.nodes=5");
    let both = page.bottom(".timeline") - page.bottom("#sentence");
    assert!(both < page.bottom(".transport") - 100.0, "a tablet has no room for {both} pixels");
    for screen in [(600, 600), (900, 600), (1200, 600)] {
        page.browser.screen(screen);
        page.open("/?embed=1&panels=logs,do,picked#v1.seed=42.nodes=5");
        assert!(page.bottom("#play") <= 600.0, "{screen:?}");
    }
}

fn refusal_is_seen_beside_a_lesson_on_a_phone(page: &Page) {
    page.browser.screen(NARROW);
    page.open("/#v1.lesson=joint.step=2");
    page.press("[data-act=add-node]");
    for _ in 0..200 {
        if page.count(".refused") > 0 {
            break;
        }
        page.press("[data-act=step]");
    }
    page.browser.script("document.querySelector('#dock').scrollIntoView(); return ''");
    assert!(page.browser.text("#sentence").starts_with("The leader has refused"));
    assert!((page.bottom("#frame")..500.0).contains(&page.bottom("#sentence")));
}

fn stage_takes_the_shape_that_a_menu_leaves_it(page: &Page) {
    page.browser.screen((1080, 900));
    page.open("/#v1.lesson=chaos.step=3");
    page.browser.press_at(page.browser.point_of(".node[data-node='1'] .body", 0.5), "mouse");
    let unused = page.browser.script(
        "const frame = document.querySelector('#frame'), stage = frame.firstElementChild; \
         return String(Math.round(frame.clientWidth - stage.viewBox.baseVal.width * stage.getCTM().a))",
    );
    assert!(unused.parse::<i32>().is_ok_and(|unused| unused < 10), "{unused} px are not used");
}

fn no_state_violates_wcag_or_scrolls_sideways(page: &Page) {
    let browser = &page.browser;
    let mut found = String::new();
    every_state(page, &mut |name| {
        // Both themes and both layouts, in half of the pairs.
        for (theme, features, screen) in [("light", &[] as &[_], WIDE), ("dark", DARK, NARROW)] {
            browser.prefers(features);
            browser.screen(screen);
            let (broken, sideways) = (violations(page), page.sideways());
            if !broken.is_empty() || sideways != "0" {
                found +=
                    &format!("{name}, {theme}, {} wide: {sideways} sideways\n{broken}", screen.0);
            }
        }
        browser.prefers(&[]);
        browser.screen(WIDE);
    });
    assert!(found.is_empty(), "\n{found}");
}

/// What axe finds on the page as it is, in lines; nothing if all is well.
pub(crate) fn violations(page: &Page) -> String {
    let browser = &page.browser;
    if browser.script("return typeof axe") == "undefined" {
        let file = page::target().join("tools/axe.min.js");
        let axe = fs::read_to_string(&file).unwrap_or_else(|error| {
            panic!("{}: {error}; `cargo xtask test` fetches it first", file.display())
        });
        browser.script(&format!("{axe}; return ''"));
    }
    browser.script_later(&FIND.replace("STANDARD", STANDARD))
}
