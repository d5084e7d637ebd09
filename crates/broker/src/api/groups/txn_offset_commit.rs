//! TxnOffsetCommit: an OffsetCommit as part of a producer's transaction. The offsets are pending until that ends.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::transactions::codes::CodesSince;
use ottla_broker_records::api::state::State;
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_groups::{Client, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use ottla_protocol::ids::ProducerId;

use super::offset_commit::commit_existing;

/// First version whose clients retry after COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const LOAD_IN_PROGRESS_SINCE: i16 = 2;
/// First version that adds the group's partition to the transaction, in place of AddOffsetsToTxn (KIP-890).
const V2_SINCE: i16 = 5;
/// First version that names topics by id (KIP-1319).
pub(crate) const TOPIC_IDS_SINCE: i16 = 6;
/// As for Produce, a fenced producer is told INVALID_PRODUCER_EPOCH in every version.
const CODES: CodesSince = CodesSince { fenced: i16::MAX, abortable: 4 };

/// Has the producer verified, and then sends the offsets to the group. The connection's next requests wait for a verification, so that
/// they do not overtake the commit.
pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: TxnOffsetCommitRequest,
    version: i16,
) -> HandlerResponse<TxnOffsetCommitResponse> {
    let image = state.image();
    let producer = Producer { id: ProducerId(request.producer_id), epoch: request.producer_epoch };
    let protocol = if version >= V2_SINCE { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let transactional_id = request.transactional_id.clone();
    let committed = commit_existing(&image, as_commit(request), version >= TOPIC_IDS_SINCE, |request| {
        let shard = match state.groups.shard_of(&image, &request.group_id) {
            Ok(shard) => shard,
            Err(code) => return HandlerResponse::Now(Err(code)),
        };
        let partitions = vec![shard.partition().clone()];
        let verified = state.verifier.verify(&image, &transactional_id, producer, protocol, partitions);
        let client = client.clone();
        verified.and_then(move |mut verified| match verified.remove(0) {
            Ok(guard) => shard.ask_to_store(
                &client,
                Request::CommitInTransaction { request, version, producer },
                guard,
            ),
            Err(code) => HandlerResponse::Now(Err(code)),
        })
    });
    committed.map(move |response| for_version(response, version))
}

fn as_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| OffsetCommitRequestPartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            committed_metadata: partition.committed_metadata,
            ..Default::default()
        });
        OffsetCommitRequestTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn for_version(response: OffsetCommitResponse, version: i16) -> TxnOffsetCommitResponse {
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let code = ErrorCode::from_code(partition.error_code).expect("the code is this broker's");
            TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: for_client(code, version).code(),
                ..Default::default()
            }
        });
        TxnOffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
            topic_id: topic.topic_id,
            ..Default::default()
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

/// A verification has the codes of a partition and of a transaction's coordinator. Producers give up after those that they do not expect
/// from a group's coordinator.
fn for_client(code: ErrorCode, version: i16) -> ErrorCode {
    let code = match code {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::NotEnoughReplicas | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::ConcurrentTransactions if version < V2_SINCE => ErrorCode::CoordinatorLoadInProgress,
        code => CODES.for_client(code, version),
    };
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOAD_IN_PROGRESS_SINCE => {
            ErrorCode::CoordinatorNotAvailable
        }
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorCode::*;
    use super::for_client;

    #[test]
    fn each_version_gets_codes_that_its_clients_know() {
        for (code, version, told) in [
            (ProducerFenced, 6, InvalidProducerEpoch),
            (TransactionAbortable, 3, InvalidTxnState),
            (TransactionAbortable, 4, TransactionAbortable),
            (ConcurrentTransactions, 1, CoordinatorNotAvailable),
            (ConcurrentTransactions, 4, CoordinatorLoadInProgress),
            (ConcurrentTransactions, 5, ConcurrentTransactions),
            (CoordinatorLoadInProgress, 1, CoordinatorNotAvailable),
            (CoordinatorLoadInProgress, 2, CoordinatorLoadInProgress),
            (NotLeaderOrFollower, 5, NotCoordinator),
            (NotEnoughReplicas, 5, CoordinatorNotAvailable),
        ] {
            assert_eq!(for_client(code, version), told, "{code:?} in version {version}");
        }
    }
}
