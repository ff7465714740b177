//! Startup errors. The node prints one line, exits with the right code and changes nothing on disk.

use crate::fake::FakeNode;
use crate::files::{contents, flip_a_bit, segments, write_a_few};
use crate::harness::{Cluster, CommandOutput, join_command, node_command, wait_until};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::wire::VERSION;
use rustix::fs::{OFlags, fcntl_setfl};
use std::fs;
use std::io::{self, PipeWriter, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

const THREE: &str = "localhost:9001,localhost:9002,localhost:9003";

#[test]
fn bad_flags_are_rejected_without_creating_the_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let cases = [
        (0, THREE, "outside the list"),
        (4, THREE, "outside the list"),
        (1, "localhost", "localhost"),
        (1, "localhost:0,localhost:9002", "localhost:0"),
        (1, "localhost:9001,,localhost:9003", "''"),
        (1, "localhost:9001,localhost:9001", "twice"),
        (1, "http://localhost:9001", "http://localhost:9001"),
    ];
    for (id, list, expected) in cases {
        assert_startup_error(
            &CommandOutput::run(&mut node_command(id, list, &data_dir)),
            2,
            expected,
        );
        assert!(!data_dir.exists(), "{list}");
    }
    let mut unlisted = node_command(4, THREE, &data_dir);
    let output = CommandOutput::run(unlisted.args(["--listen", "localhost:9001"]));
    assert_startup_error(&output, 2, "outside the list");
    let mut unknown = node_command(1, THREE, &data_dir);
    assert_startup_error(&CommandOutput::run(unknown.arg("--no-such-flag")), 2, "--no-such-flag");
    assert!(!data_dir.exists());
}

#[test]
fn garbled_directory_is_refused_by_every_command_that_would_create_it() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [
        &["--data-dir"][..],
        &["--wal-dir"],
        &["etcd", "--data-dir"],
        &["init", "--data-dir"],
        &["restore", "backup", "--id", "1", "--cluster", THREE, "--data-dir"],
    ] {
        let mut command =
            std::process::Command::new(node_command(1, THREE, dir.path()).get_program());
        command.current_dir(dir.path()).args(arguments).arg("data\r");
        assert_startup_error(&CommandOutput::run(&mut command), 2, "carriage return");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{arguments:?}");
    }
}

#[test]
fn startup_error_exits_even_if_stderr_is_closed_or_full() {
    let run = |stderr: PipeWriter| {
        let mut command = node_command(0, THREE, Path::new("data"));
        let mut node = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr).spawn();
        node.as_mut().unwrap().wait().unwrap().code()
    };
    let (_, closed) = io::pipe().unwrap();
    assert_eq!(run(closed), Some(2));

    let (_reader, mut full) = io::pipe().unwrap();
    fcntl_setfl(&full, OFlags::NONBLOCK).unwrap();
    while full.write(&[0; 4 << 10]).is_ok() {}
    fcntl_setfl(&full, OFlags::empty()).unwrap();
    assert_eq!(run(full), Some(2));
}

#[test]
fn port_in_use_is_rejected() {
    let cluster = Cluster::prepare();
    let address = cluster.address(1).replace("localhost", "127.0.0.1");
    let mut other = None;
    // A process forked by another test may briefly hold the socket that reserved this port.
    wait_until("the port is free", || {
        other = TcpListener::bind(&address).ok();
        other.is_some()
    });
    let ran = CommandOutput::run(&mut node_command(1, &cluster.list(), &cluster.data_dir(1)));
    assert_startup_error(&ran, 1, cluster.address(1));
    assert!(!cluster.data_dir(1).exists());
}

/// The incompatible peer may belong to an existing cluster but cannot report that. Two empty nodes
/// could then bootstrap a second cluster.
#[test]
fn empty_node_neither_bootstraps_nor_joins_next_to_a_peer_of_another_version() {
    let cluster = Cluster::prepare();
    let older = FakeNode::rejecting(Error::VersionMismatch { have: 1, want: VERSION });
    let (own, data_dir) = (cluster.address(1), cluster.data_dir(1));
    let list = format!("{own},{},{}", cluster.address(2), older.address);
    for mut command in
        [join_command(1, &older.address, own, &data_dir), node_command(1, &list, &data_dir)]
    {
        assert_startup_error(&CommandOutput::run(&mut command), 9, "the node uses version 1, not");
        assert!(!data_dir.exists());
    }
}

#[test]
fn directory_of_another_node_or_cluster_is_rejected_and_untouched() {
    let cluster = stopped_cluster();
    let before = contents(cluster.dir());
    let of_another_node = &mut node_command(2, &cluster.list(), &cluster.data_dir(1));
    assert_startup_error(&CommandOutput::run(of_another_node), 9, "node 1");
    let other_cluster = Cluster::prepare();
    let of_another_cluster = &mut node_command(1, &other_cluster.list(), &cluster.data_dir(1));
    assert_startup_error(&CommandOutput::run(of_another_cluster), 9, "cluster");
    assert_eq!(contents(cluster.dir()), before);
}

#[test]
fn directory_in_use_by_another_process_is_rejected_and_untouched() {
    let cluster = Cluster::start();
    // While paused, node 1 keeps its lock but does not modify the directory.
    cluster.node(1).pause();
    let before = contents(&cluster.data_dir(1));
    let same_port = &mut node_command(1, &cluster.list(), &cluster.data_dir(1));
    assert_startup_error(&CommandOutput::run(same_port), 1, "port in use");
    let another_port = Cluster::prepare().list();
    let another_port = &mut node_command(1, &another_port, &cluster.data_dir(1));
    assert_startup_error(&CommandOutput::run(another_port), 1, "in use by another process");
    assert_eq!(contents(&cluster.data_dir(1)), before);
    cluster.node(1).resume();
    cluster.leader();
}

#[test]
fn unwritable_directory_is_rejected() {
    let cluster = Cluster::prepare();
    let file = cluster.dir().join("file");
    fs::write(&file, "not a directory").unwrap();
    for data_dir in [file.clone(), file.join("node-1"), PathBuf::from("/proc/raft-kv/node-1")] {
        let ran = CommandOutput::run(&mut node_command(1, &cluster.list(), &data_dir));
        assert_startup_error(&ran, 1, &data_dir.display().to_string());
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "not a directory");
}

#[test]
fn corruption_that_no_peer_can_repair_is_rejected_and_untouched() {
    let mut cluster = Cluster::start_with_size(1, 0);
    write_a_few(&cluster);
    cluster.kill(1);
    flip_a_bit(&segments(&cluster.data_dir(1))[0]);
    let before = contents(cluster.dir());
    assert_startup_error(&CommandOutput::run(&mut cluster.command(1)), 1, "corrupt");
    assert_eq!(contents(cluster.dir()), before);
}

#[test]
fn join_is_rejected_if_unreachable_or_the_id_or_cluster_does_not_match() {
    let offline = Cluster::prepare();
    let cluster = Cluster::with_size(1, 1);
    let data_dir = cluster.data_dir(2);
    let join = |id: u64, at: &str, listen: &str| {
        CommandOutput::run(&mut join_command(id, at, listen, &data_dir))
    };
    assert_startup_error(
        &join(2, &offline.list(), cluster.address(2)),
        1,
        "no node answers at --join",
    );
    assert!(!data_dir.exists());

    let mut cluster = Cluster::start_with_size(1, 1);
    let data_dir = cluster.data_dir(2);
    let join = |id: u64, at: &str, listen: &str| {
        CommandOutput::run(&mut join_command(id, at, listen, &data_dir))
    };
    assert_startup_error(&join(1, &cluster.list(), cluster.address(2)), 9, "choose another --id");
    assert!(!data_dir.exists());
    cluster.start_node(2);
    cluster
        .lines(2)
        .wait_for("the waiting line", |line| line == "[LEARNER] Waiting to be added...");
    cluster.kill(2);
    let other_cluster = Cluster::start_with_size(1, 1);
    let before = contents(&data_dir);
    let command = &mut node_command(1, &other_cluster.list(), &data_dir);
    assert_startup_error(&CommandOutput::run(command), 1, "port in use");
    let command = &mut node_command(1, other_cluster.address(2), &data_dir);
    assert_startup_error(&CommandOutput::run(command), 9, "belongs to the cluster");
    let another_id = &mut join_command(3, &cluster.list(), cluster.address(2), &data_dir);
    assert_startup_error(&CommandOutput::run(another_id), 9, "belongs to node 2, not node 3");
    let another_cluster =
        &mut join_command(2, &other_cluster.list(), cluster.address(2), &data_dir);
    assert_startup_error(&CommandOutput::run(another_cluster), 9, "belongs to the cluster");
    assert_eq!(contents(&data_dir), before);
}

#[test]
fn new_node_with_peers_of_another_cluster_is_rejected_and_writes_nothing() {
    let cluster = Cluster::start();
    let mut other_cluster = Cluster::with_size(1, 0);
    // The list includes a running node of another cluster.
    let list = format!("{},{}", other_cluster.address(1), cluster.address(2));
    let data_dir = other_cluster.data_dir(1);
    assert_startup_error(
        &CommandOutput::run(&mut node_command(1, &list, &data_dir)),
        9,
        "wrong cluster",
    );
    assert!(!data_dir.exists());
    other_cluster.start_node(1);
    other_cluster.leader();
}

/// A three-node cluster that committed a few entries and was then killed.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::start();
    write_a_few(&cluster);
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster
}

/// Asserts that the process exited with `code` and one error line that contains `expected`.
pub(crate) fn assert_startup_error(ran: &CommandOutput, code: i32, expected: &str) {
    assert_eq!(ran.code, code, "{ran:?}");
    assert_eq!(ran.stdout, "", "{ran:?}");
    let line = ran.stderr.strip_suffix('\n').unwrap_or_default();
    assert!(line.starts_with("error: ") && line.contains("; "), "{ran:?}");
    assert!(!line.contains('\n') && line.contains(expected), "{ran:?} should contain {expected}");
}
