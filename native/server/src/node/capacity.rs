//! Measures the disk, at startup and while the node runs. The replica's storage divides it.

use crate::metrics::Metrics;
use crate::node::resources::MemoryPlan;
use crate::options::NodeOptions;
use crate::storage::files::layout;
use crate::storage::log::old_entries::OldEntries;
use crate::storage::reports::Reports;
use crate::storage::system::limits::measure_disks;
use raft_kv_core::replica::storage::{DiskCapacity, StorageInput};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

/// The time between two measurements of the disk space. The undo history can have thousands of
/// files, so it grows to a multiple of the time that one takes.
const DISK_INTERVAL_MIN: Duration = Duration::from_millis(250);
const DISK_INTERVAL_MAX: Duration = Duration::from_secs(3);
const PAUSE_FACTOR: u32 = 50;

/// What is assumed where a file system reports no size: etcd's suggested maximum.
const UNKNOWN_DISK: DiskCapacity = DiskCapacity { size: 8 << 30, available: 8 << 30 };

/// What a node can hold when it starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    /// Its capacity in bytes, without large values.
    pub(super) memory_bytes: u64,
    /// With them. Its limit follows the size of the disk and not the free space, because a voter
    /// that starts on a full disk must not lower the limit of the others.
    pub(super) disk: DiskCapacity,
}

impl Own {
    pub(super) fn measure(plan: MemoryPlan, options: &NodeOptions) -> Self {
        if let Some(bytes) = options.capacity_bytes {
            return Self {
                memory_bytes: bytes,
                disk: DiskCapacity { size: bytes, available: bytes },
            };
        }
        let path = layout::member(&options.data_dir);
        let space = measure_disks(&path, 0);
        let disk = space.map_or(UNKNOWN_DISK, |space| space.capacity());
        Self { memory_bytes: plan.capacity_bytes().min(disk.size), disk }
    }
}

/// What it takes to measure the disks of a running node.
pub(super) struct DiskMeter {
    /// The directory with the node's files.
    pub(super) path: PathBuf,
    pub(super) old_entries: Arc<OldEntries>,
}

impl DiskMeter {
    /// Measures the disks forever, and reports each measurement. Warns when they can hold less than
    /// the node's `memory_bytes`. Another thread measures, because a hung disk must not stop the
    /// driver.
    pub(super) async fn run(self, memory_bytes: u64, metrics: Arc<Metrics>, reports: Reports) {
        let meter = Arc::new(self);
        let mut was_short = false;
        loop {
            let meter = meter.clone();
            let measure = move || measure_disks(&meter.path, meter.old_entries.retired_bytes());
            let started_at = Instant::now();
            let space = spawn_blocking(measure).await.ok().flatten();
            let free_bytes = space.map(|space| space.data.free_bytes.min(space.log.free_bytes));
            metrics.disk_free_bytes.send_replace(free_bytes);
            if let Some(space) = space {
                reports.send(StorageInput::Space(space));
                let capacity = space.capacity().available;
                // The margin keeps a disk near the threshold from repeating the warning.
                let is_short =
                    capacity < if was_short { memory_bytes } else { memory_bytes / 16 * 15 };
                if is_short && !was_short {
                    warn!(
                        "the disk has space for a capacity of only {capacity} bytes, which applies \
                         if a majority has no more; free some space, or enlarge the disk"
                    );
                }
                was_short = is_short;
            }
            let pause = started_at.elapsed() * PAUSE_FACTOR;
            sleep(pause.clamp(DISK_INTERVAL_MIN, DISK_INTERVAL_MAX)).await;
        }
    }
}
