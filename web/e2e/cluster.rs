//! The Cluster tab against three real nodes.

use crate::browser::key;
use crate::imports::drop_file;
use crate::keys;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use raft_kv_launcher::{Cluster, Node, cli_command, wait_until};
use std::fs;

pub(crate) const MAIN: &[Scenario] = scenarios![
    health_follows_failures_and_recovery,
    logs_show_a_write_and_a_node_that_falls_behind_and_catches_up,
    past_failover_is_explained_live_and_from_a_bundle,
    console_works_over_tls_through_one_port,
    outage_of_all_nodes_is_explained_and_has_a_link,
    empty_node_advises_the_restore_of_its_archive,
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
    browser.wait_for_text("#health", "with their data directories", TIMEOUT);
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

fn logs_show_a_write_and_a_node_that_falls_behind_and_catches_up(page: &Page) {
    let (browser, mut cluster) = (&page.browser, start_cluster());
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    open(page, &cluster, leader, "");
    assert_eq!(cluster.cli(["set", "app/color", "blue"]).code, 0);
    (1..=3).for_each(|id| browser.wait_for(&entry(id, "set color; on disk, committed"), TIMEOUT));
    browser.set_viewport((390, 844));
    browser.wait_for_paint();
    assert!(page.bottom("#cluster-logs") <= 844.0, "the logs are below the fold");

    cluster.kill(follower);
    assert_eq!(cluster.cli(["delete", "app/color"]).code, 0);
    browser.wait_for(&entry(leader, "delete color; on disk, committed"), TIMEOUT);
    browser.wait_for(&entry(follower, "set color; on disk, committed"), TIMEOUT);
    assert_eq!(page.count(&entry(follower, "delete color")), 0);
    page.assert_accessible("the log of a dead node");
    cluster.start_node(follower);
    browser.wait_for(&entry(follower, "delete color; on disk, committed, applied"), TIMEOUT);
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

fn console_works_over_tls_through_one_port(page: &Page) {
    let (browser, mut cluster) = (&page.browser, Cluster::prepare());
    cluster.use_tls();
    cluster.hide_addresses();
    let mut cluster = start(cluster);
    cluster.make_leader(2);
    let own_page = format!("https://{}/", cluster.address(1));
    browser.open(&own_page);
    wait_for_health(page, "The connection is refused", "unknown");
    browser.wait_for_text("#health", "requires a client certificate", TIMEOUT);
    page.assert_accessible("a refused connection");

    let mut command = cli_command();
    command.envs(cluster.environment()).args(["--cluster", cluster.address(1), "ui"]);
    let ui = Node::spawn(&mut command);
    browser.open(&ui.lines.wait_for("the address", |line| line.starts_with("http://")));
    wait_for_health(page, "Healthy", "good");
    assert_eq!(browser.script("return location.search"), "", "a shared link must lack the key");
    browser.wait_for(&entry(3, "set key"), TIMEOUT);
    browser.click("#nodes [data-node='3'] a");
    browser.wait_for_text("#node-details", "expires in", TIMEOUT);
    browser.wait_for_text(".chart:nth-child(3)", "Keys, node 3", TIMEOUT);
    browser.wait_for_text(".chart:nth-child(3) b", "1", TIMEOUT);
    page.assert_accessible("a node's details");
    browser.click("[href='#cluster/clients']");
    browser.wait_for_text("#top-clients tr:has(.console-mark)", "root", TIMEOUT);
    browser.wait_for("#clients-remark:empty", TIMEOUT);
    wait_until("the page names the folder that is read", || {
        cluster.cli(["get", "busy/key"]);
        browser.text("#top-prefixes").contains("busy/")
    });
    browser.click("#top-prefixes [data-action='sort:reads']");
    browser.wait_for_text("#top-clients [aria-sort=descending]", "Reads/s", TIMEOUT);
    page.assert_accessible("the clients");
    leave(page);
    drop(ui);

    // With users, a browser needs no certificate, and the node itself relays.
    let password = cluster.dir().join("password");
    fs::write(&password, "sesame").expect("the directory is writable");
    for user in ["root", "ann"] {
        let mut command = cli_command();
        command.envs(cluster.environment()).args(["user", "add", user, "--password-stdin"]);
        command.stdin(fs::File::open(&password).expect("the file was written"));
        assert!(command.output().expect("raft-cli runs").status.success());
    }
    for command in [
        "role add app",
        "role grant app read app/ --prefix",
        "user grant-role ann app",
        "auth enable",
        "set app/color blue",
        "set payroll 7",
    ] {
        keys::run(&cluster, command);
    }
    browser.open(&format!("{own_page}#cluster/checks"));
    browser.wait_for("#login:not([hidden])", TIMEOUT);
    browser.type_into("#login-user", "ann");
    browser.type_into("#login-password", &format!("sesame{}", key::ENTER));
    wait_for_health(page, "Healthy", "good");
    cluster.kill(3);
    wait_for_health(page, DEGRADED, "warning");
    browser.wait_for_text("[data-check=nodes]", "Node 3 is unreachable", TIMEOUT);
    page.assert_accessible("the checks");
    browser.click("nav [href='#cluster'].button");
    for id in [1, 2] {
        browser.wait_for(&entry(id, "set color"), TIMEOUT);
        browser.wait_for(&entry(id, "(hidden)"), TIMEOUT);
    }
    assert_eq!(page.count("#logs [title*=payroll]"), 0);
    leave(page);
}

fn outage_of_all_nodes_is_explained_and_has_a_link(page: &Page) {
    let (browser, mut cluster) = (&page.browser, start_cluster());
    for id in 1..=3 {
        wait_until("the node has recorded the key", || {
            let history = fs::read_to_string(cluster.data_dir(id).join("member/raft-kv.history"));
            history.is_ok_and(|text| text.contains(r#""keys":1"#))
        });
    }
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    open(page, &cluster, 1, "");
    for text in ["Last outage", "UTC", "All nodes were down for", "stopped without a shutdown"] {
        browser.wait_for_text("#last-incident", text, TIMEOUT);
    }
    browser.click("#last-incident button");
    browser.wait_for_text("#replay-title", "Replay at", TIMEOUT);
    let link = browser.script("return location.href");
    browser.open("about:blank");
    browser.open(&link);
    browser.wait_for_text("#replay-title", "Replay at", TIMEOUT);
    wait_until("the replay reaches a stop", || {
        page.activate("[data-action=next-event]");
        browser.wait_for_paint();
        browser.text("#replay-caption").contains("stops without a shutdown")
    });
    leave(page);
}

fn empty_node_advises_the_restore_of_its_archive(page: &Page) {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--archive", "s3://backups/db"]);
    cluster.start_node(1);
    wait_until("the node responds", || cluster.cli(["status"]).code == 0);
    open(page, &cluster, 1, "");
    wait_for_health(page, "No cluster", "danger");
    // Without TLS, raft-cli cannot prove to an empty node that it is root.
    page.browser.wait_for_text("#health", "raft-kv restore s3://backups/db", TIMEOUT);
    leave(page);
}

/// Starts three nodes with one key. The long timeout keeps a busy browser from causing elections.
fn start_cluster() -> Cluster {
    start(Cluster::prepare())
}

fn start(mut cluster: Cluster) -> Cluster {
    cluster.add_flags(["--election-timeout", "1000"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    assert_eq!(cluster.cli(["set", "key", "value"]).code, 0);
    cluster
}

fn open(page: &Page, cluster: &Cluster, node: u64, fragment: &str) {
    page.browser.open(&format!("http://{}/{fragment}", cluster.address(node)));
}

/// Leaves the page. The console may show failed connections, and nothing else.
fn leave(page: &Page) {
    page.browser.open("about:blank");
    for line in page.browser.console() {
        let text = line["message"].as_str().unwrap_or_default();
        assert!(
            ["WebSocket", "/livez - Failed to load", "/v1/client - Failed to load"]
                .iter()
                .any(|it| text.contains(it)),
            "{line}"
        );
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
        browser.wait_for_text("#last-incident", text, TIMEOUT);
    }
    browser.wait_for_text("#cluster-events", &format!("Node {new} is elected"), TIMEOUT);
    browser.wait_for(".chart .incident-line", TIMEOUT);
    browser.click("#last-incident button");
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

/// A cell of a node's log whose description contains `text`.
fn entry(node: u64, text: &str) -> String {
    format!("#logs tbody tr:nth-child({node}) [title*='{text}']")
}

fn stage_node(node: u64, role: &str) -> String {
    format!(".node[data-node='{node}'][data-role={role}]")
}
