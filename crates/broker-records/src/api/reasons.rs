//! What is remembered beside an error code: why the client has got it, and whether that is part of the normal course.

use std::borrow::Cow;

use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_clients::observations::errors::Occurrence;
use ottla_broker_clients::observations::recent::Sender;
use ottla_broker_clients::security::authorization::refusal;
use ottla_cluster::acl::ResourceType;
use ottla_cluster::error_text::protection_text;
use ottla_cluster::topic_name::is_internal;
use ottla_partition::PartitionError;
use ottla_process::audit::ClientIdentity;
use ottla_protocol::generated::create_topics::CreatableTopicResult;
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::phrases::{DENIED, FROM_INTERNAL_TOPIC};
use ottla_protocol::text::counted;
use ottla_protocol::wire::{ResponseError, Subject};
use ottla_transport::server::ConnectionInfo;

use crate::api::call::Call;
use crate::api::state::State;
use crate::limits::{ERROR_PATIENCE_MS, MISSING_TOPIC_PATIENCE_MS, RESPONSE_ERRORS_MAX};

/// What is remembered of a request that is served worse for lack of room, and gets no error code.
pub(super) const LIMIT_REACHED: &str = "LIMIT_REACHED";
pub(super) const NO_ROOM_FOR_DELIVERIES: &str = "the share group's records have to wait, for lack of memory for deliveries: raise queued.max.request.bytes";
/// A coordinator no longer knows an id that has expired, so it cannot tell the two causes apart.
pub(super) const UNKNOWN_TRANSACTIONAL_ID: &str = "the transactional id has expired because it was idle for too long (transactional.id.expiration.ms), or belongs to another producer id: restart the producer";

/// How long an error has to keep coming before it counts; `None` if it is not remembered from responses.
pub(super) fn patience_ms(api: ApiKey, code: ErrorCode, subject: &Subject<'_>) -> Option<i64> {
    use ErrorCode as E;
    let is_question = || api.name().contains("Describe") || api.name().starts_with("Explain");
    let is_missing_topic = matches!(code, E::UnknownTopicOrPartition | E::UnknownTopicId);
    Some(match code {
        // It is how versions are negotiated (KIP-511).
        E::UnsupportedVersion if api == ApiKey::ApiVersions => return None,
        // These are steps of every join (KIP-394) and every rebalance, however often those happen.
        E::MemberIdRequired => return None,
        E::RebalanceInProgress
            if matches!(api, ApiKey::Heartbeat | ApiKey::JoinGroup | ApiKey::SyncGroup) =>
        {
            return None;
        }
        // Every copy ends by waiting for this response. A run that was taken over reports that itself.
        E::ProducerFenced if matches!(api, ApiKey::AppendBatches | ApiKey::AlterCopies) => return None,
        // It is how a client finds out that there is no authorizer.
        E::SecurityDisabled if api == ApiKey::DescribeAcls => return None,
        // The partition has the requested leader already.
        E::ElectionNotNeeded => return None,
        // The login tells it, with the user and a reason that the client does not get.
        E::SaslAuthenticationFailed => return None,
        // That something does not exist answers the question, and refuses nothing.
        E::GroupIdNotFound | E::TransactionalIdNotFound | E::ResourceNotFound if is_question() => {
            return None;
        }
        _ if is_missing_topic && is_question() => return None,
        _ if is_missing_topic && api == ApiKey::DeleteTopics => 0,
        // A follower may learn of a new topic before its leader does.
        E::UnknownTopicId if api == ApiKey::Fetch => ERROR_PATIENCE_MS,
        _ if is_missing_topic => MISSING_TOPIC_PATIENCE_MS,
        // A transaction's producer also gets it as a request to retry, while its coordinator is busy or moves.
        E::NotEnoughReplicas if api == ApiKey::Produce && !subject.transactional_id.is_empty() => {
            ERROR_PATIENCE_MS
        }
        // Clients retry after these, but something is wrong.
        E::CorruptMessage
        | E::RequestTimedOut
        | E::NotEnoughReplicas
        | E::NotEnoughReplicasAfterAppend
        | E::KafkaStorageError
        | E::PreferredLeaderNotAvailable
        | E::EligibleLeadersNotAvailable
        | E::ThrottlingQuotaExceeded
        | E::ShareSessionLimitReached => 0,
        // These come with rebalances and new leaders, and clients go on by themselves.
        E::RebalanceInProgress
        | E::IllegalGeneration
        | E::StaleMemberEpoch
        | E::OutOfOrderSequenceNumber
        | E::OperationNotAttempted
        | E::BrokerNotAvailable
        | E::RebootstrapRequired => ERROR_PATIENCE_MS,
        E::UnknownMemberId if api == ApiKey::LeaveGroup => ERROR_PATIENCE_MS,
        _ if code.is_retriable() => ERROR_PATIENCE_MS,
        _ => 0,
    })
}

/// Whether an error counts that comes only briefly, but again and again. Most that need patience do so in any rolling restart.
pub(super) fn counts_returns(code: ErrorCode) -> bool {
    use ErrorCode as E;
    matches!(code, E::UnknownTopicOrPartition | E::OutOfOrderSequenceNumber | E::IllegalGeneration)
}

/// Whether a client waits for a topic that its requests will not create.
pub(super) fn stays_missing(call: &Call, code: ErrorCode, subject: &Subject<'_>) -> bool {
    code == ErrorCode::UnknownTopicOrPartition
        && call.key == ApiKey::Metadata
        && !call.state.config.auto_create_topics_enable
        && call.state.image().topic_by_name(subject.topic).is_none()
}

/// The reason if there has been no room during the call. A coordinator then tells clients the same as while it starts, so that they retry.
pub(super) fn lack_of_room(call: &Call, code: ErrorCode, subject: &Subject<'_>) -> Option<&'static str> {
    let has_refused = |budget| call.state.metrics.refusals.has_refused_since(budget, call.received);
    if (call.key, code) == (ApiKey::ShareFetch, ErrorCode::UnknownServerError) {
        has_refused(BudgetKind::ShareDeliveries).then_some(NO_ROOM_FOR_DELIVERIES)
    } else if code != ErrorCode::CoordinatorNotAvailable || call.key == ApiKey::FindCoordinator {
        None
    } else if !subject.transactional_id.is_empty()
        && (has_refused(BudgetKind::TransactionalIds) || has_refused(BudgetKind::OpenTransactions))
    {
        Some(
            "the coordinator's memory for transactions (ottla.transactions.bytes.max) is full, or this client has its share of it",
        )
    } else if !subject.group_id.is_empty()
        && (has_refused(BudgetKind::Groups) || has_refused(BudgetKind::ShareState))
    {
        Some(
            "the coordinator's memory for groups (ottla.groups.bytes.max) is full, this client has its share of it, or the group's \
             partition of __consumer_offsets has as many groups as it may have",
        )
    } else {
        None
    }
}

/// The reason if a group waits for copied offsets. The error codes for that usually have other causes.
pub(super) fn pending_offsets(call: &Call, code: ErrorCode, subject: &Subject<'_>) -> Option<&'static str> {
    let is_wait = matches!(code, ErrorCode::UnstableOffsetCommit | ErrorCode::CoordinatorLoadInProgress);
    if call.key != ApiKey::OffsetFetch || !is_wait {
        return None;
    }
    call.state.image().topic_by_name(subject.topic)?.copy_awaited_by(subject.group_id)?;
    Some("the group waits for its committed offsets until a restore or a migration of the topic finishes")
}

/// Kafka's message when CreateTopics is denied. Unlike the others, it does not name the type of the resource.
pub const CREATION_DENIED: &str = DENIED;

/// The response's own text; where that says nothing or the API has none, what the broker knows of the code.
pub fn reason<'a>(call: &Call, code: ErrorCode, error: &ResponseError<'a>) -> Cow<'a, str> {
    let message = error.message.filter(|text| !text.is_empty() && *text != CREATION_DENIED);
    let kinds =
        [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId, ResourceType::Cluster];
    let denied = kinds.into_iter().find(|kind| refusal(*kind) == (code, message.unwrap_or(refusal(*kind).1)));
    let with_principals = |text| ClientIdentity::of(&call.connection).explain_denial(text).into();
    match (denied.and_then(|kind| missing_right(call, kind)), message) {
        (Some(text), _) => with_principals(text),
        (None, Some(text)) if kinds.iter().any(|kind| refusal(*kind).0 == code) => {
            with_principals(text.to_owned())
        }
        (None, Some(text)) => text.into(),
        (None, None) => explain(call, code, &error.subject).map_or(code.description().into(), Cow::from),
    }
}

/// Remembers why topics were not created for a request whose response only says that they are missing.
pub fn remember_refused(
    state: &State,
    connection: &ConnectionInfo,
    api: ApiKey,
    results: &[CreatableTopicResult],
) {
    let is_missing = |result: &&CreatableTopicResult| {
        ![0, ErrorCode::TopicAlreadyExists.code()].contains(&result.error_code)
    };
    for result in results.iter().filter(is_missing).take(RESPONSE_ERRORS_MAX) {
        let code = ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let subject = Subject { topic: &result.name, ..Subject::default() };
        let why = result.error_message.as_deref().unwrap_or(code.description());
        let reason = format!("the topic does not exist, and could not be created: {why}");
        let patience_ms = patience_ms(api, code, &subject).unwrap_or(0);
        let occurrence =
            Occurrence { subject, patience_ms, ..Occurrence::new(Some(api), code.name(), &reason) };
        state.errors.note(Sender::of(connection), occurrence);
    }
}

fn missing_right(call: &Call, kind: ResourceType) -> Option<String> {
    let api = call.key;
    let (_, operation) = call.rights.iter().find(|(of, _)| *of == kind)?;
    let or_create = if api == ApiKey::Metadata { ", and Create to have a missing one created" } else { "" };
    Some(format!("{} requires the {operation:?} permission on the {kind:?}{or_create}", api.name()))
}

fn explain(call: &Call, code: ErrorCode, subject: &Subject<'_>) -> Option<String> {
    let (state, groups) = (&call.state, &call.state.config.groups.machine);
    Some(match code {
        ErrorCode::InvalidSessionTimeout => format!(
            "session.timeout.ms must be between group.min.session.timeout.ms ({}) and group.max.session.timeout.ms ({})",
            groups.session_timeout_ms_min, groups.session_timeout_ms_max
        ),
        ErrorCode::InvalidTransactionTimeout => format!(
            "transaction.timeout.ms must be between 1 and transaction.max.timeout.ms ({})",
            state.config.transactions.machine.timeout_ms_max
        ),
        ErrorCode::InvalidProducerIdMapping => UNKNOWN_TRANSACTIONAL_ID.into(),
        ErrorCode::OffsetMetadataTooLarge => format!(
            "the offset's metadata exceeds offset.metadata.max.bytes ({})",
            groups.offset_metadata_bytes_max
        ),
        ErrorCode::GroupMaxSizeReached if call.key == ApiKey::JoinGroup => format!(
            "the group has as many members as group.max.size ({}) allows, or their subscriptions are too large together",
            groups.size_max
        ),
        ErrorCode::InvalidRequest if call.key == ApiKey::JoinGroup => {
            "the member's subscription or one of its names is longer than a group can store".into()
        }
        ErrorCode::PolicyViolation if call.key == ApiKey::DeleteRecords => {
            let image = state.image();
            match image.topic_by_name(subject.topic)? {
                _ if image.is_protected(subject.topic) => protection_text(subject.topic, "its records cannot be deleted"),
                topic if topic.is_sealed() => PartitionError::Sealed.to_string(),
                topic if topic.is_closed() => PartitionError::Closed.to_string(),
                _ => PartitionError::CompactedOnly.to_string(),
            }
        }
        ErrorCode::InvalidTopicException if call.key == ApiKey::DeleteRecords => {
            format!("records cannot be deleted {FROM_INTERNAL_TOPIC}")
        }
        ErrorCode::InvalidTopicException if call.key == ApiKey::Produce && is_internal(subject.topic) => {
            "only brokers write to an internal topic".into()
        }
        ErrorCode::InconsistentGroupProtocol => {
            "the member has no assignor (partition.assignment.strategy) in common with the others, or the group is of another type".into()
        }
        ErrorCode::UnknownMemberId => {
            "the member is not in the group (any more): it may have missed session.timeout.ms or max.poll.interval.ms".into()
        }
        ErrorCode::ShareSessionLimitReached => {
            "there is no room for a share session: raise group.share.max.share.sessions, or queued.max.request.bytes".into()
        }
        ErrorCode::UnknownTopicOrPartition if !subject.topic.is_empty() => {
            match state.image().topic_by_name(subject.topic).map(|topic| topic.partitions.len()) {
                Some(count) => format!("the topic has {count}", count = counted(count, "partition")),
                None if state.config.auto_create_topics_enable => "the topic does not exist".into(),
                None => "the topic does not exist, and auto.create.topics.enable is false".into(),
            }
        }
        ErrorCode::UnsupportedSaslMechanism | ErrorCode::IllegalSaslState if call.key == ApiKey::SaslHandshake => {
            let offered = state.authentication.offered(&call.connection);
            let offered: Vec<&str> = offered.iter().map(|name| name.as_str()).collect();
            match code {
                _ if offered.is_empty() => "the listener does not use SASL: set security.protocol to PLAINTEXT or SSL".into(),
                ErrorCode::IllegalSaslState => return None,
                _ => format!("sasl.mechanism must be one that the listener offers: {}", offered.join(", ")),
            }
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_enough_replicas_is_of_the_normal_course_only_in_a_transaction() {
        let patience = ["", "t"].map(|transactional_id| {
            let subject = Subject { transactional_id, ..Subject::default() };
            patience_ms(ApiKey::Produce, ErrorCode::NotEnoughReplicas, &subject)
        });
        assert_eq!(patience, [Some(0), Some(ERROR_PATIENCE_MS)]);
    }

    #[test]
    fn a_leader_has_time_to_learn_of_a_topic_that_is_fetched_by_id() {
        let patience = |api| patience_ms(api, ErrorCode::UnknownTopicId, &Subject::default());
        assert!(patience(ApiKey::Fetch) > patience(ApiKey::Produce));
    }

    #[test]
    fn steps_of_a_rebalance_are_never_errors_but_failing_commits_are() {
        let patience = |api, code| patience_ms(api, code, &Subject::default());
        assert_eq!(patience(ApiKey::JoinGroup, ErrorCode::MemberIdRequired), None);
        assert_eq!(patience(ApiKey::Heartbeat, ErrorCode::RebalanceInProgress), None);
        assert_eq!(patience(ApiKey::OffsetCommit, ErrorCode::RebalanceInProgress), Some(ERROR_PATIENCE_MS));
    }
}
