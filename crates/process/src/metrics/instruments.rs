//! Counter and histogram: relaxed atomics without locks or label lookups. The histogram of `prometheus-client` takes a lock
//! for each observation, which the path of every request must not.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A counter that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Zero.
    pub const fn new() -> Counter {
        Counter(AtomicU64::new(0))
    }

    /// Adds `n`.
    #[inline]
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// The count now.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Upper bounds of the buckets in microseconds (inclusive); one more bucket takes the rest.
pub const BOUNDS_US: [u64; 19] = [
    25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// Durations in buckets from 25 us to 30 s. The count is the sum of the buckets, so that a scrape is never inconsistent with itself.
#[derive(Debug, Default)]
pub struct LatencyHistogram {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    /// In microseconds, since nanoseconds would overflow within weeks if thousands of consumers wait.
    sum_us: AtomicU64,
}

impl LatencyHistogram {
    /// Counts one duration.
    #[inline]
    pub fn observe(&self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let us = ns.div_ceil(1000);
        let bucket = BOUNDS_US.partition_point(|&bound| bound < us);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
    }

    /// Number of observed durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// Sum in seconds.
    pub fn sum_seconds(&self) -> f64 {
        Duration::from_micros(self.sum_us.load(Relaxed)).as_secs_f64()
    }

    /// (upper bound in seconds, count in this bucket alone); the last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds =
            BOUNDS_US.iter().map(|&us| Duration::from_micros(us).as_secs_f64()).chain([f64::INFINITY]);
        bounds.zip(self.buckets.iter().map(|bucket| bucket.load(Relaxed))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let histogram = LatencyHistogram::default();
        histogram.observe(Duration::from_micros(25));
        histogram.observe(Duration::from_nanos(25_001));
        histogram.observe(Duration::ZERO);
        let counts: Vec<u64> = histogram.buckets().iter().map(|(_, count)| *count).collect();
        assert_eq!(counts[..3], [2, 1, 0]);
        assert_eq!(histogram.count(), 3);
    }

    #[test]
    fn many_long_durations_do_not_wrap_the_sum_around() {
        let histogram = LatencyHistogram::default();
        histogram.observe(Duration::from_secs(10_000_000_000));
        histogram.observe(Duration::from_secs(10_000_000_000));
        assert_eq!(histogram.sum_seconds(), 2e10);
    }
}
