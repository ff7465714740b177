//! Runs the shell blocks of docs/operations.md in order, in one bash session, as an operator would.

use crate::harness::{Cluster, Node, binary, skipped};
use rustix::process::{Signal, kill_process_group};
use std::fmt::Write as _;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

const RUNBOOK: &str = include_str!("../../docs/operations.md");
const ALERTS: &str = include_str!("../../deploy/monitoring/alerts.yml");

/// The start of a block that the test does not run.
const NOT_REHEARSED: &str = "# Not rehearsed: ";

/// The runbook's nodes listen on `localhost:800N`, for N up to this number.
const NODES: usize = 5;

/// Stops at the first failure, and takes the nodes along even if the test itself has been killed.
/// Requests and heartbeats get more time than by default, because the machine may be overloaded.
const PRELUDE: &str = r#"
set -euo pipefail
trap 'kill -KILL 0' EXIT PIPE
export RAFT_KV_ELECTION_TIMEOUT=1000
shopt -s expand_aliases
alias raft-cli='raft-cli --timeout 50'
"#;

#[test]
fn the_commands_of_the_runbook_work_in_order() {
    if Command::new("curl").arg("--version").output().is_err() {
        return skipped("the runbook's commands, which need curl");
    }
    // Provides only the ports and the directory. The runbook starts the nodes.
    let cluster = Cluster::with_size(NODES, 0);
    let mut blocks = shell_blocks(RUNBOOK);
    blocks.retain(|block| !block.commands.starts_with(NOT_REHEARSED));
    fs::write(cluster.dir().join("runbook.sh"), script(&blocks, cluster.addresses())).unwrap();

    let mut path = binary("raft-kv").with_file_name("").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap());
    let mut command = Command::new("bash");
    command.arg("runbook.sh").current_dir(cluster.dir()).process_group(0);
    // Inherited variables could configure the nodes, or send curl to a proxy.
    let bash = Node::spawn(command.env_clear().env("PATH", path));
    let _session = Session { bash: &bash, dir: cluster.dir() };
    for Block { line, .. } in &blocks {
        let what = format!("the end of the block at docs/operations.md:{line}");
        bash.lines.wait_for(&what, |printed| printed == end_marker(*line));
    }

    // The key is written once, and then read after each procedure that could lose it.
    let output = bash.lines.all();
    let values = output.iter().filter(|line| *line == "blue").count();
    assert_eq!(values, RUNBOOK.matches("app/color").count() - 1, "{output:#?}");
    // The runbook ignores the exit code of `doctor`, which depends on the speed of the machine.
    assert!(output.iter().any(|line| line.contains(" quorum ")), "{output:#?}");
}

#[test]
fn the_runbook_covers_every_alert() {
    let alerts: Vec<&str> =
        ALERTS.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        assert!(RUNBOOK.contains(&format!("`{alert}`")), "docs/operations.md lacks {alert}");
    }
}

/// A fenced block of shell commands.
struct Block {
    /// The number of the line that opens it.
    line: usize,
    commands: String,
}

/// Returns all fenced blocks. Panics at a fence of another form, whose commands would not be run.
fn shell_blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((line, fence)) = lines.find(|(_, text)| text.contains("```")) {
        assert_eq!(fence, "```sh", "docs/operations.md:{line}");
        let body = lines.by_ref().map(|(_, text)| text).take_while(|text| *text != "```");
        blocks.push(Block { line, commands: body.collect::<Vec<_>>().join("\n") });
    }
    blocks
}

/// Joins the blocks into a script in which the nodes have these addresses.
fn script(blocks: &[Block], addresses: &[String]) -> String {
    let mut script = format!("{PRELUDE}addresses=(unused {})\n", addresses.join(" "));
    for Block { line, commands } in blocks {
        writeln!(script, "{commands}\nprintf '\\n{}\\n'", end_marker(*line)).unwrap();
    }
    script = script.replace("localhost:800$id", "${addresses[id]}");
    for (id, address) in (1..).zip(addresses) {
        script = script.replace(&format!("localhost:800{id}"), address);
    }
    assert!(!script.contains("localhost:800"), "a fixed port is left:\n{script}");
    script
}

fn end_marker(line: usize) -> String {
    format!("== end of the block at line {line}")
}

/// Kills all processes of the session when it is dropped, and prints their logs after a failure.
struct Session<'a> {
    bash: &'a Node,
    dir: &'a Path,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let _ = kill_process_group(self.bash.pid(), Signal::KILL);
        if !std::thread::panicking() {
            return;
        }
        eprintln!("Standard error:\n{}", self.bash.diagnostics.all().join("\n"));
        for id in 1..=NODES {
            if let Ok(log) = fs::read_to_string(self.dir.join(format!("rehearsal/node-{id}.log"))) {
                eprintln!("Node {id}:\n{log}");
            }
        }
    }
}
