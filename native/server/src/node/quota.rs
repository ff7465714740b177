//! Derives the quota from the disk, and reports on it.

use crate::budget::Budget;
use crate::error::NodeError;
use crate::inbox::Inbound;
use crate::node::resources::MemoryPlan;
use crate::storage::capacity::DiskSpace;
use crate::throttle::Throttle;
use crate::transport::LocalNode;
use raft_kv_core::store::Store;
use raft_kv_core::wal::SEGMENT_BYTES;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

/// The time between two measurements of the disk space.
const DISK_INTERVAL: Duration = Duration::from_millis(250);

/// The quota that even the smallest disk allows, in bytes.
const DISK_QUOTA_MIN: u64 = 4 << 20;

/// The quota, in whole MiB, for a node that may use `bytes` of its disk. Besides the current
/// segment and the spares, the disk must hold two snapshots and the log between them.
fn fitting(bytes: u64) -> u64 {
    DISK_QUOTA_MIN.max((bytes.saturating_sub(4 * SEGMENT_BYTES) / 4) >> 20 << 20)
}

/// The default quota in bytes. It follows the size of the disk and not its free space, because a
/// voter that starts on a full disk must not lower the quota of the others.
pub(super) fn default_bytes(plan: MemoryPlan, data_dir: &Path) -> u64 {
    let disk = DiskSpace::measure(data_dir).map_or(u64::MAX, |disk| fitting(disk.total));
    plan.quota_bytes().min(disk)
}

/// Measures the space for `data_dir` forever, and tells the driver of significant changes. Another
/// thread measures, because a hung disk must not stop the driver.
pub(super) async fn measure_disk(data_dir: PathBuf, node: Arc<LocalNode>) {
    let mut quota = node.quota_bytes.unwrap_or(u64::MAX);
    let own = quota;
    loop {
        let path = data_dir.clone();
        let disk = spawn_blocking(move || DiskSpace::measure(&path)).await.ok().flatten();
        node.disk_free_bytes.send_replace(disk.map(|disk| disk.free));
        if let Some(disk) = disk {
            let [low, high] =
                disk.own.map(|bytes| fitting(disk.free.saturating_add(bytes)).min(own));
            let has_grown = low > quota && (low == own || low - quota > quota / 16);
            if has_grown || high < quota - quota / 16 {
                if quota == own {
                    warn!(
                        "the disk has space for a quota of only {high} bytes, which applies if a \
                         majority has no more; free some space, or enlarge the disk"
                    );
                }
                quota = if has_grown { low } else { high };
                node.inbox.send(Inbound::DiskQuota(quota)).await;
            }
        }
        sleep(DISK_INTERVAL).await;
    }
}

/// Stops the node if the leader has refused it for the cluster's `quota`.
pub(super) fn stop_if_too_small(quota: Option<u64>, node: &LocalNode) {
    if let Some((quota, own)) = quota.zip(node.quota_bytes) {
        node.fatal.set(NodeError::other(format!(
            "this node is too small to join: its quota is {own} bytes, and the cluster's is \
             {quota}; give it more memory, disk or --quota, or lower --quota on the voters first"
        )));
    }
}

/// Logs when the quota changes or forces out history, and when its alarm is raised or cleared.
#[derive(Debug, Default)]
pub(super) struct QuotaLog {
    quota: Option<u64>,
    is_full: bool,
    /// A store at its quota may fill up again after every delete.
    throttle: Throttle,
    evictions: u64,
    eviction_throttle: Throttle,
}

impl QuotaLog {
    /// Compares the store with what was last logged. `own_quota` is this node's value.
    pub(super) fn update(
        &mut self,
        store: &Store,
        early_evictions: (u64, Option<Duration>),
        own_quota: Option<u64>,
        budget: &Budget,
    ) {
        let Some(quota) = store.quota() else { return };
        if self.quota.replace(quota) != Some(quota) && own_quota.is_some_and(|own| quota < own) {
            info!(
                "the cluster's quota is {quota} bytes, less than this node's; it rises once every \
                 member has connected with a higher --quota or more memory, and has the disk space"
            );
        }
        if let (count, Some(reach)) = early_evictions
            && std::mem::replace(&mut self.evictions, count) < count
            && self.eviction_throttle.allows()
        {
            warn!(
                "the quota of {quota} bytes has forced out history older than {} s, so paged lists \
                 and resumed watches may fail as compacted; raise --quota on every node, or check \
                 {}, which has sent this node the most",
                reach.as_secs() + 1,
                budget.largest_sender()
            );
        }
        match (self.is_full, store.is_full()) {
            (false, true) if self.throttle.allows() => {
                self.is_full = true;
                warn!(
                    "alarm NOSPACE raised: the store has reached its quota of {quota} bytes and \
                     rejects writes that add data; delete keys, or raise --quota on every node; {} \
                     has sent this node the most",
                    budget.largest_sender()
                );
            }
            (true, false) => {
                self.is_full = false;
                info!("alarm NOSPACE cleared: the store is below its quota of {quota} bytes");
            }
            _ => {}
        }
    }
}
