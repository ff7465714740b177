//! Divides the node's memory between its consumers, and reports on the quota and the disk.

use crate::net::limits::Capacity;
use crate::storage::capacity::free_disk_bytes;
use crate::throttle::Throttle;
use raft_core::config::Limits;
use raft_core::store::Store;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

/// The memory of an empty node in bytes: threads, buffers for peers and the disk, and sessions.
const BASE_BYTES: u64 = 64 << 20;

/// The least memory that is divided, in bytes. With less, the largest request would not fit.
const DIVIDED_BYTES_MIN: u64 = 128 << 20;

/// The approximate memory of an idle connection, and of an HTTP/2 stream, in bytes.
const CONNECTION_BYTES: usize = 32 << 10;

/// The time between two measurements of the free disk space.
const DISK_INTERVAL: Duration = Duration::from_secs(2);

/// The memory that a node divides between the store, the log and its connections.
///
/// The store gets only a quarter, because it is in memory twice while a snapshot is saved or
/// received, and because the log may grow as large as the latest snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryPlan {
    bytes: usize,
}

impl MemoryPlan {
    /// Plans for a process that may use `memory_bytes`.
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let bytes = memory_bytes.saturating_sub(BASE_BYTES).max(DIVIDED_BYTES_MIN);
        Self { bytes: usize::try_from(bytes).unwrap_or(usize::MAX) }
    }

    /// The default quota in bytes. It is a whole number of MiB.
    pub(crate) fn quota_bytes(self) -> u64 {
        (self.bytes as u64 / 4) >> 20 << 20
    }

    /// The default limits of the replica, lowered where they would take too much of the memory.
    pub(crate) fn limits(self) -> Limits {
        let default = Limits::default();
        let (log_bytes, queue_bytes) = (self.bytes / 16, self.bytes / 32);
        let entries = |bytes: usize| bytes as u64 / 128;
        Limits {
            snapshot_log_bytes: default.snapshot_log_bytes.min(log_bytes),
            snapshot_log_entries: default.snapshot_log_entries.min(entries(log_bytes)),
            log_keep_bytes: default.log_keep_bytes.min(queue_bytes),
            uncommitted_bytes_max: default.uncommitted_bytes_max.min(queue_bytes),
            requests_max: default.requests_max.min(queue_bytes >> 12),
            reply_window_bytes: default.reply_window_bytes.min(queue_bytes),
            reply_bytes_max: default.reply_bytes_max.min(self.capacity(None).buffer_bytes_max),
            watches_max: default.watches_max.min(log_bytes >> 10),
            ..default
        }
    }

    /// What the connections may use. `clients_max` overrides the default number of clients.
    pub(crate) fn capacity(self, clients_max: Option<usize>) -> Capacity {
        Capacity {
            clients_max: clients_max.unwrap_or(self.bytes / 4 / CONNECTION_BYTES),
            streams_max: self.bytes / 8 / CONNECTION_BYTES,
            buffer_bytes_max: self.bytes / 6,
        }
    }
}

/// Logs when the quota changes, and when its alarm is raised or cleared.
#[derive(Debug, Default)]
pub(super) struct QuotaLog {
    quota: Option<u64>,
    is_full: bool,
    /// A store at its quota may fill up again after every delete.
    throttle: Throttle,
}

impl QuotaLog {
    /// Compares `store` with what was last logged. `own_quota` is this node's value.
    pub(super) fn update(&mut self, store: &Store, own_quota: Option<u64>) {
        let Some(quota) = store.quota() else { return };
        if self.quota.replace(quota) != Some(quota) && own_quota.is_some_and(|own| quota < own) {
            info!(
                "the cluster's quota is {quota} bytes, less than this node's; it rises once every \
                 member has connected with a higher --quota or more memory"
            );
        }
        match (self.is_full, store.is_full()) {
            (false, true) if self.throttle.allows() => {
                self.is_full = true;
                warn!(
                    "alarm NOSPACE raised: the store has reached its quota of {quota} bytes and \
                     rejects writes that add data; delete keys, or raise --quota on every node"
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

/// Measures the free space of `data_dir` forever. Another thread does that, because a hung disk
/// must not stop the driver.
pub(super) async fn measure_disk(data_dir: PathBuf, free_bytes: watch::Sender<Option<u64>>) {
    loop {
        let path = data_dir.clone();
        free_bytes
            .send_replace(spawn_blocking(move || free_disk_bytes(&path)).await.ok().flatten());
        sleep(DISK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_lowered_only_on_a_small_machine() {
        let reply_bytes_max = 672 << 20;
        assert_eq!(
            MemoryPlan::new(4 << 30).limits(),
            Limits { reply_bytes_max, ..Limits::default() }
        );
        let small = MemoryPlan::new(400 << 20);
        let Limits { snapshot_log_bytes, log_keep_bytes, uncommitted_bytes_max, .. } =
            small.limits();
        assert_eq!(small.quota_bytes(), 84 << 20);
        assert!(snapshot_log_bytes + log_keep_bytes + uncommitted_bytes_max < 50 << 20);
        let tiny = MemoryPlan::new(0).limits();
        assert!(tiny.uncommitted_bytes_max > 2 * tiny.request_bytes_max);
    }
}
