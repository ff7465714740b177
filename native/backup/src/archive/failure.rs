//! Why an object of an archive cannot be used.

use crate::archive::bucket::Listed;
use crate::error::{BackupError, ErrorKind};

/// Why a replay has ended early.
pub(crate) enum Failure {
    /// This object is useless, but others may have the same content.
    Object {
        name: String,
        fault: String,
    },
    /// This object is for other keys.
    NoKey {
        name: String,
    },
    Fatal(BackupError),
}

impl Failure {
    pub(crate) fn of(object: &Listed, fault: &str) -> Self {
        Self::Object { name: object.name.clone(), fault: format!("{} {fault}", object.name) }
    }

    /// The name of the useless object and its fault.
    ///
    /// # Errors
    /// No other object could help.
    pub(crate) fn into_fault(self) -> Result<(String, String), BackupError> {
        match self {
            Self::Object { name, fault } => Ok((name, fault)),
            Self::NoKey { name } => Err(ErrorKind::Usage.because(format!(
                "{name} is encrypted for a key that was not given; give the file with the private \
                 key as --identity"
            ))),
            Self::Fatal(error) => Err(error),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Self::Fatal(error)
    }
}
