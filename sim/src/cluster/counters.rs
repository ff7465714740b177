//! Run statistics.

use serde::{Deserialize, Serialize};

/// Statistics of one run, or the sum over several runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Simulated time elapsed, in microseconds.
    pub simulated_us: u64,
    /// Events processed.
    pub events: u64,
    /// Messages sent, including client requests and responses.
    pub messages: u64,
    /// Messages dropped by the network, sent to a node that is down, or lost to a full inbox.
    pub lost: u64,
    /// Faults injected. Commands that heal a fault do not count.
    pub faults: u64,
    /// Elections won.
    pub elections: u64,
    /// Entries committed.
    pub commits: u64,
    /// Client operations started.
    pub operations: u64,
    /// Requests in standalone runs.
    pub standalone_requests: u64,
    /// Histories checked for linearizability against the log: one per completed run.
    pub certified: u64,
    /// Histories also checked by the independent linearizability search.
    pub searched: u64,
    /// Completed fsyncs.
    pub syncs: u64,
    /// Node crashes.
    pub crashes: u64,
    /// Restarts that found and truncated a torn write at the end of the log.
    pub torn_tails: u64,
    /// Incarnations that ended because their data was lost.
    pub incarnations_lost: u64,
    /// Runs that ended with the cluster correctly halted after a majority lost its data.
    pub halts: u64,
    /// Times that a late effect of a fault restarted the stability phase.
    pub stability_restarts: u64,
    /// Snapshots taken.
    pub snapshots_taken: u64,
    /// Snapshots installed from a leader.
    pub snapshots_installed: u64,
}

impl Counters {
    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Self) {
        let Self { events, messages, lost, faults, elections, commits, operations, .. } = other;
        self.simulated_us += other.simulated_us;
        self.events += events;
        self.messages += messages;
        self.lost += lost;
        self.faults += faults;
        self.elections += elections;
        self.commits += commits;
        self.operations += operations;
        self.standalone_requests += other.standalone_requests;
        self.certified += other.certified;
        self.searched += other.searched;
        self.syncs += other.syncs;
        self.crashes += other.crashes;
        self.torn_tails += other.torn_tails;
        self.incarnations_lost += other.incarnations_lost;
        self.halts += other.halts;
        self.stability_restarts += other.stability_restarts;
        self.snapshots_taken += other.snapshots_taken;
        self.snapshots_installed += other.snapshots_installed;
    }
}
