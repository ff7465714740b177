//! Performance targets for 256-byte values and 100,000 keys, checked against a run's medians.

use crate::measure::Measurement;
use crate::results::{Metric, Row, median};
use crate::{coordination, scenarios};
use Bound::{AtLeast, AtMost};
use raft_core::config::Timing;
use serde::Serialize;
use std::fmt::Write as _;

/// A target and the value measured for it.
#[derive(Debug, Serialize)]
pub(crate) struct Target {
    name: String,
    bound: Bound,
    measured: f64,
    met: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A named value of a workload's measurement.
type Column = (&'static str, fn(&Measurement) -> f64);

const RATE: Column = ("ops/s", |measurement| measurement.ops_per_second);
const P50: Column = ("p50", |measurement| measurement.p50_ms);
const P99: Column = ("p99", |measurement| measurement.p99_ms);
const CPU: Column = ("CPU time", |measurement| measurement.cpu_seconds_per_1000);

/// Workload targets, as ratios to etcd.
const WORKLOADS: [(&str, Column, Bound); 15] = [
    ("gRPC put, 1 clients", RATE, AtLeast(1.7)),
    ("gRPC put, 256 clients", RATE, AtLeast(2.5)),
    ("gRPC get, 256 clients", RATE, AtLeast(1.5)),
    ("gRPC put, 256 clients", CPU, AtMost(0.333)),
    ("WebSocket put, 1 clients", RATE, AtLeast(1.8)),
    ("WebSocket put, 64 clients", RATE, AtLeast(8.0)),
    ("WebSocket put, 256 clients", RATE, AtLeast(9.0)),
    ("WebSocket put, 1000 clients", RATE, AtLeast(12.0)),
    ("WebSocket put, 1 clients", P50, AtMost(0.55)),
    ("WebSocket put, 256 clients", P99, AtMost(0.15)),
    ("WebSocket get, 1 clients", RATE, AtLeast(2.0)),
    ("WebSocket get, 64 clients", RATE, AtLeast(8.0)),
    ("WebSocket get, 256 clients", RATE, AtLeast(10.0)),
    ("WebSocket put, 256 clients", CPU, AtMost(0.1)),
    ("WebSocket get, 256 clients", CPU, AtMost(0.1)),
];

/// Scenario targets, as ratios to etcd.
const SCENARIOS: [(&str, Bound); 9] = [
    (coordination::EVENTS, AtLeast(1.0)),
    (coordination::RANGE, AtMost(1.0)),
    (coordination::RENEWALS, AtLeast(1.0)),
    (scenarios::FAILOVER, AtMost(0.5)),
    (scenarios::LONGEST_FAILOVER, AtMost(0.5)),
    (scenarios::MEMORY, AtMost(1.0)),
    (scenarios::COLD_START, AtMost(0.25)),
    (scenarios::DISK, AtMost(0.6)),
    (scenarios::CATCHING_UP, AtMost(1.0)),
];

/// Evaluates every target that was measured. `fsync_ms` is the disk's fsync latency.
pub(crate) fn evaluate(rows: &[Row], metrics: &[Metric], fsync_ms: Option<f64>) -> Vec<Target> {
    // Both closures return the medians of raft-kv and etcd.
    let of_workload = |name: &str, (_, value): Column| {
        let median_of = |measurements: &[Measurement]| {
            median(&measurements.iter().map(value).collect::<Vec<_>>())
        };
        let row = rows.iter().find(|row| row.workload.name() == name);
        row.map(|row| (median_of(&row.ours), median_of(&row.etcd))).unwrap_or_default()
    };
    let of_scenario = |name: &str| {
        let found = metrics.iter().find(|metric| metric.name == name);
        found.map(|found| (median(&found.ours), median(&found.etcd))).unwrap_or_default()
    };
    let mut targets = Vec::new();
    let mut add = |name: String, bound: Bound, measured: Option<f64>| {
        targets.extend(measured.map(|measured| Target::new(name, bound, measured)));
    };
    for (name, value, bound) in WORKLOADS {
        add(format!("{name}: {}, ratio to etcd", value.0), bound, ratio(of_workload(name, value)));
    }
    let fsyncs = ratio((of_workload("WebSocket put, 1 clients", P50).0, fsync_ms));
    add("WebSocket put, 1 clients: p50, ratio to fsync latency".to_owned(), AtMost(3.0), fsyncs);
    for operation in ["put", "get"] {
        let rate = |form| of_workload(&format!("WebSocket{form} {operation}, 256 clients"), RATE).0;
        let name =
            format!("WebSocket JSON {operation}, 256 clients: ops/s, ratio to binary frames");
        add(name, AtLeast(0.5), ratio((rate(" JSON"), rate(""))));
    }
    for (name, bound) in SCENARIOS {
        add(format!("{name}, ratio to etcd"), bound, ratio(of_scenario(name)));
    }
    let election_ms = Timing::default().election_timeout_max.as_millis() as f64;
    for (name, bound) in [
        (scenarios::LONGEST_FAILOVER, AtMost(2.0 * election_ms)),
        (scenarios::SNAPSHOT_PAUSE, AtMost(50.0)),
        (scenarios::THROUGHPUT_RETAINED, AtLeast(90.0)),
    ] {
        add(name.to_owned(), bound, of_scenario(name).0);
    }
    targets
}

/// Formats the targets as a Markdown table, followed by the number that were met.
pub(crate) fn table(targets: &[Target]) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let mut table = "\n| metric | target | measured | |\n|---|---|---|---|\n".to_owned();
    for Target { name, bound, measured, met } in targets {
        let bound = match bound {
            AtLeast(min) => format!("at least {min}"),
            AtMost(max) => format!("at most {max}"),
        };
        let result = if *met { "met" } else { "**missed**" };
        let _ = writeln!(table, "| {name} | {bound} | {measured:.2} | {result} |");
    }
    let met_count = targets.iter().filter(|target| target.met).count();
    format!("{table}\n{met_count} of {} targets met.\n", targets.len())
}

impl Target {
    fn new(name: String, bound: Bound, measured: f64) -> Self {
        let met = match bound {
            AtLeast(min) => measured >= min,
            AtMost(max) => measured <= max,
        };
        Self { name, bound, measured, met }
    }
}

fn ratio((part, whole): (Option<f64>, Option<f64>)) -> Option<f64> {
    Some(part? / whole?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::Workload;

    #[test]
    fn targets_use_the_median_and_skip_unmeasured_metrics() {
        let metrics = [
            Metric { name: scenarios::COLD_START, ours: vec![0.5, 3.0, 0.9], etcd: vec![9.0] },
            Metric { name: scenarios::CATCHING_UP, ours: vec![0.1, 0.6, 0.7], etcd: vec![0.5] },
            Metric { name: scenarios::THROUGHPUT_RETAINED, ours: vec![89.0], etcd: Vec::new() },
            Metric { name: scenarios::MEMORY, ours: vec![400.0], etcd: Vec::new() },
        ];
        let table = table(&evaluate(&[], &metrics, None));
        assert!(table.contains("| at most 0.25 | 0.10 | met |"), "{table}");
        assert!(table.contains("| at most 1 | 1.20 | **missed** |"), "{table}");
        assert!(table.ends_with("1 of 3 targets met.\n"), "{table}");
    }

    #[test]
    fn full_run_covers_every_workload_target() {
        let measurements = || vec![Measurement::default()];
        let row = |workload| Row { workload, ours: measurements(), etcd: measurements() };
        let rows: Vec<Row> = Workload::all().into_iter().map(row).collect();
        assert_eq!(evaluate(&rows, &[], Some(0.1)).len(), WORKLOADS.len() + 3);
    }
}
