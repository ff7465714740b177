//! The process's own use of resources, from `/proc`. Other systems than Linux report nothing.

use crate::gauge::{MemoryGauge, MemoryReading};
use crate::limits::{MEMORY_BYTES_DEFAULT, resident_bytes_max};
use rustix::param::page_size;
use rustix::process::{Resource, getrlimit};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How often the statistics of the control group are read. The kernel sums them over all CPUs.
const GROUP_INTERVAL: Duration = Duration::from_millis(100);

/// How often the limit is read. A pod can be resized while it runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(2);

/// The kernel's count of this process's memory, against whichever of its limits is nearest.
///
/// The physical memory and a control group are compared with the anonymous resident pages, and with
/// the socket buffers that version 2 of control groups charges. The page cache is left out, because
/// the kernel reclaims it. `RLIMIT_DATA` is compared with the writable mappings, which is useful
/// only if the allocator gives those back.
#[derive(Debug)]
pub struct ProcessMemory {
    // The files stay open, because clients may use up the descriptors.
    statm: Option<File>,
    group_stat: Option<File>,
    /// The group's socket buffers in bytes, and when they were read.
    sockets: Mutex<(u64, Instant)>,
    /// The limit on resident memory, and when it was read.
    limit: Mutex<(u64, Instant)>,
}

impl ProcessMemory {
    /// Finds the process's limits. On other systems than Linux, the result has no readings.
    pub fn open() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let group = groups.lines().find_map(|line| line.strip_prefix("0::"));
        let stat_of = |group| File::open(format!("/sys/fs/cgroup{group}/memory.stat")).ok();
        Self {
            statm: File::open("/proc/self/statm").ok(),
            group_stat: group.and_then(stat_of),
            sockets: Mutex::new((0, Instant::now())),
            limit: Mutex::new((
                resident_bytes_max().unwrap_or(MEMORY_BYTES_DEFAULT),
                Instant::now(),
            )),
        }
    }

    fn limit_bytes(&self) -> u64 {
        let (bytes, read_at) = &mut *self.limit.lock().unwrap_or_else(PoisonError::into_inner);
        if read_at.elapsed() >= LIMIT_INTERVAL {
            *read_at = Instant::now();
            *bytes = resident_bytes_max().unwrap_or(*bytes);
        }
        *bytes
    }

    fn socket_bytes(&self) -> Option<u64> {
        let (bytes, read_at) = &mut *self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        if read_at.elapsed() >= GROUP_INTERVAL {
            *read_at = Instant::now();
            *bytes = parse_file(self.group_stat.as_ref()?, |text| {
                text.lines().find_map(|line| line.strip_prefix("sock "))?.parse().ok()
            })?;
        }
        Some(*bytes)
    }
}

impl MemoryGauge for ProcessMemory {
    fn read(&self) -> Option<MemoryReading> {
        let pages = parse_file(self.statm.as_ref()?, anonymous_and_writable_pages)?;
        let [anonymous, writable] = pages.map(|pages| pages * page_size() as u64);
        let held_bytes = anonymous + self.socket_bytes().unwrap_or(0);
        let resident = MemoryReading { held_bytes, limit_bytes: self.limit_bytes() };
        let mapped = getrlimit(Resource::Data).current;
        let mapped = mapped.map(|limit_bytes| MemoryReading { held_bytes: writable, limit_bytes });
        let free = |reading: &MemoryReading| reading.limit_bytes.saturating_sub(reading.held_bytes);
        mapped.into_iter().chain([resident]).min_by_key(free)
    }
}

/// Parses the start of a file that the kernel generates, without allocating.
fn parse_file<T>(file: &File, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let mut buffer = [0; 1_024];
    let length = file.read_at(&mut buffer, 0).ok()?;
    parse(str::from_utf8(&buffer[..length]).ok()?)
}

/// See proc_pid_statm(5).
fn anonymous_and_writable_pages(statm: &str) -> Option<[u64; 2]> {
    let field = |number| statm.split_whitespace().nth(number)?.parse::<u64>().ok();
    let resident = field(1)?;
    let file_backed = field(2)?;
    let writable = field(5)?;
    Some([resident.saturating_sub(file_backed), writable])
}

/// The resident memory of the process in bytes.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}

/// The number of open file descriptors. `None` if there is none left to count them with.
pub fn open_files() -> Option<u64> {
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_files_do_not_count() {
        assert_eq!(anonymous_and_writable_pages("9000 700 500 80 0 300 0\n"), Some([200, 300]));
    }
}
