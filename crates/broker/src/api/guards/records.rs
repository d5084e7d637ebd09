//! Guards for requests about records, and for producers.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_cluster::acl::{Operation, ResourceType};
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

use crate::api::guard::{Guarded, Verdict, code, take_out};

const TOPIC: ResourceType = ResourceType::Topic;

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
