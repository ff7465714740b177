//! Reads that hang or fail for a while on one node, whose files lose nothing.
//!
//! A real node repeats a read that fails, so both hold up the job that needs it, and the replica
//! learns only that a read is in progress. They differ for the scrubber, which sees the error, and
//! in that a node exits if the errors last.

use crate::checker::Check;
use crate::cluster::state::Cluster;
use crate::disk::during_outage;
use crate::faults::Command;
use crate::node::ReadOutage;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_consensus::NotReady;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Input, Job};

/// An outage lasts for up to this many times the lag limit.
const LAG_LIMITS_MAX: u32 = 3;

/// The probability that an outage with errors lasts until its node gives up.
const EXIT_PPM: u32 = 200_000;

impl Cluster {
    /// Starts an outage of a random kind and length, unless the node has one.
    pub(crate) fn begin_random_outage(&mut self, index: usize) {
        let node = &self.nodes[index];
        if node.read_outage.is_some_and(|outage| outage.is_reported || self.now < outage.ends_at) {
            return;
        }
        let id = node.id;
        let shortest = self.options.timing.heartbeat_interval;
        let longest = self.options.timing.lag_limit() * LAG_LIMITS_MAX;
        let ends_at = self.now + self.storage_random.duration(shortest, longest);
        let has_errors = self.storage_random.chance(500_000);
        self.begin_outage(index, ends_at, has_errors);
        if has_errors && self.storage_random.chance(EXIT_PPM) {
            let restart_at = ends_at + self.options.timing.election_timeout_max;
            self.schedule_faults(vec![
                (ends_at, Command::Crash(id)),
                (restart_at, Command::Restart(id)),
            ]);
        }
    }

    pub(crate) fn begin_outage(&mut self, index: usize, ends_at: Instant, has_errors: bool) {
        self.nodes[index].read_outage =
            Some(ReadOutage { ends_at, has_errors, is_reported: false });
    }

    /// Whether the reads of any node still hang. An outage does not end with the other faults.
    pub(crate) fn has_read_outage(&self) -> bool {
        let mut outages = self.nodes.iter().filter_map(|node| node.read_outage);
        outages.any(|outage| self.now <= outage.ends_at)
    }

    /// Runs a job whose time has come, unless it has to wait for the end of an outage.
    pub(super) fn run_or_hold_job(&mut self, index: usize, job: Job) -> Check {
        let node = &mut self.nodes[index];
        let id = node.id;
        let Some(outage) = &mut node.read_outage else { return self.run_job(index, job) };
        if self.now >= outage.ends_at {
            if outage.is_reported {
                node.receive(StorageInput::OldestRead(None).into());
            }
            node.read_outage = None;
            return self.run_job(index, job);
        }
        if let Some(result) = during_outage(outage.has_errors, || job.clone().run()) {
            return self.deliver(id, Input::JobDone(result));
        }
        self.coverage.sometimes.hit(Point::ReadHung);
        outage.is_reported = true;
        let ReadOutage { ends_at, .. } = *outage;
        if ends_at < Instant::MAX {
            self.queue.at(ends_at, Event::JobDone(id, node.starts, job));
        }
        // No other outage of the node ends at the same time, so that can serve as the number.
        self.deliver(id, StorageInput::OldestRead(Some(ends_at.0)).into())
    }

    /// Checks that a node takes no file for corrupt without a cause, and notes if it is slow.
    pub(super) fn check_reads(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let Some(replica) = node.replica().filter(|_| node.read_outage.is_some()) else {
            return Ok(());
        };
        let is_slow = replica.status().not_ready.contains(&NotReady::Slow);
        self.coverage.sometimes.hit_if(is_slow, Point::FoundSlow);
        replica.last_corruption().map_or(Ok(()), |_| self.checker.check_corruption(node.id))
    }
}
