//! The measurements of a run.

use crate::cluster::System;
use crate::measure::{Measurement, Workload};
use serde::Serialize;

/// A scenario's results on one cluster, as pairs of metric name and value.
pub(crate) type Samples = Vec<(&'static str, f64)>;

/// A workload and its measurements, one per repetition.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// The workload.
    pub(crate) workload: Workload,
    pub(crate) ours: Vec<Measurement>,
    pub(crate) etcd: Vec<Measurement>,
}

/// The samples of one scenario metric.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Metric {
    /// The metric's name, including its unit.
    pub(crate) name: &'static str,
    pub(crate) ours: Vec<f64>,
    pub(crate) etcd: Vec<f64>,
}

impl Row {
    /// Creates a row without measurements.
    pub(crate) fn new(workload: Workload) -> Self {
        Self { workload, ours: Vec::new(), etcd: Vec::new() }
    }

    /// Adds the measurement of one repetition.
    pub(crate) fn add(&mut self, system: System, measurement: Measurement) {
        match system {
            System::RaftKv => self.ours.push(measurement),
            System::Etcd => self.etcd.push(measurement),
        }
    }
}

impl Metric {
    /// Creates a metric with its first sample.
    pub(crate) fn new(name: &'static str, system: System, value: f64) -> Self {
        let mut metric = Self { name, ours: Vec::new(), etcd: Vec::new() };
        metric.add(system, value);
        metric
    }

    /// Adds a sample.
    pub(crate) fn add(&mut self, system: System, value: f64) {
        match system {
            System::RaftKv => self.ours.push(value),
            System::Etcd => self.etcd.push(value),
        }
    }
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
