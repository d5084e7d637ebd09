//! ShareGroupHeartbeat. The texts of refusals are Kafka's.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
};
use ottla_protocol::wire::Str;

use super::{Share, by_topic};
use crate::context::Context;
use crate::modern::{Call, Heartbeat, JOIN_EPOCH, ModernGroup};
use crate::{Action, Client, GroupShard, Now, Refusal, Reply, RequestId};

const LEAVE_EPOCH: i32 = -1;

impl GroupShard {
    pub(crate) fn share_heartbeat(
        &mut self,
        now: Now,
        request_id: RequestId,
        client: &Client,
        request: &ShareGroupHeartbeatRequest,
        out: &mut Vec<Action>,
    ) {
        if let Some(text) = fault(request) {
            return out.push(Action::Reply {
                request_id,
                reply: refused(Refusal::new(ErrorCode::InvalidRequest, text)),
            });
        }
        let creates = request.member_epoch == JOIN_EPOCH;
        let call = Call { now, request_id, group_id: &request.group_id, creates, refused };
        self.heartbeat::<Share>(call, out, |group, cx| beat(group, cx, client, request));
    }
}

fn fault(request: &ShareGroupHeartbeatRequest) -> Option<&'static str> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|names| !names.is_empty());
    let faults = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (request.rack_id.as_ref().is_some_and(is_blank), "RackId can't be empty."),
        (
            request.member_epoch == JOIN_EPOCH && !has_topics,
            "SubscribedTopicNames must be set in first request.",
        ),
        (request.member_epoch < LEAVE_EPOCH, "MemberEpoch is invalid."),
    ];
    faults.into_iter().find_map(|(is_found, text)| is_found.then_some(text))
}

fn beat(
    group: &mut ModernGroup<Share>,
    cx: &mut Context<'_>,
    client: &Client,
    request: &ShareGroupHeartbeatRequest,
) -> Result<Reply, Refusal> {
    let ShareGroupHeartbeatRequest { member_id, member_epoch, subscribed_topic_names: names, .. } = request;
    let beat = Heartbeat::<Share> {
        client,
        member_id,
        member_epoch: *member_epoch,
        instance_id: None,
        rack_id: request.rack_id.as_ref(),
        rebalance_timeout_ms: -1,
        subscription: names.as_ref().map(|names| names.iter().map(Str::detached).collect()),
        owned: None,
    };
    let mut response =
        ShareGroupHeartbeatResponse { member_id: Some(member_id.clone()), ..Default::default() };
    if *member_epoch == LEAVE_EPOCH {
        group.leave(cx, &beat)?;
        response.member_epoch = LEAVE_EPOCH;
        return Ok(Reply::ShareHeartbeat { response, needs_state: false });
    }
    group.check(cx, &beat)?;
    if let Some(names) = &beat.subscription {
        // A member that repeats its subscription goes on, even if its topics have outgrown the room.
        let known = group.members().get(member_id).map(|member| &member.profile.subscription);
        let added = names.iter().filter(|name| known.is_none_or(|known| !known.contains(*name)));
        group.own.uninitialized(cx, &group.id, added).1?;
    }
    group.admit(cx, &beat);
    // Room depends on the time and on the client, not only on the topics.
    let was_refused = group.own.refusal.is_some();
    if was_refused || group.own.is_behind {
        group.topics_changed();
    }
    group.update_target(cx);
    let has_changed = group.reconcile(cx, member_id, None);

    let current = &group.members()[member_id].current;
    let needs_state = group.own.is_behind && (*member_epoch == JOIN_EPOCH || !group.own.is_busy(cx.now));
    // A member that has partitions goes on with them. Another one would wait without knowing why.
    if current.assigned.is_empty()
        && let Some(refusal) = lack_of_room(group)
    {
        cx.log(refusal.event(&group.id));
        return Ok(Reply::ShareHeartbeat { response: failed(refusal), needs_state });
    }
    if !was_refused && let Some(refusal) = &group.own.refusal {
        cx.log(refusal.event(&group.id));
    }
    response.member_epoch = current.epoch;
    response.heartbeat_interval_ms = group.settings.heartbeat_interval_ms;
    // A member sends its subscription again after a failed heartbeat, whose response may have had the assignment.
    if has_changed || names.is_some() || current.epoch != *member_epoch {
        let topics = by_topic(current.assigned.keys());
        let topics = topics.map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        response.assignment = Some(Assignment { topic_partitions: topics.collect(), ..Default::default() });
    }
    Ok(Reply::ShareHeartbeat { response, needs_state })
}

/// Why subscribed partitions are not assigned, if a limit is the reason.
fn lack_of_room(group: &ModernGroup<Share>) -> Option<Refusal> {
    if group.own.is_behind && group.own.is_state_refused {
        return Some(Refusal::NO_SHARE_STATE);
    }
    group.own.refusal.clone().or_else(|| group.lacks_room().then_some(Refusal::NO_MEMORY))
}

fn refused(refusal: Refusal) -> Reply {
    Reply::ShareHeartbeat { response: failed(refusal), needs_state: false }
}

fn failed(Refusal { code, message }: Refusal) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse { error_code: code.code(), error_message: message, ..Default::default() }
}
