//! Why writes have waited before they entered the log, and why a node has stalled after that.

use serde::{Deserialize, Serialize};
use std::time::Duration;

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
    /// The put would add to the leader's dirty values or compacted history, which are near their
    /// limit until a checkpoint has ended.
    Checkpoint,
    /// The disks of a quorum have just run out of space, and are deleting what they can.
    Space,
}

impl Wait {
    /// All reasons, in the order of [`Waits::waited_us`].
    pub const ALL: [Self; 5] =
        [Self::Window, Self::Congestion, Self::Pace, Self::Checkpoint, Self::Space];

    /// Its name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        ["window", "congestion", "pace", "checkpoint", "space"][self as usize]
    }

    /// What has happened, and what an operator can do about it.
    pub fn explain(self) -> (&'static str, &'static str) {
        match self {
            Self::Window => {
                ("too many writes are in flight", "find their sender with raft-cli top")
            }
            Self::Congestion => ("commits are slow", "check the disks and the network"),
            Self::Pace => (
                "puts would replace the whole history",
                "give every node more memory or disk space",
            ),
            Self::Checkpoint => ("checkpoints are slower than the puts", "give it a faster disk"),
            Self::Space => ("the disks are nearly full", "free some space, or enlarge them"),
        }
    }
}

/// A reason for which a node holds up all writes: it does not write its log, or does not apply a
/// committed entry. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stall {
    /// The log waits for a checkpoint, a snapshot transfer or a backup, whose clone of the store
    /// would otherwise take too much memory.
    Clone,
    /// The dirty values or the compacted history are at their limit, and only a checkpoint can free
    /// them.
    Checkpoint,
    /// The compacted history is at its limit, and has yet to be freed.
    Garbage,
    /// The next entry needs a clone of the store, which must be defragmented first.
    Defragmentation,
    /// The next entry compares a value that is in a corrupt file.
    Repair,
    /// A job is applying the next entry, which is large or compares cold values.
    Job,
}

impl Stall {
    /// All reasons, in the order of [`Waits::stalled_us`].
    pub const ALL: [Self; 6] = [
        Self::Clone,
        Self::Checkpoint,
        Self::Garbage,
        Self::Defragmentation,
        Self::Repair,
        Self::Job,
    ];

    /// Its name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        ["clone", "checkpoint", "garbage", "defragmentation", "repair", "job"][self as usize]
    }

    /// What the node has waited for, and what an operator can do about it.
    pub fn explain(self) -> (&'static str, &'static str) {
        match self {
            Self::Clone => (
                "a checkpoint, a snapshot transfer or a backup",
                "give it more memory or a faster disk",
            ),
            Self::Checkpoint => ("a checkpoint", "give it a faster disk"),
            Self::Garbage => ("compacted history to be freed", "give it more memory"),
            Self::Defragmentation => ("its memory to be defragmented", "give it more memory"),
            Self::Repair => {
                ("a copy of a corrupt value", "check its disk, and start the members that are down")
            }
            Self::Job => (
                "a large command, or the values that a transaction compares",
                "check its disk, and find the sender with raft-cli top",
            ),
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
    /// For each of [`Stall::ALL`], for how long the node has stalled since it started, in
    /// microseconds.
    pub stalled_us: [u64; Stall::ALL.len()],
    /// Why it has last stalled for as long as a write may wait, if that was within a minute.
    pub stalled_for: Option<Stall>,
}

impl Waits {
    /// For how long a refusal or a long stall is reported.
    pub const RECENT: Duration = Duration::from_secs(60);
}
