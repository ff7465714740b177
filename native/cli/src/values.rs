//! Parsers for the arguments and input that several subcommands share.

use super::error::CliError;
use raft_kv_core::api::TTL_MAX;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::id::{LeaseId, NodeId, Revision};
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

/// Parses a number of seconds, or a duration with units such as `1m30s`, into seconds.
fn parse_seconds(text: &str) -> Option<f64> {
    text.parse().ok().or_else(|| Some(humantime::parse_duration(text).ok()?.as_secs_f64()))
}

/// Parses a duration from 1 ms to 1 day.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds =
        parse_seconds(text).ok_or("expected a number of seconds, such as 5, 0.5 or 2m")?;
    match seconds {
        0.001..=86_400.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected a number of seconds from 0.001 to 86400".to_owned()),
    }
}

/// Parses a node ID. IDs start at 1.
pub(super) fn node_id(text: &str) -> Result<NodeId, String> {
    match text.parse() {
        Ok(id) if id > 0 => Ok(NodeId(id)),
        _ => Err("expected a node ID, such as 2".to_owned()),
    }
}

/// Parses a revision. Revisions start at 1.
pub(super) fn revision(text: &str) -> Result<Revision, String> {
    match text.parse() {
        Ok(revision) if revision > 0 => Ok(Revision(revision)),
        _ => Err("expected a revision, such as 17".to_owned()),
    }
}

/// Parses a time to live in whole seconds.
pub(super) fn ttl(text: &str) -> Result<u64, String> {
    match parse_seconds(text).filter(|it| it.fract() == 0.0).map(|it| it as u64) {
        Some(ttl @ 1..=TTL_MAX) => Ok(ttl),
        _ => Err(format!("expected a whole number of seconds from 1 to {TTL_MAX}")),
    }
}

/// Parses a lease ID, which is hexadecimal as in etcdctl.
pub(super) fn lease_id(text: &str) -> Result<LeaseId, String> {
    match u64::from_str_radix(text, 16) {
        Ok(id) if id > 0 => Ok(LeaseId(id)),
        _ => Err("expected a hexadecimal lease ID, as printed by `lease grant`".to_owned()),
    }
}

/// Converts an argument to bytes. Keys and values need not be UTF-8.
pub(super) fn bytes(argument: OsString) -> Bytes {
    argument.into_vec().into()
}

/// Reads standard input. Stops one byte past `bytes_max`, which is enough to reject the input.
pub(super) fn read_stdin(bytes_max: usize) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    match io::stdin().take(bytes_max as u64 + 1).read_to_end(&mut bytes) {
        Ok(_) => Ok(bytes),
        Err(error) => {
            let message = format!("cannot read standard input ({error}); check the file or pipe");
            Err(CliError::Other { code: "io", message, exit_code: 1 })
        }
    }
}
