//! Finds out whether a data directory may lack something that its node has promised, and remembers
//! that until the node is [confirmed](raft_kv_consensus::Config::is_unconfirmed).
//!
//! Each start records the directory's *place*: facts that the file system keeps about the files,
//! and that a copy of their content does not carry along. A restart or a power cut changes none of
//! them. Neither does a disk that is rolled back below the file system, which goes unnoticed.

#![expect(clippy::disallowed_types, reason = "a birth time only identifies a file")]

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::files::layout::member;
use crate::files::name::{IDENTITY, Name, own_files};
use crate::markers::Marker;
use crate::startup::recovery::{Content, Inspected};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tracing::warn;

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
    let marker = Marker::Place.of(dir);
    if let Some(recorded) = marker.read_json::<Place>() {
        let present = File::open(marker.path())
            .and_then(|file| Place::measure(dir, &file, recorded.segment.map(|(number, _)| number)))
            .map_err(|error| io_error("read", dir, &error))?;
        if present.differs_from(&recorded) {
            return Ok(Some(Doubt::Moved));
        }
    }
    Ok(Marker::Unconfirmed.of(dir).exists()?.then_some(Doubt::Earlier))
}

/// Records the place of the data directory `dir`, whose log ends in this `segment`. Any doubt must
/// be durable by now. A node with a full disk must start nevertheless.
pub fn record_place(dir: &Path, segment: u64) {
    let fill = |file: &mut File| {
        let place = Place::measure(dir, file, Some(segment))?;
        file.write_all(&serde_json::to_vec(&place)?)
    };
    if let Err(error) = Marker::Place.of(dir).write_with(fill) {
        warn!(%error, "cannot record the data directory's place; never start an old copy of it");
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    const SEGMENT: &str = "member/segment-0000000000000001.wal";

    /// Creates the directory of a node that has been started once.
    fn started(parent: &Path) -> PathBuf {
        let dir = parent.join("data");
        fs::create_dir_all(member(&dir)).unwrap();
        fs::write(member(&dir).join(IDENTITY), "").unwrap();
        fs::write(dir.join(SEGMENT), "").unwrap();
        record_place(&dir, 1);
        dir
    }

    fn replace_by_copy(file: &Path) {
        let copy = file.with_extension("copy");
        fs::copy(file, &copy).unwrap();
        fs::rename(copy, file).unwrap();
    }

    #[test]
    fn writes_and_compaction_raise_no_doubt() {
        let parent = tempfile::tempdir().unwrap();
        let dir = started(parent.path());
        fs::write(dir.join(SEGMENT), "entries").unwrap();
        assert_eq!(doubt_by_markers(&dir), Ok(None));
        fs::remove_file(dir.join(SEGMENT)).unwrap();
        assert_eq!(doubt_by_markers(&dir), Ok(None));
        assert_eq!((confirm(&dir), Marker::Confirm.of(&dir).exists()), (Ok(false), Ok(false)));
    }

    #[test]
    fn moved_directory_and_copied_files_are_doubted() {
        for copied in [None, Some(SEGMENT), Some("member/place")] {
            let parent = tempfile::tempdir().unwrap();
            let mut dir = started(parent.path());
            if let Some(file) = copied {
                replace_by_copy(&dir.join(file));
            } else {
                let old = std::mem::replace(&mut dir, parent.path().join("elsewhere"));
                fs::rename(old, &dir).unwrap();
            }
            assert_eq!(doubt_by_markers(&dir), Ok(Some(Doubt::Moved)), "{copied:?}");
            assert_eq!((confirm(&dir), Marker::Confirm.of(&dir).exists()), (Ok(true), Ok(true)));
        }
    }
}
