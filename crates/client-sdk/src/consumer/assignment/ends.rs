//! Whether a partition has been read up to an offset, and why not.

use super::Assignment;
use crate::consumer::{ConsumerOptions, Isolation};
use crate::error::Error;
use crate::offsets::TopicPartition;

impl Assignment {
    pub fn unpaused(&self) -> Vec<TopicPartition> {
        self.places.iter().filter(|(_, state)| !state.paused).map(|(place, _)| place.clone()).collect()
    }

    /// Whether all records before `end` have been returned. A later position counts only after a broker has accepted a fetch, since
    /// it may be outside of the log.
    pub fn has_reached(&self, place: &TopicPartition, end: i64) -> bool {
        let is_accepted = self.end(place).is_some();
        self.position(place).is_some_and(|at| at.offset == end || (at.offset > end && is_accepted))
    }

    /// The error for a partition that has not advanced towards the high watermark `end` for `call_max`.
    pub fn stall_error(&self, place: &TopicPartition, end: i64, options: &ConsumerOptions) -> Error {
        let is_well = self.places.get(place).is_some_and(|state| !state.last_failure.is_set());
        let is_held_back = options.isolation == Isolation::Committed && is_well;
        let position = self.position(place).map(|at| at.offset);
        match position.filter(|_| is_held_back && position == self.end(place)) {
            Some(offset) => {
                Error::OpenTransaction { topic: place.topic.to_string(), partition: place.partition, offset }
            }
            None => self.timed_out(
                place,
                format!("reading {place} up to offset {end}"),
                options.client.call_max(),
            ),
        }
    }
}
