//! Records the status reports of simulated nodes, in the format that real nodes send to observers.

use crate::cluster::Sim;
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
    /// Adds the effects of one step to the node's next report.
    pub(crate) fn add(&mut self, index: usize, effects: &Effects) {
        self.collected[index].add(effects);
    }
}

impl Sim {
    /// Starts recording status reports. They accumulate until [`Sim::take_reports`] is called.
    pub fn record_reports(&mut self) {
        let nodes = self.nodes.len();
        self.recorder = Some(ReportRecorder {
            reports: Vec::new(),
            collected: vec![Collector::default(); nodes],
            last: vec![None; nodes],
        });
    }

    /// Returns the status reports recorded since the last call, in time order. All timestamps are
    /// in true simulated time, not in the nodes' own clocks.
    pub fn take_reports(&mut self) -> Vec<StatusReport> {
        self.recorder
            .as_mut()
            .map(|recorder| std::mem::take(&mut recorder.reports))
            .unwrap_or_default()
    }

    /// Records the node's current status.
    pub(crate) fn report(&mut self, index: usize) {
        self.report_at(index, self.now);
    }

    /// Records the periodic reports that idle nodes send before `until`.
    pub(crate) fn report_idle(&mut self, until: Instant) {
        let Some(recorder) = &self.recorder else { return };
        let mut pending = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            if !node.is_up() || node.is_paused() {
                continue;
            }
            let last = recorder.last[index].filter(|(starts, _)| *starts == node.starts);
            let mut at = last.map_or(self.now, |(_, at)| (at + IDLE_REPORT_INTERVAL).max(self.now));
            while at < until {
                pending.push((at, index));
                at = at + IDLE_REPORT_INTERVAL;
            }
        }
        pending.order();
        pending.into_iter().for_each(|(at, index)| self.report_at(index, at));
    }

    fn report_at(&mut self, index: usize, at: Instant) {
        let node = &self.nodes[index];
        if let (Some(recorder), Some(replica)) = (&mut self.recorder, &node.replica) {
            recorder.reports.push(recorder.collected[index].take(at, replica));
            recorder.last[index] = Some((node.starts, at));
        }
    }
}
