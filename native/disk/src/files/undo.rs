//! Remembers since when a node has kept its [undo history](raft_kv_store::journal::undo), and
//! tells the operator when a part of it is lost.
//!
//! The history itself is in the journal. Some of that stays on disk while the history is off, and
//! so does the log. The file `undo-since` keeps a later start from reviving it. It has the
//! incarnation, and then either `off` or the index of [`UndoSettings::since`]. A node that has
//! never turned the history off has no such file.

use crate::files::datadir::DataDir;
use crate::files::durable::is_full;
use crate::identity::Identity;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_store::journal::undo::{Removal, UndoSettings};
use raft_kv_system::throttle::Throttle;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::time::Duration;
use tracing::{info, warn};

/// The name of the file.
pub(crate) const MARKER: &str = "undo-since";

const OFF: &str = "off";

/// The settings for a node whose log ends with entry `log_end`, or `None` if `retention` is zero.
///
/// # Errors
/// The marker cannot be read or written, for another reason than a full disk.
pub fn settings(
    dir: &DataDir,
    identity: &Identity,
    log_end: Index,
    retention: Duration,
    bytes_max: Option<u64>,
) -> io::Result<Option<UndoSettings>> {
    let path = dir.path().join(MARKER);
    let content = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        content => content?,
    };
    let prefix = format!("{:016x} ", identity.incarnation.0);
    let content = String::from_utf8_lossy(&content);
    let recorded = content.strip_prefix(&prefix).map_or("0", str::trim_end);
    let since = recorded.parse().map_or(log_end, Index);

    let wanted = if retention.is_zero() { OFF.to_owned() } else { since.to_string() };
    if wanted != recorded {
        let write = |file: &mut File| writeln!(file, "{prefix}{wanted}");
        match dir.store(&path, write) {
            Err(error) if is_full(&error) => {}
            result => result?,
        }
        if retention.is_zero() && log_end > Index(0) {
            info!("giving up the undo history, because --undo-retention is 0");
        }
    }
    let incarnation = identity.incarnation;
    Ok((!retention.is_zero()).then_some(UndoSettings { retention, bytes_max, since, incarnation }))
}

/// Logs that the history up to revision `until` is given up, if that is before its time.
pub(crate) fn report_removal(until: Revision, reason: Removal) {
    static THROTTLE: Throttle = Throttle::new();
    let cause = match reason {
        Removal::Expired | Removal::Purged => return,
        Removal::Size => "it has reached --undo-size, or else the quota",
        Removal::Space => "less than a fifth of the disk would stay free",
        Removal::Corruption => "a journal file is corrupt or missing; check the disk",
        Removal::Gap => "a leader's snapshot or a full disk has left a gap after it",
    };
    if THROTTLE.allows() {
        warn!(
            "dropping the undo history up to at least revision {until}, because {cause}; raft-cli \
             status --verbose shows how far back each node reaches"
        );
    }
}
