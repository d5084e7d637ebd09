//! Guards for requests about records, and for producers.

use std::cell::LazyCell;
use std::sync::Arc;

use ottla_cluster::acl::{Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::generated::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use ottla_protocol::generated::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData, TopicProduceResponse,
};
use ottla_protocol::wire::Str;

use crate::api::guard::{Guarded, Verdict, code, refusal, take_out};
use crate::security::authorization::Access;

const TOPIC: ResourceType = ResourceType::Topic;

/// First Produce version that names topics by id (KIP-516).
const PRODUCE_IDS_SINCE: i16 = 13;

impl Guarded for ProduceRequest {
    type Response = ProduceResponse;

    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<ProduceResponse> {
        let refuse =
            |topic: TopicProduceData, (code, text): (ErrorCode, &'static str)| TopicProduceResponse {
                partition_responses: topic
                    .partition_data
                    .iter()
                    .map(|data| PartitionProduceResponse {
                        index: data.index,
                        error_code: code.code(),
                        error_message: Some(Str::from_static(text)),
                        base_offset: -1,
                        ..Default::default()
                    })
                    .collect(),
                // The response may have to wait, and must not keep the request's frame in memory meanwhile.
                name: topic.name.detached(),
                topic_id: topic.topic_id,
                ..Default::default()
            };
        if let Some(id) = &self.transactional_id
            && !access.may(ResourceType::TransactionalId, id)
        {
            let all = std::mem::take(&mut self.topic_data).into_iter();
            let why = refusal(ResourceType::TransactionalId);
            let responses = all.map(|topic| refuse(topic, why)).collect();
            return Verdict::Refused(ProduceResponse { responses, ..Default::default() });
        }
        // This searches all entries, so it is evaluated at most once per request.
        let writes_to_some = LazyCell::new(|| access.sees_any(TOPIC, Operation::Write));
        let may_write = |topic: &TopicProduceData| match version >= PRODUCE_IDS_SINCE {
            // The handler uses the same metadata, and will not find the topic either. But it remembers batches that arrive before their
            // topic: only for clients that may write to some topic.
            true => {
                access.may_by_id(&topic.topic_id)
                    || access.name_of(&topic.topic_id).is_none() && *writes_to_some
            }
            false => access.may(TOPIC, &topic.name),
        };
        let refused = take_out(&mut self.topic_data, may_write, |topic| {
            let why = access.topic_refusal(&topic.topic_id);
            refuse(topic, why)
        });
        Verdict::without(refused, !self.topic_data.is_empty(), |response: &mut Self::Response| {
            &mut response.responses
        })
    }
}

impl Guarded for ListOffsetsRequest {
    type Response = ListOffsetsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ListOffsetsResponse> {
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(TOPIC, &topic.name),
            |topic| ListOffsetsTopicResponse {
                partitions: topic
                    .partitions
                    .iter()
                    .map(|asked| ListOffsetsPartitionResponse {
                        partition_index: asked.partition_index,
                        error_code: code(TOPIC),
                        ..Default::default()
                    })
                    .collect(),
                name: topic.name,
                ..Default::default()
            },
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for OffsetForLeaderEpochRequest {
    type Response = OffsetForLeaderEpochResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<OffsetForLeaderEpochResponse> {
        if access.is_broker() == Some(true) {
            return Verdict::Allowed;
        }
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(TOPIC, &topic.topic),
            |topic| OffsetForLeaderTopicResult {
                partitions: topic
                    .partitions
                    .iter()
                    .map(|asked| EpochEndOffset {
                        partition: asked.partition,
                        error_code: code(TOPIC),
                        ..Default::default()
                    })
                    .collect(),
                topic: topic.topic,
                ..Default::default()
            },
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for DeleteRecordsRequest {
    type Response = DeleteRecordsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DeleteRecordsResponse> {
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(TOPIC, &topic.name),
            |topic| DeleteRecordsTopicResult {
                partitions: topic
                    .partitions
                    .iter()
                    .map(|asked| DeleteRecordsPartitionResult {
                        partition_index: asked.partition_index,
                        low_watermark: -1,
                        error_code: code(TOPIC),
                        ..Default::default()
                    })
                    .collect(),
                // The response may have to wait, and must not keep the request's frame in memory meanwhile.
                name: topic.name.detached(),
                ..Default::default()
            },
        );
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

impl Guarded for InitProducerIdRequest {
    type Response = InitProducerIdResponse;

    /// A client that may write to some topic may also do so idempotently (KIP-679).
    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<InitProducerIdResponse> {
        let kind = match &self.transactional_id {
            Some(id) if !access.may(ResourceType::TransactionalId, id) => ResourceType::TransactionalId,
            None if !access.sees_any(TOPIC, Operation::Write) && !access.may_cluster() => {
                ResourceType::Cluster
            }
            Some(_) | None => return Verdict::Allowed,
        };
        Verdict::Refused(InitProducerIdResponse {
            error_code: code(kind),
            producer_epoch: -1,
            ..Default::default()
        })
    }
}
