//! Decides when the kernel's read-ahead is harmless: if the device reads a whole window in about 2 ms.
//!
//! Only the kernel's own read-ahead allocates large folios. With the single pages that `POSIX_FADV_WILLNEED`
//! allocates, a fast device may reach just half of its throughput.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The acceptable values of `read_ahead_kb`. Smaller windows would make reads slow.
const WINDOW_KIB: RangeInclusive<u64> = 128..=512;
/// A device is fast if it has read this much in [`SAMPLE_TIME`]. That is more than a short burst allows.
const SAMPLE_BYTES: u64 = 128 << 20;
const SAMPLE_TIME: Duration = Duration::from_millis(500);
/// After this time the device is measured again, since a volume may have used up its burst credits.
const VALID_FOR: Duration = Duration::from_secs(30);

/// The measurements of one device. Time is an argument.
#[derive(Debug)]
pub(super) struct KernelReadAhead {
    sample_began: Instant,
    sample_bytes: u64,
    allowed_until: Instant,
}

impl KernelReadAhead {
    /// `None` if it is never allowed with this `read_ahead_kb`.
    pub(super) fn new(window_kib: u64, now: Instant) -> Option<Self> {
        WINDOW_KIB.contains(&window_kib).then_some(Self {
            sample_began: now,
            sample_bytes: 0,
            allowed_until: now,
        })
    }

    pub(super) fn is_allowed(&self, now: Instant) -> bool {
        now < self.allowed_until
    }

    /// Notes that the device has completed a read.
    pub(super) fn note_read(&mut self, size_bytes: u64, now: Instant) {
        if now > self.sample_began + SAMPLE_TIME {
            (self.sample_began, self.sample_bytes) = (now, 0);
        }
        self.sample_bytes += size_bytes;
        if self.sample_bytes >= SAMPLE_BYTES {
            self.allowed_until = now + VALID_FOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_needs_a_small_window_and_a_recently_fast_device() {
        let mut now = Instant::now();
        assert!([0, 4096].iter().all(|kib| KernelReadAhead::new(*kib, now).is_none()));
        let mut device = KernelReadAhead::new(128, now).unwrap();
        for (ms_per_mib, is_allowed) in [(8, false), (2, true)] {
            for _ in 0..1000 {
                now += Duration::from_millis(ms_per_mib);
                device.note_read(1 << 20, now);
            }
            assert_eq!(device.is_allowed(now), is_allowed);
        }
        assert!(!device.is_allowed(now + VALID_FOR));
    }
}
