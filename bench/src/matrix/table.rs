//! Formats the rows, with the worst ratio first.

use super::feature::Interface;
use super::meter::Cost;
use crate::results::{median, ms, number};
use std::fmt::Write as _;
use std::time::Duration;

/// A feature, through one interface and at one size.
pub(super) struct Row {
    pub(super) feature: String,
    pub(super) interface: Interface,
    pub(super) size: usize,
    /// What the size counts.
    pub(super) unit: &'static str,
    pub(super) ours: Result<Cost, String>,
    /// `None` if etcd lacks the feature.
    pub(super) etcd: Option<Result<Cost, String>>,
}

/// A time in a cost.
type Time = fn(&Cost) -> Duration;

const CPU: Time = |cost| cost.cpu;
const WALL: Time = |cost| cost.wall;

impl Row {
    pub(super) fn failure(&self) -> Option<&String> {
        self.ours.as_ref().err().or(self.etcd.as_ref().and_then(|it| it.as_ref().err()))
    }

    /// The times of raft-kv and etcd, in milliseconds.
    fn times(&self, time: Time) -> [Option<f64>; 2] {
        [Some(&self.ours), self.etcd.as_ref()].map(|cost| Some(ms(time(cost?.as_ref().ok()?))))
    }

    /// etcd's time divided by ours.
    fn ratio(&self, time: Time) -> Option<f64> {
        let [ours, etcd] = self.times(time);
        Some(etcd? / ours?)
    }

    /// Failures come first, and rows without a rival last.
    fn rank(&self) -> f64 {
        if self.failure().is_some() { -1.0 } else { self.ratio(CPU).unwrap_or(f64::MAX) }
    }

    /// The row of the same feature and interface at the small size, if this one is at the large.
    fn smaller<'a>(&self, rows: &'a [Self]) -> Option<&'a Self> {
        let is_like = |it: &&Self| (&it.feature, it.interface) == (&self.feature, self.interface);
        rows.iter().filter(is_like).find(|it| it.size < self.size)
    }

    /// Our CPU time per unit of work, divided by that of the `small` row.
    fn growth(&self, small: &Self) -> Option<f64> {
        let per_unit = |row: &Self| row.ours.as_ref().ok().map(|it| ms(it.cpu) / it.units as f64);
        Some(per_unit(self)? / per_unit(small)?)
    }
}

/// Every row with its times, for a terminal.
pub(super) fn listing(rows: &[Row]) -> String {
    let mut sorted = Vec::from_iter(rows);
    sorted.sort_by(|a, b| a.rank().total_cmp(&b.rank()));
    let mut text = format!("{:32} {:9} {:>17}", "feature", "interface", "size");
    for title in ["ratio", "CPU ms", "etcd", "ratio", "wall ms", "etcd", "growth"] {
        let _ = write!(text, " {title:>7}");
    }
    for row in sorted {
        let size = format!("{} {}", row.size, row.unit);
        let _ = write!(text, "\n{:32} {:9} {size:>17}", row.feature, row.interface);
        if let Some(failure) = row.failure() {
            let _ = write!(text, "  FAILED on {failure}");
            continue;
        }
        for time in [CPU, WALL] {
            let [ours, etcd] = row.times(time).map(|it| it.map(number).unwrap_or_default());
            let _ = write!(text, " {:>7} {ours:>7} {etcd:>7}", figure(row.ratio(time)));
        }
        let _ = write!(text, " {:>7}", figure(row.smaller(rows).and_then(|it| row.growth(it))));
    }
    format!("{text}\n\n{}", summary(rows))
}

/// The summary, and a line for each feature and interface. Ratios below 1 are bold.
pub(super) fn markdown(rows: &[Row]) -> String {
    let mut pairs = Vec::from_iter(rows.iter().filter_map(|it| Some([it.smaller(rows)?, it])));
    let rank = |[small, large]: &[&Row; 2]| small.rank().min(large.rank());
    pairs.sort_by(|a, b| rank(a).total_cmp(&rank(b)));
    let mut text = format!(
        "{}\n\n| Feature | Interface | Sizes | CPU, small | CPU, large | Wall, small | Wall, large \
         | Growth |\n|---|---|---|--:|--:|--:|--:|--:|\n",
        summary(rows)
    );
    for [small, large] in pairs {
        let Row { feature, interface, size, unit, .. } = large;
        let _ = write!(text, "| {feature} | {interface} | {}, {size} {unit} |", small.size);
        for (row, time) in [(small, CPU), (large, CPU), (small, WALL), (large, WALL)] {
            let _ = match row.ratio(time) {
                _ if row.failure().is_some() => write!(text, " **failed** |"),
                ratio @ Some(..1.0) => write!(text, " **{}** |", figure(ratio)),
                ratio => write!(text, " {} |", figure(ratio)),
            };
        }
        let _ = writeln!(text, " {} |", figure(large.growth(small)));
    }
    text
}

fn summary(rows: &[Row]) -> String {
    let ratios = Vec::from_iter(rows.iter().filter_map(|row| row.ratio(CPU)));
    let below = |bound| ratios.iter().filter(|ratio| **ratio < bound).count();
    let mut text = format!("Of {} rows, {} have a rival.", rows.len(), ratios.len());
    if let median @ Some(_) = median(&ratios) {
        let (behind, weak, median) = (below(1.0), below(2.0), figure(median));
        let _ = write!(text, " Behind etcd: {behind}. Below 2: {weak}. Median: {median}.");
    }
    match rows.iter().filter(|row| row.failure().is_some()).count() {
        0 => text,
        failed => format!("{text} Failed: {failed}."),
    }
}

/// Rounds down, so that a row below 1 or 2 never looks as if it were not.
fn figure(ratio: Option<f64>) -> String {
    match ratio {
        None => String::new(),
        Some(ratio @ ..1.0) => format!("{:.2}", (ratio * 100.0).floor() / 100.0),
        Some(ratio @ ..10.0) => format!("{:.1}", (ratio * 10.0).floor() / 10.0),
        Some(ratio) => format!("{}", ratio.floor()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_and_the_worst_ratio_come_first_and_a_row_without_a_rival_shows_its_growth() {
        let row = |feature: &str, size, ours, etcd: Option<u64>| {
            let wall = Duration::from_millis(8);
            let cost = |cpu| Ok(Cost { cpu: Duration::from_millis(cpu), wall, units: size });
            let (feature, interface) = (feature.to_owned(), Interface::Grpc);
            Row { feature, interface, size, unit: "keys", ours: cost(ours), etcd: etcd.map(cost) }
        };
        let rows = [
            row("alone", 1, 10, None),
            row("alone", 10, 400, None),
            row("fast", 1, 10, Some(19)),
            row("fast", 10, 100, Some(500)),
            row("slow", 1, 10, Some(40)),
            row("slow", 10, 200, Some(100)),
            row("wrong", 1, 10, Some(90)),
            Row { ours: Err("no keys".to_owned()), ..row("wrong", 10, 1, Some(90)) },
        ];
        let text = markdown(&rows);
        let lines = Vec::from_iter(text.lines());
        let summary =
            "Of 8 rows, 5 have a rival. Behind etcd: 1. Below 2: 2. Median: 4.0. Failed: 1.";
        assert_eq!(lines[0], summary);
        let expected = [
            "| wrong | gRPC | 1, 10 keys | 9.0 | **failed** | 1.0 | **failed** |  |",
            "| slow | gRPC | 1, 10 keys | 4.0 | **0.50** | 1.0 | 1.0 | 2.0 |",
            "| fast | gRPC | 1, 10 keys | 1.9 | 5.0 | 1.0 | 1.0 | 1.0 |",
            "| alone | gRPC | 1, 10 keys |  |  |  |  | 4.0 |",
        ];
        assert_eq!(lines[4..], expected);
    }
}
