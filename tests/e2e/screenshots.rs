//! Takes screenshots for `cargo xtask web --screenshots`.

use crate::page::{self, Page};
use crate::states::{
    BUSY, DARK, FORCED, NARROW, WIDE, complete_task, open_at_event, visit_every_state,
};
use crate::{Scenario, scenarios};
use std::path::Path;

pub(crate) const TOOLS: &[Scenario] = scenarios![pictures_for_the_readme, pictures_of_every_state];

/// Writes the README's screenshots into `web/`.
fn pictures_for_the_readme(page: &Page) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../web");
    let browser = &page.browser;
    browser.hide_scrollbars(true);
    // A README shows images about 850 px wide. Use the narrowest viewport that fits the whole
    // layout, at a higher pixel density.
    browser.set_scaled_viewport((1100, 860), 1.5);
    open_at_event(page, BUSY, 159);
    browser.keys("2");
    browser.screenshot(&directory.join("screenshot.png"));

    // The lesson panel needs extra width.
    browser.set_scaled_viewport((1280, 860), 1.5);
    browser.emulate_media(DARK);
    page.open("/#v1.lesson=minority-leader.step=1");
    complete_task(page);
    browser.screenshot(&directory.join("lesson.png"));
}

/// Writes screenshots of every state of the page and of every lesson into `target/pictures`.
fn pictures_of_every_state(page: &Page) {
    page.browser.hide_scrollbars(true);
    visit_every_state(page, &mut |name| take_screenshots(page, name));
    page.open("/#v1.seed=2");
    page.activate("[data-action=lessons]");
    for lesson in page.lessons() {
        page.open(&format!("/#v1.lesson={lesson}.step=1"));
        complete_task(page);
        take_screenshots(page, &format!("lesson-{lesson}"));
    }
}

/// Takes five screenshots: both themes at both viewport sizes, and forced colours.
fn take_screenshots(page: &Page, name: &str) {
    let (browser, directory) = (&page.browser, page::target_dir().join("pictures"));
    for (theme, features) in [("light", &[] as &[_]), ("dark", DARK)] {
        browser.emulate_media(features);
        browser.set_viewport(NARROW);
        browser.screenshot_full_page(&directory.join(format!("{name}-narrow-{theme}.png")));
        browser.set_viewport(WIDE);
        browser.screenshot(&directory.join(format!("{name}-{theme}.png")));
    }
    browser.emulate_media(FORCED);
    browser.screenshot(&directory.join(format!("{name}-forced.png")));
    browser.emulate_media(&[]);
}
