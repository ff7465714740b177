//! Performance targets for the default sizes, checked against a run's medians.

use crate::cluster::Layout;
use crate::measure::{Measurement, Row};
use crate::results::{Outcome, median, number};
use crate::scenarios::{self, Metric};
use crate::{coordination, mix, recovery};
use Bound::{AtLeast, AtMost};
use raft_kv_protocol::config::Timing;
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
    ("gRPC put, 1 client", RATE, AtLeast(1.8)),
    ("gRPC put, 256 clients", RATE, AtLeast(2.7)),
    ("gRPC get, 256 clients", RATE, AtLeast(1.8)),
    ("gRPC put, 256 clients", CPU, AtMost(0.333)),
    ("WebSocket put, 1 client", RATE, AtLeast(1.8)),
    ("WebSocket put, 64 clients", RATE, AtLeast(8.0)),
    ("WebSocket put, 256 clients", RATE, AtLeast(9.0)),
    ("WebSocket put, 1000 clients", RATE, AtLeast(12.0)),
    ("WebSocket put, 1 client", P50, AtMost(0.55)),
    ("WebSocket put, 256 clients", P99, AtMost(0.15)),
    ("WebSocket get, 1 client", RATE, AtLeast(2.0)),
    ("WebSocket get, 64 clients", RATE, AtLeast(8.0)),
    ("WebSocket get, 256 clients", RATE, AtLeast(10.0)),
    ("WebSocket put, 256 clients", CPU, AtMost(0.1)),
    ("WebSocket get, 256 clients", CPU, AtMost(0.1)),
];

/// Scenario targets, as ratios to etcd.
const SCENARIOS: [(&str, Bound); 9] = [
    (mix::UPDATES, AtLeast(4.0)),
    (mix::IDLE_LIST, AtMost(0.125)),
    (coordination::EVENTS, AtLeast(1.0)),
    (coordination::RENEWALS, AtLeast(1.0)),
    (recovery::FAILOVER, AtMost(0.05)),
    (recovery::LONGEST_FAILOVER, AtMost(0.5)),
    (scenarios::MEMORY, AtMost(1.0)),
    (scenarios::COLD_START, AtMost(0.25)),
    (recovery::CATCHING_UP, AtMost(1.0)),
];

/// Evaluates every target that was measured. `fsync_ms` is the disk's fsync latency.
pub(crate) fn evaluate(rows: &[Row], metrics: &[Metric], fsync_ms: Option<f64>) -> Vec<Target> {
    // Returns the medians of raft-kv and etcd.
    let of_workload = |name: &str, (_, value): Column| {
        let median_of = |measurements: &[Measurement]| {
            median(&measurements.iter().map(value).collect::<Vec<_>>())
        };
        let row = rows.iter().find(|row| row.workload.name() == name);
        row.map(|row| (median_of(&row.ours), median_of(&row.etcd))).unwrap_or_default()
    };
    let mut targets = Vec::new();
    let mut add = |name: String, bound: Bound, measured: Option<f64>| {
        targets.extend(measured.map(|measured| Target::new(name, bound, measured)));
    };
    let election_ms = Timing::default().election_timeout_max.as_millis() as f64;
    let absolute = [
        (mix::MEMORY_PER_DATA, AtMost(1.3)),
        (recovery::LONGEST_FAILOVER, AtMost(2.0 * election_ms)),
        (scenarios::THROUGHPUT_RETAINED, AtLeast(90.0)),
    ];
    for metric in metrics.iter().filter(|metric| metric.scenario.layout() != Layout::Tls) {
        let Some(ours) = Outcome::summary(&metric.ours) else { continue };
        let name = format!("{}: {}", metric.scenario.name(), metric.name);
        let is_own = |(name, _): &(&str, Bound)| *name == metric.name;
        if let Some((_, bound)) = SCENARIOS.into_iter().find(is_own) {
            // A failure has no ratio, and misses the target.
            let ratio = |etcd| ours.ratio(&etcd).map_or(f64::NAN, |(_, ratio)| ratio);
            add(format!("{name}, ratio to etcd"), bound, Outcome::summary(&metric.etcd).map(ratio));
        }
        if let Some((_, bound)) = absolute.into_iter().find(is_own) {
            add(name, bound, ours.value());
        }
    }
    for (name, value, bound) in WORKLOADS {
        add(format!("{name}: {}, ratio to etcd", value.0), bound, ratio(of_workload(name, value)));
    }
    let fsyncs = ratio((of_workload("WebSocket put, 1 client", P50).0, fsync_ms));
    add("WebSocket put, 1 client: p50, ratio to fsync latency".to_owned(), AtMost(3.0), fsyncs);
    for operation in ["put", "get"] {
        let rate = |form| of_workload(&format!("WebSocket{form} {operation}, 256 clients"), RATE).0;
        let name =
            format!("WebSocket JSON {operation}, 256 clients: ops/s, ratio to binary frames");
        add(name, AtLeast(0.5), ratio((rate(" JSON"), rate(""))));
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
        let _ = writeln!(table, "| {name} | {bound} | {} | {result} |", number(*measured));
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
    use crate::scenarios::Scenario;

    #[test]
    fn targets_use_the_median_and_skip_unmeasured_metrics() {
        let outcomes = |values: &[f64]| values.iter().copied().map(Outcome::Measured).collect();
        let metric = |name, ours: &[f64], etcd: &[f64]| Metric {
            scenario: Scenario::ManyKeys,
            name,
            ours: outcomes(ours),
            etcd: outcomes(etcd),
        };
        let metrics = [
            metric(scenarios::COLD_START, &[0.5, 3.0, 0.9], &[9.0]),
            metric(recovery::CATCHING_UP, &[0.1, 0.6, 0.7], &[0.5]),
            metric(scenarios::THROUGHPUT_RETAINED, &[89.0], &[]),
            metric(scenarios::MEMORY, &[400.0], &[]),
        ];
        let table = table(&evaluate(&[], &metrics, None));
        assert!(table.contains("| at most 0.25 | 0.100 | met |"), "{table}");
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
