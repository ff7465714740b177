//! Measured values, their statistics and their formatting.

use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// A scenario's results on one cluster, as pairs of metric name and value.
pub(crate) type Samples = Vec<(&'static str, Outcome)>;

/// One sample of a metric. Outcomes are ordered by their variant first.
#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize)]
#[serde(untagged)]
pub(crate) enum Outcome {
    /// A value in the metric's unit.
    Measured(f64),
    /// The operation was given up `after` this time, with `percent` of it done.
    Unfinished { after: f64, percent: usize },
    /// The system returned an error or a wrong answer.
    Failed(String),
}

impl Outcome {
    /// The median if all outcomes were measured. Otherwise the worst, so that it is not hidden.
    pub(crate) fn summary(outcomes: &[Self]) -> Option<Self> {
        match outcomes.iter().map(Self::value).collect::<Option<Vec<f64>>>() {
            Some(values) => median(&values).map(Self::Measured),
            None => outcomes.iter().reduce(|a, b| if a < b { b } else { a }).cloned(),
        }
    }

    /// The value, if it was measured.
    pub(crate) fn value(&self) -> Option<f64> {
        if let Self::Measured(value) = self { Some(*value) } else { None }
    }

    /// The ratio to `other`, after "< " or "> " if it is only a bound. `None` if it is unknown.
    pub(crate) fn ratio(&self, other: &Self) -> Option<(&'static str, f64)> {
        let (bound, ratio) = match (self, other) {
            (Self::Measured(value), Self::Measured(other)) => ("", value / other),
            (Self::Measured(value), Self::Unfinished { after, .. }) => ("< ", value / after),
            (Self::Unfinished { after, .. }, Self::Measured(other)) => ("> ", after / other),
            _ => return None,
        };
        ratio.is_normal().then_some((bound, ratio))
    }

    /// The outcome without its details.
    pub(crate) fn brief(&self) -> String {
        match self {
            Self::Measured(value) => number(*value),
            Self::Unfinished { after, .. } => format!("> {}", number(*after)),
            Self::Failed(_) => "failed".to_owned(),
        }
    }
}

impl From<f64> for Outcome {
    fn from(value: f64) -> Self {
        Self::Measured(value)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.brief())?;
        match self {
            Self::Measured(_) => Ok(()),
            Self::Unfinished { percent, .. } => write!(f, " ({percent} % done)"),
            Self::Failed(reason) => write!(f, " ({reason})"),
        }
    }
}

/// Formats a number with at least three significant digits, and commas between thousands.
pub(crate) fn number(value: f64) -> String {
    let decimals = if value > 0.0 { (2.0 - value.log10().floor()) as usize } else { 0 };
    let mut text = format!("{value:.decimals$}");
    if decimals == 0 {
        (1..text.len()).rev().skip(2).step_by(3).for_each(|at| text.insert(at, ','));
    }
    text
}

/// A duration in milliseconds.
pub(crate) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// Minimum, median and maximum over all repetitions.
pub(crate) struct Spread {
    pub(crate) min: f64,
    pub(crate) median: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub(crate) fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        Some(Self { min, median: values[values.len() / 2], max })
    }
}

/// The median, or `None` if there are no values.
pub(crate) fn median(values: &[f64]) -> Option<f64> {
    Spread::of(values.to_vec()).map(|spread| spread.median)
}
