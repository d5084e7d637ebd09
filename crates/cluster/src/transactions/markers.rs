//! The markers of a prepared transaction that are still to be written. This is not stored: the next coordinator writes all of them again.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::limits::{MARKER_BACKOFF_MS_MAX, MARKER_BACKOFF_MS_MIN, MARKERS_OVERDUE_MS};
use super::{AttemptId, Event, MarkerResult, Partitions};
use crate::planted::{Bug, planted};

#[derive(Debug)]
pub(super) struct Markers {
    /// No topic is without partitions.
    pub left: Partitions,
    /// The attempt whose results are awaited.
    pub attempt: Option<AttemptId>,
    backoff_ms: i64,
    /// Both by the monotonic clock.
    began_ms: i64,
    overdue_ms: i64,
}

impl Markers {
    pub const fn new(partitions: Partitions, mono_ms: i64) -> Self {
        Self {
            left: partitions,
            attempt: None,
            backoff_ms: MARKER_BACKOFF_MS_MIN,
            began_ms: mono_ms,
            overdue_ms: mono_ms + MARKERS_OVERDUE_MS,
        }
    }

    /// Ends the attempt. A partition without a result has failed.
    pub fn note(&mut self, results: &[MarkerResult]) {
        self.attempt = None;
        for MarkerResult { topic, partition, outcome } in results {
            // A later epoch in the partition means that this transaction has ended there. A later coordinator does not.
            let is_done = matches!(outcome, Ok(()) | Err(ErrorCode::InvalidProducerEpoch));
            if let Some(indexes) = self.left.get_mut(topic)
                && (is_done || planted(Bug::FailedMarkerIgnored))
            {
                indexes.remove(partition);
            }
        }
        self.left.retain(|_, indexes| !indexes.is_empty());
    }

    /// The pause before the next attempt.
    pub fn back_off_ms(&mut self) -> i64 {
        let pause_ms = self.backoff_ms;
        self.backoff_ms = MARKER_BACKOFF_MS_MAX.min(pause_ms * 2);
        pause_ms
    }

    /// After an attempt with these results: the event for operators, if it is time for one.
    pub fn overdue(
        &mut self,
        transactional_id: &Str,
        results: &[MarkerResult],
        mono_ms: i64,
    ) -> Option<Event> {
        if mono_ms < self.overdue_ms {
            return None;
        }
        self.overdue_ms = mono_ms + MARKERS_OVERDUE_MS;
        let (topic, indexes) = self.left.first_key_value()?;
        let partition = *indexes.first()?;
        let result = results.iter().find(|result| result.topic == *topic && result.partition == partition);
        Some(Event::MarkersOverdue {
            transactional_id: transactional_id.clone(),
            waited_ms: mono_ms - self.began_ms,
            topic: topic.clone(),
            partition,
            error: result.and_then(|result| result.outcome.err()).unwrap_or(ErrorCode::RequestTimedOut),
        })
    }
}
