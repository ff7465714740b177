//! A tour of the page's states, shared by the screenshots and the accessibility sweep. Where
//! possible a state is defined by a step count, so that it is the same on every machine.

use crate::browser::key::ESCAPE;
use crate::imports::{drop_file, drop_files};
use crate::keys;
use crate::page::{Page, TIMEOUT};
use crate::single_file::HOMEWORK;
use raft_kv_launcher::{Cluster, WAIT_TIMEOUT};

/// A run with a leader, a committed write, a crashed node, and a write in flight at step 159.
pub(crate) const BUSY: &str = "/#sandbox/v1.seed=2.nodes=5\
    .do=3200000-set-x-1~4200000-crash-2~5000000-set-x-2~7000000-set-x-3";

/// Nine nodes in three partitions.
pub(crate) const NINE_NODES: &str =
    "/#sandbox/v1.seed=9.nodes=9.do=5000000-set-x-1~7000000-split-1-2-3~7000000-split-4-5-6";

/// Media features for the dark theme.
pub(crate) const DARK: &[(&str, &str)] = &[("prefers-color-scheme", "dark")];

/// Media features for high-contrast mode.
pub(crate) const FORCED: &[(&str, &str)] = &[("forced-colors", "active")];

/// A laptop's viewport.
pub(crate) const WIDE: (u32, u32) = (1440, 900);
/// The narrowest supported viewport.
pub(crate) const NARROW: (u32, u32) = (320, 640);

/// Calls `visit` in each state, with the state's name. `visit` must leave the page unchanged.
pub(crate) fn visit_every_state(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.browser.set_viewport(WIDE);
    learn_states(page, visit);
    sandbox_states(page, visit);
    lab_states(page, visit);
    challenge_states(page, visit);
    trace_states(page, visit);
    cluster_states(page, visit);
}

fn learn_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.open("/");
    visit("learn");
    page.activate("#lesson-button");
    visit("learn-lessons");
    page.open("/#learn/figure-8/3");
    visit("learn-logs");
    page.open("/#learn/log-replication/4/at=999999");
    page.browser.wait_for(".message-card", TIMEOUT);
    visit("learn-message");
    page.activate("#present");
    visit("learn-presentation");
}

fn sandbox_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    page.open_at_step(BUSY, 159);
    visit("sandbox");
    page.activate("#show-client");
    visit("sandbox-client");
    for (kind, keys) in [("node", "4"), ("link", "c"), ("message", "m")] {
        browser.keys(keys);
        assert_eq!(page.count(&format!("#stage .{kind}.selected")), 1, "{kind}");
        visit(&format!("sandbox-{kind}"));
    }
    page.activate("[data-action='entry:2']");
    browser.wait_for_text("#details h3", "Entry 2", TIMEOUT);
    visit("sandbox-entry");
    browser.keys(&ESCAPE.to_string());
    page.activate("#show-rules");
    visit("sandbox-rules");
    page.perform("go:100");
    page.perform("partition");
    visit("sandbox-branches");
    page.perform("write");
    page.perform("go:200");
    visit("sandbox-sides");
    page.activate("#present");
    visit("sandbox-presentation");
    page.open_at_step(NINE_NODES, 400);
    visit("sandbox-nine-nodes");
    page.activate("[popovertarget=help]");
    visit("help");
    page.open("/#sandbox/v1.seed=x");
    visit("sandbox-invalid-link");
    page.open_at_step(&BUSY.replacen('/', "/?embed=1", 1), 159);
    visit("sandbox-embedded");
}

fn lab_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.open("/#sandbox");
    page.perform("demo:half");
    page.set_full_speed();
    page.browser.wait_for("#play[data-playing=false]", TIMEOUT);
    visit("sandbox-harm");
    page.activate("#open-lab");
    for section in ["lab-timing", "lab-bugs", "lab-search", "lab-checks", "lab-files"] {
        page.activate(&format!("#{section} summary"));
        visit(section);
    }
}

fn challenge_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.open("/#sandbox/challenges");
    page.perform("start");
    visit("challenges");
    page.activate("[data-action='challenge:lost-write']");
    page.activate("[data-action=hint]");
    visit("challenge");
    page.open("/#sandbox/challenges/choose-the-leader");
    page.perform("do:fire-3");
    page.activate("#play");
    page.browser.wait_for("#verdict.solved", TIMEOUT);
    visit("challenge-solved");
    drop_files(page, &[("week-3.challenge", HOMEWORK)]);
    page.browser.wait_for_text("#challenge h2", "Week 3", TIMEOUT);
    visit("challenge-from-a-file");
}

fn trace_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    page.open("/#trace");
    visit("trace-start");
    page.activate("#trace-format summary");
    visit("trace-format");
    drop_file(page, r#"{"node":1,"event":"state"}"#);
    page.browser.wait_for_text("#trace-error", "`term`", TIMEOUT);
    visit("trace-malformed");
    drop_file(page, r#"{"node":1,"event":"state","term":1,"role":"leader"}"#);
    page.browser.wait_for(".trace-verdict.passed", TIMEOUT);
    page.activate("#trace-notes summary");
    visit("trace-passed");
    page.open("/#trace/compares-lengths");
    visit("trace-broken");
    page.open("/#trace/refuses-equal-logs");
    visit("trace-failed-test");
}

fn cluster_states(page: &Page, visit: &mut dyn FnMut(&str)) {
    let browser = &page.browser;
    page.open("/#cluster");
    visit("cluster-static");
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    assert_eq!(cluster.cli(["set", "greeting", "hello"]).code, 0);
    let follower = cluster.running().into_iter().find(|id| *id != leader).expect("three nodes run");
    browser.open(&format!("http://{}/", cluster.address(follower)));
    browser.wait_for_text("#health", "Healthy", WAIT_TIMEOUT);
    visit("cluster");
    cluster.kill(leader);
    browser.wait_for_text("#health", "Degraded", WAIT_TIMEOUT);
    visit("cluster-degraded");
    for (path, section, text) in [
        (format!("node/{follower}"), "#node-details", "Uptime"),
        ("checks".to_owned(), "#health-checks", "unreachable"),
        ("clients".to_owned(), "#top-clients", "anonymous"),
    ] {
        page.activate(&format!("[href='#cluster/{path}']"));
        browser.wait_for_text(section, text, WAIT_TIMEOUT);
        visit(&format!("cluster-{}", path.split('/').next().unwrap_or_default()));
    }
    browser.script("location.hash = 'cluster/runbook/lost-quorum'; return ''");
    browser.wait_for_text("#runbook", "Lost quorum", WAIT_TIMEOUT);
    visit("cluster-runbook");
    page.activate("nav [href='#cluster/keys']");
    browser.wait_for_text("#keys", "greeting", WAIT_TIMEOUT);
    visit("cluster-keys");
    key_states(page, &cluster, visit);
    // Discard the failed connections to the killed node, which the browser logs.
    browser.open("about:blank");
    browser.console();
}

/// Continues in the key browser of a cluster at revision 2.
fn key_states(page: &Page, cluster: &Cluster, visit: &mut dyn FnMut(&str)) {
    for command in [
        r#"set app/config {"color":"blue"}"#,
        "set app/secrets/db hunter2",
        "set app/old gone",
        r#"set app/config {"color":"green"}"#,
        "delete app/old",
    ] {
        keys::run(cluster, command);
    }
    let mut show = |name: &str, link: &str, button: Option<&str>, text: &str| {
        page.browser.script(&format!("location.hash = 'cluster/keys{link}'; return ''"));
        button.inspect(|button| keys::click(page, ".key-detail", button));
        page.browser.wait_for_text("#keys", text, WAIT_TIMEOUT);
        visit(name);
        if button.is_some() {
            keys::click(page, "#keys dialog", "Cancel");
        }
    };
    show("keys-folder", "/app/", None, "Written");
    show("keys-delete-prefix", "/app/", Some("Delete keys"), "2 to delete");
    show("keys-search", "?search=con", None, "Found 1");
    show("keys-diff", "/app/config?diff=previous", None, "From revision 3 to 6");
    show("keys-secret", "/app/secrets/db", None, "masked");
    show("keys-earlier", "/app/?at=5", None, "1 deleted, 1 changed");
    show("keys-revert", "/app/?at=5", Some("Revert"), "1 to create");
    keys::run(cluster, "compact 6");
    show("keys-compacted", "?at=5", None, "since the compacted revision 5");
}
