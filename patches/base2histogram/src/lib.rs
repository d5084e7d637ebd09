//! Stands in for the crate of this name that openraft counts its batches with (`[patch.crates-io]` in the workspace's manifest).
//!
//! Version 0.2.3 of that crate fills tables of 26 MiB for sixteen scales when the first histogram is made, of which openraft uses one
//! scale. In a broker that was two thirds of the memory and of the time to start. Here a bucket is computed when it is needed. Once the
//! original does so too, this can go. It has what openraft uses, by the same names.
#![allow(clippy::module_name_repetitions)]

use std::fmt;
use std::marker::PhantomData;

/// Buckets for each power of two: a value is told to within a quarter of itself.
const STEPS: u64 = 4;
/// The exponent of [`STEPS`].
const STEPS_LOG2: u32 = 2;
const BUCKETS: usize = ((64 - STEPS_LOG2 as usize) + 1) * STEPS as usize;

/// How often values of each size were seen. `T` is nothing here; the original can attach data by it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Vec<u64>,
    samples: u64,
    data: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// An empty one, of 2 KB.
    #[must_use]
    pub fn new() -> Self {
        Histogram { counts: vec![0; BUCKETS], samples: 0, data: PhantomData }
    }

    /// Counts one value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts one value `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        self.counts[bucket(value)] += count;
        self.samples += count;
    }

    /// The usual percentiles; all 0 where nothing was counted.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.samples,
            p0_1: self.at_permille(1),
            p1: self.at_permille(10),
            p5: self.at_permille(50),
            p10: self.at_permille(100),
            p50: self.at_permille(500),
            p90: self.at_permille(900),
            p99: self.at_permille(990),
            p99_9: self.at_permille(999),
        }
    }

    /// The least value of the bucket that holds this part of the samples.
    fn at_permille(&self, permille: u64) -> u64 {
        let rank = (u128::from(self.samples) * u128::from(permille)).div_ceil(1000).max(1);
        let mut seen = 0;
        for (index, count) in self.counts.iter().enumerate() {
            seen += u128::from(*count);
            if seen >= rank {
                return least(index);
            }
        }
        0
    }
}

/// Small values have a bucket each, then each power of two has [`STEPS`].
fn bucket(value: u64) -> usize {
    if value < STEPS {
        return value as usize;
    }
    let shift = value.ilog2() - STEPS_LOG2;
    (shift as usize + 1) * STEPS as usize + (value >> shift) as usize - STEPS as usize
}

/// The least value that [`bucket`] puts there.
fn least(index: usize) -> u64 {
    let (power, step) = (index as u64 / STEPS, index as u64 % STEPS);
    if power == 0 { step } else { (STEPS + step) << (power - 1) }
}

/// Percentiles of a [`Histogram`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} samples, p50 {}, p99 {}, p99.9 {}", self.samples, self.p50, self.p99, self.p99_9)
    }
}

/// Several histograms under their names, a line each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart {
    rows: Vec<(String, PercentileStats)>,
}

impl AsciiChart {
    /// An empty one.
    #[must_use]
    pub fn new() -> Self {
        AsciiChart::default()
    }

    /// With one more line.
    #[must_use]
    #[allow(
        clippy::should_implement_trait,
        clippy::needless_pass_by_value,
        reason = "the interface of the original"
    )]
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.rows.push((name.to_owned(), histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, stats) in &self.rows {
            writeln!(f, "{name}: {stats}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_holds_what_lies_between_its_least_value_and_the_next() {
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
        for index in 1..BUCKETS {
            assert_eq!(bucket(least(index)), index);
            assert_eq!(bucket(least(index) - 1), index - 1);
        }
    }

    #[test]
    fn percentiles_are_within_a_quarter() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p50, 0);
        (1..=10_000).for_each(|value| histogram.record(value));
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 10_000);
        for (found, exact) in [(stats.p1, 100), (stats.p50, 5000), (stats.p99, 9900)] {
            assert!(found <= exact && found * 5 / 4 >= exact, "{found} for {exact}");
        }
    }
}
