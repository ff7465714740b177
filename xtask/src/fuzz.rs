//! `cargo xtask fuzz`: coverage-guided fuzzing of the functions in tests/core/properties.

use crate::run::{self, Result};
use crate::tools;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask fuzz --minutes M [TARGET]...

Runs each fuzz target for M minutes (a whole number): archives, arguments,
checkpoints, commands, etcd_snapshots, frames, http, logs, peers, snapshots.
Needs a C++ compiler. Installs a nightly toolchain with rustup, and cargo-fuzz
into target/tools. The corpus is kept in fuzz/corpus. If a target fails, its
input is saved in fuzz/artifacts and the exit status is 1.

  cargo xtask fuzz --minutes 10
  cargo xtask fuzz --minutes 60 peers
";

const USAGE: &str = "a duration is required: `cargo xtask fuzz --minutes M [TARGET]...`";

/// The files in fuzz/fuzz_targets.
const TARGETS: [&str; 10] = [
    "archives",
    "arguments",
    "checkpoints",
    "commands",
    "etcd_snapshots",
    "frames",
    "http",
    "logs",
    "peers",
    "snapshots",
];

/// Limits on input size (bytes), time per input (seconds) and memory (MiB). Exceeding the time or
/// memory limit counts as a failure.
const BOUNDS: [&str; 3] = ["-max_len=2048", "-timeout=25", "-rss_limit_mb=2048"];

/// How many lines of a failed target's log are printed.
const LAST_LINES: usize = 40;

pub(crate) fn run(arguments: &[&str]) -> Result {
    let ["--minutes", minutes, targets @ ..] = arguments else { return Err(USAGE.to_owned()) };
    // libFuzzer takes a time limit of 0 to mean no limit.
    let minutes = minutes.parse().ok().filter(|minutes: &u64| *minutes > 0).ok_or(USAGE)?;
    let targets = if targets.is_empty() { &TARGETS } else { targets };
    if let Some(unknown) = targets.iter().find(|target| !TARGETS.contains(target)) {
        return Err(format!("unknown target `{unknown}`; the targets are {}", TARGETS.join(", ")));
    }
    tools::nightly()?;
    tools::cargo_fuzz()?;
    let dir = run::target_dir()?.join("fuzz");
    run::run(&mut cargo_fuzz("build", &dir)?)?;
    let mut found = Vec::new();
    for target in targets {
        println!("{target}: {minutes} min, log in {}", log_path(&dir, target));
        match fuzz(target, minutes, &dir)? {
            Ok(statistics) => println!("{target}: {statistics}"),
            Err(last_lines) => {
                println!("{last_lines}\n{target}: failed; the input is named above");
                found.push(*target);
            }
        }
    }
    if found.is_empty() {
        Ok(())
    } else {
        Err(format!("{} failed; make each input a test in tests/core/properties", found.join(", ")))
    }
}

/// Runs one target. The inner result is its statistics, or the end of its log if it failed.
fn fuzz(target: &str, minutes: u64, dir: &Path) -> Result<std::result::Result<String, String>> {
    let path = log_path(dir, target);
    let log = File::create(&path).map_err(|error| format!("cannot write {path}: {error}"))?;
    let mut command = cargo_fuzz("run", dir)?;
    command.args([target, "--", "-print_final_stats=1"]).args(BOUNDS);
    command.arg(format!("-max_total_time={}", minutes * 60)).stderr(log);
    let status = command.status();
    let status = status.map_err(|error| run::spawn_error(&run::command_line(&command), &error))?;
    let bytes = fs::read(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    if !status.success() {
        return Ok(Err(lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")));
    }
    let statistic = |name: &str| {
        let line = lines.iter().rev().find_map(|line| line.strip_prefix(name));
        line.unwrap_or("?").trim().to_owned()
    };
    let (runs, speed) =
        (statistic("stat::number_of_executed_units:"), statistic("stat::average_exec_per_sec:"));
    Ok(Ok(format!("{runs} executions, {speed} per second, no failure")))
}

/// Runs without a sanitizer: the code is safe Rust, so failures are panics.
fn cargo_fuzz(command: &str, dir: &Path) -> Result<Command> {
    let mut cargo = tools::tool("rustup", ["run", "nightly", "cargo", "fuzz", command])?;
    cargo.args(["--sanitizer", "none", "--target-dir"]).arg(dir);
    // These variables would select the repository's toolchain instead of nightly.
    cargo.env_remove("RUSTUP_TOOLCHAIN").env_remove("CARGO").env_remove("RUSTC");
    Ok(cargo)
}

fn log_path(dir: &Path, target: &str) -> String {
    dir.join(format!("{target}.log")).display().to_string()
}
