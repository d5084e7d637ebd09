//! StreamsGroupHeartbeat: a member of a streams group joins, stays or leaves (KIP-1071). The internal topics that the group lacks are
//! created on the way, with the member's rights.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::{Access, Right};
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_node::limits::IMPLICIT_LEADER_WAIT_MAX;
use ottla_broker_records::api::request::{Context, RawRequest};
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::error_text::error_text;
use ottla_cluster::limits::PARTITIONS_PER_REQUEST_MAX;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_groups::streams_group::{StatusCode, StreamsHeartbeat, summary};
use ottla_groups::{Reply, Request};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicResult, CreateTopicsRequest};
use ottla_protocol::generated::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;
use ottla_transport::server;

use crate::api::guard::text;
use crate::api::respond::{Respond as _, with_internal_topic};
use crate::api::topics::create_topics::create_on_the_way;

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<server::Reply, String> {
    let (client, rights) = (shards::client(raw.client_id, raw.connection), raw.call.rights);
    raw.respond(|context, request: StreamsGroupHeartbeatRequest| {
        if let Err(why) = context.state.groups.check_type("streams") {
            return HandlerResponse::Now(failed(ErrorCode::UnsupportedVersion, Some(why)));
        }
        let group_id = request.group_id.clone();
        let heartbeat = match StreamsHeartbeat::new(request, context.version) {
            Ok(heartbeat) => heartbeat,
            Err(refusal) => return HandlerResponse::Now(failed(refusal.code, refusal.message)),
        };
        let asked = with_internal_topic(
            &context.state,
            &context.connection,
            ApiKey::StreamsGroupHeartbeat,
            OFFSETS_TOPIC,
            move |state| {
                let request = Request::StreamsHeartbeat(Box::new(heartbeat));
                state.groups.ask_to_store(&state.image(), &group_id, &client, request)
            },
        );
        let context = context.clone();
        asked.and_then(move |reply| match reply {
            Ok(Reply::StreamsHeartbeat { revealed_topics, .. })
                if !may_describe(&context, rights, &revealed_topics) =>
            {
                HandlerResponse::Now(failed(ErrorCode::TopicAuthorizationFailed, text(ResourceType::Topic)))
            }
            Ok(Reply::StreamsHeartbeat { response, missing_topics, .. }) if missing_topics.is_empty() => {
                HandlerResponse::Now(*response)
            }
            Ok(Reply::StreamsHeartbeat { response, missing_topics, .. }) => {
                HandlerResponse::Later(Box::pin(async move {
                    with_details(*response, &create(&context, rights, missing_topics).await)
                }))
            }
            Ok(other) => unexpected_reply("StreamsGroupHeartbeat", &other),
            Err(code) => HandlerResponse::Now(failed(code, None)),
        })
    })
}

pub(crate) fn failed(code: ErrorCode, error_message: Option<Str>) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse { error_code: code.code(), error_message, ..Default::default() }
}

fn access(context: &Context, rights: &'static [Right]) -> Option<Arc<Access>> {
    let state = &context.state;
    state.authorization.access(&context.connection, ApiKey::StreamsGroupHeartbeat, rights, || state.image())
}

/// The guard only sees the member's own topology, and a member with an earlier epoch of it may name other topics than the group's.
fn may_describe(context: &Context, rights: &'static [Right], topics: &[Str]) -> bool {
    topics.is_empty()
        || access(context, rights)
            .is_none_or(|access| topics.iter().all(|topic| access.may(ResourceType::Topic, topic)))
}

/// Creates topics as the member's own CreateTopics would, and returns what stands in the way. The heartbeat waits for that, so that a
/// member has one attempt at a time.
async fn create(
    context: &Context,
    rights: &'static [Right],
    mut topics: Arc<[CreatableTopic]>,
) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(access) = access(context, rights).filter(|access| !access.sees_cluster(Operation::Create)) {
        let may =
            |topic: &&CreatableTopic| access.may_also(Operation::Create, ResourceType::Topic, &topic.name);
        let (allowed, refused): (Vec<_>, Vec<_>) = topics.iter().partition(may);
        if !refused.is_empty() {
            let names = summary(refused.iter().map(|topic| &topic.name));
            problems.push(format!("Unauthorized to CREATE on topics {names}."));
        }
        topics = allowed.into_iter().cloned().collect();
    }
    // The next heartbeats create what is too much for one request.
    let mut partitions = 0;
    let fitting = topics.iter().take_while(|topic| {
        let is_first = partitions == 0;
        partitions += usize::try_from(topic.num_partitions).unwrap_or(0);
        is_first || partitions <= PARTITIONS_PER_REQUEST_MAX
    });
    let request = CreateTopicsRequest {
        topics: fitting.cloned().collect(),
        timeout_ms: i32::try_from(IMPLICIT_LEADER_WAIT_MAX.as_millis()).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let results = create_on_the_way(context, ApiKey::StreamsGroupHeartbeat, request).await.topics;
    // Another member may have been faster.
    let is_there = |code| code == 0 || code == ErrorCode::TopicAlreadyExists.code();
    let failures: Vec<Str> =
        results.iter().filter(|topic| !is_there(topic.error_code)).map(failure).collect();
    if !failures.is_empty() {
        problems.push(format!("Creation failed: {}.", summary(&failures)));
    }
    problems
}

fn failure(topic: &CreatableTopicResult) -> Str {
    let code = ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError);
    format!("{} ({})", topic.name, topic.error_message.as_deref().unwrap_or(code.name())).into()
}

fn with_details(
    mut response: StreamsGroupHeartbeatResponse,
    problems: &[String],
) -> StreamsGroupHeartbeatResponse {
    let mut statuses = response.status.iter_mut().flatten();
    if let Some(status) =
        statuses.find(|status| status.status_code == StatusCode::MissingInternalTopics as i8)
    {
        let details = problems.iter().fold(status.status_detail.to_string(), |text, more| text + "; " + more);
        status.status_detail = error_text(&details);
    }
    response
}
