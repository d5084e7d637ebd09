//! ConsumerGroupHeartbeat: a member of a consumer group joins, stays or leaves (KIP-848). Its regular expression is matched here, with its
//! rights and without the shard's lock, whenever the group's result is out of date.

use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::security::authorization::Right;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards;
use ottla_broker_coordination::shards::groups::unexpected_reply;
use ottla_broker_records::api::request::{Context, RawRequest};
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_groups::{Client, RegexMatch, Reply, Request};
use ottla_pattern::Alphabet;
use ottla_process::random;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;
use ottla_transport::server;

use crate::api::pattern::{MatchError, matching};
use crate::api::respond::{Respond as _, with_internal_topic};

type Response = ConsumerGroupHeartbeatResponse;

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<server::Reply, String> {
    let (client, rights) = (shards::client(raw.client_id, raw.connection), raw.call.rights);
    raw.respond(|context, request: ConsumerGroupHeartbeatRequest| {
        let state = &context.state;
        state.observations.group(context.connection.id(), &request.group_id);
        if let Err(why) = state.groups.check_type("consumer") {
            return HandlerResponse::Now(failed(ErrorCode::UnsupportedVersion, Some(why)));
        }
        let heartbeat = Heartbeat { context: context.clone(), rights, client, request };
        with_internal_topic(state, &context.connection, ApiKey::ConsumerGroupHeartbeat, OFFSETS_TOPIC, |_| {
            heartbeat.handle()
        })
    })
}

pub(crate) fn failed(code: ErrorCode, error_message: Option<Str>) -> Response {
    Response { error_code: code.code(), error_message, ..Default::default() }
}

struct Heartbeat {
    context: Context,
    rights: &'static [Right],
    client: Client,
    request: ConsumerGroupHeartbeatRequest,
}

impl Heartbeat {
    fn handle(self) -> HandlerResponse<Response> {
        let image = self.context.state.image();
        let authenticated_ms = self.context.connection.groups_set_ms().cast_signed();
        let outdated = self.context.state.groups.shard_of(&image, &self.request.group_id).and_then(|shard| {
            shard.read(|machine| machine.regex_to_match(&self.request, &image, authenticated_ms, now_ms()))
        });
        let regex = match outdated {
            Ok(Some(regex)) => regex,
            // An expression that need not be matched is one that the group has, and so is valid.
            Ok(None) => return self.ask(None),
            Err(code) => return HandlerResponse::Now(failed(code, None)),
        };
        // Held, so that the member's next heartbeat does not overtake this one.
        HandlerResponse::Held(Box::pin(async move {
            match self.matched(&image, regex).await {
                Ok(matched) => self.ask(Some(matched)).ready().await,
                Err(MatchError::Invalid(why)) => {
                    let why = format!("SubscribedTopicRegex is not a valid regular expression: {why}.");
                    failed(ErrorCode::InvalidRegularExpression, Some(why.into()))
                }
                Err(MatchError::Unlisted(code)) => failed(code, None),
                // The broker may just be busy: clients try again after this error.
                Err(MatchError::TookTooLong) => {
                    let why = "Matching SubscribedTopicRegex has taken too long.";
                    failed(ErrorCode::CoordinatorLoadInProgress, Some(why.into()))
                }
            }
        }))
    }

    /// The topics that match, and that the member may describe.
    async fn matched(&self, image: &Arc<MetadataImage>, regex: Str) -> Result<RegexMatch, MatchError> {
        let Context { state, connection, .. } = &self.context;
        let listed = image.clone();
        let all = move || Ok(listed.topics().map(|topic| Str::from(&*topic.name)).collect());
        let mut topics = matching(&self.context, regex.clone(), Alphabet::Ascii, all, Str::as_str).await?;
        let api = ApiKey::ConsumerGroupHeartbeat;
        if let Some(access) = state.authorization.access(connection, api, self.rights, || image.clone()) {
            let is_visible =
                move |name: &Str| access.sees(Operation::Describe, ResourceType::Topic, Some(name));
            let visible = move || topics.into_iter().filter(is_visible).collect();
            topics = state.work_queues.requests.run_blocking(connection.client(), visible).await;
        }
        Ok(RegexMatch { regex, topics, image_index: image.index() })
    }

    fn ask(self, matched: Option<RegexMatch>) -> HandlerResponse<Response> {
        let Self { context: Context { state, version, .. }, client, request, .. } = self;
        let group_id = request.group_id.clone();
        let new_member_id =
            if request.member_id.is_empty() { random::id().to_string().into() } else { Str::default() };
        let request = Request::ConsumerHeartbeat { request, version, new_member_id, matched };
        state.groups.ask_to_store(&state.image(), &group_id, &client, request).map(|reply| match reply {
            Ok(Reply::ConsumerHeartbeat(response)) => response,
            Ok(other) => unexpected_reply("ConsumerGroupHeartbeat", &other),
            Err(code) => failed(code, None),
        })
    }
}
