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
        let median = times[(times.len() - 1) / 2];
        (now <= *last + WINDOW + median).then(|| i32::try_from(median.as_micros()).unwrap_or(i32::MAX).max(1))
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

    #[test]
    fn few_or_old_samples_have_no_median() {
        let samples = [(200, 200), (400, 200), (600, 200), (9000, 200)];
        assert_eq!(median_ms(&samples[..2], 400), None);
        assert_eq!([600, 3000].map(|now_ms| median_ms(&samples[..3], now_ms)), [Some(200), None]);
        assert_eq!(median_ms(&samples, 9000), None);
    }

    #[test]
    fn a_large_sync_counts_by_its_rate() {
        let mut window = LatencyWindow::default();
        (1..=3).for_each(|n| window.add_sync(n * 200 * MS, 200 * MS, 50 * SYNC_BYTES));
        assert_eq!(window.median_us(600 * MS), Some(4000));
    }
}
