//! Divides the node's memory between its consumers.

use crate::api::Capacity;
use crate::budget::REQUEST_BYTES;
use raft_core::config::Limits;
use raft_core::fair::share_max;

/// The memory of an empty node in bytes: threads, the allocator's caches, buffers for peers and the
/// disk, a password hash, and sessions.
const BASE_BYTES: u64 = 96 << 20;

/// The least memory that is divided, in bytes. With less, the largest request would not fit.
const DIVIDED_BYTES_MIN: u64 = 128 << 20;

/// The approximate memory of a connection apart from its calls, in bytes.
const CONNECTION_BYTES: usize = 48 << 10;

/// The largest budget for clients, in bytes. More would only let queues grow.
const BUDGET_BYTES_MAX: usize = u32::MAX as usize;

/// The memory that a node divides between the store, the log and its connections.
///
/// The store gets only a quarter, because it is in memory twice while a snapshot is saved or
/// received, and because the log may grow to half of the quota.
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
            write_window_bytes: default.write_window_bytes.min(self.bytes / 64),
            inflight_bytes_max: default.inflight_bytes_max.min(self.bytes / 64),
            requests_max: 2 * self.capacity(None).budget_bytes / REQUEST_BYTES,
            reply_bytes_max: default
                .reply_bytes_max
                .min(share_max(self.capacity(None).budget_bytes)),
            ..default
        }
    }

    /// What the connections may use. `clients_max` overrides the default number of clients.
    pub(crate) fn capacity(self, clients_max: Option<usize>) -> Capacity {
        Capacity {
            clients_max: clients_max.unwrap_or(self.bytes / 8 / CONNECTION_BYTES),
            budget_bytes: BUDGET_BYTES_MAX.min(self.bytes / 8 * 3),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_lowered_only_on_a_small_machine() {
        let (reply_bytes_max, requests_max) = (500 << 20, 1_024_000);
        assert_eq!(
            MemoryPlan::new(4 << 30).limits(),
            Limits { reply_bytes_max, requests_max, ..Limits::default() }
        );
        let small = MemoryPlan::new(432 << 20);
        let Limits { snapshot_log_bytes, log_keep_bytes, write_window_bytes, .. } = small.limits();
        assert_eq!(small.quota_bytes(), 84 << 20);
        assert!(snapshot_log_bytes + log_keep_bytes + write_window_bytes < 50 << 20);
        let tiny = MemoryPlan::new(0).limits();
        assert!(tiny.write_window_bytes > tiny.request_bytes_max);
    }
}
