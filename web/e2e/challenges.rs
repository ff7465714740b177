//! The Sandbox's challenges.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const MAIN: &[Scenario] =
    scenarios![challenge_is_solved_by_clicks_and_judged_from_its_link];

fn challenge_is_solved_by_clicks_and_judged_from_its_link(page: &Page) {
    let browser = &page.browser;
    page.open("/#sandbox/challenges");
    browser.click("[data-action='challenge:two-leaders']");
    browser.click("[data-action=hint]");
    browser.wait_for_text(".hints", "must keep running", TIMEOUT);
    browser.press_at(page.node_center("1"), "mouse");
    assert_eq!(page.count("#menu [data-action='do:pause-1']"), 0, "the challenge allows no pause");
    browser.click("#menu [data-action='do:split-1']");
    page.set_full_speed();
    browser.click("#play");
    browser.wait_for("#verdict.solved", TIMEOUT);
    assert_eq!(browser.attribute("#play", "data-playing"), "false");
    assert_eq!(page.count(".node.leader"), 2);

    let link = page.fragment();
    page.open(&format!("/{link}"));
    browser.wait_for("#verdict.solved", TIMEOUT);
    assert_eq!(page.count("#challenge-list .completed"), 1);
    page.perform("start");
    assert_eq!(page.count("#verdict.solved"), 0);
    page.set_full_speed();
    browser.click("#play");
    browser.wait_for("#verdict.solved", TIMEOUT);

    page.open(&format!("/{}", link.replace("nodes=5", "nodes=3")));
    browser.wait_for_text("#verdict", "Not judged", TIMEOUT);
}
