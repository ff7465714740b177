//! Property tests for untrusted input. No input may cause a panic (other than a named invariant
//! violation), use excessive memory, or produce data that was never written.
//!
//! These tests use random input from a fixed seed and take a few seconds. `cargo xtask fuzz` runs
//! the same checks with coverage guidance, and its findings are kept here as regression tests.

mod archives;
mod checkpoints;
mod commands;
mod frames;
mod logs;
mod peers;
mod snapshots;

use crate::any_bytes::for_any_bytes;
use crate::cluster;
use crate::tape::Tape;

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

/// Found by fuzzing: older segments had been retired, and corruption destroyed the record naming
/// the snapshot and everything after it. The rest was mistaken for an empty log.
#[test]
fn log_that_lost_its_snapshot_record_is_not_mistaken_for_an_empty_log() {
    logs::check(
        b"#####\x92#####'######$!#a####\xf4\xf4@\x00\x00\x00\x00\x00\x00\x00\xdd\xdc\x1d\x1d\xff\
          \x00\xd9\xfe\xff\xff\xff?\x00\x00\x80\x00\x00\x00\x00\xff######\xff",
    );
}
