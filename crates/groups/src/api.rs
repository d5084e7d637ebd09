//! The inputs and outputs of a shard: requests, replies, actions, records and settings.

use std::sync::Arc;

use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{GroupTypeKeys, Layers};
use ottla_cluster::transactions::{Marker, Producer};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::create_topics::CreatableTopic;
use ottla_protocol::generated::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::generated::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_protocol::generated::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_protocol::generated::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ottla_protocol::generated::streams_group_heartbeat::StreamsGroupHeartbeatResponse;
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use super::assignors::Assignor;
use super::consumer::Owners;
use super::consumer_group::RegexMatch;
use super::conversion::MigrationPolicy;
pub use super::event::Event;
use super::limits::ASSIGNMENTS_BYTES_MAX;
use super::members::{Protocol, protocols_of};
use super::modern::TypeConfig;
use super::streams_group::{StreamsConfig, StreamsHeartbeat};
use super::sync::assigned_bytes;
use super::{Disturbance, Refusal, ShareJob, ShareTask};

/// The broker's settings for groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.max.size`: members of one group.
    pub size_max: usize,
    /// `offset.metadata.max.bytes`; counted in UTF-16 units, as Kafka does.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// Whether an offset outlives that retention while a consumer could continue from it. True unless the retention is set explicitly.
    pub keeps_usable_offsets: bool,
    /// This broker, for the settings that are changed while it runs.
    pub broker: BrokerId,
    /// `group.consumer.*`.
    pub consumer: TypeConfig,
    /// `group.consumer.assignors`; the first is the default.
    pub consumer_assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `group.share.*`.
    pub share: TypeConfig,
    /// `group.streams.*`.
    pub streams: TypeConfig,
    /// The rest of `group.streams.*`.
    pub streams_tasks: StreamsConfig,
}

impl GroupConfig {
    /// Reads the settings that the broker was started with.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>, broker: BrokerId) -> Self {
        const MS_PER_MINUTE: i64 = 60_000;
        let known = |names: Vec<String>| -> Vec<_> {
            names.iter().filter_map(|name| Assignor::named(name)).collect()
        };
        let mut consumer_assignors = known(layers.get(broker::GROUP_CONSUMER_ASSIGNORS));
        if consumer_assignors.is_empty() {
            consumer_assignors = known(broker::GROUP_CONSUMER_ASSIGNORS.default_value());
        }
        Self {
            initial_rebalance_delay_ms: layers.get(broker::GROUP_INITIAL_REBALANCE_DELAY_MS),
            session_timeout_ms_min: layers.get(broker::GROUP_MIN_SESSION_TIMEOUT_MS).max(0),
            session_timeout_ms_max: layers.get(broker::GROUP_MAX_SESSION_TIMEOUT_MS),
            size_max: layers.get(broker::GROUP_MAX_SIZE),
            offset_metadata_bytes_max: layers.get(broker::OFFSET_METADATA_MAX_BYTES),
            offsets_retention_ms: layers.get(broker::OFFSETS_RETENTION_MINUTES).saturating_mul(MS_PER_MINUTE),
            keeps_usable_offsets: !layers.fixed.contains_key(broker::OFFSETS_RETENTION_MINUTES.name),
            broker,
            consumer: TypeConfig::resolve(layers, &GroupTypeKeys::CONSUMER),
            consumer_assignors,
            migration_policy: MigrationPolicy::named(&layers.get(broker::GROUP_CONSUMER_MIGRATION_POLICY))
                .expect("the setting's check allows only these names"),
            share: TypeConfig::resolve(layers, &GroupTypeKeys::SHARE),
            streams: TypeConfig::resolve(layers, &GroupTypeKeys::STREAMS),
            streams_tasks: StreamsConfig::resolve(layers),
        }
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self::resolve(&Layers::default(), BrokerId(0))
    }
}

/// A client's request to a group.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// JoinGroup, built by [`Request::join`].
    Join {
        /// The request as received.
        request: JoinGroupRequest,
        /// The protocols that the member offers.
        protocols: Vec<Protocol>,
        /// Version of the request. Member ids are required from version 4 on, assignments may be skipped from 9 on.
        version: i16,
        /// An unused member id, which the member gets if it needs one (`<client.id or instance id>-<uuid>`).
        new_member_id: Str,
    },
    /// SyncGroup, built by [`Request::sync`].
    Sync {
        /// The request as received.
        request: SyncGroupRequest,
        /// The owners of partitions by the assignment, if it can be decoded.
        owners: Option<Owners>,
    },
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup; below version 3 only `member_id` is used.
    Leave {
        /// The request as received.
        request: LeaveGroupRequest,
        /// Version of the request.
        version: i16,
    },
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat {
        /// The request as received.
        request: ConsumerGroupHeartbeatRequest,
        /// Version of the request. From version 1 on clients choose their member ids (KIP-1082).
        version: i16,
        /// An unused member id, which the member gets if it needs one.
        new_member_id: Str,
        /// The result for what [`GroupShard::regex_to_match`](super::GroupShard::regex_to_match) has returned.
        matched: Option<RegexMatch>,
    },
    /// StreamsGroupHeartbeat.
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// ShareGroupHeartbeat.
    ShareHeartbeat(ShareGroupHeartbeatRequest),
    /// A change of the state of a share group's partitions.
    ShareTask { group_id: Str, task: ShareTask },
    /// OffsetCommit. Topics have names, and ids where known; partitions that do not exist have been removed.
    Commit {
        /// The remaining request.
        request: OffsetCommitRequest,
        /// Version of the request.
        version: i16,
    },
    /// CommitCopiedOffsets, in the form of a [`Request::Commit`] that names no member.
    CommitCopied(OffsetCommitRequest),
    /// TxnOffsetCommit, in the form of [`Request::Commit`]. The driver has verified that the producer's transaction includes this shard's
    /// partition.
    CommitInTransaction {
        request: OffsetCommitRequest,
        /// Version of TxnOffsetCommit.
        version: i16,
        producer: Producer,
    },
    /// A marker for this shard's partition. It is stored by the shard, so that the log has it where it takes effect.
    EndTransaction(Marker),
    /// OffsetDelete; partitions that do not exist have been removed.
    DeleteOffsets(OffsetDeleteRequest),
    /// One group of DeleteGroups.
    DeleteGroup(Str),
    /// An event of ManageFaults.
    Disturb { group_id: Str, disturbance: Disturbance },
}

impl Request {
    /// A JoinGroup. Decodes the member's metadata, which may take some milliseconds: do not call this while the shard is locked.
    #[must_use]
    pub fn join(request: JoinGroupRequest, version: i16, new_member_id: Str) -> Self {
        let protocols = protocols_of(&request);
        Self::Join { request, protocols, version, new_member_id }
    }

    /// A SyncGroup. Decodes the assignment, if the leader sends one: see [`Request::join`].
    #[must_use]
    pub fn sync(request: SyncGroupRequest) -> Self {
        let assignments = request.assignments.iter().map(|part| (&part.member_id, &part.assignment));
        let is_refused = assigned_bytes(&request) > ASSIGNMENTS_BYTES_MAX;
        let owners = if is_refused { None } else { Owners::of(assignments) };
        Self::Sync { request, owners }
    }
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To [`Request::Join`].
    Join(JoinGroupResponse),
    /// To [`Request::Sync`].
    Sync(SyncGroupResponse),
    /// To [`Request::Heartbeat`].
    Heartbeat(HeartbeatResponse),
    /// To [`Request::Leave`], in the format of its version.
    Leave(LeaveGroupResponse),
    /// To [`Request::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To [`Request::StreamsHeartbeat`].
    StreamsHeartbeat {
        response: Box<StreamsGroupHeartbeatResponse>,
        /// The internal topics that the driver has to create for the member.
        missing_topics: Arc<[CreatableTopic]>,
        /// The member gets the reply only if it may describe these topics. They are those of the group's topology, which need not be
        /// the member's; none if the reply reveals nothing about them.
        revealed_topics: Arc<[Str]>,
    },
    /// To [`Request::ShareHeartbeat`].
    ShareHeartbeat {
        response: ShareGroupHeartbeatResponse,
        /// Whether the driver has to ask for [`ShareTask::Initialize`].
        needs_state: bool,
    },
    /// To [`Request::ShareTask`].
    ShareJob(Result<ShareJob, Refusal>),
    /// To [`Request::Commit`] and the other commits; topics and partitions in the order of the request.
    Commit(OffsetCommitResponse),
    /// To [`Request::EndTransaction`].
    EndTransaction(Result<(), ErrorCode>),
    /// To [`Request::DeleteOffsets`].
    DeleteOffsets(OffsetDeleteResponse),
    /// To [`Request::DeleteGroup`].
    DeleteGroup(ErrorCode),
    /// To [`Request::Disturb`]: a sentence about what has begun.
    Disturbed(Result<String, Refusal>),
}

/// What the driver of groups has to do.
pub type Action = ottla_cluster::machine::Action<Reply, Event>;
