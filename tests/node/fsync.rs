//! Disk faults injected with strace, and the order of writes and fsyncs. After a failed fsync the
//! state of the file is unknown, so the node exits.

use crate::harness::{Cluster, WAIT_TIMEOUT, skipped, wait_until};
use crate::load::{block_on, set, write_enough_for_snapshot};
use raft_kv_client::Client;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

#[test]
fn failed_fsync_stops_the_node_without_losing_acknowledged_writes() {
    assert_exits_on_fault("fdatasync:error=EIO");
}

#[test]
fn failed_write_stops_the_node_without_losing_acknowledged_writes() {
    assert_exits_on_fault("pwrite64:error=EIO");
}

fn assert_exits_on_fault(fault: &str) {
    let mut cluster = Cluster::start_with_size(1, 0);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    let Some(tracer) = Tracer::attach(&cluster, 1, fault) else { return };
    let set = cluster.cli(["--timeout", "2", "set", "name", "Bob"]);
    assert!(matches!(set.code, 5 | 6), "{set:?}");
    assert_eq!(set.stdout, "");
    let (code, _, diagnostics) = cluster.wait_for_exit(1);
    drop(tracer);
    let log = cluster.data_dir(1).join("member/segment-0000000000000001.wal");
    let expected = format!(
        "error: cannot write {} (Input/output error (os error 5)); \
         check the disk, then start the node again",
        log.display()
    );
    // The error need not be the last line, since the driver may log concurrently.
    assert!(code == 1 && diagnostics.contains(&expected), "{code}, {diagnostics:#?}");
    cluster.start_node(1);
    cluster.leader();
    let get = cluster.cli(["get", "name"]);
    assert!(["Alice\n", "Bob\n"].contains(&get.stdout.as_str()), "{get:?}");
}

#[test]
fn leader_with_hung_disk_is_replaced_and_does_not_block_writes() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let hang = "fdatasync:delay_enter=20s";
    let Some(_tracer) = Tracer::attach(&cluster, leader, hang) else { return };
    let set = cluster.cli(["--timeout", "20", "set", "name", "Alice"]);
    assert_eq!((set.code, set.stderr.as_str()), (0, ""), "{set:?}\n{}", cluster.transcript());
    wait_until("another node is the leader", || {
        cluster.report()["leader"].as_u64().is_some_and(|id| id != leader)
    });
}

#[test]
fn writes_succeed_when_every_fsync_outlasts_the_election_timeout() {
    let cluster = Cluster::start();
    let slow = |id| Tracer::attach(&cluster, id, "fdatasync:delay_enter=700ms");
    let Some(_tracers) = (1..=3).map(slow).collect::<Option<Vec<_>>>() else { return };
    for value in ["Alice", "Bob"] {
        let set = cluster.cli(["--timeout", "20", "set", "name", value]);
        assert_eq!((set.code, set.stderr.as_str()), (0, ""), "{set:?}\n{}", cluster.transcript());
    }
    assert_eq!(cluster.cli(["get", "name"]).stdout, "Bob\n");
}

#[test]
fn status_reports_hung_disks_and_the_loss_of_a_write_quorum() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let (one, other) = (followers[0], followers[1]);
    let mut tracers = Vec::new();
    for (id, expected) in [
        (one, format!("Degraded: cannot lose another node. The disk is hung on node {one};")),
        (
            other,
            format!(
                "No quorum. 1 of 3 voters works, so writes fail; repair the others. The disk is \
                 hung on nodes {one} and {other};"
            ),
        ),
    ] {
        let Some(tracer) = Tracer::attach(&cluster, id, "fdatasync:delay_enter=120s") else {
            return;
        };
        tracers.push(tracer);
        cluster.cli(["--timeout", "2", "set", "name", "Alice"]);
        wait_until(&expected, || {
            cluster.report()["problem"].as_str().is_some_and(|it| it.starts_with(&expected))
        });
        let status = cluster.cli(["status"]).stdout;
        let line = status.lines().nth(id as usize).unwrap_or_default();
        assert!(line.ends_with(" entries, hung disk)"), "{status}");
    }
    drop(tracers);
    wait_until("the disks recover", || cluster.report()["problem"].is_null());
}

/// After a power loss, a file may lack its directory entry, have its old name, or miss unsynced
/// data. Both contents and name must therefore be fsynced before anything relies on them.
#[test]
fn segment_data_and_names_are_durable_before_acknowledgement_or_reuse() {
    let cluster = Cluster::start_with_size(1, 0);
    let calls = cluster.dir().join("calls");
    let calls_traced = "trace=pwrite64,fdatasync,fsync,rename";
    // Slow fsyncs cause larger batches, some of which span a segment boundary.
    let slow = "inject=fdatasync:delay_exit=4ms";
    let traced = ["-y", "-s", "0", "-e", calls_traced, "-e", slow];
    let Some(tracer) = Tracer::start(&cluster, 1, &traced, &calls) else { return };
    write_enough_for_snapshot(cluster.addresses());
    // The checkpoint is written in the background, and may take longer than those writes.
    let first = cluster.data_dir(1).join("member/segment-0000000000000001.wal");
    wait_until("the first segment is recycled", || !first.exists());
    block_on(async {
        let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
        for _ in 0..64 {
            set(&client, "key", &"x".repeat(1 << 20)).await.unwrap();
        }
    });
    drop(tracer);
    let data_dir = cluster.data_dir(1).join("member").display().to_string();
    let (mut opened, mut reused) = (0, 0);
    // `Some` while the newest segment's name is not durable; `true` once data was fsynced since.
    let mut name_pending = None;
    // Recycled segments whose rename is not yet durable.
    let mut renamed = BTreeSet::new();
    // Segments with unsynced writes, and whether an fsync has happened since the last write.
    let (mut unsynced, mut has_synced) = (BTreeSet::new(), false);
    for call in completed(&fs::read_to_string(calls).unwrap()) {
        let is_of_segment = call.contains("/segment-");
        let file = call.split(['<', '>']).nth(1).unwrap_or_default().to_owned();
        if let Some(names) = call.strip_prefix("rename(") {
            let names: Vec<&str> = names.split('"').skip(1).step_by(2).collect();
            if names[1].contains("/segment-") {
                assert!(!renamed.contains(names[0]), "reused before its rename is durable: {call}");
                reused +=
                    u64::from(!names[0].ends_with("0000.wal") && !names[0].ends_with("ffff.wal"));
                (opened, name_pending) = (opened + 1, Some(false));
            } else if names[0].contains("/segment-") {
                renamed.insert(names[1].to_owned());
            }
        } else if call.starts_with("fsync(") && call.contains(&format!("<{data_dir}>")) {
            name_pending = None;
            renamed.clear();
        } else if call.starts_with("fdatasync(") && is_of_segment {
            name_pending = name_pending.map(|_| true);
            unsynced.remove(&file);
            has_synced = true;
        } else if call.starts_with("pwrite64(") && is_of_segment {
            let is_acknowledged = std::mem::take(&mut has_synced);
            assert!(
                !is_acknowledged || unsynced.is_empty(),
                "acknowledged but unsynced: {unsynced:?}"
            );
            unsynced.insert(file);
            assert_ne!(
                name_pending,
                Some(true),
                "acknowledged before the segment's name is durable: {call}"
            );
        }
    }
    assert!(opened > 5 && reused > 0, "{opened} segments, {reused} of them recycled");
}

/// For a partial page, the kernel would first read the rest from disk while clients wait.
#[test]
fn every_log_write_ends_on_a_page_boundary() {
    let cluster = Cluster::start_with_size(1, 0);
    let calls = cluster.dir().join("calls");
    let traced = ["-s", "0", "-e", "trace=pwrite64"];
    let Some(tracer) = Tracer::start(&cluster, 1, &traced, &calls) else { return };
    for length in [1, 5_000, 100] {
        assert_eq!(cluster.cli(["set", "name", &"a".repeat(length)]).code, 0);
    }
    drop(tracer);
    let calls = completed(&fs::read_to_string(calls).unwrap());
    assert!(calls.len() >= 3, "{calls:?}");
    for call in &calls[..3] {
        let length_and_offset = call.split([',', ')']).skip(2).take(2);
        let end: u64 = length_and_offset.map(|number| number.trim().parse::<u64>().unwrap()).sum();
        assert!(end > 0 && end.is_multiple_of(4 << 10), "{call}");
    }
}

/// A killed process's writes may exist only in the page cache, but the restarted node treats
/// everything that it reads as durable.
#[test]
fn restarted_node_fsyncs_its_log_before_printing_anything() {
    let mut cluster = Cluster::start_with_size(1, 0);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    cluster.kill(1);
    let (calls, node) = (cluster.dir().join("calls"), cluster.command(1));
    let mut strace = Command::new("strace");
    // With -D the node stays our direct child, and strace runs detached.
    strace.args(["-D", "-f", "-qq", "-y", "-s", "0", "-e", "trace=fsync,write", "-o"]).arg(&calls);
    strace.arg(node.get_program()).args(node.get_args());
    let probe = Command::new("strace").args(["-qq", "-o", "/dev/null", "true"]).output();
    if !probe.is_ok_and(|run| run.status.success()) {
        return skipped("startup fsync test: strace does not start");
    }
    cluster.start_as(1, strace);
    cluster.lines(1).wait_for("the first line", |line| line.contains("starting"));
    let trace = || completed(&fs::read_to_string(&calls).unwrap_or_default());
    let is_line = |call: &String| call.starts_with("write(1<");
    wait_until("the line is in the trace", || trace().iter().any(is_line));
    let before = trace().into_iter().take_while(|call| !is_line(call));
    let mut synced = before.filter(|call| call.starts_with("fsync("));
    assert!(synced.any(|call| call.contains("/segment-0000000000000001.wal>")));
}

/// The system calls in strace output, in order of completion.
fn completed(trace: &str) -> Vec<String> {
    let (mut begun, mut calls) = (BTreeMap::new(), Vec::new());
    for line in trace.lines() {
        let Some((thread, call)) = line.split_once(' ') else { continue };
        let call = call.trim_start();
        if let Some(call) = call.strip_suffix(" <unfinished ...>") {
            begun.insert(thread, call.to_owned());
        } else if call.starts_with("<... ") {
            calls.extend(begun.remove(thread));
        } else {
            calls.push(call.to_owned());
        }
    }
    calls
}

/// An strace process attached to a node. It records system calls or injects faults until dropped.
pub(crate) struct Tracer(Child);

impl Tracer {
    /// Returns `None`, and reports the test as skipped, if strace cannot attach.
    pub(crate) fn attach(cluster: &Cluster, id: u64, inject: &str) -> Option<Self> {
        let call = inject.split(':').next().unwrap();
        let options = ["-e", &format!("trace={call}"), "-e", &format!("inject={inject}")];
        Self::start(cluster, id, &options, Path::new("/dev/null"))
    }

    /// Kills the node when it first makes the system call `call` on one of `files`, and writes that
    /// call to `output`. Returns `None` as [`Self::attach`] does.
    pub(crate) fn kill_at(
        cluster: &Cluster,
        id: u64,
        call: &str,
        files: &[PathBuf],
        output: &Path,
    ) -> Option<Self> {
        let trace = format!("trace={call}");
        let inject = format!("inject={call}:signal=KILL");
        let mut options = vec!["-e", &trace, "-e", &inject];
        options.extend(files.iter().flat_map(|file| ["-P", file.to_str().unwrap()]));
        Self::start(cluster, id, &options, output)
    }

    /// Ends the tracer of a node that has been killed. It may never manage to detach from that.
    pub(crate) fn kill(mut self) {
        let _ = self.0.kill();
    }

    fn start(cluster: &Cluster, id: u64, options: &[&str], output: &Path) -> Option<Self> {
        let pid = cluster.node(id).pid().as_raw_nonzero();
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-p", &pid.to_string()]).args(options).arg("-o").arg(output);
        let spawned = strace.stdin(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut tracer = match spawned {
            Ok(tracer) => Self(tracer),
            Err(error) => {
                skipped(&format!("disk fault test: strace does not start: {error}"));
                return None;
            }
        };
        // Wait for all threads, since any of them may call fsync.
        let is_traced = || {
            let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
            tasks.flatten().all(|task| {
                let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
                !status.contains("\nTracerPid:\t0\n")
            })
        };
        let mut has_ended = false;
        wait_until("strace has attached or exited", || {
            has_ended = tracer.0.try_wait().unwrap().is_some();
            has_ended || is_traced()
        });
        if has_ended {
            skipped("disk fault test: strace may not attach to a process");
            return None;
        }
        Some(tracer)
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // SIGKILL would leave the traced node in the middle of a system call.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}
