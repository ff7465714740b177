//! What raft-kv is to reach with values of 256 bytes and 100,000 keys, and whether the medians of a run do.

use crate::measure::Point;
use crate::report::{Finding, Row, median};
use crate::scenarios;
use Bound::{AtLeast, AtMost};
use raft_core::config::Timing;
use serde::Serialize;
use std::fmt::Write as _;

/// A figure of a run, beside what it is to be.
#[derive(Debug, Serialize)]
pub(crate) struct Target {
    what: String,
    bound: Bound,
    measured: f64,
    holds: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A figure of a workload, with its name.
type Figure = (&'static str, fn(&Point) -> f64);

const RATE: Figure = ("ops/s", |point| point.ops_per_second);
const P50: Figure = ("p50", |point| point.p50_ms);
const P99: Figure = ("p99", |point| point.p99_ms);
const CPU: Figure = ("processor time", |point| point.cpu_seconds_per_1000);

/// Of workloads, as multiples of etcd's.
const WORKLOADS: [(&str, Figure, Bound); 11] = [
    ("put, 1 clients", RATE, AtLeast(1.8)),
    ("put, 64 clients", RATE, AtLeast(8.0)),
    ("put, 256 clients", RATE, AtLeast(10.0)),
    ("put, 1000 clients", RATE, AtLeast(12.0)),
    ("put, 1 clients", P50, AtMost(0.55)),
    ("put, 256 clients", P99, AtMost(0.15)),
    ("get, 1 clients", RATE, AtLeast(2.0)),
    ("get, 64 clients", RATE, AtLeast(8.0)),
    ("get, 256 clients", RATE, AtLeast(10.0)),
    ("put, 256 clients", CPU, AtMost(0.1)),
    ("get, 256 clients", CPU, AtMost(0.1)),
];

/// Of trials, as multiples of etcd's.
const TRIALS: [(&str, Bound); 5] = [
    (scenarios::FAILOVER, AtMost(0.5)),
    (scenarios::LONGEST_FAILOVER, AtMost(0.5)),
    (scenarios::MEMORY, AtMost(0.8)),
    (scenarios::DISK, AtMost(0.6)),
    (scenarios::CATCHING_UP, AtMost(1.0)),
];

/// The targets of all that was measured. `sync_ms` is what a sync of the disk takes.
pub(crate) fn judge(rows: &[Row], findings: &[Finding], sync_ms: Option<f64>) -> Vec<Target> {
    // Ours, and etcd's.
    let of_workload = |name: &str, (_, figure): Figure| {
        let middle = |points: &[Point]| median(&points.iter().map(figure).collect::<Vec<_>>());
        let row = rows.iter().find(|row| row.workload.name() == name);
        row.map(|row| (middle(&row.ours), middle(&row.etcd))).unwrap_or_default()
    };
    let of_trial = |name: &str| {
        let found = findings.iter().find(|finding| finding.name == name);
        found.map(|found| (median(&found.ours), median(&found.etcd))).unwrap_or_default()
    };
    let mut targets = Vec::new();
    let mut add = |what: String, bound: Bound, measured: Option<f64>| {
        targets.extend(measured.map(|measured| Target::new(what, bound, measured)));
    };
    for (name, figure, bound) in WORKLOADS {
        add(format!("{name}: {}, times etcd's", figure.0), bound, ratio(of_workload(name, figure)));
    }
    let syncs = ratio((of_workload("put, 1 clients", P50).0, sync_ms));
    add("put, 1 clients: p50, in syncs of this disk".to_owned(), AtMost(3.0), syncs);
    for operation in ["put", "get"] {
        let rate = |form| of_workload(&format!("{operation}{form}, 256 clients"), RATE).0;
        let what = format!("{operation} (JSON), 256 clients: ops/s, times the binary form's");
        add(what, AtLeast(0.5), ratio((rate(" (JSON)"), rate(""))));
    }
    for (name, bound) in TRIALS {
        add(format!("{name}, times etcd's"), bound, ratio(of_trial(name)));
    }
    let election_ms = Timing::default().election_timeout_max.as_millis() as f64;
    for (name, bound) in [
        (scenarios::LONGEST_FAILOVER, AtMost(2.0 * election_ms)),
        (scenarios::COLD_START, AtMost(1.0)),
        (scenarios::SNAPSHOT_PAUSE, AtMost(50.0)),
        (scenarios::RATE_KEPT, AtLeast(90.0)),
    ] {
        add(name.to_owned(), bound, of_trial(name).0);
    }
    targets
}

/// The targets in Markdown, and how many of them hold.
pub(crate) fn table(targets: &[Target]) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let mut table = "\n| what | target | measured | |\n|---|---|---|---|\n".to_owned();
    for Target { what, bound, measured, holds } in targets {
        let bound = match bound {
            AtLeast(least) => format!("at least {least}"),
            AtMost(most) => format!("at most {most}"),
        };
        let verdict = if *holds { "holds" } else { "**missed**" };
        let _ = writeln!(table, "| {what} | {bound} | {measured:.2} | {verdict} |");
    }
    let held = targets.iter().filter(|target| target.holds).count();
    format!("{table}\n{held} of {} targets hold.\n", targets.len())
}

impl Target {
    fn new(what: String, bound: Bound, measured: f64) -> Self {
        let holds = match bound {
            AtLeast(least) => measured >= least,
            AtMost(most) => measured <= most,
        };
        Self { what, bound, measured, holds }
    }
}

fn ratio((part, whole): (Option<f64>, Option<f64>)) -> Option<f64> {
    Some(part? / whole?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_decides_and_what_was_not_measured_is_not_counted() {
        let findings = [
            Finding { name: scenarios::COLD_START, ours: vec![0.5, 3.0, 0.9], etcd: vec![7.0] },
            Finding { name: scenarios::CATCHING_UP, ours: vec![0.1, 0.6, 0.7], etcd: vec![0.5] },
            Finding { name: scenarios::RATE_KEPT, ours: vec![89.0], etcd: Vec::new() },
            Finding { name: scenarios::MEMORY, ours: vec![400.0], etcd: Vec::new() },
        ];
        let table = table(&judge(&[], &findings, None));
        assert!(table.contains("| at most 1 | 0.90 | holds |"), "{table}");
        assert!(table.contains("| at most 1 | 1.20 | **missed** |"), "{table}");
        assert!(table.ends_with("1 of 3 targets hold.\n"), "{table}");
    }

    #[test]
    fn a_whole_run_has_every_workload_that_has_a_target() {
        let points = || vec![Point::default()];
        let row = |workload| Row { workload, ours: points(), etcd: points() };
        let rows: Vec<Row> = crate::workloads().into_iter().map(row).collect();
        assert_eq!(judge(&rows, &[], Some(0.1)).len(), WORKLOADS.len() + 3);
    }
}
