//! Finds out whether a data directory may lack something that its node has promised, and remembers
//! that until the node is [confirmed](raft_kv_consensus::Config::is_unconfirmed).

use crate::error::NodeError;
use crate::files::layout::member;
use crate::files::name::IDENTITY;
use crate::markers::Marker;
use crate::startup::place;
use crate::startup::recovery::{Content, Inspected};
use std::fs;
use std::path::Path;

pub use crate::startup::place::record as record_place;

/// Why a data directory is unconfirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// It is not where it was at the last start.
    Moved,
    /// A peer has seen a later start of it.
    Stale,
    /// The last record of its log is corrupt.
    CorruptRecord,
    /// An earlier start has found one of those.
    Earlier,
}

impl Doubt {
    /// A clause about the directory, as in "data directory X ...".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Moved => "was copied or moved",
            Self::Stale => "is an old copy of a directory that has been used since",
            Self::CorruptRecord => "has lost the last record of its log, which was corrupt",
            Self::Earlier => "has not been confirmed since an earlier start",
        }
    }
}

/// Why the data directory `dir`, which has this content, is unconfirmed.
///
/// # Errors
/// The directory cannot be read.
pub fn doubt(dir: &Path, inspected: &Inspected) -> Result<Option<Doubt>, NodeError> {
    match &inspected.content {
        // A node has promised nothing before its first start.
        Content::Intact(recovered) if recovered.identity.starts == 0 => Ok(None),
        Content::Intact(recovered) if recovered.replayed.tail.is_last_record_corrupt => {
            Ok(Some(Doubt::CorruptRecord))
        }
        Content::Intact(_) => doubt_by_markers(dir),
        Content::Empty | Content::Corrupt { .. } => Ok(None),
    }
}

fn doubt_by_markers(dir: &Path) -> Result<Option<Doubt>, NodeError> {
    if place::is_copy(dir)? {
        return Ok(Some(Doubt::Moved));
    }
    Ok(Marker::Unconfirmed.of(dir).exists()?.then_some(Doubt::Earlier))
}

/// States that the node of the data directory `dir` has forgotten nothing, or that the loss is
/// accepted. The node may be running. Returns `false`, and changes nothing, if it is confirmed.
///
/// # Errors
/// The directory has no data, or cannot be read or written.
pub fn confirm(dir: &Path) -> Result<bool, NodeError> {
    fs::metadata(member(dir).join(IDENTITY)).map_err(|error| {
        NodeError::other(format!(
            "cannot find a node's data in {} ({error}); check --data-dir, and run the command as \
             the node's user",
            dir.display()
        ))
    })?;
    let is_doubted = doubt_by_markers(dir)?.is_some();
    Marker::Confirm.of(dir).set(is_doubted).map(|()| is_doubted)
}
