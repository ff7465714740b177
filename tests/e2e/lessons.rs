//! Lessons, taken as a visitor takes them.

use crate::access::violations;
use crate::page::{ELECTION_MAX, Page};
use crate::{Scene, scenes};

pub(crate) const SCENES: &[Scene] = scenes![
    first_visit_is_guided,
    every_lesson_is_taken_to_its_end,
    what_a_step_says_anew_is_in_view_in_a_low_window,
    branches_that_a_lesson_puts_aside_are_behind_the_way_back,
    lesson_on_a_phone_says_why_a_check_failed,
    lesson_on_a_phone_opens_with_the_logs,
];

fn first_visit_is_guided(page: &Page) {
    let browser = &page.browser;
    page.open("/");
    browser.wait_for("#play[data-runs=true]", ELECTION_MAX);
    assert_eq!(browser.text("#lesson-title"), "Half a minute of Raft");
    browser.wait_for("#lesson .dots .past:nth-child(2)", ELECTION_MAX);
}

fn what_a_step_says_anew_is_in_view_in_a_low_window(page: &Page) {
    let browser = &page.browser;
    let is_in_view = |part: &str| {
        browser.wait_for(&format!("#lesson {part}"), ELECTION_MAX);
        browser.script(&format!(
            "const [card, part] = ['#lesson', '#lesson {part}'].map((one) => document.querySelector(one).getBoundingClientRect()); \
             return String(card.top <= part.top && part.bottom <= card.bottom)"
        )) == "true"
    };
    browser.screen((1366, 660));
    page.open("/#v1.lesson=one-way");
    assert!(!is_in_view(".lesson-feet"), "the step is longer than its card");
    page.press("#lesson .answer");
    assert!(is_in_view(".because") && is_in_view(".task"));
    page.press("[data-act=lesson-help]");
    page.full_speed();
    assert!(is_in_view(".task.done") && is_in_view(".ready"));
    page.press("[data-act=lesson-next]");
    assert!(is_in_view("h3"), "the next step is read from its beginning");
}

fn branches_that_a_lesson_puts_aside_are_behind_the_way_back(page: &Page) {
    page.open("/#v1.lesson=leader-crash");
    for act in ["next-turn", "next-turn", "last-turn", "split"] {
        page.press(&format!("[data-act={act}]"));
    }
    for act in ["lesson-help", "lesson-next"] {
        assert_eq!(page.count("#branches .tab"), 2);
        page.press(&format!("[data-act={act}]"));
        assert_eq!(page.count("#branches .tab"), 0);
        assert!(page.browser.text("#sentence").contains("leads to your branches"), "{act}");
        page.browser.script("history.back(); return ''");
        page.browser.wait_for("#branches .tab", ELECTION_MAX);
        assert!(page.address().starts_with("#v1.lesson=leader-crash.step=1."), "{act}");
    }
}

fn lesson_on_a_phone_says_why_a_check_failed(page: &Page) {
    page.browser.screen((390, 844));
    page.open("/#v1.lesson=one-step");
    page.press("[data-act=lesson-help]");
    page.full_speed();
    page.browser.wait_for(".broken", ELECTION_MAX);
    let is_seen = "return String(document.querySelector('#sentence').checkVisibility())";
    assert_eq!(page.browser.script(is_seen), "true");
}

fn lesson_on_a_phone_opens_with_the_logs(page: &Page) {
    page.browser.screen((390, 844));
    page.open("/#v1.lesson=one-write.step=2");
    assert_eq!(page.browser.attribute("main", "data-panel"), "logs");
}

fn every_lesson_is_taken_to_its_end(page: &Page) {
    let browser = &page.browser;
    page.open("/#v1.seed=2");
    browser.click("[data-act=lessons]");
    let names = page.lessons();
    assert!(names.len() >= 20, "there are lessons: {names:?}");
    let mut found = String::new();
    for name in names {
        browser.click(&format!("[data-act='lesson:{name}']"));
        let mut step = 1;
        loop {
            assert_eq!(page.address(), format!("#v1.lesson={name}.step={step}"));
            let has_task = page.count("#lesson [data-act=lesson-help]") > 0;
            if has_task {
                browser.click("#lesson [data-act=lesson-help]");
                // After that, since help comes at a pace at which one can follow.
                page.full_speed();
            }
            if page.count("#lesson .task") > 0 {
                browser.wait_for("#lesson .task.done", ELECTION_MAX);
            }
            if page.count("#lesson [data-act=lesson-next]") == 0 {
                if page.count("#play[data-runs=true]") > 0 {
                    browser.click("#play");
                }
                // How it is when all is done; another scene looks at its beginning.
                let broken = violations(page);
                if !broken.is_empty() {
                    found += &format!("{name}, at its end:\n{broken}");
                }
                break;
            }
            browser.click("#lesson [data-act=lesson-next]");
            step += 1;
        }
        browser.click("#lesson [data-act=lesson-leave]");
        assert!(!page.address().contains("lesson="), "the run stays, the lesson does not");
        browser.click("[data-act=lessons]");
    }
    assert!(found.is_empty(), "\n{found}");
}
