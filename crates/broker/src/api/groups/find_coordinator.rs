//! FindCoordinator: names the broker that coordinates a group, a transactional id or a share partition.

use std::collections::HashSet;
use std::slice;

use ottla_broker_clients::limits::OBSERVED_GROUPS_MAX;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::{groups, share_state, transactions};
use ottla_broker_records::api::leaders::LeaderView;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::state::{NodeEndpoint, State};
use ottla_broker_replicas::partitions::standing::has_stale_leaders;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::topic_name::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use ottla_protocol::generated::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Str;
use ottla_transport::server::Reply;

use crate::api::respond::{Respond as _, with_internal_topic};

/// First version with several keys in a request.
const BATCHED_SINCE: i16 = 4;
/// First version with keys of share partitions.
const SHARE_SINCE: i16 = 6;
/// Key types.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// The internal topic for a key type, and which of its partitions has a key.
type Placement = (&'static str, fn(&TopicImage, &str) -> i32);

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    if let Some(detour) = raw.state.redirects.detour(&raw.call) {
        return raw.respond(move |context, request| handle_with(context, request, Some(detour)));
    }
    raw.check_not_stale(|state| {
        has_stale_leaders(&state.partitions.topics)
            || state.groups.are_isolated()
            || state.transactions.are_isolated()
            || state.share_states.are_isolated()
    })?;
    raw.respond(handle)
}

/// Answers after the internal topic has been created. A key that is named repeatedly is answered once: otherwise a few bytes could request
/// any number of copies.
pub(crate) fn handle(
    context: &Context,
    request: FindCoordinatorRequest,
) -> HandlerResponse<FindCoordinatorResponse> {
    handle_with(context, request, None)
}

/// `detour` is named instead of this broker where that is isolated.
fn handle_with(
    context: &Context,
    request: FindCoordinatorRequest,
    detour: Option<NodeEndpoint>,
) -> HandlerResponse<FindCoordinatorResponse> {
    let (state, connection, version) = (&context.state, &context.connection, context.version);
    let placement: Placement = match request.key_type {
        GROUP => (OFFSETS_TOPIC, groups::partition_in),
        TRANSACTION => (TRANSACTIONS_TOPIC, transactions::partition_in),
        SHARE if version >= SHARE_SINCE => (SHARE_STATE_TOPIC, share_state::partition_in),
        key_type => {
            let text = match key_type {
                SHARE => "keys of share partitions need version 6 of FindCoordinator",
                _ => "the key type must be 0 (group), 1 (transaction) or 2 (share)",
            };
            let refuse = |key| refused(key, ErrorCode::InvalidRequest, Some(text));
            return HandlerResponse::Now(answer(request, version, refuse));
        }
    };
    if request.key_type == GROUP {
        let keys =
            if version < BATCHED_SINCE { slice::from_ref(&request.key) } else { &request.coordinator_keys };
        keys.iter().take(OBSERVED_GROUPS_MAX).for_each(|key| state.observations.group(connection.id(), key));
    }
    let connection = connection.clone();
    with_internal_topic(state, &context.connection, ApiKey::FindCoordinator, placement.0, move |state| {
        let image = state.image();
        let leaders = LeaderView::new(state, &image).with_isolated_leader(detour.as_ref().map(|it| it.id.0));
        let mut endpoints = state.endpoints(&image, connection.listener());
        endpoints.extend(detour);
        HandlerResponse::Now(answer(request, version, |key| {
            find(state, &image, &leaders, &endpoints, placement, key)
        }))
    })
}

fn answer(
    request: FindCoordinatorRequest,
    version: i16,
    find: impl Fn(Str) -> Coordinator,
) -> FindCoordinatorResponse {
    if version >= BATCHED_SINCE {
        let mut seen = HashSet::new();
        let distinct = request.coordinator_keys.iter().filter(|key| seen.insert(*key));
        let coordinators = distinct.cloned().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let found = find(request.key);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

fn find(
    state: &State,
    image: &MetadataImage,
    leaders: &LeaderView<'_>,
    endpoints: &[NodeEndpoint],
    (topic, partition_in): Placement,
    key: Str,
) -> Coordinator {
    if topic == SHARE_STATE_TOPIC && !share_state::is_coordinator_key(&key) {
        return refused(
            key,
            ErrorCode::InvalidRequest,
            Some("the key of a share partition is GROUP:TOPIC_ID:PARTITION"),
        );
    }
    let unavailable = |key| refused(key, ErrorCode::CoordinatorNotAvailable, None);
    let Some(topic) = image.topic_by_name(topic) else { return unavailable(key) };
    let number = partition_in(topic, &key);
    let Some(partition) = topic.partition(number) else { return unavailable(key) };
    let served = state.partitions.topics.get(topic.id);
    let leader = leaders.partition(served.as_deref(), number, partition).leader_id;
    match endpoints.iter().find(|endpoint| endpoint.id.0 == leader) {
        Some(endpoint) => Coordinator {
            key,
            node_id: endpoint.id.0,
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        },
        None => unavailable(key),
    }
}

fn refused(key: Str, code: ErrorCode, text: Option<&str>) -> Coordinator {
    let error_message = text.map(Str::from);
    Coordinator { key, node_id: -1, port: -1, error_code: code.code(), error_message, ..Default::default() }
}
