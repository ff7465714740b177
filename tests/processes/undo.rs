//! Who changed what, and taking it back: `history`, `diff`, `revert` and `usage`.

use crate::auth::{PASSWORD, cli, enable, ok};
use crate::harness::{Cluster, cli_command, wait_until};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::process::Stdio;

fn json_lines(cluster: &Cluster, line: &str) -> Vec<Value> {
    let output = ok(cluster, &format!("--json {line}"));
    output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn field(cluster: &Cluster, line: &str, name: &str) -> Value {
    json_lines(cluster, line).into_iter().map(|mut it| it[name].take()).collect()
}

#[test]
fn history_names_the_user_and_the_time_also_after_a_restart_from_a_backup() {
    let mut cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "set ann/key anonymous");
    enable(&mut cluster);
    ok(&cluster, &format!("set ann/key leased --ttl 2 --user ann:{PASSWORD}"));
    wait_until("the lease expires", || cli(&cluster, "get ann/key").code == 3);
    ok(&cluster, "set ann/key again");
    ok(&cluster, "delete ann/key");
    assert_eq!(
        field(&cluster, "history ann/key", "user"),
        json!([null, "ann", null, "root", "root"])
    );
    let history = json_lines(&cluster, "history ann/key");
    assert_eq!(
        (&history[0]["lease_expired"], &history[2]["lease_expired"]),
        (&json!(false), &json!(true))
    );
    let times: Vec<&str> = history.iter().map(|it| it["time"].as_str().unwrap()).collect();
    assert!(times.is_sorted() && times[1] < times[2]);
    assert_eq!(
        json_lines(&cluster, &format!("history ann/ --prefix --time {}", times[1])),
        history[2..]
    );

    let file = cluster.dir().join("backup").display().to_string();
    ok(&cluster, &format!("backup {file}"));
    let mut restored = Cluster::with_size(1, 0);
    let source = [&file, "--bump-revision", "0", "--disable-auth"];
    assert_eq!(crate::backup::restore_from(&restored, 1, &source).code, 0);
    restored.start_node(1);
    assert_eq!(json_lines(&restored, "history ann/key"), history);
}

#[test]
fn revert_puts_keys_back_with_the_permissions_of_its_caller() {
    let mut cluster = Cluster::with_size(1, 0);
    // Only the archive then has what is compacted.
    cluster.add_flags(["--undo-retention", "off"]);
    cluster.start_node(1);
    enable(&mut cluster);
    let lease = field(&cluster, "set ann/leased old --ttl 9000", "lease");
    for line in ["ann/changed old", "ann/deleted old", "ann/same old", "other old"] {
        ok(&cluster, &format!("set {line}"));
    }
    let (before, url) =
        (ok(&cluster, "list"), format!("file://{}/archive", cluster.dir().display()));
    ok(&cluster, &format!("backup {url}"));
    ok(&cluster, &format!("lease revoke {}", lease[0].as_str().unwrap()));
    for line in
        ["set ann/changed new", "del ann/deleted", "set ann/created new", "set ann/same old"]
    {
        ok(&cluster, line);
    }
    ok(&cluster, "set other new");
    let ann = |line: &str| format!("{line} --revision 6 --user ann:{PASSWORD}");
    let changes = json!(["changed", "created", "deleted", "deleted"]);
    assert_eq!(field(&cluster, &ann("diff ann/ --prefix"), "change"), changes);
    assert_eq!(cli(&cluster, &ann("revert other --yes")).code, 7);
    assert_eq!(cli(&cluster, &ann("revert ann/ --prefix")).code, 1);
    assert!(ok(&cluster, &ann("revert ann/ --prefix --dry-run")).contains("is one transaction"));

    ok(&cluster, "compact");
    let too_old = cli(&cluster, &ann("revert ann/ --prefix --yes"));
    assert!(too_old.code == 1 && too_old.stderr.contains("--from URL"), "{too_old:?}");
    let result =
        json_lines(&cluster, &ann(&format!("revert ann/ --prefix --yes --from {url}"))).remove(0);
    let expected = json!([3, 1, 13, ["ann/leased"]]);
    assert_eq!(
        json!(["reverted", "transactions", "revision", "skipped"].map(|it| &result[it])),
        expected
    );
    assert_eq!(
        ok(&cluster, "list"),
        before.replace("ann/leased\told\n", "").replace("other\told", "other\tnew")
    );
}

#[test]
fn a_large_revert_stops_at_a_key_that_has_changed_since_the_preview_and_can_be_repeated() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--max-txn-ops", "2"]);
    cluster.start_node(1);
    (1..=5).for_each(|key| drop(ok(&cluster, &format!("set k{key} old"))));
    let before = ok(&cluster, "list");
    ok(&cluster, "delete k --prefix");
    let mut command = cli_command();
    command
        .envs(cluster.environment())
        .args("--timeout 50 revert k --prefix --revision 6".split(' '));
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut stderr, mut preview) = (child.stderr.take().unwrap(), Vec::new());
    while !preview.ends_with(b"[y/N] ") {
        preview.push(0);
        stderr.read_exact(std::slice::from_mut(preview.last_mut().unwrap())).unwrap();
    }
    assert!(
        String::from_utf8(preview)
            .unwrap()
            .contains("too large for one transaction, so it takes 3")
    );
    ok(&cluster, "set k4 later");
    writeln!(child.stdin.take().unwrap(), "y").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(4));
    assert_eq!(ok(&cluster, "list"), "k1\told\nk2\told\nk4\tlater\n");
    assert_eq!(field(&cluster, "revert k --prefix --revision 6 --yes", "reverted"), json!([3]));
    assert_eq!(ok(&cluster, "list"), before);
}

#[test]
fn a_value_at_the_limit_is_reported_and_keeps_no_other_key_from_being_reverted() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--max-request-bytes", "1KiB"]);
    cluster.start_node(1);
    ok(&cluster, &format!("set k1 {}", "x".repeat(1_022)));
    ok(&cluster, "set k2 small");
    ok(&cluster, "delete k --prefix");
    let revert = cli(&cluster, "revert k --prefix --revision 3 --yes");
    assert!(revert.code == 8 && revert.stderr.contains("--max-request-bytes"), "{revert:?}");
    assert_eq!(ok(&cluster, "list"), "k2\tsmall\n");
}

#[test]
fn usage_finds_the_prefix_that_has_filled_the_quota() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--quota", "1MiB"]);
    cluster.start_node(1);
    ok(&cluster, "set /app/small/1 x");
    ok(&cluster, "set /app/small/1 y");
    let value = "x".repeat(100_000);
    let mut results =
        (0..).map(|key| (key, cli(&cluster, &format!("set /app/large/{key} {value}"))));
    let (keys, refused) = results.find(|(_, result)| result.code != 0).unwrap();
    assert!(refused.stderr.contains("raft-cli usage"), "{refused:?}");
    let parts = &json_lines(&cluster, "usage")[0]["parts"];
    assert_eq!((&parts[0]["prefix"], &parts[0]["keys"]), (&json!("/app/large/"), &json!(keys)));
    assert_eq!((&parts[1]["prefix"], &parts[1]["bytes"]), (&json!("/app/small/"), &json!(13)));
}
