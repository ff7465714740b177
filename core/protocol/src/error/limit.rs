//! The limits on the size of the store.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A limit on the size of the store. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// What the operator allows. A key counts for its name, its value and 32 bytes.
    #[default]
    Quota,
    /// What the memory of the nodes can hold. A key counts without a value of over 128 bytes.
    Memory,
    /// What their disks can hold. A key counts with its value, and the limit rises as that
    /// compresses.
    Disk,
}

impl Limit {
    /// What raises the limit, as an instruction.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Quota => "raise --quota or --quota-backend-bytes on every node",
            Self::Memory => "give every node more memory",
            Self::Disk => "give every node more disk space",
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Quota => "quota",
            Self::Memory => "memory limit",
            Self::Disk => "disk limit",
        })
    }
}
