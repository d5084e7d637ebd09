//! Rates from counters that any Kafka reports: the end offsets and the sizes of logs.

use std::collections::HashMap;

use crate::samples::Samples;

/// Over a shorter time, rates would mostly show how long the answers took.
const INTERVAL_MS_MIN: i64 = 500;
/// After a longer pause, an average would say little about the last minutes.
const INTERVAL_MS_MAX: i64 = 5 * 60 * 1000;

/// A counter of each partition, by a hash of what identifies it.
pub(super) type Counters = HashMap<u64, i64>;

/// How fast counters grow together.
#[derive(Default)]
pub(super) struct Rate {
    last: Option<(i64, Counters)>,
    pub samples: Samples,
}

impl Rate {
    /// Only counters that are in both samples count, and none counts backwards. So retention, deleted topics and brokers that come back
    /// cause no spikes.
    pub fn add(&mut self, at_ms: i64, counters: Counters) {
        if let Some((last_ms, last)) = &self.last {
            let interval_ms = at_ms - last_ms;
            if interval_ms.abs() < INTERVAL_MS_MIN {
                return;
            }
            let growths = counters.iter().filter_map(|(key, now)| Some(now.saturating_sub(*last.get(key)?)));
            let growth = growths.map(|growth| growth.max(0) as f64).reduce(|sum, growth| sum + growth);
            let growth = growth.or((counters.is_empty() || last.is_empty()).then_some(0.0));
            let rate = growth
                .filter(|_| (0..=INTERVAL_MS_MAX).contains(&interval_ms))
                .map(|growth| growth * 1000.0 / interval_ms as f64);
            if self.samples.is_empty() {
                // The rate holds for the whole interval, so that two samples make a line.
                self.samples.add(*last_ms, rate);
            }
            self.samples.add(at_ms, rate);
        }
        self.last = Some((at_ms, counters));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(samples: &[(i64, &[(u64, i64)])]) -> Vec<(i64, f64)> {
        let mut rate = Rate::default();
        for (at_ms, counters) in samples {
            rate.add(*at_ms, counters.iter().copied().collect());
        }
        rate.samples.series("").points
    }

    #[test]
    fn two_samples_make_a_line() {
        assert_eq!(rates(&[(0, &[(1, 5), (2, 0)]), (2000, &[(1, 15), (2, 30)])]), [(0, 20.0), (2000, 20.0)]);
    }

    #[test]
    fn retention_and_partitions_that_come_or_go_cause_no_spikes() {
        let before: &[_] = &[(1, 0), (2, 9000), (3, 9000)];
        assert_eq!(rates(&[(0, before), (1000, &[(1, 7), (2, 10), (4, 9000)])])[1], (1000, 7.0));
    }

    #[test]
    fn samples_too_close_or_too_far_apart_give_no_rate() {
        assert_eq!(rates(&[(0, &[(1, 0)]), (1, &[(1, 5)]), (1000, &[(1, 8)])]), [(0, 8.0), (1000, 8.0)]);
        assert_eq!(rates(&[(0, &[(1, 0)]), (INTERVAL_MS_MAX + 1, &[(1, 5)])]), []);
    }
}
