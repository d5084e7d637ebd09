//! How far the assigned partitions are from their ends, and whether they can be read.

use std::collections::BTreeMap;

use super::{Assignment, PartitionState};
use crate::consumer::ConsumerOptions;
use crate::health::Health;
use crate::offsets::TopicPartition;
use crate::statistics::{ConsumerStatistics, PartitionStatistics};

impl Assignment {
    pub fn health(&mut self) -> Health {
        let unknown = self.places.iter().find(|(_, state)| state.fetch_offset.is_none());
        self.has_started |= unknown.is_none() && !self.awaits_partitions;
        let start = match unknown.filter(|_| !self.has_started) {
            Some((place, _)) => Health::Starting(format!("looking up the position of {place}")),
            None => Health::Ready,
        };
        self.places.values().map(PartitionState::health).fold(start, Health::and)
    }

    /// Unless `is_connected`, all ends count as outdated.
    pub fn statistics(&mut self, is_connected: bool) -> ConsumerStatistics {
        let partitions: BTreeMap<_, _> = self
            .places
            .iter()
            .map(|(place, state)| (place.clone(), state.statistics(is_connected)))
            .collect();
        let lag = partitions.values().try_fold(0u64, |sum, one| Some(sum.saturating_add(one.lag?)));
        ConsumerStatistics {
            lag: lag.filter(|_| is_connected && !(self.awaits_partitions && partitions.is_empty())),
            partitions,
            records: self.meters.records.read(),
            bytes: self.meters.bytes.read(),
            missed: self.missed,
            retries: self.meters.retries,
            errors: self.meters.errors,
            fetch_latency: self.meters.latency.read(),
            buffered_bytes: self.ready_bytes,
            handlers: None,
        }
    }

    /// The partitions that are not fetched until the program does something, with their versions.
    pub fn unfetched(&self, options: &ConsumerOptions) -> BTreeMap<TopicPartition, u64> {
        let is_full = self.ready_bytes >= options.prefetch_bytes;
        let unfetched = self.places.iter().filter(|(_, state)| {
            is_full || state.paused || state.failed || state.ready_bytes > options.partition_bytes
        });
        unfetched.map(|(place, state)| (place.clone(), state.version)).collect()
    }

    /// Sets an end that was looked up, unless a fetch has reported a later one meanwhile.
    pub fn raise_end(&mut self, place: &TopicPartition, version: u64, end: i64) {
        if let Some(state) = self.places.get_mut(place).filter(|state| state.version == version) {
            state.end = state.end.max(Some(end));
            if !state.failed {
                state.last_failure.clear();
            }
        }
    }
}

impl PartitionState {
    fn health(&self) -> Health {
        if self.failed { Health::failing(self.last_failure.error()) } else { self.last_failure.health() }
    }

    fn statistics(&self, is_connected: bool) -> PartitionStatistics {
        // The end of a failed partition is looked up.
        let end = self.end.filter(|_| is_connected && (self.failed || !self.last_failure.is_set()));
        let position = self.progress.offset_and_epoch(&self.progress.position).map(|at| at.offset);
        // A follower may report an end that is before the position.
        let lag = position.zip(end).map(|(position, end)| end.max(position).abs_diff(position));
        PartitionStatistics { position, end: self.end, lag, is_paused: self.paused }
    }
}
