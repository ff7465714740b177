//! The errors with which `raft-kv` exits.

use raft_kv_backup::BackupError;
use raft_kv_cli::shared::{EXIT_IDENTITY, EXIT_OTHER, EXIT_USAGE, backup_exit_code};
use raft_kv_server::{NodeError, NodeErrorKind};
use std::io;

/// An error that ends the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExitError {
    /// The exit code.
    pub exit: u8,
    /// One line of the form `what happened; what to do`.
    pub message: String,
}

impl ExitError {
    /// The error for a thread or a runtime that cannot be created.
    pub fn cannot_start(error: io::Error) -> Self {
        Self::other(format!("cannot start threads and timers ({error}); free some resources"))
    }

    /// An error without an exit code of its own.
    pub fn other(message: String) -> Self {
        Self { exit: EXIT_OTHER, message }
    }

    pub(crate) fn usage(message: String) -> Self {
        Self { exit: EXIT_USAGE, message }
    }
}

impl From<NodeError> for ExitError {
    fn from(NodeError { kind, message, .. }: NodeError) -> Self {
        let exit = match kind {
            NodeErrorKind::InvalidOptions => EXIT_USAGE,
            NodeErrorKind::Identity => EXIT_IDENTITY,
            _ => EXIT_OTHER,
        };
        Self { exit, message }
    }
}

impl From<BackupError> for ExitError {
    fn from(error: BackupError) -> Self {
        Self { exit: backup_exit_code(&error), message: error.to_string() }
    }
}
