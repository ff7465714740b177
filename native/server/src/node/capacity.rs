//! Derives the capacity, and the space for undo files, from the disk.

use crate::inbox::{Inbound, Inbox};
use crate::metrics::Metrics;
use crate::node::resources::MemoryPlan;
use crate::options::NodeOptions;
use crate::settings::Settings;
use crate::storage::capacity::DiskSpace;
use crate::storage::layout;
use crate::storage::undo::{self, UndoFiles};
use raft_kv_core::replica::{DiskCapacity, UndoInput};
use raft_kv_core::wal::SEGMENT_BYTES;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

/// The time between two measurements of the disk space.
const DISK_INTERVAL: Duration = Duration::from_millis(250);

/// The capacity that even the smallest disk allows, in bytes.
const DISK_CAPACITY_MIN: u64 = 4 << 20;

/// What is assumed where a file system reports no size: etcd's suggested maximum.
const UNKNOWN_DISK_CAPACITY: u64 = 8 << 30;

/// The capacity, in whole MiB, for a node that may use `bytes` of its disk. Besides the current
/// segment and the spares, the disk must hold value files that are half dead, a snapshot on its
/// way to or from another node, and the log.
fn fitting(bytes: u64) -> u64 {
    DISK_CAPACITY_MIN.max((bytes.saturating_sub(4 * SEGMENT_BYTES) / 4) >> 20 << 20)
}

/// What a node can hold, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    /// Its capacity, without large values.
    pub(super) memory_bytes: u64,
    /// With them. It follows the size of the disk and not its free space, because a voter that
    /// starts on a full disk must not lower the limit of the others.
    pub(super) disk_bytes: u64,
    /// What the free space allows at the start.
    pub(super) available_bytes: u64,
}

impl Own {
    pub(super) fn measure(plan: MemoryPlan, options: &NodeOptions) -> Self {
        if let Some(bytes) = options.capacity_bytes {
            return Self { memory_bytes: bytes, disk_bytes: bytes, available_bytes: bytes };
        }
        let path = layout::member(&options.data_dir);
        let disk = DiskSpace::measure(&path);
        let size = disk.map_or(UNKNOWN_DISK_CAPACITY, |disk| fitting(disk.total));
        let usable = |disk: DiskSpace| {
            disk.free.saturating_add(disk.own[1]).saturating_add(undo::bytes_in(&path))
        };
        let available_bytes = disk.map_or(size, |disk| fitting(usable(disk)).min(size));
        Self { memory_bytes: plan.capacity_bytes().min(size), disk_bytes: size, available_bytes }
    }
}

/// Measures the space of the data directory forever, and tells the driver of significant changes.
/// Another thread measures, because a hung disk must not stop the driver.
pub(super) async fn measure_disk(
    own: Own,
    settings: Arc<Settings>,
    metrics: Arc<Metrics>,
    undo: Arc<UndoFiles>,
    inbox: Inbox,
) {
    let (mut capacity, mut is_short) = (own.available_bytes, false);
    let (memory, own) = (own.memory_bytes, own.disk_bytes);
    loop {
        let (path, undo_before) = (layout::member(&settings.options.data_dir), undo.bytes());
        let disk = spawn_blocking(move || DiskSpace::measure(&path)).await.ok().flatten();
        metrics.disk_free_bytes.send_replace(disk.map(|disk| disk.least_free));
        if let Some(disk) = disk {
            // The undo files give way, so their space counts as free.
            let free = disk.free.saturating_add(undo_before.max(undo.bytes()));
            let available_bytes = free.saturating_sub(SEGMENT_BYTES);
            let space = UndoInput::Space { disk_bytes: disk.total, available_bytes };
            inbox.send(Inbound::Undo(space)).await;
            let [low, high] = disk.own.map(|bytes| fitting(free.saturating_add(bytes)).min(own));
            let has_grown = low > capacity && (low == own || low - capacity > capacity / 16);
            if has_grown || high < capacity - capacity / 16 {
                capacity = if has_grown { low } else { high };
                let report = DiskCapacity { size: own, available: capacity };
                inbox.send(Inbound::DiskCapacity(report)).await;
            }
            if !std::mem::replace(&mut is_short, capacity < memory) && is_short {
                warn!(
                    "the disk has space for a capacity of only {capacity} bytes, which applies if \
                     a majority has no more; free some space, or enlarge the disk"
                );
            }
        }
        sleep(DISK_INTERVAL).await;
    }
}
