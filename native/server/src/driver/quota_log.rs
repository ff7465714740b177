//! Warnings about the quota.

use crate::budget::MemoryBudget;
use crate::throttle::Throttle;
use raft_kv_core::store::Store;
use std::time::Duration;
use tracing::{info, warn};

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
        own_quota: u64,
        budget: &MemoryBudget,
    ) {
        let Some(quota) = store.quota() else { return };
        if self.quota.replace(quota) != Some(quota) && quota < own_quota {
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
