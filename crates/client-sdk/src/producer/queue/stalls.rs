//! Partitions whose records have been waiting for too long.

use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use tokio::time::Instant;

use super::{PartitionQueue, Queue};
use crate::error::Error;
use crate::health::{GRACE, Health};
use crate::producer::ProducerOptions;

impl Queue {
    pub fn health(&self, options: &ProducerOptions) -> Health {
        if let Some(fenced) = &self.fenced {
            return Health::Stopped(fenced.to_string());
        }
        if self.closed {
            return Health::closed("producer");
        }
        let throttled_until = options.client.throttled_until();
        let is_stalled = |slot: &&PartitionQueue| {
            let Some(due) = slot.oldest().map(|created| created + options.linger) else { return false };
            slot.written_at.max(throttled_until).map_or(due, |at| at.max(due)).elapsed() >= GRACE
        };
        Health::failing(self.partitions.iter().find(is_stalled).map(|slot| slot.timed_out(GRACE)))
    }

    /// Makes all records fail that have no result after `waited`.
    pub fn give_up(&mut self, waited: Duration) {
        for slot in &mut self.partitions {
            slot.seal();
            let waiting = slot.sealed.iter().map(|batch| &batch.completion);
            for completion in waiting.chain(slot.in_flight.iter().map(|sent| &sent.completion)) {
                completion.complete(Err(slot.timed_out(waited)));
            }
        }
    }
}

impl PartitionQueue {
    /// When the oldest batch without a result was created.
    fn oldest(&self) -> Option<Instant> {
        let waiting = self.sealed.front().or(self.open.as_ref()).map(|batch| batch.created);
        self.in_flight.iter().map(|sent| sent.created).chain(waiting).min()
    }

    pub(super) fn timed_out(&self, after: Duration) -> Error {
        let code = if self.in_flight.is_empty() {
            ErrorCode::LeaderNotAvailable
        } else {
            ErrorCode::RequestTimedOut
        };
        let last = self.last_error.clone().unwrap_or_else(|| Error::partition(&self.topic, self.index, code));
        Error::TimedOut {
            what: format!("sending to {}-{}", self.topic, self.index),
            after,
            last: Box::new(last),
        }
    }
}
