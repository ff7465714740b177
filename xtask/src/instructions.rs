//! `cargo xtask instructions`: a benchmark of the core that is repeatable on a busy machine.

use crate::run::{self, Result, cargo, output};
use crate::tools;
use std::path::Path;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask instructions

Counts the CPU instructions that one put, one update as Kubernetes sends it and
one linearizable get cost three in-memory nodes: the core, frame encoding and
log encoding, without sockets or disks.
Needs valgrind, which it installs if it runs as root on Debian.
";

/// Two run lengths. Taking the difference of their counts removes the start-up cost.
const REQUESTS: [u64; 2] = [640, 12_800];

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.is_empty() {
        return Err(run::bad_arguments(arguments));
    }
    tools::valgrind()?;
    run::run(&mut cargo(["build", "--release", "--package", "raft-kv-core-bench"]))?;
    let program = run::target_dir()?.join("release/raft-kv-core-bench");
    for workload in ["puts", "updates", "gets"] {
        let [short, long] = REQUESTS.map(|requests| count(&program, workload, requests));
        let per_request = (long? - short?) / (REQUESTS[1] - REQUESTS[0]);
        println!("{workload}: {per_request} instructions per request, summed over three nodes");
    }
    Ok(())
}

fn count(program: &Path, workload: &str, requests: u64) -> Result<u64> {
    let mut command = Command::new("valgrind");
    command.args(["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]);
    command.arg("--log-fd=1").arg(program).args([workload, &requests.to_string()]);
    let printed = output(&mut command);
    let printed = printed.ok_or_else(|| format!("`{}` failed", run::command_line(&command)))?;
    let line = printed.lines().find_map(|line| line.split_once("refs:"));
    let number = line.and_then(|(_, number)| number.trim().replace(',', "").parse().ok());
    number.ok_or_else(|| format!("valgrind counted nothing: {printed}"))
}
