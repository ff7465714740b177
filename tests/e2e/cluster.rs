//! The page that a node serves, which shows its cluster.

use crate::harness::{Cluster, PATIENCE};
use crate::page::Page;
use crate::{Scene, scenes};
use std::time::{Duration, Instant};

pub(crate) const SCENES: &[Scene] =
    scenes![killing_a_real_leader_is_seen_within_a_second_and_then_the_next];

fn killing_a_real_leader_is_seen_within_a_second_and_then_the_next(page: &Page) {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    assert_eq!(cluster.cli(["set", "secret-key", "secret-value"]).code, 0);
    // The page of a node that stays, so that nothing but the leader is gone.
    let follower = cluster.running().into_iter().find(|id| *id != leader).expect("three nodes run");
    let browser = &page.browser;
    browser.open(&format!("http://{}/", cluster.address(follower)));
    let role = |id: u64, role: &str| format!(".node.{role}[data-node='{id}']");
    browser.wait_for(&role(leader, "leader"), PATIENCE);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", PATIENCE);
    assert!(browser.console().is_empty(), "{:#?}", browser.console());
    let compressed = "const wasm = performance.getEntriesByType('resource').find(e => /wasm$/.test(e.name)); \
                      return String(wasm.encodedBodySize * 2 < wasm.decodedBodySize)";
    assert_eq!(browser.script(compressed), "true", "a node sends its page compressed");

    cluster.kill(leader);
    let killed = Instant::now();
    browser.wait_for(&role(leader, "silent"), PATIENCE);
    let seen = killed.elapsed();
    assert!(seen < Duration::from_secs(1), "seen only after {seen:?}");
    browser.wait_for(".node.leader", PATIENCE);
    let next = browser.attribute(".node.leader", "data-node");
    assert_ne!(next, leader.to_string());
    browser.click("[data-act='panel:story']");
    browser.wait_for_text("#story", "stands for election in term ", PATIENCE);
    browser.wait_for_text("#story", "is not heard from: it crashed", PATIENCE);
    browser.wait_for_text("#attached", "quorum: 2 of 3 heard from", PATIENCE);
    assert!(!browser.script("return document.body.innerHTML").contains("secret"));

    // No WebSocket fails meanwhile: a browser would hold back the next for it.
    let sockets = browser.script_later(
        "let [knocks, sockets] = [0, 0]; \
         WebSocket = new Proxy(WebSocket, { construct: (Real, given) => (sockets++, new Real(...given)) }); \
         fetch = new Proxy(fetch, { apply: (real, _, given) => (++knocks == 2 && arguments[0](`${sockets}`), real(...given)) })",
    );
    assert_eq!(sockets, "0");

    // Frozen, it shows a moment; and what commands simulated nodes is nowhere.
    browser.keys("]]]]]");
    browser.click("#play");
    browser.wait_for("#attached .frozen", PATIENCE);
    let share = browser.script(
        "const whole = scrub.getBoundingClientRect(); \
         const lines = [...scrub.querySelectorAll('.now')].map((line) => line.getBoundingClientRect().x); \
         return `${(Math.min(...lines) - whole.x) / whole.width}`",
    );
    let is_full = (0.8..1.0).contains(&share.parse::<f64>().expect("a share"));
    assert!(is_full, "what was in view is gone: the present has moved to {share} of the timeline");
    let is_since_it_opened = browser.script(
        "const opened = new Date(performance.timeOrigin); \
         const shown = new Date(opened).setHours(...events.textContent.slice(3).split(':')); \
         return `${(shown - opened + 864e5) % 864e5 <= performance.now() + 1000}`",
    );
    assert_eq!(is_since_it_opened, "true", "the time of day is {}", browser.text("#events"));
    browser.keys("K");
    browser.keys("L");
    assert_eq!(browser.attribute("#play", "data-runs"), "false");
    browser.click("#play");
    cluster.start_node(leader);
    browser.wait_for(&role(leader, "follower"), PATIENCE);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", PATIENCE);

    // A simulation with the same node leading, to be broken without harm; and back to the cluster.
    browser.click("#dock [data-act=fork]");
    browser.wait_for(&format!(".node.leader[data-node='{next}']"), PATIENCE);
    assert!(browser.text("#sentence").contains("Keys and values are not copied"));
    browser.click("#dock [data-act=crash-leader]");
    browser.wait_for(&format!(".node.down[data-node='{next}']"), PATIENCE);
    browser.script("history.back(); return ''");
    browser.wait_for("#attached .on-air", PATIENCE);
    browser.wait_for(".node.leader", PATIENCE);
    assert_eq!(browser.attribute(".node.leader", "data-node"), next);
    // What was seen of it before is still there.
    browser.wait_for_text("#story", "stands for election in term ", PATIENCE);
    // The browser itself notes that a node that was killed does not answer; nothing else may be there.
    for line in browser.console() {
        let text = line["message"].as_str().unwrap_or_default();
        assert!(text.contains("WebSocket") || text.contains("/livez - Failed to load"), "{line}");
    }

    // A link can name the node that the page asks first.
    browser.open("about:blank");
    let link =
        format!("http://{}/#attach=ws://{}", cluster.address(follower), cluster.address(leader));
    browser.open(&link);
    browser.wait_for_text("#attached", "quorum: 3 of 3 heard from", PATIENCE);
    browser.wait_for(&format!(".node.leader[data-node='{next}']"), PATIENCE);
}
