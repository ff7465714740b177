//! The command-line client. See `raft-cli --help`.

use raft_cli::Page;
use std::process::ExitCode;

include!(concat!(env!("OUT_DIR"), "/page.rs"));

fn main() -> ExitCode {
    raft_cli::main(Page(PAGE))
}
