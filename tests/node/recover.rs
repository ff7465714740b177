//! `raft-cli recover`, and the held nodes that it is for.

use crate::auth;
use crate::backup::{assert_fails, cli, parse, text};
use crate::files::copy;
use crate::harness::{Cluster, CommandOutput, wait_until};
use crate::http::call;
use serde_json::{Value, json};
use std::fs;

/// Runs `raft-cli --json` with only these nodes in `--cluster`.
pub(crate) fn cli_at(cluster: &Cluster, nodes: &[u64], arguments: &[&str]) -> CommandOutput {
    let addresses = Vec::from_iter(nodes.iter().map(|id| cluster.address(*id))).join(",");
    cli(cluster, &[&["--cluster", &addresses], arguments].concat())
}

/// Waits until node `id` is held for this reason.
pub(crate) fn await_hold(cluster: &Cluster, id: u64, reason: &str) {
    wait_until(&format!("node {id} is held as {reason}"), || {
        let asked = cli_at(cluster, &[id], &["recover"]).stdout;
        let asked: Value = serde_json::from_str(&asked).unwrap_or_default();
        let mut nodes = asked["nodes"].as_array().into_iter().flatten();
        nodes.any(|node| node["asked_at"] == cluster.address(id) && node["hold"] == reason)
    });
}

/// Waits until `raft-cli recover` offers exactly these ways at `nodes`.
fn await_ways(cluster: &Cluster, nodes: &[u64], ways: &[&str]) {
    wait_until(&format!("the ways {ways:?}"), || {
        let asked = cli_at(cluster, nodes, &["recover"]).stdout;
        let asked: Value = serde_json::from_str(&asked).unwrap_or_default();
        asked["ways"].as_array().is_some_and(|all| all.iter().map(|it| &it["way"]).eq(ways))
    });
}

fn get(cluster: &Cluster, id: u64, key: &str) -> Value {
    parse(&cli_at(cluster, &[id], &["get", key]))["value"].take()
}

#[track_caller]
fn assert_ok(output: &CommandOutput) {
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn standby_site_takes_over_with_tls_and_users_and_the_main_site_returns() {
    let mut cluster = Cluster::with_size(3, 2);
    cluster.use_tls();
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    auth::enable(&mut cluster);
    let (main, standby) = ([1, 2, 3], [4, 5]);
    for id in standby {
        cluster.start_node(id);
        assert_ok(&cli_at(&cluster, &main, &["member", "add", cluster.address(id), "--learner"]));
    }
    for key in ["kept", "deleted", "both"] {
        assert_ok(&cli_at(&cluster, &main, &["set", key, "old"]));
    }
    standby.into_iter().for_each(|id| assert_eq!(get(&cluster, id, "both"), "old"));
    let rehearsal = parse(&cli_at(&cluster, &standby, &["recover", "survivors", "--dry-run"]));
    assert!(rehearsal["ways"][0]["loss"].as_str().unwrap().contains("lag is 0"), "{rehearsal}");
    assert_fails(&cli_at(&cluster, &standby, &["recover", "survivors", "--yes"]), 9, "a leader");

    standby.into_iter().for_each(|id| cluster.kill(id));
    for write in [&["set", "added", "lost"][..], &["set", "both", "lost"], &["delete", "deleted"]] {
        assert_ok(&cli_at(&cluster, &main, write));
    }
    assert_eq!(get(&cluster, 1, "added"), "lost");
    main.into_iter().for_each(|id| cluster.kill(id));
    standby.into_iter().for_each(|id| cluster.start_node(id));
    await_ways(&cluster, &[4], &["survivors"]);
    let ann = format!("ann:{}", auth::PASSWORD);
    assert_eq!(cli_at(&cluster, &[4], &["--user", &ann, "recover", "survivors", "--yes"]).code, 7);
    assert_ok(&cli_at(&cluster, &[4], &["recover", "survivors", "--yes"]));
    assert_eq!(parse(&cli_at(&cluster, &[5], &["member", "list"]))["quorum"], 2);
    assert_ok(&cli_at(&cluster, &[5], &["set", "both", "new"]));

    main.into_iter().for_each(|id| cluster.start_node(id));
    main.into_iter().for_each(|id| await_hold(&cluster, id, "replaced"));
    // A client passes over the held nodes.
    assert_eq!(parse(&cli_at(&cluster, &[1, 2, 4], &["get", "both"]))["value"], "new");
    let written = cli_at(&cluster, &standby, &["recover", "writes", "1", "--all", "--yes"]);
    let counts = parse(&written);
    assert_eq!([&counts["created"], &counts["changed"], &counts["deleted"]], [1, 0, 1]);
    assert!(written.stderr.contains("(both)"), "{written:?}");

    assert_ok(&cli_at(&cluster, &standby, &["recover", "empty", "1", "2", "3", "--yes"]));
    assert_ok(&cli_at(&cluster, &standby, &["member", "set", &cluster.addresses()[..3].join(",")]));
    standby.into_iter().for_each(|id| cluster.kill(id));
    cluster.kill(1);
    cluster.start_node(1);
    assert_eq!(["kept", "added", "both"].map(|key| get(&cluster, 1, key)), ["old", "lost", "new"]);
    assert!(!cluster.data_dir(1).join("member/hold").exists());
}

#[test]
fn access_to_a_data_directory_takes_the_place_of_the_password() {
    let mut cluster = Cluster::start();
    auth::enable(&mut cluster);
    assert_ok(&cli_at(&cluster, &[1], &["set", "key", "value"]));
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    await_ways(&cluster, &[1], &["survivors"]);
    cluster.log_in_as("");
    let with = |id| {
        let dir = cluster.data_dir(id);
        cli_at(&cluster, &[1, 2, 3], &["recover", "survivors", "--yes", "--data-dir", text(&dir)])
    };
    assert_eq!(cli_at(&cluster, &[1], &["recover"]).code, 7);
    assert_eq!(with(2).code, 7);
    assert_ok(&with(1));
    let entries = fs::read_dir(cluster.data_dir(1)).unwrap().map(|it| it.unwrap().file_name());
    assert!(!Vec::from_iter(entries).iter().any(|it| it.to_string_lossy().starts_with("recover-")));
    cluster.log_in_as(&format!("root:{}", auth::PASSWORD));
    assert_eq!(get(&cluster, 1, "key"), "value");
}

#[test]
fn moved_node_is_held_without_a_leader_until_it_may_vote() {
    let mut cluster = Cluster::start();
    assert_ok(&cli_at(&cluster, &[2], &["set", "key", "value"]));
    (1..=3).for_each(|id| cluster.kill(id));
    let moved = cluster.dir().join("moved");
    copy(&cluster.data_dir(2), &moved);
    cluster.set_data_dir(2, moved);
    [1, 2].into_iter().for_each(|id| cluster.start_node(id));
    await_ways(&cluster, &[1], &["vote", "survivors"]);
    let probe = |line| call(cluster.address(2), line, "", "").0;
    assert_eq!([probe("GET /livez"), probe("GET /readyz")], [200, 503]);
    let status = parse(&cli_at(&cluster, &[2], &["status"]));
    assert_eq!(status["nodes"][1]["status"]["not_ready"], json!(["no_leader", "unconfirmed"]));
    assert_ok(&cli_at(&cluster, &[1], &["recover", "vote", "--yes"]));
    assert_eq!(get(&cluster, 2, "key"), "value");
}
