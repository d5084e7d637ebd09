//! The mock broker's part in transactions. It checks nothing: it notes each request, and refuses what the test says.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::find_coordinator::FindCoordinatorResponse;
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::records::BatchHeader;

use crate::mock_broker::{BrokerState, Call, TOPIC};

pub const ID: &str = "writer";
/// The transaction that ends in this epoch gives the producer another id.
const EPOCH_MAX: i16 = i16::MAX - 1;

#[derive(Default)]
pub struct TransactionCoordinator {
    /// The finalized `transaction.version`.
    pub level: i16,
    /// The epoch that a new producer gets.
    pub first_epoch: i16,
    /// The requests as text, with producer id and epoch as `7/0`.
    pub requests: Vec<String>,
    /// The first is the answer to the next request of its API.
    pub refusals: VecDeque<(ApiKey, ErrorCode)>,
    /// Requests of this API are told to try again, and are only counted.
    pub stalled: Option<ApiKey>,
    pub stalls: usize,
}

impl BrokerState {
    pub fn with_transactions(mut self, level: i16) -> BrokerState {
        self.served.extend([
            (ApiKey::InitProducerId, 0, 5),
            (ApiKey::AddPartitionsToTxn, 0, 5),
            (ApiKey::AddOffsetsToTxn, 0, 4),
            (ApiKey::TxnOffsetCommit, 0, 5),
            (ApiKey::EndTxn, 0, 5),
        ]);
        self.transactions = Some(TransactionCoordinator { level, ..TransactionCoordinator::default() });
        self
    }
}

impl TransactionCoordinator {
    /// The response to a request about transactions; `None` for other requests.
    pub fn answer(&mut self, call: &mut Call) -> Option<Bytes> {
        Some(match call.api {
            ApiKey::FindCoordinator => {
                let (_, code) = self.refusals.pop_front_if(|(api, _)| *api == call.api)?;
                let error_message = Some("transactions are off".into());
                call.frame(&FindCoordinatorResponse {
                    error_code: code.code(),
                    error_message,
                    ..Default::default()
                })
            }
            ApiKey::InitProducerId => {
                let request: InitProducerIdRequest = call.read();
                let id = request.transactional_id.unwrap();
                let error_code = self.note(call, &id, (request.producer_id, request.producer_epoch), "");
                let producer_epoch =
                    if request.producer_id < 0 { self.first_epoch } else { request.producer_epoch + 1 };
                call.frame(&InitProducerIdResponse {
                    error_code,
                    producer_id: 7,
                    producer_epoch,
                    ..Default::default()
                })
            }
            ApiKey::AddPartitionsToTxn => {
                let request: AddPartitionsToTxnRequest = call.read();
                let producer = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
                let text = format!("{:?}", request.v3_and_below_topics[0].partitions);
                let partition_error_code =
                    self.note(call, &request.v3_and_below_transactional_id, producer, &text);
                let partition =
                    AddPartitionsToTxnPartitionResult { partition_error_code, ..Default::default() };
                let topic = AddPartitionsToTxnTopicResult {
                    name: TOPIC.into(),
                    results_by_partition: vec![partition],
                    ..Default::default()
                };
                call.frame(&AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: vec![topic],
                    ..Default::default()
                })
            }
            ApiKey::AddOffsetsToTxn => {
                let request: AddOffsetsToTxnRequest = call.read();
                let producer = (request.producer_id, request.producer_epoch);
                let error_code = self.note(call, &request.transactional_id, producer, &request.group_id);
                call.frame(&AddOffsetsToTxnResponse { error_code, ..Default::default() })
            }
            ApiKey::TxnOffsetCommit => self.commit_offsets(call),
            ApiKey::Produce => self.produce(call),
            ApiKey::EndTxn => {
                let request: EndTxnRequest = call.read();
                let (id, epoch) = (request.producer_id, request.producer_epoch);
                let text = if request.committed { "commit" } else { "abort" };
                let error_code = self.note(call, &request.transactional_id, (id, epoch), text);
                let (producer_id, producer_epoch) =
                    if epoch == EPOCH_MAX { (id + 1, 0) } else { (id, epoch + 1) };
                call.frame(&EndTxnResponse { error_code, producer_id, producer_epoch, ..Default::default() })
            }
            _ => return None,
        })
    }

    fn commit_offsets(&mut self, call: &mut Call) -> Bytes {
        let request: TxnOffsetCommitRequest = call.read();
        let text = format!(
            "offset {} by {} in generation {} as {}",
            request.topics[0].partitions[0].committed_offset,
            request.member_id,
            request.generation_id_or_member_epoch,
            request.group_instance_id.unwrap(),
        );
        let error_code =
            self.note(call, &request.transactional_id, (request.producer_id, request.producer_epoch), &text);
        let partitions = vec![TxnOffsetCommitResponsePartition { error_code, ..Default::default() }];
        let topic = TxnOffsetCommitResponseTopic { name: TOPIC.into(), partitions, ..Default::default() };
        call.frame(&TxnOffsetCommitResponse { topics: vec![topic], ..Default::default() })
    }

    fn produce(&mut self, call: &mut Call) -> Bytes {
        let request: ProduceRequest = call.read();
        let topic = &request.topic_data[0];
        let header = BatchHeader::parse(topic.partition_data[0].records.as_bytes().unwrap()).unwrap();
        let kind = if header.attributes.is_transactional() { "" } else { "outside the transaction: " };
        let text = format!("{kind}{}..{}", header.base_sequence, header.base_sequence + header.records_count);
        let producer = (header.producer_id.0, header.producer_epoch);
        let error_code = self.note(call, request.transactional_id.as_ref().unwrap(), producer, &text);
        let topic = TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: vec![PartitionProduceResponse { error_code, ..Default::default() }],
            ..Default::default()
        };
        call.frame(&ProduceResponse { responses: vec![topic], ..Default::default() })
    }

    /// Notes a request, and returns the error code of its answer.
    fn note(&mut self, call: &Call, id: &str, (producer_id, epoch): (i64, i16), text: &str) -> i16 {
        assert_eq!(id, ID);
        if self.stalled == Some(call.api) {
            self.stalls += 1;
            return ErrorCode::ConcurrentTransactions.code();
        }
        let line = format!("{:?} v{} {producer_id}/{epoch} {text}", call.api, call.version);
        self.requests.push(line.trim_end().to_owned());
        self.refusals.pop_front_if(|(api, _)| *api == call.api).map_or(0, |(_, code)| code.code())
    }
}
