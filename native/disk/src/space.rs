//! Measures the free space of a node's disks, and the space that its files take.

use crate::files::durable::modified_at;
use crate::files::name::{Name, RESERVE, WAL_LINK};
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::time::UnixTime;
use raft_kv_replica::storage::{DiskSpace, Volume};
use rustix::fs::statvfs;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The unit in which a file's metadata counts its space.
pub(crate) const BLOCK_BYTES: u64 = 512;

/// A listing of the node's files is used until the free space has changed by this much.
const LISTING_TOLERANCE_BYTES: u64 = 1 << 20;

/// The coarsest timestamps of any file system that a node can run on.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(1);

/// Measures the disks of the node whose files are in `data_dir`, and which has retired segments of
/// this size. Returns `None` if the file system reports no size. Blocks for as long as that does.
pub fn measure_disks(data_dir: &Path, retired_bytes: u64) -> Option<DiskSpace> {
    DiskMeter::default().measure(data_dir, retired_bytes)
}

/// Measures a node's disks repeatedly. It lists the node's files only if they may have changed.
#[derive(Debug, Default)]
pub struct DiskMeter {
    /// The latest listing, if the files were not changing meanwhile.
    listing: Option<Listing>,
}

#[derive(Debug)]
struct Listing {
    files: OwnFiles,
    /// When the directory had last gained or lost a file, and what was free on its disk.
    modified_at: UnixTime,
    free_bytes: u64,
}

impl DiskMeter {
    /// See [`measure_disks`].
    pub fn measure(&mut self, data_dir: &Path, retired_bytes: u64) -> Option<DiskSpace> {
        let modified_at = fs::metadata(data_dir).ok().as_ref().map(modified_at);
        let mut data = measure_volume(data_dir)?;
        // A file can grow or shrink without a change to the directory, but not without one to the
        // free space.
        let is_current = |listing: &&Listing| {
            Some(listing.modified_at) == modified_at
                && listing.free_bytes.abs_diff(data.free_bytes) < LISTING_TOLERANCE_BYTES
        };
        let (before, after) = if let Some(listing) = self.listing.as_ref().filter(is_current) {
            (Some(listing.files), Some(listing.files))
        } else {
            let before = OwnFiles::measure(data_dir);
            data = measure_volume(data_dir)?;
            let after = OwnFiles::measure(data_dir);
            // A change within the same tick of the file system's clock would go unnoticed.
            let settled_at = modified_at.filter(|time| *time <= wall_time() - TIMESTAMP_RESOLUTION);
            let stable = before.filter(|_| before == after).zip(settled_at);
            let free_bytes = data.free_bytes;
            self.listing =
                stable.map(|(files, modified_at)| Listing { files, modified_at, free_bytes });
            (before, after)
        };
        let totals =
            before.zip(after).map(|(before, after)| [before.total_bytes, after.total_bytes]);
        let reserve = fs::metadata(data_dir.join(RESERVE));
        Some(DiskSpace {
            data,
            log: measure_volume(&data_dir.join(WAL_LINK)),
            own_bytes_min: totals.map_or(0, |[before, after]| before.min(after)),
            own_bytes_max: totals.map_or(u64::MAX, |[before, after]| before.max(after)),
            store_bytes: before.or(after).map_or(0, |files| files.store_bytes),
            reserve_bytes: reserve.map_or(0, |file| file.blocks() * BLOCK_BYTES),
            retired_bytes,
            segment_bytes: SEGMENT_BYTES,
        })
    }
}

/// The space of the file system that has `path`, if it reports any.
pub(crate) fn measure_volume(path: &Path) -> Option<Volume> {
    let disk = statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(Volume {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}

/// The files whose space the node can reuse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct OwnFiles {
    /// The space that they take.
    total_bytes: u64,
    /// The length of the value files and the journal files.
    store_bytes: u64,
}

impl OwnFiles {
    /// Returns `None` if a file has just been renamed or deleted.
    fn measure(data_dir: &Path) -> Option<Self> {
        let mut files = Self::default();
        for entry in fs::read_dir(data_dir).ok()? {
            let entry = entry.ok()?;
            let name = Name::of(&entry.path());
            if name.is_some_and(|name| name != Name::Quarantined) {
                let metadata = entry.metadata().ok()?;
                files.total_bytes += metadata.blocks() * BLOCK_BYTES;
                files.store_bytes +=
                    if let Some(Name::File(_)) = name { metadata.len() } else { 0 };
            }
        }
        Some(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_listed_again_only_after_the_directory_has_changed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let value_file = |number| path.join(format!("values-{number:016x}.val"));
        fs::write(value_file(1), [0; 100]).unwrap();
        fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let mut meter = DiskMeter::default();
        assert_eq!(meter.measure(path, 0).unwrap().store_bytes, 100);
        assert!(meter.listing.is_some());

        fs::write(value_file(2), [0; 50]).unwrap();
        assert_eq!(meter.measure(path, 0).unwrap().store_bytes, 150);
    }
}
