//! What a cluster knows about its backups.
//!
//! Only the client that stores a backup can tell that it is safe, so that client reports it. The
//! report is replicated, and every node can therefore show the age of the last backup.

use crate::id::{Index, Revision};
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};

/// A client's report that it has stored a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupRecord {
    /// The last log entry in the backup.
    pub index: Index,
    /// The revision after that entry.
    pub revision: Revision,
    /// The backup has every write from before this time, by the client's clock.
    pub time: UnixTime,
    /// Whether the client follows the log. Nodes then keep the entries after `index` for it, as far
    /// as their disks allow.
    pub is_continuous: bool,
}

/// The latest reports of both kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backups {
    /// From `raft-cli backup`.
    pub single: Option<BackupRecord>,
    /// From `raft-cli backup --follow`.
    pub continuous: Option<BackupRecord>,
}

impl Backups {
    /// Keeps `record` as the latest backup of its kind.
    pub fn record(&mut self, record: BackupRecord) {
        *(if record.is_continuous { &mut self.continuous } else { &mut self.single }) =
            Some(record);
    }
}

/// How a restore raises the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bump {
    /// Skips past the backup's revision and past this one. The new cluster then
    /// jumps to a revision that follows from its leader's clock.
    ToClock(Revision),
    /// Adds exactly this number. 0 keeps the revision and the history.
    By(u64),
}

impl Default for Bump {
    fn default() -> Self {
        Self::ToClock(Revision(0))
    }
}
