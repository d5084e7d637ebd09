//! Rules and events as JSON. What their values mean is checked where ManageFaults is served.

use ottla_protocol::field_values::fault_event;
use ottla_protocol::generated::manage_faults::{FaultEvent, FaultRule};
use ottla_protocol::wire::Str;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with \"action\"")]
struct Rule {
    action: String,
    error: Option<String>,
    delay_ms: Option<u64>,
    api: Option<String>,
    topic: Option<String>,
    group: Option<String>,
    client_id: Option<String>,
    transactional_id: Option<String>,
    after: Option<u64>,
    times: Option<u64>,
}

#[derive(Deserialize)]
#[serde(
    tag = "event",
    rename_all = "kebab-case",
    deny_unknown_fields,
    expecting = "an object with \"event\""
)]
enum Event {
    Rebalance { group: String },
    ExpireMember { group: String, member: Option<String> },
    Fence { transactional_id: String },
    MoveLeader { topic: String, partition: Option<u32> },
}

pub(super) fn read_rule(body: &[u8]) -> serde_json::Result<FaultRule> {
    let rule: Rule = serde_json::from_slice(body)?;
    let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    Ok(FaultRule {
        action: rule.action.as_str().into(),
        error: text(rule.error.as_deref()),
        delay_ms: rule.delay_ms.map_or(0, signed),
        api: text(rule.api.as_deref()),
        topic: text(rule.topic.as_deref()),
        group: text(rule.group.as_deref()),
        client_id: text(rule.client_id.as_deref()),
        transactional_id: text(rule.transactional_id.as_deref()),
        after: rule.after.map_or(0, signed),
        times: rule.times.map_or(-1, signed),
        ..Default::default()
    })
}

pub(super) fn read_event(body: &[u8]) -> serde_json::Result<FaultEvent> {
    let (kind, target, member, partition) = match serde_json::from_slice(body)? {
        Event::Rebalance { group } => (fault_event::REBALANCE, group, None, None),
        Event::ExpireMember { group, member } => (fault_event::EXPIRE_MEMBER, group, member, None),
        Event::Fence { transactional_id } => (fault_event::FENCE, transactional_id, None, None),
        Event::MoveLeader { topic, partition } => (fault_event::MOVE_LEADER, topic, None, partition),
    };
    Ok(FaultEvent {
        kind: Str::from_static(kind),
        target: target.as_str().into(),
        member_id: text(member.as_deref()),
        partition_index: partition.map_or(-1, |index| i32::try_from(index).unwrap_or(i32::MAX)),
        ..Default::default()
    })
}

pub(super) fn of_rule(rule: &FaultRule) -> Value {
    json!({
        "id": rule.id,
        "action": &*rule.action,
        "error": rule.error.as_deref(),
        "delay_ms": (&*rule.action == "delay").then_some(rule.delay_ms),
        "api": rule.api.as_deref(),
        "topic": rule.topic.as_deref(),
        "group": rule.group.as_deref(),
        "client_id": rule.client_id.as_deref(),
        "transactional_id": rule.transactional_id.as_deref(),
        "after": rule.after,
        "times": u64::try_from(rule.times).ok(),
        "hits": rule.hits,
    })
}

fn text(text: Option<&str>) -> Option<Str> {
    text.map(Str::from)
}
