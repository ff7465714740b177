//! The errors of an archive.

use raft_kv_client::ClientError;
use std::fmt;

/// Why an operation on an archive has failed. `Display` prints `what happened; what to do`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveError {
    /// The kind of failure.
    pub kind: ErrorKind,
    message: String,
}

/// The kinds of [`ArchiveError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A URL, a key or a choice is missing or invalid.
    Usage,
    /// The bucket, the directory or a temporary file cannot be used, perhaps only for a while.
    Storage,
    /// The archive belongs to another cluster.
    Foreign,
    /// A newer version has written it.
    Unsupported,
    /// An object is missing or damaged, or does not lead to the state that the cluster had.
    Damaged,
    /// The archive does not have the requested moment.
    NotRestorable,
    /// A request to the cluster has failed.
    Cluster(ClientError),
}

impl ErrorKind {
    pub(crate) fn because(self, message: String) -> ArchiveError {
        ArchiveError { kind: self, message }
    }
}

impl ArchiveError {
    pub(crate) fn unsupported(what: &str) -> Self {
        ErrorKind::Unsupported.because(format!(
            "{what} has a format that raft-kv {} does not know; use the version that wrote it, or \
             a newer one",
            env!("CARGO_PKG_VERSION")
        ))
    }

    /// The stable error code used in JSON output.
    pub fn code(&self) -> &'static str {
        match &self.kind {
            ErrorKind::Usage => "invalid",
            ErrorKind::Storage => "io",
            ErrorKind::Foreign => "cluster_mismatch",
            ErrorKind::Unsupported => "version_mismatch",
            ErrorKind::Damaged => "damaged",
            ErrorKind::NotRestorable => "not_restorable",
            ErrorKind::Cluster(error) => error.code(),
        }
    }
}

impl From<ClientError> for ArchiveError {
    fn from(error: ClientError) -> Self {
        Self { message: error.to_string(), kind: ErrorKind::Cluster(error) }
    }
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ArchiveError {}
