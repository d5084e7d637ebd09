//! The requests of classic members in a consumer group. Each member rebalances on its own, with its epoch as the generation: Heartbeat tells
//! it to join, JoinGroup reports what it owns and reconciles it, and SyncGroup gets its partitions. Nobody is the leader.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::heartbeat::HeartbeatRequest;
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::wire::Str;

use super::MigrationPolicy;
use super::embedded::{Offer, assignment, offered};
use crate::consumer::CONSUMER;
use crate::consumer_group::{Consumer, ConsumerGroup};
use crate::context::Context;
use crate::group::Group;
use crate::heartbeat::heartbeat_reply;
use crate::join::{Join, join_error};
use crate::kind::Variant;
use crate::limits::CLAIMANTS_MAX;
use crate::modern::{Departure, GroupType, Heartbeat, JOIN_EPOCH, Member};
use crate::sync::sync_error;
use crate::{Reply, RequestId, leave};

impl Group {
    /// Whether it is a consumer group with members, so that classic requests go to the functions below.
    pub(crate) fn hosts_classic_members(&self) -> bool {
        Consumer::of(&self.kind).is_some_and(|group| !group.members().is_empty())
    }

    pub(crate) fn join_consumers(&mut self, cx: &mut Context<'_>, join: &Join<'_>) {
        let (version, member_id) = (join.version, join.request.member_id.detached());
        let refused = move |code| Reply::Join(join_error(version, &member_id, code));
        self.serve(cx, join.request_id, refused, |group, cx| join_group(group, cx, join).map(Reply::Join));
    }

    pub(crate) fn sync_consumers(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &SyncGroupRequest,
    ) {
        let refused = |code| Reply::Sync(sync_error(code));
        self.serve(cx, request_id, refused, |group, cx| sync_group(group, cx, request).map(Reply::Sync));
    }

    pub(crate) fn heartbeat_consumers(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &HeartbeatRequest,
    ) {
        self.serve(cx, request_id, heartbeat_reply, |group, cx| {
            heartbeat(group, cx, request).map(heartbeat_reply)
        });
    }

    /// Also removes members of the consumer protocol: administrators use LeaveGroup for both.
    pub(crate) fn leave_consumers(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &LeaveGroupRequest,
        version: i16,
    ) {
        let refused = move |code| Reply::Leave(leave::refused(version, code));
        self.serve(cx, request_id, refused, |group, cx| {
            let leave_one =
                |who: &MemberIdentity| leave_group(group, cx, who).err().unwrap_or(ErrorCode::None);
            Ok(Reply::Leave(leave::each(request, version, leave_one)))
        });
    }

    fn serve(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        refused: impl Fn(ErrorCode) -> Reply + Send + 'static,
        handle: impl FnOnce(&mut ConsumerGroup, &mut Context<'_>) -> Result<Reply, ErrorCode>,
    ) {
        if self.core.queue.is_full() {
            return cx.reply(request_id, refused(ErrorCode::CoordinatorNotAvailable));
        }
        let group = Consumer::of_mut(&mut self.kind).expect("the group hosts classic members");
        group.update_settings(cx);
        let reply = handle(group, cx).unwrap_or_else(&refused);
        self.core.reply_when_stored(request_id, reply, refused);
    }
}

fn join_group(
    group: &mut ConsumerGroup,
    cx: &mut Context<'_>,
    join: &Join<'_>,
) -> Result<JoinGroupResponse, ErrorCode> {
    let request = join.request;
    let instance_id = request.group_instance_id.as_ref();
    let is_new = request.member_id.is_empty();
    let id = if is_new { join.new_member_id } else { &request.member_id };
    if cx.config.migration_policy == MigrationPolicy::Disabled || !shares_protocol(group, join) {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    let offer = Offer::of(cx.image, join.protocols, request.session_timeout_ms);
    let Offer { subscription, rack_id, owned } = offer.ok_or(ErrorCode::InconsistentGroupProtocol)?;
    // Few of the ids that were given out are remembered, so an unused one may join. But one that claims partitions is of a member that was
    // removed: it has to learn that it has lost them, or it would commit their offsets.
    let is_claiming = !owned.is_empty();
    let is_checked = instance_id.is_some()
        || group.members().contains_key(id)
        || (is_claiming && !group.own.claimants.contains(id));
    if !is_new && is_checked {
        classic_member(group, id, instance_id)?;
    }
    let beat = Heartbeat {
        client: join.client,
        member_id: id,
        member_epoch: JOIN_EPOCH,
        instance_id,
        rack_id: rack_id.as_ref(),
        rebalance_timeout_ms: join.rebalance_timeout_ms(),
        subscription: Some(subscription),
        owned: Some(owned),
    };
    group.check_room(cx, &beat).map_err(|refusal| refusal.code)?;
    if join.asks_for_id() {
        // Some versions of franz-go keep their claim after UNKNOWN_MEMBER_ID, and would be refused for ever.
        if is_claiming {
            group.own.claimants.truncate(CLAIMANTS_MAX - 1);
            group.own.claimants.push_front(id.detached());
        }
        return Ok(join_error(join.version, id, ErrorCode::MemberIdRequired));
    }
    group.own.claimants.retain(|other| other != id);
    group.admit(cx, &beat);
    group.update_target(cx);
    group.reconcile(cx, id, beat.owned.as_ref());
    group.set_rebalance_due(cx, id, Some(cx.now.mono_ms + i64::from(beat.rebalance_timeout_ms)));
    let member = &group.members()[id];
    Ok(JoinGroupResponse {
        generation_id: member.current.epoch,
        protocol_type: Some(Str::from_static(CONSUMER)),
        protocol_name: offered(member).first().map(|protocol| protocol.name.clone()),
        member_id: member.id.clone(),
        ..JoinGroupResponse::default()
    })
}

/// Whether the classic members would still have a protocol in common, which a downgrade needs.
fn shares_protocol(group: &ConsumerGroup, join: &Join<'_>) -> bool {
    let sender = group.sender(&join.request.member_id, join.request.group_instance_id.as_ref());
    let is_other =
        |member: &&Member<_>| member.is_classic() && sender.is_none_or(|sender| sender.id != member.id);
    let mut common: BTreeSet<&Str> = join.protocols.iter().map(|protocol| &protocol.name).collect();
    for member in group.members().values().filter(is_other) {
        common =
            offered(member).iter().map(|offer| &offer.name).filter(|name| common.contains(name)).collect();
    }
    join.request.protocol_type == CONSUMER && !common.is_empty()
}

fn sync_group(
    group: &mut ConsumerGroup,
    cx: &mut Context<'_>,
    request: &SyncGroupRequest,
) -> Result<SyncGroupResponse, ErrorCode> {
    let id = &request.member_id;
    let member = in_generation(group, id, request.group_instance_id.as_ref(), request.generation_id)?;
    let offers = |name: &Str| offered(member).iter().any(|protocol| protocol.name == *name);
    if request.protocol_type.as_ref().is_some_and(|kind| kind != CONSUMER)
        || !request.protocol_name.as_ref().is_none_or(offers)
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    // A member that has to revoke stays behind until it has, and learns here what it keeps.
    if member.current.epoch < group.target_epoch && member.current.revoking.is_empty() {
        return Err(ask_to_join(group, cx, id));
    }
    let response = SyncGroupResponse {
        protocol_type: request.protocol_type.as_ref().map(Str::detached),
        protocol_name: request.protocol_name.as_ref().map(Str::detached),
        assignment: assignment(cx.image, member),
        ..SyncGroupResponse::default()
    };
    group.set_rebalance_due(cx, id, None);
    group.touch_session(cx, id);
    Ok(response)
}

fn heartbeat(
    group: &mut ConsumerGroup,
    cx: &mut Context<'_>,
    request: &HeartbeatRequest,
) -> Result<ErrorCode, ErrorCode> {
    let id = &request.member_id;
    in_generation(group, id, request.group_instance_id.as_ref(), request.generation_id)?;
    group.touch_session(cx, id);
    // There may be no other member whose heartbeat would.
    group.update_target(cx);
    let member = &group.members()[id];
    let current = &member.current;
    let missing = member.target.iter().filter(|partition| !current.assigned.contains_key(partition));
    let mut wanted =
        missing.filter(|partition| group.own.wants(cx.image, &member.profile.subscription, partition));
    // It joins once for all that it waits for, since it may stop consuming each time.
    let can_go_on = current.is_waiting && wanted.all(|partition| group.is_free(member, partition, |_| false));
    if current.epoch < group.target_epoch || !current.revoking.is_empty() || can_go_on {
        return Ok(ask_to_join(group, cx, id));
    }
    Ok(ErrorCode::None)
}

/// The member has its rebalance timeout to join, from the first time that it is asked.
fn ask_to_join(group: &mut ConsumerGroup, cx: &mut Context<'_>, id: &Str) -> ErrorCode {
    let member = &group.members()[id];
    let due_ms = cx.now.mono_ms + i64::from(member.profile.rebalance_timeout_ms);
    group.set_rebalance_due(cx, id, member.rebalance_due_ms.or(Some(due_ms)));
    ErrorCode::RebalanceInProgress
}

fn leave_group(
    group: &mut ConsumerGroup,
    cx: &mut Context<'_>,
    who: &MemberIdentity,
) -> Result<(), ErrorCode> {
    let member = match &who.group_instance_id {
        Some(instance_id) if who.member_id.is_empty() => {
            group.static_member(instance_id).ok_or(ErrorCode::UnknownMemberId)?
        }
        instance_id => named(group, &who.member_id, instance_id.as_ref())?,
    };
    group.remove_member(cx, &member.id.clone(), Departure::Left);
    Ok(())
}

fn named<'g>(
    group: &'g ConsumerGroup,
    id: &Str,
    instance_id: Option<&Str>,
) -> Result<&'g Member<Consumer>, ErrorCode> {
    group.identify(id, instance_id).map_err(|refusal| refusal.code)
}

fn classic_member<'g>(
    group: &'g ConsumerGroup,
    id: &Str,
    instance_id: Option<&Str>,
) -> Result<&'g Member<Consumer>, ErrorCode> {
    Some(named(group, id, instance_id)?)
        .filter(|member| member.is_classic())
        .ok_or(ErrorCode::UnknownMemberId)
}

fn in_generation<'g>(
    group: &'g ConsumerGroup,
    id: &Str,
    instance_id: Option<&Str>,
    generation: i32,
) -> Result<&'g Member<Consumer>, ErrorCode> {
    let member = classic_member(group, id, instance_id)?;
    if member.current.epoch == generation { Ok(member) } else { Err(ErrorCode::IllegalGeneration) }
}
