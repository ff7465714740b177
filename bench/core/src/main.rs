//! Runs one workload, and prints how many operations it has measured. `cargo xtask costs` runs this
//! program under callgrind, which counts only the instructions inside [`measured`].
//!
//!     cargo run --release -p raft-kv-core-bench -- 'pod beside idle keys'

use raft_kv_core_bench::growth::{ROLES, permitted_gets};
use raft_kv_core_bench::objects::Updates;
use raft_kv_core_bench::requests::Requests;
use raft_kv_core_bench::{Scale, workloads};
use std::process::ExitCode;

fn main() -> ExitCode {
    let name = Vec::from_iter(std::env::args().skip(1)).join(" ");
    if let Some(requests) = Requests::ALL.into_iter().find(|requests| requests.name() == name) {
        println!("{}", requests.run(&mut measured));
    } else if let Some(updates) = Updates::ALL.into_iter().find(|updates| updates.name() == name) {
        println!("{}", updates.run(Scale::Small, &mut measured).operations);
    } else if let Some((_, roles)) = ROLES.into_iter().find(|(own, _)| *own == name) {
        println!("{}", permitted_gets(roles, &mut measured));
    } else {
        eprintln!("usage: raft-kv-core-bench WORKLOAD, which is one of:");
        workloads().for_each(|name| eprintln!("  {name}"));
        return ExitCode::from(2);
    }
    ExitCode::SUCCESS
}

/// Callgrind finds this function by its name, so it must keep a stack frame of its own.
#[inline(never)]
fn measured(work: &mut dyn FnMut()) {
    work();
    // Prevents a tail call.
    std::hint::black_box(());
}
