//! ConsumerGroupHeartbeat. The texts of refusals are Kafka's.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ResponseTopicPartitions,
};
use ottla_protocol::wire::Str;

use super::{Consumer, ConsumerGroup, RegexMatch, Subscription, by_topic, partitions_of};
use crate::context::Context;
use crate::explain::shown;
use crate::limits::ID_BYTES_MAX;
use crate::modern::{Call, Heartbeat, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{Action, Client, GroupConfig, GroupShard, Now, Refusal, Reply, RequestId};

impl GroupShard {
    /// `request` has a member id, unless its client has failed to send one.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        now: Now,
        (request_id, client): (RequestId, &Client),
        request: &ConsumerGroupHeartbeatRequest,
        matched: Option<&RegexMatch>,
        out: &mut Vec<Action>,
    ) {
        if let Err(refusal) = validate(&self.config, request) {
            return out.push(Action::Reply { request_id, reply: refused(refusal) });
        }
        let creates = request.member_epoch == JOIN_EPOCH;
        let call = Call { now, request_id, group_id: &request.group_id, creates, refused };
        self.heartbeat(call, out, |group: &mut ConsumerGroup, cx| {
            heartbeat(group, cx, client, request, matched).map(Reply::ConsumerHeartbeat)
        });
    }
}

fn heartbeat(
    group: &mut ConsumerGroup,
    cx: &mut Context<'_>,
    client: &Client,
    request: &ConsumerGroupHeartbeatRequest,
    matched: Option<&RegexMatch>,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let (member_id, member_epoch) = (&request.member_id, request.member_epoch);
    let owned = request.topic_partitions.as_ref();
    let beat = Heartbeat::<Consumer> {
        client,
        member_id,
        member_epoch,
        instance_id: request.instance_id.as_ref(),
        rack_id: request.rack_id.as_ref(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        subscription: subscription(group, request),
        owned: owned
            .map(|topics| topics.iter().flat_map(|t| partitions_of(t.topic_id, &t.partitions)).collect()),
    };
    let response = ConsumerGroupHeartbeatResponse {
        member_id: Some(member_id.detached()),
        member_epoch,
        ..Default::default()
    };
    if member_epoch < 0 {
        group.leave(cx, &beat)?;
        return Ok(response);
    }

    group.check(cx, &beat)?;
    let matched = match matched {
        Some(matched) if !group.own.regexes.make_room(cx, &group.id, matched)? => None,
        matched => matched,
    };
    let was_behind =
        group.members().get(member_id).is_some_and(|member| member.current.epoch != member_epoch);
    group.admit(cx, &beat);
    if matched.is_some_and(|matched| group.own.regexes.update(matched, cx.now.wall_ms)) {
        group.topics_changed();
        group.bump_epoch();
    }
    group.update_target(cx);
    let has_changed = group.reconcile(cx, member_id, beat.owned.as_ref());
    // A member of the classic protocol may have changed over while it was revoking.
    if group.members()[member_id].rebalance_due_ms.is_none() {
        group.time_revocation(cx, member_id);
    }
    let is_confirmed = group.confirm(member_id, beat.owned.as_ref());

    // A client sends all fields when it joins, and when it may have missed a reply.
    let has_topics = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let is_full = request.rebalance_timeout_ms != -1 && has_topics && owned.is_some();
    let current = &group.members()[member_id].current;
    let assignment = (has_changed || !is_confirmed || is_full || was_behind).then(|| {
        let topics = by_topic(current.assigned.keys()).into_iter().map(|(topic_id, indexes)| {
            ResponseTopicPartitions {
                topic_id,
                partitions: indexes.into_iter().collect(),
                ..Default::default()
            }
        });
        Assignment { topic_partitions: topics.collect(), ..Assignment::default() }
    });
    let heartbeat_interval_ms = group.settings.heartbeat_interval_ms;
    Ok(ConsumerGroupHeartbeatResponse {
        member_epoch: current.epoch,
        heartbeat_interval_ms,
        assignment,
        ..response
    })
}

/// The member's subscription, if the request may change it. A member that joins states all of it.
fn subscription(group: &ConsumerGroup, request: &ConsumerGroupHeartbeatRequest) -> Option<Subscription> {
    let sender = group.sender(&request.member_id, request.instance_id.as_ref());
    let old =
        sender.filter(|_| request.member_epoch != JOIN_EPOCH).map(|member| &member.profile.subscription);
    let (names, regex, assignor) =
        (&request.subscribed_topic_names, &request.subscribed_topic_regex, &request.server_assignor);
    if names.is_none() && regex.is_none() && assignor.is_none() && old.is_none_or(|old| old.classic.is_none())
    {
        return None;
    }
    let mut new = Subscription { classic: None, ..old.cloned().unwrap_or_default() };
    if let Some(names) = names {
        new.names = names.iter().map(Str::detached).collect();
    }
    if let Some(regex) = regex {
        new.regex = (!regex.is_empty()).then(|| regex.detached());
    }
    if let Some(assignor) = assignor {
        new.assignor = Some(assignor.detached());
    }
    Some(new)
}

fn validate(config: &GroupConfig, request: &ConsumerGroupHeartbeatRequest) -> Result<(), Refusal> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let joins = request.member_epoch == JOIN_EPOCH;
    let (names, regex) = (&request.subscribed_topic_names, &request.subscribed_topic_regex);
    let faults = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (request.instance_id.as_ref().is_some_and(is_blank), "InstanceId can't be empty."),
        (request.rack_id.as_ref().is_some_and(is_blank), "RackId can't be empty."),
        (
            joins && request.rebalance_timeout_ms == -1,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (
            joins && !request.topic_partitions.as_ref().is_some_and(Vec::is_empty),
            "TopicPartitions must be empty when (re-)joining.",
        ),
        (
            joins && names.is_none() && regex.is_none(),
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        (
            request.member_epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "InstanceId can't be null.",
        ),
        (request.member_epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
        (
            names.iter().flatten().chain(regex).any(|name| name.len() > ID_BYTES_MAX),
            "A topic name or the regular expression is too long.",
        ),
    ];
    if let Some((_, text)) = faults.into_iter().find(|(is_fault, _)| *is_fault) {
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    let offered = || config.consumer_assignors.iter().map(|assignor| assignor.name());
    match &request.server_assignor {
        Some(asked) if !offered().any(|name| *asked == name) => {
            let (asked, offered) = (shown(asked), offered().collect::<Vec<_>>().join(", "));
            let text = format!("ServerAssignor {asked} is not supported. Supported assignors: {offered}.");
            Err(Refusal::new(ErrorCode::UnsupportedAssignor, text))
        }
        Some(_) | None => Ok(()),
    }
}

fn refused(Refusal { code, message }: Refusal) -> Reply {
    let response = ConsumerGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    };
    Reply::ConsumerHeartbeat(response)
}
