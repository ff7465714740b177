//! The test runs again in a process of its own, because a limit must be set before the start.

#![cfg(target_os = "linux")]

use raft_kv_allocator::Allocator;
use std::env;
use std::hint::black_box;
use std::process::Command;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn block() -> Option<Vec<u8>> {
    let mut block = Vec::new();
    block.try_reserve_exact(600_000).ok().map(|()| black_box(block))
}

#[test]
fn freed_memory_stays_available_near_the_limit_on_data() {
    if env::var_os("IS_LIMITED").is_none() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -d 400000 && exec \"$0\""]).arg(env::current_exe().unwrap());
        let output = shell.env("IS_LIMITED", "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
        return;
    }
    let (mut held, mut blocks) = (Vec::with_capacity(1_000), Vec::with_capacity(1_000));
    held.extend(std::iter::from_fn(block));
    held.truncate(held.len() - 150);
    let mut refill = || {
        blocks.clear();
        blocks.extend(std::iter::from_fn(block));
        blocks.len()
    };
    let counts = [(); 200].map(|()| refill());
    // A failure needs memory for its message.
    drop((held, blocks));
    assert!(counts.iter().all(|count| *count >= 149), "{counts:?}");
}
