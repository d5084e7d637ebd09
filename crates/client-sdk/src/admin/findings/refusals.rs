//! Rules about what brokers refuse a group's clients: the group, a topic, or the rate that they want.

use std::collections::BTreeMap;

use ottla_protocol::generated::explain_clients::{ExplainedConnection, ExplainedRefusal};
use ottla_protocol::settings::typed::{distance, letters};

use super::evidence::{Evidence, RECENT_MS, is_foreign, is_open, is_same_client, is_within, may_be_observer};
use super::wording::{allow_read, client, command, option, seen, span, user};
use super::{Cause, Finding};
use crate::ErrorCode;
use crate::admin::RememberedError;
use crate::error::code_of;

const METADATA: i16 = 3;
/// The requests that name topics for a reader: Fetch, ListOffsets, Metadata, OffsetCommit, OffsetFetch, ShareFetch, and the heartbeats of
/// consumer, share and streams groups.
const READERS_APIS: [i16; 9] = [1, 2, METADATA, 8, 9, 78, 68, 76, 88];
/// Brokers sample positions, so that one of this age may be current.
const SAMPLED_MS: i64 = 3_000;

type Refused<'a> = (&'a ExplainedConnection, &'a ExplainedRefusal);

pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    let mut groups: Vec<Refused<'_>> = Vec::new();
    let mut denied: BTreeMap<Option<&str>, Vec<Refused<'_>>> = BTreeMap::new();
    let mut missing: BTreeMap<&str, Vec<Refused<'_>>> =
        evidence.missing_topics.iter().map(|topic| (topic.as_str(), Vec::new())).collect();
    for connection in &evidence.connections {
        for refusal in connection.refusals.iter().filter(|refusal| stands(evidence, connection, refusal)) {
            let refused = (connection, refusal);
            match (code_of(refusal.error_code), refusal.topic.as_deref()) {
                (ErrorCode::GroupAuthorizationFailed, _) => groups.push(refused),
                _ if !concerns_group(evidence, connection, refusal) => {}
                (ErrorCode::TopicAuthorizationFailed, topic)
                    if !has_read_since(evidence, connection, refusal) =>
                {
                    denied.entry(topic).or_default().push(refused);
                }
                (ErrorCode::UnknownTopicOrPartition, Some(topic)) => {
                    missing.entry(topic).or_default().push(refused)
                }
                _ => {}
            }
        }
    }
    let mut findings = Vec::from_iter(group_denied(evidence, &groups));
    findings.extend(denied.iter().map(|(topic, refused)| topic_denied(evidence, *topic, refused)));
    // Each takes a search through all names.
    let missing = missing.iter().take(super::FINDINGS_PER_CAUSE_MAX);
    findings.extend(missing.map(|(topic, refused)| topic_missing(evidence, topic, refused)));
    findings.extend(member_refused(evidence));
    findings.extend(throttled(evidence));
    findings
}

/// Whether a refusal may still hold. Brokers remember it after the right was granted or the program was corrected.
fn stands(evidence: &Evidence, connection: &ExplainedConnection, refusal: &ExplainedRefusal) -> bool {
    let has_joined_since = evidence.has_joined_within(&connection.client_id, refusal.age_ms);
    let is_last_word = !has_joined_since && evidence.members().is_empty();
    let is_recent = refusal.age_ms <= RECENT_MS;
    match code_of(refusal.error_code) {
        ErrorCode::GroupAuthorizationFailed => is_last_word || (is_recent && !has_joined_since),
        // Brokers report only topics that are still missing, and clients ask for them rarely.
        ErrorCode::UnknownTopicOrPartition => is_last_word || is_open(connection),
        _ => is_last_word || (is_recent && is_open(connection)),
    }
}

/// Whether a topic was refused to a client of this group, and not to a program that shares its client id.
fn concerns_group(evidence: &Evidence, connection: &ExplainedConnection, refusal: &ExplainedRefusal) -> bool {
    let is_look = refusal.api_key == METADATA && may_be_observer(connection);
    if is_look || is_foreign(connection) || !READERS_APIS.contains(&refusal.api_key) {
        return false;
    }
    let is_groups_topic =
        |topic: &str| evidence.topics.contains_key(topic) || evidence.missing_topics.contains(topic);
    if refusal.topic.as_deref().is_some_and(is_groups_topic) {
        return true;
    }
    if connection.other_group || connection.produces {
        return false;
    }
    // librdkafka does not join while none of its topics is there. It has only looked for the coordinator, maybe on another connection.
    let has_waited_meanwhile = |other: &ExplainedConnection| {
        is_same_client(other, connection)
            && other.group_age_ms >= 0
            && !other.other_group
            && !may_be_observer(other)
            && other.closed_age_ms <= refusal.first_age_ms
            && connection.closed_age_ms <= other.opened_age_ms
            && !evidence.has_joined_within(&other.client_id, other.opened_age_ms)
    };
    connection.group_age_ms >= 0
        || (evidence.members().is_empty() && evidence.connections.iter().any(has_waited_meanwhile))
}

fn has_read_since(evidence: &Evidence, connection: &ExplainedConnection, refusal: &ExplainedRefusal) -> bool {
    let same =
        evidence.connections.iter().filter(|other| is_same_client(other, connection) && !is_foreign(other));
    same.flat_map(|other| &other.positions).any(|position| {
        Some(&position.topic) == refusal.topic.as_ref()
            && is_within(position.age_ms, refusal.age_ms.max(SAMPLED_MS))
    })
}

fn lines(refused: &[Refused<'_>], what: &str) -> Vec<String> {
    let line = |(connection, refusal): &Refused<'_>| {
        let user = user(connection).map(|user| format!(" as user {user}")).unwrap_or_default();
        seen(connection, &format!("{what}{user} {} ago", span(refusal.age_ms)))
    };
    refused.iter().map(line).collect()
}

fn group_denied(evidence: &Evidence, refused: &[Refused<'_>]) -> Option<Finding> {
    let (first, _) = refused.first()?;
    let is_certain = |(connection, refusal): &Refused<'_>| {
        refusal.age_ms <= RECENT_MS && (evidence.members().is_empty() || evidence.is_members(connection))
    };
    let finding = Finding::new(
        Cause::GroupDenied,
        format!(
            "A client is not authorized to access group {}, so it can neither join nor commit.",
            evidence.id
        ),
        lines(refused, "got GROUP_AUTHORIZATION_FAILED"),
        allow_read(user(first), "group", Some(&evidence.id)),
    );
    Some(finding.hint_if(!refused.iter().any(is_certain)))
}

/// Whether an error still keeps a consumer from joining or from committing. Those that clients recover from by themselves do not count.
fn is_lasting(evidence: &Evidence, error: &RememberedError) -> bool {
    use ErrorCode as E;
    let age_ms = evidence.age_ms(error.last_timestamp_ms);
    let is_last_word = evidence.members().is_empty()
        && evidence.events.last().is_none_or(|it| it.timestamp_ms <= error.last_timestamp_ms);
    let is_join =
        error.api.as_deref().is_some_and(|api| api == "JoinGroup" || api.ends_with("GroupHeartbeat"));
    match error.code {
        Some(E::OffsetMetadataTooLarge | E::InvalidCommitOffsetSize) => {
            age_ms <= RECENT_MS
                && evidence.logs.values().all(|log| log.commit_ms < Some(error.last_timestamp_ms))
        }
        // Denials have rules of their own.
        None
        | Some(
            E::GroupAuthorizationFailed
            | E::TopicAuthorizationFailed
            | E::UnknownMemberId
            | E::FencedMemberEpoch
            | E::StaleMemberEpoch
            | E::IllegalGeneration
            | E::RebalanceInProgress,
        ) => false,
        Some(code) if code.is_retriable() => is_join && is_last_word && age_ms <= RECENT_MS,
        Some(_) => {
            is_join
                && (is_last_word
                    || (age_ms <= RECENT_MS && !evidence.has_joined_within(&error.client_id, age_ms)))
        }
    }
}

fn member_refused(evidence: &Evidence) -> Option<Finding> {
    let refused: Vec<_> = evidence.errors.iter().filter(|it| is_lasting(evidence, it)).collect();
    let latest = refused.first()?;
    let line = |it: &&RememberedError| {
        let (client, ago) = (client(&it.client_id, &it.host), span(evidence.age_ms(it.last_timestamp_ms)));
        format!("{client} got {} {ago} ago", it.error)
    };
    let api = latest.api.as_deref().unwrap_or_default();
    let finding = Finding::new(
        Cause::MemberRefused,
        format!(
            "The coordinator rejects a consumer's {api} requests: {}.",
            latest.reason.trim_end_matches('.')
        ),
        refused.iter().map(line).collect(),
        "Correct the setting of the consumer or of the brokers, and restart the consumer.".to_owned(),
    );
    let is_member = evidence.members().iter().any(|it| it.client_id == latest.client_id);
    let is_certain = evidence.age_ms(latest.last_timestamp_ms) <= RECENT_MS
        && (evidence.members().is_empty() || is_member);
    Some(finding.hint_if(!is_certain))
}

/// `topic` is `None` if the caller may not describe it.
fn topic_denied(evidence: &Evidence, topic: Option<&str>, refused: &[Refused<'_>]) -> Finding {
    let named =
        topic.map_or("a topic that you may not describe".to_owned(), |topic| format!("topic {topic}"));
    let is_certain = |(connection, refusal): &Refused<'_>| {
        refusal.age_ms <= RECENT_MS && (connection.group_age_ms >= 0 || evidence.is_members(connection))
    };
    // Producers ask for metadata, too.
    let is_read = topic
        .is_some_and(|topic| evidence.members().iter().any(|it| it.topics.iter().any(|own| own == topic)))
        || refused.iter().any(|(_, refusal)| refusal.api_key != METADATA);
    let mut remedy = allow_read(refused.first().and_then(|(connection, _)| user(connection)), "topic", topic);
    let text = if is_read {
        format!("A consumer of the group is not authorized to read {named}.")
    } else {
        remedy.push_str(" If the application writes to the topic, it needs `--allow write` instead; the refused request does not show which.");
        format!("A client of the group is not authorized to read or write {named}.")
    };
    let finding =
        Finding::new(Cause::TopicDenied, text, lines(refused, "got TOPIC_AUTHORIZATION_FAILED"), remedy);
    Finding { topic: topic.map(str::to_owned), ..finding.hint_if(!refused.iter().any(is_certain)) }
}

fn topic_missing(evidence: &Evidence, topic: &str, refused: &[Refused<'_>]) -> Finding {
    let subscribers = evidence.members().iter().filter(|member| member.topics.iter().any(|it| it == topic));
    let mut shown: Vec<String> = subscribers
        .map(|member| format!("{} subscribes to it", client(&member.client_id, &member.host)))
        .collect();
    let is_hint = shown.is_empty();
    let who = if is_hint {
        "A client that is trying to join the group requests"
    } else {
        "The group subscribes to"
    };
    shown.extend(lines(refused, "asked for it"));
    let create = command("topic create", topic, "");
    let (question, remedy) = match nearest(topic, evidence) {
        Some(near) => {
            (format!(" Did you mean {near}?"), format!("Subscribe to {near}, or create the topic: {create}."))
        }
        None => {
            (String::new(), format!("Correct the name (`ottla topic list`), or create the topic: {create}."))
        }
    };
    let text = format!("{who} topic {topic}, which does not exist.{question}");
    Finding::new(Cause::TopicMissing, text, shown, remedy).about(topic).hint_if(is_hint)
}

/// The topic with the most similar name, if at most a third of the letters differ.
fn nearest<'a>(topic: &str, evidence: &'a Evidence) -> Option<&'a str> {
    let length = letters(topic).len();
    let names =
        evidence.topic_names.iter().filter(|name| name.len().abs_diff(topic.len()) <= topic.len() / 2);
    let (differing, name) = names.map(|name| (distance(topic, name), name.as_str())).min()?;
    (differing <= length / 3 && name != topic).then_some(name)
}

fn throttled(evidence: &Evidence) -> Option<Finding> {
    let is_slowed = |connection: &&ExplainedConnection| {
        let reads_topic =
            connection.positions.iter().any(|position| evidence.topics.contains_key(&position.topic));
        let shares = evidence.is_share() && connection.fetch_age_ms >= 0;
        is_open(connection)
            && (reads_topic || shares)
            && matches!(connection.quota.as_str(), "consumer_byte_rate" | "request_percentage")
            && is_within(
                connection.throttle_age_ms,
                i64::from(connection.throttle_ms) + evidence.patience_ms(),
            )
    };
    let slowed: Vec<&ExplainedConnection> = evidence.members_connections().filter(is_slowed).collect();
    let first = slowed.first()?;
    let line = |connection: &&ExplainedConnection| {
        let (ms, ago) = (connection.throttle_ms, span(connection.throttle_age_ms));
        seen(connection, &format!("was throttled for {ms} ms because of {}, {ago} ago", connection.quota))
    };
    let resolve =
        command("quota resolve", user(first).unwrap_or("USER"), &option("client-id", &first.client_id));
    Some(Finding::new(
        Cause::Throttled,
        format!("The group is throttled by the quota {}.", first.quota),
        slowed.iter().map(line).collect(),
        format!("{resolve} shows which quota applies. Increase it with `ottla quota set`."),
    ))
}
