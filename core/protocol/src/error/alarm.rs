//! The kinds of alarm.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Which writes an alarm stops. Reads, watches, renewals and the expiry of leases continue. Variant
/// order is part of the log format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlarmKind {
    /// Stops transactions, compactions, and the granting and revoking of leases.
    Corrupt,
    /// Stops transactions with a put in any branch, and the granting of leases.
    NoSpace,
    /// Stops nothing. A leader raises it for a node that has committed writes which the majority
    /// lacks.
    LostWrites,
}

impl fmt::Display for AlarmKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Corrupt => "CORRUPT",
            Self::NoSpace => "NOSPACE",
            Self::LostWrites => "LOST_WRITES",
        })
    }
}
