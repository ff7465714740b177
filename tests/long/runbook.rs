//! Checks the manual's procedures for operators. docs/runbook.py beside this file runs their
//! commands, and compares their output.

use raft_kv_launcher::{Cluster, binary, skipped};
use std::fs;
use std::path::Path;
use std::process::Command;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

#[test]
fn the_commands_of_the_runbook_print_what_it_shows() {
    let is_missing = |program| Command::new(program).arg("--version").output().is_err();
    if is_missing("curl") || is_missing("python3") {
        return skipped("the runbook's commands, which need curl and python3");
    }
    // Provides only the ports and the directory. The runbook starts the nodes.
    let cluster = Cluster::with_size(5, 0);
    let mut path = binary("raft-kv").with_file_name("").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap());
    let mut command = Command::new("python3");
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/docs/runbook.py")]);
    command.args(cluster.addresses()).current_dir(cluster.dir());
    // Inherited variables could configure the nodes, or send curl to a proxy.
    let output = command.env_clear().env("PATH", path).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_runbook_covers_every_alert() {
    let rules = read("deploy/monitoring/alerts.yml");
    let page = read("docs/troubleshooting.md");
    let alerts: Vec<&str> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        let is_covered = page.contains(&format!("`{alert}`"));
        assert!(is_covered, "docs/troubleshooting.md lacks {alert}");
    }
}
