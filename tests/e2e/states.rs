//! A tour of the page's states, shared by the screenshots and the accessibility sweep. Where
//! possible a state is defined by an event count, so that it is the same on every machine.

use crate::browser::key;
use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::page::{Page, TIMEOUT};

/// A run with a leader, a committed write, a crashed node, and a write in flight.
pub(crate) const BUSY: &str =
    "/#v1.seed=2.nodes=5.do=3200000-set-x-1~4200000-crash-2~5000000-set-x-2~7000000-set-x-3";

/// Media features for the dark theme.
pub(crate) const DARK: &[(&str, &str)] = &[("prefers-color-scheme", "dark")];

/// Media features for high-contrast mode.
pub(crate) const FORCED: &[(&str, &str)] = &[("forced-colors", "active")];

/// A viewport that shows every panel at once.
pub(crate) const WIDE: (u32, u32) = (1360, 850);
/// The narrowest supported viewport.
pub(crate) const NARROW: (u32, u32) = (320, 640);

/// Calls `visit` in each state, with the state's name. `visit` must leave the page unchanged.
pub(crate) fn visit_every_state(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.browser.set_viewport(WIDE);
    sandbox_states(page, visit);
    selection_states(page, visit);
    lesson_states(page, visit);
    failure_states(page, visit);
    embedded_states(page, visit);
    live_cluster_states(page, visit);
}

fn sandbox_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.open("/");
    visit("first-visit");
    page.open_with_leader("/#v1.seed=2.nodes=5");
    visit("running");
    open_at_event(page, BUSY, 159);
    visit("node-down");
    for menu in ["share", "hunt", "checks", "whatif", "help"] {
        page.activate(&format!("#{menu} > summary"));
        visit(menu);
        page.activate(&format!("#{menu} > summary"));
    }
    for panel in ["logs", "timeline", "client", "story"] {
        page.activate(&format!(".panels [data-action='panel:{panel}']"));
        visit(panel);
    }
    (0..4).for_each(|_| page.activate("[data-action=last-turn]"));
    page.activate("[data-action=split]");
    visit("branches");
    open_at_event(page, "/#v1.seed=9.nodes=9", 120);
    visit("nine-nodes");
}

fn selection_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    open_at_event(page, BUSY, 159);
    for (kind, keys) in [("node", "4"), ("link", "c"), ("message", "m")] {
        browser.keys(keys);
        assert_eq!(page.count(&format!(".stage .{kind}.selected")), 1, "{kind}");
        visit(&format!("inside-{kind}"));
    }
    page.activate(".index[data-action='entry:2']");
    browser.wait_for_text("#inspector h3", "Entry 2", TIMEOUT);
    visit("inside-entry");
}

fn lesson_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    page.open("/#v1.seed=2");
    page.activate("[data-action=lessons]");
    visit("lessons");
    page.open("/#v1.lesson=figure-8.step=2");
    visit("lesson-question");
    page.activate("#lesson .answer:last-of-type");
    browser.wait_for("#lesson .because", TIMEOUT);
    visit("lesson-answer");
}

fn failure_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    page.open("/#v1.seed=2");
    page.activate("[data-action='show-mistake:half']");
    page.set_full_speed();
    browser.wait_for(".broken #play[data-runs=false]", TIMEOUT);
    visit("check-failed");
    page.activate("#checks > summary");
    visit("failed-checks");
    page.open("/#v1.seed=x");
    browser.wait_for_text("#sentence", "damaged", TIMEOUT);
    visit("damaged-link");
}

fn embedded_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let busy = BUSY.trim_start_matches('/');
    open_at_event(page, &format!("/?embed=1{busy}"), 159);
    visit("embed");
    let panels = "top,lesson,do,logs,picked,client,story,table";
    open_at_event(page, &format!("/?embed=1&panels={panels}{busy}"), 159);
    page.browser.keys("4");
    visit("embed-panels");
}

fn live_cluster_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    assert_eq!(cluster.cli(["set", "x", "1"]).code, 0);
    let follower = cluster.running().into_iter().find(|id| *id != leader).expect("three nodes run");
    browser.open(&format!("http://{}/", cluster.address(follower)));
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", WAIT_TIMEOUT);
    visit("live");
    browser.keys(&follower.to_string());
    visit("live-inside");
    cluster.kill(leader);
    browser.wait_for_text("#attached", "quorum: 2 of 3 heard from", WAIT_TIMEOUT);
    browser.click("#play");
    browser.wait_for("#attached .frozen", WAIT_TIMEOUT);
    visit("live-frozen");
    // Discard the failed connections to the killed node, which the browser logs while the page is
    // open.
    browser.open("about:blank");
    browser.console();
}

/// Opens a run, pauses it, and steps to the given number of events.
pub(crate) fn open_at_event(page: &Page, path: &str, events: usize) {
    page.open(path);
    if page.browser.attribute("#play", "data-runs") == "true" {
        page.activate("#play");
    }
    let keys: String =
        std::iter::once(key::HOME).chain(std::iter::repeat_n(key::RIGHT, events)).collect();
    page.browser.keys(&keys);
}

/// Completes the current lesson step's task with the help button, if the step has a task.
pub(crate) fn complete_task(page: &Page) {
    page.set_full_speed();
    if page.count("#lesson [data-action=lesson-help]") > 0 {
        page.activate("#lesson [data-action=lesson-help]");
        page.browser.wait_for("#lesson .task.done", TIMEOUT);
    }
}
