//! Classifies the files of a data directory by name.

use crate::files::name::{self, Name, QUARANTINE_PREFIX};
use raft_kv_log::wal::SEGMENT_BYTES;

use std::io;
use std::path::{Path, PathBuf};

/// The files of a data directory, by kind.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) identity: Option<PathBuf>,
    /// Sorted by segment number.
    pub(super) segments: Vec<(u64, PathBuf)>,
    /// The retired segments that precede those, also sorted. Any other counts as temporary.
    pub(super) retired: Vec<(u64, PathBuf)>,
    pub(super) snapshots: Vec<PathBuf>,
    /// The value files and the journal files.
    pub(super) values: Vec<PathBuf>,
    /// Full-length preallocated segments. Shorter ones count as temporary.
    pub(super) spares: Vec<PathBuf>,
    pub(super) temporary: Vec<PathBuf>,
    /// Quarantined files of earlier incarnations.
    pub(super) quarantined: Vec<PathBuf>,
    /// Directories, links and special files that occupy one of the node's names.
    pub(super) irregular: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        for (name, file, kind) in name::entries(path)? {
            match name {
                _ if !kind.is_file() => listing.irregular.push(file),
                Name::Identity => listing.identity = Some(file),
                Name::Segment(number) => listing.segments.push((number, file)),
                Name::Retired(number) => listing.retired.push((number, file)),
                Name::Snapshot(_) => listing.snapshots.push(file),
                Name::File(_) => listing.values.push(file),
                Name::Spare if file.metadata()?.len() >= SEGMENT_BYTES => listing.spares.push(file),
                Name::Spare | Name::Temporary => listing.temporary.push(file),
                Name::Reserve => {}
                Name::Quarantined => listing.quarantined.push(file),
            }
        }
        listing.segments.sort();
        listing.retired.sort();
        let first_live = listing.segments.first().map_or(0, |(number, _)| *number);
        let strays = listing.retired.extract_if(.., |(number, _)| *number >= first_live);
        listing.temporary.extend(strays.map(|(_, file)| file));
        // A copy in two passes can have a segment both under its own name and as the spare that it
        // has become. Recycling it again would put that name into the pool twice.
        for (_, segment) in &listing.segments {
            let spare = segment.with_file_name(name(segment).replace("segment-", "spare-"));
            listing.temporary.extend(listing.spares.extract_if(.., |file| *file == spare));
        }
        Ok(listing)
    }

    /// Whether there is no node state, current or quarantined.
    pub(super) fn is_empty(&self) -> bool {
        self.current_files().next().is_none() && self.quarantined.is_empty()
    }

    /// Returns the name prefix under which to quarantine the current files, and the quarantined
    /// files to delete first.
    ///
    /// Two generations are kept: the oldest (`corrupt-*`) and the newest (`corrupt-corrupt-*`). If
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
        self.identity.iter().chain(&self.snapshots).chain(&self.values).chain(segments)
    }
}

/// The last component of a path.
pub(super) fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
