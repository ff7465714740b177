//! Starts real `raft-kv` and `raft-cli` processes.
//!
//! The process tests, the browser tests, chaos and the benchmarks all run their nodes in a
//! [`Cluster`].

mod cluster;
mod commands;
pub mod http;
mod lines;
mod port;
mod process;

pub use cluster::Cluster;
pub use commands::{
    binary, cli_command, join_command, join_flags, member_flags, node_command, profile_dir,
    with_memory,
};
pub use lines::Lines;
pub use port::Port;
pub use process::{CommandOutput, Node, Process};

use std::io::Write as _;
use std::time::{Duration, Instant};

/// The timeout for anything that must eventually happen. Only a failing test waits this long.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Reports that a test cannot run on this machine. Bypasses the test harness's output capture, so
/// that the message is always visible.
///
/// # Panics
/// If the variable `CI` is set and not empty, because nobody reads the output of a passing run.
pub fn skipped(what: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "with CI set, no test may be skipped: {what}");
    let _ = writeln!(std::io::stderr(), "SKIPPED: {what}");
}

/// Returns whether a `raft-cli` write succeeded. The replica count is not checked, because on a
/// busy machine the leader may stop waiting before every node has the write.
pub fn is_committed(output: &CommandOutput) -> bool {
    output.code == 0 && output.stderr.is_empty() && output.stdout.starts_with("OK (committed to ")
}

/// Polls until `holds` returns true. Panics after [`WAIT_TIMEOUT`].
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut pause = Duration::from_millis(10);
    while !holds() {
        assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?} waiting until {what}");
        std::thread::sleep(pause);
        // Many conditions start `raft-cli`, which would take the CPU from what they wait for.
        pause = (2 * pause).min(Duration::from_millis(160));
    }
}
