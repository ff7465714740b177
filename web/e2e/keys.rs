//! The key browser and the log-in, against three real nodes.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use raft_kv_launcher::{Cluster, Node, cli_command, wait_until};
use std::fs::{self, File};

pub(crate) const MAIN: &[Scenario] = scenarios![
    key_browser_pages_edits_and_survives_its_node,
    key_browser_obeys_the_permissions_of_a_login,
    key_browser_reverts_a_deleted_folder_and_links_to_its_past,
    key_browser_under_the_cli_undoes_a_change_from_the_archive,
];

const ENTER: &str = "\u{e007}";
const ESCAPE: &str = "\u{e00c}";
const MARKUP: &str = "\"><img src=x onerror=alert(1)>";

fn key_browser_pages_edits_and_survives_its_node(page: &Page) {
    let mut cluster = Cluster::start();
    let put = |index| format!(r#"{{"put":{{"key":"many/{index:02}","value":""}}}}"#);
    let puts: Vec<_> = (0..60).map(put).collect();
    run_with_input(&cluster, "txn", &format!(r#"{{"success":[{}]}}"#, puts.join(",")));
    run(&cluster, r#"set app/config {"color":"blue"}"#);
    assert_eq!(cluster.cli(["set", MARKUP, MARKUP]).code, 0);
    open(page, &cluster, "cluster/keys");

    browse(page);
    edit_with_a_conflict(page, &cluster);
    edit_text_with_crlf(page, &cluster);
    delete(page, &cluster);
    show_an_election(page, &cluster);

    cluster.kill(1);
    cluster.leader();
    run(&cluster, "set app/after-failover yes");
    click(page, "#keys-modes", "Browse");
    expect(page, ".key-tree", "after-failover");
    click(page, "#keys-modes", "New key");
    page.browser.type_into("#editor-key", "app/created");
    page.browser.type_into("#editor-value", "by the page");
    click(page, "#keys dialog", "Create");
    expect(page, ".key-detail", "by the page");
    assert_eq!(run(&cluster, "get app/created"), "by the page");
    leave(page);
}

fn browse(page: &Page) {
    click(page, ".key-tree", MARKUP);
    expect(page, ".key-detail pre", MARKUP);
    assert_eq!(page.count("#keys img"), 0);

    click(page, ".key-tree", "many/");
    expect(page, ".key-tree ul", "49");
    assert_eq!(page.count(".key-tree li"), 50);
    click(page, ".key-tree", "Next");
    expect(page, ".key-tree ul", "59");
    assert_eq!(page.count(".key-tree li"), 10);

    page.browser.type_into("#keys-prefix", &format!("app/{ENTER}"));
    click(page, ".key-tree", "config");
    expect(page, ".key-detail pre", "{\n  \"color\": \"blue\"\n}");
    page.assert_accessible("a selected key");
}

fn edit_with_a_conflict(page: &Page, cluster: &Cluster) {
    click(page, ".key-detail", "Edit");
    page.browser.type_into("#editor-value", "mine");
    run(cluster, "set app/config theirs");
    expect(page, ".key-feed li:nth-child(2)", "config");
    expect(page, ".key-detail pre", "theirs");
    click(page, "#keys dialog", "Save");
    expect(page, "#editor-message", "The stored value is JSON");
    click(page, "#keys dialog", "Save anyway");
    expect(page, "#editor-message", "Conflict");
    expect(page, "#editor-preview ins", "theirs");
    assert_eq!(run(cluster, "get app/config"), "theirs");
    page.assert_accessible("a conflict");

    page.browser.keys(ESCAPE);
    click(page, "#keys-status", "Continue editing");
    page.browser.wait_for("#keys dialog[open]", TIMEOUT);
    click(page, "#keys dialog", "Save");
    click(page, "#keys dialog", "Save anyway");
    click(page, "#keys dialog", "Continue from revision");
    click(page, "#keys dialog", "Save");
    expect(page, ".key-detail pre", "mine");
    assert_eq!(run(cluster, "get app/config"), "mine");
}

/// Only a browser shows what a text area does to a value.
fn edit_text_with_crlf(page: &Page, cluster: &Cluster) {
    run(cluster, "set app/config \u{feff}می\u{200c}خواهم\r\nb\nc\r\nd");
    expect(page, ".key-detail pre", "می\u{200c}خواهم");
    click(page, ".key-detail", "Edit");
    page.browser.wait_for("#keys dialog[open]", TIMEOUT);
    page.browser.script("document.querySelector('#editor-value').value += '!'; return ''");
    click(page, "#keys dialog", "Save");
    expect(page, ".key-detail pre", "d!");
    assert_eq!(run(cluster, "--raw get app/config"), "\u{feff}می\u{200c}خواهم\r\nb\nc\r\nd!");
    run(cluster, "set app/config mine");
    expect(page, ".key-detail pre", "mine");
}

fn delete(page: &Page, cluster: &Cluster) {
    click(page, ".key-detail", "Delete");
    page.browser.keys(ESCAPE);
    page.browser.wait_for("#editor-heading:empty", TIMEOUT);
    assert_eq!(run(cluster, "get app/config"), "mine");
    click(page, ".key-detail", "Delete");
    click(page, "#keys dialog", "Delete");
    expect(page, ".key-detail", "does not exist now");
    assert_eq!(run(cluster, "list app/"), "");
}

fn show_an_election(page: &Page, cluster: &Cluster) {
    let campaign = |name| {
        Node::spawn(cli_command().envs(cluster.environment()).args(["elect", "primary", name]))
    };
    click(page, "#keys-modes", "Leases and locks");
    let _leader = campaign("first");
    expect(page, ".key-locks", "Fencing token");
    let _waiter = campaign("second");
    page.browser.wait_for(".key-locks td:nth-child(3) button", TIMEOUT);
    assert_eq!(page.browser.text(".key-locks td:nth-child(2) code"), "first");
    page.assert_accessible("leases and locks");
}

fn key_browser_reverts_a_deleted_folder_and_links_to_its_past(page: &Page) {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.start_node(1);
    for command in ["set app/a 1", "set app/b 2", "delete app/ --prefix", "set app/c 3"] {
        run(&cluster, command);
    }
    open(page, &cluster, "cluster/keys/app/");
    expect(page, ".key-feed li:nth-child(2)", "Deleted 2 keys");
    click(page, ".key-feed li:nth-child(2)", "Before");
    expect(page, ".key-folder", "2 deleted, 1 created");
    assert_eq!(page.fragment(), "#cluster/keys/app/?at=3");

    click(page, ".key-folder", "Revert");
    expect(page, "#editor-message", "1 to delete, 0 to change, 2 to create");
    run(&cluster, "set app/c later");
    click(page, "#keys dialog", "Revert");
    expect(page, "#editor-message", "Put back 2 keys at revision 7, and skipped 1");
    click(page, "#keys dialog", "Close");
    expect(page, ".key-feed li:nth-child(1)", "Put 2 keys");
    click(page, ".key-feed li:nth-child(3)", "Undo");
    expect(page, "#editor-message", "1 in conflict");
    click(page, "#keys dialog", "Include conflicts");
    expect(page, "#editor-message", "1 to overwrite");
    click(page, "#keys dialog", "Undo");
    expect(page, "#notice", "Deleted 1 key");
    assert_eq!(run(&cluster, "list app/"), "app/a\t1\napp/b\t2");

    assert_eq!(page.fragment(), "#cluster/keys/app/");
    page.browser.script("history.back(); return ''");
    expect(page, ".key-folder", "as they were at revision 3");
    leave(page);
}

fn key_browser_under_the_cli_undoes_a_change_from_the_archive(page: &Page) {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--undo-retention", "off"]);
    cluster.start_node(1);
    let url = format!("file://{}/archive", cluster.dir().display());
    let backup = format!("backup {url}");
    for command in ["set a/1 x", "set a/2 y", "delete a/ --prefix", &backup, "compact", "set b z"] {
        run(&cluster, command);
    }
    let ui = Node::spawn(cli_command().envs(cluster.environment()).args(["ui", "--from", &url]));
    let address = ui.lines.wait_for("the address", |line| line.starts_with("http://"));
    page.browser.open(&format!("{address}#cluster/keys"));
    click(page, ".key-feed", "Older");
    expect(page, ".key-feed li", "Deleted 2 keys in a/");
    click(page, ".key-feed li", "Undo");
    expect(page, "#editor-message", "2 to create");
    click(page, "#keys dialog", "Undo");
    expect(page, "#notice", "Put back 2 keys");
    assert_eq!(run(&cluster, "list"), "a/1\tx\na/2\ty\nb\tz");
    leave(page);
}

fn key_browser_obeys_the_permissions_of_a_login(page: &Page) {
    let cluster = cluster_with_a_restricted_user();
    let browser = &page.browser;
    open(page, &cluster, &format!("cluster/attach=ws://{}", cluster.address(2)));
    expect(page, "#login:not([hidden])", "To protect your password");
    assert_eq!(page.count("#login form[hidden]"), 1, "a link must not choose who gets a password");

    open(page, &cluster, "cluster/keys");
    browser.wait_for("#login:not([hidden])", TIMEOUT);
    browser.type_into("#login-user", "ann");
    browser.type_into("#login-password", &format!("wrong{ENTER}"));
    expect(page, "#login-message", "Wrong user name or password");
    page.assert_accessible("the log-in form");
    browser.type_into("#login-password", &format!("sesame{ENTER}"));
    expect(page, "#account", "ann");
    expect(page, ".key-tree ul", "app/");
    assert_eq!(page.count(".key-tree li"), 1);
    let stored = "return location.search + location.hash + document.cookie + \
                  Object.keys({ ...localStorage, ...sessionStorage })";
    assert_eq!(browser.script(stored), "#cluster/keys");

    click(page, ".key-tree", "app/");
    click(page, ".key-tree", "motto");
    browser.type_into("#keys-prefix", &format!("private/{ENTER}"));
    expect(page, ".key-tree", "Permission denied");
    browser.script("history.back(); return ''");
    click(page, ".key-detail", "Edit");
    browser.type_into("#editor-value", "confidential draft");

    // A new password ends the token. The draft returns after the next log-in.
    run_with_input(&cluster, "user passwd ann --password-stdin", "changed");
    expect(page, "#login:not([hidden])", "expired");
    browser.wait_for("#keys dialog:not([open])", TIMEOUT);
    browser.type_into("#login-password", &format!("changed{ENTER}"));
    // The keys were cleared, so they show that the connection is back.
    expect(page, ".key-tree ul", "motto");
    browser.wait_for("#keys-status:empty ~ dialog[open]", TIMEOUT);
    let draft = || browser.script("return document.querySelector('#editor-value').value");
    assert_eq!(draft(), "confidential draft");
    click(page, "#keys dialog", "Save");
    expect(page, "#editor-message", "Permission denied");
    click(page, "#keys dialog", "Cancel");
    click(page, "#keys-status", "Discard");

    click(page, "#account", "Log out");
    browser.wait_for("#login:not([hidden])", TIMEOUT);
    let content = browser.text("main") + &draft();
    for secret in ["confidential", "motto", cluster.address(2)] {
        assert!(!content.contains(secret), "{secret} remains after the log-out: {content}");
    }
    leave(page);
}

/// The user `ann` may only read the prefix `app/`.
fn cluster_with_a_restricted_user() -> Cluster {
    let mut cluster = Cluster::start();
    run(&cluster, "set app/motto confidential");
    run(&cluster, "set private/key hidden");
    run_with_input(&cluster, "user add root --password-stdin", "admin");
    run_with_input(&cluster, "user add ann --password-stdin", "sesame");
    run(&cluster, "role add reader");
    run(&cluster, "role grant reader read app/ --prefix");
    run(&cluster, "user grant-role ann reader");
    run(&cluster, "auth enable");
    cluster.log_in_as("root:admin");
    cluster
}

/// Runs a `raft-cli` command that must succeed, and returns its output.
pub(crate) fn run(cluster: &Cluster, command: &str) -> String {
    let output = cluster.cli(command.split(' '));
    let (code, stdout, stderr) = output.all();
    assert_eq!(code, 0, "{command}: {stderr}");
    stdout.trim_end().to_owned()
}

fn run_with_input(cluster: &Cluster, command: &str, input: &str) {
    let path = cluster.dir().join("input");
    fs::write(&path, input).unwrap();
    let mut cli = cli_command();
    cli.envs(cluster.environment()).args(command.split(' ')).stdin(File::open(path).unwrap());
    let output = cli.output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

/// Loads the page from node 1.
fn open(page: &Page, cluster: &Cluster, fragment: &str) {
    page.browser.open("about:blank");
    page.browser.open(&format!("http://{}/#{fragment}", cluster.address(1)));
}

/// Waits until an element exists and contains `text`.
fn expect(page: &Page, selector: &str, text: &str) {
    let script = format!("return document.querySelector({selector:?})?.textContent ?? ''");
    let shows_text = || page.browser.script(&script).contains(text);
    wait_until(&format!("{selector} shows {text:?}"), shows_text);
}

/// Waits for a visible button within `scope` whose text starts with `label`, and clicks it.
pub(crate) fn click(page: &Page, scope: &str, label: &str) {
    let script = format!(
        "const button = [...document.querySelectorAll('{scope} button')] \
             .find((it) => it.checkVisibility() && it.textContent.startsWith({label:?})); \
         button?.click(); return String(Boolean(button))"
    );
    wait_until(&format!("{scope} offers {label:?}"), || page.browser.script(&script) == "true");
}

/// Leaves the page before the nodes stop. Only failed connections may be on the console.
fn leave(page: &Page) {
    page.browser.open("about:blank");
    for line in page.browser.console() {
        assert_eq!(line["source"], "network", "{line}");
    }
}
