//! What a steady run measures at each interval, as a table and as a comparison of its thirds.

use super::SAMPLE_INTERVAL;
use crate::cluster::{MeasuredCluster, NODES};
use crate::results::{ms, number};
use std::fmt::{self, Write as _};
use std::time::Duration;

/// Something that is measured, in one or more series.
pub(super) struct Quantity {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    pub(super) series: &'static [&'static str],
}

const PER_NODE: [&str; NODES] = ["node 1", "node 2", "node 3"];

pub(super) const QUANTITIES: [Quantity; 4] = [
    Quantity { name: "resident memory", unit: "MiB", series: &PER_NODE },
    Quantity { name: "data directory", unit: "MiB", series: &PER_NODE },
    Quantity { name: "open descriptors", unit: "count", series: &PER_NODE },
    Quantity { name: "update latency", unit: "ms", series: &["p50", "p99"] },
];

/// The position of the latency in [`QUANTITIES`].
pub(super) const LATENCY: usize = 3;

/// The measurements at the end of one interval.
pub(super) struct Sample {
    /// The time since the start of the load.
    pub(super) seconds: f64,
    /// The number of updates that were acknowledged in the interval.
    updates: usize,
    /// A value for each series of each of the [`QUANTITIES`].
    pub(super) values: [Vec<f64>; 4],
}

impl Sample {
    pub(super) fn take(
        cluster: &MeasuredCluster,
        time: Duration,
        mut latencies: Vec<Duration>,
    ) -> Result<Self, String> {
        latencies.sort_unstable();
        // If no update was acknowledged, one has waited for about the whole interval.
        let percentile = |percent| {
            let latency = latencies.get(latencies.len().saturating_sub(1) * percent / 100);
            ms(*latency.unwrap_or(&SAMPLE_INTERVAL))
        };
        let values = [
            cluster.memories_mib("VmRSS")?,
            cluster.disks_mib()?,
            cluster.descriptors()?,
            vec![percentile(50), percentile(99)],
        ];
        Ok(Self { seconds: time.as_secs_f64(), updates: latencies.len(), values })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3.0} min", self.seconds / 60.0)?;
        QUANTITIES.iter().zip(&self.values).try_for_each(|(Quantity { name, unit, .. }, values)| {
            let values: Vec<String> = values.iter().map(|value| number(*value)).collect();
            write!(f, "  {name} ({unit}): {}", values.join(" / "))
        })
    }
}

/// The name of each series, in the order of a sample's values.
fn columns() -> impl Iterator<Item = String> {
    QUANTITIES.iter().flat_map(|Quantity { name, unit, series }| {
        series.iter().map(move |series| format!("{name} {series} ({unit})"))
    })
}

/// Formats the samples as comma-separated values, with a header.
pub(super) fn csv(samples: &[Sample]) -> String {
    let mut text = format!("seconds,updates,{}\n", columns().collect::<Vec<_>>().join(","));
    for Sample { seconds, updates, values } in samples {
        let values: Vec<String> = values.iter().flatten().map(|it| format!("{it:.2}")).collect();
        let _ = writeln!(text, "{seconds:.1},{updates},{}", values.join(","));
    }
    text
}

/// Compares each series' mean and maximum in the last third of the samples with those in the middle
/// third, as a Markdown table. The first third is the warm-up.
pub(super) fn compare_thirds(samples: &[Sample]) -> String {
    let third = samples.len() / 3;
    let (middle, last) = samples[samples.len() - 2 * third..].split_at(third);
    let mut table =
        "| Middle third, then last third | Mean | Maximum |\n|---|--:|--:|\n".to_owned();
    for (column, name) in columns().enumerate() {
        let summarize = |samples: &[Sample]| {
            let values = samples.iter().map(|sample| sample.values.concat()[column]);
            [values.clone().sum::<f64>() / third as f64, values.fold(0.0, f64::max)]
        };
        let _ = write!(table, "| {name} |");
        for (before, after) in summarize(middle).into_iter().zip(summarize(last)) {
            let percent = (after / before - 1.0) * 100.0;
            let _ = write!(table, " {} to {} ({percent:+.1} %) |", number(before), number(after));
        }
        table.push('\n');
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_ignores_the_warm_up_and_shows_growth() {
        let sample = |memory| {
            let values = [vec![1.0, memory, 1.0], vec![1.0; 3], vec![1.0; 3], vec![1.0; 2]];
            Sample { seconds: 0.0, updates: 0, values }
        };
        let table = compare_thirds(&[900.0, 900.0, 100.0, 300.0, 300.0, 300.0].map(sample));
        let row = "| resident memory node 2 (MiB) | 200 to 300 (+50.0 %) | 300 to 300 (+0.0 %) |";
        assert!(table.contains(row), "{table}");
    }
}
