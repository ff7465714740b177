//! A node with a full disk is read-only until space is freed, and loses no acknowledged write.

use crate::harness::{Cluster, Node, WAIT_TIMEOUT, cli_command, skipped, wait_until};
use crate::load::{Load, block_on, set};
use raft_kv_client::{Client, ClientError};
use raft_kv_core::error::Error;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The active segment and three preallocated ones take 64 MiB.
const DISK_BYTES: &str = "size=128m";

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

#[test]
fn single_node_with_full_disk_is_read_only_until_space_is_freed() {
    let mut cluster = Cluster::with_size(1, 0);
    let Some(disk) = SmallDisk::mount(&cluster.data_dir(1)) else { return };
    cluster.start_node(1);
    cluster.leader();
    assert_eq!(cluster.cli(["set", "key-0", "value"]).code, 0);
    // Only a node that has lost most of its reserve runs out of space for so little data.
    wait_until("the reserve is complete", || disk.spares().len() == 3);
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
    let set = cluster.cli(["set", "name", "Alice"]);
    assert_eq!(set.all(), (0, "OK (committed to 1/1 nodes)\n", ""));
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
        fs::create_dir_all(data_dir).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", DISK_BYTES, "raft-kv-test"]).arg(data_dir);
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
