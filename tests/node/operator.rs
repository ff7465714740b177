//! What operators do to a running node: sending signals, and changing its data directory.

use crate::files::{copy, segments};
use crate::harness::{Cluster, is_committed, wait_until};
use rustix::process::{Signal, kill_process};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

#[test]
fn only_sigint_and_sigterm_stop_a_node() {
    let mut cluster = Cluster::start_with_size(1, 0);
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2, Signal::PIPE] {
        kill_process(cluster.node(1).pid(), signal).unwrap();
        assert!(is_committed(&cluster.cli(["set", "key", "value"])), "{signal:?}");
    }
    assert_eq!(cluster.terminate(1).0, 0);
}

#[test]
fn node_runs_with_closed_or_failing_output() {
    for redirection in ["<&- >&- 2>&-", ">/dev/full 2>&1"] {
        let mut cluster = Cluster::with_size(1, 0);
        cluster.start_as(1, in_shell(&format!("exec \"$@\" {redirection}"), &cluster.command(1)));
        wait_until("a write succeeds", || is_committed(&cluster.cli(["set", "key", "value"])));
        assert_eq!(cluster.terminate(1).0, 0);
    }
}

#[test]
fn files_and_directories_are_private_under_any_umask() {
    let mut cluster = Cluster::with_size(1, 0);
    let dir = cluster.dir().join("parent/data");
    let node = crate::harness::node_command(1, &cluster.list(), &dir);
    cluster.start_as(1, in_shell("umask 0; exec \"$@\"", &node));
    wait_until("a write succeeds", || is_committed(&cluster.cli(["set", "key", "value"])));
    cluster.terminate(1);
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&dir), mode(dir.parent().unwrap())), (0o700, 0o700));
    for path in crate::files::files(&dir, "") {
        assert_eq!(mode(&path), if path.is_dir() { 0o700 } else { 0o600 }, "{path:?}");
    }
}

#[test]
fn no_write_is_acknowledged_after_the_data_is_removed_or_replaced() {
    type Action = fn(dir: &Path, backup: &Path);
    let actions: [(&str, Action); 7] = [
        ("move `member`", |dir, _| fs::rename(dir.join("member"), dir.join("old")).unwrap()),
        ("rename the directory", |dir, _| fs::rename(dir, dir.with_extension("old")).unwrap()),
        ("remove the identity", |dir, _| fs::remove_file(dir.join("member/identity")).unwrap()),
        ("remove a segment", |dir, _| fs::remove_file(&segments(dir)[0]).unwrap()),
        ("truncate a segment", |dir, _| drop(File::create(&segments(dir)[0]).unwrap())),
        ("replace a segment", |dir, backup| {
            fs::rename(&segments(backup)[0], &segments(dir)[0]).unwrap();
        }),
        ("overwrite a segment", |dir, backup| {
            let mut file = File::options().write(true).open(&segments(dir)[0]).unwrap();
            std::io::copy(&mut File::open(&segments(backup)[0]).unwrap(), &mut file).unwrap();
        }),
    ];
    let mut cluster = Cluster::start_with_size(1, 0);
    assert!(is_committed(&cluster.cli(["set", "key", "old"])));
    cluster.terminate(1);
    let (dir, original) = (cluster.data_dir(1), cluster.dir().join("original"));
    fs::rename(&dir, &original).unwrap();
    for (what, action) in actions {
        let backup = cluster.dir().join("backup");
        copy(&original, &dir);
        copy(&original, &backup);
        cluster.start_node(1);
        wait_until("a write succeeds", || is_committed(&cluster.cli(["set", "key", "before"])));
        action(&dir, &backup);
        let set = cluster.cli(["--timeout", "0.3", "set", "key", "after"]);
        assert_ne!(set.code, 0, "{what}");
        assert_exits_for_lost_data(&mut cluster);
    }
}

#[test]
fn idle_node_notices_that_its_directory_is_gone() {
    // Without its peers, the node never writes.
    let mut cluster = Cluster::prepare();
    cluster.start_node(1);
    cluster.lines(1).wait_for("the first state", |line| line.contains("Waiting"));
    fs::rename(cluster.data_dir(1), cluster.dir().join("elsewhere")).unwrap();
    assert_exits_for_lost_data(&mut cluster);
}

fn assert_exits_for_lost_data(cluster: &mut Cluster) {
    let (code, _, diagnostics) = cluster.wait_for_exit(1);
    let is_explained = diagnostics.iter().any(|line| line.contains("while the node was running"));
    assert!(code == 1 && is_explained, "{code} {diagnostics:?}");
}

/// Runs `script` with `command` as its arguments.
fn in_shell(script: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh"]).arg(command.get_program()).args(command.get_args());
    shell
}
