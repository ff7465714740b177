//! Why the store rejects a command.

use raft_kv_protocol::error::{AlarmKind, AuthError, Error, Limit};
use raft_kv_protocol::id::Revision;
use serde::{Deserialize, Serialize};

/// The errors that depend on the store's state, in a form smaller than [`Error`]. Sessions cache
/// them, so variant order is part of the snapshot format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Failure {
    NotFound,
    Compacted { compact_revision: Revision },
    FutureRevision { revision: Revision },
    LeaseNotFound,
    LeaseExists,
    Auth(AuthError),
    Alarm(AlarmKind),
    QuotaExceeded { quota: u64 },
    LimitExceeded { limit: Limit, bytes: u64 },
    TooManyComparisons,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NotFound => Self::NotFound,
            Failure::Compacted { compact_revision } => Self::Compacted { compact_revision },
            Failure::FutureRevision { revision } => Self::FutureRevision { revision },
            Failure::LeaseNotFound => Self::LeaseNotFound,
            Failure::LeaseExists => Self::LeaseExists,
            Failure::QuotaExceeded { quota } => Self::QuotaExceeded { quota, limit: Limit::Quota },
            Failure::LimitExceeded { limit, bytes } => Self::QuotaExceeded { quota: bytes, limit },
            Failure::TooManyComparisons => Self::TooManyOperations,
            Failure::Auth(reason) => Self::Auth { reason },
            Failure::Alarm(kind) => Self::Alarm { kind },
        }
    }
}
