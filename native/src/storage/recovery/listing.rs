//! Classifies the files of a data directory by name.

use crate::storage::datadir::{IDENTITY, QUARANTINE_PREFIX};
use raft_core::wal::SEGMENT_BYTES;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The files of a data directory, by kind.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) identity: Option<PathBuf>,
    /// Sorted by segment number.
    pub(super) segments: Vec<(u64, PathBuf)>,
    pub(super) snapshots: Vec<PathBuf>,
    /// Full-length preallocated segments. Shorter ones count as temporary.
    pub(super) spares: Vec<PathBuf>,
    pub(super) temporary: Vec<PathBuf>,
    /// Quarantined files of earlier incarnations.
    pub(super) quarantined: Vec<PathBuf>,
    /// Files that raft-kv did not create.
    pub(super) foreign: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        let is_own = |name: &str| {
            ["identity", "snapshot-", "spare-"].iter().any(|prefix| name.starts_with(prefix))
        };
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let (name, file) = (entry.file_name(), entry.path());
            let name = name.to_str().unwrap_or_default();
            let segment = name.strip_prefix("segment-").and_then(|name| name.strip_suffix(".wal"));
            if name == IDENTITY {
                listing.identity = Some(file);
            } else if name.starts_with(QUARANTINE_PREFIX) {
                listing.quarantined.push(file);
            } else if name.strip_suffix(".tmp").is_some_and(is_own) {
                listing.temporary.push(file);
            } else if let Some(number) = segment.and_then(|hex| u64::from_str_radix(hex, 16).ok()) {
                listing.segments.push((number, file));
            } else if name.starts_with("snapshot-") {
                listing.snapshots.push(file);
            } else if name.starts_with("spare-") {
                if entry.metadata()?.len() >= SEGMENT_BYTES {
                    listing.spares.push(file);
                } else {
                    listing.temporary.push(file);
                }
            } else if name != "lost+found" {
                // Ignoring lost+found lets the root of an ext4 file system be a data directory.
                listing.foreign.push(file);
            }
        }
        listing.segments.sort();
        Ok(listing)
    }

    /// Whether there is no node state, current or quarantined.
    pub(super) fn is_empty(&self) -> bool {
        let Self { identity, segments, snapshots, quarantined, .. } = self;
        identity.is_none() && segments.is_empty() && snapshots.is_empty() && quarantined.is_empty()
    }

    /// Returns the name prefix under which to quarantine the current files, and the quarantined
    /// files to delete first.
    ///
    /// Two generations are kept: the oldest (`damaged-*`) and the newest (`damaged-damaged-*`). If
    /// the node has not caught up since the first quarantine, the oldest may be the only data left.
    pub(super) fn quarantine_plan(&self) -> (String, Vec<PathBuf>) {
        let double_prefix = QUARANTINE_PREFIX.repeat(2);
        let is_newest = |file: &&PathBuf| name(file).starts_with(&double_prefix);
        let newest: Vec<PathBuf> = self.quarantined.iter().filter(is_newest).cloned().collect();
        let is_taken = |file: &PathBuf| {
            let renamed = format!("{QUARANTINE_PREFIX}{}", name(file));
            self.quarantined.iter().any(|other| name(other) == renamed)
        };
        match self.identity {
            // A crash interrupted the last quarantine, so put the remaining files with its
            // identity.
            None if !newest.is_empty() => (double_prefix, Vec::new()),
            _ if self.current_files().any(is_taken) => (double_prefix, newest),
            _ => (QUARANTINE_PREFIX.to_owned(), Vec::new()),
        }
    }

    /// The files of the current incarnation, in the order in which to quarantine them.
    pub(super) fn current_files(&self) -> impl Iterator<Item = &PathBuf> {
        // The identity goes first: without it, the remaining files cannot pass as intact.
        let segments = self.segments.iter().map(|(_, file)| file);
        self.identity.iter().chain(&self.snapshots).chain(segments)
    }
}

/// The last component of a path.
pub(super) fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
