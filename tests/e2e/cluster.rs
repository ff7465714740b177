//! The Cluster tab against three real nodes.

use crate::imports::drop_file;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use raft_launcher::{Cluster, wait_until};
use std::fs;

pub(crate) const MAIN: &[Scenario] = scenarios![
    health_follows_failures_and_recovery,
    past_failover_is_explained_live_and_from_a_bundle,
];

const DEGRADED: &str = "Degraded: cannot lose another node";

fn health_follows_failures_and_recovery(page: &Page) {
    let (browser, mut cluster) = (&page.browser, start_cluster());
    let leader = cluster.leader();
    open(page, &cluster, leader, "");
    wait_for_health(page, "Healthy", "good");
    browser.wait_for(&row(leader, "leader"), TIMEOUT);
    browser.wait_for_text(".chart:nth-child(3) b", "1", TIMEOUT);
    browser.set_viewport((1366, 768));
    assert!(page.bottom("#charts") <= 768.0, "the charts are below the fold");
    assert!(browser.console().is_empty());
    let is_compressed = browser.script(
        "const wasm = performance.getEntriesByType('resource').find(e => /wasm$/.test(e.name)); \
         return String(wasm.encodedBodySize * 2 < wasm.decodedBodySize)",
    );
    assert_eq!(is_compressed, "true");
    page.assert_accessible("a healthy cluster");

    // The leader is also the node that served the page.
    cluster.kill(leader);
    wait_for_health(page, DEGRADED, "warning");
    browser.wait_for(&row(leader, "unreachable"), TIMEOUT);
    assert_dead_node_is_probed_without_websockets(page);

    let successor = cluster.leader();
    cluster.kill(successor);
    wait_for_health(page, "No quorum", "danger");
    browser.wait_for_text("#health", "Start stopped nodes", TIMEOUT);
    browser.wait_for_text("#cluster-events", "times until", TIMEOUT);
    page.assert_accessible("a lost quorum");

    // A background tab gets no animation frames.
    browser.script("requestAnimationFrame = () => 0; return ''");
    cluster.kill(cluster.running()[0]);
    wait_for_health(page, "This page cannot reach the cluster", "unknown");
    (1..=3).for_each(|id| cluster.start_node(id));
    wait_for_health(page, "Healthy", "good");
    leave(page);
}

fn past_failover_is_explained_live_and_from_a_bundle(page: &Page) {
    let (browser, mut cluster) = (&page.browser, start_cluster());
    let old = cluster.leader();
    cluster.kill(old);
    assert_eq!(cluster.cli(["set", "after", "failover"]).code, 0);
    let new = cluster.leader();
    let follower = cluster.running().into_iter().find(|id| *id != new).expect("two nodes run");
    open(page, &cluster, follower, &format!("#cluster/attach=ws://{}", cluster.address(new)));
    wait_for_health(page, DEGRADED, "warning");
    replay_failover(page, old, new);
    page.assert_accessible("a replay");

    browser.click("[data-action=fork]");
    browser.wait_for(&format!(".sandbox {}", stage_node(new, "leader")), TIMEOUT);
    browser.wait_for(&stage_node(old, "down"), TIMEOUT);
    assert!(!browser.attribute("link[rel=icon]", "href").contains("warning"));
    browser.script("history.back(); return ''");
    wait_for_health(page, DEGRADED, "warning");
    leave(page);

    let file = cluster.dir().join("bundle.json");
    cluster.cli(["bundle".as_ref(), file.as_os_str()]);
    page.open("/#cluster");
    page.assert_accessible("no cluster");
    drop_file(page, &fs::read_to_string(file).expect("the bundle was written"));
    browser.wait_for_text("title", &format!("Recording · {DEGRADED}"), TIMEOUT);
    replay_failover(page, old, new);
    browser.set_viewport((390, 844));
    browser.wait_for_paint();
    page.assert_accessible("a bundle on a phone");
}

/// Starts three nodes with one key. The long timeout keeps a busy browser from causing elections.
fn start_cluster() -> Cluster {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--election-timeout", "1000"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    assert_eq!(cluster.cli(["set", "key", "value"]).code, 0);
    cluster
}

fn open(page: &Page, cluster: &Cluster, node: u64, fragment: &str) {
    page.browser.open(&format!("http://{}/{fragment}", cluster.address(node)));
}

/// Leaves the page. The console may show failed connections to dead nodes, and nothing else.
fn leave(page: &Page) {
    page.browser.open("about:blank");
    for line in page.browser.console() {
        let text = line["message"].as_str().unwrap_or_default();
        assert!(text.contains("WebSocket") || text.contains("/livez - Failed to load"), "{line}");
    }
}

fn wait_for_health(page: &Page, title: &str, level: &str) {
    let browser = &page.browser;
    browser.wait_for_text("title", title, TIMEOUT);
    browser.wait_for_text("#health", title, TIMEOUT);
    browser.wait_for(&format!(".health[data-level={level}]"), TIMEOUT);
    browser.wait_for(&format!("link[rel=icon][href*={level}]"), TIMEOUT);
}

/// Reads the summary of the latest failover, steps through it, and scrubs back to its start.
fn replay_failover(page: &Page, old: u64, new: u64) {
    let browser = &page.browser;
    let title = format!("Node {new} took over from node {old}");
    for text in [&title, "stopped sending heartbeats", "Writes paused for "] {
        browser.wait_for_text("#last-election", text, TIMEOUT);
    }
    browser.wait_for_text("#cluster-events", &format!("Node {new} is elected"), TIMEOUT);
    browser.wait_for(".chart .election-line", TIMEOUT);
    browser.click("#last-election button");
    browser.wait_for(&stage_node(old, "leader"), TIMEOUT);
    for (node, role) in [(old, "unreachable"), (new, "candidate"), (new, "leader")] {
        wait_until(&format!("the replay shows node {node} as {role}"), || {
            page.activate("[data-action=next-event]");
            browser.wait_for_paint();
            page.count(&stage_node(node, role)) == 1
        });
    }
    browser.press_at(browser.point_of("#replay-slider", 0.005), "mouse");
    browser.wait_for(&stage_node(old, "leader"), TIMEOUT);
}

/// Browsers delay new WebSockets after a failed one, which would hide a node's return.
fn assert_dead_node_is_probed_without_websockets(page: &Page) {
    let sockets = page.browser.script_async(
        "let [probes, sockets] = [0, 0]; \
         WebSocket = new Proxy(WebSocket, \
             { construct: (Real, args) => (sockets++, new Real(...args)) }); \
         fetch = new Proxy(fetch, { apply: (real, _, args) => \
             (++probes == 4 && arguments[0](`${sockets}`), real(...args)) })",
    );
    assert_eq!(sockets, "0");
}

fn row(node: u64, role: &str) -> String {
    format!("#nodes [data-node='{node}'][data-role={role}]")
}

fn stage_node(node: u64, role: &str) -> String {
    format!(".node[data-node='{node}'][data-role={role}]")
}
