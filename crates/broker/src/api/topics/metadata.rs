//! Metadata: lists brokers, and topics with their partitions and leaders. Creates topics on first use where that is allowed.

use std::collections::HashSet;
use std::time::Duration;

use ottla_broker_clients::limits::OBSERVED_REFUSALS_MAX;
use ottla_broker_clients::security::authorized_operations;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::leaders::LeaderView;
use ottla_broker_records::api::redirects::Redirect;
use ottla_broker_records::api::request::{Context, RawRequest, STALE};
use ottla_broker_records::api::state::{NodeEndpoint, State};
use ottla_broker_replicas::partitions::standing::has_stale_leaders;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::topic_name::{OFFSETS_TOPIC, is_internal, validate_topic_name};
use ottla_protocol::generated::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker, MetadataResponseTopic,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;
use ottla_transport::server::Reply;

use crate::api::respond::Respond as _;
use crate::api::topics::create_topics::auto_create;

/// First version in which topics may be requested by id.
const TOPIC_IDS_SINCE: i16 = 10;
/// First version that distinguishes a leader without the client's listener from a missing leader.
const LISTENER_NOT_FOUND_SINCE: i16 = 6;
/// How long a response without brokers and topics waits for a broker to serve.
const FIRST_BROKER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The requested topics that must be created first.
fn wants_creation(state: &State, image: &MetadataImage, request: &MetadataRequest) -> Vec<Str> {
    let allowed = state.config.auto_create_topics_enable && request.allow_auto_topic_creation;
    let Some(topics) = request.topics.as_ref().filter(|_| allowed) else { return Vec::new() };
    let by_name =
        topics.iter().filter(|topic| topic.topic_id.is_zero()).filter_map(|topic| topic.name.as_ref());
    by_name.filter(|name| image.topic_by_name(name).is_none() && is_made_on_use(name)).cloned().collect()
}

/// Whether a topic is created on first use. Those for the state of transactions and share groups are not: they exist only once
/// a coordinator for them is needed.
fn is_made_on_use(name: &str) -> bool {
    validate_topic_name(name).is_ok() && (name == OFFSETS_TOPIC || !is_internal(name))
}

/// Checks the client's rights by the same metadata image that the response is made from. A newer image may lack a topic, and a client that
/// may only describe it would cause it to be created again.
pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let is_isolated = raw.state.controller.is_isolated();
    let redirect = is_isolated.then(|| raw.state.redirects.handle_metadata(&raw.call)).flatten();
    match &redirect {
        None => raw.check_not_stale(|state| has_stale_leaders(&state.partitions.topics))?,
        Some(Redirect::HideLeaders | Redirect::Detour(_)) => {}
        Some(Redirect::Close) => return Err(STALE.to_owned()),
    }
    let (image, context, amending) = (raw.state.image(), raw.context(), raw.context());
    raw.respond_as_of(
        &image,
        |request| match redirect {
            None => handle(context, &image, request),
            Some(_) => HandlerResponse::Now(describe(&context, &image, &request, redirect)),
        },
        move |response| list_self_if_none(&amending, response),
    )
}

/// Answers Metadata, immediately unless topics must be created. `image` is the one by which the client's rights were checked: with a newer
/// one, a topic that was deleted since would be created again without a right to do so.
pub(crate) fn handle(
    context: Context,
    image: &MetadataImage,
    request: MetadataRequest,
) -> HandlerResponse<MetadataResponse> {
    let missing = wants_creation(&context.state, image, &request);
    if missing.is_empty() {
        let response = describe(&context, image, &request, None);
        if response.brokers.is_empty() && response.topics.is_empty() && context.state.controller.is_starting()
        {
            return HandlerResponse::Later(Box::pin(await_first_broker(context, response)));
        }
        return HandlerResponse::Now(response);
    }
    // As in Kafka, a topic that could not be created is reported as unknown, whatever the controller's error: clients retry after that
    // code, while some fail after others.
    HandlerResponse::Later(Box::pin(async move {
        auto_create(&context, missing).await;
        describe(&context, &context.state.image(), &request, None)
    }))
}

/// Completes an empty response once a broker serves. librdkafka retries such a response only for a moment,
/// which a cluster that starts on slow disks exceeds; its admin client then never finds the controller.
async fn await_first_broker(context: Context, empty: MetadataResponse) -> MetadataResponse {
    let (Context { state, connection, .. }, mut images) = (&context, context.state.controller.images());
    let has_broker = images.wait_for(|image| image.brokers().any(|broker| !broker.fenced));
    // After a timeout the response stays empty.
    tokio::time::timeout(FIRST_BROKER_WAIT_MAX, has_broker).await.ok();
    let brokers = state.endpoints(&state.image(), connection.listener());
    let controller_id = state.told_controller(&brokers);
    MetadataResponse { controller_id, brokers: brokers.into_iter().map(listed_broker).collect(), ..empty }
}

fn describe(
    context: &Context,
    image: &MetadataImage,
    request: &MetadataRequest,
    redirect: Option<Redirect>,
) -> MetadataResponse {
    let Context { ref state, ref connection, version, .. } = *context;
    let mut brokers = state.endpoints(image, connection.listener());
    let isolated_leader = redirect.map(|redirect| match redirect {
        Redirect::HideLeaders | Redirect::Close => -1,
        Redirect::Detour(broker) => {
            let id = broker.id;
            // A broker that is fenced according to this metadata may have returned.
            if let Err(place) = brokers.binary_search_by_key(&id, |listed| listed.id) {
                brokers.insert(place, broker);
            }
            id.0
        }
    });
    let leaders = LeaderView::new(state, image)
        .with_isolated_leader(isolated_leader)
        .with_zone(state.zones.for_routing(connection, ""));
    let unreachable = match version {
        LISTENER_NOT_FOUND_SINCE.. => ErrorCode::ListenerNotFound,
        _ => ErrorCode::LeaderNotAvailable,
    };
    let found = |topic: &TopicImage| MetadataResponseTopic {
        name: Some((&*topic.name).into()),
        topic_id: topic.id,
        is_internal: is_internal(&topic.name),
        partitions: leaders.partitions(
            state.partitions.topics.get(topic.id).as_deref(),
            topic,
            &brokers,
            unreachable,
        ),
        ..Default::default()
    };
    let mut topics: Vec<_> = match &request.topics {
        None => image.topics().map(|topic| found(topic)).collect(),
        Some(topics) => {
            // As in Kafka, a topic that is named repeatedly is described once: otherwise a few bytes could request any number of copies. If
            // there is an id, the name is ignored.
            let mut seen = HashSet::new();
            let distinct = topics.iter().filter(|asked| {
                let name = asked.name.as_ref().filter(|_| asked.topic_id.is_zero());
                seen.insert((name, asked.topic_id))
            });
            distinct.map(|asked| look_up(image, asked, version, found)).collect()
        }
    };
    // One more than fits, so that the overflow is noted.
    let missing = topics.iter().filter(|topic| topic.error_code != 0 && topic.topic_id.is_zero());
    for name in missing.filter_map(|topic| topic.name.as_ref()).take(OBSERVED_REFUSALS_MAX + 1) {
        state.observations.refused(
            connection.id(),
            ApiKey::Metadata,
            ErrorCode::UnknownTopicOrPartition,
            name,
        );
    }
    if request.include_topic_authorized_operations {
        for topic in topics.iter_mut().filter(|topic| topic.error_code == 0) {
            topic.topic_authorized_operations = authorized_operations::TOPIC;
        }
    }
    let mut response = MetadataResponse {
        cluster_id: Some(state.cluster_id.as_str().into()),
        controller_id: state.told_controller(&brokers),
        brokers: brokers.into_iter().map(listed_broker).collect(),
        cluster_authorized_operations: authorized_operations::if_asked(
            request.include_cluster_authorized_operations,
            authorized_operations::CLUSTER,
        ),
        topics,
        ..Default::default()
    };
    list_self_if_none(context, &mut response);
    response
}

/// All brokers can be fenced, for example while a whole cluster starts. After a response with topics but no brokers, librdkafka forgets
/// every address, including the bootstrap servers, and never connects again. It retries after a response that has neither.
fn list_self_if_none(Context { state, connection, .. }: &Context, response: &mut MetadataResponse) {
    if response.brokers.is_empty() && !response.topics.is_empty() {
        let registered = state.all_endpoints(&state.image(), connection.listener());
        let own = registered.into_iter().find(|broker| broker.id.0 == state.config.node_id);
        response.brokers.extend(own.map(listed_broker));
    }
}

fn listed_broker(broker: NodeEndpoint) -> MetadataResponseBroker {
    MetadataResponseBroker {
        node_id: broker.id.0,
        host: broker.host.into(),
        port: broker.port,
        rack: broker.rack.map(Into::into),
        ..Default::default()
    }
}

fn look_up(
    image: &MetadataImage,
    asked: &MetadataRequestTopic,
    version: i16,
    found: impl Fn(&TopicImage) -> MetadataResponseTopic,
) -> MetadataResponseTopic {
    if version >= TOPIC_IDS_SINCE && !asked.topic_id.is_zero() {
        return match image.topic_by_id(&asked.topic_id) {
            Some(topic) => found(topic),
            None => MetadataResponseTopic {
                error_code: ErrorCode::UnknownTopicId.code(),
                topic_id: asked.topic_id,
                // Versions below 12 have no null here.
                name: (version < 12).then(Str::default),
                ..Default::default()
            },
        };
    }
    let name = asked.name.clone().unwrap_or_default();
    match image.topic_by_name(&name) {
        Some(topic) => found(topic),
        None => {
            let error_code = code_of_unknown(&name).code();
            MetadataResponseTopic { error_code, name: Some(name), ..Default::default() }
        }
    }
}

/// The error code for a topic that does not exist.
#[must_use]
pub(crate) fn code_of_unknown(name: &str) -> ErrorCode {
    match validate_topic_name(name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}
