//! The bounds of the parts of an undo history.

use crate::files::File;
use crate::store::journal::format::Mark;
use crate::store::version::Position;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use serde::{Deserialize, Serialize};

/// Where consecutive changes begin, and when the change before them was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) position: Position,
    pub(super) time: UnixTime,
    pub(super) made_at: ClusterTime,
}

/// What a manifest says about the changes in a backfilled file. It may begin and end within a
/// revision, because a single revision can be larger than a node's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackfilledSpan {
    pub(super) start: Start,
    pub(super) last: Mark,
    /// When the last change was proposed.
    pub(super) ended_at: ClusterTime,
    /// Where the next file begins.
    pub(super) end: Position,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackfilledFile {
    pub(super) file: File,
    pub(super) span: BackfilledSpan,
}

/// A file spans at most this fraction of the retention and, unless it has only one revision, of the
/// limit on the history's size.
pub(super) const SPAN_DIVISOR: u32 = 16;

/// The revision after which a history has every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reach {
    pub(super) revision: Revision,
    /// The time of that revision, or 0 if it has none.
    pub(super) time: UnixTime,
    /// When it was proposed.
    pub(super) made_at: ClusterTime,
}
