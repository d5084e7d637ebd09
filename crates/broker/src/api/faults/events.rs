//! The events of ManageFaults: passes each to the coordinator or controller that it is about. None creates anything, not even an
//! internal topic.

use std::sync::Arc;

use ottla_broker_coordination::shards;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::TopicImage;
use ottla_cluster::topic_name::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ottla_cluster::transactions;
use ottla_controller::NEXT_IN_SYNC;
use ottla_groups::{self as groups, Client, Disturbance, Refusal};
use ottla_protocol::field_values::fault_event;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::generated::manage_faults::{FaultEvent, ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;
use tokio::time::{Instant, sleep};

use crate::api::transactions::next_producer;
use crate::limits::{FAULT_EVENT_PAUSE, FAULT_EVENT_WAIT_MAX};

const ALL_PARTITIONS: i32 = -1;

/// Sentences about what has begun.
type Begun = Result<Vec<Str>, Refusal>;

/// Waits for a coordinator that moves or loads: callers over HTTP have no client that would ask again.
pub(super) async fn start(state: &Arc<State>, request: &ManageFaultsRequest) -> ManageFaultsResponse {
    let deadline = Instant::now() + FAULT_EVENT_WAIT_MAX;
    loop {
        match attempt(state, request).await {
            Ok(done) => {
                if !request.forwarded {
                    tracing::info!(?done, "an event was started as a fault");
                }
                return ManageFaultsResponse { done, ..Default::default() };
            }
            Err(refusal) if is_passing(refusal.code) && !request.forwarded && Instant::now() < deadline => {
                sleep(FAULT_EVENT_PAUSE).await;
            }
            Err(Refusal { code, message }) => {
                let error_message = message.or_else(|| Some(Str::from_static(code.description())));
                return ManageFaultsResponse { error_code: code.code(), error_message, ..Default::default() };
            }
        }
    }
}

fn is_passing(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::ConcurrentTransactions
    )
}

async fn attempt(state: &Arc<State>, request: &ManageFaultsRequest) -> Begun {
    let invalid = |text: &str| Err(Refusal::new(ErrorCode::InvalidRequest, text));
    let Some(FaultEvent { kind, target, member_id, partition_index, .. }) = &request.event else {
        return invalid("the request has no event");
    };
    if target.is_empty() {
        return invalid("the name of the group, transactional id or topic is empty");
    }
    match (kind.as_str(), member_id, *partition_index) {
        (fault_event::REBALANCE, None, ALL_PARTITIONS) => {
            disturb(state, request, target, Disturbance::Rebalance).await
        }
        (fault_event::EXPIRE_MEMBER, _, ALL_PARTITIONS) => {
            disturb(state, request, target, Disturbance::ExpireMember(member_id.clone())).await
        }
        (fault_event::FENCE, None, ALL_PARTITIONS) => fence(state, request, target).await,
        (fault_event::MOVE_LEADER, None, partition) => move_leader(state, target, partition).await,
        (
            fault_event::REBALANCE
            | fault_event::EXPIRE_MEMBER
            | fault_event::FENCE
            | fault_event::MOVE_LEADER,
            ..,
        ) => invalid("only expire-member takes a member, and only move-leader a partition"),
        _ => invalid("the event is none of rebalance, expire-member, fence and move-leader"),
    }
}

async fn disturb(state: &State, request: &ManageFaultsRequest, id: &Str, disturbance: Disturbance) -> Begun {
    let image = state.image();
    let unknown = || Refusal::new(ErrorCode::GroupIdNotFound, format!("group {id} does not exist"));
    let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or_else(unknown)?;
    if let Some(broker) = other_leader(state, topic, shards::groups::partition_in(topic, id)) {
        return forward(state, broker, request).await;
    }
    let request = groups::Request::Disturb { group_id: id.detached(), disturbance };
    let reply = state.groups.ask_to_store(&image, id, &Client::default(), request);
    match reply.ready().await? {
        groups::Reply::Disturbed(said) => Ok(vec![said?.into()]),
        other => shards::groups::unexpected_reply("ManageFaults", &other),
    }
}

async fn fence(state: &Arc<State>, request: &ManageFaultsRequest, id: &Str) -> Begun {
    let image = state.image();
    let unknown =
        || Refusal::new(ErrorCode::TransactionalIdNotFound, format!("transactional id {id} does not exist"));
    let topic = image.topic_by_name(TRANSACTIONS_TOPIC).ok_or_else(unknown)?;
    if let Some(broker) = other_leader(state, topic, shards::transactions::partition_in(topic, id)) {
        return forward(state, broker, request).await;
    }
    let transactional_id = id.detached();
    let fence =
        move |spare_id| transactions::Request::Fence { transactional_id: transactional_id.clone(), spare_id };
    match next_producer::ask(state, fence).ready().await {
        Ok(next) => {
            Ok(vec![format!("transactional id {id} is fenced: its epoch is {} now", next.epoch).into()])
        }
        Err(ErrorCode::TransactionalIdNotFound) => Err(unknown()),
        Err(code) => Err(code.into()),
    }
}

/// The leader of a partition, unless that is this broker or there is none.
fn other_leader(state: &State, topic: &TopicImage, index: i32) -> Option<BrokerId> {
    let leader = topic.partition(index)?.leader;
    (leader.0 >= 0 && leader.0 != state.config.node_id).then_some(leader)
}

async fn forward(state: &State, broker: BrokerId, request: &ManageFaultsRequest) -> Begun {
    if request.forwarded {
        return Err(ErrorCode::NotCoordinator.into());
    }
    let silent = format!("the coordinator, broker {}, does not answer", broker.0);
    let response = state.faults.ask(broker, request.clone()).await;
    let response = response.ok_or_else(|| Refusal::new(ErrorCode::BrokerNotAvailable, silent))?;
    match code_of(response.error_code) {
        ErrorCode::None => Ok(response.done),
        code => Err(Refusal { code, message: response.error_message }),
    }
}

/// Fails only if nothing has moved: whoever asked again would move the others twice.
async fn move_leader(state: &State, name: &Str, partition: i32) -> Begun {
    let unknown = |text: String| Refusal::new(ErrorCode::UnknownTopicOrPartition, text);
    let image = state.image();
    let topic = image.topic_by_name(name).ok_or_else(|| unknown(format!("topic {name} does not exist")))?;
    let indexes = topic.partitions().map(|(index, _)| index);
    let partitions: Vec<i32> =
        indexes.filter(|index| [ALL_PARTITIONS, *index].contains(&partition)).collect();
    if partitions.is_empty() {
        return Err(unknown(format!("topic {name} has no partition {partition}")));
    }
    let named = TopicPartitions { topic: name.detached(), partitions, ..Default::default() };
    let topic_partitions = Some(vec![named]);
    let request = ElectLeadersRequest { election_type: NEXT_IN_SYNC, topic_partitions, ..Default::default() };
    let response = state.controller.decide(&request).await;
    let topics = response.replica_election_results;
    let results: Vec<_> = topics.into_iter().flat_map(|topic| topic.partition_result).collect();
    match results.first() {
        None => Err(code_of(response.error_code).into()),
        Some(first) if results.iter().all(|result| result.error_code != 0) => {
            Err(Refusal { code: code_of(first.error_code), message: first.error_message.clone() })
        }
        Some(_) => Ok(results.into_iter().filter_map(|result| result.error_message).collect()),
    }
}

fn code_of(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}
