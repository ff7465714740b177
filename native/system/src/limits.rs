//! How much memory the process may use.

use raft_kv_protocol::config::REQUEST_BYTES_DEFAULT;
use rustix::process::{Resource, getrlimit};
use std::cell::Cell;
use std::io::ErrorKind;
use std::path::Path;
use std::{fs, io};

/// The memory that is assumed where the system does not report any, in bytes.
pub const MEMORY_BYTES_DEFAULT: u64 = 8 << 30;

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
