//! Parsers for argument values that several subcommands share.

use raft_core::id::NodeId;
use std::time::Duration;

/// Parses a duration in seconds, from 1 ms to 1 day.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 =
        text.parse().map_err(|_| "expected a number of seconds, such as 5 or 0.5".to_owned())?;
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
