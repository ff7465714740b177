//! Large values in files: more of them than memory, their corruption, and the purge.

use crate::auth::{PASSWORD, cli, enable, ok};
use crate::backup::{offline, text};
use crate::files::{contents, files, flip_a_bit};
use crate::fsync::Tracer;
use crate::harness::{
    Cluster, CommandOutput, Node, WAIT_TIMEOUT, binary, cli_command, wait_until, with_memory,
};
use crate::limits::start_with_memory;
use crate::load::{block_on, set};
use crate::monitoring::metric;
use raft_kv_client::Client;
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// It has no repetition, so compression leaves it readable.
const SECRET: &str = "Zq7hW3xK9mB2vT5r";

/// A value that is long enough for a value file.
fn large(text: &str) -> String {
    format!("{text:.<200}")
}

/// Has every node write its values to a file, which a purge does at once.
fn force_checkpoint(cluster: &Cluster) {
    ok(cluster, "purge --all --yes");
}

fn without_a_cache(size: usize) -> Cluster {
    let mut cluster = Cluster::with_size(size, 0);
    cluster.add_flags(["--cache-size", "0"]);
    (1..=size as u64).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    cluster
}

/// Reads `key` from one node. Returns the HTTP status and the body.
pub(crate) fn get_at(cluster: &Cluster, id: u64, key: &str) -> (u16, String) {
    let (status, _, body) =
        crate::http::call(cluster.address(id), &format!("GET /v1/kv/{key}"), "", b"");
    (status, body)
}

fn has_secret(cluster: &Cluster, id: u64) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rqsF", SECRET]).arg(cluster.data_dir(id)).status().unwrap().success()
}

/// Puts the secret into a value file beside a live value, into an undo file and into the log.
fn leak(cluster: &Cluster) {
    ok(cluster, &format!("set kept {}", large("kept")));
    ok(cluster, &format!("set leaked {}", large(SECRET)));
    force_checkpoint(cluster);
    ok(cluster, &format!("set leaked {SECRET}"));
    ok(cluster, "delete leaked");
    ok(cluster, "compact");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux enforces the limit on memory")]
fn data_beyond_the_memory_survives_a_crash_a_backup_and_a_restore() {
    const MEMORY_KIB: u64 = 256 << 10;
    const KEYS: usize = 280;
    let value = |number: usize| format!("{number:08}").repeat(128 << 10);
    let mut cluster = Cluster::with_size(1, 0);
    start_with_memory(&mut cluster, 1, MEMORY_KIB);
    let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
    block_on(async {
        for number in 0..KEYS {
            set(&client, &number.to_string(), &value(number)).await.unwrap();
        }
    });
    cluster.kill(1);
    start_with_memory(&mut cluster, 1, MEMORY_KIB);
    let backup = cluster.dir().join("backup");
    ok(&cluster, &format!("backup {}", text(&backup)));

    cluster.wipe(1).unwrap();
    let mut restore = Command::new(binary("raft-kv"));
    restore.args(["restore", text(&backup), "--id=1", "--cluster", &cluster.list(), "--data-dir"]);
    let restored =
        CommandOutput::run(&mut with_memory(restore.arg(cluster.data_dir(1)), MEMORY_KIB));
    assert_eq!(restored.code, 0, "{restored:?}");
    // The undo history keeps the value files of what is deleted below.
    let mut command = cluster.command(1);
    command.args(["--undo-retention", "1s"]);
    cluster.start_as(1, with_memory(&command, MEMORY_KIB));
    for number in (0..KEYS).step_by(31) {
        assert!(ok(&cluster, &format!("get {number}")).trim() == value(number), "key {number}");
    }
    assert!(metric(&cluster, 1, "raft_kv_cache_misses_total") > Some(0.0));

    ok(&cluster, "delete --all");
    ok(&cluster, "set small 1");
    ok(&cluster, "compact");
    wait_until("the space returns", || files(&cluster.data_dir(1), "values-").is_empty());
}

#[test]
fn nodes_repair_a_corrupt_file_and_a_missing_one_from_each_other() {
    let cluster = without_a_cache(3);
    ok(&cluster, &format!("set key {}", large("value")));
    force_checkpoint(&cluster);
    let value_files = |id| files(&cluster.data_dir(id), "values-");
    let before = [1, 2].map(|id| value_files(id).remove(0));
    flip_a_bit(&before[0]);
    fs::remove_file(&before[1]).unwrap();
    for (id, corrupt) in (1..).zip(before) {
        wait_until("the node serves the value from a new file", || {
            let (status, body) = get_at(&cluster, id, "key");
            assert!(status == 503 || body.contains(&large("value")), "{status} {body}");
            status == 200 && matches!(&value_files(id)[..], [file] if *file != corrupt)
        });
        cluster.diagnostics(id).wait_for("a warning", |it| it.contains("is corrupt or missing"));
        assert!(metric(&cluster, id, "raft_kv_corrupt_reads_total") > Some(0.0));
    }
}

#[test]
fn node_whose_log_compares_a_lost_value_keeps_its_data_and_its_vote() {
    let mut cluster = without_a_cache(3);
    ok(&cluster, &format!("set key {}", large("old")));
    force_checkpoint(&cluster);
    cluster.terminate(3);
    ok(&cluster, &format!("set key new --if-value {}", large("old")));
    // A starting node replays all but the last 8 MiB of its log before the replica gets the state.
    let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
    block_on(async {
        for _ in 0..10 {
            set(&client, "filler", &"x".repeat(1 << 20)).await.unwrap();
        }
    });
    cluster.kill(1);
    fs::remove_file(&files(&cluster.data_dir(1), "values-")[0]).unwrap();
    cluster.start_node(1);
    cluster.diagnostics(1).wait_for("the repair", |line| line.contains("starting again to repair"));
    ok(&cluster, "set quorum kept");
    wait_until("the node has applied its log", || get_at(&cluster, 1, "key").1.contains("new"));
}

#[test]
fn sole_member_serves_its_other_keys_and_an_export_names_the_lost_one() {
    let mut cluster = without_a_cache(1);
    for key in ["lost", "kept"] {
        ok(&cluster, &format!("set {key} {}", large(key)));
        force_checkpoint(&cluster);
    }
    let (dir, backup) = (cluster.data_dir(1), cluster.dir().join("backup"));
    let file = &files(&dir, "values-")[0];
    let mut bytes = fs::read(file).unwrap();
    bytes[5] ^= 1;
    fs::write(file, bytes).unwrap();
    assert_eq!(["lost", "kept"].map(|key| get_at(&cluster, 1, key).0), [503, 200]);
    assert!(
        cli(&cluster, "doctor").stdout.contains("node 1 has corruption in 1 of its value files")
    );

    let compare = ["set", "lost", "new", "--if-value", &large("lost")];
    let _blocked = Node::spawn(cli_command().envs(cluster.environment()).args(compare));
    let (code, _, diagnostics) = cluster.wait_for_exit(1);
    assert!(code == 1 && diagnostics.concat().contains("export --salvage"), "{diagnostics:?}");
    let (before, export) = (contents(&dir), ["export", "--data-dir", text(&dir), text(&backup)]);
    assert!(offline(&export).stderr.contains("export --salvage"));
    let rescued = offline(&[&export[..], &["--salvage"]].concat());
    assert!(rescued.code == 0 && rescued.stderr.contains(r#"["lost"]"#), "{rescued:?}");
    assert!(contents(&dir) == before, "reading has changed the directory");
}

#[test]
fn purge_needs_root_and_a_confirmation_and_names_the_node_that_it_has_not_reached() {
    let mut cluster = Cluster::start();
    enable(&mut cluster);
    leak(&cluster);
    assert!(cli(&cluster, "purge --all").stderr.contains("not confirmed"));
    assert_eq!(cli(&cluster, &format!("purge --all --yes --user ann:{PASSWORD}")).code, 7);
    assert!(ok(&cluster, "history leaked").contains(SECRET));

    cluster.kill(3);
    let purge = cli(&cluster, "purge --all --yes");
    assert!(purge.code == 1 && purge.stderr.contains("the files of node 3 "), "{purge:?}");
    assert_eq!([1, 2, 3].map(|id| has_secret(&cluster, id)), [false, false, true]);
    cluster.start_node(3);
    wait_until("the node has finished by itself", || !has_secret(&cluster, 3));
    assert_eq!(cli(&cluster, "history leaked").code, 3);
    assert!(ok(&cluster, "get kept").starts_with(&large("kept")));
}

/// The steps of a purge, in order. Each happens only after the purge is in the log, and no purge
/// completes without it, so a crash at a step always interrupts a purge.
#[derive(Clone, Copy, Debug, PartialEq)]
enum PurgeStep {
    OpenSegment,
    WriteValues,
    WriteJournal,
    CommitSnapshot,
    RetireOldSnapshot,
    DeleteOldValues,
    RecordCompletion,
}

impl PurgeStep {
    /// The system call that begins this step of the next purge in `dir`, and its possible files.
    fn system_call(self, dir: &Path) -> (&'static str, Vec<PathBuf>) {
        let path = |name: String| dir.join("member").join(name);
        // The hexadecimal numbers in the name of the newest file of a kind.
        let newest = |prefix: &str| -> Vec<u64> {
            let file = files(dir, prefix).pop().unwrap();
            let parts = file.file_name().unwrap().to_str().unwrap().split(['-', '.']);
            parts.filter_map(|part| u64::from_str_radix(part, 16).ok()).collect()
        };
        match self {
            Self::OpenSegment => {
                let next = newest("segment-")[0] + 1;
                ("pwrite64", vec![path(format!("segment-{next:016x}.wal"))])
            }
            Self::WriteValues => {
                let next = newest("values-")[0].max(newest("journal-")[0]) + 1;
                ("fsync", vec![path(format!("values-{next:016x}.val"))])
            }
            Self::WriteJournal => {
                let last = newest("values-")[0].max(newest("journal-")[0]);
                let name = |number| path(format!("journal-{number:016x}.jnl"));
                ("fsync", (last + 1..last + 10).map(name).collect())
            }
            Self::CommitSnapshot => {
                let [term, index] = newest("snapshot-")[..] else { panic!("not a snapshot") };
                // The test adds only a few entries between two snapshots.
                let name = |index| path(format!("snapshot-{term:016x}-{index:016x}.snap.tmp"));
                ("rename", (index + 1..index + 100).map(name).collect())
            }
            Self::RetireOldSnapshot => ("rename", files(dir, "snapshot-")),
            Self::DeleteOldValues => ("unlink", files(dir, "values-")),
            Self::RecordCompletion => ("rename", vec![path("purged.tmp".to_owned())]),
        }
    }
}

#[test]
fn purge_is_finished_after_a_crash_at_any_of_its_steps() {
    let mut cluster = without_a_cache(1);
    let dir = cluster.data_dir(1);
    let last_purge = || fs::read_to_string(dir.join("member/purged")).unwrap();
    for step in [
        PurgeStep::OpenSegment,
        PurgeStep::WriteValues,
        PurgeStep::WriteJournal,
        PurgeStep::CommitSnapshot,
        PurgeStep::RetireOldSnapshot,
        PurgeStep::DeleteOldValues,
        PurgeStep::RecordCompletion,
    ] {
        leak(&cluster);
        let earlier_purge = last_purge();
        let (call, targets) = step.system_call(&dir);
        let trace = cluster.dir().join(format!("{step:?}.trace"));
        let Some(tracer) = Tracer::kill_at(&cluster, 1, call, &targets, &trace) else { return };
        // On a busy machine, a traced node can take longer than the default timeout.
        let arguments = ["--timeout=50", "purge", "--all", "--yes"];
        let purge = Node::spawn(cli_command().envs(cluster.environment()).args(arguments));
        wait_until(&format!("the node reaches {step:?}"), || {
            fs::read_to_string(&trace).is_ok_and(|calls| calls.contains(call))
        });
        drop(purge);
        // strace may print the call before it sends its signal, and must not let the node go.
        cluster.node(1).signal(Signal::KILL);
        tracer.kill();
        cluster.kill(1);
        assert_eq!(last_purge(), earlier_purge, "{step:?} has not interrupted the purge");
        assert_eq!(has_secret(&cluster, 1), step != PurgeStep::RecordCompletion, "{step:?}");

        cluster.start_node(1);
        assert_eq!(ok(&cluster, "get kept").trim(), large("kept"), "{step:?}");
        assert_eq!(cli(&cluster, "history leaked").code, 3, "{step:?} has lost the purge");
        wait_until("the node completes the purge", || last_purge() != earlier_purge);
        assert!(!has_secret(&cluster, 1), "{step:?}");
        assert_eq!(files(&dir, "values-").len(), 1, "{step:?}");
    }
}
