//! The nodes' latest reports of their load, from which the busiest clients and prefixes are ranked.

use raft_kv_admin::load::Measurement;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::Load;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Reports that are older than this are dropped. A client's rates are means over this time.
const AGE_MAX: Duration = Duration::from_secs(5);

/// What the nodes have lately said about their load.
#[derive(Debug, Default)]
pub struct Top {
    /// Each node's reports with their times, oldest first.
    nodes: BTreeMap<NodeId, Vec<(Instant, Load)>>,
    /// Why the last request was refused, if it was.
    pub refusal: Option<Error>,
}

impl Top {
    /// Adds a node's response.
    pub fn add(&mut self, node: NodeId, at: Instant, response: Result<Load, Error>) {
        self.refusal = response.as_ref().err().cloned();
        let reports = self.nodes.entry(node).or_default();
        reports
            .retain(|(earlier, _)| response.is_ok() && *earlier < at && at - *earlier <= AGE_MAX);
        reports.extend(response.map(|load| (at, load)));
    }

    /// The measurements of the nodes that have reported twice, and lately.
    pub fn measurements(&self, now: Instant) -> Vec<Measurement<'_>> {
        let measurements = self.nodes.iter().filter_map(|(&node, reports)| {
            let [(from, before), .., (until, after)] = &reports[..] else { return None };
            let elapsed = *until - *from;
            (now - *until <= AGE_MAX).then_some(Measurement { node, before, after, elapsed })
        });
        measurements.collect()
    }
}
