//! Formats the results: medians, ranges, and ratios between raft-kv and etcd.

use crate::chart::{self, Series};
use crate::cluster::Programs;
use crate::fsync_probe::median_fsync_latency;
use crate::measure::{Measurement, Workload};
use crate::results::{Metric, Row, Spread, median};
use crate::targets;
use serde::Serialize;
use std::fmt::{self, Write as _};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The benchmark environment.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Machine {
    processors: usize,
    model: String,
    kernel: String,
    etcd: String,
    /// Latency of an append plus fsync, sampled before and after each single-client put workload.
    fsync_ms: Vec<f64>,
}

impl Machine {
    /// Collects machine details and checks that both executables run.
    pub(crate) fn detect(programs: &Programs) -> Result<Self, String> {
        let version = |program: &Path| {
            let output = Command::new(program).arg("--version").output();
            let output = output.map_err(|error| {
                format!("cannot run {} ({error}); see `cargo xtask help bench`", program.display())
            })?;
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            Ok::<String, String>(text.lines().next().unwrap_or_default().to_owned())
        };
        version(&programs.ours)?;
        let processors = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model = processors.lines().find_map(|line| line.strip_prefix("model name"));
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Ok(Self {
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            model: model
                .map_or("unknown", |name| name.trim_start_matches(['\t', ' ', ':']))
                .to_owned(),
            kernel: kernel.trim().to_owned(),
            etcd: version(&programs.etcd)?,
            fsync_ms: Vec::new(),
        })
    }

    /// Samples the fsync latency of the disk that holds `dir`. The nodes should be idle.
    pub(crate) fn sample_fsync_latency(&mut self, dir: &Path) -> Result<(), String> {
        let sync = median_fsync_latency(dir)
            .map_err(|error| format!("cannot write in {} ({error})", dir.display()))?;
        println!("     fsync latency: {:.2} ms", sync.as_secs_f64() * 1_000.0);
        self.fsync_ms.push(sync.as_secs_f64() * 1_000.0);
        Ok(())
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { processors, model, kernel, etcd, fsync_ms: _ } = self;
        write!(f, "{processors} CPUs ({model}), Linux {kernel}; compared with {etcd}")
    }
}

fn row_line(row: &Row) -> String {
    let mut line = format!("| {} |", row.workload.name());
    let values: [(Column, usize); 6] = [
        (|measurement| Some(measurement.ops_per_second), 0),
        (|measurement| Some(measurement.p50_ms), 2),
        (|measurement| Some(measurement.p99_ms), 2),
        (|measurement| Some(measurement.cpu_seconds_per_1000), 4),
        (|measurement| measurement.fsyncs_per_op, 3),
        (|measurement| Some(measurement.resident_mib), 0),
    ];
    for (value, digits) in values {
        let of = |measurements: &[Measurement]| measurements.iter().map(value).collect();
        line.push_str(&comparison_cells(of(&row.ours), of(&row.etcd), digits));
    }
    line
}

fn metric_line(Metric { name, ours, etcd }: &Metric) -> String {
    format!("| {name} |") + &comparison_cells(Some(ours.clone()), Some(etcd.clone()), 2)
}

/// Formats three table cells: raft-kv, etcd and their ratio. `None` or empty means not measured.
fn comparison_cells(ours: Option<Vec<f64>>, etcd: Option<Vec<f64>>, digits: usize) -> String {
    let (ours, etcd) = (ours.and_then(Spread::of), etcd.and_then(Spread::of));
    let shown = |spread: &Option<Spread>| match spread {
        Some(spread) => format!("{:.digits$}", spread.median),
        None => "-".to_owned(),
    };
    let ratio = match (&ours, &etcd) {
        // Avoid dividing by zero: reads cause no fsyncs in either system.
        (Some(ours), Some(etcd)) if etcd.min > 0.0 => {
            // The lowest and highest ratio between any two repetitions.
            let (low, high) = (ours.min / etcd.max, ours.max / etcd.min);
            format!("**{:.2}x** ({low:.2}-{high:.2})", ours.median / etcd.median)
        }
        (Some(Spread { min, max, .. }), None) if min < max => {
            format!("- ({min:.digits$}-{max:.digits$})")
        }
        _ => "-".to_owned(),
    };
    format!(" {} | {} | {ratio} |", shown(&ours), shown(&etcd))
}

/// Extracts a column's value from a measurement, or `None` if it was not measured.
type Column = fn(&Measurement) -> Option<f64>;

/// Prints the tables, and saves them in `dir` with the chart and the raw results.
pub(crate) fn write(
    machine: &Machine,
    rows: &[Row],
    metrics: &[Metric],
    dir: &Path,
) -> Result<(), String> {
    let mut table =
        format!("{machine}. Values are medians, with the range of repetitions in brackets.\n\n");
    if let Some(Spread { min, median, max }) = Spread::of(machine.fsync_ms.clone()) {
        let _ = writeln!(
            table,
            "On the idle disk, a 4 KiB append plus fsync takes {median:.2} ms \
             ({min:.2}-{max:.2}).\n"
        );
    }
    if !rows.is_empty() {
        add_rows(rows, &mut table);
    }
    if !metrics.is_empty() {
        table.push_str("\n| metric | raft-kv | etcd | ratio |\n|---|---|---|---|\n");
        for metric in metrics {
            let _ = writeln!(table, "{}", metric_line(metric));
        }
    }
    let targets = targets::evaluate(rows, metrics, median(&machine.fsync_ms));
    table.push_str(&targets::table(&targets));
    println!("\n{table}");
    fs::create_dir_all(dir)
        .map_err(|error| format!("cannot create {} ({error})", dir.display()))?;
    let save = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::write(&path, text)
            .map_err(|error| format!("cannot write {} ({error})", path.display()))?;
        println!("written: {}", path.display());
        Ok::<(), String>(())
    };
    save("bench.md", &table)?;
    let series = [
        Series { name: "raft-kv", colour: "#b35c00", points: puts(rows, |row| &row.ours) },
        Series { name: "etcd", colour: "#1f6fb2", points: puts(rows, |row| &row.etcd) },
    ];
    if series[0].points.len() > 1 {
        save("puts.svg", &chart::draw(&series))?;
    }
    let raw = serde_json::json!({
        "machine": machine,
        "rows": rows,
        "metrics": metrics,
        "targets": targets,
    });
    save("bench.json", &format!("{raw:#}\n"))
}

/// Median put throughput with binary frames, by number of clients.
fn puts(rows: &[Row], measurements: impl Fn(&Row) -> &[Measurement]) -> Vec<(usize, f64)> {
    rows.iter()
        .filter(|row| row.workload == Workload::puts(row.workload.clients))
        .filter_map(|row| {
            let rates =
                measurements(row).iter().map(|measurement| measurement.ops_per_second).collect();
            Some((row.workload.clients, Spread::of(rates)?.median))
        })
        .collect()
}

fn add_rows(rows: &[Row], table: &mut String) {
    table
        .push_str("Each workload names raft-kv's protocol. etcd always gets gRPC.\n\n| workload |");
    let values = ["ops/s", "p50 ms", "p99 ms", "CPU s per 1,000", "fsyncs/op", "MiB per node"];
    for value in values {
        let _ = write!(table, " {value}: raft-kv | etcd | ratio |");
    }
    let _ = writeln!(table, "\n|---|{}", "---|".repeat(3 * values.len()));
    for row in rows {
        let _ = writeln!(table, "{}", row_line(row));
    }
}
