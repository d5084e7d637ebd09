//! The group coordinator of the mock broker, for a group of one member and the offsets of one partition.

use std::net::SocketAddr;

use bytes::Bytes;
use ottla_protocol::generated::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ResponseTopicPartitions,
};
use ottla_protocol::generated::find_coordinator::FindCoordinatorResponse;
use ottla_protocol::generated::heartbeat::HeartbeatResponse;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};
use ottla_protocol::generated::leave_group::LeaveGroupResponse;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use crate::mock_broker::{BROKER, Call, TOPIC};

const MEMBER: Str = Str::from_static("member");

/// State of the group. Tests may change it at any time.
#[derive(Default)]
pub struct Group {
    /// The address that brokers return for the coordinator.
    pub coordinator: Option<SocketAddr>,
    /// Whether the next LeaveGroup gets the error that another broker is the coordinator.
    pub is_moving: bool,
    /// Whether the member has left.
    pub has_left: bool,
    /// Whether an offset commit of a transaction is pending.
    pub is_unstable: bool,
    /// Whether reading offsets is not authorized.
    pub is_hidden: bool,
    /// Whether heartbeats report a rebalance, until the member joins again.
    pub is_rebalancing: bool,
    /// Number of JoinGroup requests.
    pub joins: usize,
    /// Whether another member is the leader.
    pub is_led_by_another: bool,
    /// Number of DescribeGroups requests.
    pub descriptions: usize,
    /// The member's last assignment. A static member keeps it when it returns.
    pub assignment: Bytes,
    /// Number of heartbeats.
    pub heartbeats: usize,
    /// Number of requests for the coordinator.
    pub searches: usize,
    /// The committed offset of the partition.
    pub committed: Option<i64>,
    /// The metadata that the client committed with the offset.
    pub metadata: Option<Str>,
    /// The epoch of a member with the consumer protocol, which its next heartbeat tells it.
    pub member_epoch: i32,
    /// Whether its heartbeats are refused, until it joins again.
    pub is_fenced: bool,
}

impl Group {
    fn heartbeat(&mut self, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let mut response = ConsumerGroupHeartbeatResponse::default();
        if request.member_epoch == 0 {
            assert_eq!(request.topic_partitions, Some(Vec::new()));
            (self.joins, self.member_epoch, self.is_fenced) = (self.joins + 1, self.member_epoch + 1, false);
            let topic = ResponseTopicPartitions {
                topic_id: Uuid([1; 16]),
                partitions: vec![0],
                ..Default::default()
            };
            response.assignment = Some(Assignment { topic_partitions: vec![topic], ..Default::default() });
        }
        if self.is_fenced {
            response.error_code = ErrorCode::FencedMemberEpoch.code();
        }
        ConsumerGroupHeartbeatResponse { member_epoch: self.member_epoch, ..response }
    }

    /// The response to a request about the group; `None` for other requests.
    pub fn answer(&mut self, call: &mut Call) -> Option<Bytes> {
        Some(match call.api {
            ApiKey::ConsumerGroupHeartbeat => {
                let request = call.read();
                call.frame(&self.heartbeat(&request))
            }
            ApiKey::FindCoordinator => {
                self.searches += 1;
                let at = self.coordinator.expect("a broker that runs");
                call.frame(&FindCoordinatorResponse {
                    node_id: BROKER,
                    host: Str::from(at.ip().to_string().as_str()),
                    port: at.port().into(),
                    ..FindCoordinatorResponse::default()
                })
            }
            ApiKey::LeaveGroup => call.frame(&self.leave()),
            ApiKey::JoinGroup => {
                (self.is_rebalancing, self.has_left) = (false, false);
                self.joins += 1;
                let request: JoinGroupRequest = call.read();
                let is_back = request.group_instance_id.is_some() && request.member_id.is_empty();
                let skip_assignment = is_back && !self.assignment.is_empty();
                let mut response = JoinGroupResponse { skip_assignment, ..join(&request) };
                if self.is_led_by_another {
                    (response.leader, response.members) = ("another".into(), Vec::new());
                }
                call.frame(&response)
            }
            ApiKey::SyncGroup => {
                let request: SyncGroupRequest = call.read();
                if let Some(given) = request.assignments.first() {
                    self.assignment = given.assignment.clone();
                }
                let assignment = self.assignment.clone();
                call.frame(&SyncGroupResponse { assignment, ..SyncGroupResponse::default() })
            }
            ApiKey::Heartbeat => {
                self.heartbeats += 1;
                let error =
                    if self.is_rebalancing { ErrorCode::RebalanceInProgress } else { ErrorCode::None };
                call.frame(&HeartbeatResponse { error_code: error.code(), ..HeartbeatResponse::default() })
            }
            ApiKey::OffsetCommit => {
                let request: OffsetCommitRequest = call.read();
                if self.member_epoch > 0 && request.generation_id_or_member_epoch != self.member_epoch {
                    let error_code = ErrorCode::StaleMemberEpoch.code();
                    let partitions = vec![OffsetCommitResponsePartition { error_code, ..Default::default() }];
                    let topics = vec![OffsetCommitResponseTopic { partitions, ..Default::default() }];
                    return Some(call.frame(&OffsetCommitResponse { topics, ..Default::default() }));
                }
                let partition = &request.topics[0].partitions[0];
                self.committed = Some(partition.committed_offset);
                self.metadata = partition.committed_metadata.clone();
                let topic = OffsetCommitResponseTopic {
                    name: Str::from(TOPIC),
                    partitions: vec![OffsetCommitResponsePartition::default()],
                    ..OffsetCommitResponseTopic::default()
                };
                call.frame(&OffsetCommitResponse { topics: vec![topic], ..OffsetCommitResponse::default() })
            }
            ApiKey::OffsetFetch => {
                let request = call.read();
                call.frame(&self.offsets(&request))
            }
            _ => return None,
        })
    }

    fn leave(&mut self) -> LeaveGroupResponse {
        let error = if std::mem::take(&mut self.is_moving) {
            ErrorCode::NotCoordinator
        } else if std::mem::replace(&mut self.has_left, true) {
            ErrorCode::UnknownMemberId
        } else {
            ErrorCode::None
        };
        LeaveGroupResponse { error_code: error.code(), ..LeaveGroupResponse::default() }
    }

    fn offsets(&self, request: &OffsetFetchRequest) -> OffsetFetchResponse {
        let error = if self.is_hidden {
            ErrorCode::TopicAuthorizationFailed
        } else if self.is_unstable && request.require_stable {
            ErrorCode::UnstableOffsetCommit
        } else {
            ErrorCode::None
        };
        let partition = OffsetFetchResponsePartition {
            committed_offset: self.committed.unwrap_or(-1),
            committed_leader_epoch: -1,
            metadata: self.metadata.clone(),
            error_code: error.code(),
            ..OffsetFetchResponsePartition::default()
        };
        let topic = OffsetFetchResponseTopic {
            name: Str::from(TOPIC),
            partitions: vec![partition],
            ..OffsetFetchResponseTopic::default()
        };
        OffsetFetchResponse { topics: vec![topic], ..OffsetFetchResponse::default() }
    }
}

/// The joining member becomes the leader, as it is the only one.
fn join(request: &JoinGroupRequest) -> JoinGroupResponse {
    let protocol = &request.protocols[0];
    let member = JoinGroupResponseMember {
        member_id: MEMBER,
        metadata: protocol.metadata.clone(),
        ..JoinGroupResponseMember::default()
    };
    JoinGroupResponse {
        generation_id: 1,
        protocol_type: Some(request.protocol_type.clone()),
        protocol_name: Some(protocol.name.clone()),
        leader: MEMBER,
        member_id: MEMBER,
        members: vec![member],
        ..JoinGroupResponse::default()
    }
}
