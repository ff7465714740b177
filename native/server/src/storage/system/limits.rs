//! How much memory the process may use, and how much disk space is free.

use crate::storage::files::name::{Name, WAL_LINK};
use raft_kv_core::config::REQUEST_BYTES_DEFAULT;
use raft_kv_core::replica::storage::{DiskSpace, Volume};
use raft_kv_core::wal::SEGMENT_BYTES;
use rustix::fs::statvfs;
use rustix::process::{Resource, getrlimit};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// The memory that is assumed where the system does not report any, in bytes.
const MEMORY_BYTES_DEFAULT: u64 = 8 << 30;

/// The memory that the process may use, in bytes: the least of the physical memory, the limits of
/// its control groups and its resource limits. The node admits requests of `request_bytes_max`.
pub(crate) fn memory_bytes(request_bytes_max: usize) -> u64 {
    // Resource limits count mappings, and the allocator maps up to twice the size of a huge value.
    let divisor = if request_bytes_max > REQUEST_BYTES_DEFAULT { 2 } else { 1 };
    let mapped = getrlimit(Resource::Data).current.into_iter().chain(usable_address_space());
    mapped.map(|bytes| bytes / divisor).fold(resident_bytes_max(), u64::min)
}

/// The resident memory that the process may have, in bytes.
pub(in crate::storage) fn resident_bytes_max() -> u64 {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let physical = physical_bytes(read).unwrap_or(MEMORY_BYTES_DEFAULT);
    cgroup_bytes(read).into_iter().chain(usable_address_space()).fold(physical, u64::min)
}

/// Thread stacks and allocators reserve much more address space than they use.
fn usable_address_space() -> Option<u64> {
    getrlimit(Resource::As).current.map(|bytes| bytes / 2)
}

/// Measures the disks of the node whose files are in `data_dir`, and which has retired segments of
/// this size. Returns `None` if the file system reports no size. Blocks for
/// as long as that does.
pub(crate) fn measure_disks(data_dir: &Path, retired_bytes: u64) -> Option<DiskSpace> {
    let own_before = own_bytes(data_dir);
    let data = measure_volume(data_dir)?;
    let own = own_before.zip(own_bytes(data_dir));
    Some(DiskSpace {
        data,
        log: measure_volume(&data_dir.join(WAL_LINK)).unwrap_or(data),
        own_bytes_min: own.map_or(0, |(before, after)| before.min(after)),
        own_bytes_max: own.map_or(u64::MAX, |(before, after)| before.max(after)),
        retired_bytes,
        segment_bytes: SEGMENT_BYTES,
    })
}

/// The space of the file system that has `path`, if it reports any.
pub(in crate::storage) fn measure_volume(path: &Path) -> Option<Volume> {
    let disk = statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(Volume {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}

/// The size of the files whose space the node can reuse, or `None` if one has just been renamed.
fn own_bytes(data_dir: &Path) -> Option<u64> {
    let size = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let is_own = Name::of(&entry.path()).is_some_and(|name| name != Name::Quarantined);
        Some(if is_own { entry.metadata().ok()?.blocks() * 512 } else { 0 })
    };
    fs::read_dir(data_dir).ok()?.map(size).sum()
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
