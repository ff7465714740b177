//! `raft-check`: checks a trace of any implementation of Raft, or hunts for a failing run of a lab.
//!
//! The hunt is a part of this program and not of the library, which the page embeds.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the simulation runs in the lab's process, and this program only drives it"
)]

mod gaps;
mod hunt;
mod lab;
mod options;
mod outcome;
mod plan;
mod search;
mod shrink;
mod work_dir;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1).peekable();
    match arguments.next_if(|first| first == "hunt") {
        Some(_) => hunt::run(arguments),
        None => raft_kv_check::cli::run("raft-check", arguments),
    }
}
