//! Warnings about the quota and the capacity.

use crate::budget::MemoryBudget;
use crate::settings::Settings;
use crate::throttle::Throttle;
use raft_kv_core::request::StoreStatus;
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
}

impl QuotaLog {
    /// Compares the store with what was last logged.
    pub(super) fn update(
        &mut self,
        store: StoreStatus,
        settings: &Settings,
        budget: &MemoryBudget,
    ) {
        let Some(capacity) = store.capacity_bytes else { return };
        let Some(memory) = store.memory_limit_bytes else { return };
        let own = settings.capacity_bytes.min(settings.limit_bytes());
        if self.capacity.replace(memory) != Some(memory) && memory < own {
            info!(
                "the cluster's capacity is {memory} bytes, less than this node's; it rises once \
                 every member has connected with more memory, and has the disk space"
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
            warn!(
                "the capacity has forced out history older than {} s, so paged lists and resumed \
                 watches may fail as compacted; give every node more memory or disk space, or \
                 check {}, which has sent this node the most",
                seconds + 1,
                budget.largest_sender()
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
                 rejects writes that add data; delete keys, or {}; {} has sent this node the most",
                limit.remedy(),
                budget.largest_sender()
            );
        } else {
            info!("alarm NOSPACE cleared: the store is below its {limit} of {bytes} bytes");
        }
    }
}
