//! DeleteShareGroupOffsets: has a share group without members forget all about some topics.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_cluster::acl::ResourceType::{Group, Topic};
use ottla_groups::{Client, Refusal, ShareTask};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::{UNKNOWN_PARTITION, denied};
use crate::api::guard::{Guarded, Verdict, take_out};

pub(crate) fn handle(
    state: &Arc<State>,
    client: &Client,
    request: DeleteShareGroupOffsetsRequest,
    _version: i16,
) -> HandlerResponse<DeleteShareGroupOffsetsResponse> {
    let image = state.image();
    let id_of = |name: &str| image.topic_by_name(name).map(|topic| topic.id);
    let topics: Vec<_> =
        request.topics.into_iter().map(|it| (id_of(&it.topic_name), it.topic_name)).collect();
    let ids = topics.iter().filter_map(|(id, _)| *id).collect();
    let job = state.share_jobs.run(client, &request.group_id, ShareTask::Delete(Some(ids)));
    HandlerResponse::Later(Box::pin(async move {
        let done = match job.await {
            Ok(outcome) => outcome.deletions,
            Err(refusal) => return refused(refusal),
        };
        let responses = topics.into_iter().map(|(id, name)| {
            let outcome = match id.map(|id| done.get(&id)) {
                Some(Some(code)) => (*code).into(),
                Some(None) => Refusal::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "There is no offset information to delete.",
                ),
                None => Refusal::new(ErrorCode::UnknownTopicOrPartition, UNKNOWN_PARTITION),
            };
            answer(id.unwrap_or(Uuid::ZERO), name, outcome)
        });
        DeleteShareGroupOffsetsResponse { responses: responses.collect(), ..Default::default() }
    }))
}

fn answer(
    topic_id: Uuid,
    topic_name: Str,
    Refusal { code, message }: Refusal,
) -> DeleteShareGroupOffsetsResponseTopic {
    DeleteShareGroupOffsetsResponseTopic {
        topic_name,
        topic_id,
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    }
}

fn refused(Refusal { code, message }: Refusal) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse { error_code: code.code(), error_message: message, ..Default::default() }
}

impl Guarded for DeleteShareGroupOffsetsRequest {
    type Response = DeleteShareGroupOffsetsResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
        if !access.may(Group, &self.group_id) {
            return Verdict::Refused(refused(denied(Group)));
        }
        let refused = take_out(
            &mut self.topics,
            |topic| access.may(Topic, &topic.topic_name),
            |topic| answer(Uuid::ZERO, topic.topic_name, denied(Topic)),
        );
        Verdict::without(refused, !self.topics.is_empty(), |it: &mut Self::Response| &mut it.responses)
    }
}
