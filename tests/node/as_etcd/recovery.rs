//! etcd's procedures for a disaster. `tests/fixtures/make-etcd.sh` makes etcd's directories.

use super::Members;
use crate::backup::{cli, maintenance, offline, parse, text};
use crate::deployment::Notifications;
use crate::files::{contents, copy, flip_a_bit, segments};
use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, binary, http, wait_until};
use crate::load::block_on;
use raft_kv_etcd_api::etcdserverpb::SnapshotRequest;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Makes the fixture `name` the data directory of member `number`, and returns its `member`.
fn unpack(members: &Members, name: &str, number: u64) -> PathBuf {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/etcd-3.5.tar.gz");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(file).arg(name).current_dir(members.cluster.dir());
    assert_eq!(CommandOutput::run(&mut tar).code, 0);
    fs::rename(members.cluster.dir().join(name), members.cluster.data_dir(number)).unwrap();
    members.cluster.data_dir(number).join("member")
}

const ETCDS_LOG: &str = "wal/0000000000000000-0000000000000000.wal";

#[test]
fn restored_or_stopped_etcd_is_converted_once_and_its_files_are_kept() {
    for name in ["restored", "stopped"] {
        let mut members = Members::prepare(1);
        let member = unpack(&members, name, 1);
        let database = fs::read(member.join("snap/db")).unwrap();
        members.start(1, &[1], "new");
        members.wait_until_ready();
        assert_eq!(members.cluster.cli(["get", "a", "--rev", "2"]).stdout, "1\n");
        assert_eq!(parse(&cli(&members.cluster, &["set", "a", "later"]))["revision"], 5);
        members.cluster.kill(1);
        // A crash may have come between the moves of etcd's two directories.
        fs::rename(member.join("etcd/wal"), member.join("wal")).unwrap();
        members.start(1, &[1], "new");
        members.wait_until_ready();
        assert_eq!(members.cluster.cli(["get", "a"]).stdout, "later\n");
        assert!(fs::read(member.join("etcd/snap/db")).unwrap() == database);
        assert!(member.join("snap").is_file() && member.join("etcd").join(ETCDS_LOG).exists());
    }
}

#[test]
fn members_that_etcd_has_restored_are_converted_into_one_cluster() {
    let mut members = Members::prepare(3);
    let identity = |number: u64| {
        let member = unpack(&members, &format!("restored-{number}"), number);
        // The fixture's peer URLs have fixed ports, so the members do not find each other.
        let command = members.command(number, &[number], "new");
        (member.join("identity"), command)
    };
    let mut clusters = Vec::new();
    for (number, (file, command)) in (1..).zip([1, 2, 3].map(identity)) {
        members.cluster.start_as(number, command);
        members.cluster.lines(number).wait_for("the start", |line| line.contains("Waiting"));
        let text = fs::read_to_string(file).unwrap();
        assert!(text.contains(&format!("node {number}\n")), "{text}");
        assert!(text.contains("by 127.0.0.1:23791,127.0.0.1:23792,127.0.0.1:23793\n"), "{text}");
        clusters.push(text.lines().nth(1).unwrap().to_owned());
    }
    assert!(clusters.iter().all(|it| *it == clusters[0]), "{clusters:?}");
}

#[test]
fn etcd_that_may_have_more_than_its_database_is_refused_untouched() {
    for (name, is_corrupt, reason) in [
        ("behind", false, "only up to entry"),
        ("grown", false, "other members"),
        ("stopped", true, "corrupt"),
    ] {
        let members = Members::prepare(1);
        let member = unpack(&members, name, 1);
        if is_corrupt {
            flip_a_bit(&member.join(ETCDS_LOG));
        }
        let before = contents(&members.cluster.data_dir(1));
        let output = CommandOutput::run(&mut members.command(1, &[1], "new"));
        assert!(output.code == 9 && output.stderr.contains(reason), "{output:?}");
        assert!(contents(&members.cluster.data_dir(1)) == before, "{name} has changed");
    }
}

#[test]
fn converting_member_answers_its_liveness_probe_and_its_watchdog() {
    let mut members = Members::prepare(1);
    let database = unpack(&members, "stopped", 1).join("snap/db");
    // Opening a FIFO blocks, so the conversion lasts for as long as the test needs.
    fs::remove_file(&database).unwrap();
    assert_eq!(CommandOutput::run(Command::new("mkfifo").arg(&database)).code, 0);
    let command = members.command(1, &[1], "new");
    let systemd = Notifications::start_as(&mut members.cluster, 1, command);
    for _ in 0..2 {
        let report = systemd.until("WATCHDOG=1");
        assert!(report.contains("STATUS=not ready: converting"), "{report}");
        assert!(report.contains("EXTEND_TIMEOUT_USEC"), "{report}");
    }
    let status_of = |line| {
        http::send(members.cluster.address(1), line, "", b"", WAIT_TIMEOUT).unwrap().status()
    };
    assert_eq!(status_of("GET /livez"), 200);
    assert_eq!(status_of("GET /readyz"), 503);
    assert!(members.call(1, "list", &json!({})).unwrap_err().contains("converting"));
}

fn three_members() -> Members {
    let mut members = Members::prepare(3);
    (1..=3).for_each(|number| members.start(number, &[1, 2, 3], "new"));
    members.wait_until_ready();
    parse(&cli(&members.cluster, &["set", "key", "value"]));
    // A linearizable read makes the member apply the write.
    assert_eq!(get_at(&members, 2), "value\n");
    members
}

fn get_at(members: &Members, number: u64) -> String {
    members.cluster.cli(["--cluster", members.cluster.address(number), "get", "key"]).stdout
}

#[test]
fn survivor_serves_a_snapshot_that_is_restored_only_on_request() {
    let mut members = three_members();
    assert_eq!(get_at(&members, 1), "value\n");
    members.cluster.kill(2);
    members.cluster.kill(3);
    let bytes = block_on(async {
        let mut client = maintenance(&members.cluster).await;
        let mut stream = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
        let mut bytes = Vec::new();
        while let Some(response) = stream.message().await.unwrap() {
            bytes.extend(response.blob);
        }
        bytes
    });
    let file = members.cluster.dir().join("snapshot.db");
    fs::write(&file, bytes).unwrap();
    let summary = parse(&offline(&["inspect", "--json", text(&file)]));
    assert_eq!((&summary["keys"], &summary["may_be_stale"]), (&json!(1), &json!(true)));
    members.cluster.diagnostics(1).wait_for("the warning", |line| line.contains("may be stale"));

    let dir = members.cluster.dir().join("restored");
    let restore = ["restore", text(&file), "--id=1", "--cluster=a:1", "--data-dir", text(&dir)];
    let refused = offline(&restore);
    assert!(refused.code == 9 && refused.stderr.contains("without a quorum"), "{refused:?}");
    assert!(!dir.exists());
    assert_eq!(offline(&[&restore[..], &["--discard-newer"]].concat()).code, 0);
}

#[test]
fn forced_cluster_stops_the_old_members_and_is_forced_only_once() {
    let mut members = three_members();
    let forced = |members: &Members| {
        let mut command = members.command(2, &[1, 2, 3], "new");
        command.arg("--force-new-cluster");
        command
    };
    let count = |members: &Members| {
        members.call(2, "list", &json!({})).unwrap()["members"].as_array().unwrap().len()
    };
    members.cluster.kill(2);
    members.cluster.start_as(2, forced(&members));
    members.cluster.diagnostics(2).wait_for("the warning", |it| it.contains("still have a quorum"));
    members.wait_until_ready();
    assert_eq!(count(&members), 3);
    members.cluster.kill(2);
    members.start(2, &[1, 2, 3], "new");
    members.wait_until_ready();

    (1..=3).for_each(|number| members.cluster.kill(number));
    members.cluster.start_as(2, forced(&members));
    members.wait_until_ready();
    assert_eq!((get_at(&members, 2).as_str(), count(&members)), ("value\n", 1));
    let set = parse(&members.cluster.cli([
        "--json",
        "--cluster",
        members.cluster.address(2),
        "set",
        "key",
        "new",
    ]));
    assert!(set["revision"].as_u64().unwrap() > 1_000_000_000_000);

    // One old member returns with its data, and one was wiped.
    fs::remove_dir_all(members.cluster.data_dir(1)).unwrap();
    members.start(3, &[1, 2, 3], "new");
    crate::recover::await_hold(&members.cluster, 3, "replaced");
    members.cluster.kill(3);
    members.start(1, &[1, 2, 3], "new");
    members.cluster.diagnostics(1).wait_for("the wait", |it| it.contains("waiting until"));
    members.cluster.kill(1);
    // The empty one may still join.
    members.call(2, "add", &json!({ "peerURLs": [members.peer_url(1)] })).unwrap();
    members.start(1, &[1, 2], "existing");
    wait_until("the new member serves", || get_at(&members, 1) == "new\n");

    members.cluster.kill(2);
    members.cluster.start_as(2, forced(&members));
    members.wait_until_ready();
    assert_eq!(count(&members), 2);
}

#[test]
fn empty_members_with_an_archive_wait_and_one_command_restores_them() {
    let source = Cluster::start_with_size(1, 0);
    let url = format!("file://{}/archive", source.dir().display());
    parse(&cli(&source, &["set", "key", "value"]));
    parse(&cli(&source, &["backup", &url]));
    let (mut members, all) = (Members::prepare(3), [1, 2, 3]);
    members.cluster.use_tls();
    for number in all {
        let client_url = format!("https://{}", members.cluster.address(number));
        let mut command = members.command(number, &all, "new");
        command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        command.args(["--cert-file=node.crt", "--key-file=node.key", "--trusted-ca-file=ca.crt"]);
        command.args(["--client-cert-auth", "--archive", &url]);
        command.current_dir(members.cluster.certs_dir());
        members.cluster.start_as(number, command);
        let is_advice = |line: &str| line.contains("raft-cli restore");
        members.cluster.diagnostics(number).wait_for("the advice", is_advice);
    }
    assert_eq!(parse(&cli(&members.cluster, &["restore", &url]))["restored"], true);
    assert_eq!(members.cluster.cli(["get", "key"]).stdout, "value\n");
}

#[test]
fn cluster_is_rebuilt_in_place_one_member_at_a_time() {
    let (mut members, all) = (Members::prepare(2), [1, 2]);
    all.into_iter().for_each(|number| members.start(number, &all, "new"));
    members.wait_until_ready();
    let rebuild = |members: &mut Members, number| {
        members.cluster.kill(number);
        fs::remove_dir_all(members.cluster.data_dir(number)).unwrap();
        let mut command = members.command(number, &all, "new");
        command.arg("--initial-cluster-token=other");
        members.cluster.start_as(number, command);
    };
    rebuild(&mut members, 1);
    members.cluster.diagnostics(1).wait_for("the wait", |line| line.contains("another cluster"));
    rebuild(&mut members, 2);
    members.wait_until_ready();
}

#[test]
fn log_follows_wal_dir_through_a_conversion_a_move_and_a_restore() {
    let mut members = Members::prepare(1);
    let member = unpack(&members, "stopped", 1);
    let (data_dir, backup) = (members.cluster.data_dir(1), members.cluster.dir().join("backup"));
    let [first, second] = ["first", "second"].map(|name| members.cluster.dir().join(name));
    fs::rename(member.join("wal"), &first).unwrap();
    let command = |members: &Members, wal_dir: &Path| {
        let mut command = members.command(1, &[1], "new");
        command.arg("--wal-dir").arg(wal_dir);
        command
    };
    let overwrite = |members: &mut Members, wal_dir: &Path, old: &str, new: &str| {
        members.cluster.start_as(1, command(members, wal_dir));
        members.wait_until_ready();
        parse(&cli(&members.cluster, &["set", "a", new, "--if-value", old]));
        members.cluster.kill(1);
        assert_eq!(segments(&data_dir), [] as [PathBuf; 0]);
        let has_value = |bytes: &Vec<u8>| bytes.windows(new.len()).any(|it| it == new.as_bytes());
        assert!(contents(wal_dir).values().flatten().any(has_value), "the write is elsewhere");
    };
    let assert_refused = |members: &Members, wal_dir: &Path, reason: &str| {
        let output = CommandOutput::run(&mut command(members, wal_dir));
        assert!(output.code == 9 && output.stderr.contains(reason), "{output:?}");
    };
    overwrite(&mut members, &first, "2", "converted");
    assert_refused(&members, &second, "not in --wal-dir");
    fs::rename(&first, &second).unwrap();
    assert_refused(&members, &first, "mount its disk");
    overwrite(&mut members, &second, "converted", "moved");

    parse(&offline(&["export", "--json", "--data-dir", text(&data_dir), text(&backup)]));
    // A copy that has followed the link needs nothing else.
    let saved = members.cluster.dir().join("saved");
    copy(&data_dir, &saved);
    fs::remove_dir_all(&data_dir).unwrap();
    assert_refused(&members, &second, "is its log");
    fs::rename(saved, &data_dir).unwrap();
    overwrite(&mut members, &first, "moved", "copied");

    fs::remove_dir_all(&first).unwrap();
    let mut restore = Command::new(binary("raft-kv"));
    restore
        .args(["restore", text(&backup), "--replace", "--discard-newer"])
        .args(members.flags(1, &[1]));
    assert_eq!(CommandOutput::run(&mut restore).code, 0);
    overwrite(&mut members, &second, "moved", "restored");
}
