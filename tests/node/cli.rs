//! `raft-cli`: commands, exit codes, and text and JSON output.

use crate::fake::{Action, FakeNode, reject};
use crate::harness::{Cluster, CommandOutput, cli_command, is_committed};
use raft_kv_protocol::error::{Error, Limit};
use raft_kv_protocol::id::ClusterId;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt;
use std::process::Stdio;

#[test]
fn get_set_delete_and_conditional_writes() {
    let cluster = Cluster::start();
    let cli = |arguments: &[&str]| cluster.cli(arguments);

    let missing = cli(&["get", "name"]);
    assert_eq!((missing.code, missing.stdout.as_str()), (3, ""));
    assert!(is_one_line_error(&missing.stderr), "{missing:?}");
    assert_eq!(cli(&["delete", "name"]).all(), (0, "OK (key did not exist)\n", ""));
    assert!(is_committed(&cli(&["set", "name", "Alice", "--if-absent"])));
    assert_eq!(cli(&["set", "name", "Bob", "--if-absent"]).code, 4);
    assert_eq!(cli(&["set", "name", "Bob", "--if-value", "Carol"]).code, 4);
    assert!(is_committed(&cli(&["set", "name", "Bob", "--if-value", "Alice"])));
    let revision = cli(&["--json", "get", "name"]).json()["mod_revision"].to_string();
    assert_eq!(cli(&["set", "name", "Carol", "--if-revision", "1"]).code, 4);
    assert!(is_committed(&cli(&["set", "name", "Carol", "--if-revision", &revision])));
    assert_eq!(cli(&["get", "name"]).all(), (0, "Carol\n", ""));
    assert_eq!(cli(&["--raw", "get", "name"]).all(), (0, "Carol", ""));
    assert!(is_committed(&cli(&["delete", "name"])));
    assert_eq!(cli(&["get", "name"]).code, 3);

    assert!(is_committed(&cli(&["set", "offset", "-5"])));
    assert!(is_committed(&cli(&["set", "offset", "--if-value", "-5", "--", "--6"])));
    assert_eq!(cli(&["get", "offset"]).all(), (0, "--6\n", ""));
    assert!(is_committed(&cli(&["set", "empty", ""])));
    assert_eq!(cli(&["get", "empty"]).all(), (0, "\n", ""));
}

#[test]
fn commands_work_without_the_leaders_address() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let addresses: Vec<&str> = others.iter().map(|id| cluster.address(*id)).collect();
    for list in [addresses.join(","), addresses[0].to_owned()] {
        let run = |arguments: &[&str]| {
            let ran = cluster.cli(["--cluster", &list].iter().chain(arguments));
            assert_eq!(ran.code, 0, "{arguments:?}: {ran:?}");
            ran.stdout
        };
        run(&["set", "name", "Alice"]);
        run(&["set", "name", "Bob", "--if-value", "Alice"]);
        assert_eq!(run(&["get", "name"]), "Bob\n");
        assert_eq!(run(&["list"]), "name\tBob\n");
        run(&["delete", "name"]);
        let line = format!("  Node {leader}: LEADER    ");
        assert!(run(&["status"]).contains(&line));
        assert!(run(&["member", "list"]).contains(&format!("  Node {leader}: VOTER     ")));
        // Only the leader executes these, so the client must follow a follower's redirect.
        let old = others[1].to_string();
        assert!(run(&["member", "remove", &old, "--dry-run"]).starts_with("Dry run ("));
        let to = others[0].to_string();
        assert_eq!(run(&["transfer", &to]), format!("OK (node {to} is the leader)\n"));
        assert_eq!(cluster.cli(["transfer", &leader.to_string()]).code, 0);
        assert_eq!(cluster.leader(), leader);
    }
}

#[test]
fn keys_and_values_are_bytes() {
    let cluster = Cluster::start();
    let (key, value) = (OsStr::from_bytes(b"k\xff"), OsStr::from_bytes(b"a\tb\n\xfe"));
    assert!(is_committed(&cluster.cli([OsStr::new("set"), key, value])));
    let mut get = cli_command();
    let output = get.env("RAFT_CLUSTER", cluster.list()).args(["--raw", "get"]).arg(key).output();
    assert_eq!(output.unwrap().stdout, b"a\tb\n\xfe");
    let get = cluster.cli([OsStr::new("--json"), OsStr::new("get"), key]).json();
    assert_eq!(get["key"], json!({ "base16": "6bff" }));
    assert_eq!(get["value"], json!({ "base16": "6109620afe" }));
    assert_eq!(cluster.cli(["list"]).all(), (0, "k\\xFF\ta\\tb\\n\\xFE\n", ""));
}

/// The value is too long for a command-line argument, and contains NUL bytes.
#[test]
fn value_from_stdin_round_trips() {
    let cluster = Cluster::start();
    let value = vec![0; (1_536 << 10) - "picture".len()];
    let set = |value: &[u8]| {
        let mut set = cli_command();
        let set = set.env("RAFT_CLUSTER", cluster.list()).args(["set", "picture", "--stdin"]);
        let mut set = set.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        set.stdin.take().unwrap().write_all(value).unwrap();
        set.wait().unwrap().code()
    };
    assert_eq!(set(&value), Some(0));
    assert_eq!(set(&[&value[..], &[0]].concat()), Some(8), "one byte too long");
    let mut get = cli_command();
    let get = get.env("RAFT_CLUSTER", cluster.list()).args(["--raw", "get", "picture"]).output();
    assert!(get.unwrap().stdout == value);
}

#[test]
fn list_paginates_in_key_order() {
    const KEYS: u64 = 2_345;
    let cluster = Cluster::start();
    crate::load::block_on(async {
        use raft_kv_client::Client;
        let clients = (0..16).map(async |first| {
            let client = Client::new(cluster.addresses().to_vec(), crate::harness::WAIT_TIMEOUT);
            for number in (first..KEYS).step_by(16) {
                let key = format!("user/{number:05}");
                crate::load::set(&client, &key, &number.to_string()).await.unwrap();
            }
        });
        futures_util::future::join_all(clients).await;
    });
    assert_eq!(cluster.cli(["set", "other", "x"]).code, 0);
    let line = |number: u64| format!("user/{number:05}\t{number}\n");
    let all: String = (0..KEYS).map(line).collect();
    assert_eq!(cluster.cli(["list", "user/"]).all(), (0, all.as_str(), ""));
    assert_eq!(cluster.cli(["list"]).all(), (0, format!("other\tx\n{all}").as_str(), ""));
    assert_eq!(cluster.cli(["list", "missing/"]).all(), (0, "", ""));
    for limit in [1, 1_000, 1_001, 2_344] {
        let some: String = (0..limit).map(line).collect();
        let list = cluster.cli(["list", "user/", "--limit", &limit.to_string()]);
        assert_eq!(list.all(), (0, some.as_str(), ""));
    }
    let keys: String = (0..3).map(|number| format!("user/{number:05}\n")).collect();
    let list = cluster.cli(["list", "user/", "--keys-only", "--limit", "3"]);
    assert_eq!(list.all(), (0, keys.as_str(), ""));
    let list = cluster.cli(["--json", "list", "user/0000", "--limit", "2"]);
    let items: Vec<Value> =
        list.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let values: Vec<&Value> = items.iter().map(|item| &item["value"]).collect();
    assert_eq!(values, [&json!("0"), &json!("1")]);

    // A closed pipe, as in `raft-cli list | head -1`, is not an error.
    let mut list = cli_command();
    list.args(["--cluster", &cluster.list(), "list"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = list.spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(0), b"".as_slice()));
}

#[test]
fn json_output_has_stable_fields() {
    let cluster = Cluster::start();
    let set = cluster.cli(["--json", "set", "name", "Alice"]).json();
    assert_eq!(set["existed"], false);
    assert_eq!(set["replicas"], json!({ "durable": 3, "voters": 3 }));
    let get = cluster.cli(["get", "name", "--json"]).json();
    let expected = json!({
        "key": "name", "value": "Alice", "node": 1, "version": 1, "lease": null,
        "create_revision": set["revision"], "mod_revision": set["revision"],
    });
    assert_eq!(get, expected);
    let delete = cluster.cli(["delete", "name", "--json"]).json();
    assert_eq!(delete["existed"], true);
    let status = cluster.cli(["--json", "status"]).json();
    // Beside other tests, fsyncs can really be slow.
    let problem = &status["problem"];
    assert!(problem.is_null() || problem.as_str().unwrap().starts_with("Slow disk"), "{problem}");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3));
    for (index, node) in status["nodes"].as_array().unwrap().iter().enumerate() {
        assert_eq!(node["node"], index + 1);
        assert_eq!(node["address"], cluster.addresses()[index].as_str());
        assert_eq!(node["status"]["leader"], status["leader"]);
    }

    let failed = cluster.cli(["--json", "set", "name", "Bob", "--if-revision", "1"]);
    let error = failed.json_error();
    assert_eq!((failed.code, &error["code"]), (4, &json!("condition_failed")));
    assert_eq!(error["revision"], Value::Null);
    // No command-line argument can be long enough for a real node to reject it.
    let node = FakeNode::start(1, vec![reject(Error::TooLarge { limit: 4_096, actual: 5_000 })]);
    let too_large = cluster.cli(["--json", "--cluster", &node.address, "get", "name"]);
    let error = too_large.json_error();
    assert_eq!((too_large.code, &error["code"]), (8, &json!("too_large")));
    assert_eq!((&error["limit"], &error["actual"]), (&json!(4_096), &json!(5_000)));
    for command in [&["--json", "get"][..], &["--json", "member"], &["--json"]] {
        let usage = cluster.cli(command);
        assert_eq!(
            (usage.code, &usage.json_error()["code"]),
            (2, &json!("invalid")),
            "{command:?}"
        );
    }
}

#[test]
fn status_merges_aliases_of_a_node() {
    let mut cluster = Cluster::start();
    let name = |id: u64| cluster.address(id).replace("localhost", "127.0.0.1");
    let list = format!("{},{},{}", name(3), name(1), cluster.address(1));
    let down = cluster.leader() % 3 + 1;
    cluster.kill(down);
    cluster.leader();
    let report = cluster.cli(["--json", "--cluster", &list, "status"]).json();
    let nodes = report["nodes"].as_array().unwrap();
    assert_eq!(nodes.iter().map(|node| &node["node"]).collect::<Vec<_>>(), [1, 2, 3]);
    let unreachable: Vec<&Value> = nodes.iter().filter(|node| node["status"].is_null()).collect();
    assert_eq!(unreachable.iter().map(|node| &node["node"]).collect::<Vec<_>>(), [down]);
    let problem = format!("Degraded: cannot lose another node. Node {down} is unreachable; ");
    assert!(report["problem"].as_str().unwrap().starts_with(&problem), "{report}");
}

#[test]
fn bind_address_may_differ_from_advertised_address() {
    let mut cluster = Cluster::prepare();
    for id in 1..=3 {
        let mut command = cluster.command(id);
        let (_, port) = cluster.address(id).rsplit_once(':').unwrap();
        command.args(["--insecure", "--bind", &format!("0.0.0.0:{port}")]);
        cluster.start_as(id, command);
    }
    cluster.leader();
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
}

#[test]
fn status_does_not_report_a_rejection_as_lost_quorum() {
    let node = FakeNode::rejecting(Error::VersionMismatch { have: 0, want: 1 });
    let status = CommandOutput::run(cli_command().args(["--cluster", &node.address, "status"]));
    let expected = "(version_mismatch)\n  Health unknown. No member of a cluster has responded.\n";
    assert!(status.code == 9 && status.stdout.ends_with(expected), "{status:?}");
}

#[test]
fn every_error_has_its_exit_code_and_a_one_line_message() {
    let cluster = Cluster::start();
    let fails = |list: &str, arguments: &[&str], code: i32, expected: &str| {
        let ran = CommandOutput::run(
            cli_command().args(["--timeout", "3", "--cluster", list]).args(arguments),
        );
        assert_eq!((ran.code, ran.stdout.as_str()), (code, ""), "{ran:?}");
        assert!(is_one_line_error(&ran.stderr) && ran.stderr.contains(expected), "{ran:?}");
    };
    let list = cluster.list();
    fails(&list, &["get"], 2, "<KEY>");
    fails(&list, &["get", "name", "--no-such-flag"], 2, "--no-such-flag");
    fails(&list, &["set", "a", "b", "--if-absent", "--if-value", "c"], 2, "--if-value");
    fails(&list, &["list", "--limit", "0"], 2, "--limit");
    fails(&list, &["--timeout", "-1", "get", "name"], 2, "--timeout");
    fails("localhost", &["get", "name"], 2, "localhost");
    fails(&list, &["get", ""], 2, "empty");
    fails(&list, &["get", "no-such-key"], 3, "not found");
    fails(&list, &["set", "name", "x", "--if-revision", "7"], 4, "condition failed");
    // An alias of localhost that the node does not accept as its host name.
    let renamed = cluster.address(1).replace("localhost", "127.1");
    fails(&renamed, &["get", "name"], 7, "denied");
    let other = Cluster::start();
    let mixed = format!("{},{}", cluster.address(1), other.address(2));
    fails(&mixed, &["status"], 9, "wrong cluster");

    // Errors that real nodes rarely return. Most are retried until the timeout, so run in parallel.
    let offline = Cluster::prepare();
    let responses = [
        (reject(Error::NoQuorum), 5, "no quorum"),
        (reject(Error::OutcomeUnknown), 6, "may or may not"),
        (Action::Ignore, 6, "may or may not"),
        (reject(Error::Denied { reason: "no; use a token".to_owned() }), 7, "use a token"),
        (reject(Error::Overloaded { retry_after_ms: 5 }), 8, "overloaded"),
        (reject(Error::TooLarge { limit: 4_096, actual: 5_000 }), 8, "4096"),
        (reject(Error::DiskFull), 8, "disk full"),
        (reject(Error::QuotaExceeded { quota: 1, limit: Limit::Quota }), 8, "quota exceeded"),
    ];
    let foreign = Error::ClusterMismatch { have: ClusterId(1), want: ClusterId(2) };
    let handshake_errors = [
        (Error::VersionMismatch { have: 0, want: 1 }, 9, "version: the node uses version 0, not"),
        (foreign, 9, "wrong cluster"),
    ];
    std::thread::scope(|scope| {
        scope.spawn(|| fails(&offline.list(), &["get", "name"], 5, "no node is reachable"));
        scope.spawn(|| fails(&offline.list(), &["set", "name", "x"], 5, "was not executed"));
        for (response, code, expected) in responses {
            let node = FakeNode::start(1, vec![response]);
            // The outcome of a write is unknown if a busy machine delays its last attempt.
            let is_retried = matches!(expected, "no quorum" | "overloaded");
            let command = if is_retried { &["get", "name"][..] } else { &["set", "name", "x"] };
            scope.spawn(move || fails(&node.address, command, code, expected));
        }
        for (error, code, expected) in handshake_errors {
            let node = FakeNode::rejecting(error);
            scope.spawn(move || fails(&node.address, &["get", "name"], code, expected));
        }
    });
}

#[test]
fn failing_to_write_stdout_exits_with_1() {
    let cluster = Cluster::start();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let mut set = cli_command();
    set.args(["--cluster", &cluster.list(), "set", "name", "Alice"]).stdout(full);
    let output = set.stderr(Stdio::piped()).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(is_one_line_error(&stderr), "{stderr}");
}

#[test]
fn help_version_and_completions_need_no_cluster() {
    let offline = Cluster::prepare();
    for command in ["set", "get", "delete", "list", "status", "completions"] {
        let help = offline.cli([command, "--help"]);
        assert_eq!((help.code, help.stderr.as_str()), (0, ""));
        assert!(help.stdout.contains("Examples:"), "{}", help.stdout);
        assert_eq!(offline.cli([command, "--version"]).code, 0);
    }
    let help = offline.cli(["--help"]);
    for code in 0..=9 {
        assert!(help.stdout.contains(&format!("\n  {code}  ")), "{}", help.stdout);
    }
    let version = offline.cli(["--version"]);
    assert_eq!(version.all(), (0, concat!("raft-cli ", env!("CARGO_PKG_VERSION"), "\n"), ""));
    for shell in ["bash", "zsh", "fish"] {
        let script = offline.cli(["completions", shell]);
        assert_eq!(script.code, 0);
        assert!(script.stdout.contains("--if-absent") || script.stdout.contains("if-absent"));
    }
}

/// Whether `stderr` is a single line of the form `error: what happened; what to do`.
fn is_one_line_error(stderr: &str) -> bool {
    let line = stderr.strip_suffix('\n').unwrap_or_default();
    line.starts_with("error: ") && line.contains("; ") && !line.contains('\n')
}

#[test]
fn deleting_every_key_needs_a_flag() {
    let cluster = Cluster::start_with_size(1, 0);
    assert_eq!(cluster.cli(["put", "a/1", "x"]).code, 0);
    assert_eq!(cluster.cli(["delete", "--prefix", ""]).code, 2);
    assert_eq!(cluster.cli(["delete", "--all", "--dry-run"]).stdout, "Would delete 1 key\n");
    for command in ["get", "list"] {
        assert_eq!(cluster.cli([command, "a/", "--prefix"]).stdout, "a/1\tx\n");
    }
    assert_eq!(cluster.cli(["delete", "--all"]).stdout, "OK (deleted 1 key)\n");
}

#[test]
fn https_url_is_never_contacted_without_tls() {
    let output = Cluster::prepare().cli(["--cluster", "https://localhost:1", "get", "a"]);
    assert!(output.stderr.contains("needs the cluster's CA"), "{output:?}");
}
