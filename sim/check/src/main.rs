//! `raft-check`: checks a trace of any implementation of Raft.

use std::process::ExitCode;

fn main() -> ExitCode {
    raft_kv_check::cli::run("raft-check", std::env::args_os().skip(1))
}
