//! The tests that span the crates of the core. They need no process, socket or real disk.

mod capacity;
mod consensus;
mod formats;
mod properties;
mod scripts;
#[cfg(feature = "sim")]
mod simulation;

#[path = "../common/any_bytes.rs"]
mod any_bytes;
#[path = "../common/cluster.rs"]
mod cluster;
#[path = "../common/disk.rs"]
mod disk;
#[path = "../common/edit.rs"]
mod edit;
#[path = "../common/heap.rs"]
mod heap;
#[path = "../common/samples.rs"]
mod samples;
#[path = "../common/tape.rs"]
mod tape;
#[path = "../common/writes.rs"]
mod writes;
