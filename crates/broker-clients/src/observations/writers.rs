//! Remembers who has written to which topic. It samples each connection and topic once a second, and never waits for room.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use ottla_protocol::ids::Uuid;

use super::recent::{Entry, Recent, Sender};
use crate::clock::now_ms;
use crate::limits::{REMEMBERED_MS_MAX, WRITERS_MAX};
use crate::metrics::budgets::{Budgets, Limit};

#[derive(Clone, Debug)]
pub struct Writer {
    pub topic_id: Uuid,
    /// Empty for none.
    pub transactional_id: Box<str>,
    pub first_ms: i64,
}

pub struct Writers {
    recent: Recent<Writer>,
    /// Which connection and topic was last sampled in which second, by their hash. Those that share a place are only sampled more often.
    samples: Box<[AtomicU64]>,
    started: Instant,
}

impl Writers {
    pub fn new(budgets: &Budgets) -> Arc<Self> {
        let samples = (0..WRITERS_MAX).map(|_| AtomicU64::new(0)).collect();
        let writers = Arc::new(Self { recent: Recent::new(WRITERS_MAX), samples, started: Instant::now() });
        budgets.watch_part(Limit::REMEMBERED_WRITERS, &writers, |writers| writers.recent.level());
        writers
    }

    /// Whether this is the connection's first write to the topic in its second. It takes no lock and reads no clock.
    pub fn is_sample_due(&self, connection_id: u64, topic_id: Uuid, received: Instant) -> bool {
        // Fibonacci hashing. Clients choose neither id.
        let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let words = topic_id.0.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
        let hash = words.fold(mix(0, connection_id), mix);
        let sample = &self.samples[(hash >> 32) as usize % WRITERS_MAX];
        let stamp = hash ^ received.saturating_duration_since(self.started).as_secs();
        let is_due = sample.load(Ordering::Relaxed) != stamp;
        if is_due {
            sample.store(stamp, Ordering::Relaxed);
        }
        is_due
    }

    /// While the table is full, a new writer is left out.
    pub fn note(&self, sender: Sender<&str>, topic_id: Uuid, transactional_id: &str, now_ms: i64) {
        let new = || Writer { topic_id, transactional_id: transactional_id.into(), first_ms: now_ms };
        self.recent.note(sender, (topic_id, transactional_id), now_ms, new, |_| ());
    }

    /// What `pick` makes of the writers, in no order, and whether some are missing for lack of room.
    pub fn find<R>(&self, pick: impl FnMut(&Entry<Writer>) -> Option<R>) -> (Vec<R>, bool) {
        (self.recent.find(pick), self.recent.has_lost_since(now_ms() - REMEMBERED_MS_MAX))
    }

    /// Forgets what is too old, and makes room for new writers.
    pub fn sweep(&self) {
        let now_ms = now_ms();
        self.recent.retain(|entry| now_ms - entry.noted_ms <= REMEMBERED_MS_MAX);
        self.recent.make_room(now_ms, |_| true);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_connection_and_topic_is_sampled_once_a_second() {
        let writers = Writers::new(&Budgets::default());
        let writes = [(1, 1, 0), (1, 1, 999), (1, 2, 999), (2, 1, 999), (1, 1, 1000), (1, 1, 1001)];
        let due = writes.map(|(connection, topic, ms)| {
            writers.is_sample_due(connection, Uuid([topic; 16]), writers.started + Duration::from_millis(ms))
        });
        assert_eq!(due, [true, false, true, true, true, false]);
    }
}
