//! The commands for the two scripted lock clients.

use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::text;
use serde::{Deserialize, Serialize};

/// Identifies a lock client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockClientId {
    /// The first client.
    A,
    /// The second client.
    B,
}

impl LockClientId {
    /// Both clients.
    pub const ALL: [Self; 2] = [Self::A, Self::B];

    /// Returns "A" or "B".
    pub fn name(self) -> &'static str {
        ["A", "B"][self as usize]
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|id| id.name() == name)
    }

    /// Returns the lock client with this [`Endpoint::Client`](crate::Endpoint::Client) number.
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|id| id.number() == number)
    }

    /// Returns the client's number, which is above those of all other clients.
    pub(crate) fn number(self) -> u64 {
        10_000 + self as u64
    }
}

/// A command for a lock client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockAction {
    /// Obtains a lease if necessary, then tries once to take the lock.
    Acquire,
    /// Writes the protected key. Ignored unless the client believes that it holds the lock.
    Write {
        /// The new value.
        #[serde(with = "text")]
        value: Bytes,
        /// Whether the write is conditional on the client's fencing token.
        is_fenced: bool,
    },
    /// Stops the client's process, as a long garbage collection does.
    Pause,
    /// Continues the process.
    Resume,
}
