//! AlterShareGroupOffsets: has a share group without members begin anew at these offsets.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::{Client, Refusal, ShareTask};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use ottla_protocol::ids::Uuid;

use super::{UNKNOWN_PARTITION, denied};
use crate::api::guard::{Guarded, Verdict, take_out};

pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: AlterShareGroupOffsetsRequest,
    _version: i16,
) -> HandlerResponse<AlterShareGroupOffsetsResponse> {
    let image = state.image();
    let id_of = |name: &str| image.topic_by_name(name).map_or(Uuid::ZERO, |topic| topic.id);
    let topics: Vec<_> = request.topics.into_iter().map(|topic| (id_of(&topic.topic_name), topic)).collect();
    let offsets = topics.iter().flat_map(|(id, topic)| {
        topic.partitions.iter().map(|it| ((*id, it.partition_index), it.start_offset))
    });
    let offsets =
        offsets.filter(|((id, index), offset)| *offset >= 0 && image.partition(*id, *index).is_some());
    let job = state.share_jobs.run(client, &request.group_id, ShareTask::Reset(offsets.collect()));
    HandlerResponse::Later(Box::pin(async move {
        let done = match job.await {
            Ok(outcome) => outcome.initializations,
            Err(refusal) => return refused(refusal),
        };
        let responses = topics.into_iter().map(|(id, topic)| {
            answer(id, topic, |asked| match done.get(&(id, asked.partition_index)) {
                _ if asked.start_offset < 0 => {
                    Refusal::new(ErrorCode::InvalidRequest, "A start offset cannot be negative.")
                }
                Some(code) => (*code).into(),
                None => Refusal::new(ErrorCode::UnknownTopicOrPartition, UNKNOWN_PARTITION),
            })
        });
        AlterShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() }
    }))
}

fn answer(
    topic_id: Uuid,
    topic: AlterShareGroupOffsetsRequestTopic,
    outcome: impl Fn(&AlterShareGroupOffsetsRequestPartition) -> Refusal,
) -> AlterShareGroupOffsetsResponseTopic {
    let partitions = topic.partitions.iter().map(|asked| {
        let Refusal { code, message } = outcome(asked);
        AlterShareGroupOffsetsResponsePartition {
            partition_index: asked.partition_index,
            error_code: code.code(),
            error_message: message,
            ..Default::default()
        }
    });
    AlterShareGroupOffsetsResponseTopic {
        partitions: partitions.collect(),
        topic_name: topic.topic_name,
        topic_id,
        ..Default::default()
    }
}

fn refused(Refusal { code, message }: Refusal) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse { error_code: code.code(), error_message: message, ..Default::default() }
}

impl Guarded for AlterShareGroupOffsetsRequest {
    type Response = AlterShareGroupOffsetsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        if !access.may(Group, &self.group_id) {
            return Verdict::Refused(refused(denied(Group)));
        }
        let refuse = |topic| answer(Uuid::ZERO, topic, |_| denied(Topic));
        let refused = take_out(&mut self.topics, |topic| access.may(Topic, &topic.topic_name), refuse);
        Verdict::without(refused, !self.topics.is_empty(), |it: &mut Self::Response| &mut it.responses)
    }
}
