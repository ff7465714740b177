//! Who changed what, and taking it back: `history`, `diff`, `undo`, `revert` and `usage`.

use crate::auth::{PASSWORD, cli, enable, ok};
use crate::harness::{Cluster, cli_command, skipped, wait_until};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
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
    assert!(cli(&restored, "doctor").stdout.contains("was restored from a backup"));
    assert!(!cli(&cluster, "doctor").stdout.contains("was restored"));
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
    let output = cli(&cluster, &ann(&format!("--json revert ann/ --prefix --yes --from {url}")));
    assert!(output.code == 4 && output.stderr.contains("--leased"), "{output:?}");
    let result: Vec<Value> =
        output.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(result[0], json!({ "action": "skip", "key": "ann/leased", "reason": "leased" }));
    let expected = json!([3, 1, 13, 1]);
    assert_eq!(
        json!(["reverted", "transactions", "revision", "skipped"].map(|it| &result[1][it])),
        expected
    );
    assert_eq!(
        ok(&cluster, "list"),
        before.replace("ann/leased\told\n", "").replace("other\told", "other\tnew")
    );
}

#[test]
fn a_key_that_has_changed_is_skipped_unless_it_is_overwritten_and_the_exit_code_says_so() {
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
    assert!(String::from_utf8(preview).unwrap().contains("takes 3 transactions"));
    ok(&cluster, "set k4 later");
    writeln!(child.stdin.take().unwrap(), "y").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(4));
    assert_eq!(ok(&cluster, "list"), before.replace("k4\told", "k4\tlater"));
    let again = cli(&cluster, "undo 7 --yes");
    assert!(again.code == 4 && again.stderr.starts_with("conflict\tk4\t"), "{again:?}");
    assert_eq!(field(&cluster, "undo 7 --yes --overwrite", "reverted"), json!([1]));
    assert_eq!(cli(&cluster, "revert k/ --revision 6").code, 2);
    assert_eq!(ok(&cluster, "list"), before);
    // The transactions of the revert overlap, so their order is not fixed.
    let created = |key| json_lines(&cluster, &format!("get {key}"))[0]["create_revision"].as_u64();
    let mut revisions = ["k1", "k5"].map(|key| created(key).unwrap());
    revisions.sort_unstable();
    ok(&cluster, &format!("undo {},{} --yes", revisions[0], revisions[1]));
    assert_eq!(ok(&cluster, "list --keys-only"), "k3\nk4\n");
}

/// Returns a cluster in which `undo 9` has put back some of `k1` to `k7`, and the plan's file.
fn with_undo_stopped_at_the_quota() -> (Cluster, String) {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--quota", "1MiB", "--max-txn-ops", "2", "--undo-retention", "off"]);
    // The transactions then do not overlap, so the first is the one that fits.
    cluster.add_flags(["--max-request-bytes", "250KiB"]);
    cluster.start_node(1);
    let value = "x".repeat(100_000);
    let fill = |name| (1..=7).for_each(|it| drop(ok(&cluster, &format!("set {name}{it} {value}"))));
    fill("k");
    ok(&cluster, "delete k --prefix");
    fill("other");
    let stopped = cli(&cluster, "undo 9 --yes");
    assert_eq!(stopped.code, 8, "{stopped:?}");
    let file = stopped.stderr.trim_end().rsplit_once("--resume ").unwrap().1.to_owned();
    (cluster, file)
}

#[test]
fn a_plan_that_has_stopped_at_the_quota_is_finished_and_checked_without_any_history() {
    let (cluster, file) = with_undo_stopped_at_the_quota();
    ok(&cluster, "compact");
    let unknown = cli(&cluster, "undo 9 --yes");
    assert!(unknown.code == 4 && unknown.stderr.contains(&format!("{file} --overwrite")));
    let resume = format!("undo --resume {file} --yes --overwrite");
    assert_eq!(cli(&cluster, &resume).code, 8, "the store is still full");
    assert_eq!(cli(&Cluster::start_with_size(1, 0), &resume).code, 9);
    ok(&cluster, "delete other --prefix");
    ok(&cluster, "delete k1");
    let resumed = cli(&cluster, &resume);
    assert_eq!((resumed.code, &*resumed.stdout), (4, "lost\tk1\tit was deleted again\n"));
    assert!(resumed.stderr.contains("1 key did not stay so"), "{resumed:?}");
    assert_eq!(ok(&cluster, "list --keys-only"), "k2\nk3\nk4\nk5\nk6\nk7\n");
    assert!(!fs::exists(file).unwrap());
}

#[test]
fn a_resumed_undo_names_the_revisions_of_all_its_runs() {
    let (cluster, file) = with_undo_stopped_at_the_quota();
    // A crash can cut off the last entry of the journal.
    write!(fs::File::options().append(true).open(&file).unwrap(), r#"{{"revi"#).unwrap();
    ok(&cluster, "delete other --prefix");
    let revisions = field(&cluster, "undo 9 --yes", "revisions");
    let undone = ok(&cluster, &format!("undo {} --yes", revisions[0].as_str().unwrap()));
    assert!(undone.starts_with("OK (deleted 7 keys at revisions "), "{undone}");
    assert_eq!(ok(&cluster, "list"), "");
}

#[test]
fn a_plan_that_others_may_have_written_is_neither_executed_nor_recommended() {
    let (cluster, file) = with_undo_stopped_at_the_quota();
    ok(&cluster, "delete other --prefix");
    let before = ok(&cluster, "list --keys-only");
    let assert_refused = |reason: &str| {
        let refused = cli(&cluster, "undo 9 --yes");
        assert!(refused.code == 1 && refused.stderr.contains(reason), "{refused:?}");
        assert!(!cli(&cluster, "undo 2 --dry-run").stderr.contains(&file));
        assert_eq!(ok(&cluster, "list --keys-only"), before);
    };
    assert!(cli(&cluster, "undo 2 --dry-run").stderr.contains(&file));
    fs::set_permissions(&file, Permissions::from_mode(0o620)).unwrap();
    assert_refused("other users can write to it");
    let named = cli(&cluster, &format!("undo --resume {file} --yes"));
    assert!(named.code == 1 && named.stderr.contains("leave out --yes"), "{named:?}");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();

    let moved = cluster.dir().join("moved");
    fs::copy(&file, &moved).unwrap();
    match chown(&file, Some(fs::metadata(&file).unwrap().uid() + 1), None) {
        Ok(()) => assert_refused("it belongs to another user"),
        Err(_) => skipped("a plan of another user, because only root can give a file away"),
    }
    fs::remove_file(&file).unwrap();
    symlink(&moved, &file).unwrap();
    assert_refused("it is not a regular file");
    fs::remove_file(&file).unwrap();
}

#[test]
fn a_selection_that_matches_nothing_is_an_error_but_one_that_needs_no_write_is_not() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "set k v");
    for line in ["undo 2 --by nobody", "undo 2 --namespace typo", "revert typo --revision 1"] {
        assert_eq!(cli(&cluster, &format!("{line} --yes")).code, 3, "{line}");
    }
    assert_eq!(ok(&cluster, "revert k --revision 2 --yes"), "OK (wrote nothing)\n");
    assert_eq!(ok(&cluster, "undo 2 --yes"), "OK (deleted 1 key at revision 3)\n");
    assert_eq!(ok(&cluster, "undo 2 --yes"), "OK (wrote nothing)\n");
}

#[test]
fn kubernetes_objects_return_in_layers_and_a_service_only_if_its_address_is_free() {
    let cluster = Cluster::start_with_size(1, 0);
    let service = r#"{"metadata":{},"spec":{"clusterIP":"10.0.0.7"}}"#;
    for (key, value) in [
        ("namespaces/shop", r#"{"metadata":{}}"#),
        ("pods/shop/pod", r#"{"metadata":{"ownerReferences":[{"uid":"job"}]}}"#),
        ("jobs/shop/job", r#"{"metadata":{"uid":"job"}}"#),
        ("services/specs/shop/web", service),
    ] {
        ok(&cluster, &format!("set /registry/{key} {value}"));
    }
    ok(&cluster, "delete /registry/ --prefix");
    ok(&cluster, &format!("set /registry/services/specs/other/web {service}"));
    let revert = "revert /registry/ --prefix --namespace shop --revision 5";
    assert!(ok(&cluster, &format!("{revert} --conflicting-services --dry-run")).contains("4 to c"));

    let result = cli(&cluster, &format!("{revert} --yes"));
    assert!(result.code == 4 && result.stderr.contains("belongs to other/web"), "{result:?}");
    let history = json_lines(&cluster, "history /registry/ --prefix --revision 7");
    let written = history.iter().map(|change| json!([change["mod_revision"], change["key"]]));
    let expected = json!([
        [8, "/registry/jobs/shop/job"],
        [9, "/registry/pods/shop/pod"],
        [10, "/registry/namespaces/shop"],
    ]);
    assert_eq!(Value::from_iter(written), expected);
}

#[test]
fn history_and_undo_go_on_into_the_archive_that_the_nodes_name() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let url = format!("file://{}/archive", cluster.dir().display());
    for line in ["set a/secrets/db hunter2", "set a/\u{202e} 1", "delete a/ --prefix"] {
        ok(&cluster, line);
    }
    ok(&cluster, &format!("backup {url}"));
    cluster.kill(1);
    cluster.add_flags(["--archive", &url, "--undo-retention", "off"]);
    cluster.start_node(1);
    for line in ["set lost 1", "compact", "set a/new 1"] {
        ok(&cluster, line);
    }
    let titles = ["Put a/secrets/db", r"Put a/\u{202e}", "Deleted 2 keys in a/", "Put a/new"];
    assert_eq!(field(&cluster, "history", "title"), json!(titles));
    assert_eq!(field(&cluster, "history --revision 2 --limit 1", "title"), json!([titles[1]]));
    assert!(cli(&cluster, "history").stderr.contains("skips from revision 4 to 5"));
    assert!(cli(&cluster, "history --no-archive").stderr.contains("starts at revision 5"));
    for line in ["history a/secrets/db", "history"] {
        assert!(!ok(&cluster, line).contains("hunter2"), "{line}");
    }
    assert!(ok(&cluster, "history a/secrets/db --reveal").contains("hunter2"));
    assert_eq!(cli(&cluster, "undo 4..6 --yes").code, 1);
    assert_eq!(ok(&cluster, "undo 4 --yes"), "OK (put back 2 keys at revision 7)\n");
    let diff = ok(&cluster, "diff a/ --prefix --revision 4");
    assert!(diff.matches("created").count() == 3 && !diff.contains("hunter2"), "{diff}");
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
    assert!(revert.code == 4 && revert.stderr.contains("--max-request-bytes"), "{revert:?}");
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
