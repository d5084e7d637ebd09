//! Tracks when the controller last confirmed this broker's metadata. The response to a heartbeat has the index of the controller's
//! metadata. Once the broker has applied that index, it knows every change that was made before it sent the heartbeat.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Number of answered heartbeats that are remembered while the metadata lags behind them. Later ones replace the newest.
const PENDING_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Confirmation {
    origin: Instant,
    /// The metadata has all changes up to this many milliseconds after `origin`.
    confirmed_ms: AtomicU64,
    /// When each heartbeat was sent whose index is not applied yet, and that index; the oldest first. A leaf.
    pending: Mutex<VecDeque<(Instant, i64)>>,
}

impl Confirmation {
    /// For a broker whose metadata was current at `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self { origin: now, confirmed_ms: AtomicU64::new(0), pending: Mutex::default() }
    }

    /// The controller has responded with `index` to a heartbeat that was sent at `sent`.
    pub(super) fn handle_response(&self, sent: Instant, index: i64) {
        let mut pending = self.pending();
        pending.truncate(PENDING_MAX - 1);
        pending.push_back((sent, index));
    }

    /// The broker has applied the metadata up to `applied`.
    pub(super) fn handle_applied(&self, applied: i64) {
        self.pending().retain(|&(sent, index)| {
            if index <= applied {
                let sent_ms = sent.saturating_duration_since(self.origin).as_millis();
                self.confirmed_ms.fetch_max(u64::try_from(sent_ms).unwrap_or(u64::MAX), Ordering::Relaxed);
            }
            index > applied
        });
    }

    /// The time from the last confirmation to `at`; zero if there has been one since.
    #[inline]
    pub(super) fn age(&self, at: Instant) -> Duration {
        let confirmed = Duration::from_millis(self.confirmed_ms.load(Ordering::Relaxed));
        at.saturating_duration_since(self.origin).saturating_sub(confirmed)
    }

    fn pending(&self) -> MutexGuard<'_, VecDeque<(Instant, i64)>> {
        self.pending.lock().expect("no code panics while it holds the pending heartbeats")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_confirms_the_metadata_only_when_its_index_is_applied() {
        let start = Instant::now();
        let (confirmation, at) = (Confirmation::new(start), |seconds| start + Duration::from_secs(seconds));
        confirmation.handle_response(at(10), 5);
        confirmation.handle_response(at(20), 9);
        for (applied, age) in [(4, 30), (8, 20), (9, 10)] {
            confirmation.handle_applied(applied);
            assert_eq!(confirmation.age(at(30)), Duration::from_secs(age));
        }
        assert_eq!(confirmation.age(at(15)), Duration::ZERO);
    }
}
