//! The errors of backup files and archives.

#[cfg(feature = "archive")]
use raft_kv_client::ClientError;
use raft_kv_store::values::CorruptFile;
use std::fmt;

/// Why an operation on a file or an archive has failed. `Display` prints `what happened; what to
/// do`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupError {
    /// The kind of failure.
    pub kind: ErrorKind,
    message: String,
}

/// The kinds of [`BackupError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A URL, a key or a choice is missing or invalid.
    Usage,
    /// The bucket, the directory or a file cannot be used, perhaps only for a while.
    Storage,
    /// The archive belongs to another cluster, or the file to write is a better backup.
    Foreign,
    /// Another version of raft-kv has written it.
    Unsupported,
    /// A file or an object is missing or corrupt, or does not lead to the state that the cluster
    /// had.
    Corrupt,
    /// The archive does not have the requested moment.
    NotRestorable,
    /// A request to the cluster has failed.
    #[cfg(feature = "archive")]
    Cluster(ClientError),
}

impl ErrorKind {
    pub(crate) fn because(self, message: String) -> BackupError {
        BackupError { kind: self, message }
    }
}

impl BackupError {
    #[cfg(feature = "archive")]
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
            ErrorKind::Corrupt => "corrupt",
            ErrorKind::NotRestorable => "not_restorable",
            #[cfg(feature = "archive")]
            ErrorKind::Cluster(error) => error.code(),
        }
    }
}

#[cfg(feature = "archive")]
impl From<ClientError> for BackupError {
    fn from(error: ClientError) -> Self {
        Self { message: error.to_string(), kind: ErrorKind::Cluster(error) }
    }
}

impl From<CorruptFile> for BackupError {
    fn from(corruption: CorruptFile) -> Self {
        ErrorKind::Corrupt.because(format!("{corruption}; check the disk, and try again"))
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for BackupError {}
