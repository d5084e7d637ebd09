//! What a sync costs on this disk. The journal saves a log its sync, but has its bytes written twice, so it pays for tails that take
//! less time to write than a sync takes. With 0.5 ms for a sync and 200 MB/s, that is up to 100 KB.
//!
//! The syncs of different logs overlap, so their latency is only a part of their cost. Unless the disk's syncs are slow, the journal
//! therefore takes no long tails, however high the latency is.

use std::time::Duration;

/// The time for a byte that is assumed until one is measured, and that few disks exceed: 50 MB/s.
const SLOW_BYTE_NS: f64 = 20.0;
/// A time below this is noise: 4 GB/s.
const FAST_BYTE_NS: f64 = 0.25;
/// Smaller syncs say little about the time for a byte.
const MEASURED_BYTES_MIN: u64 = 128 << 10;
/// The weight of a measurement in an average.
const WEIGHT: f64 = 0.125;
/// If even a sync without bytes takes this long, the number of syncs matters more than their size.
const SLOW_SYNC: Duration = Duration::from_millis(15);
/// After a fast sync, later ones must exceed [`SLOW_SYNC`] by this much in total before the disk counts as slow.
/// Until then they may only have waited for other I/O, which larger frames would make worse.
const SLOW_EXCESS_MIN: Duration = Duration::from_secs(2);

/// The highest cost of a sync that overlaps with others.
const OVERLAPPING_BYTES_MAX: u64 = 128 << 10;

#[derive(Debug)]
pub(super) struct SyncCost {
    /// The time of a sync without bytes. It falls at once and rises slowly, since a slow sync has mostly waited for others.
    fixed_ns: Option<f64>,
    byte_ns: f64,
    /// What is left of [`SLOW_EXCESS_MIN`].
    tolerance: Duration,
}

impl Default for SyncCost {
    fn default() -> Self {
        Self { fixed_ns: None, byte_ns: SLOW_BYTE_NS, tolerance: Duration::ZERO }
    }
}

impl SyncCost {
    pub(super) fn is_slow(&self) -> bool {
        self.fixed() >= SLOW_SYNC && self.tolerance.is_zero()
    }

    fn fixed(&self) -> Duration {
        Duration::from_nanos(self.fixed_ns.unwrap_or(0.0) as u64)
    }

    /// Takes a measurement.
    pub(super) fn note(&mut self, size_bytes: u64, took: Duration) {
        let (bytes, took_ns) = (size_bytes as f64, took.as_nanos() as f64);
        let at_least = (took_ns - bytes * SLOW_BYTE_NS).max(0.0);
        let before = self.fixed_ns.unwrap_or(at_least);
        let fixed_ns = *self.fixed_ns.insert((before + (at_least - before).max(0.0) * WEIGHT).min(took_ns));
        let excess = self.fixed().saturating_sub(SLOW_SYNC);
        self.tolerance =
            if took < SLOW_SYNC { SLOW_EXCESS_MIN } else { self.tolerance.saturating_sub(excess) };
        if size_bytes >= MEASURED_BYTES_MIN {
            self.byte_ns += ((took_ns - fixed_ns) / bytes - self.byte_ns) * WEIGHT;
        }
    }

    /// The cost of a sync in bytes. A saturated disk has no bandwidth to spare for saving syncs that are not slow.
    pub(super) fn bytes(&self, is_saturated: bool) -> u64 {
        let in_same_time = (self.fixed_ns.unwrap_or(0.0) / self.byte_ns.max(FAST_BYTE_NS)) as u64;
        match (self.is_slow(), is_saturated) {
            (true, _) => in_same_time,
            (false, false) => in_same_time.min(OVERLAPPING_BYTES_MAX),
            (false, true) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learned(fixed_us: u64, byte_ns: u64, sizes: &[u64]) -> SyncCost {
        let mut cost = SyncCost::default();
        let took = |size_bytes| Duration::from_nanos(fixed_us * 1000 + size_bytes * byte_ns);
        sizes.iter().cycle().take(200).for_each(|size_bytes| cost.note(*size_bytes, took(*size_bytes)));
        cost
    }

    #[test]
    fn syncs_that_wait_for_other_io_do_not_make_the_disk_slow() {
        let mut cost = SyncCost::default();
        for (syncs, took_ms, is_slow) in
            [(1, 200, true), (1, 3, false), (50, 40, false), (1, 600, false), (1, 9, false), (20, 200, true)]
        {
            for _ in 0..syncs {
                cost.note(1000, Duration::from_millis(took_ms));
            }
            assert_eq!(cost.is_slow(), is_slow, "{syncs} syncs of {took_ms} ms");
        }
    }

    #[test]
    fn a_slow_sync_is_told_from_a_low_bandwidth() {
        assert!((90_000..110_000).contains(&learned(500, 5, &[1000, 1 << 20]).bytes(false)));
        assert!(learned(200_000, 5, &[300_000]).bytes(false) > 1 << 20, "also without a small sync");
        assert!(learned(200, 16, &[1 << 20]).bytes(false) < 20_000);
    }

    #[test]
    fn only_slow_syncs_justify_writing_long_tails_twice() {
        let costs = |fixed_us| [false, true].map(|it| learned(fixed_us, 2, &[1000, 1 << 20]).bytes(it));
        assert_eq!(costs(2000), [OVERLAPPING_BYTES_MAX, 0]);
        assert!(costs(200_000).iter().all(|bytes| *bytes > 1 << 20));
    }
}
