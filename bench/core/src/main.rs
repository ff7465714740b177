//! A fixed workload for counting instructions: puts, updates or gets on three in-memory nodes.
//! `cargo xtask instructions` runs it.
//!
//!     cargo run --release -p raft-kv-core-bench -- puts 100000

use raft_kv_core_bench::{Cluster, gets, puts, updates};
use std::process::ExitCode;

/// Requests per batch.
const CLIENTS: u64 = 64;

/// Number of distinct keys.
const KEYS: u64 = 10_000;

/// Value size in bytes.
const VALUE_BYTES: usize = 256;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let parsed = match &arguments[..] {
        [workload, count] => {
            count.parse().ok().map(|count: u64| (workload.as_str(), count / CLIENTS))
        }
        _ => None,
    };
    let Some((workload @ ("puts" | "updates" | "gets"), rounds)) = parsed else {
        eprintln!("usage: raft-kv-core-bench puts|updates|gets COUNT");
        return ExitCode::from(2);
    };
    let mut cluster = Cluster::elected();
    // Write every key first.
    let fill = KEYS.div_ceil(CLIENTS);
    for round in 0..fill {
        cluster.execute(&puts(CLIENTS, round, KEYS, VALUE_BYTES));
    }
    let succeeded: usize = (fill..fill + rounds)
        .map(|round| match workload {
            "puts" => cluster.execute(&puts(CLIENTS, round, KEYS, VALUE_BYTES)),
            "updates" => cluster.execute(&updates(CLIENTS, round, KEYS, VALUE_BYTES)),
            _ => cluster.execute(&gets(CLIENTS, round, KEYS)),
        })
        .sum();
    println!("{succeeded} {workload} succeeded");
    ExitCode::from(u8::from(succeeded as u64 != rounds * CLIENTS))
}
