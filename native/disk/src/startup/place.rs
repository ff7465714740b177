//! Finds out whether a data directory is a copy, by comparing its *place* with the one that its
//! node has recorded at its last start, new segment or stop.

pub use crate::place::record;

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::files::layout;
use crate::files::name::{Name, own_files};
use crate::markers::Marker;
use crate::place::{Place, is_same_mount};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use tracing::warn;

/// Whether the data directory `dir` is a copy, or has been overwritten by one. Without a readable
/// record of its place, it is not.
///
/// # Errors
/// The directory cannot be read.
pub fn is_copy(dir: &Path) -> Result<bool, NodeError> {
    let marker = Marker::Place.of(dir);
    if !marker.exists()? {
        return Ok(false);
    }
    // A running node may replace the file, so its content and its inode must come from one handle.
    let read = File::open(marker.path()).and_then(|mut file| {
        let mut json = Vec::new();
        file.read_to_end(&mut json)?;
        Ok((serde_json::from_slice::<Place>(&json)?, file))
    });
    match read {
        Ok((recorded, file)) => match Evidence::gather(dir, &file, &recorded) {
            Ok(evidence) => Ok(evidence.shows_copy(&recorded)),
            Err(error) => Err(io_error("read", dir, &error)),
        },
        Err(error) => {
            warn!(%error, "ignoring the file {}", marker.path().display());
            Ok(false)
        }
    }
}

/// What the file system says about a directory now.
struct Evidence {
    place: Place,
    /// Whether the recorded path leads into the file system that has the directory.
    is_same_mount: bool,
    last_segment: Option<u64>,
}

impl Evidence {
    fn gather(dir: &Path, marker: &File, recorded: &Place) -> io::Result<Self> {
        let member = layout::files(dir);
        let segments = own_files(&member)?.filter_map(|(name, _)| match name {
            Name::Segment(number) => Some(number),
            _ => None,
        });
        Ok(Self {
            place: Place::measure(dir, marker, recorded.segment.map(|(number, _)| number))?,
            is_same_mount: is_same_mount(Path::new(&recorded.path), &member)?,
            last_segment: segments.max(),
        })
    }

    fn shows_copy(&self, recorded: &Place) -> bool {
        let present = &self.place;
        let is_same_folder = present.folder.zip(recorded.folder).and_then(|(a, b)| a.is_same(b));
        // A clone of the device has the same inodes, so only a rename explains another path.
        let is_renamed = self.is_same_mount && is_same_folder == Some(true);
        let is_same_subvolume = match present.subvolume_id.zip(recorded.subvolume_id) {
            Some((present, recorded)) => present == recorded,
            None => present.subvolume == recorded.subvolume,
        };
        (present.path != recorded.path && !is_renamed)
            || !is_same_subvolume
            || is_same_folder == Some(false)
            || present.marker.is_same(recorded.marker) == Some(false)
            || (recorded.has_reserve && !present.has_reserve)
            || self.has_other_log(recorded)
    }

    fn has_other_log(&self, recorded: &Place) -> bool {
        let Some((number, inode)) = recorded.segment else { return false };
        // The node itself copies its log into a `--wal-dir`, and may crash before the next record.
        if recorded.has_wal_dir == Some(false) && self.place.has_wal_dir == Some(true) {
            return false;
        }
        match self.place.segment {
            Some((_, present)) => present.is_same(inode) == Some(false),
            // A full disk may have kept the record from following the log, which never goes back.
            None => self.last_segment.is_some_and(|last| last < number),
        }
    }
}

#[cfg(test)]
mod tests;
