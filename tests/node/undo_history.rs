//! The undo history: it survives crashes, and never ends in silence.

use crate::auth::{PASSWORD, cli, enable, ok};
use crate::files::files;
use crate::harness::{Cluster, cli_command, wait_until};
use crate::load::block_on;
use raft_kv_client::Client;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The journal files of a node, oldest first.
fn journal(cluster: &Cluster, id: u64) -> Vec<PathBuf> {
    files(&cluster.data_dir(id), "journal-")
}

/// Compacts all history. Its changes are then in the log and in memory, but in no checkpoint.
fn compact(cluster: &Cluster) {
    ok(cluster, "compact");
}

/// Compacts all history, and waits until every node has a checkpoint with it. A node puts that off
/// if it would free only a little, so this first writes much to another key.
fn compact_into_journal(cluster: &Cluster) {
    let newest = |id| files(&cluster.data_dir(id), "snapshot-").pop();
    let client = Client::new(cluster.addresses().to_vec(), Duration::from_secs(60));
    let before = Vec::from_iter(cluster.running().into_iter().map(|id| (id, newest(id))));
    for _ in 0..18 {
        block_on(client.set("padding", vec![b'x'; 1 << 20])).unwrap();
    }
    ok(cluster, "delete padding");
    compact(cluster);
    wait_until("the changes are freed", || {
        let report = cluster.report();
        before.iter().all(|(id, old)| {
            let bytes = report["nodes"][*id as usize - 1]["status"]["store"]["bytes"].as_u64();
            newest(*id) > *old && bytes.is_some_and(|bytes| bytes < 1 << 20)
        })
    });
}

fn restart(cluster: &mut Cluster) {
    let ids = cluster.running();
    ids.iter().for_each(|id| cluster.kill(*id));
    ids.iter().for_each(|id| cluster.start_node(*id));
    cluster.wait_until_ready();
}

fn oldest_revision(cluster: &Cluster, id: u64) -> Value {
    cluster.report()["nodes"][id as usize - 1]["status"]["store"]["oldest_revision"].take()
}

#[test]
fn deleted_prefix_comes_back_after_two_compactions_and_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start();
    ok(&cluster, "set ann/a 1");
    ok(&cluster, "set ann/b 2");
    ok(&cluster, "set private 3");
    ok(&cluster, "delete ann/ --prefix");
    compact_into_journal(&cluster);
    enable(&mut cluster);
    ok(&cluster, "delete private");
    compact(&cluster);
    restart(&mut cluster);

    assert!(cli(&cluster, "get ann/a --revision 3").stderr.contains("compacted"));
    let as_ann = |line: &str| cli(&cluster, &format!("{line} --user ann:{PASSWORD}"));
    for line in ["history private", "diff p --prefix --revision 4"] {
        assert!(as_ann(line).stderr.contains("permission denied"), "{line}");
    }
    assert_eq!(as_ann("history ann/a").stdout.lines().count(), 2);
    assert_eq!(as_ann("revert ann/ --prefix --revision 3 --yes").code, 0);
    assert_eq!(ok(&cluster, "list"), "ann/a\t1\nann/b\t2\n");
}

#[test]
fn files_that_have_only_undo_history_outlast_a_graceful_stop() {
    let mut cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &format!("set key {}", "old".repeat(100)));
    ok(&cluster, "delete key");
    compact_into_journal(&cluster);
    compact_into_journal(&cluster);
    for _ in 0..3 {
        cluster.terminate(1);
        cluster.start_node(1);
        cluster.wait_until_ready();
        assert!(ok(&cluster, "history key").contains("oldold"));
        assert_eq!(oldest_revision(&cluster, 1), 1);
    }
}

#[test]
fn node_with_a_corrupt_file_says_so_and_gets_the_changes_from_another() {
    let mut cluster = Cluster::start();
    for value in ["first", "second"] {
        ok(&cluster, &format!("set key {value}"));
        compact_into_journal(&cluster);
    }
    let corrupt = |cluster: &Cluster, id| {
        let file = &journal(cluster, id)[0];
        let mut bytes = fs::read(file).unwrap();
        bytes[3] ^= 1;
        fs::write(file, bytes).unwrap();
    };
    let through = |address: &str, line: &str| {
        let output = cli_command().args(["--cluster", address]).args(line.split(' ')).output();
        output.map(|it| String::from_utf8([it.stdout, it.stderr].concat()).unwrap()).unwrap()
    };
    corrupt(&cluster, 1);
    for line in ["history key --revision 1", "history key", "history k --prefix"] {
        assert_eq!(through(cluster.address(1), line).matches("PUT").count(), 2, "{line}");
    }
    cluster.diagnostics(1).wait_for("a warning", |line| line.contains("file is corrupt"));
    wait_until("the backfill", || oldest_revision(&cluster, 1) == 1);

    cluster.kill(1);
    [2, 3].into_iter().for_each(|id| corrupt(&cluster, id));
    let second = cluster.address(2);
    assert!(through(second, "diff key --revision 1").contains("starts later, at revision"));
    assert!(through(second, "history k --prefix").contains("history starts at revision"));
}

#[test]
fn sole_member_hands_its_history_to_its_replacement() {
    let mut cluster = Cluster::start_with_size(1, 1);
    ok(&cluster, "set key precious");
    ok(&cluster, "delete key");
    compact_into_journal(&cluster);
    crate::membership::start_joining(&mut cluster, 2);
    let address = cluster.address(2).to_owned();
    ok(&cluster, &format!("member replace 1 {address}"));
    cluster.lines(2).wait_for("the takeover", |line| line.contains("[LEADER] Elected"));
    cluster.kill(1);
    ok(&cluster, &format!("--cluster {address} undo 3 --yes"));
    assert_eq!(ok(&cluster, &format!("--cluster {address} get key")), "precious\n");
}

#[test]
fn delete_can_be_undone_after_each_node_has_been_wiped_in_turn() {
    let mut cluster = Cluster::start();
    let value = "large".repeat(100);
    ok(&cluster, &format!("set key {value}"));
    ok(&cluster, "delete key");
    compact_into_journal(&cluster);
    for id in 1..=3 {
        cluster.wipe(id).unwrap();
        cluster.start_node(id);
        cluster.wait_until_ready();
        wait_until("the backfill", || oldest_revision(&cluster, id) == 1);
    }
    restart(&mut cluster);
    ok(&cluster, "undo 3 --yes");
    assert_eq!(ok(&cluster, "get key").trim(), value);
}

#[test]
fn resynced_node_gets_nothing_that_was_purged() {
    let mut cluster = Cluster::start();
    ok(&cluster, "set key secret");
    ok(&cluster, "set key public");
    ok(&cluster, "purge --all --yes");
    ok(&cluster, "delete key");
    compact_into_journal(&cluster);
    cluster.wipe(3).unwrap();
    cluster.start_node(3);
    cluster.wait_until_ready();
    wait_until("the backfill", || oldest_revision(&cluster, 3) == 3);
    assert!(!ok(&cluster, "history key").contains("secret"));
}

#[test]
fn purged_key_leaves_all_files_while_its_record_and_the_undo_of_others_stay() {
    let mut cluster = Cluster::start();
    // Nothing in these repeats, so compression leaves them as they are.
    let small = "Zq8xT1vR5mK9pW3s";
    let large = String::from_iter((1..40_u64).map(|n| format!("{:x}", n.pow(9) ^ 0x9e37_79b9)));
    let has_secret = |cluster: &Cluster, id| {
        let files = crate::files::contents(&cluster.data_dir(id)).into_values().flatten();
        let texts = Vec::from_iter(files.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()));
        texts.iter().any(|text| text.contains(small) || text.contains(&large[100..112]))
    };
    for line in [&format!("set key {small}"), &format!("set key {large}"), "set other kept"] {
        ok(&cluster, line);
    }
    ok(&cluster, "delete other");
    compact_into_journal(&cluster);
    ok(&cluster, "set key public");
    cluster.terminate(3);
    assert!(has_secret(&cluster, 3));
    let purged = cluster.cli(["--timeout", "50", "purge", "key", "--yes"]);
    assert!(purged.code == 1 && purged.stderr.contains("node 3"), "{purged:?}");
    cluster.start_node(3);
    cluster.diagnostics(3).wait_for("the purge", |line| line.contains("is complete on this node"));
    restart(&mut cluster);

    let copy = cluster.data_dir(2).join("before-restore-1799000000");
    fs::create_dir(&copy).unwrap();
    let purged = cluster.cli(["--timeout", "50", "purge", "key", "--yes"]);
    assert!(purged.code == 1 && purged.stderr.contains(copy.to_str().unwrap()), "{purged:?}");

    let history = ok(&cluster, "history key");
    let values = history.lines().map(|line| line.rsplit('\t').next().unwrap());
    assert!(values.eq(["(purged)", "(purged)", "public"]), "{history}");
    assert_eq!(cluster.cli(["revert", "key", "--revision", "2", "--yes"]).code, 4);
    ok(&cluster, "undo 5 --yes");
    assert_eq!(ok(&cluster, "get other --raw"), "kept");
    for id in 1..=3 {
        cluster.terminate(id);
        assert!(!has_secret(&cluster, id), "node {id}");
    }
}

#[test]
fn only_a_user_who_may_write_a_key_reads_its_compacted_values() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    for line in ["set db old", "set db new", "compact", "role grant own read db"] {
        ok(&cluster, line);
    }
    let history = || ok(&cluster, &format!("history db --user ann:{PASSWORD}"));
    assert!(history().contains("new") && !history().contains("old"));
    ok(&cluster, "role grant own readwrite db");
    assert!(history().contains("old"));
}

#[test]
fn older_copy_of_the_directory_ignores_the_journal_of_the_lost_future() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let directory = cluster.data_dir(1);
    let copy = cluster.dir().join("copy");
    ok(&cluster, "set key first");
    cluster.terminate(1);
    assert!(Command::new("cp").arg("-a").args([&directory, &copy]).status().unwrap().success());
    cluster.start_node(1);
    cluster.wait_until_ready();

    ok(&cluster, "set key lost");
    compact_into_journal(&cluster);
    cluster.terminate(1);
    for file in journal(&cluster, 1) {
        fs::copy(&file, copy.join(file.strip_prefix(&directory).unwrap())).unwrap();
    }
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(&copy, &directory).unwrap();
    cluster.start_node(1);
    cluster.wait_until_ready();

    ok(&cluster, "set key second");
    compact_into_journal(&cluster);
    let history = ok(&cluster, "history key --revision 1");
    assert!(history.contains("second") && !history.contains("lost"), "{history}");
}

#[test]
fn retention_of_zero_removes_a_secret_and_the_log_does_not_revive_it() {
    let mut cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "set key secret");
    ok(&cluster, "delete key");
    compact_into_journal(&cluster);
    assert!(ok(&cluster, "history key").contains("secret"));

    cluster.kill(1);
    let mut command = cluster.command(1);
    command.args(["--undo-retention", "0"]);
    cluster.start_as(1, command);
    cluster.wait_until_ready();
    assert_eq!(cli(&cluster, "history key").code, 3);

    restart(&mut cluster);
    assert_eq!(cli(&cluster, "history key").code, 3);
    ok(&cluster, "set key public");
    compact(&cluster);
    assert_eq!(oldest_revision(&cluster, 1), 22);
}
