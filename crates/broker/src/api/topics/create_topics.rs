//! CreateTopics, and the topics that other requests create on the way. They exist on this broker when the response is sent.

use ottla_broker_records::api::reasons::remember_refused;
use ottla_broker_records::api::request::Context;
use ottla_cluster::config::Layers;
use ottla_cluster::config::keys::broker;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_process::audit::{Changes, PendingChange, audited};
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;

use super::mutations::{EXCEEDED, EXCEEDED_TEXT, Mutations};
use crate::api::guard::take_out;

/// First version whose clients know THROTTLING_QUOTA_EXCEEDED.
const STRICT_SINCE: i16 = 6;

pub(crate) async fn handle(context: Context, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut mutations = Mutations::new(&context, context.version >= STRICT_SINCE, request.validate_only);
    let response = create(&context, &mut mutations, request).await;
    mutations.throttle();
    response
}

/// Creates topics for a request that is about something else. Its connection is needed for heartbeats or records, so it is not muted: the
/// client finds the topics missing, and asks again.
pub(crate) async fn create_on_the_way(
    context: &Context,
    api: ApiKey,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let change = audit(context, api, &request);
    audited(change, create(context, &mut Mutations::new(context, true, false), request).await)
}

fn audit(context: &Context, api: ApiKey, request: &CreateTopicsRequest) -> Option<PendingChange> {
    Changes::of(request, &|| context.state.image()).map(|changes| context.audit(api, changes))
}

/// Like [`create_on_the_way`], for topics with the broker's defaults.
pub(super) async fn auto_create(context: &Context, mut names: Vec<Str>) {
    let (mut mutations, partitions) = (Mutations::new(context, true, false), default_partitions(context));
    let mut results =
        take_out(&mut names, |name| *name == OFFSETS_TOPIC || mutations.admit(name, partitions), throttled);
    if !names.is_empty() {
        let topic =
            |name: &Str| CreatableTopic { name: name.clone(), num_partitions: -1, ..Default::default() };
        let change = audit(
            context,
            ApiKey::Metadata,
            &CreateTopicsRequest { topics: names.iter().map(topic).collect(), ..Default::default() },
        );
        let mut topics = context.controller().auto_create(names, &context.state.config.fixed).await;
        // If another client was faster, the controller reports success without a replication factor.
        for existing in topics.iter_mut().filter(|it| it.error_code == 0 && it.replication_factor <= 0) {
            existing.error_code = ErrorCode::TopicAlreadyExists.code();
        }
        let decided = audited(change, CreateTopicsResponse { topics, ..Default::default() }).topics;
        correct(&mut mutations, &decided);
        results.extend(decided);
    }
    remember_refused(&context.state, &context.connection, ApiKey::Metadata, &results);
}

fn throttled(name: Str) -> CreatableTopicResult {
    CreatableTopicResult { name, error_code: EXCEEDED, error_message: EXCEEDED_TEXT, ..Default::default() }
}

async fn create(
    context: &Context,
    mutations: &mut Mutations<'_>,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let (image, default) = (context.state.image(), default_partitions(context));
    let partitions = |topic: &CreatableTopic| match (topic.assignments.len(), topic.num_partitions) {
        _ if image.topic_by_name(&topic.name).is_some() => 0,
        (0, -1) => default,
        (0, count) => usize::try_from(count).unwrap_or(0),
        (assigned, _) => assigned,
    };
    let refuse = |topic: CreatableTopic| throttled(topic.name);
    let refused =
        take_out(&mut request.topics, |topic| mutations.admit(&topic.name, partitions(topic)), refuse);
    let mut response = context.controller().create_topics(request).await;
    correct(mutations, &response.topics);
    response.topics.extend(refused);
    response
}

fn correct(mutations: &mut Mutations<'_>, results: &[CreatableTopicResult]) {
    for result in results {
        mutations.correct(&result.name, if result.error_code == 0 { result.num_partitions } else { 0 });
    }
}

/// An estimate: the controller may have another default.
fn default_partitions(context: &Context) -> usize {
    let layers = Layers { fixed: &context.state.config.fixed, ..Layers::default() };
    usize::try_from(layers.get(broker::NUM_PARTITIONS)).expect("the key is at least 1")
}
