//! Why writes have waited before they entered the log.

use serde::{Deserialize, Serialize};

/// A reason for which a node holds back a write. Variant order is part of the wire format: only
/// append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// As many writes as the node allows are in flight, or the tenant has its share of them.
    Window,
    /// The leader's entries take too long to commit.
    Congestion,
    /// The tenant's puts would replace the whole history within a second.
    Pace,
    /// The leader's unsaved values are near their limit, and a save is under way.
    Checkpoint,
}

impl Wait {
    /// All reasons, in the order of [`Waits::waited_us`].
    pub const ALL: [Self; 4] = [Self::Window, Self::Congestion, Self::Pace, Self::Checkpoint];

    /// Its name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        ["window", "congestion", "pace", "checkpoint"][self as usize]
    }

    /// What has happened, and what an operator can do about it.
    pub(crate) fn explain(self) -> (&'static str, &'static str) {
        match self {
            Self::Window => {
                ("too many writes are in flight", "find their sender with raft-cli top")
            }
            Self::Congestion => ("commits are slow", "check the disks and the network"),
            Self::Pace => (
                "puts would replace the whole history",
                "give every node more memory or disk space",
            ),
            Self::Checkpoint => {
                ("saving values is slower than writing them", "give it a faster disk")
            }
        }
    }
}

/// How writes have waited at a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waits {
    /// For each of [`Wait::ALL`], the sum of the waits since the node started, in microseconds.
    pub waited_us: [u64; Wait::ALL.len()],
    /// Why a write has last waited so long that it was refused, if that was within a minute.
    pub refused_for: Option<Wait>,
}
