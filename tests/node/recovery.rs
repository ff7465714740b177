//! What happens around a recovery: old members return, members have changed, or only a corrupt copy
//! is left.

use crate::auth;
use crate::backup::{assert_fails, cli, items, offline, parse, restore_from, text};
use crate::files::{contents, files, segments};
use crate::harness::{Cluster, CommandOutput, node_command, wait_until};
use crate::recover::{await_hold, cli_at};
use crate::values::get_at;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A cluster with TLS and one key. Its nodes wait for a restore once they have lost their disks.
fn secured(initial_members: usize, joiners: usize) -> Cluster {
    let mut cluster = Cluster::with_size(initial_members, joiners);
    cluster.use_tls();
    cluster.add_flags(["--no-bootstrap"]);
    (1..=initial_members as u64).for_each(|id| cluster.start_node(id));
    parse(&cli(&cluster, &["init"]));
    parse(&cli(&cluster, &["set", "key", "old"]));
    cluster
}

fn back_up(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.dir().join(name);
    parse(&cli(cluster, &["backup", text(&file)]));
    file
}

/// Makes these nodes the voters, and starts those that do not run.
fn set_members(cluster: &mut Cluster, nodes: &[u64]) {
    let stopped = Vec::from_iter(nodes.iter().filter(|id| !cluster.running().contains(id)));
    stopped.into_iter().for_each(|id| cluster.start_node(*id));
    let addresses = Vec::from_iter(nodes.iter().map(|id| cluster.address(*id))).join(",");
    let set = cli(cluster, &["member", "set", &addresses]);
    assert_eq!(set.code, 0, "{set:?}");
    for id in nodes {
        // A linearizable read makes the member apply the last change.
        parse(&cli_at(cluster, &[*id], &["get", "key"]));
    }
}

fn lose_disks(cluster: &mut Cluster, nodes: &[u64]) {
    nodes.iter().for_each(|id| cluster.wipe(*id).unwrap());
    for id in nodes {
        cluster.start_node(*id);
        // An empty node with --join needs another one to start.
        cluster.lines(*id).wait_for("the start", |line| line.contains("Waiting"));
    }
}

/// Restores `file` into node 1, as the only member of a new cluster.
fn restore_alone(cluster: &Cluster, file: &Path, flags: &[&str]) -> CommandOutput {
    let dir = cluster.data_dir(1);
    let target = ["--id=1", "--cluster", cluster.address(1), "--data-dir", text(&dir)];
    offline(&[&["restore", "--json", "--replace", text(file)], &target[..], flags].concat())
}

/// The command that starts that member.
fn lone_node(cluster: &Cluster) -> Command {
    let dir = cluster.data_dir(1);
    let mut command = node_command(1, cluster.address(1), &dir);
    command.arg("--certs-dir").arg(cluster.certs_dir());
    command
}

#[test]
fn lone_restore_needs_an_intent_and_cannot_replace_a_cluster_with_a_leader() {
    let mut cluster = secured(3, 0);
    auth::enable(&mut cluster);
    let (file, certs) = (back_up(&cluster, "backup"), cluster.certs_dir());
    cluster.kill(1);
    parse(&cli_at(&cluster, &[2, 3], &["get", "key"]));
    let before = contents(&cluster.data_dir(1));
    let restore = |flag: &[&str]| {
        restore_alone(&cluster, &file, &[&["--certs-dir", text(&certs)], flag].concat())
    };
    assert_fails(&restore(&[]), 9, "--replaces");
    assert_fails(&restore(&["--replaces"]), 9, "still has a leader");
    assert!(contents(&cluster.data_dir(1)) == before);
    assert_eq!(parse(&restore(&["--copy"]))["intent"], "copy");

    assert_fails(&restore_alone(&cluster, &file, &["--replaces"]), 9, "--certs-dir");

    // If the source is out of reach during the restore, only the node's start can find its leader.
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    parse(&restore_alone(&cluster, &file, &["--replaces"]));
    [2, 3].into_iter().for_each(|id| cluster.start_node(id));
    parse(&cli_at(&cluster, &[2, 3], &["get", "key"]));
    cluster.start_as(1, lone_node(&cluster));
    await_hold(&cluster, 1, "refused");
    parse(&cli_at(&cluster, &[2, 3], &["set", "key", "still served"]));

    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start_as(1, lone_node(&cluster));
    await_hold(&cluster, 1, "refused");
    parse(&cli_at(&cluster, &[1], &["recover", "resume", "--yes"]));
    assert_eq!(parse(&cli_at(&cluster, &[1], &["get", "key"]))["value"], "old");
}

#[test]
fn unclear_intent_gives_a_copy_under_the_flags_of_etcdutl() {
    let cluster = Cluster::start();
    let (file, dir) = (back_up(&cluster, "backup"), cluster.dir().join("lone"));
    let members = format!("--initial-cluster=default=http://{}", cluster.address(1));
    let restored =
        parse(&offline(&["restore", "--json", text(&file), &members, "--data-dir", text(&dir)]));
    assert_eq!(restored["intent"], "copy");
    assert!(restored["warnings"].to_string().contains("--replaces"), "{restored}");
}

#[test]
fn waiting_node_becomes_a_copy_but_no_replacement_of_a_cluster_that_lists_it() {
    let mut cluster = secured(3, 0);
    let file = back_up(&cluster, "backup");
    cluster.wipe(1).unwrap();
    let mut lone = lone_node(&cluster);
    lone.arg("--no-bootstrap");
    cluster.start_as(1, lone);
    parse(&cli_at(&cluster, &[2, 3], &["set", "key", "new"]));
    let restore =
        |flag: &[&str]| cli_at(&cluster, &[1], &[&["restore", text(&file)], flag].concat());
    assert_fails(&restore(&[]), 9, "--copy");
    assert_fails(&restore(&["--replaces"]), 9, "still has a leader");
    assert_eq!(parse(&restore(&["--copy"]))["intent"], "copy");
    assert_eq!(parse(&cli_at(&cluster, &[1], &["get", "key"]))["value"], "old");
    assert_eq!(parse(&cli_at(&cluster, &[2, 3], &["get", "key"]))["value"], "new");
}

#[test]
fn copy_at_other_addresses_stops_nobody_and_doctor_tells_the_two_apart() {
    let original = Cluster::start_with_size(1, 0);
    let file = back_up(&original, "backup");
    let mut drill = Cluster::with_size(1, 0);
    parse(&restore_from(&drill, 1, &[text(&file)]));
    drill.start_node(1);
    parse(&cli(&drill, &["set", "key", "drill"]));
    parse(&cli(&original, &["set", "key", "original"]));

    let both = format!("{},{}", original.address(1), drill.address(1));
    let doctor = original.cli(["--cluster", &both, "doctor"]);
    assert!(doctor.code == 1 && doctor.stdout.starts_with("FAIL  clusters"), "{doctor:?}");
    assert!(doctor.stdout.contains(drill.address(1)), "{doctor:?}");
}

#[test]
fn restore_refuses_while_later_members_have_the_data() {
    let mut cluster = secured(1, 1);
    let file = back_up(&cluster, "backup");
    set_members(&mut cluster, &[1, 2]);
    lose_disks(&mut cluster, &[1]);
    let survivor = format!("node 2 at {}", cluster.address(2));
    wait_until("doctor names the survivor", || {
        let doctor = cli_at(&cluster, &[1], &["doctor"]).stdout;
        doctor.contains(&survivor) && !doctor.contains("raft-cli restore")
    });
    assert_fails(&cli_at(&cluster, &[1], &["restore", text(&file), "--replaces"]), 9, &survivor);
    assert!(!cluster.data_dir(1).join("restore.upload").exists());
}

#[test]
fn both_restores_work_after_a_member_was_replaced() {
    let mut cluster = secured(3, 1);
    let early = back_up(&cluster, "early");
    let members = [1, 2, 4];
    set_members(&mut cluster, &members);
    cluster.kill(3);
    let late = back_up(&cluster, "late");
    let restore = |cluster: &Cluster, flags: &[&str]| {
        cli_at(cluster, &members, &[&["restore"], flags].concat())
    };
    let assert_whole = |cluster: &Cluster| {
        wait_until("all members vote", || {
            cli_at(cluster, &members, &["doctor"]).stdout.contains("3 of 3 voters")
        });
        assert_eq!(parse(&cli_at(cluster, &[4], &["get", "key"]))["value"], "old");
    };

    lose_disks(&mut cluster, &members);
    assert_eq!(parse(&restore(&cluster, &[text(&late), "--dry-run"]))["restored"], false);
    assert_eq!(parse(&restore(&cluster, &[text(&late)]))["restored"], true);
    assert_whole(&cluster);
    for id in members {
        let log = cluster.diagnostics(id).all();
        assert_eq!(
            log.iter().filter(|line| line.contains("restored 1 keys")).count(),
            1,
            "{log:?}"
        );
    }

    let file = back_up(&cluster, "restored");
    members.iter().for_each(|id| cluster.kill(*id));
    for id in members {
        let dir = cluster.data_dir(id);
        let target = ["--id", &id.to_string(), "--data-dir", text(&dir)];
        let source = ["restore", "--json", text(&file), "--replace", "--keep-members"];
        parse(&offline(&[&source[..], &target].concat()));
    }
    members.iter().for_each(|id| cluster.start_node(*id));
    assert_whole(&cluster);

    // The early backup still has node 3, which may have been left out by mistake.
    lose_disks(&mut cluster, &members);
    assert_fails(&restore(&cluster, &[text(&early)]), 9, "--without");
    parse(&restore(&cluster, &[text(&early), "--without", cluster.address(3)]));
    assert_whole(&cluster);

    // The same command would give the same cluster again, and drop the survivor's writes.
    lose_disks(&mut cluster, &[1, 2]);
    let survivor = format!("node 4 at {} has data", cluster.address(4));
    assert_fails(
        &restore(&cluster, &[text(&early), "--without", cluster.address(3)]),
        9,
        &survivor,
    );
}

#[test]
fn data_of_another_cluster_is_shown_and_needs_a_flag() {
    let staging = Cluster::start_with_size(1, 0);
    parse(&cli(&staging, &["set", "key", "staging"]));
    let foreign = back_up(&staging, "backup");
    let mut cluster = secured(1, 0);
    cluster.kill(1);
    assert_fails(&restore_from(&cluster, 1, &[text(&foreign), "--replace"]), 9, "--other-cluster");

    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.add_flags(["--archive", "file:///production"]);
    cluster.start_node(1);
    let refused = cluster.cli(["--timeout", "50", "restore", text(&foreign)]);
    assert_eq!(refused.code, 9, "{refused:?}");
    for shown in [staging.address(1), "Revision 2", " ago", "--other-cluster"] {
        assert!(refused.stderr.contains(shown), "{refused:?}");
    }
    parse(&cli(&cluster, &["restore", text(&foreign), "--other-cluster"]));
    assert_eq!(items(&cluster), items(&staging));
}

#[test]
fn offline_restore_discards_later_writes_only_on_request() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let file = back_up(&cluster, "backup");
    let replace = [text(&file), "--replace"];
    // Neither the backup's record nor a restore is a write, whether or not its node has started.
    for _ in 0..2 {
        cluster.kill(1);
        (0..2).for_each(|_| _ = parse(&restore_from(&cluster, 1, &replace)));
        cluster.start_node(1);
        cluster.wait_until_ready();
    }
    let revision = parse(&cli(&cluster, &["set", "key", "later"]))["revision"].take();
    cluster.kill(1);
    let before = contents(&cluster.data_dir(1));
    assert_fails(&restore_from(&cluster, 1, &replace), 9, &format!("at revision {revision}"));
    assert!(contents(&cluster.data_dir(1)) == before);
    parse(&restore_from(&cluster, 1, &[text(&file), "--replace", "--discard-newer"]));
}

#[test]
fn node_outside_the_new_cluster_is_emptied_only_by_set_aside() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let (file, dir, list) = (back_up(&cluster, "backup"), cluster.data_dir(1), cluster.list());
    cluster.kill(1);
    let before = contents(&dir);
    let restore =
        ["restore", "--json", text(&file), "--replace", "--id=4", "--data-dir", text(&dir)];
    for members in [&["--cluster", &list][..], &["--keep-members"]] {
        assert_fails(&offline(&[&restore[..], members].concat()), 2, "set-aside");
    }
    assert!(contents(&dir) == before);
    let set_aside = || parse(&offline(&["set-aside", "--json", "--data-dir", text(&dir)]));
    parse(&offline(&["inspect", "--json", set_aside()["moved"].as_str().unwrap()]));
    assert!(set_aside()["moved"].is_null());
}

/// Flips a bit of `value` in the first log segment of `dir`.
fn corrupt_log(dir: &Path, value: &[u8]) {
    let segment = &segments(dir)[0];
    let mut bytes = fs::read(segment).unwrap();
    let position = bytes.windows(value.len()).position(|window| window == value).unwrap();
    bytes[position] ^= 1;
    fs::write(segment, bytes).unwrap();
}

#[test]
fn last_copy_is_salvaged_after_its_node_has_quarantined_it() {
    let mut cluster = secured(2, 0);
    let early = back_up(&cluster, "early");
    parse(&cli(&cluster, &["set", "key", "after the backup"]));
    for (key, value) in [("hit", "CORRUPTION"), ("after", "1"), ("last", "1")] {
        parse(&cli(&cluster, &["set", key, value]));
    }
    cluster.kill(1);
    let dir = cluster.data_dir(1);
    corrupt_log(&dir, b"CORRUPTION");
    lose_disks(&mut cluster, &[2]);
    cluster.start_node(1);
    cluster.lines(1).wait_for("the start", |line| line.contains("Waiting"));
    let doctor = cli(&cluster, &["doctor"]).stdout;
    let salvage = doctor.find("corrupt-* files on node 1").expect(&doctor);
    assert!(salvage < doctor.find("raft-cli restore").unwrap(), "{doctor}");
    assert_fails(&cli(&cluster, &["init"]), 2, "--salvage");
    let refused = cli(&cluster, &["restore", text(&early)]);
    assert_fails(&refused, 9, "--discard-newer");

    let export = |cluster: &Cluster, name: &str, flags: &[&str]| {
        let file = cluster.dir().join(name);
        offline(&[&["export", "--json", "--data-dir", text(&dir), text(&file)], flags].concat())
    };
    cluster.kill(1);
    let before = contents(&dir);
    let certs = cluster.certs_dir();
    let flags = [text(&early), "--replace", "--certs-dir", text(&certs)];
    assert_fails(&restore_from(&cluster, 1, &flags), 9, "source lacks");
    assert_fails(&export(&cluster, "first", &[]), 1, "--salvage");
    assert_eq!(parse(&export(&cluster, "first", &["--salvage"]))["keys"], 1);
    assert!(contents(&dir) == before);

    // A new, empty cluster does not make up for the files, so the node keeps them as a voter.
    cluster.start_node(1);
    parse(&cli(&cluster, &["init", "--empty"]));
    cluster.wait_until_ready();
    cluster.terminate(1);
    assert!(!files(&dir, "corrupt-segment").is_empty());
    assert_eq!(parse(&export(&cluster, "second", &["--salvage", "--quarantined"]))["keys"], 1);
}

#[test]
fn wiped_members_create_no_cluster_beside_quarantined_files() {
    let mut cluster = Cluster::start();
    for (key, value) in [("hit", "CORRUPTION"), ("after", "1"), ("last", "1")] {
        parse(&cli(&cluster, &["set", key, value]));
    }
    let dir = cluster.data_dir(1);
    wait_until("node 1 has all writes", || get_at(&cluster, 1, "last").0 == 200);
    cluster.terminate(1);
    for id in [2, 3] {
        cluster.wipe(id).unwrap();
    }
    corrupt_log(&dir, b"CORRUPTION");

    (1..=3).for_each(|id| cluster.start_node(id));
    for id in 1..=3 {
        cluster.diagnostics(id).wait_for("the wait", |line| line.contains("init"));
    }
    assert_ne!(cluster.cli(["--timeout", "1", "set", "key", "value"]).code, 0);
    cluster.terminate(1);
    assert!(!files(&dir, "corrupt-segment").is_empty());
}

#[test]
fn mistakes_in_the_search_for_a_wrong_change_get_advice() {
    let mut cluster = Cluster::start_with_size(1, 0);
    parse(&cli(&cluster, &["set", "ann/key", "value"]));
    for filter in ["--namespace", "--by"] {
        assert_fails(&cli(&cluster, &["undo", "2", filter, "typo", "--yes"]), 3, "matches nothing");
    }
    auth::enable(&mut cluster);
    cluster.log_in_as(&format!("ann:{}", auth::PASSWORD));
    assert_fails(&cli(&cluster, &["history", "--deletes"]), 7, "--match");
    assert_eq!(cli(&cluster, &["history", "--deletes", "--match", "ann/*"]).code, 0);
}
