//! The seed search, which runs in a web worker and must not block the page.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use std::time::Instant;

/// The frames are counted until the search has tried this many seeds.
const SEEDS: u32 = 200;

/// The minimum number of frames during the search. A responsive page draws hundreds, or a fraction
/// of that on a busy machine. A blocked page draws none.
const FRAMES_MIN: u32 = 20;

/// The longest main-thread task allowed from the start of a search until its result is shown, in
/// milliseconds. On an idle machine no task reaches the browser's long-task threshold of 50 ms.
const BLOCKED_MS_MAX: f64 = 200.0;

pub(crate) const FULL: &[Scenario] =
    scenarios![seed_search_opens_its_result_without_blocking_the_page];

fn seed_search_opens_its_result_without_blocking_the_page(page: &Page) {
    let browser = &page.browser;
    page.open("/#sandbox/v1.seed=2.nodes=5");
    browser.wait_for("#play[data-playing=true]", TIMEOUT);
    browser.script(
        "window.blocked = [0]; \
         new PerformanceObserver((tasks) => blocked.push(...tasks.getEntries().map((task) => \
             task.duration)))\
           .observe({ type: 'longtask' }); \
         window.drawn = 0; \
         const draw = () => { drawn += 1; requestAnimationFrame(draw); }; \
         draw(); \
         return ''",
    );
    browser.click("#open-lab");
    browser.click("#lab-search summary");
    let search_for = |target: &str| {
        browser.script(&format!(
            "document.querySelector('#search-target').value = '{target}'; return ''"
        ));
        browser.click("#search");
    };

    // Without an injected bug no check ever fails, so this search runs until it is stopped.
    search_for("check-fails");
    browser.script("drawn = 0; return ''");
    let deadline = Instant::now() + TIMEOUT;
    while seeds_tried(&browser.text("#search-status")) < SEEDS {
        assert!(Instant::now() < deadline, "{}", browser.text("#search-status"));
    }
    let frames: u32 = browser.script("return String(drawn)").parse().unwrap();
    eprintln!("{}; {frames} frames meanwhile", browser.text("#search-status"));
    assert!(frames >= FRAMES_MIN, "{frames} frames");
    browser.click("#search");
    browser.wait_for_text("#search-status", "stopped", TIMEOUT);

    search_for("two-leaders");
    browser.wait_for("#lab:not(:popover-open)", TIMEOUT);
    assert_eq!(page.count(".node.leader"), 2);
    assert!(browser.text("#notice").starts_with("Found: two "));
    assert_eq!(browser.attribute("#play", "data-playing"), "false");

    let blocked: f64 = browser.script("return String(Math.max(...blocked))").parse().unwrap();
    assert!(blocked <= BLOCKED_MS_MAX, "the page was blocked for {blocked} ms");
}

/// The count in a status such as "Tried 1,000 seeds", or 0 before the first report.
fn seeds_tried(status: &str) -> u32 {
    let count = status.strip_prefix("Tried ").and_then(|rest| rest.split(' ').next());
    count.map_or(0, |count| count.replace(',', "").parse().unwrap())
}
