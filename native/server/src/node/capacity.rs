//! Derives the capacity, and the space for undo files, from the disk.

use crate::inbox::{Inbound, Inbox};
use crate::metrics::Metrics;
use crate::node::resources::MemoryPlan;
use crate::options::NodeOptions;
use crate::settings::Settings;
use crate::storage::capacity::DiskSpace;
use crate::storage::layout;
use crate::storage::undo::UndoFiles;
use raft_kv_core::replica::UndoInput;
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

/// The capacity, in whole MiB, for a node that may use `bytes` of its disk. Besides the current
/// segment and the spares, the disk must hold two snapshots and the log between them.
fn fitting(bytes: u64) -> u64 {
    DISK_CAPACITY_MIN.max((bytes.saturating_sub(4 * SEGMENT_BYTES) / 4) >> 20 << 20)
}

/// The node's capacity in bytes. It follows the size of the disk and not its free space, because a
/// voter that starts on a full disk must not lower the capacity of the others.
pub(super) fn own_bytes(plan: MemoryPlan, options: &NodeOptions) -> u64 {
    let disk = DiskSpace::measure(&layout::member(&options.data_dir))
        .map_or(u64::MAX, |disk| fitting(disk.total));
    options.capacity_bytes.unwrap_or(plan.capacity_bytes().min(disk))
}

/// Measures the space of the data directory forever, and tells the driver of significant changes.
/// Another thread measures, because a hung disk must not stop the driver.
pub(super) async fn measure_disk(
    settings: Arc<Settings>,
    metrics: Arc<Metrics>,
    undo: Arc<UndoFiles>,
    inbox: Inbox,
) {
    let mut capacity = settings.capacity_bytes;
    let own = capacity;
    loop {
        let (path, undo_before) = (layout::member(&settings.options.data_dir), undo.bytes());
        let disk = spawn_blocking(move || DiskSpace::measure(&path)).await.ok().flatten();
        metrics.disk_free_bytes.send_replace(disk.map(|disk| disk.free));
        if let Some(disk) = disk {
            // The undo files give way, so their space counts as free.
            let free = disk.free.saturating_add(undo_before.max(undo.bytes()));
            let available_bytes = free.saturating_sub(SEGMENT_BYTES);
            let space = UndoInput::Space { disk_bytes: disk.total, available_bytes };
            inbox.send(Inbound::Undo(space)).await;
            let [low, high] = disk.own.map(|bytes| fitting(free.saturating_add(bytes)).min(own));
            let has_grown = low > capacity && (low == own || low - capacity > capacity / 16);
            if has_grown || high < capacity - capacity / 16 {
                if capacity == own {
                    warn!(
                        "the disk has space for a capacity of only {high} bytes, which applies if \
                         a majority has no more; free some space, or enlarge the disk"
                    );
                }
                capacity = if has_grown { low } else { high };
                inbox.send(Inbound::DiskCapacity(capacity)).await;
            }
        }
        sleep(DISK_INTERVAL).await;
    }
}
