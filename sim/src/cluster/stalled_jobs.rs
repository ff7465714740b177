//! Jobs that a slow disk holds up for so long that their node installs a leader's snapshot
//! meanwhile.
//!
//! A job works on a clone of the store, and a snapshot gives new numbers to all values. The job's
//! result then describes a store that is gone, and the node must not mix it with the new one.
//! Faults at random times almost never lead there, so a stall also cuts the node off for a while.

use crate::checker::{Check, Property, ensure};
use crate::cluster::fault_state::StalledJob;
use crate::cluster::state::Cluster;
use crate::faults::Command;
use crate::sometimes::Point;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Job, JobKind};
use std::time::Duration;

/// The node is cut off for this many election timeouts, so that it falls behind.
const CUT_TIMEOUTS: u32 = 2;

/// The job ends between these numbers of election timeouts after its start.
const STALL_TIMEOUTS_MIN: u32 = 3;
const STALL_TIMEOUTS_MAX: u32 = 8;

/// A cold read is this many times as likely to stall as another job, because they are few.
const COLD_READ_FACTOR: u32 = 10;

/// So many consecutive rounds of the state hash verify every value in memory.
const HASH_ROUNDS: u64 = 16;

impl Cluster {
    /// Draws when a job ends that a node has just started.
    pub(super) fn draw_end_of_job(&mut self, index: usize, job: &Job) -> Instant {
        let storage = self.options.storage.as_ref().filter(|_| !self.is_recovering);
        let node = self.nodes[index].id;
        let is_cold_read = job.kind() == JobKind::Load;
        let factor = if is_cold_read { COLD_READ_FACTOR } else { 1 };
        let ppm = storage.map_or(0, |storage| storage.slow_job_ppm.saturating_mul(factor));
        let is_free = self.stalled_job.is_none_or(|stalled| stalled.ends_at < self.now);
        // The first cold read of a follower stalls in every run with faults. Its values have low
        // numbers, which the store from a leader's snapshot is likely to use for other values.
        let is_first_cold_read = is_cold_read
            && !self.has_stalled_cold_read
            && storage.is_some_and(|storage| storage.stalls_first_cold_read)
            && self.options.faults.is_some()
            && self.leader_id().is_some_and(|leader| leader != node);
        if is_free && (is_first_cold_read || self.storage_random.chance(ppm)) {
            self.has_stalled_cold_read |= is_first_cold_read;
            return self.stall_job(node);
        }
        let heartbeat = self.options.timing.heartbeat_interval;
        let longest = self.options.store().map_or(heartbeat, |store| store.job_max);
        self.now + self.random.duration(Duration::ZERO, longest)
    }

    fn stall_job(&mut self, node: NodeId) -> Instant {
        self.coverage.sometimes.hit(Point::JobStalled);
        let timeout = self.options.timing.election_timeout_max;
        if let Some(leader) = self.leader_id().filter(|leader| *leader != node) {
            let heal_at = self.now + timeout * CUT_TIMEOUTS;
            self.schedule_faults(vec![
                (self.now, Command::Split([node].into())),
                (heal_at, Command::Snapshot(leader)),
                (heal_at, Command::Rejoin([node].into())),
            ]);
        }
        let stall = self
            .storage_random
            .duration(timeout * STALL_TIMEOUTS_MIN, timeout * STALL_TIMEOUTS_MAX);
        let ends_at = self.now + stall;
        self.stalled_job = Some(StalledJob { node, ends_at });
        ends_at
    }

    /// If a node has just taken the result of the stalled job, checks every value in its memory
    /// against its checksum. A small cache would drop a wrong one before any client reads it.
    pub(super) fn check_cache_after_stalled_job(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let has_ended = |job: &mut StalledJob| job.node == node.id && job.ends_at <= self.now;
        let Some(replica) = self.stalled_job.take_if(has_ended).and(node.replica()) else {
            return Ok(());
        };
        let first = replica.store().state_hash(0);
        let is_intact = (1..HASH_ROUNDS).all(|round| replica.store().state_hash(round) == first);
        ensure(is_intact, Property::ValueFiles, || {
            format!("node {} has a value in its cache that differs from its checksum", node.id)
        })
    }
}
