//! One node of a replicated key-value store. See `raft-kv --help`.

mod resolver;

use raft_kv_allocator::Allocator;
use raft_kv_cli::Page;
use std::process::ExitCode;

include!(concat!(env!("OUT_DIR"), "/page.rs"));

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    resolver::configure();
    raft_kv_program::main(Page(|| PAGE))
}
