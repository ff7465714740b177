//! Property tests for untrusted input. No input may cause a panic (other than a named invariant
//! violation), use excessive memory, or produce data that was never written.
//!
//! These tests use random input from a fixed seed and take a few seconds. `cargo xtask fuzz` runs
//! the same checks with coverage guidance, and its findings are kept here as regression tests.

#[path = "properties/archives.rs"]
mod archives;
#[cfg(feature = "nodes")]
#[path = "properties/arguments.rs"]
mod arguments;
#[path = "properties/checkpoints.rs"]
mod checkpoints;
#[path = "common/cluster.rs"]
mod cluster;
#[path = "properties/commands.rs"]
mod commands;
#[path = "common/disk.rs"]
mod disk;
#[path = "properties/edit.rs"]
mod edit;
#[cfg(feature = "nodes")]
#[path = "properties/etcd_snapshots.rs"]
mod etcd_snapshots;
#[path = "properties/frames.rs"]
mod frames;
#[path = "common/heap.rs"]
mod heap;
#[cfg(feature = "nodes")]
#[path = "properties/http.rs"]
mod http;
#[path = "properties/logs.rs"]
mod logs;
#[path = "properties/peers.rs"]
mod peers;
#[path = "common/samples.rs"]
mod samples;
#[path = "properties/snapshots.rs"]
mod snapshots;
#[path = "common/tape.rs"]
mod tape;
#[cfg(feature = "nodes")]
#[path = "properties/typed.rs"]
mod typed;

use raft_kv_testbed::sweep;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::panic::{self, AssertUnwindSafe};
use tape::Tape;

#[test]
fn frames_are_rejected_or_round_trip() {
    for_any_bytes(100_000, 60, frames::check);
}

#[test]
fn valid_commands_have_the_same_results_after_a_snapshot() {
    for_any_bytes(5_000, 800, commands::check);
}

#[test]
fn corrupted_log_is_rejected_or_recovers_a_written_state() {
    for_any_bytes(100_000, 200, logs::check);
}

#[test]
fn snapshots_are_rejected_or_round_trip() {
    for_any_bytes(100_000, 200, snapshots::check);
}

#[test]
fn corrupt_checkpoints_are_rejected_or_read_without_a_panic() {
    for_any_bytes(20_000, 600, checkpoints::check);
}

#[test]
fn segments_of_an_archive_are_rejected_or_replayed() {
    for_any_bytes(20_000, 400, archives::check);
}

#[cfg(feature = "nodes")]
#[test]
fn snapshots_of_etcd_are_rejected_or_round_trip() {
    for_any_bytes(3_000, 400, etcd_snapshots::check);
}

#[cfg(feature = "nodes")]
#[test]
fn what_is_printed_reads_back_as_itself() {
    for_any_bytes(100_000, 60, typed::check);
    for_any_bytes(50, 1_000, typed::check_words);
}

#[test]
fn byzantine_peer_causes_only_named_invariant_panics() {
    for_any_bytes(10_000, 500, peers::check);
}

/// Without a Byzantine peer, any panic is a bug, even one that names an invariant.
#[test]
fn correct_peers_cause_no_panics() {
    for_any_bytes(10_000, 500, |bytes| {
        let mut tape = Tape::new(bytes);
        let mut cluster = cluster::Cluster::new(1 + tape.below(4) as u64);
        while !tape.is_empty() {
            cluster.random_step(&mut tape);
        }
    });
}

#[cfg(feature = "nodes")]
#[test]
fn command_lines_are_parsed_or_rejected_in_one_line() {
    for_any_bytes(20_000, 30, arguments::check);
}

#[cfg(feature = "nodes")]
#[test]
fn connections_get_a_response_or_are_closed() {
    for_any_bytes(5_000, 60, http::check);
}

/// Found by fuzzing: a preface after empty lines switched a connection to HTTP/2, without the
/// limits that the node puts on that protocol.
#[cfg(feature = "nodes")]
#[test]
fn only_a_connection_that_begins_with_the_preface_speaks_http2() {
    // The first byte makes the check send the rest as it is.
    for start in [&b"\0"[..], b"\0\r\n\r\n"] {
        http::check(&[start, http::HTTP2_PREFACE, b"||0\xff"].concat());
    }
}

/// Found by fuzzing: older segments had been retired, and corruption destroyed the record naming
/// the snapshot and everything after it. The rest was mistaken for an empty log.
#[test]
fn log_that_lost_its_snapshot_record_is_not_mistaken_for_an_empty_log() {
    logs::check(
        b"#####\x92#####'######$!#a####\xf4\xf4@\x00\x00\x00\x00\x00\x00\x00\xdd\xdc\x1d\x1d\xff\
          \x00\xd9\xfe\xff\xff\xff?\x00\x00\x80\x00\x00\x00\x00\xff######\xff",
    );
}

/// Calls `check` with `count` random byte strings shorter than `length`, or with a tenth of them in
/// a sample. Prints the failing input.
fn for_any_bytes(count: usize, length: usize, check: impl Fn(&[u8])) {
    let mut rng = Pcg32::seed_from_u64(1);
    for _ in 0..sweep::size(count / 10, count) {
        let length = rng.next_u32() as usize % length;
        let bytes: Vec<u8> = (0..length).map(|_| rng.next_u32() as u8).collect();
        if let Err(failure) = panic::catch_unwind(AssertUnwindSafe(|| check(&bytes))) {
            eprintln!("with {bytes:?}");
            panic::resume_unwind(failure);
        }
    }
}
