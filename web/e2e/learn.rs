//! The Learn tab.

use crate::browser::key;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const MAIN: &[Scenario] = scenarios![
    learn_core_course_can_be_completed_with_keys,
    learn_first_screen_is_simple,
    learn_tasks_and_questions_respond_to_clicks,
    learn_shows_logs_and_next_on_small_screens,
    learn_figure_8_follows_the_paper_and_loses_a_write,
];

pub(crate) const FULL: &[Scenario] = scenarios![
    learn_every_lesson_can_be_completed_on_a_phone,
    learn_share_and_sandbox_keep_the_moment,
    learn_menu_remembers_completed_lessons,
    learn_returning_reader_continues_at_the_same_step,
    learn_message_shows_its_fields_when_clicked,
];

/// The smallest screen on which every step must be in view as a whole.
const PHONE: (u32, u32) = (360, 640);

/// No lesson needs more presses of Next.
const PRESSES_MAX: usize = 60;

fn learn_core_course_can_be_completed_with_keys(page: &Page) {
    let browser = &page.browser;
    page.open("/");
    browser.keys(" ");
    wait_for_animation(page);
    assert_eq!(page.fragment(), "#learn/why-replicate/2");
    let end_of_step = page.fingerprint();
    for back in [key::LEFT, key::PAGE_UP] {
        browser.keys(&format!(" {back}"));
        assert_eq!(page.fingerprint(), end_of_step);
    }

    let next_position = browser.point_of("#next", 0.5);
    let keys = [' ', key::ENTER, key::RIGHT, key::PAGE_DOWN].into_iter().cycle();
    for key in keys.take_while(|_| page.count("#course-end[hidden]") == 1) {
        let announced = browser.text("#announcer");
        browser.keys(&key.to_string());
        assert_ne!(browser.text("#announcer"), announced);
        assert_eq!(browser.point_of("#next", 0.5), next_position, "{}", page.fragment());
    }
    assert!(page.fragment().starts_with("#learn/election-restriction/"));
    browser.click("#course-end [popovertarget]");
    browser.wait_for("#help:popover-open", TIMEOUT);
}

fn learn_first_screen_is_simple(page: &Page) {
    page.browser.set_viewport((1440, 900));
    page.open("/");
    let measure = |expression: &str| -> f64 {
        page.browser.script(&format!("return String({expression})")).parse().expect("a number")
    };
    let controls = measure(
        "[...document.querySelectorAll('a, button, input, select, [data-action], [tabindex]')] \
         .filter((control) => control.checkVisibility()).length",
    );
    let words = measure(
        "[...document.querySelectorAll('.header, main')] \
         .flatMap((part) => part.innerText.match(/\\S+/g)).length",
    );
    let stage_share = measure("stage.clientWidth * stage.clientHeight / innerWidth / innerHeight");
    assert!(controls <= 12.0, "{controls} controls");
    assert!(words <= 60.0, "{words} words");
    assert!(stage_share >= 0.5, "the stage has {stage_share} of the window");
    page.assert_accessible("the first screen");
}

fn learn_tasks_and_questions_respond_to_clicks(page: &Page) {
    let browser = &page.browser;
    page.open("/#learn/leader-failure");
    browser.click(".node[data-node='2']");
    browser.wait_for_text(".feedback", "Try node\u{a0}1", TIMEOUT);
    browser.click(".node[data-role=leader]");
    browser.wait_for(".node[data-node='1'][data-role=down]", TIMEOUT);
    browser.click("#next");
    browser.click(".choice");
    browser.wait_for_text(".feedback", "Not quite", TIMEOUT);
    page.assert_accessible("a wrong answer");
    browser.keys("3");
    browser.wait_for_text(".feedback", "Correct", TIMEOUT);
}

fn learn_shows_logs_and_next_on_small_screens(page: &Page) {
    for (size, query) in [(PHONE, ""), ((844, 390), ""), ((720, 520), "?embed=1")] {
        page.browser.set_viewport(size);
        page.open(&format!("/{query}#learn/network-partition/7/answer=1"));
        assert_eq!(page.count("#logs-panel:not([hidden]) tbody tr"), 5);
        assert_step_fits(page, size);
    }
    page.browser.set_viewport(PHONE);
    for step in ["log-replication/7", "figure-8/8/answer=1", "one-step/4/answer=2"] {
        page.open(&format!("/#learn/{step}"));
        assert_step_is_in_view(page);
    }
}

fn learn_figure_8_follows_the_paper_and_loses_a_write(page: &Page) {
    page.open("/");
    let mut labels = Vec::new();
    let mut overwritten = false;
    let mut notices = String::new();
    play_lesson(page, "figure-8", || {
        let label =
            page.browser.script("return document.querySelector('.step-label')?.textContent ?? ''");
        let has_bug = page.count("#banner [data-kind=bug]") == 1;
        assert!(has_bug || page.count("#banner p") == 0, "a check failed without the bug");
        overwritten |= label == "(d)" && !has_bug && page.count("#logs .truncated") > 0;
        notices += &page.browser.text("#banner");
        if !has_bug && !label.is_empty() && !labels.contains(&label) {
            labels.push(label);
        }
    });
    assert_eq!(labels, ["(a)", "(b)", "(c)", "(d)", "(e)"]);
    assert!(overwritten, "(d) does not stop at the overwrite");
    assert!(notices.contains("lost write"), "{notices}");
}

fn learn_every_lesson_can_be_completed_on_a_phone(page: &Page) {
    page.browser.set_viewport(PHONE);
    page.open("/#learn/elections");
    let names = page.browser.script(
        "return [...document.querySelectorAll('#lesson-menu li a')] \
         .map((link) => link.hash.split('/')[1]).join(' ')",
    );
    for name in names.split(' ') {
        play_lesson(page, name, || {
            assert_step_is_in_view(page);
            // An explanation takes space too. Next reveals the right answer if the last is wrong.
            if page.count(".feedback") == 0 {
                for choice in 0..page.count(".choice") {
                    page.perform(&format!("answer:{choice}"));
                    assert_step_is_in_view(page);
                }
            }
        });
        page.assert_accessible(name);
    }
}

fn learn_share_and_sandbox_keep_the_moment(page: &Page) {
    page.open("/#learn/leader-failure/4");
    let start = page.fingerprint();
    wait_for_animation(page);
    page.browser.click("[data-action=share]");
    let shared = page.fingerprint();
    assert_ne!(shared, start);
    page.open(&format!("/{}", page.fragment()));
    assert_eq!(page.fingerprint(), shared);
    page.browser.click("#open-sandbox");
    page.browser.wait_for(".sandbox .node[data-node='2'][data-role=leader]", TIMEOUT);
    assert_eq!(page.fingerprint(), shared);
}

fn learn_menu_remembers_completed_lessons(page: &Page) {
    page.open("/#learn/elections");
    play_lesson(page, "why-replicate", || {});
    page.open("/#learn/figure-8");
    page.browser.click("#back");
    page.open("/#learn/no-such-lesson");
    page.browser.wait_for_text("#notice", "Choose a lesson", TIMEOUT);
    page.browser.click("#lesson-button");
    assert_eq!(page.count("#lesson-menu .completed"), 1);
    page.assert_accessible("the lesson menu");
    page.browser.click("[href='#learn/elections']");
    page.browser.wait_for_text("#lesson-title", "Leader election", TIMEOUT);
    assert_eq!(page.count(":popover-open"), 0);
    page.browser.keys(" ");
    assert_eq!(page.fragment(), "#learn/elections/2");
}

fn learn_returning_reader_continues_at_the_same_step(page: &Page) {
    page.open("/#learn/elections/4");
    page.open("/");
    assert_eq!(page.fragment(), "#learn/elections/4");
    page.browser.script("localStorage.setItem('raft-kv-current-step', 'elections/99'); return ''");
    page.open("/");
    assert_eq!(page.fragment(), "#learn/why-replicate/1");
}

fn learn_message_shows_its_fields_when_clicked(page: &Page) {
    page.open("/#learn/election-restriction/3/at=999999");
    page.browser.wait_for_text(".message-card", "from node 3 to node 2", TIMEOUT);
    assert!(page.browser.text(".message-fields").contains("lastLogTerm1"));
    assert_eq!(page.browser.text(".message-name"), "RequestVote");
    page.browser.press_at(page.browser.point_of(".message:not(.selected) .symbol", 0.5), "mouse");
    page.browser.wait_for_text(".message-card", "from node 3 to node 1", TIMEOUT);
}

fn wait_for_animation(page: &Page) {
    page.browser.wait_for("#stage[aria-busy=false]", TIMEOUT);
}

/// Switches to another lesson, presses Next to its end, and calls `inspect` on each screen. Reduced
/// motion makes every step show its end at once.
fn play_lesson(page: &Page, name: &str, mut inspect: impl FnMut()) {
    page.browser.emulate_media(&[("prefers-reduced-motion", "reduce")]);
    let link = format!("#lesson-menu [href='#learn/{name}']");
    page.activate(&link);
    page.browser.wait_for(&format!("{link}[aria-current=true]"), TIMEOUT);
    for _ in 0..PRESSES_MAX {
        assert_eq!(page.count("#stage[aria-busy=false]"), 1, "animated despite reduced motion");
        inspect();
        if page.browser.text("#next").contains("lesson") {
            return;
        }
        page.activate("#next");
    }
    panic!("{name} does not end");
}

fn assert_step_fits(page: &Page, (_, height): (u32, u32)) {
    let step = page.fragment();
    assert!(page.bottom("#next") <= f64::from(height), "{step}: Next is out of view");
    assert!(page.bottom("#logs") <= page.bottom("#panels"), "{step}: the logs are cut off");
}

/// Asserts that the stage, every panel, the text and the buttons can be seen without scrolling.
fn assert_step_is_in_view(page: &Page) {
    page.browser.wait_for_paint();
    let hidden = page.browser.script(
        "const parts = '#stage, .lesson-panel, #timeline, #narration > *, #next'; \
         const isCut = (part) => { \
             const own = part.getBoundingClientRect(); \
             const parent = part.closest('#panels, .illustration, .lesson'); \
             const { top, bottom } = parent.getBoundingClientRect(); \
             return own.top < top - 1 || own.bottom > Math.min(bottom, innerHeight) + 1 \
                 || own.left < 0 || own.right > innerWidth; \
         }; \
         return [...document.querySelectorAll(parts)] \
             .filter((part) => part.checkVisibility() && isCut(part)) \
             .map((part) => part.id || part.textContent).join(', ')",
    );
    assert_eq!(hidden, "", "{}: these parts are cut off", page.fragment());
}
