//! Measures rates and latencies over the recent past, in bounded memory.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::statistics::{Latency, Rate};

const PERIOD_SECONDS: u64 = 30;
/// Durations are rounded up to this many leading bits, which leaves fewer than 1024 different ones.
const SIGNIFICANT_BITS: u32 = 5;

#[derive(Default)]
pub(crate) struct RateMeter {
    total: u64,
    recent: Window<u64>,
}

impl RateMeter {
    pub fn add(&mut self, count: u64) {
        self.recent.advance();
        self.recent.current += count;
        self.total += count;
    }

    /// Adds what a counter that is kept elsewhere has gained.
    pub fn raise_to(&mut self, total: u64) {
        self.add(total.saturating_sub(self.total));
    }

    pub fn read(&mut self) -> Rate {
        // The first moments would give absurd rates.
        let seconds = self.recent.advance().as_secs_f64().max(1.0);
        Rate { total: self.total, per_second: (self.recent.previous + self.recent.current) as f64 / seconds }
    }
}

#[derive(Default)]
pub(crate) struct LatencyMeter(Window<Histogram>);

#[derive(Default)]
struct Histogram {
    counts_by_nanos: BTreeMap<u64, u64>,
    max: Duration,
}

impl LatencyMeter {
    pub fn add(&mut self, duration: Duration) {
        self.0.advance();
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let rounded = nanos | u64::MAX.unbounded_shr(nanos.leading_zeros() + SIGNIFICANT_BITS);
        let histogram = &mut self.0.current;
        *histogram.counts_by_nanos.entry(rounded).or_default() += 1;
        histogram.max = histogram.max.max(duration);
    }

    pub fn read(&mut self) -> Latency {
        self.0.advance();
        let Window { previous, current, .. } = &self.0;
        let mut buckets: Vec<_> = previous.counts_by_nanos.iter().chain(&current.counts_by_nanos).collect();
        buckets.sort_unstable();
        let count: u64 = buckets.iter().map(|(_, count)| **count).sum();
        let max = previous.max.max(current.max);
        let [p50, p95, p99] = [50, 95, 99].map(|percent| {
            let mut seen = 0;
            let bucket = buckets.iter().find(|(_, in_bucket)| {
                seen += **in_bucket;
                seen * 100 >= count * percent
            });
            bucket.map_or(max, |(nanos, _)| Duration::from_nanos(**nanos).min(max))
        });
        Latency { count, p50, p95, p99, max }
    }
}

/// What both kinds of consumers measure.
#[derive(Default)]
pub(crate) struct FetchMeters {
    pub records: RateMeter,
    pub bytes: RateMeter,
    pub latency: LatencyMeter,
    pub retries: u64,
    pub errors: u64,
}

/// The measurements of this period and the one before. Periods are counted from `started`, so reading moves none.
struct Window<T> {
    started: Instant,
    period: u64,
    current: T,
    previous: T,
}

impl<T: Default> Default for Window<T> {
    fn default() -> Self {
        Window { started: Instant::now(), period: 0, current: T::default(), previous: T::default() }
    }
}

impl<T: Default> Window<T> {
    /// Forgets older periods, and returns the time that the remaining ones cover.
    fn advance(&mut self) -> Duration {
        let age = self.started.elapsed();
        let period = age.as_secs() / PERIOD_SECONDS;
        for _ in (self.period..period).take(2) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.period = period;
        age - Duration::from_secs(period.saturating_sub(1) * PERIOD_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rate_forgets_the_past_and_its_total_does_not() {
        let mut meter = RateMeter::default();
        for (seconds, count, total, per_second) in [
            (10, 100, 100, 10.0),
            (0, 0, 100, 10.0),
            (30, 700, 800, 20.0),
            (25, 70, 870, 22.0),
            (60, 0, 870, 0.0),
        ] {
            advance(Duration::from_secs(seconds)).await;
            meter.add(count);
            assert_eq!(meter.read(), Rate { total, per_second });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn percentiles_are_those_of_the_last_two_periods() {
        let mut meter = LatencyMeter::default();
        for period in [5000..=6000, 501..=1000, 0..=500] {
            advance(Duration::from_secs(PERIOD_SECONDS)).await;
            period.for_each(|ms| meter.add(Duration::from_millis(ms)));
        }
        let Latency { count, p50, p95, p99, max } = meter.read();
        assert_eq!((count, max.as_millis()), (1001, 1000));
        for (found, exact) in [(p50, 500), (p95, 950), (p99, 990)] {
            assert!((exact..=exact * 107 / 100).contains(&found.as_millis()) && found <= max, "{found:?}");
        }
        advance(Duration::from_secs(2 * PERIOD_SECONDS)).await;
        assert_eq!(meter.read(), Latency::default());
    }
}
