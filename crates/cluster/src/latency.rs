//! Reduces a broker's latency measurements to the medians that its heartbeats report. Times are monotonic.

use std::collections::VecDeque;
use std::time::Duration;

/// At most one sample is kept in this time. Otherwise the many fast operations between stalls would outweigh the stalls, and all
/// operations that one stall has held up would count separately.
const SPACING: Duration = Duration::from_millis(100);
/// Samples count for this long, but the last [`SAMPLES_MIN`] are always kept.
const WINDOW: Duration = Duration::from_secs(2);
const SAMPLES_MIN: usize = 3;
/// Larger syncs count with their time for this many bytes, so that a broker with more traffic does not seem slower.
const SYNC_BYTES: u64 = 2 << 20;
/// How often a broker times another. No multiple of the 100 ms in which Linux enforces CPU limits, so that probes meet all phases of
/// that period.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(110);
/// The slowest response in this time is one sample.
const RESPONSE_PERIOD: Duration = Duration::from_millis(400);

/// The recent durations of one kind of operation.
#[derive(Clone, Debug, Default)]
pub struct LatencyWindow {
    /// When each has ended, and how long it took.
    samples: VecDeque<(Duration, Duration)>,
}

impl LatencyWindow {
    /// Notes an operation that has just ended.
    pub fn add(&mut self, now: Duration, took: Duration) {
        match self.samples.back() {
            Some((last, _)) if now < *last + SPACING => return,
            // Samples from before an idle time say nothing about the present.
            Some((last, _)) if now > *last + WINDOW + took => self.samples.clear(),
            Some(_) | None => {}
        }
        self.samples.push_back((now, took));
        while self.samples.len() > SAMPLES_MIN && self.samples[0].0 + WINDOW < now {
            self.samples.pop_front();
        }
    }

    /// Notes a sync of this many bytes.
    pub fn add_sync(&mut self, now: Duration, took: Duration, size_bytes: u64) {
        self.add(now, took / u32::try_from(size_bytes.div_ceil(SYNC_BYTES).max(1)).unwrap_or(u32::MAX));
    }

    /// The median in microseconds, at least 1; `None` if there are too few recent samples.
    #[must_use]
    pub fn median_us(&self, now: Duration) -> Option<i32> {
        let (last, _) = self.samples.back().filter(|_| self.samples.len() >= SAMPLES_MIN)?;
        let mut times: Vec<Duration> = self.samples.iter().map(|(_, took)| *took).collect();
        times.sort_unstable();
        let mut median = times[(times.len() - 1) / 2];
        // Two short stalls among the few operations of an idle broker are no evidence that it is slow.
        if times.len() == SAMPLES_MIN && median < WINDOW / 2 {
            median = times[0];
        }
        (now <= *last + WINDOW + median).then(|| i32::try_from(median.as_micros()).unwrap_or(i32::MAX).max(1))
    }
}

/// The recent response times of another broker. A process that stalls again and again responds quickly in between, so the median of
/// all responses would hide stalls that delay half of the writes. This takes the median of each period's slowest response.
#[derive(Clone, Debug, Default)]
pub struct ResponseWindow {
    periods: LatencyWindow,
    period_end: Duration,
    slowest: Duration,
}

impl ResponseWindow {
    /// Notes a response that has just arrived.
    pub fn add(&mut self, now: Duration, took: Duration) {
        self.slowest = self.slowest.max(took);
        if now >= self.period_end {
            self.periods.add(now, std::mem::take(&mut self.slowest));
            self.period_end = now + RESPONSE_PERIOD;
        }
    }

    /// See [`LatencyWindow::median_us`].
    #[must_use]
    pub fn median_us(&self, now: Duration) -> Option<i32> {
        self.periods.median_us(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn median_ms(samples: &[(u32, u32)], now_ms: u32) -> Option<i32> {
        let mut window = LatencyWindow::default();
        samples.iter().for_each(|(end_ms, took_ms)| window.add(*end_ms * MS, *took_ms * MS));
        window.median_us(now_ms * MS).map(|us| us / 1000)
    }

    #[test]
    fn one_stall_is_one_sample() {
        assert_eq!(median_ms(&[(0, 1), (100, 1), (3100, 3000), (3101, 3000), (3102, 3000)], 3200), Some(1));
        assert_eq!(median_ms(&[(0, 1), (100, 1), (3100, 3000), (6100, 3000)], 9000), Some(3000));
    }

    /// The medians from the third second on, for a process that runs and stalls in turns.
    fn response_medians_ms(run_ms: u32, stall_ms: u32) -> Vec<i32> {
        let (interval_ms, cycle_ms) = (u32::try_from(PROBE_INTERVAL.as_millis()).unwrap(), run_ms + stall_ms);
        let (mut window, mut medians, mut sent_ms) = (ResponseWindow::default(), Vec::new(), 0);
        while sent_ms < 20_000 {
            let took_ms = if sent_ms % cycle_ms < run_ms { 1 } else { cycle_ms - sent_ms % cycle_ms };
            let now_ms = sent_ms + took_ms;
            window.add(now_ms * MS, took_ms * MS);
            if now_ms > 3000 {
                medians.push(window.median_us(now_ms * MS).unwrap() / 1000);
            }
            sent_ms = now_ms.max((sent_ms + 1).next_multiple_of(interval_ms));
        }
        medians
    }

    #[test]
    fn frequent_stalls_count_as_slow_responses_and_rare_ones_do_not() {
        for run_ms in (10..=300).step_by(10) {
            assert!(response_medians_ms(run_ms, 180).iter().all(|ms| *ms >= 70), "{run_ms}");
        }
        for (run_ms, stall_ms) in [(1500, 180), (5000, 3000)] {
            assert!(response_medians_ms(run_ms, stall_ms).iter().all(|ms| *ms == 1), "{run_ms}");
        }
    }

    #[test]
    fn few_or_old_samples_have_no_median() {
        let samples = [(200, 200), (400, 200), (600, 200), (9000, 200)];
        assert_eq!(median_ms(&samples[..2], 400), None);
        assert_eq!([600, 3000].map(|now_ms| median_ms(&samples[..3], now_ms)), [Some(200), None]);
        assert_eq!(median_ms(&samples, 9000), None);
    }

    #[test]
    fn two_short_stalls_of_an_idle_broker_do_not_count() {
        assert_eq!(median_ms(&[(0, 1), (900, 50), (1800, 50)], 1900), Some(1));
        assert_eq!(median_ms(&[(0, 1), (600, 50), (1200, 50), (1800, 50)], 1900), Some(50));
    }

    #[test]
    fn a_large_sync_counts_by_its_rate() {
        let mut window = LatencyWindow::default();
        (1..=3).for_each(|n| window.add_sync(n * 200 * MS, 200 * MS, 50 * SYNC_BYTES));
        assert_eq!(window.median_us(600 * MS), Some(4000));
    }
}
