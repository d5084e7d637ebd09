//! The part of Produce that is about transactions: before any batch of a request is appended, the coordinator vouches for all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_coordination::transactions::verification::Verification;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::produce::ProduceRequest;
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::BatchHeader;
use ottla_protocol::wire::{Records, Str};

use crate::api::reasons::UNKNOWN_TRANSACTIONAL_ID;
use crate::api::records::produce::find_topic;
use crate::api::state::State;

/// No version of Produce has PRODUCER_FENCED.
const CODES: CodesSince = CodesSince { fenced: i16::MAX, abortable: 11 };
/// First Produce version whose partitions the leader adds to the transaction (KIP-890).
const V2_SINCE: i16 = 12;

/// A code for the client, and its text.
pub(super) type Refusal = (ErrorCode, &'static str);

/// What becomes of the transactional batches of one request.
pub(super) enum Verified {
    /// The request has no transactional id, so no right to one was checked.
    NoId,
    SeveralProducers,
    /// By topic id and partition.
    Partitions(BTreeMap<(Uuid, i32), Verification>),
}

/// Verifies the partitions for which the request has transactional batches. It reads only their headers: a batch that is invalid is refused
/// later, as any other.
pub(super) fn verify(
    state: &State,
    image: &Arc<MetadataImage>,
    request: &ProduceRequest,
    transactional_id: &Str,
    version: i16,
) -> HandlerResponse<Verified> {
    let (mut producer, mut partitions) = (None, BTreeMap::new());
    for topic in &request.topic_data {
        let Ok(served) = find_topic(state, image, topic, version) else { continue };
        for data in &topic.partition_data {
            let (Some(sender), Ok(partition)) = (producer_of(&data.records), served.partition(data.index))
            else {
                continue;
            };
            if *producer.get_or_insert(sender) != sender {
                return HandlerResponse::Now(Verified::SeveralProducers);
            }
            partitions.insert(id_of(partition.key()), partition.clone());
        }
    }
    let Some(producer) = producer else { return HandlerResponse::Now(Verified::Partitions(BTreeMap::new())) };
    let protocol = if version >= V2_SINCE { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let (ids, partitions): (Vec<_>, _) = partitions.into_iter().unzip();
    let verified = state.verifier.verify(image, transactional_id, producer, protocol, partitions);
    verified.map(|all| Verified::Partitions(ids.into_iter().zip(all).collect()))
}

impl Verified {
    /// The guard with which a transactional batch is appended. If the producer will send a refused batch again, the partition is informed,
    /// so that it does not accept the next ones first.
    pub(super) fn guard(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        version: i16,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, Refusal> {
        let verification = match self {
            Self::NoId => {
                let text = "a transactional batch needs a request with a transactional id";
                return Err((ErrorCode::TransactionalIdAuthorizationFailed, text));
            }
            Self::SeveralProducers => {
                let text = "the transactional batches of a request must have one producer id and epoch";
                return Err((ErrorCode::InvalidProducerIdMapping, text));
            }
            // A partition is missing if this broker has got it since the verification.
            Self::Partitions(all) => {
                all.get(&id_of(partition.key())).unwrap_or(&Err(ErrorCode::NotLeaderOrFollower))
            }
        };
        verification.map_err(|code| refusal(code, version)).inspect_err(|(code, _)| {
            if code.is_retriable() {
                partition.note_refused(header, now_ms);
            }
        })
    }
}

/// The producer of a transactional batch that a client may write.
fn producer_of(records: &Records) -> Option<Producer> {
    let Records::Bytes(bytes) = records else { return None };
    let header = BatchHeader::parse(bytes).ok()?;
    let is_of_transaction = header.attributes.is_transactional() && !header.attributes.is_control();
    is_of_transaction.then_some(Producer { id: header.producer_id, epoch: header.producer_epoch })
}

fn id_of(key: &PartitionKey) -> (Uuid, i32) {
    (key.topic_id, key.index)
}

/// Translates the code of a failed verification as Kafka does. Clients do not expect a coordinator's codes from a leader: all of them retry
/// after NOT_ENOUGH_REPLICAS, and librdkafka knows that it is fenced only by INVALID_PRODUCER_EPOCH.
fn refusal(code: ErrorCode, version: i16) -> Refusal {
    use ErrorCode as Code;
    const BUSY: &str = "the producer's last transaction is still being completed";
    let code = CODES.for_client(code, version);
    match code {
        Code::ConcurrentTransactions if version >= V2_SINCE => (code, BUSY),
        Code::ConcurrentTransactions => (Code::NotEnoughReplicas, BUSY),
        Code::CoordinatorNotAvailable
        | Code::CoordinatorLoadInProgress
        | Code::NotCoordinator
        | Code::NotEnoughReplicas => {
            (Code::NotEnoughReplicas, "the transaction's coordinator cannot confirm the partition now")
        }
        Code::InvalidProducerEpoch => (code, "the producer's epoch is not its current one"),
        Code::TransactionAbortable | Code::InvalidTxnState => {
            (code, "the partition is not part of an open transaction of this producer")
        }
        Code::InvalidProducerIdMapping => (code, UNKNOWN_TRANSACTIONAL_ID),
        _ => (code, "the transaction could not be verified for this partition"),
    }
}

#[cfg(test)]
mod tests {
    use ErrorCode::{
        ConcurrentTransactions, CoordinatorLoadInProgress, InvalidProducerEpoch, InvalidTxnState,
        NotCoordinator, NotEnoughReplicas, ProducerFenced, TransactionAbortable,
    };

    use super::*;

    #[test]
    fn each_version_gets_codes_that_its_clients_know() {
        for (code, in_10_to_12) in [
            (ConcurrentTransactions, [NotEnoughReplicas, NotEnoughReplicas, ConcurrentTransactions]),
            (NotCoordinator, [NotEnoughReplicas; 3]),
            (CoordinatorLoadInProgress, [NotEnoughReplicas; 3]),
            (ProducerFenced, [InvalidProducerEpoch; 3]),
            (TransactionAbortable, [InvalidTxnState, TransactionAbortable, TransactionAbortable]),
        ] {
            assert_eq!([10, 11, 12].map(|version| refusal(code, version).0), in_10_to_12, "{code:?}");
        }
        // Else a batch that is refused with it would not be remembered.
        assert!(ConcurrentTransactions.is_retriable());
    }
}
