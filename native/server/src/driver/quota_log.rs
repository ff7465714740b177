//! Warnings about the quota, the capacity and full disks.

use crate::settings::Settings;
use raft_kv_disk::old_copies;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::request::{FullDisk, StoreStatus};
use raft_kv_system::throttle::Throttle;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// Logs when the cluster's limits are below this node's, when the capacity forces out history, and
/// when the store becomes full or has room again.
#[derive(Debug, Default)]
pub(super) struct QuotaLog {
    capacity: Option<u64>,
    quota: Option<u64>,
    is_full: bool,
    /// A full store may fill up again after every delete.
    throttle: Throttle,
    evictions: u64,
    eviction_throttle: Throttle,
    /// The disk that was last reported as full.
    full_disk: Option<FullDisk>,
    disk_throttle: Throttle,
}

impl QuotaLog {
    /// Compares the store with what was last logged.
    pub(super) fn update(&mut self, store: StoreStatus, settings: &Settings) {
        let Some(capacity) = store.capacity_bytes else { return };
        let Some(memory) = store.memory_limit_bytes else { return };
        let own = settings.capacity_bytes;
        if self.capacity.replace(memory) != Some(memory) && memory < own {
            info!(
                "the cluster's memory limit is {memory} bytes, less than this node's; it rises \
                 once every member has connected with more memory"
            );
        }
        if std::mem::replace(&mut self.quota, store.quota_bytes) != store.quota_bytes
            && let Some(quota) = store.quota_bytes
            && quota < capacity.min(settings.limit_bytes())
        {
            info!(
                "the cluster's quota is {quota} bytes, less than this node's; it rises once every \
                 voter runs with a higher --quota"
            );
        }
        if let Some(seconds) = store.history_cut_to_seconds
            && std::mem::replace(&mut self.evictions, store.history_evictions) < self.evictions
            && self.eviction_throttle.allows()
        {
            let limit = store.evicting_limit();
            warn!(
                "the {limit} has forced out history older than {} s, so paged lists and resumed \
                 watches may fail as compacted; {}, or find the busiest writer with raft-cli top",
                seconds + 1,
                limit.remedy()
            );
        }
        if self.is_full == store.is_full() || (!self.is_full && !self.throttle.allows()) {
            return;
        }
        self.is_full = store.is_full();
        let limit = store.nearest_limit;
        let bytes = store.limit_bytes().unwrap_or(capacity);
        if self.is_full {
            warn!(
                "alarm NOSPACE raised: the store has reached its {limit} of {bytes} bytes and \
                 rejects writes that add data; find the largest prefixes with raft-cli usage and \
                 delete keys, or {}",
                limit.remedy()
            );
            if limit == Limit::Disk {
                name_old_copies(settings);
            }
        } else {
            info!("alarm NOSPACE cleared: the store is below its {limit} of {bytes} bytes");
        }
    }

    /// Logs which disk has become full, or that it has space again.
    pub(super) fn update_disk(&mut self, full_disk: Option<FullDisk>, settings: &Settings) {
        if full_disk == self.full_disk || (full_disk.is_some() && !self.disk_throttle.allows()) {
            return;
        }
        self.full_disk = full_disk;
        match full_disk {
            Some(FullDisk::Data) => {
                warn!(
                    "the disk of the data directory {} is full; if that is so on a majority, only \
                     deletes are accepted; delete keys, free some space, or enlarge the disk",
                    settings.options.data_dir.display()
                );
                name_old_copies(settings);
            }
            Some(FullDisk::Log) => warn!(
                "the disk of --wal-dir is full, so the node takes no writes until a checkpoint has \
                 freed some of its log; free some space, or enlarge that disk"
            ),
            None => info!("the disk has space again"),
        }
    }
}

/// Warns of the old copies of the data that take space on the node's disk, if there are any.
fn name_old_copies(settings: &Settings) {
    let data_dir = settings.options.data_dir.clone();
    spawn_blocking(move || {
        if let Some(advice) = old_copies::advice(&data_dir) {
            warn!("{advice}");
        }
    });
}
