//! Finds out whether a data directory is a copy.
//!
//! Each start records the directory's *place*: facts that the file system keeps about the files,
//! and that a copy of their content does not carry along. A restart or a power cut changes none of
//! them. Neither does a disk that is rolled back below the file system, which goes unnoticed.

#![expect(clippy::disallowed_types, reason = "a birth time only identifies a file")]

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::files::layout::member;
use crate::files::name::{Name, own_files};
use crate::markers::Marker;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tracing::warn;

/// Whether the data directory `dir` is not in the place that it has recorded.
///
/// # Errors
/// The directory cannot be read.
pub fn is_copy(dir: &Path) -> Result<bool, NodeError> {
    let marker = Marker::Place.of(dir);
    let Some(recorded) = marker.read_json::<Place>() else { return Ok(false) };
    let present = File::open(marker.path())
        .and_then(|file| Place::measure(dir, &file, recorded.segment.map(|(number, _)| number)))
        .map_err(|error| io_error("read", dir, &error))?;
    Ok(present.differs_from(&recorded))
}

/// Records the place of the data directory `dir`, whose log ends in this `segment`. Any doubt must
/// be durable by now. A node with a full disk must start nevertheless.
pub fn record(dir: &Path, segment: u64) {
    let fill = |file: &mut File| {
        let place = Place::measure(dir, file, Some(segment))?;
        file.write_all(&serde_json::to_vec(&place)?)
    };
    if let Err(error) = Marker::Place.of(dir).write_with(fill) {
        warn!(%error, "cannot record the data directory's place; never start an old copy of it");
    }
}

/// Where a data directory is.
#[derive(Debug, Serialize, Deserialize)]
struct Place {
    /// Its canonical path.
    path: String,
    /// Its subvolume. A snapshot of one has the same inodes.
    subvolume: Option<u64>,
    /// The file that holds this record. Each start creates a new one.
    marker: Inode,
    /// The last segment at that start, if it still exists. A tool that copies only changed files
    /// leaves the marker alone.
    segment: Option<(u64, Inode)>,
}

/// What tells a file from its copy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Inode {
    born: Option<std::time::SystemTime>,
    /// `None` on a file system that may number its files anew at each mount.
    number: Option<u64>,
}

impl Place {
    fn measure(dir: &Path, marker: &File, segment: Option<u64>) -> io::Result<Self> {
        let is_wanted = |(name, _): &(Name, _)| Some(*name) == segment.map(Name::Segment);
        let file = own_files(&member(dir))?.find(is_wanted).map(|(_, path)| File::open(path));
        let inode = file.map(|file| Inode::of(&file?)).transpose()?;
        let has_snapshots = matches!(file_system(marker)?, BTRFS | ZFS);
        Ok(Self {
            path: fs::canonicalize(member(dir))?.to_string_lossy().into_owned(),
            subvolume: has_snapshots.then_some(rustix::fs::fstatvfs(marker)?.f_fsid),
            marker: Inode::of(marker)?,
            segment: segment.zip(inode),
        })
    }

    fn differs_from(&self, other: &Self) -> bool {
        let segments = self.segment.zip(other.segment);
        (&self.path, self.subvolume) != (&other.path, other.subvolume)
            || self.marker.differs_from(other.marker)
            || segments.is_some_and(|((_, own), (_, other))| own.differs_from(other))
    }
}

impl Inode {
    fn of(file: &File) -> io::Result<Self> {
        let metadata: Metadata = file.metadata()?;
        let is_stable = matches!(file_system(file)?, BTRFS | EXT | NFS | TMPFS | XFS | ZFS);
        Ok(Self { born: metadata.created().ok(), number: is_stable.then_some(metadata.ino()) })
    }

    /// Compares only what both know, because a new kernel may report more. A file system reuses
    /// numbers, and two files can be born within one tick of its clock.
    fn differs_from(self, other: Self) -> bool {
        self.born.zip(other.born).is_some_and(|(own, other)| own != other)
            || self.number.zip(other.number).is_some_and(|(own, other)| own != other)
    }
}

// The types of file systems, from statfs(2) of Linux.
const BTRFS: u32 = 0x9123_683e;
const EXT: u32 = 0xef53;
const NFS: u32 = 0x6969;
const TMPFS: u32 = 0x0102_1994;
const XFS: u32 = 0x5846_5342;
const ZFS: u32 = 0x2fc1_2fc1;

#[allow(clippy::unnecessary_cast, reason = "the field's type depends on the platform")]
fn file_system(file: &File) -> io::Result<u32> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u32)
}
