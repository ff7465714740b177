//! The command-line client. See `raft-cli --help`.

mod resolver;

use raft_kv_cli::{Embedded, Page};
use std::process::ExitCode;

include!(concat!(env!("OUT_DIR"), "/page.rs"));

fn main() -> ExitCode {
    resolver::configure();
    let embedded = Embedded { page: Page(|| PAGE), manual: raft_kv_manual::pages().collect() };
    raft_kv_cli::main(std::env::args_os().collect(), embedded)
}
