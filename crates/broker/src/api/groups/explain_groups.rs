//! ExplainGroups, an API of Ottla's own: explains how groups came into their current state.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::state::State;
use ottla_groups::{Client, GroupEvent, GroupExplanation, GroupShard, Silence};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::explain_groups::{
    ExplainGroupsRequest, ExplainGroupsResponse, ExplainedEvent, ExplainedGroup, ExplainedMember,
    ExplainedPartition,
};
use ottla_protocol::wire::Str;

/// Responds immediately. A group that is named repeatedly is explained once, since its events are stored compactly but take much text.
pub(crate) fn handle(
    state: &Arc<State>,
    _client: &Client,
    request: ExplainGroupsRequest,
    version: i16,
) -> HandlerResponse<ExplainGroupsResponse> {
    let mut seen = BTreeSet::new();
    let mut budget = ResponseBudget::new(&state.config);
    let distinct = request.group_ids.into_iter().filter(|group_id| seen.insert(group_id.clone()));
    let groups = distinct.map(|group_id| {
        let make = || explain(state, group_id.clone());
        let group = budget.fit(make, |group, writer| group.write(writer, version));
        group.unwrap_or_else(|why| failed(group_id, why.code(), Some(why.text())))
    });
    HandlerResponse::Now(ExplainGroupsResponse { groups: groups.collect(), ..Default::default() })
}

fn explain(state: &State, group_id: Str) -> ExplainedGroup {
    let shard = state.groups.shard_of(&state.image(), &group_id);
    let look = |machine: &GroupShard, now_ms| {
        let explanation = machine.explain(&group_id).map(|it| (it, machine.silences(&group_id, now_ms)));
        explanation.ok_or_else(|| machine.explain_expiry(&group_id).map(Box::new))
    };
    let read = shard.and_then(|shard| {
        let now_ms = shard.mono_ms();
        shard.read(|machine| look(machine, now_ms))
    });
    match read {
        Ok(Ok((explanation, silences))) => explained(group_id, explanation, silences),
        Ok(Err(expiry)) => {
            let text = Str::from_static("the group does not exist");
            let events = expiry.into_iter().map(|event| explained_event(*event)).collect();
            ExplainedGroup { events, ..failed(group_id, ErrorCode::GroupIdNotFound, Some(text)) }
        }
        Err(code) => failed(group_id, code, None),
    }
}

fn explained_event(event: GroupEvent) -> ExplainedEvent {
    ExplainedEvent {
        timestamp_ms: event.timestamp_ms,
        generation_id: event.generation,
        kind: event.kind.into(),
        member_id: event.member_id,
        client_id: event.client_id,
        text: event.text.into(),
        ..Default::default()
    }
}

fn explained(group_id: Str, explanation: GroupExplanation, silences: Vec<Silence>) -> ExplainedGroup {
    let members = silences.into_iter().map(|silence| ExplainedMember {
        member_id: silence.member_id,
        silent_ms: silence.ms.max(0),
        heartbeat_interval_ms: silence.heartbeat_interval_ms.unwrap_or(-1),
        ..Default::default()
    });
    let events = explanation.events.into_iter().map(explained_event);
    let partitions = explanation.partitions.into_iter().map(|movement| ExplainedPartition {
        reason: movement.reason().into(),
        topic: movement.topic,
        partition_index: movement.partition,
        member_id: movement.member.unwrap_or_default(),
        previous_member_id: movement.before.unwrap_or_default(),
        since_generation: movement.generation,
        commit_timestamp_ms: movement.commit_timestamp_ms.unwrap_or(-1),
        ..Default::default()
    });
    ExplainedGroup {
        group_id,
        group_state: explanation.state.into(),
        generation_id: explanation.generation,
        events: events.collect(),
        partitions: partitions.collect(),
        members: members.collect(),
        ..Default::default()
    }
}

fn failed(group_id: Str, code: ErrorCode, error_message: Option<Str>) -> ExplainedGroup {
    ExplainedGroup { group_id, error_code: code.code(), error_message, ..Default::default() }
}
