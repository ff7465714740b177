//! Real `raft-kv` and `raft-cli` processes on real sockets and files. `cargo build -p raft-native` first:
//! the tests run the binaries that stand beside them in the target directory.

mod bench;
mod bulk;
mod cli;
mod connections;
mod fake;
mod faults;
mod files;
mod full_disk;
#[path = "../common/harness.rs"]
mod harness;
mod http;
mod incarnations;
mod load;
mod membership;
mod startup;
mod retries;
mod readme;
mod fsync;
mod events;
