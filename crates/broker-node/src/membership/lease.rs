//! Publishes the lease of `ottla_cluster::replica::StandingDetector`, so that a write with `acks=1` can check it
//! without a lock. The detector's module explains the protocol.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_cluster::replica::StandingDetector;
use tokio::sync::watch;
use tokio::time::Instant;

/// The lease as it was at one moment. Until it ends, the process has not been stalled since that moment.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    end_ms: i64,
}

/// The current lease, and the clock of the detector.
#[derive(Debug)]
pub struct Leases {
    origin: Instant,
    end_ms: AtomicI64,
    stalled_ms: watch::Sender<i64>,
    updates: watch::Sender<()>,
}

impl Leases {
    pub(super) fn new() -> Self {
        Self {
            origin: Instant::now(),
            end_ms: AtomicI64::new(i64::MAX),
            stalled_ms: watch::Sender::new(i64::MIN),
            updates: watch::Sender::default(),
        }
    }

    /// Converts a time to the clock of the detector.
    #[inline]
    #[must_use]
    pub fn time_ms(&self, at: Instant) -> i64 {
        i64::try_from(at.saturating_duration_since(self.origin).as_millis()).unwrap_or(i64::MAX)
    }

    /// The current lease, which may have ended.
    #[inline]
    #[must_use]
    pub fn current(&self) -> Lease {
        Lease { end_ms: self.end_ms.load(Ordering::Acquire) }
    }

    /// Whether `lease` has ended before `at`.
    #[inline]
    #[must_use]
    pub fn has_ended(&self, lease: Lease, at: Instant) -> bool {
        lease.end_ms < self.time_ms(at)
    }

    /// Whether a stall was noticed after `lease` had begun.
    #[must_use]
    pub fn has_stalled_since(&self, lease: Lease) -> bool {
        *self.stalled_ms.borrow() > lease.end_ms
    }

    /// Changes whenever a stall is noticed.
    #[must_use]
    pub fn stalls(&self) -> watch::Receiver<i64> {
        self.stalled_ms.subscribe()
    }

    /// Changes after each update of the detector.
    pub(super) fn updates(&self) -> watch::Receiver<()> {
        self.updates.subscribe()
    }

    /// Takes the result of an update. Returns whether that has noticed a stall.
    pub(super) fn publish(&self, detector: &StandingDetector) -> bool {
        let now = detector.stalled_ms();
        // The stall is published first: whoever sees the next lease has to see it too.
        let is_new = self.stalled_ms.send_if_modified(|known| std::mem::replace(known, now) < now);
        self.set_end(detector.lease_end_ms());
        is_new
    }

    pub(super) fn set_end(&self, end_ms: i64) {
        self.end_ms.store(end_ms, Ordering::Release);
        self.updates.send_replace(());
    }
}
