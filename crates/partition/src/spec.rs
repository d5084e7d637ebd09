//! How a partition learns its metadata: from one description of the replica, whose parts are applied in a fixed order.

use std::sync::Arc;

use ottla_cluster::image::{CopyStage, MinInsync, PartitionImage, PartitionTier, TopicImage};
use ottla_cluster::replica::{Following, Leadership};
use ottla_cluster::zones::RelayRoute;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_storage::log::CopyState;

use crate::partition::{Partition, TopicSettings};
use crate::sessions::throttle::{Throttling, Traffic};

/// What the metadata says about one replica.
#[derive(Clone, Debug)]
pub struct ReplicaSpec {
    /// The topic's configuration.
    pub settings: Arc<TopicSettings>,
    /// The partition's part in the copy of another log.
    pub copy: CopyState,
    /// What is in the bucket; `None` unless the topic is tiered.
    pub tier: Option<PartitionTier>,
    /// Whether a replica is outside of the ISR. Meanwhile compaction removes no transaction marker, on followers either, since they may
    /// lead when that replica returns: without the marker it would take the producer's next one for the end of a transaction of which it
    /// has a part.
    pub lacks_replicas: bool,
    /// Whether this replica is in the ISR.
    pub is_in_sync: bool,
    /// Whether this replica is eligible. It may then become the leader because of what is in its log, so it must not truncate damaged
    /// records before the controller knows of them.
    pub is_eligible: bool,
    /// Whether the partition has no other replica. Then nothing can replace a missing segment, and the others are served.
    pub is_only_replica: bool,
    /// The replication throttles that apply.
    pub throttling: Throttling,
    /// `None` unless the topic is relayed and this replica is in sync.
    pub relay: Option<RelayRoute>,
    /// Whether it leads or follows.
    pub role: Role,
}

/// A replica's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This replica leads.
    Leader(Leadership),
    /// Another replica leads.
    Follower(Following),
    /// Another replica leads, and the controller has removed this one from the ISR because it is damaged.
    DamagedFollower(Following),
    /// The partition has no leader.
    Leaderless,
}

/// What the caller of [`Partition::apply`] has to do.
#[derive(Debug, Default)]
pub struct Applied {
    /// The leader whose fetcher has to start, or start over, with this partition.
    pub fetch_from: Option<BrokerId>,
}

impl ReplicaSpec {
    /// The replica on broker `me` of the partition with this index and image, without the relay.
    #[must_use]
    pub fn of(
        me: BrokerId,
        topic: &TopicImage,
        (index, partition): (i32, &PartitionImage),
        settings: Arc<TopicSettings>,
        min_insync: MinInsync,
        throttling: Throttling,
    ) -> Self {
        let following = Following { leader: partition.leader, epoch: partition.leader_epoch };
        let role = if partition.leader == me {
            let guards_acks_one = min_insync == MinInsync::ByReplicas;
            Role::Leader(Leadership {
                guards_acks_one,
                ..Leadership::of(partition, min_insync.of(partition))
            })
        } else if partition.leader.0 < 0 {
            Role::Leaderless
        } else if partition.is_lost_on(me) {
            Role::DamagedFollower(following)
        } else {
            Role::Follower(following)
        };
        Self {
            settings,
            copy: copy_state(topic, index),
            tier: topic.tier(index),
            lacks_replicas: partition.isr.len() < partition.replicas.len(),
            is_in_sync: partition.isr.contains(&me),
            is_eligible: partition.eligible.contains(&me),
            is_only_replica: partition.replicas == [me],
            throttling,
            relay: None,
            role,
        }
    }
}

impl Role {
    fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leader(leadership) => leadership.epoch,
            Self::Follower(following) | Self::DamagedFollower(following) => following.epoch,
            Self::Leaderless => LeaderEpoch::NONE,
        }
    }

    /// The leadership that the replica follows.
    #[must_use]
    pub fn following(&self) -> Option<Following> {
        match self {
            Self::Follower(following) | Self::DamagedFollower(following) => Some(*following),
            Self::Leader(_) | Self::Leaderless => None,
        }
    }
}

impl Partition {
    /// Applies the replica's metadata. To be called before the log is first used, and after every change.
    ///
    /// The role comes last, since it may open the log: recovery needs the copy's mark and the start in the bucket, and only a replica that
    /// is not eligible may truncate what is damaged.
    pub fn apply(self: &Arc<Self>, spec: ReplicaSpec, now_ms: i64) -> Applied {
        let ReplicaSpec {
            settings,
            copy,
            tier,
            lacks_replicas,
            is_in_sync,
            is_eligible,
            is_only_replica,
            throttling,
            relay,
            role,
        } = spec;
        let (followed, was_throttled) = {
            let inner = &mut *self.lock();
            inner.set_copy(copy);
            self.configure(inner, settings);
            self.set_tier(inner, tier, now_ms);
            (inner.lacks_replicas, inner.is_eligible) = (lacks_replicas, is_eligible);
            inner.is_only_replica = is_only_replica;
            inner.is_in_sync = is_in_sync;
            inner.set_relay(relay, role.epoch(), now_ms);
            (
                inner.core.replica.following(),
                inner.set_throttling(throttling).as_follower == Traffic::Throttled,
            )
        };
        // The fetcher may be holding a throttled partition, and would look at it again only in its next turn.
        let is_released = was_throttled && throttling.as_follower != Traffic::Throttled;
        let to_fetch = role.following().filter(|following| followed != Some(*following) || is_released);
        match role {
            Role::Leader(leadership) => self.lead(leadership, now_ms),
            Role::Follower(following) => self.follow(following),
            Role::DamagedFollower(following) => self.follow_damaged(following),
            Role::Leaderless => self.unlead(),
        }
        Applied { fetch_from: to_fetch.map(|following| following.leader) }
    }

    /// The metadata that this replica acts on. Applying it again changes nothing.
    #[must_use]
    pub fn spec(&self) -> ReplicaSpec {
        let inner = self.state().lock_to_look();
        let leader = inner.core.replica.leadership().cloned().map(Role::Leader);
        ReplicaSpec {
            settings: inner.core.settings.clone(),
            copy: inner.copy.state(),
            tier: inner.tier(),
            lacks_replicas: inner.lacks_replicas,
            is_in_sync: inner.is_in_sync,
            is_eligible: inner.is_eligible,
            is_only_replica: inner.is_only_replica,
            throttling: inner.throttling,
            relay: inner.relay.as_ref().and_then(|relay| relay.route.clone()),
            role: leader.or(inner.core.replica.following().map(Role::Follower)).unwrap_or(Role::Leaderless),
        }
    }
}

fn copy_state(topic: &TopicImage, index: i32) -> CopyState {
    let Some(copy) = &topic.copy else { return CopyState::None };
    let (epoch, mark) = (copy.epoch, Offset(topic.copy_end(index)));
    match copy.stage {
        CopyStage::Released => CopyState::None,
        CopyStage::Copying => CopyState::Closed { epoch },
        CopyStage::Opened => CopyState::Opened { mark },
        CopyStage::Sealed => CopyState::Sealed { epoch, mark },
    }
}
