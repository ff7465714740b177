//! How much memory the process may use, and how much disk space is free.

use crate::files::durable::modified_at;
use crate::files::name::{Name, RESERVE, WAL_LINK};
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::config::REQUEST_BYTES_DEFAULT;
use raft_kv_protocol::time::UnixTime;
use raft_kv_replica::storage::{DiskSpace, Volume};
use rustix::fs::statvfs;
use rustix::process::{Resource, getrlimit};
use std::cell::Cell;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// The memory that is assumed where the system does not report any, in bytes.
pub const MEMORY_BYTES_DEFAULT: u64 = 8 << 30;

/// The unit in which a file's metadata counts its space.
pub(crate) const BLOCK_BYTES: u64 = 512;

/// A listing of the node's files is used until the free space has changed by this much.
const LISTING_TOLERANCE_BYTES: u64 = 1 << 20;

/// The coarsest timestamps of any file system that a node can run on.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(1);

/// The memory that the process may use, in bytes: the least of the physical memory, the limits of
/// its control groups and its resource limits. The node admits requests of `request_bytes_max`.
///
/// Returns `None` if the limits cannot be read at the moment.
pub fn memory_bytes(request_bytes_max: usize) -> Option<u64> {
    // Resource limits count mappings, and the allocator maps up to twice the size of a huge value.
    let divisor = if request_bytes_max > REQUEST_BYTES_DEFAULT { 2 } else { 1 };
    let mapped = getrlimit(Resource::Data).current.into_iter().chain(usable_address_space());
    Some(mapped.map(|bytes| bytes / divisor).fold(resident_bytes_max()?, u64::min))
}

/// The resident memory that the process may have, in bytes, unless that cannot be read at the
/// moment.
pub(crate) fn resident_bytes_max() -> Option<u64> {
    let has_failed = Cell::new(false);
    let read = |path: &Path| {
        // A limit must not seem to be gone only because clients have used up the descriptors.
        let is_lasting = |error: &io::Error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
        };
        let text = fs::read_to_string(path);
        has_failed.update(|failed| failed || text.as_ref().is_err_and(|error| !is_lasting(error)));
        text.ok()
    };
    let physical = physical_bytes(read).unwrap_or(MEMORY_BYTES_DEFAULT);
    let bytes =
        cgroup_bytes(read).into_iter().chain(usable_address_space()).fold(physical, u64::min);
    (!has_failed.get()).then_some(bytes)
}

/// Thread stacks and allocators reserve much more address space than they use.
fn usable_address_space() -> Option<u64> {
    getrlimit(Resource::As).current.map(|bytes| bytes / 2)
}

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

fn physical_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// The lowest memory limit of the process's control group and its ancestors. In a container, the
/// group's own path may be missing, and its limit is then at the root.
fn cgroup_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|controller| controller == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            return None;
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let paths = groups
            .flat_map(|group| files.iter().map(move |file| Path::new(root).join(group).join(file)));
        paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        cgroup_bytes(|path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        })
    }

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

    #[test]
    fn lowest_limit_of_a_control_group_and_its_ancestors_applies() {
        let version_2 = [
            ("/proc/self/cgroup", "0::/system.slice/raft-kv.service\n"),
            ("/sys/fs/cgroup/system.slice/raft-kv.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "500\n"),
            ("/sys/fs/cgroup/memory.max", "900\n"),
        ];
        assert_eq!((limit(&version_2), limit(&version_2[..2])), (Some(500), None));
        let version_1_in_a_container = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "700\n"),
        ];
        assert_eq!(limit(&version_1_in_a_container), Some(700));
    }
}
