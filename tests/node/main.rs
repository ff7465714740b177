//! Integration tests with real `raft-kv` and `raft-cli` processes, sockets and files.

mod archive;
mod as_etcd;
mod auth;
mod backup;
mod bench;
#[cfg(target_os = "linux")]
mod catch_up;
mod cli;
mod configuration;
mod connections;
mod coordination;
mod demo;
mod deployment;
mod divergence;
mod documented_limits;
mod etcd;
mod events;
mod examples;
mod fake;
mod faults;
mod files;
mod fsync;
mod full_disk;
#[cfg(target_os = "linux")]
mod full_store;
mod help_examples;
mod hosts;
mod http;
mod http2;
mod incarnations;
mod limits;
mod load;
mod membership;
mod memory;
mod monitoring;
mod omissions;
mod one_port;
mod operator;
mod properties;
mod raised_limits;
mod readme;
mod recover;
mod recovery;
mod releases;
mod retries;
mod slow_links;
mod startup;
#[cfg(target_os = "linux")]
mod terminal;
mod tls;
mod typed_input;
mod undo;
mod undo_history;
mod unreadable_data;
mod values;
mod versions;
mod watches;

#[path = "../common/any_bytes.rs"]
mod any_bytes;
#[path = "../common/edit.rs"]
mod edit;
#[allow(dead_code, reason = "the tests of the core use the rest")]
#[path = "../common/heap.rs"]
mod heap;
#[allow(dead_code, reason = "the tests of the core use the rest")]
#[path = "../common/samples.rs"]
mod samples;
#[allow(dead_code, reason = "the tests of the core use the rest")]
#[path = "../common/tape.rs"]
mod tape;

use raft_kv_launcher as harness;
