//! Each test runs again in a process of its own, because a limit must be set before the start.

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

/// Near the limit, mimalloc would try to reserve an arena for each block. Each attempt advances its
/// address hint by gigabytes, and so costs another 64 KiB of its page map for good.
fn check_no_leak(test: &str, limit: &str) {
    if env::var_os("IS_LIMITED").is_none() {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit {limit} && exec \"$0\" --exact {test}")]);
        let output = shell.arg(env::current_exe().unwrap()).env("IS_LIMITED", "1").output();
        let output = output.unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("1 passed"), "{text}{output:?}");
    }
    let mut held = Vec::with_capacity(10_000);
    held.extend(std::iter::from_fn(block));
    held.truncate(held.len() - 150);
    for _ in 0..1_000 {
        let blocks = Vec::from_iter(std::iter::from_fn(block).take(200));
        assert!(blocks.len() >= 100, "only {} blocks fit", blocks.len());
    }
}

#[test]
fn nothing_leaks_near_the_limit_on_data() {
    check_no_leak("nothing_leaks_near_the_limit_on_data", "-d 400000");
}

#[test]
fn nothing_leaks_near_the_limit_on_the_address_space() {
    check_no_leak("nothing_leaks_near_the_limit_on_the_address_space", "-v 1000000");
}
