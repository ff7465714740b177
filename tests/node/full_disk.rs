//! A node with a full disk is read-only until space is freed, and loses no acknowledged write.

use crate::harness::{Cluster, Node, WAIT_TIMEOUT, cli_command, skipped, wait_until};
use crate::load::{Load, block_on, set};
use raft_kv_client::{Client, ClientError};
use raft_kv_launcher::binary;
use raft_kv_protocol::error::Error;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The size of a small disk in MiB. The log takes 80 of them.
const DISK_MIB: u64 = 128;

const VALUE_BYTES: usize = 1 << 19;

/// A value that takes its full length in a value file.
fn incompressible() -> String {
    let mut random = Pcg32::seed_from_u64(1);
    (0..VALUE_BYTES).map(|_| char::from(b'0' + (random.next_u32() % 64) as u8)).collect()
}

/// Writes large values until one is rejected for lack of space. Returns how many were written.
fn fill_store(cluster: &Cluster) -> usize {
    block_on(async {
        let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
        let value = incompressible();
        for number in 0..1_000 {
            match set(&client, &format!("key-{number}"), &value).await {
                Ok(_) => {}
                Err(ClientError::Api(Error::DiskFull | Error::QuotaExceeded { .. })) => {
                    return number;
                }
                Err(failure) => panic!("{failure}"),
            }
        }
        panic!("the store is larger than its disk");
    })
}

#[test]
fn keys_that_fill_the_disk_can_be_deleted_whatever_the_quota_flag_says() {
    let mut cluster = Cluster::with_size(1, 0);
    let Some(disk) = SmallDisk::mount(&cluster.data_dir(1)) else { return };
    cluster.add_flags(["--quota", "1GiB"]);
    cluster.start_node(1);
    cluster.leader();
    for round in 0..8 {
        assert!(fill_store(&cluster) >= 8, "round {round}");
        if round == 2 {
            disk.fill();
        }
        assert_eq!(cluster.cli(["delete", "key-", "--prefix"]).code, 0, "round {round}");
    }
}

/// Waits until a put of `key` succeeds.
fn wait_for_put(cluster: &Cluster, key: &str) {
    wait_until("a put succeeds", || cluster.cli(["set", key, "value"]).code == 0);
}

#[test]
fn full_store_takes_updates_and_frees_half_dead_files_without_any_free_space() {
    let mut cluster = Cluster::with_size(1, 0);
    let Some(disk) = SmallDisk::mount_with_size(&cluster.data_dir(1), 256) else { return };
    cluster.start_node(1);
    cluster.leader();
    let count = fill_store(&cluster);
    // Four fifths of what the log and the reserve leave.
    assert!(count * VALUE_BYTES > 110 << 20, "only {count} values");
    let value = incompressible();
    for number in (0..count).step_by(3) {
        // A put waits only 2 s for the node to free dead values, and a busy machine takes longer.
        wait_until("the update is accepted", || {
            block_on(async {
                let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
                match set(&client, &format!("key-{number}"), &value).await {
                    Ok(_) => true,
                    Err(ClientError::Api(Error::DiskFull)) => false,
                    Err(failure) => panic!("{failure}"),
                }
            })
        });
    }

    disk.fill();
    for number in (0..count).step_by(2) {
        assert_eq!(cluster.cli(["delete", &format!("key-{number}")]).code, 0);
    }
    wait_for_put(&cluster, "after the deletes");
}

#[test]
fn volume_that_grows_lifts_the_limit() {
    let mut cluster = Cluster::with_size(1, 0);
    let Some(disk) = SmallDisk::mount(&cluster.data_dir(1)) else { return };
    cluster.start_node(1);
    cluster.leader();
    fill_store(&cluster);
    let refused = cluster.cli(["set", "new", "value"]);
    assert!(refused.stderr.contains("disk limit exceeded"), "{refused:?}");
    disk.grow();
    wait_for_put(&cluster, "new");
}

/// No disk has room for a snapshot beside the data.
#[test]
fn member_of_a_full_cluster_can_be_replaced() {
    let mut cluster = Cluster::prepare();
    let mount = |id| SmallDisk::mount_with_size(&cluster.data_dir(id), 192);
    let Some(disks) = (1..=3).map(mount).collect::<Option<Vec<_>>>() else { return };
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.leader();
    let count = fill_store(&cluster);
    cluster.kill(3);
    fs::remove_dir_all(disks[2].path.join("member")).unwrap();
    cluster.start_node(3);
    wait_until("node 3 has all keys", || {
        cluster.report()["nodes"][2]["status"]["keys"].as_u64() >= Some(count as u64)
    });
}

#[test]
fn log_never_fills_a_small_disk_of_its_own_for_good() {
    let mut cluster = Cluster::with_size(1, 0);
    let wal_dir = cluster.data_dir(1).with_file_name("log");
    let Some(_disk) = SmallDisk::mount_with_size(&wal_dir, 96) else { return };
    cluster.add_flags(["--wal-dir", wal_dir.to_str().unwrap()]);
    cluster.start_node(1);
    cluster.leader();
    let value = incompressible();
    // The log may be full for a moment, if the puts are faster than a checkpoint.
    for _ in 0..20 {
        wait_for_put(&cluster, "small");
        block_on(async {
            let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
            for number in 0..20 {
                let _ = set(&client, &format!("key-{number}"), &value).await;
            }
        });
    }
}

#[test]
fn restore_that_would_leave_no_room_for_writes_changes_nothing() {
    let mut cluster = Cluster::with_size(1, 0);
    let dir = cluster.data_dir(1);
    let Some(_disk) = SmallDisk::mount_with_size(&dir, 160) else { return };
    cluster.start_node(1);
    cluster.leader();
    fill_store(&cluster);
    let file = dir.with_file_name("backup");
    let file = file.to_str().unwrap();
    assert_eq!(cluster.cli(["backup", file]).code, 0);
    cluster.kill(1);

    let mut restore = Command::new(binary("raft-kv"));
    restore.args(["restore", file, "--replace", "--id", "1", "--cluster", &cluster.list()]);
    let output = restore.arg("--data-dir").arg(&dir).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("MiB to accept writes") && !output.status.success(), "{error}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn single_node_with_full_disk_is_read_only_until_space_is_freed() {
    let mut cluster = Cluster::with_size(1, 0);
    let Some(disk) = SmallDisk::mount(&cluster.data_dir(1)) else { return };
    cluster.start_node(1);
    cluster.leader();
    assert_eq!(cluster.cli(["set", "key-0", "value"]).code, 0);
    // Only a node that has lost most of its spares cannot even log a delete.
    wait_until("the spares are complete", || disk.spares().len() == 3);
    cluster.kill(1);
    disk.spares()[1..].iter().for_each(|spare| fs::remove_file(spare).unwrap());
    disk.fill();
    cluster.start_node(1);
    cluster.leader();
    let full = |line: &str| line.ends_with("] Disk full: read-only until space is freed");
    cluster.lines(1).wait_for("the full disk", full);
    let rejected = cluster.cli(["set", "name", "Alice"]);
    assert_eq!((rejected.code, rejected.stdout.as_str()), (8, ""), "{rejected:?}");
    assert!(
        rejected.stderr.starts_with("error: disk full: the request was not executed; "),
        "{rejected:?}"
    );
    assert_eq!(cluster.cli(["get", "key-0"]).code, 0);
    let status = cluster.cli(["status"]).stdout;
    let expected = "so writes fail; repair the others. The disk is full on node 1; free some space";
    assert!(status.contains(" entries, full disk) *\n") && status.contains(expected), "{status}");
    // The node also recovers all its data when it restarts with no free space at all.
    cluster.kill(1);
    disk.fill();
    cluster.start_node(1);
    cluster.leader();
    cluster.lines(1).wait_for("the full disk", |line| line.contains("] Disk full: "));
    let keys = cluster.cli(["list", "--keys-only"]).stdout;
    assert_eq!(keys.lines().count(), 1);
    // An observer that connects later is told about the full disk, exactly once.
    let events = Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).arg("events"));
    let is_disk_full = |line: &str| line.ends_with("has a full disk and takes no writes");
    events.lines.wait_for("the full disk", is_disk_full);

    disk.grow();
    let has_space = |line: &str| line == "[LEADER] Disk space available: accepting writes";
    cluster.lines(1).wait_for("free space", has_space);
    events.lines.wait_for("free space", |line| line.ends_with("a working disk again"));
    assert_eq!(events.lines.all().iter().filter(|line| is_disk_full(line)).count(), 1);
    // The log can have room before the next measurement of the volume, which puts need too.
    wait_until("a put is accepted", || {
        let set = cluster.cli(["set", "name", "Alice"]);
        let is_accepted = set.all() == (0, "OK (committed to 1/1 nodes)\n", "");
        assert!(is_accepted || set.stderr.starts_with("error: disk full: "), "{set:?}");
        is_accepted
    });
}

#[test]
fn leader_with_full_disk_transfers_leadership_and_catches_up_later() {
    let mut cluster = Cluster::prepare();
    let Some(disk) = SmallDisk::mount(&cluster.data_dir(1)) else { return };
    // The size of the small disk would otherwise bound the store.
    cluster.add_flags(["--test-capacity", "1GiB"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    if cluster.leader() != 1 {
        assert_eq!(cluster.cli(["transfer", "1"]).all(), (0, "OK (node 1 is the leader)\n", ""));
    }
    let load = Load::start(cluster.addresses());
    block_on(async {
        let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
        let value = incompressible();
        let is_full = |line: &String| line.contains("] Disk full: ");
        let mut number = 0;
        while !cluster.lines(1).all().iter().any(is_full) {
            set(&client, &format!("large-{number}"), &value).await.unwrap();
            number += 1;
            assert!(number * VALUE_BYTES < 200 << 20, "not full yet:\n{}", cluster.transcript());
        }
    });
    wait_until("another node is the leader", || {
        cluster.report()["leader"].as_u64().is_some_and(|leader| leader != 1)
    });
    load.wait_for_requests(300);
    disk.grow();
    cluster
        .lines(1)
        .wait_for("free space", |line| line.ends_with("] Disk space available: accepting writes"));
    load.stop_and_check();
    wait_until("node 1 has caught up", || {
        let report = cluster.report();
        let last = |id: usize| report["nodes"][id - 1]["status"]["durable_index"].as_u64();
        last(1) == last(2) && last(2) == last(3)
    });
}

/// A small tmpfs mounted on a data directory.
struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Returns `None`, and reports the test as skipped, if this process may not mount.
    fn mount(data_dir: &Path) -> Option<Self> {
        Self::mount_with_size(data_dir, DISK_MIB)
    }

    fn mount_with_size(data_dir: &Path, mib: u64) -> Option<Self> {
        fs::create_dir_all(data_dir).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "raft-kv-test"]).arg(data_dir);
        let is_mounted = mount.output().is_ok_and(|output| output.status.success());
        if !is_mounted {
            skipped("full-disk test: this process may not mount a tmpfs");
            return None;
        }
        Some(Self { path: data_dir.to_owned() })
    }

    fn spares(&self) -> Vec<PathBuf> {
        let dir = self.path.join("member");
        let names = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
        let names = names.map(|name| name.into_string().unwrap());
        let spares = names.filter(|name| name.starts_with("spare-") && !name.contains(".tmp"));
        spares.map(|name| dir.join(name)).collect()
    }

    /// Uses up all remaining free space.
    fn fill(&self) {
        let mut filler = File::create(self.path.join("filler")).unwrap();
        while filler.write_all(&[1; 4 << 10]).is_ok() {}
    }

    fn grow(&self) {
        let mut remount = Command::new("mount");
        remount.args(["-o", "remount,size=800m"]).arg(&self.path);
        assert!(remount.status().unwrap().success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}
