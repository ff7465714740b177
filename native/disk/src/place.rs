//! Records the *place* of a data directory: facts that the file system keeps about its files, and
//! that a copy of their content does not carry along. A restart or a power cut changes none of
//! them. [`is_copy`](crate::startup::place::is_copy) compares them with the record.
//!
//! | How a copy is made | What shows it |
//! |---|---|
//! | As new files | Their inodes |
//! | By replacing the files that differ, as rsync does | The inode of the last segment |
//! | By rewriting all files, as `cp -a` does | The record has lost its [reserved](reserve) blocks |
//! | Over a record that is later than its own | The old record names another inode as its own |
//! | As a snapshot or a clone | The subvolume, or the mount |

#![expect(clippy::disallowed_types, reason = "a birth time only identifies a file")]

mod file_system;

pub(crate) use file_system::is_same_mount;

use crate::files::layout;
use crate::files::name::{Name, WAL_LINK, own_files};
use crate::markers::Marker;
use file_system::{has_reserve, reserve};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tracing::warn;

/// Where a data directory is. Release 0.5 has recorded only the first four fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The canonical path of its folder `member`.
    pub(crate) path: String,
    /// The ID of the file system, if that has subvolumes. A snapshot of one has the same inodes.
    pub(crate) subvolume: Option<u64>,
    /// The file that holds this record. Each record is in a new one.
    pub(crate) marker: Inode,
    /// The last segment at the time of the record, if it still exists.
    pub(crate) segment: Option<(u64, Inode)>,
    /// The folder `member`. A copy that consists of hard links has another.
    pub(crate) folder: Option<Inode>,
    /// The subvolume's own ID, if the kernel tells it. Btrfs may change `subvolume` at a mount.
    pub(crate) subvolume_id: Option<u64>,
    /// Whether `marker` has [reserved](reserve) blocks.
    #[serde(default)]
    pub(crate) has_reserve: bool,
    /// Whether the segments are in a `--wal-dir`.
    pub(crate) has_wal_dir: Option<bool>,
}

/// What tells a file from its copy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Inode {
    born: Option<std::time::SystemTime>,
    /// `None` on a file system that may number its files anew at each mount.
    number: Option<u64>,
}

/// Records the place of the data directory `dir`, whose log ends in this `segment`. That destroys
/// the evidence of a copy, so any doubt must be durable by now. A node with a full disk must go on
/// nevertheless.
pub fn record(dir: &Path, segment: u64) {
    let fill = |file: &mut File| {
        reserve(file);
        let place = Place::measure(dir, file, Some(segment))?;
        file.write_all(&serde_json::to_vec(&place)?)
    };
    if let Err(error) = Marker::Place.of(dir).write_with(fill) {
        warn!(%error, "cannot record the data directory's place; never start an old copy of it");
    }
}

impl Place {
    /// The present place of `dir`, with this `marker` and this `segment`.
    pub(crate) fn measure(dir: &Path, marker: &File, segment: Option<u64>) -> io::Result<Self> {
        let member = layout::files(dir);
        let is_wanted = |(name, _): &(Name, _)| Some(*name) == segment.map(Name::Segment);
        let file = own_files(&member)?.find(is_wanted).map(|(_, path)| File::open(path));
        let inode = file.map(|file| Inode::of(&file?)).transpose()?;
        Ok(Self {
            path: fs::canonicalize(&member)?.to_string_lossy().into_owned(),
            subvolume: file_system::id_with_subvolumes(marker)?,
            marker: Inode::of(marker)?,
            segment: segment.zip(inode),
            folder: Some(Inode::of(&File::open(&member)?)?),
            subvolume_id: file_system::subvolume_id(marker),
            has_reserve: has_reserve(marker)?,
            has_wal_dir: Some(member.join(WAL_LINK).is_symlink()),
        })
    }
}

impl Inode {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let number = file_system::has_stable_inodes(file)?.then_some(metadata.ino());
        Ok(Self { born: metadata.created().ok(), number })
    }

    /// Whether the two are the same file, or `None` if nothing tells. Compares only what both know,
    /// because a new kernel may report more. A file system reuses numbers, and two files can be
    /// born within one tick of its clock.
    pub(crate) fn is_same(self, other: Self) -> Option<bool> {
        let born = self.born.zip(other.born).map(|(own, other)| own == other);
        let number = self.number.zip(other.number).map(|(own, other)| own == other);
        born.into_iter().chain(number).reduce(|born, number| born && number)
    }
}
