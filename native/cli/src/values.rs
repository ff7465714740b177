//! Parsers for the arguments and input that several subcommands share.

use super::error::CliError;
use super::shared::{EXIT_OTHER, EXIT_USAGE};
use clap::builder::{OsStringValueParser, TypedValueParser};
use raft_kv_admin::typed;
use raft_kv_protocol::api::TTL_MAX;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use raft_kv_protocol::id::{LeaseId, NodeId, Revision};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::time::Duration;

/// Parses a duration from 1 ms to 1 day. A bare number is in seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let duration = typed::duration_in("s", text)?;
    match duration.as_millis() {
        1..=86_400_000 => Ok(duration),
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
    let duration = typed::duration_in("s", text)?;
    match (duration.as_secs(), duration.subsec_nanos()) {
        (ttl @ 1..=TTL_MAX, 0) => Ok(ttl),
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

/// Parses the name of a lock or a key. An empty one is most likely an unset shell variable.
pub(super) fn name() -> impl TypedValueParser<Value = Bytes> {
    let parse = |name| Some(bytes(name)).filter(|name| !name.is_empty()).ok_or("expected a name");
    OsStringValueParser::new().try_map(parse)
}

/// Reads a value from standard input, exactly as it is.
pub(super) fn read_value() -> Result<Bytes, CliError> {
    let mut bytes = Vec::new();
    let limit = REQUEST_BYTES_CEILING;
    if io::stdin().take(limit as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)? > limit {
        let cause = format!("it exceeds {limit} bytes, which is the highest --max-request-bytes");
        return Err(unreadable(io::Error::new(ErrorKind::FileTooLarge, cause)));
    }
    Ok(bytes.into())
}

/// Reads standard input as text.
pub(super) fn read_text(bytes_max: usize) -> Result<String, CliError> {
    raft_kv_text::read(io::stdin(), bytes_max).map_err(unreadable)
}

/// Reads a file as text.
pub(super) fn read_file(path: &Path, bytes_max: usize) -> Result<String, CliError> {
    let text = File::open(path).and_then(|file| raft_kv_text::read(file, bytes_max));
    text.map_err(|error| cannot_read(&path.to_string_lossy(), &error))
}

fn unreadable(error: io::Error) -> CliError {
    cannot_read("standard input", &error)
}

fn cannot_read(source: &str, error: &io::Error) -> CliError {
    let (code, exit_code, advice) = match error.kind() {
        ErrorKind::FileTooLarge => ("too_large", 8, "send less data"),
        ErrorKind::InvalidData => ("invalid", EXIT_USAGE, "check the file"),
        ErrorKind::NotFound => ("io", EXIT_OTHER, "check the path"),
        _ => ("io", EXIT_OTHER, "check the file or pipe"),
    };
    let message = format!("cannot read {source} ({error}); {advice}");
    CliError::Other { code, message, exit_code }
}
