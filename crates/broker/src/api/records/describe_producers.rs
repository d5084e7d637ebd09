//! DescribeProducers: lists the producers that a partition remembers, and where their open transactions began (KIP-664).

use std::collections::HashSet;
use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_records::api::request::Context;
use ottla_cluster::acl::ResourceType;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicRequest,
    TopicResponse,
};
use ottla_storage::producers::ProducerView;

use crate::api::guard::{Guarded, Verdict, refusal, take_out};
use crate::limits::DESCRIBED_PRODUCERS_MAX;

impl Guarded for DescribeProducersRequest {
    type Response = DescribeProducersResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<DescribeProducersResponse> {
        let (code, text) = refusal(ResourceType::Topic);
        let refuse = |topic: TopicRequest| TopicResponse {
            partitions: topic
                .partition_indexes
                .iter()
                .map(|&index| failed(index, code, Some(text)))
                .collect(),
            name: topic.name,
            ..Default::default()
        };
        let refused =
            take_out(&mut self.topics, |topic| access.may(ResourceType::Topic, &topic.name), refuse);
        Verdict::without(refused, !self.topics.is_empty(), |response: &mut Self::Response| {
            &mut response.topics
        })
    }
}

/// A partition that is named repeatedly is described once. Those behind a full response get an error after which clients ask again.
pub(crate) fn handle(
    Context { state, .. }: &Context,
    request: &DescribeProducersRequest,
) -> DescribeProducersResponse {
    let (image, now_ms) = (state.image(), now_ms());
    let (mut seen, mut described) = (HashSet::new(), 0);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let distinct = topic.partition_indexes.iter().filter(|&&index| seen.insert((&topic.name, index)));
        let partitions = distinct.map(|&index| {
            if described >= DESCRIBED_PRODUCERS_MAX {
                let text = "the response is full: ask for fewer partitions at once";
                return failed(index, ErrorCode::RequestTimedOut, Some(text));
            }
            let partition = state.partitions.partition_by_name(&image, &topic.name, index);
            match partition.and_then(|found| found.active_producers(now_ms).map_err(|error| error.code())) {
                Ok(producers) => {
                    described += producers.len();
                    let active_producers = producers.iter().map(producer_state).collect();
                    PartitionResponse { partition_index: index, active_producers, ..Default::default() }
                }
                Err(code) => failed(index, code, None),
            }
        });
        let partitions = partitions.collect();
        topics.push(TopicResponse { name: topic.name.clone(), partitions, ..Default::default() });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

fn producer_state(producer: &ProducerView) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_first_offset.map_or(-1, |offset| offset.0),
        ..Default::default()
    }
}

fn failed(partition_index: i32, code: ErrorCode, text: Option<&str>) -> PartitionResponse {
    let error_message = text.map(Into::into);
    PartitionResponse { partition_index, error_code: code.code(), error_message, ..Default::default() }
}
