//! Disks that fail. What a failed sync left behind is not known, so the node ends rather than guess.

use crate::harness::{Cluster, skipped, wait_until};
use crate::load::write_a_lot;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

#[test]
fn a_node_whose_sync_fails_ends_in_these_words_and_has_acknowledged_nothing_it_forgets() {
    ends_in_these_words("fdatasync:error=EIO");
}

#[test]
fn a_node_whose_write_fails_does_so_too() {
    ends_in_these_words("pwrite64:error=EIO");
}

fn ends_in_these_words(fault: &str) {
    let mut cluster = Cluster::start_of(1, 0);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    let Some(tracer) = Tracer::attach(&cluster, 1, fault) else { return };
    let set = cluster.cli(["--timeout", "2", "set", "name", "Bob"]);
    assert!(matches!(set.code, 5 | 6), "{set:?}");
    assert_eq!(set.stdout, "");
    let (code, _, diagnostics) = cluster.wait_for_the_end(1);
    drop(tracer);
    let log = cluster.data_dir(1).join("segment-0000000000000001.wal");
    let words = format!(
        "error: cannot write {} (Input/output error (os error 5)); check the disk, then start the node again",
        log.display()
    );
    // What the loop had to say in the same moment may come after it.
    assert!(code == 1 && diagnostics.contains(&words), "{code}, {diagnostics:#?}");
    cluster.start_node(1);
    cluster.leader();
    let get = cluster.cli(["get", "name"]);
    assert!(["Alice\n", "Bob\n"].contains(&get.stdout.as_str()), "{get:?}");
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_and_nothing_waits_for_it() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let hang = "fdatasync:delay_enter=20s";
    let Some(_tracer) = Tracer::attach(&cluster, leader, hang) else { return };
    let set = cluster.cli(["--timeout", "20", "set", "name", "Alice"]);
    assert_eq!((set.code, set.stderr.as_str()), (0, ""), "{set:?}\n{}", cluster.transcript());
    wait_until("another leads", || {
        cluster.report()["leader"].as_u64().is_some_and(|id| id != leader)
    });
}

#[test]
fn status_names_hung_disks_and_says_when_too_few_work() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let (one, other) = (followers[0], followers[1]);
    let mut tracers = Vec::new();
    for (id, words) in [
        (one, format!("Hung disk on node {one}")),
        (other, format!("No writes: too few disks work. Hung disk on node {one} and node {other}")),
    ] {
        let Some(tracer) = Tracer::attach(&cluster, id, "fdatasync:delay_enter=120s") else {
            return;
        };
        tracers.push(tracer);
        cluster.cli(["--timeout", "2", "set", "name", "Alice"]);
        wait_until(&words, || cluster.report()["trouble"] == format!("{words}; check the device"));
        let status = cluster.cli(["status"]).stdout;
        let line = status.lines().nth(id as usize).unwrap_or_default();
        assert!(line.ends_with(" entries, hung disk)"), "{status}");
    }
    drop(tracers);
    wait_until("all is well", || cluster.report()["trouble"].is_null());
}

/// After a power cut a file may be there without its name, or under its old one, or without what was written to it. So both are
/// made durable before anything relies on them.
#[test]
fn segments_and_their_names_are_durable_before_what_is_written_there_is_promised_or_overwritten() {
    let cluster = Cluster::start_of(1, 0);
    let calls = cluster.dir().join("calls");
    let calls_traced = "trace=pwrite64,fdatasync,fsync,rename";
    // While a sync takes long several writes gather for the next, some of them on both sides of a segment's end.
    let slow = "inject=fdatasync:delay_exit=4ms";
    let traced = ["-y", "-s", "0", "-e", calls_traced, "-e", slow];
    let Some(tracer) = Tracer::start(&cluster, 1, &traced, &calls) else { return };
    write_a_lot(cluster.addresses());
    drop(tracer);
    let folder = cluster.data_dir(1).display().to_string();
    let (mut opened, mut reused) = (0, 0);
    // The newest segment's name is not durable; and whether a write there was synced since.
    let mut unnamed = None;
    // Spares whose old names a power cut could bring back.
    let mut renamed = BTreeSet::new();
    // Segments that were written and not synced, and whether some were synced since.
    let (mut unsynced, mut has_synced) = (BTreeSet::new(), false);
    for call in completed(&fs::read_to_string(calls).unwrap()) {
        let is_of_segment = call.contains("/segment-");
        let file = call.split(['<', '>']).nth(1).unwrap_or_default().to_owned();
        if let Some(names) = call.strip_prefix("rename(") {
            let names: Vec<&str> = names.split('"').skip(1).step_by(2).collect();
            if names[1].contains("/segment-") {
                assert!(!renamed.contains(names[0]), "its old name may come back: {call}");
                reused +=
                    u64::from(!names[0].ends_with("0000.wal") && !names[0].ends_with("ffff.wal"));
                (opened, unnamed) = (opened + 1, Some(false));
            } else if names[0].contains("/segment-") {
                renamed.insert(names[1].to_owned());
            }
        } else if call.starts_with("fsync(") && call.contains(&format!("<{folder}>")) {
            unnamed = None;
            renamed.clear();
        } else if call.starts_with("fdatasync(") && is_of_segment {
            unnamed = unnamed.map(|_| true);
            unsynced.remove(&file);
            has_synced = true;
        } else if call.starts_with("pwrite64(") && is_of_segment {
            let is_promised = std::mem::take(&mut has_synced);
            assert!(!is_promised || unsynced.is_empty(), "{unsynced:?} are promised, unsynced");
            unsynced.insert(file);
            assert_ne!(
                unnamed,
                Some(true),
                "what was written before is promised, without a name: {call}"
            );
        }
    }
    assert!(opened > 5 && reused > 0, "{opened} segments, {reused} of them used before");
}

/// The system would read the rest of a page from the disk first, while clients wait.
#[test]
fn every_write_to_the_log_ends_with_a_page() {
    let cluster = Cluster::start_of(1, 0);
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

/// What a killed process wrote may be in the system's cache alone, and the next one vouches for all that it reads.
#[test]
fn a_node_that_was_killed_syncs_its_log_before_it_says_a_word() {
    let mut cluster = Cluster::start_of(1, 0);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    cluster.kill(1);
    let (calls, node) = (cluster.dir().join("calls"), cluster.command(1));
    let mut strace = Command::new("strace");
    // The node is the child, and is traced by a process beside it.
    strace.args(["-D", "-f", "-qq", "-y", "-s", "0", "-e", "trace=fsync,write", "-o"]).arg(&calls);
    strace.arg(node.get_program()).args(node.get_args());
    let probe = Command::new("strace").args(["-qq", "-o", "/dev/null", "true"]).output();
    if !probe.is_ok_and(|run| run.status.success()) {
        return skipped("syncs at a start are not tested, since strace does not start");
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

/// The calls of a trace, each when it was over.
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

/// strace, which makes system calls of a node fail or wait as long as it lives, or writes them down.
struct Tracer(Child);

impl Tracer {
    /// `None` where that is not possible: then the test cannot be made.
    fn attach(cluster: &Cluster, id: u64, inject: &str) -> Option<Self> {
        let call = inject.split(':').next().unwrap();
        let options = ["-e", &format!("trace={call}"), "-e", &format!("inject={inject}")];
        Self::start(cluster, id, &options, Path::new("/dev/null"))
    }

    fn start(cluster: &Cluster, id: u64, options: &[&str], output: &Path) -> Option<Self> {
        let pid = cluster.node(id).pid().as_raw_nonzero();
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-p", &pid.to_string()]).args(options).arg("-o").arg(output);
        let spawned = strace.stdin(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut tracer = match spawned {
            Ok(tracer) => Self(tracer),
            Err(error) => {
                skipped(&format!(
                    "failing syncs are not tested, since strace does not start: {error}"
                ));
                return None;
            }
        };
        // Every thread of it, since any may be the one that syncs.
        let is_traced = || {
            let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
            tasks.flatten().all(|task| {
                let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
                !status.contains("\nTracerPid:\t0\n")
            })
        };
        let mut has_ended = false;
        wait_until("strace has attached, or says that it may not", || {
            has_ended = tracer.0.try_wait().unwrap().is_some();
            has_ended || is_traced()
        });
        if has_ended {
            skipped("failing syncs are not tested, since strace may not attach to a process");
            return None;
        }
        Some(tracer)
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // Killed, it would leave what it traces in the middle of a call.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}
