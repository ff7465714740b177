//! Faults that affect several nodes or all links: partitions, packet loss and delay.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const MAIN: &[Scenario] = scenarios![partition_is_created_by_lasso_touch_and_keyboard];

pub(crate) const FULL: &[Scenario] = scenarios![loss_and_delay_apply_to_all_links];

fn partition_is_created_by_lasso_touch_and_keyboard(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    browser.click("[data-action=play]");
    // Draw a lasso around the two nodes on the right. It starts and ends on empty space, and
    // crosses links.
    let (above, below) = (browser.point_of(&body(2), 0.5), browser.point_of(&body(3), 0.5));
    let offset = |(x, y): (f64, f64), right: f64, down: f64| (x + right, y + down);
    let corners = [
        offset(above, -70.0, -75.0),
        offset(above, 75.0, -75.0),
        offset(above, 75.0, 40.0),
        offset(below, 75.0, 65.0),
        offset(below, -75.0, 65.0),
        offset(below, -75.0, -30.0),
    ];
    browser.drag(&corners, "mouse");
    browser.wait_for(".node.selected[data-node='2']", TIMEOUT);
    assert_eq!((selected(page), page.count(".lasso")), ("2 3".to_owned(), 0));
    browser.click("#dock [data-action='do:split-2-3']");
    browser.wait_for_text(".side-names", "no majority: 2 of 5", TIMEOUT);
    assert!(page.fragment().contains("-split-2-3"));
    // A shared link includes the selection.
    browser.keys("s");
    assert!(page.fragment().contains(".pick=group-2-3."), "{}", page.fragment());

    // By touch: start from the suggested group, deselect its nodes, and select two others.
    browser.keys("\u{e00c}h");
    browser.press_at(browser.point_of("#dock [data-action^='group:']", 0.5), "touch");
    for node in selected(page).split(' ').chain(["1", "5"]) {
        let node = node.parse().expect("a node");
        browser.press_at(browser.point_of(&body(node), 0.5), "touch");
    }
    assert_eq!(selected(page), "1 5");
    browser.press_at(browser.point_of("#dock [data-action='do:split-1-5']", 0.5), "touch");
    browser.wait_for_text(".side-names", "no majority: 2 of 5", TIMEOUT);

    // While a group is selected, dragging a finger draws a lasso instead of scrolling.
    browser.drag(&corners, "touch");
    browser.wait_for(".node.selected[data-node='2']", TIMEOUT);
    assert_eq!(selected(page), "2 3");

    // With the keyboard: select a node, add two more, partition them off, and reconnect them.
    browser.keys("\u{e00c}h4g12x");
    assert_eq!(selected(page), "1 2 4");
    assert!(page.fragment().contains("-split-1-2-4."), "{}", page.fragment());
    assert_eq!(page.count(".link.cut"), 6);
    browser.keys("x");
    assert_eq!(page.count(".link.cut"), 0);
}

fn loss_and_delay_apply_to_all_links(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    browser.click("#dock [data-action^='do:lose-']");
    browser.keys("oy");
    browser.wait_for_text("#stage .everywhere", "all links +180 ms ✕ 30 %", TIMEOUT);
    browser.keys("h");
    assert_eq!(browser.text("#stage .everywhere"), "");
    assert!(page.fragment().contains("-lose."), "{}", page.fragment());
}

fn body(node: u64) -> String {
    format!(".node[data-node='{node}'] .body")
}

/// The IDs of the selected nodes, separated by spaces.
fn selected(page: &Page) -> String {
    page.browser.script(
        "return [...document.querySelectorAll('.node.selected')].map((n) => \
            n.dataset.node).join(' ')",
    )
}
