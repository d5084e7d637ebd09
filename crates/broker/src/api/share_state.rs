//! InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and ReadShareGroupStateSummary: what
//! other brokers ask of a share coordinator.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::share::state_messages::{ByTopic, StateRequest};
use ottla_broker_records::api::request::{Context, Serve};
use ottla_cluster::acl::ResourceType;
use ottla_cluster::share::SharePartitionKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_share_group_state::DeleteShareGroupStateRequest;
use ottla_protocol::generated::initialize_share_group_state::InitializeShareGroupStateRequest;
use ottla_protocol::generated::read_share_group_state::ReadShareGroupStateRequest;
use ottla_protocol::generated::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use ottla_protocol::generated::write_share_group_state::WriteShareGroupStateRequest;
use ottla_protocol::ids::Uuid;

use crate::api::guard::{Guarded, Verdict, refusal};
use crate::api::respond::{Respond as _, with_standing};

pub(crate) const INITIALIZE: Serve = |raw| raw.respond(handle::<InitializeShareGroupStateRequest>);
pub(crate) const READ: Serve = |raw| raw.respond(read::<ReadShareGroupStateRequest>);
pub(crate) const WRITE: Serve = |raw| raw.respond(handle::<WriteShareGroupStateRequest>);
pub(crate) const DELETE: Serve = |raw| raw.respond(handle::<DeleteShareGroupStateRequest>);
pub(crate) const SUMMARIZE: Serve = |raw| raw.respond(read::<ReadShareGroupStateSummaryRequest>);

fn read<Q: StateRequest + Send + 'static>(context: &Context, request: Q) -> HandlerResponse<Q::Answer> {
    let (state, context) = (&context.state, context.clone());
    with_standing(state, &state.share_states, move |_| handle(&context, request))
}

/// All partitions are passed to their shards at once, so that their writes share a sync. The response has the order of the request.
#[expect(clippy::needless_pass_by_value, reason = "the signature of handlers")]
fn handle<Q: StateRequest>(context: &Context, request: Q) -> HandlerResponse<Q::Answer> {
    let (image, (group_id, operations)) = (context.state.image(), request.operations());
    let asked = mapped(operations, |key, operation| match operation {
        Some(operation) => {
            let key = SharePartitionKey { group_id: group_id.clone(), topic_id: key.0, partition: key.1 };
            context.state.share_states.ask(&image, key, operation)
        }
        None => HandlerResponse::Now(Err(ErrorCode::InvalidRequest)),
    });
    let answer = Q::answer as fn(_) -> _;
    HandlerResponse::Later(Box::pin(async move {
        let mut topics = Vec::new();
        for (topic_id, partitions) in asked {
            let mut replies = Vec::new();
            for (partition, reply) in partitions {
                replies.push((partition, reply.ready().await));
            }
            topics.push((topic_id, replies));
        }
        answer(topics)
    }))
}

fn mapped<T, U>(topics: ByTopic<T>, change: impl Fn((Uuid, i32), T) -> U) -> ByTopic<U> {
    let of_topic = |(id, partitions): (_, Vec<(i32, T)>)| {
        (id, partitions.into_iter().map(|(index, it)| (index, change((id, index), it))).collect())
    };
    topics.into_iter().map(of_topic).collect()
}

macro_rules! only_for_brokers {
    ($($request:ty),*) => {$(
        impl Guarded for $request {
            type Response = <Self as StateRequest>::Answer;

            fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<Self::Response> {
                if access.may_cluster() {
                    return Verdict::Allowed;
                }
                Verdict::Refused(Self::answer(mapped(self.operations().1, |_, _| Err(refusal(ResourceType::Cluster).0))))
            }
        }
    )*};
}

only_for_brokers!(
    InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest,
    WriteShareGroupStateRequest,
    DeleteShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest
);
