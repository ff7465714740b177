//! Measures the disks and the memory limit, at startup and while the node runs. The replica's
//! storage divides the disks.

use crate::metrics::Metrics;
use crate::node::resources::MemoryPlan;
use crate::options::NodeOptions;
use crate::settings::Settings;
use crate::transport::Transport;
use raft_kv_disk::files::layout;
use raft_kv_disk::log::old_entries::OldEntries;
use raft_kv_disk::reports::Reports;
use raft_kv_disk::space::{DiskMeter, measure_disks};
use raft_kv_replica::storage::StorageInput;
use raft_kv_system::limits::memory_bytes;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::info;

/// The time between two measurements of the disk space. The undo history can have thousands of
/// files, so it grows to a multiple of the time that one takes.
const DISK_INTERVAL_MIN: Duration = Duration::from_millis(250);
const DISK_INTERVAL_MAX: Duration = Duration::from_secs(3);
const PAUSE_FACTOR: u32 = 50;

/// The time between two readings of the memory limit.
const MEMORY_INTERVAL: Duration = Duration::from_secs(2);

/// What is assumed where a file system reports no size: etcd's suggested maximum.
const UNKNOWN_DISK_BYTES: u64 = 8 << 30;

/// What a node can hold when it starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    /// Its capacity in bytes, without large values.
    pub(super) memory_bytes: u64,
    /// What the data could take on its disk, if that had no other files.
    pub(super) disk_bytes: u64,
    /// Whether that follows from a measurement.
    is_measured: bool,
}

impl Own {
    pub(super) fn measure(plan: MemoryPlan, options: &NodeOptions) -> Self {
        if let Some(bytes) = options.capacity_bytes {
            return Self { memory_bytes: bytes, disk_bytes: bytes, is_measured: false };
        }
        let space = measure_disks(&layout::member(&options.data_dir), 0);
        Self {
            memory_bytes: plan.capacity_bytes(),
            disk_bytes: space.map_or(UNKNOWN_DISK_BYTES, |space| space.data_bytes_max()),
            is_measured: space.is_some(),
        }
    }

    /// The disk's capacity, unless that follows from measurements.
    pub(super) fn stated_disk_bytes(self) -> Option<u64> {
        if self.is_measured { None } else { Some(self.disk_bytes) }
    }
}

/// What it takes to measure the disks of a running node.
pub(super) struct DiskMonitor {
    /// The directory with the node's files.
    pub(super) path: PathBuf,
    pub(super) old_entries: Arc<OldEntries>,
}

impl DiskMonitor {
    /// Measures the disks forever, and reports each measurement. Another thread measures, because a
    /// hung disk must not stop the driver.
    pub(super) async fn run(self, metrics: Arc<Metrics>, reports: Reports) {
        let monitor = Arc::new(self);
        let mut meter = DiskMeter::default();
        loop {
            let monitor = monitor.clone();
            let measure = move || {
                let space = meter.measure(&monitor.path, monitor.old_entries.retired_bytes());
                (meter, space)
            };
            let started_at = Instant::now();
            let space;
            (meter, space) = spawn_blocking(measure).await.unwrap_or_default();
            let volumes =
                space.into_iter().flat_map(|space| space.log.into_iter().chain([space.data]));
            metrics.disk_free_bytes.send_replace(volumes.map(|volume| volume.free_bytes).min());
            if let Some(space) = space {
                reports.send(StorageInput::Space(space));
            }
            let pause = started_at.elapsed() * PAUSE_FACTOR;
            sleep(pause.clamp(DISK_INTERVAL_MIN, DISK_INTERVAL_MAX)).await;
        }
    }
}

/// Lets the node's capacity follow its memory limit, as when a pod is resized in place. The shares
/// of the clients, the log and the cache stay as they were at the start.
pub(super) async fn follow_memory(settings: Arc<Settings>, transport: Arc<Transport>) {
    let NodeOptions { request_bytes_max, .. } = settings.options;
    let txn_ops_max = settings.options.needed_txn_ops();
    if settings.options.capacity_bytes.or(settings.options.memory_bytes).is_some() {
        return;
    }
    let mut capacity_bytes = settings.capacity_bytes;
    loop {
        sleep(MEMORY_INTERVAL).await;
        let Some(memory) = memory_bytes(request_bytes_max) else { continue };
        let Ok(plan) = MemoryPlan::for_requests(memory, request_bytes_max, txn_ops_max) else {
            continue;
        };
        if plan.capacity_bytes() != capacity_bytes {
            capacity_bytes = plan.capacity_bytes();
            info!(
                "the node may now use {} MiB of memory, so its keys may take {} MiB",
                memory >> 20,
                capacity_bytes >> 20
            );
            transport.set_capacity(capacity_bytes);
        }
    }
}
