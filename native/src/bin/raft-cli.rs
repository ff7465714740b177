//! The command-line client. See `raft-cli --help`.

mod resolver;

use raft_kv_cli::Page;
use std::process::ExitCode;

include!(concat!(env!("OUT_DIR"), "/page.rs"));

fn main() -> ExitCode {
    resolver::configure();
    raft_kv_cli::main(std::env::args_os().collect(), Page(|| PAGE))
}
