//! The live view: the page as a real node serves it, showing that node's cluster.

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::page::Page;
use crate::{Scenario, scenarios};
use std::time::{Duration, Instant};

pub(crate) const MAIN: &[Scenario] = scenarios![live_view_shows_a_killed_leader_and_its_successor];

fn live_view_shows_a_killed_leader_and_its_successor(page: &Page) {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    assert_eq!(cluster.cli(["set", "secret-key", "secret-value"]).code, 0);
    // Load the page from a follower, which keeps serving it after the leader is killed.
    let follower = cluster.running().into_iter().find(|id| *id != leader).expect("three nodes run");
    let browser = &page.browser;
    browser.open(&format!("http://{}/", cluster.address(follower)));
    let role = |id: u64, role: &str| format!(".node.{role}[data-node='{id}']");
    browser.wait_for(&role(leader, "leader"), WAIT_TIMEOUT);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", WAIT_TIMEOUT);
    assert!(browser.console().is_empty(), "{:#?}", browser.console());
    let compressed = "const wasm = performance.getEntriesByType('resource').find(e => \
        /wasm$/.test(e.name)); \
                      return String(wasm.encodedBodySize * 2 < wasm.decodedBodySize)";
    assert_eq!(browser.script(compressed), "true", "a node serves the page compressed");

    cluster.kill(leader);
    let killed = Instant::now();
    browser.wait_for(&role(leader, "silent"), WAIT_TIMEOUT);
    let delay = killed.elapsed();
    assert!(delay < Duration::from_secs(1), "the page noticed the kill only after {delay:?}");
    browser.wait_for(".node.leader", WAIT_TIMEOUT);
    let successor = browser.attribute(".node.leader", "data-node");
    assert_ne!(successor, leader.to_string());
    browser.click("[data-action='panel:story']");
    browser.wait_for_text("#story", "stands for election in term ", WAIT_TIMEOUT);
    browser.wait_for_text("#story", "is not heard from: it crashed", WAIT_TIMEOUT);
    browser.wait_for_text("#attached", "quorum: 2 of 3 heard from", WAIT_TIMEOUT);
    assert!(!browser.script("return document.body.innerHTML").contains("secret"));

    // The page probes the dead node with `fetch` and opens no WebSocket, because browsers delay new
    // WebSockets after a failed one.
    let sockets = browser.script_async(
        "let [probes, sockets] = [0, 0]; \
         WebSocket = new Proxy(WebSocket, \
             { construct: (Real, args) => (sockets++, new Real(...args)) }); \
         fetch = new Proxy(fetch, { apply: (real, _, args) => \
             (++probes == 2 && arguments[0](`${sockets}`), real(...args)) })",
    );
    assert_eq!(sockets, "0");

    // Pausing freezes the view at the current time. The keys that inject faults have no effect.
    browser.keys("]]]]]");
    browser.click("#play");
    browser.wait_for("#attached .frozen", WAIT_TIMEOUT);
    let fraction = browser.script(
        "const whole = scrub.getBoundingClientRect(); \
         const lines = [...scrub.querySelectorAll('.now')].map((line) => \
             line.getBoundingClientRect().x); \
         return `${(Math.min(...lines) - whole.x) / whole.width}`",
    );
    let is_near_end = (0.8..1.0).contains(&fraction.parse::<f64>().expect("a fraction"));
    assert!(is_near_end, "pausing moved the current time to {fraction} of the timeline");
    let is_after_page_load = browser.script(
        "const opened = new Date(performance.timeOrigin); \
         const shown = new Date(opened).setHours(...events.textContent.slice(3).split(':')); \
         return `${(shown - opened + 864e5) % 864e5 <= performance.now() + 1000}`",
    );
    assert_eq!(is_after_page_load, "true", "the time of day is {}", browser.text("#events"));
    browser.keys("K");
    browser.keys("L");
    assert_eq!(browser.attribute("#play", "data-runs"), "false");
    browser.click("#play");
    cluster.start_node(leader);
    browser.wait_for(&role(leader, "follower"), WAIT_TIMEOUT);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", WAIT_TIMEOUT);

    // Fork the cluster into a simulation with the same leader, crash that leader, and go back.
    browser.click("#dock [data-action=fork]");
    browser.wait_for(&format!(".node.leader[data-node='{successor}']"), WAIT_TIMEOUT);
    assert!(browser.text("#sentence").contains("Keys and values are not copied"));
    browser.click("#dock [data-action=crash-leader]");
    browser.wait_for(&format!(".node.down[data-node='{successor}']"), WAIT_TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for("#attached .on-air", WAIT_TIMEOUT);
    browser.wait_for(".node.leader", WAIT_TIMEOUT);
    assert_eq!(browser.attribute(".node.leader", "data-node"), successor);
    // The events from before the fork are still listed.
    browser.wait_for_text("#story", "stands for election in term ", WAIT_TIMEOUT);
    // The browser logs failed connections to the killed node. No other message is allowed.
    for line in browser.console() {
        let text = line["message"].as_str().unwrap_or_default();
        assert!(text.contains("WebSocket") || text.contains("/livez - Failed to load"), "{line}");
    }

    // A link can name the node that the page connects to first.
    browser.open("about:blank");
    let link =
        format!("http://{}/#attach=ws://{}", cluster.address(follower), cluster.address(leader));
    browser.open(&link);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", WAIT_TIMEOUT);
    browser.wait_for(&format!(".node.leader[data-node='{successor}']"), WAIT_TIMEOUT);
}
