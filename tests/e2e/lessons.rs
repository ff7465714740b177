//! The guided lessons.

use crate::accessibility::violations;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const MAIN: &[Scenario] = scenarios![first_visit_is_guided, lesson_can_be_completed];

pub(crate) const FULL: &[Scenario] = scenarios![
    every_lesson_can_be_completed,
    new_lesson_text_scrolls_into_view_in_a_short_window,
    back_button_restores_branches_that_a_lesson_discarded,
    lesson_on_a_phone_shows_why_a_check_failed,
    lesson_on_a_phone_opens_with_the_logs,
];

fn first_visit_is_guided(page: &Page) {
    let browser = &page.browser;
    page.open("/");
    browser.wait_for("#play[data-runs=true]", TIMEOUT);
    assert_eq!(browser.text("#lesson-title"), "Half a minute of Raft");
    browser.wait_for("#lesson .dots .past:nth-child(2)", TIMEOUT);
}

fn new_lesson_text_scrolls_into_view_in_a_short_window(page: &Page) {
    let browser = &page.browser;
    let is_in_view = |part: &str| {
        browser.wait_for(&format!("#lesson {part}"), TIMEOUT);
        browser.script(&format!(
            "const [card, part] = ['#lesson', '#lesson {part}'].map((one) => \
                document.querySelector(one).getBoundingClientRect()); \
             return String(card.top <= part.top && part.bottom <= card.bottom)"
        )) == "true"
    };
    browser.set_viewport((1366, 660));
    page.open("/#v1.lesson=one-way");
    assert!(!is_in_view(".lesson-feet"), "this test needs a step that is taller than its card");
    page.activate("#lesson .answer");
    assert!(is_in_view(".because") && is_in_view(".task"));
    page.activate("[data-action=lesson-help]");
    page.set_full_speed();
    assert!(is_in_view(".task.done") && is_in_view(".ready"));
    page.activate("[data-action=lesson-next]");
    assert!(is_in_view("h3"), "the next step is scrolled to its heading");
}

fn back_button_restores_branches_that_a_lesson_discarded(page: &Page) {
    page.open("/#v1.lesson=leader-crash");
    for act in ["next-turn", "next-turn", "last-turn", "split"] {
        page.activate(&format!("[data-action={act}]"));
    }
    for act in ["lesson-help", "lesson-next"] {
        assert_eq!(page.count("#branches .tab"), 2);
        page.activate(&format!("[data-action={act}]"));
        assert_eq!(page.count("#branches .tab"), 0);
        assert!(page.browser.text("#sentence").contains("leads to your branches"), "{act}");
        page.browser.script("history.back(); return ''");
        page.browser.wait_for("#branches .tab", TIMEOUT);
        assert!(page.fragment().starts_with("#v1.lesson=leader-crash.step=1."), "{act}");
    }
}

fn lesson_on_a_phone_shows_why_a_check_failed(page: &Page) {
    page.browser.set_viewport((390, 844));
    page.open("/#v1.lesson=one-step");
    page.activate("[data-action=lesson-help]");
    page.set_full_speed();
    page.browser.wait_for(".broken", TIMEOUT);
    let is_visible = "return String(document.querySelector('#sentence').checkVisibility())";
    assert_eq!(page.browser.script(is_visible), "true");
}

fn lesson_on_a_phone_opens_with_the_logs(page: &Page) {
    page.browser.set_viewport((390, 844));
    page.open("/#v1.lesson=one-write.step=2");
    assert_eq!(page.browser.attribute("main", "data-panel"), "logs");
}

fn lesson_can_be_completed(page: &Page) {
    page.open("/#v1.seed=2");
    page.browser.click("[data-action=lessons]");
    complete(page, "one-write");
    leave(page);
}

fn every_lesson_can_be_completed(page: &Page) {
    page.open("/#v1.seed=2");
    page.browser.click("[data-action=lessons]");
    let names = page.lessons();
    assert!(names.len() >= 20, "too few lessons: {names:?}");
    let mut problems = String::new();
    for name in names {
        complete(page, &name);
        // This checks the end of each lesson. The accessibility sweep checks a lesson in progress.
        let report = violations(page);
        if !report.is_empty() {
            problems += &format!("{name}, at its end:\n{report}");
        }
        leave(page);
        page.browser.click("[data-action=lessons]");
    }
    assert!(problems.is_empty(), "\n{problems}");
}

/// Starts a lesson from the open list, completes each step with the help button, and pauses.
fn complete(page: &Page, name: &str) {
    let browser = &page.browser;
    browser.click(&format!("[data-action='lesson:{name}']"));
    for step in 1.. {
        assert_eq!(page.fragment(), format!("#v1.lesson={name}.step={step}"));
        if page.count("#lesson [data-action=lesson-help]") > 0 {
            browser.click("#lesson [data-action=lesson-help]");
            // The help button sets a slow speed, so the speed must be raised afterwards.
            page.set_full_speed();
        }
        if page.count("#lesson .task") > 0 {
            browser.wait_for("#lesson .task.done", TIMEOUT);
        }
        if page.count("#lesson [data-action=lesson-next]") == 0 {
            break;
        }
        browser.click("#lesson [data-action=lesson-next]");
    }
    if page.count("#play[data-runs=true]") > 0 {
        browser.click("#play");
    }
}

fn leave(page: &Page) {
    page.browser.click("#lesson [data-action=lesson-leave]");
    assert!(!page.fragment().contains("lesson="), "leaving removes the lesson from the URL");
}
