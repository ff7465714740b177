//! Errors and exit codes of `raft-cli`.

use super::shared::{EXIT_USAGE, backup_exit_code};
use raft_kv_backup::{BackupError, ErrorKind};
use raft_kv_client::ClientError;
use raft_kv_net::tls::TlsError;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::request::Reply;
use std::io;

/// Why a command failed.
pub(super) enum CliError {
    /// A request to the cluster failed.
    Request(ClientError),
    /// Writing to standard output failed.
    Output(io::Error),
    /// Exit with this code and no message, to report how a child process ended.
    Exit(u8),
    /// Any other error. `code` is the stable code for `--json`.
    Other { code: &'static str, message: String, exit_code: u8 },
}

impl CliError {
    /// The error for flags or input that make no sense.
    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::Other { code: "invalid", message: message.into(), exit_code: EXIT_USAGE }
    }

    /// The error for a file or a process that the system does not let the command use.
    pub(super) fn io(message: String) -> Self {
        Self::Other { code: "io", message, exit_code: super::shared::EXIT_OTHER }
    }

    /// The error for keys that are not as the command needs them.
    pub(super) fn conflict(message: String) -> Self {
        Self::reworded(&Error::ConditionFailed { revision: None }.into(), message)
    }

    /// The text of the error, for a command that goes on after it.
    pub(super) fn message(&self) -> String {
        match self {
            Self::Request(failure) => failure.to_string(),
            Self::Output(error) => error.to_string(),
            Self::Exit(code) => format!("the command has exited with {code}"),
            Self::Other { message, .. } => message.clone(),
        }
    }

    /// The same error, with more in its message.
    pub(super) fn map_message(self, change: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::Request(failure) => Self::reworded(&failure, change(failure.to_string())),
            Self::Other { code, message, exit_code } => {
                Self::Other { code, message: change(message), exit_code }
            }
            other => other,
        }
    }

    /// The refusal to leave writes behind without `--discard-newer`.
    pub(super) fn newer_data(message: String) -> Self {
        Self::Other { code: "newer_data", message, exit_code: super::shared::EXIT_IDENTITY }
    }

    /// The refusal of a conversion without `--lossy`.
    pub(super) fn lossy(message: String) -> Self {
        Self::Other { code: "lossy", message, exit_code: super::shared::EXIT_IDENTITY }
    }

    /// The error with the code of `failure`, but with another `message`.
    pub(super) fn reworded(failure: &ClientError, message: String) -> Self {
        Self::Other { code: failure.code(), message, exit_code: exit_code(failure) }
    }

    /// The error for a reply whose type does not match the request.
    pub(super) fn unexpected_reply(reply: &Reply) -> Self {
        Self::Request(ClientError::unexpected(reply))
    }
}

impl From<ClientError> for CliError {
    fn from(failure: ClientError) -> Self {
        Self::Request(failure)
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        if let ErrorKind::Cluster(failure) = error.kind {
            return Self::Request(failure);
        }
        Self::Other {
            code: error.code(),
            message: error.to_string(),
            exit_code: backup_exit_code(&error),
        }
    }
}

impl From<TlsError> for CliError {
    fn from(error: TlsError) -> Self {
        Self::Other { code: "certificate", message: error.0, exit_code: EXIT_USAGE }
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

/// Maps an error to its exit code. Keep in sync with the list in `raft-cli --help`.
pub(super) fn exit_code(failure: &ClientError) -> u8 {
    let ClientError::Api(error) = failure else { return 5 };
    match error {
        Error::NoQuorum
        | Error::NotLeader { .. }
        | Error::Incomplete
        | Error::Held
        | Error::CorruptValue
        | Error::LostChange { .. }
        | Error::Unavailable => 5,
        Error::Invalid { .. } | Error::DuplicateKey | Error::TooManyOperations => 2,
        Error::NotFound | Error::LeaseNotFound => 3,
        Error::ConditionFailed { .. } | Error::LeaseExists => 4,
        Error::OutcomeUnknown | Error::SessionExpired | Error::SequencePassed => 6,
        Error::Denied { .. } => 7,
        Error::Auth { reason } => match reason {
            AuthError::LoginRequired
            | AuthError::InvalidToken
            | AuthError::LoginFailed
            | AuthError::PermissionDenied => 7,
            AuthError::EmptyUserName | AuthError::EmptyRoleName | AuthError::InvalidRange => 2,
            AuthError::UserNotFound | AuthError::RoleNotFound => 3,
            AuthError::Full => 8,
            _ => 1,
        },
        Error::TooLarge { .. }
        | Error::ResultOmitted { .. }
        | Error::Overloaded { .. }
        | Error::QuotaExceeded { .. }
        | Error::Alarm { .. }
        | Error::DiskFull => 8,
        Error::ClusterMismatch { .. }
        | Error::VersionMismatch { .. }
        | Error::NodeTaken { .. }
        | Error::OlderCopy { .. } => 9,
        _ => 1,
    }
}
