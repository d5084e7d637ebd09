//! The share partitions whose state this broker stores: one shard for each partition of `__share_group_state` that it leads. The
//! decisions are made by `ottla_cluster::share::state`.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::metrics::budgets::{Budgets, Limit};
use ottla_broker_clients::metrics::share::ShardsView;
use ottla_broker_clients::observations::history::{History, Progress};
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::machine::{Client, DeletedTopics, Machine};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::state::{Operation, Reply, ShareStateShard};
use ottla_cluster::topic_name::SHARE_STATE_TOPIC;
use ottla_drivers::shard::Stage;
use ottla_groups::OffsetMove;
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use ottla_protocol::records::Compression;

use super::memory::SharedMemory;
use super::placement::partition_of;
use super::{Host, Shards, answered_within};
use crate::handler_response::HandlerResponse;
use crate::limits::SHARE_STATE_STORE_WAIT_MAX;

pub type ShareStates = Shards<ShareStateHost>;

pub struct ShareStateHost {
    memory: Arc<SharedMemory>,
    history: Arc<History>,
}

impl Host for ShareStateHost {
    type Machine = ShareStateShard;
    const TOPIC: &'static str = SHARE_STATE_TOPIC;

    fn machine(&self, _: LeaderEpoch) -> ShareStateShard {
        ShareStateShard::default()
    }

    /// Only brokers ask, so that no client's share applies: the groups' coordinators count this state as their groups' memory. The limit
    /// here is as large as theirs, and is reached only if the state is spread less evenly than the groups.
    fn before_request(&self, machine: &mut ShareStateShard, _: &Client) {
        machine.set_bytes_max(self.memory.bytes_max_of(machine.held_bytes(), None));
    }

    fn count_held(&self, grown_bytes: isize, _: Option<&Client>) {
        self.memory.count(grown_bytes, None);
    }

    fn delete_topics(machine: &mut ShareStateShard, deleted: &DeletedTopics) {
        machine.delete_topics(deleted.iter().map(|(_, id)| *id));
    }

    fn tell(&self, _: &Arc<Partition>, event: &Infallible, _: Option<&Client>) {
        match *event {}
    }

    fn loaded(&self, partition: &Partition, machine: &ShareStateShard, records: u64, took: Duration) {
        let (partition, share_partitions) = (partition.key().index, machine.count());
        tracing::info!(partition, share_partitions, records, ?took, "the state of share groups is loaded");
    }

    fn not_loaded(&self, partition: &Partition, error: &dyn Error) {
        tracing::error!(
            partition = %partition.key(),
            %error,
            "the share partitions that are stored in this partition are unavailable: its log cannot be loaded. It is loaded again when it has been repaired from another replica; if none has the records, see docs/repair/damaged-log.md"
        );
    }
}

impl ShareStates {
    /// See [`Shards::of`].
    pub fn new(config: &BrokerConfig, history: Arc<History>, logs: Arc<Logs>, budgets: &Budgets) -> Self {
        let bytes_max = config.share_state_bytes_max();
        let host =
            ShareStateHost { memory: SharedMemory::new(budgets, Limit::SHARE_STATE, bytes_max), history };
        Self::of(host, Compression::None, config.share_state_load_buffer_bytes, logs)
    }

    #[must_use]
    pub fn view(&self) -> ShardsView {
        let shards = self.all();
        let count = |stage| shards.iter().filter(|shard| shard.stage() == stage).count() as u64;
        ShardsView { loading: count(Stage::Loading), failed: count(Stage::Failed) }
    }

    /// Sends a request to the shard of its share partition, which answers within [`SHARE_STATE_STORE_WAIT_MAX`].
    pub fn ask(
        &self,
        image: &MetadataImage,
        key: SharePartitionKey,
        operation: Operation,
    ) -> HandlerResponse<Reply> {
        let refused = |code| HandlerResponse::Now(Err(code));
        let Some(topic) = image.topic_by_name(SHARE_STATE_TOPIC) else {
            return refused(ErrorCode::CoordinatorNotAvailable);
        };
        let Some(shard) = self.get(partition_in(topic, &coordinator_key(&key))) else {
            return refused(ErrorCode::NotCoordinator);
        };
        if operation != Operation::Delete && image.partition(key.topic_id, key.partition).is_none() {
            return refused(ErrorCode::UnknownTopicOrPartition);
        }
        let tallies = &self.context.host.history.tallies;
        let is_watched =
            tallies.is_on() && !matches!(operation, Operation::Read { .. } | Operation::Summarize);
        let look = || is_watched.then(|| shard.read(|machine| position(machine, &key)).ok()).flatten();
        // The machine changes at once, and a share partition has one write at a time.
        let before = look();
        let reply = shard.ask(&Client::default(), (key.clone(), operation));
        if let Some((before, after)) = before.zip(look()).filter(|(before, after)| before != after) {
            let [from, to] = [before, after].map(|position| position.map(|(start, _)| start));
            let moved = OffsetMove { topic_id: key.topic_id, partition: key.partition, from, to };
            let advanced = before.zip(after).map_or(0, |((_, before), (_, after))| after - before);
            tallies.share_partition(shard.partition(), &key.group_id, Progress { moved, advanced });
        }
        answered_within(SHARE_STATE_STORE_WAIT_MAX, reply).map(Result::flatten)
    }

    /// Removes the state of topics that were deleted while their shard was not loaded. `image` returns the latest metadata.
    pub fn remove_deleted_topics(&self, image: impl Fn() -> Arc<MetadataImage>) {
        for shard in self.all() {
            let Ok(ids) = shard.read(ShareStateShard::topic_ids) else { continue };
            // Metadata that is older than the ids, or than this leadership, may lack a topic because it is new.
            let (image, partition) = (image(), shard.partition());
            let led =
                image.topic_by_name(SHARE_STATE_TOPIC).and_then(|it| it.partition(partition.key().index));
            if led.is_some_and(|led| partition.has_led_since(led.leader_epoch)) {
                let deleted = ids.into_iter().filter(|id| image.topic_by_id(id).is_none());
                shard.schedule(|machine| machine.delete_topics(deleted));
            }
        }
    }
}

/// A share partition's start offset, and that plus the records behind it that are settled.
fn position(machine: &ShareStateShard, key: &SharePartitionKey) -> Option<(i64, i64)> {
    let (_, state) =
        machine.states_from(key).next().filter(|(found, it)| *found == key && it.start_offset >= 0)?;
    Some((state.start_offset, state.start_offset.saturating_add(state.delivery_complete_count.max(0).into())))
}

/// The key of a share partition in FindCoordinator.
fn coordinator_key(key: &SharePartitionKey) -> String {
    format!("{}:{}:{}", key.group_id.as_str(), key.topic_id, key.partition)
}

/// Whether this has the form of a share partition's key in FindCoordinator.
#[must_use]
pub fn is_coordinator_key(text: &str) -> bool {
    let mut parts = text.rsplitn(3, ':');
    parts.next().is_some_and(|partition| partition.parse::<i32>().is_ok())
        && parts.next().and_then(Uuid::parse).is_some()
        && parts.next().is_some_and(|group_id| !group_id.is_empty())
}

/// Index of the partition of this `__share_group_state` that has the share partition with a key of FindCoordinator.
#[must_use]
pub fn partition_in(state_topic: &TopicImage, coordinator_key: &str) -> i32 {
    partition_of(coordinator_key, state_topic.partitions.len())
}

/// The broker that stores the state of a share partition, if there is one now.
#[must_use]
pub fn coordinator_of(image: &MetadataImage, key: &SharePartitionKey) -> Option<BrokerId> {
    let topic = image.topic_by_name(SHARE_STATE_TOPIC)?;
    Some(topic.partition(partition_in(topic, &coordinator_key(key)))?.leader).filter(|leader| leader.0 >= 0)
}
