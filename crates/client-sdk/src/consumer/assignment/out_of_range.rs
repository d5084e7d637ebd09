//! Where a partition continues when its position is not in the log. Brokers do not say on which side of the log it is, so the log's
//! start is looked up first.

use super::Assignment;
use crate::consumer::StartAt;
use crate::error::Error;
use crate::offsets::{Position, TopicPartition};

impl Assignment {
    /// Handles a position that the leader does not have.
    pub(super) fn reset(&mut self, place: &TopicPartition, offset: i64, start_at: StartAt) {
        if start_at == StartAt::Nowhere {
            let (topic, partition) = (place.topic.to_string(), place.partition);
            let error = Error::OffsetOutOfRange { topic, partition, offset };
            self.fail(place, &error);
            return self.raise(error);
        }
        self.add(&[(place.clone(), Position::Beginning.into())]);
        if let Some(state) = self.places.get_mut(place) {
            state.invalid_offset = Some(offset);
        }
    }

    /// Reports what has happened to the invalid `offset`, and returns whether reading continues at `log_start`.
    pub(super) fn continues_at_start(
        &mut self,
        place: &TopicPartition,
        offset: i64,
        log_start: i64,
        start_at: StartAt,
    ) -> bool {
        if !(0..log_start).contains(&offset) {
            tracing::warn!(%place, offset, continues_at = ?start_at, "offset out of range");
            return start_at == StartAt::Beginning;
        }
        let missed = log_start.abs_diff(offset);
        self.missed += missed;
        tracing::warn!(
            %place,
            first = offset,
            last = log_start - 1,
            missed,
            "records were deleted before they were read: continuing at the start of the log"
        );
        true
    }
}
