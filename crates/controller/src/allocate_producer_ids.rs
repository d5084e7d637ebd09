//! AllocateProducerIds (KIP-730).
//!
//! Unlike in Kafka, the ids begin at a random number. A running producer keeps its id when a DNS name leads it to a promoted, migrated or
//! restored cluster. If a producer there had the same id, the batches of one would be acknowledged as duplicates of the other's. Skipping
//! the source's ids at the promotion would not prevent that: they are unknown if the source is lost, and the target may have used them.

use ottla_cluster::limits::{FIRST_PRODUCER_IDS, PRODUCER_ID_BLOCK};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ottla_protocol::generated::records::ProducerIdsRecord;
use ottla_protocol::ids::BrokerId;

use super::{Context, Controller, Outcome};

impl Controller<'_> {
    /// Allocates a block of producer ids that were never used to a registered broker.
    pub fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
        context: &mut Context<'_>,
    ) -> Outcome<AllocateProducerIdsResponse> {
        let refused = |error: ErrorCode| Outcome {
            records: Vec::new(),
            response: AllocateProducerIdsResponse {
                error_code: error.code(),
                ..AllocateProducerIdsResponse::default()
            },
        };
        match self.image.broker(BrokerId(request.broker_id)) {
            None => return refused(ErrorCode::BrokerIdNotRegistered),
            Some(broker) if broker.epoch != request.broker_epoch => {
                return refused(ErrorCode::StaleBrokerEpoch);
            }
            Some(_) => {}
        }
        let start = match self.image.next_producer_id() {
            next if next < FIRST_PRODUCER_IDS.start => first_id((context.entropy)()),
            next => next,
        };
        let Some(next) = start.checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
            return refused(ErrorCode::UnknownServerError);
        };
        let record = ProducerIdsRecord {
            broker_id: request.broker_id,
            broker_epoch: request.broker_epoch,
            next_producer_id: next,
            ..ProducerIdsRecord::default()
        };
        let records = vec![record.into()];
        self.apply_records(&records);
        let response = AllocateProducerIdsResponse {
            producer_id_start: start,
            producer_id_len: PRODUCER_ID_BLOCK,
            ..AllocateProducerIdsResponse::default()
        };
        Outcome { records, response }
    }
}

fn first_id(random: u64) -> i64 {
    FIRST_PRODUCER_IDS.start
        + random.cast_signed().rem_euclid(FIRST_PRODUCER_IDS.end - FIRST_PRODUCER_IDS.start)
}
