//! Finds producers that are limited by their five requests in flight.
//!
//! The average number of a connection's requests in flight is the sum of their durations, divided by the elapsed time (Little's law).
//! The number at a request's arrival would not do: the relay answers a whole pipeline at once, which then fills up from zero.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use ottla_protocol::ids::Uuid;
use ottla_transport::server::ConnectionInfo;

use crate::clock::now_ms;
use crate::limits::WRITERS_MAX;
use crate::observations::recent::{Entry, Recent, Sender};

/// Faster requests have not waited for the relay, and are ignored.
const SLOW: Duration = Duration::from_millis(20);
/// The time over which the average is taken.
const WINDOW: Duration = Duration::from_secs(5);
/// A producer with more requests in flight has a higher limit.
const FULL: RangeInclusive<f64> = 4.0..=5.5;
/// For how long a producer is reported after it was last limited.
const REPORTED_MS: i64 = 30_000;

struct Pipeline {
    since: Instant,
    /// The sum of the durations of the requests that have ended since then.
    busy: Duration,
    /// In the previous window.
    was_full: bool,
}

/// The locks of its maps are leaves.
pub struct Pipelines {
    /// By connection id, at most about [`WRITERS_MAX`].
    slow: DashMap<u64, Pipeline>,
    slow_count: AtomicUsize,
    /// The topics that producers with full pipelines write to.
    limited: Recent<Uuid>,
}

impl Default for Pipelines {
    fn default() -> Self {
        Self { slow: DashMap::new(), slow_count: AtomicUsize::new(0), limited: Recent::new(WRITERS_MAX) }
    }
}

impl Pipelines {
    /// Notes that a Produce request that has arrived at `received` was answered after `took`.
    pub fn note_answer(&self, connection_id: u64, received: Instant, took: Duration) {
        if took < SLOW {
            return;
        }
        let now = received + took;
        let Ok(mut pipeline) = self.slow.entry(connection_id).or_try_insert_with(|| {
            let one_more = |count| (count < WRITERS_MAX).then_some(count + 1);
            self.slow_count.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more)?;
            Ok::<_, usize>(Pipeline { since: received, busy: Duration::ZERO, was_full: false })
        }) else {
            return;
        };
        let elapsed = now.saturating_duration_since(pipeline.since);
        if elapsed >= WINDOW {
            let was_full = FULL.contains(&pipeline.busy.div_duration_f64(elapsed));
            *pipeline = Pipeline { since: now, busy: Duration::ZERO, was_full };
        }
        pipeline.busy += took;
    }

    pub(super) fn note_write(&self, connection: &ConnectionInfo, topic: Uuid) {
        if self.slow_count.load(Ordering::Relaxed) > 0
            && self.slow.get(&connection.id()).is_some_and(|pipeline| pipeline.was_full)
        {
            self.limited.note(Sender::of(connection), topic, now_ms(), || topic, |_| ());
        }
    }

    /// What `pick` makes of the limited producers and their topics, in no order.
    pub fn limited<R>(&self, pick: impl FnMut(&Entry<Uuid>) -> Option<R>) -> Vec<R> {
        self.limited.find(pick)
    }

    pub(super) fn sweep(&self) {
        let (now, now_ms) = (Instant::now(), now_ms());
        self.slow.retain(|_, pipeline| {
            let is_kept = now.saturating_duration_since(pipeline.since) < 3 * WINDOW;
            self.slow_count.fetch_sub(usize::from(!is_kept), Ordering::Relaxed);
            is_kept
        });
        self.limited.retain(|entry| now_ms - entry.noted_ms <= REPORTED_MS);
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    /// The producer sends `in_flight` requests at once, as soon as the previous ones are answered after `took_ms`.
    fn is_limited(in_flight: usize, took_ms: u64) -> bool {
        let (pipelines, start, took) = (Pipelines::default(), Instant::now(), Duration::from_millis(took_ms));
        for round in 0..(12_000 / took_ms) as u32 {
            (0..in_flight).for_each(|_| pipelines.note_answer(1, start + took * round, took));
        }
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        pipelines.note_write(&ConnectionInfo::new(1, address, address, "TEST".into()), Uuid([7; 16]));
        !pipelines.limited(|_| Some(())).is_empty()
    }

    #[test]
    fn only_a_producer_that_keeps_five_slow_requests_in_flight_is_limited() {
        assert!(is_limited(5, 400));
        assert!(!is_limited(3, 400));
        assert!(!is_limited(8, 400));
        assert!(!is_limited(5, 5));
    }
}
