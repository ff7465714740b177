//! Divides the node's memory and its cores between their consumers.

use crate::api::Capacity;
use crate::budget::{ELEMENT_BYTES, NO_LOGIN_DIVISOR, REQUEST_BYTES, REQUEST_COPIES};
use crate::net::limits::SLOT_BYTES;
use raft_kv_disk::error::NodeError;
use raft_kv_protocol::config::{Limits, REQUEST_BYTES_DEFAULT, TXN_OPS_CEILING, ValueLimits};
use raft_kv_store::fair::share_max;

/// This fraction of the memory is given to nobody. It absorbs wrong estimates, and leaves the
/// [load shedding](super::load_shedding) time to act.
const MARGIN_DIVISOR: u64 = 8;

/// The memory of an empty node in bytes: threads, the allocator's caches, buffers for peers and the
/// disk, a password hash, and the connections that have no slot yet.
const BASE_BYTES: u64 = 80 << 20;

/// How many copies of the largest request the buffers for peers and the disk may take. Each window
/// and each queue admits one entry beyond its limit, and the allocator reuses large blocks poorly.
/// [`BASE_BYTES`] covers that for the default limit.
const REPLICATION_COPIES: u64 = 32;

/// The least memory that is planned with, in bytes. With less, a request of 1.5 MiB would not fit.
pub const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// The clients of a small node get this many bytes, but at most 5/16 of the memory.
const CLIENT_BYTES_MIN: u64 = 128 << 20;

/// The least memory for the log, in bytes. It must hold several windows of writes.
const LOG_BYTES_MIN: usize = 12 << 20;

/// The largest budget for clients, in bytes. More would only let queues grow.
const BUDGET_BYTES_MAX: usize = u32::MAX as usize;

/// A node has at most one connection thread, and one job for large results, for each this many
/// bytes that its clients get. Each has memory of its own that no budget counts.
const CLIENT_BYTES_PER_THREAD: usize = 64 << 20;

/// The cores that the process may use, within its affinity and the limit of its cgroup.
fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The memory that is set aside for replicating requests of `bytes_max`.
fn replication_bytes(bytes_max: usize) -> u64 {
    REPLICATION_COPIES.saturating_mul(bytes_max.saturating_sub(REQUEST_BYTES_DEFAULT) as u64)
}

/// The memory that a node divides between the store, the log and its connections.
///
/// The clients get a quarter. Of what the margin and the base leave, 5/7 are the capacity,
/// which the keys share with the cache. The rest is for the log, the history beyond the capacity,
/// and the versions that only a snapshot or a backup still has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryPlan {
    capacity_bytes: usize,
    client_bytes: usize,
}

impl MemoryPlan {
    /// Plans for a process that may use `memory_bytes`.
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let memory = memory_bytes.max(MEMORY_BYTES_MIN);
        let clients = (memory / 4).max(CLIENT_BYTES_MIN.min(memory / 16 * 5));
        let capacity =
            ((memory - memory / MARGIN_DIVISOR - BASE_BYTES - clients) / 7 * 5) >> 20 << 20;
        let [capacity_bytes, client_bytes] =
            [capacity, clients].map(|it| it.try_into().unwrap_or(usize::MAX));
        Self { capacity_bytes, client_bytes }
    }

    /// Like [`MemoryPlan::new`], for a node that admits requests of `bytes_max` and `ops_max`.
    /// The memory for replicating them is set aside first.
    ///
    /// # Errors
    /// The budget could never grant the memory for such a request.
    pub(crate) fn for_requests(
        memory_bytes: u64,
        bytes_max: usize,
        ops_max: usize,
    ) -> Result<Self, NodeError> {
        let reserved = replication_bytes(bytes_max);
        let plan = |memory: u64| Self::new(memory.saturating_sub(reserved));
        let suffices = |memory| {
            (reserved == 0 || memory >= reserved + MEMORY_BYTES_MIN)
                && ops_max <= plan(memory).affordable_txn_ops(bytes_max)
        };
        if suffices(memory_bytes) {
            return Ok(plan(memory_bytes));
        }
        let enough_mib = (0..1 << 16).find(|mib| suffices(mib << 20));
        Err(NodeError::options(format!(
            "requests of {bytes_max} bytes and {ops_max} operations need more than {} MiB of \
             memory; give the node {} MiB, or lower --max-request-bytes or --max-txn-ops",
            memory_bytes >> 20,
            enough_mib.expect("64 GiB suffice for the ceilings"),
        )))
    }

    /// The longest transaction for which the budget can grant the memory, in a request of
    /// `bytes_max`.
    pub(crate) fn affordable_txn_ops(self, bytes_max: usize) -> usize {
        let share = share_max(self.capacity(None).budget_bytes);
        // A transaction has three lists.
        let ops = share.saturating_sub(REQUEST_COPIES * bytes_max) / (3 * ELEMENT_BYTES);
        ops.min(TXN_OPS_CEILING)
    }

    /// The capacity of the store in bytes. It is a whole number of MiB.
    pub(crate) fn capacity_bytes(self) -> u64 {
        self.capacity_bytes as u64
    }

    /// How many threads serve connections, and how many jobs may build large results, on `cores`.
    /// Two cores are left to the driver and the writer.
    fn threads(self, cores: usize) -> (usize, usize) {
        let threads_max = self.client_bytes / CLIENT_BYTES_PER_THREAD;
        let jobs = (cores / 2).min(threads_max).max(Limits::default().query_jobs_max);
        (cores.saturating_sub(2).min(threads_max).max(1), jobs)
    }

    /// The default limits of the replica, lowered where they would take too much of the memory.
    pub(crate) fn limits(self) -> Limits {
        let default = Limits::default();
        let log_bytes_max = LOG_BYTES_MIN.max(self.capacity_bytes / 8);
        let (log_bytes, window_bytes) = (log_bytes_max / 2, self.client_bytes / 32);
        let entries = |bytes: usize| bytes as u64 / 128;
        Limits {
            snapshot_log_bytes: default.snapshot_log_bytes.min(log_bytes),
            snapshot_log_entries: default.snapshot_log_entries.min(entries(log_bytes)),
            log_keep_bytes: default.log_keep_bytes.min(log_bytes_max / 4),
            log_bytes_max,
            query_jobs_max: self.threads(cores()).1,
            // A dirty value with an entry of its own shares its memory with the log.
            values: ValueLimits {
                cache_bytes: self.capacity_bytes as u64 / 4,
                dirty_bytes_max: log_bytes_max as u64,
                ..default.values
            },
            write_window_bytes: default.write_window_bytes.min(window_bytes),
            inflight_bytes_max: default.inflight_bytes_max.min(window_bytes),
            requests_max: 2 * self.capacity(None).budget_bytes / REQUEST_BYTES,
            reply_bytes_max: default
                .reply_bytes_max
                .min(share_max(self.capacity(None).budget_bytes)),
            ..default
        }
    }

    /// What the connections may use. `clients_max` overrides the default number of clients.
    pub(crate) fn capacity(self, clients_max: Option<usize>) -> Capacity {
        let budget_bytes = BUDGET_BYTES_MAX.min(self.client_bytes / 5 * 3);
        // Callers without a log-in can briefly hold twice their share.
        let connection_bytes = self.client_bytes / 5 * 2 - 2 * budget_bytes / NO_LOGIN_DIVISOR;
        let clients_max = clients_max.unwrap_or(connection_bytes / SLOT_BYTES);
        Capacity { clients_max, connection_bytes, budget_bytes, threads: self.threads(cores()).0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::steps::Step;

    #[test]
    fn capacity_is_about_two_fifths_of_the_memory_unless_that_is_small() {
        let capacity = |mib: u64| MemoryPlan::new(mib << 20).capacity_bytes() >> 20;
        assert_eq!([256, 512, 1_024, 16_384].map(capacity), [45, 171, 400, 7_257]);
    }

    #[test]
    fn worst_cases_of_all_shares_stay_below_the_refusal_of_work() {
        for memory in (256..65_536).step_by(64).map(|mib: u64| mib << 20) {
            let plan = MemoryPlan::new(memory);
            let Capacity { connection_bytes, budget_bytes, .. } = plan.capacity(None);
            let clients = connection_bytes + budget_bytes + 2 * budget_bytes / NO_LOGIN_DIVISOR;
            // A full store still has history, and a backlog of it.
            let store = plan.capacity_bytes + 2 * plan.capacity_bytes / 16;
            let sum = BASE_BYTES + (clients + store + plan.limits().log_bytes_max) as u64;
            assert!(sum < Step::RefuseWork.threshold(memory), "{} MiB", memory >> 20);
        }
    }

    #[test]
    fn limits_are_lowered_only_on_a_small_machine() {
        let large @ Limits { reply_bytes_max, requests_max, log_bytes_max, values, .. } =
            MemoryPlan::new(16 << 30).limits();
        let default = Limits { query_jobs_max: large.query_jobs_max, ..Limits::default() };
        assert_eq!(
            large,
            Limits { reply_bytes_max, requests_max, log_bytes_max, values, ..default }
        );
        assert_eq!(log_bytes_max, (7_257 << 20) / 8);
        let Limits { snapshot_log_bytes, log_keep_bytes, write_window_bytes, .. } =
            MemoryPlan::new(512 << 20).limits();
        assert!(snapshot_log_bytes + log_keep_bytes + write_window_bytes < 25 << 20);
        let tiny = MemoryPlan::new(0).limits();
        assert!(tiny.write_window_bytes > tiny.request_bytes_max);
    }

    #[test]
    fn threads_and_jobs_follow_the_cores_within_the_memory() {
        let threads = |(mib, cores): (u64, usize)| MemoryPlan::new(mib << 20).threads(cores);
        let machines = [(16_384, 1), (16_384, 2), (16_384, 4), (16_384, 16), (512, 64)];
        assert_eq!(machines.map(threads), [(1, 2), (1, 2), (2, 2), (14, 8), (2, 2)]);
    }

    #[test]
    fn longest_transaction_follows_the_memory() {
        let ops = |mib: u64| MemoryPlan::new(mib << 20).affordable_txn_ops(REQUEST_BYTES_DEFAULT);
        assert_eq!([256, 512, 1_024].map(ops), [6_280, 11_523, TXN_OPS_CEILING]);
    }

    #[test]
    fn refusal_of_a_limit_names_the_least_memory_that_affords_it() {
        let plan = |mib: u64| MemoryPlan::for_requests(mib << 20, 32 << 20, 10_000);
        assert!(plan(3_262).unwrap_err().message.contains("give the node 3263 MiB"));
        assert_eq!(plan(3_263), Ok(MemoryPlan::new(2_287 << 20)));
        let Limits { request_bytes_max, txn_ops_max, .. } = Limits::default();
        assert!(MemoryPlan::for_requests(0, request_bytes_max, txn_ops_max).is_ok());
    }
}
