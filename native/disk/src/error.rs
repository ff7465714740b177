//! The errors that keep a node from starting, or stop it.

use std::{fmt, io};

/// The flags of `raft-kv` whose field in `NodeOptions` has another name.
const FIELDS: [(&str, &str); 10] = [
    ("--bind", "ports"),
    ("--certs-dir", "tls"),
    ("--cluster", "mode"),
    ("--election-timeout", "timing"),
    ("--initial-cluster", "mode"),
    ("--join", "mode"),
    ("--listen", "address"),
    ("--max-request-bytes", "request_bytes_max"),
    ("--max-txn-ops", "txn_ops_max"),
    ("--quota", "quota_bytes"),
];

/// Why a node has not started or has stopped, or why its data directory cannot be used. A rejected
/// start changes nothing on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeError {
    /// The kind of failure.
    pub kind: NodeErrorKind,
    /// One line of the form `what happened; what to do`. It names an option by its flag in
    /// `raft-kv`. `Display` adds the field of `NodeOptions`, if that has
    /// another name.
    pub message: String,
}

/// The kinds of [`NodeError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeErrorKind {
    /// The options are invalid, so starting again with the same ones does not help.
    InvalidOptions,
    /// The data directory or the peers belong to another node, cluster or version.
    Identity,
    /// Anything else, such as a port in use, a failed disk or a panic.
    Other,
}

impl NodeError {
    pub fn other(message: String) -> Self {
        Self { kind: NodeErrorKind::Other, message }
    }

    /// The error for a thread or a runtime that cannot be created.
    pub fn cannot_start(error: io::Error) -> Self {
        Self::other(format!("cannot start threads and timers ({error}); free some resources"))
    }

    pub fn options(message: String) -> Self {
        Self { kind: NodeErrorKind::InvalidOptions, message }
    }

    pub fn identity(message: String) -> Self {
        Self { kind: NodeErrorKind::Identity, message }
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        let mut named = FIELDS.iter().filter(|(flag, _)| self.message.contains(flag));
        named.try_for_each(|(flag, field)| write!(f, " ({flag} is NodeOptions::{field})"))
    }
}

impl std::error::Error for NodeError {}
