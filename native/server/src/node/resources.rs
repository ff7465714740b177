//! Divides the node's memory between its consumers.

use crate::net::limits::Capacity;
use raft_core::config::Limits;

/// The memory of an empty node in bytes: threads, buffers for peers and the disk, and sessions.
const BASE_BYTES: u64 = 64 << 20;

/// The least memory that is divided, in bytes. With less, the largest request would not fit.
const DIVIDED_BYTES_MIN: u64 = 128 << 20;

/// The approximate memory of an idle connection, and of an HTTP/2 stream, in bytes.
const CONNECTION_BYTES: usize = 32 << 10;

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
