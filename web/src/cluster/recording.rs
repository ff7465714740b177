//! Reads bundles, and recordings of status reports. Both are untrusted.

use super::model::format;
use super::model::node_history::{NodeHistories, TIME_MAX_US};
use raft_kv_admin::health::{Failure, NODES_MAX, Observer, REPORT_TIMEOUT};
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::telemetry::bundle::{BUNDLE_FORMAT, Bundle};
use raft_kv_protocol::telemetry::node_history::{NodeEvent, NodeHistory, Record};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_sim::trace::{read_report, read_run};
use std::time::Duration;

/// The time inserted between two recordings that were appended to one file.
const TRACE_GAP: Duration = Duration::from_secs(3);

/// How many of a node's latest records are searched for an earlier occurrence of an event.
const REPEAT_WINDOW: usize = 8;

/// A cluster as a file describes it.
#[derive(Debug, Default)]
pub struct Recording {
    /// The nodes' statuses at the end.
    pub observer: Observer,
    /// The nodes' events and samples.
    pub history: NodeHistories,
    /// When the recording ends.
    pub end: Instant,
    /// Whether the file is a recording of status reports: it has no samples or wall-clock times.
    pub is_trace: bool,
    /// Whether an incomplete last line was ignored.
    pub is_truncated: bool,
}

impl Recording {
    /// Reads the output of `raft-cli bundle`, `raft-cli --json events` or the simulator.
    ///
    /// # Errors
    /// A message for the user, if the text is none of these.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.contains("\"raft_kv_bundle\"") { parse_bundle(text) } else { parse_trace(text) }
    }
}

fn parse_bundle(text: &str) -> Result<Recording, String> {
    let invalid = |cause: &str| {
        format!(
            "This bundle cannot be read: {}. Open it with the version of raft-kv that wrote it.",
            format::truncate(cause)
        )
    };
    let bundle: Bundle = serde_json::from_str(text).map_err(|error| invalid(&error.to_string()))?;
    if bundle.format != BUNDLE_FORMAT {
        return Err(invalid(&format!("it has format {}", bundle.format)));
    }
    if bundle.nodes.len() > NODES_MAX {
        return Err(invalid(&format!("it has more than {NODES_MAX} nodes")));
    }
    let end = Instant(bundle.created_at.0.min(TIME_MAX_US));
    let mut recording = Recording { end, ..Recording::default() };
    for report in bundle.nodes {
        let clock = report.clock.unwrap_or_default();
        match report.status {
            Some(status) => recording.observer.add(status),
            None => {
                recording.observer.disconnect(report.node, report.error.map(Failure::Unreachable));
            }
        }
        recording.observer.set_diagnostics(report.node, report.diagnostics.map(|it| (it, clock)));
        if let Some(history) = report.history {
            let at = Instant(history.now.0.saturating_add_signed(clock.ahead_us.saturating_neg()));
            let error = Duration::from_micros(clock.error_us);
            recording.history.add(report.node, history, at - error..=at + error);
        }
    }
    recording.observer.finish();
    Ok(recording)
}

fn parse_trace(text: &str) -> Result<Recording, String> {
    // `raft-cli` writes its errors between the reports if both of its outputs go to the file.
    let is_ignored = |line: &str| {
        line.trim().is_empty() || read_run(line).is_some() || line.starts_with("{\"code\":")
    };
    let mut reader = TraceReader::default();
    reader.recording.observer = Observer::of_statuses();
    for (index, line) in text.split_inclusive('\n').enumerate().filter(|it| !is_ignored(it.1)) {
        let Err(cause) = reader.add_line(line.trim()) else { continue };
        if line.ends_with('\n') || reader.nodes.is_empty() {
            return Err(format!(
                "This file is not a valid bundle, recording or trace. Line {}: {}.",
                index + 1,
                format::truncate(&cause)
            ));
        }
        reader.recording.is_truncated = true;
    }
    if reader.nodes.is_empty() {
        return Err("This file has no status reports. Create one with raft-cli bundle.".to_owned());
    }
    Ok(reader.finish())
}

/// Turns a stream of status reports into the histories that the nodes would have kept.
#[derive(Default)]
struct TraceReader {
    recording: Recording,
    /// The time in the previous line.
    previous_us: Option<u64>,
    nodes: Vec<TracedNode>,
}

#[derive(Default)]
struct TracedNode {
    id: NodeId,
    records: Vec<Record>,
    reported_at: Instant,
    /// How long the recorder has listened since `reported_at`.
    silence: Duration,
    /// The leader and term in its last report.
    leadership: Option<(NodeId, Term)>,
}

impl TraceReader {
    fn add_line(&mut self, line: &str) -> Result<(), String> {
        // A line with only a time means that the recorder listened, and no node reported.
        let time = line.strip_prefix("{\"at\":").and_then(|rest| rest.strip_suffix('}'));
        if let Some(at_us) = time.and_then(|time| time.parse().ok()) {
            self.advance(at_us);
            return Ok(());
        }
        let report = read_report(line)?;
        self.advance(report.at.0);
        let id = report.status.node;
        let index = self.nodes.iter().position(|node| node.id == id).unwrap_or(self.nodes.len());
        if index == NODES_MAX {
            return Err(format!("there are more than {NODES_MAX} nodes"));
        } else if index == self.nodes.len() {
            self.nodes.push(TracedNode { id, ..TracedNode::default() });
        }
        self.nodes[index].add_report(self.recording.end, &report);
        self.recording.observer.add(report.status);
        Ok(())
    }

    fn advance(&mut self, at_us: u64) {
        let previous_us = self.previous_us.replace(at_us).unwrap_or(at_us);
        let elapsed = at_us.checked_sub(previous_us).map_or(TRACE_GAP, Duration::from_micros);
        self.recording.end = (self.recording.end + elapsed).min(Instant(TIME_MAX_US));
        self.recording.observer.advance(elapsed);
        for node in self.nodes.iter_mut().filter(|node| node.silence < REPORT_TIMEOUT) {
            // A long gap between two lines is a pause of the recorder, not of the node.
            node.silence += elapsed.min(REPORT_TIMEOUT / 2);
            if node.silence >= REPORT_TIMEOUT {
                node.leadership = None;
                node.record(node.reported_at, NodeEvent::PeerLost { node: node.id });
            }
        }
    }

    fn finish(mut self) -> Recording {
        let end = self.recording.end;
        for TracedNode { id, records: events, .. } in self.nodes {
            let history = NodeHistory { now: UnixTime(end.0), events, ..NodeHistory::default() };
            self.recording.history.add(id, history, end..=end);
        }
        self.recording.observer.finish();
        Recording { is_trace: true, ..self.recording }
    }
}

impl TracedNode {
    fn add_report(&mut self, at: Instant, report: &StatusReport) {
        self.reported_at = at;
        if std::mem::take(&mut self.silence) >= REPORT_TIMEOUT {
            self.record(at, NodeEvent::PeerBack { node: self.id });
        }
        for event in report.events.iter().filter(|it| !matches!(it, Event::Committed { .. })) {
            self.record(at, NodeEvent::Raft(event.clone()));
        }
        // The status reveals an election that happened while the recorder was not connected.
        let leadership = report.status.leader.map(|leader| (leader, report.status.term));
        if std::mem::replace(&mut self.leadership, leadership) != leadership
            && !report.events.iter().any(names_leader)
            && let Some((leader, term)) = leadership
        {
            self.record(at, NodeEvent::Raft(Event::LeaderKnown { leader, term, behind: 0 }));
        }
    }

    /// Appends an event, or counts it as a repeat if the leader has not changed in between.
    fn record(&mut self, at: Instant, event: NodeEvent) {
        let (id, at) = (self.records.len() as u64, UnixTime(at.0));
        let recent = self.records.iter_mut().rev().take(REPEAT_WINDOW);
        let earlier = recent
            .take_while(|it| matches!(&it.event, NodeEvent::Raft(it) if !names_leader(it)))
            .find(|record| record.event == event);
        match earlier {
            Some(record) => (record.last_at, record.count) = (at, record.count + 1),
            None => self.records.push(Record { id, at, last_at: at, count: 1, event }),
        }
    }
}

fn names_leader(event: &Event) -> bool {
    matches!(event, Event::BecameLeader { .. } | Event::LeaderKnown { .. })
}
