//! Property tests for the input of the programs. Those of the core are in `tests/core`.

mod arguments;
#[path = "../core/properties/commands.rs"]
#[allow(dead_code, reason = "only its random stores are needed")]
mod commands;
mod etcd_snapshots;
mod http;
mod typed;

use crate::any_bytes::for_any_bytes;

#[test]
fn snapshots_of_etcd_are_rejected_or_round_trip() {
    for_any_bytes(3_000, 400, etcd_snapshots::check);
}

#[test]
fn what_is_printed_reads_back_as_itself() {
    for_any_bytes(100_000, 60, typed::check);
    for_any_bytes(50, 1_000, typed::check_words);
}

#[test]
fn command_lines_are_parsed_or_rejected_in_one_line() {
    for_any_bytes(20_000, 30, arguments::check);
}

#[test]
fn connections_get_a_response_or_are_closed() {
    for_any_bytes(5_000, 60, http::check);
}

/// Found by fuzzing: a preface after empty lines switched a connection to HTTP/2, without the
/// limits that the node puts on that protocol.
#[test]
fn only_a_connection_that_begins_with_the_preface_speaks_http2() {
    // The first byte makes the check send the rest as it is.
    for start in [&b"\0"[..], b"\0\r\n\r\n"] {
        http::check(&[start, http::HTTP2_PREFACE, b"||0\xff"].concat());
    }
}
