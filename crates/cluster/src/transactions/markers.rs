//! The markers of a prepared transaction that are still to be written. This is not stored: the next coordinator writes all of them again.
//!
//! An attempt has a limited number of partitions. Those that fail are tried again when all others have been tried.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

use super::limits::{
    LANE_MARKERS_MAX, MARKER_BACKOFF_MS_MAX, MARKER_BACKOFF_MS_MIN, MARKERS_OVERDUE_MS, NARROW_PARTITIONS_MAX,
};
use super::transaction::Transaction;
use super::turns::Lane;
use super::{AttemptId, Event, MarkerResult, Partitions};
use crate::planted::{Bug, planted};

/// In all of its partitions, no topic is without any.
#[derive(Debug)]
pub(super) struct Markers {
    pub lane: Lane,
    untried: Partitions,
    /// The attempt whose results are awaited.
    attempt: Option<(AttemptId, Partitions)>,
    failed: Partitions,
    backoff_ms: i64,
    /// Both by the monotonic clock.
    began_ms: i64,
    overdue_ms: i64,
}

impl Markers {
    pub fn new(prepared: &Transaction, mono_ms: i64) -> Self {
        let is_wide = count(&prepared.partitions) > NARROW_PARTITIONS_MAX;
        Self {
            lane: Lane { owner: prepared.owner.clone(), is_wide },
            untried: prepared.partitions.clone(),
            attempt: None,
            failed: Partitions::new(),
            backoff_ms: MARKER_BACKOFF_MS_MIN,
            began_ms: mono_ms,
            overdue_ms: mono_ms + MARKERS_OVERDUE_MS,
        }
    }

    pub fn are_written(&self) -> bool {
        self.untried.is_empty() && self.attempt.is_none() && self.failed.is_empty()
    }

    pub fn awaits(&self, attempt: AttemptId) -> bool {
        self.attempt.as_ref().is_some_and(|(id, _)| *id == attempt)
    }

    /// How many partitions the awaited attempt has.
    pub fn in_flight(&self) -> Option<usize> {
        self.attempt.as_ref().map(|(_, partitions)| count(partitions))
    }

    /// Returns the partitions of the new attempt.
    pub fn begin(&mut self, attempt: AttemptId) -> Partitions {
        if self.untried.is_empty() {
            self.untried = std::mem::take(&mut self.failed);
        }
        let (mut taken, mut room) = (Partitions::new(), LANE_MARKERS_MAX);
        while room > 0
            && let Some((topic, mut indexes)) = self.untried.pop_first()
        {
            if indexes.len() > room {
                let some = std::iter::from_fn(|| indexes.pop_first()).take(room).collect();
                self.untried.insert(topic.clone(), std::mem::replace(&mut indexes, some));
            }
            room -= indexes.len();
            taken.insert(topic, indexes);
        }
        self.attempt = Some((attempt, taken.clone()));
        taken
    }

    /// Ends the attempt, if there is one. A partition without a result has failed. Returns the event for operators, if it is time for one.
    pub fn end(&mut self, transactional_id: &Str, results: &[MarkerResult], mono_ms: i64) -> Option<Event> {
        let (_, mut failed) = self.attempt.take()?;
        for MarkerResult { topic, partition, outcome } in results {
            // A later epoch in the partition means that this transaction has ended there. A later coordinator does not.
            let is_done = matches!(outcome, Ok(()) | Err(ErrorCode::InvalidProducerEpoch));
            if let Some(indexes) = failed.get_mut(topic)
                && (is_done || planted(Bug::FailedMarkerIgnored))
            {
                indexes.remove(partition);
            }
        }
        failed.retain(|_, indexes| !indexes.is_empty());
        let event = self.overdue(transactional_id, &failed, results, mono_ms);
        for (topic, indexes) in failed {
            self.failed.entry(topic).or_default().extend(indexes);
        }
        event
    }

    /// The pause before the next attempt, or before the completion.
    pub fn pause_ms(&mut self) -> i64 {
        if !self.untried.is_empty() || self.failed.is_empty() {
            return 0;
        }
        let pause_ms = self.backoff_ms;
        self.backoff_ms = MARKER_BACKOFF_MS_MAX.min(pause_ms * 2);
        pause_ms
    }

    fn overdue(
        &mut self,
        transactional_id: &Str,
        failed: &Partitions,
        results: &[MarkerResult],
        mono_ms: i64,
    ) -> Option<Event> {
        let (topic, indexes) = failed.first_key_value().filter(|_| mono_ms >= self.overdue_ms)?;
        self.overdue_ms = mono_ms + MARKERS_OVERDUE_MS;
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

fn count(partitions: &Partitions) -> usize {
    partitions.values().map(|indexes| indexes.len()).sum()
}
