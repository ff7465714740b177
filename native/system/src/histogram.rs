//! A histogram of durations without locks.
//!
//! prometheus-client's own histogram takes a lock per observation, has no weights, and cannot be
//! read back, which the percentiles of the history need.

use raft_kv_protocol::telemetry::node_history::Latency;
use raft_kv_protocol::time::micros;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of buckets between two powers of two, which makes them at most an eighth wide.
const STEPS: usize = 8;

/// The number of buckets. The last ends at 2^26 µs, or 67 s, and also counts anything longer.
const BUCKETS: usize = 24 * STEPS;

/// Prometheus gets the bounds that are powers of two in this range: 64 µs to 17 s.
const EXPORTED_US: std::ops::RangeInclusive<u64> = (1 << 6)..=(1 << 24);

/// Counts durations in buckets of exponentially growing width.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
}

/// The contents of a [`Histogram`] at one moment.
#[derive(Clone, Debug)]
pub struct Counts {
    buckets: [u64; BUCKETS],
    sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum_us: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// Records `count` observations of `duration`.
    pub fn record(&self, duration: Duration, count: u64) {
        let us = micros(duration);
        self.buckets[bucket_of(us)].fetch_add(count, Ordering::Relaxed);
        self.sum_us.fetch_add(us.wrapping_mul(count), Ordering::Relaxed);
    }

    /// Reads the histogram.
    pub fn counts(&self) -> Counts {
        let buckets = self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed));
        Counts { buckets, sum_us: self.sum_us.load(Ordering::Relaxed) }
    }
}

impl Counts {
    /// The number of observations.
    pub fn total(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of all observations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// The buckets for Prometheus: each upper bound in seconds, and the number of observations
    /// between it and the previous bound.
    pub fn exported(&self) -> Vec<(f64, u64)> {
        let (mut exported, mut count) = (Vec::new(), 0);
        for (index, bucket) in self.buckets.iter().enumerate() {
            count += bucket;
            let bound = upper_bound_us(index);
            if bound.is_power_of_two() && EXPORTED_US.contains(&bound) {
                exported.push((bound as f64 / 1e6, std::mem::take(&mut count)));
            }
        }
        exported.push((f64::INFINITY, count));
        exported
    }

    /// Summarizes the observations since `earlier` was read. `None` if there were none.
    pub fn latency_since(&self, earlier: &Self) -> Option<Latency> {
        let count = self.total() - earlier.total();
        let percentile = |percent: u64| {
            let (rank, mut seen) = ((count * percent).div_ceil(100), 0);
            let reaches_rank = |index: &usize| {
                seen += self.buckets[*index] - earlier.buckets[*index];
                seen >= rank
            };
            (0..BUCKETS).find(reaches_rank).map_or(0, upper_bound_us)
        };
        (count > 0).then(|| Latency { count, p50_us: percentile(50), p99_us: percentile(99) })
    }
}

/// The first bucket whose upper bound is at least `us`.
fn bucket_of(us: u64) -> usize {
    let below = us.saturating_sub(1);
    let shift = (below | STEPS as u64).ilog2() - STEPS.ilog2();
    (shift as usize * STEPS + (below >> shift) as usize).min(BUCKETS - 1)
}

fn upper_bound_us(bucket: usize) -> u64 {
    let shift = (bucket / STEPS).saturating_sub(1);
    ((bucket - shift * STEPS + 1) as u64) << shift
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        for bucket in 0..BUCKETS - 1 {
            let bound = upper_bound_us(bucket);
            assert_eq!((bucket_of(bound), bucket_of(bound + 1)), (bucket, bucket + 1));
        }
        assert_eq!((bucket_of(0), bucket_of(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn percentiles_cover_only_the_interval_and_exports_cover_everything() {
        let histogram = Histogram::default();
        histogram.record(Duration::from_secs(100), 50);
        let earlier = histogram.counts();
        assert_eq!(earlier.latency_since(&earlier), None);
        histogram.record(Duration::from_millis(1), 98);
        histogram.record(Duration::from_millis(40), 2);
        let counts = histogram.counts();
        let expected = Latency { count: 100, p50_us: 1_024, p99_us: 40_960 };
        assert_eq!(counts.latency_since(&earlier), Some(expected));
        let used: Vec<_> = counts.exported().into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(used, [(0.001_024, 98), (0.065_536, 2), (f64::INFINITY, 50)]);
        assert_eq!(counts.sum(), Duration::from_millis(5_000_178));
    }
}
