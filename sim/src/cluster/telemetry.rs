//! Records the status reports of simulated nodes, in the format that real nodes send to observers.

use crate::node::Node;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Collector, Effects};
use std::time::Duration;

/// An idle node reports at this interval, so a longer silence indicates a failure. Real nodes
/// report twice as often; a recording is sparser because each report adds a line to the file.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Buffers status reports until the caller takes them.
#[derive(Clone, Debug)]
pub(crate) struct ReportRecorder {
    reports: Vec<StatusReport>,
    /// Per node, the effects since its last report.
    collected: Vec<Collector>,
    /// Per node, its start count and the time of its last report.
    last: Vec<Option<(u64, Instant)>>,
}

impl ReportRecorder {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            reports: Vec::new(),
            collected: vec![Collector::default(); nodes],
            last: vec![None; nodes],
        }
    }

    /// Adds the effects of one step to the node's next report.
    pub(crate) fn add(&mut self, index: usize, effects: &Effects) {
        self.collected[index].add(effects);
    }

    /// Returns the reports since the last call.
    pub(crate) fn take(&mut self) -> Vec<StatusReport> {
        std::mem::take(&mut self.reports)
    }

    /// Records the periodic reports that idle nodes send before `until`.
    pub(crate) fn report_idle(&mut self, nodes: &[Node], now: Instant, until: Instant) {
        let mut pending = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            if !node.is_up() || node.is_paused() {
                continue;
            }
            let last = self.last[index].filter(|(starts, _)| *starts == node.starts);
            let mut at = last.map_or(now, |(_, at)| (at + IDLE_REPORT_INTERVAL).max(now));
            while at < until {
                pending.push((at, index));
                at = at + IDLE_REPORT_INTERVAL;
            }
        }
        pending.order();
        pending.into_iter().for_each(|(at, index)| self.report(nodes, index, at));
    }

    /// Records the node's current status.
    pub(super) fn report(&mut self, nodes: &[Node], index: usize, at: Instant) {
        let node = &nodes[index];
        if let Some(replica) = &node.replica {
            self.reports.push(self.collected[index].take(at, replica));
            self.last[index] = Some((node.starts, at));
        }
    }
}
