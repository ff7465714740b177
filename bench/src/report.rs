//! Formats the results: medians, ranges, and ratios between raft-kv and etcd.

use crate::cluster::Programs;
use crate::fsync_probe::median_fsync_latency;
use crate::measure::{Measurement, Row};
use crate::results::{Outcome, Spread, median, number};
use crate::scenarios::Metric;
use crate::{chart, targets};
use serde::Serialize;
use std::fmt::{self, Write as _};
use std::fs;
use std::mem::discriminant;
use std::path::Path;
use std::process::Command;

/// The benchmark environment.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Machine {
    processors: usize,
    model: String,
    kernel: String,
    etcd: Option<String>,
    /// Latency of an append plus fsync, sampled before and after each single-client put workload.
    fsync_ms: Vec<f64>,
}

impl Machine {
    /// Collects machine details and checks that the executables run.
    pub(crate) fn detect(programs: &Programs, with_etcd: bool) -> Result<Self, String> {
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
            etcd: with_etcd.then(|| version(&programs.etcd)).transpose()?,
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
        write!(f, "{processors} CPUs ({model}), Linux {kernel}")?;
        etcd.iter().try_for_each(|etcd| write!(f, "; compared with {etcd}"))
    }
}

fn row_line(row: &Row) -> String {
    let mut line = format!("| {} |", row.workload.name());
    let values: [Column; 6] = [
        |measurement| Some(measurement.ops_per_second),
        |measurement| Some(measurement.p50_ms),
        |measurement| Some(measurement.p99_ms),
        |measurement| Some(measurement.cpu_seconds_per_1000),
        |measurement| measurement.fsyncs_per_op,
        |measurement| Some(measurement.resident_mib),
    ];
    for value in values {
        let of = |runs: &[Measurement]| -> Vec<Outcome> {
            runs.iter().filter_map(value).map(Outcome::Measured).collect()
        };
        line.push_str(&comparison_cells(&of(&row.ours), &of(&row.etcd)));
    }
    line
}

/// Formats three table cells: raft-kv, etcd and their ratio. Empty means not measured.
fn comparison_cells(ours: &[Outcome], etcd: &[Outcome]) -> String {
    let spread =
        |all: &[Outcome]| Spread::of(all.iter().map(Outcome::value).collect::<Option<_>>()?);
    let range = match (spread(ours), spread(etcd)) {
        // The lowest and highest ratio between any two repetitions.
        (Some(ours), Some(etcd)) if etcd.min > 0.0 => ours.min / etcd.max..ours.max / etcd.min,
        (Some(ours), None) if etcd.is_empty() => ours.min..ours.max,
        _ => 0.0..0.0,
    };
    let (ours, etcd) = (Outcome::summary(ours), Outcome::summary(etcd));
    let mut ratio = match ours.as_ref().and_then(|ours| ours.ratio(etcd.as_ref()?)) {
        Some((bound, ratio)) => format!("**{bound}{}x**", number(ratio)),
        None => "-".to_owned(),
    };
    if !range.is_empty() {
        let _ = write!(ratio, " ({}-{})", number(range.start), number(range.end));
    }
    let shown = |outcome: Option<Outcome>| outcome.map_or("-".to_owned(), |it| it.to_string());
    format!(" {} | {} | {ratio} |", shown(ours), shown(etcd))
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
    for scenario in metrics.chunk_by(|a, b| discriminant(&a.scenario) == discriminant(&b.scenario))
    {
        add_scenario(scenario, &mut table);
    }
    if !rows.is_empty() {
        add_rows(rows, &mut table);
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
    if let Some(chart) = chart::draw(rows, metrics, &machine.to_string()) {
        save("bench.svg", &chart)?;
    }
    let raw = serde_json::json!({
        "machine": machine,
        "rows": rows,
        "metrics": metrics,
        "targets": targets,
    });
    save("bench.json", &format!("{raw:#}\n"))
}

/// Adds the table of one scenario, with its variants side by side.
fn add_scenario(metrics: &[Metric], table: &mut String) {
    let variants: Vec<&[Metric]> = metrics.chunk_by(|a, b| a.scenario == b.scenario).collect();
    table.push_str("| metric |");
    for variant in &variants {
        let _ = write!(table, " {}: raft-kv | etcd | ratio |", variant[0].scenario.name());
    }
    let _ = writeln!(table, "\n|---|{}", "--:|".repeat(3 * variants.len()));
    for Metric { name, .. } in variants[0] {
        let same = metrics.iter().filter(|metric| metric.name == *name);
        let cells: String =
            same.map(|metric| comparison_cells(&metric.ours, &metric.etcd)).collect();
        let _ = writeln!(table, "| {name} |{cells}");
    }
    table.push('\n');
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_operation_bounds_the_ratio_and_no_median_hides_a_failure() {
        let etcd = [Outcome::Unfinished { after: 20_000.0, percent: 40 }];
        let cells = comparison_cells(&[500.0.into()], &etcd);
        assert_eq!(cells, " 500 | > 20,000 (40 % done) | **< 0.0250x** |");
        let ours = [1.0.into(), Outcome::Failed("compacted".to_owned()), 2.0.into()];
        assert_eq!(comparison_cells(&ours, &[3.0.into()]), " failed (compacted) | 3.00 | - |");
    }
}
