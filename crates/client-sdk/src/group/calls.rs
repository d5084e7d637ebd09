//! The requests of a group member, each sent once. The member decides how to continue.

use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};
use ottla_protocol::generated::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ottla_protocol::wire::Str;

use super::assignor::Assignments;
use super::membership::{self, Subscription};
use super::options::GroupOptions;
use crate::client::{Client, Route};
use crate::committed::Committer;
use crate::connection::Connection;
use crate::coordinator;
use crate::error::{Error, check};
use crate::offsets::TopicPartition;

/// With a reason (KIP-800), and with an assignment that the leader may skip (KIP-814).
const JOIN_GROUP_VERSIONS: (i16, i16) = (8, 9);
/// Without either. This is the last version before compact fields, which librdkafka's mock cluster misreads.
const JOIN_GROUP_OLD_VERSIONS: (i16, i16) = (1, 5);
const SYNC_GROUP_VERSIONS: (i16, i16) = (0, 3);
const HEARTBEAT_VERSIONS: (i16, i16) = (0, 4);
const DESCRIBE_GROUPS_VERSIONS: (i16, i16) = (0, 5);
/// With a reason (KIP-800).
const LEAVE_GROUP_VERSIONS: (i16, i16) = (5, 5);
/// Without a reason, and with one member per request.
const LEAVE_GROUP_OLD_VERSIONS: (i16, i16) = (0, 2);
const PROTOCOL_TYPE: &str = "consumer";
/// JoinGroup is answered once the slowest member has joined; the broker may take this much longer.
const JOIN_MARGIN: Duration = Duration::from_secs(10);

pub(super) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

/// Sends JoinGroup. The caller checks the error code, since some errors require another attempt with data from the
/// answer.
pub(super) async fn join(
    connection: &Connection,
    options: &GroupOptions,
    me: &Committer,
    subscription: &Subscription,
    reason: &'static str,
) -> Result<JoinGroupResponse, Error> {
    let protocols = options.assignors.iter().map(|assignor| JoinGroupRequestProtocol {
        name: Str::from_static(assignor.name()),
        metadata: membership::write_subscription(subscription, assignor.user_data(subscription.generation)),
        ..JoinGroupRequestProtocol::default()
    });
    let request = JoinGroupRequest {
        group_id: me.group.clone(),
        session_timeout_ms: millis(options.session_max),
        rebalance_timeout_ms: millis(options.rebalance_max),
        member_id: me.member.clone(),
        group_instance_id: me.instance.clone(),
        protocol_type: Str::from_static(PROTOCOL_TYPE),
        protocols: protocols.collect(),
        reason: Some(Str::from_static(reason)),
        ..JoinGroupRequest::default()
    };
    let version = connection
        .version::<JoinGroupRequest>(JOIN_GROUP_VERSIONS)
        .or_else(|_older| connection.version::<JoinGroupRequest>(JOIN_GROUP_OLD_VERSIONS))?;
    connection.call_within(&request, version, options.rebalance_max + JOIN_MARGIN).await
}

/// Sends SyncGroup, with the assignments if this member leads, and returns the answer with its own one.
pub(super) async fn sync(
    connection: &Connection,
    options: &GroupOptions,
    me: &Committer,
    protocol: Option<Str>,
    assignments: &Assignments,
) -> Result<SyncGroupResponse, Error> {
    let assignments = assignments.iter().map(|(member, places)| SyncGroupRequestAssignment {
        member_id: member.clone(),
        assignment: membership::write_assignment(places),
        ..SyncGroupRequestAssignment::default()
    });
    let request = SyncGroupRequest {
        group_id: me.group.clone(),
        generation_id: me.generation,
        member_id: me.member.clone(),
        group_instance_id: me.instance.clone(),
        protocol_type: Some(Str::from_static(PROTOCOL_TYPE)),
        protocol_name: protocol,
        assignments: assignments.collect(),
        ..SyncGroupRequest::default()
    };
    let version = connection.version::<SyncGroupRequest>(SYNC_GROUP_VERSIONS)?;
    let response: SyncGroupResponse =
        connection.call_within(&request, version, options.rebalance_max + JOIN_MARGIN).await?;
    check(response.error_code, |code| Error::group(&me.group, code))?;
    Ok(response)
}

/// The partitions that are assigned to any member, including those that are being handed over.
///
/// # Errors
/// Also during a rebalance, when the assignments are not known.
pub(super) async fn assigned_partitions(
    client: &Client,
    coordinator: i32,
    group: &Str,
) -> Result<Vec<TopicPartition>, Error> {
    let request = DescribeGroupsRequest { groups: vec![group.clone()], ..DescribeGroupsRequest::default() };
    let response: DescribeGroupsResponse =
        client.call(Route::Promptly(coordinator), &request, DESCRIBE_GROUPS_VERSIONS).await?;
    let refused = |code| Error::group(group, code);
    let said = response.groups.first().ok_or_else(|| refused(ErrorCode::UnknownServerError))?;
    check(said.error_code, refused)?;
    if said.group_state != "Stable" {
        return Err(refused(ErrorCode::RebalanceInProgress));
    }
    // Data that cannot be decoded counts as no partitions: they are assigned anew.
    let assigned_partitions = said.members.iter().flat_map(|member| {
        let owned = membership::read_subscription(&member.member_metadata).unwrap_or_default().owned;
        owned.into_iter().chain(membership::read_assignment(&member.member_assignment).unwrap_or_default())
    });
    Ok(assigned_partitions.collect())
}

/// Sends a heartbeat.
pub(super) async fn heartbeat(client: &Client, coordinator: i32, me: &Committer) -> Result<(), Error> {
    let request = HeartbeatRequest {
        group_id: me.group.clone(),
        generation_id: me.generation,
        member_id: me.member.clone(),
        group_instance_id: me.instance.clone(),
        ..HeartbeatRequest::default()
    };
    let connection = client.connection(coordinator).await?;
    // Even with a single broker: a dead connection has to be replaced before the session ends.
    let route = Route::Over { connection: &connection, is_impatient: true };
    let response: HeartbeatResponse = client.call(route, &request, HEARTBEAT_VERSIONS).await?;
    check(response.error_code, |code| Error::group(&me.group, code))
}

/// Sends LeaveGroup with a reason, until the coordinator has answered or `limit` has passed.
pub(super) async fn leave(
    client: &Client,
    me: &Committer,
    reason: &'static str,
    limit: Duration,
) -> Result<(), Error> {
    let group = &me.group;
    let judge = |response: &LeaveGroupResponse| {
        let codes = std::iter::once(response.error_code);
        let codes = codes.chain(response.members.iter().map(|member| member.error_code));
        // A member that the group does not know has already left it.
        let mut refusals = codes.filter(|code| *code != ErrorCode::UnknownMemberId.code());
        refusals.try_for_each(|code| check(code, |code| Error::group(group, code)))
    };
    let identity = MemberIdentity {
        member_id: me.member.clone(),
        group_instance_id: me.instance.clone(),
        reason: Some(Str::from_static(reason)),
        ..MemberIdentity::default()
    };
    let request = LeaveGroupRequest {
        group_id: group.clone(),
        members: vec![identity],
        ..LeaveGroupRequest::default()
    };
    let mut retries = coordinator::retries::<LeaveGroupRequest>(group, limit);
    let left =
        coordinator::ask_within(client, group, &mut retries, &request, LEAVE_GROUP_VERSIONS, judge).await;
    if !matches!(left, Err(Error::Unsupported { .. })) {
        return left.map(|_heard| ());
    }
    let request = LeaveGroupRequest {
        group_id: group.clone(),
        member_id: me.member.clone(),
        ..LeaveGroupRequest::default()
    };
    coordinator::ask_within(client, group, &mut retries, &request, LEAVE_GROUP_OLD_VERSIONS, judge).await?;
    Ok(())
}
