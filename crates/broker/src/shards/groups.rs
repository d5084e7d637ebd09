//! The consumer groups that this broker coordinates: one shard for each partition of `__consumer_offsets` that it leads. The decisions are
//! made by `ottla_cluster::groups`; this module has the log, the clocks and the waiting clients.

mod clock;
mod growth;
mod load;
mod requests;
mod shard;
mod store;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::controller::OFFSETS_TOPIC;
use ottla_cluster::groups::{Client, DeletedTopics, GroupShard, Reply};
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use ottla_transport::server::{ConnectionInfo, LogGate};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use shard::Shard;

use crate::config::groups::GroupsConfig;
use crate::disks::logs::Logs;
use crate::limits::{GROUP_LINES_MAX, GROUP_LOADS_MAX};
use crate::membership::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::metrics::groups::GroupsView;
use crate::partitions::reconciler::{InternalPartition, InternalTopic};
use clock::Clock;
use growth::MemoryGrowth;

/// All shards of this broker.
pub(crate) struct Groups {
    context: Arc<ShardContext>,
    /// Shards by partition. Guards nothing else; it is released before a shard is used.
    shards: Mutex<BTreeMap<i32, Arc<Shard>>>,
    logs: Arc<Logs>,
    /// Where the shards' tasks run.
    runtime: Handle,
    tasks: TaskTracker,
}

/// State that all shards share.
struct ShardContext {
    config: GroupsConfig,
    clock: Clock,
    metrics: Arc<Metrics>,
    /// Bytes that the groups of all shards hold.
    held_bytes: AtomicUsize,
    growth: MemoryGrowth,
    lifecycle: Arc<Lifecycle>,
    /// Limits log lines about rebalances.
    rebalance_lines: Mutex<LogGate>,
    /// Limits log lines about assignments that were not stored, separately so that rebalances do not suppress them.
    failure_lines: Mutex<LogGate>,
    /// Permits for loading shards; none before the logs are recovered.
    loads: Semaphore,
    /// Cancelled when the broker stops: writes in progress are finished, and nothing new begins.
    stop: CancellationToken,
}

impl Groups {
    /// Starts without shards. Must be called inside the runtime in which the shards shall run.
    #[must_use]
    pub(crate) fn new(
        config: GroupsConfig,
        logs: Arc<Logs>,
        metrics: Arc<Metrics>,
        lifecycle: Arc<Lifecycle>,
    ) -> Self {
        let stop = CancellationToken::new();
        let loads = Semaphore::new(0);
        let (clock, held_bytes, growth) = (Clock::start(), AtomicUsize::new(0), MemoryGrowth::default());
        let gate = || Mutex::new(LogGate::new(GROUP_LINES_MAX));
        let context = ShardContext {
            config,
            clock,
            metrics,
            held_bytes,
            growth,
            lifecycle,
            rebalance_lines: gate(),
            failure_lines: gate(),
            loads,
            stop,
        };
        Self {
            context: Arc::new(context),
            shards: Mutex::default(),
            logs,
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
        }
    }

    /// Starts loading groups. To be called when the logs can be read.
    pub(crate) fn start(&self) {
        self.context.loads.add_permits(GROUP_LOADS_MAX);
    }

    fn shards(&self) -> MutexGuard<'_, BTreeMap<i32, Arc<Shard>>> {
        self.shards.lock().expect("no code panics while it holds the shards")
    }

    /// All shards, in the order of their partitions.
    #[must_use]
    pub(crate) fn all(&self) -> Vec<Arc<Shard>> {
        self.shards().values().cloned().collect()
    }

    /// Whether other brokers may coordinate some of these groups while this broker is isolated.
    #[must_use]
    pub(crate) fn are_isolated(&self) -> bool {
        self.all().iter().any(|shard| shard.is_isolated())
    }

    /// Counts the groups of all shards.
    #[must_use]
    pub(crate) fn view(&self) -> GroupsView {
        let mut view = GroupsView::default();
        for shard in self.all() {
            shard.count(&mut view);
        }
        view
    }

    /// Deletes the offsets of groups that have had no members for `offsets.retention.minutes`, and groups that have nothing left.
    pub(crate) fn expire(&self) {
        for shard in self.all() {
            shard.expire_offsets();
        }
    }

    /// Begins the stop: new requests are refused, writes in progress are finished and answered, and clients that wait for other members are
    /// sent away.
    pub(crate) fn stop(&self) {
        self.context.stop.cancel();
        self.tasks.close();
    }

    /// Waits until the stop that [`Groups::stop`] began is complete.
    pub(crate) async fn stopped(&self) {
        self.tasks.wait().await;
    }

    /// The shard that has the group.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while there is no `__consumer_offsets`, NOT_COORDINATOR if another broker leads the group's partition.
    pub(crate) fn shard_of(&self, image: &MetadataImage, group_id: &str) -> Result<Arc<Shard>, ErrorCode> {
        let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let index = partition_in(topic, group_id);
        self.shards().get(&index).cloned().ok_or(ErrorCode::NotCoordinator)
    }
}

impl InternalTopic for Groups {
    fn name(&self) -> &'static str {
        OFFSETS_TOPIC
    }

    fn lead(&self, led: InternalPartition) {
        let key = led.partition.key();
        let index = key.index;
        let known = self.shards().get(&index).cloned();
        if let Some(shard) = known.filter(|shard| shard.is_of(&led)) {
            shard.set_batch_bytes_max(led.batch_bytes_max);
            return;
        }
        let is_new = self.logs.directory_of(key).is_none();
        let shard = Shard::new(self.context.clone(), led);
        if is_new {
            shard.serve(GroupShard::new(self.context.config.machine.clone()), Vec::new());
        }
        let before = self.shards().insert(index, shard.clone());
        if let Some(before) = before {
            before.resign();
        }
        self.tasks.spawn_on(shard.run(), &self.runtime);
    }

    fn resign(&self, index: i32) {
        let shard = self.shards().remove(&index);
        if let Some(shard) = shard {
            shard.resign();
        }
    }

    fn resign_all(&self) {
        let shards = std::mem::take(&mut *self.shards());
        for shard in shards.values() {
            shard.resign();
        }
    }

    fn delete_topics(&self, deleted: &DeletedTopics) {
        for shard in self.all() {
            shard.delete_topics(deleted);
        }
    }
}

/// Index of the partition of this `__consumer_offsets` that has a group. This mapping can never be changed.
#[must_use]
pub(crate) fn partition_in(offsets_topic: &TopicImage, group_id: &str) -> i32 {
    let place = if offsets_topic.hashed_as_kafka { partition_of } else { older_partition_of };
    place(group_id, offsets_topic.partitions.len())
}

/// Kafka's partition of a group, out of `count`: the absolute value of its hash decides, or 0 for the smallest integer, which has none.
#[must_use]
pub(crate) fn partition_of(group_id: &str, count: usize) -> i32 {
    hash(group_id).checked_abs().unwrap_or(0) % divisor(count)
}

/// The partition of a group in a topic that was created before `KAFKA_HASH_LEVEL`: the hash without its sign bit decides.
fn older_partition_of(group_id: &str, count: usize) -> i32 {
    (hash(group_id) & i32::MAX) % divisor(count)
}

/// Java's `String.hashCode`, over UTF-16 units.
fn hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

fn divisor(count: usize) -> i32 {
    i32::try_from(count.max(1)).expect("a topic has fewer than 2^31 partitions")
}

/// The client's identity as it is stored with a group member. `host` has Java's format of addresses.
#[must_use]
pub(crate) fn client(id: Option<&Str>, connection: &ConnectionInfo) -> Client {
    Client {
        id: id.map(Str::detached).unwrap_or_default(),
        host: format!("/{}", connection.peer().ip()).into(),
        principal: connection.principal().unwrap_or_default().into(),
        connection: connection.id(),
    }
}

/// Panics: a state machine that answers one request with the reply to another is broken.
pub(crate) fn unexpected_reply(api: &str, reply: &Reply) -> ! {
    panic!("{api} is answered with {reply:?}")
}

#[cfg(test)]
mod tests {
    use super::{older_partition_of, partition_of};

    #[test]
    fn groups_live_where_kafka_puts_them() {
        // The hashes are Java's: "" 0, "a" 97, "polygenelubricants" Integer.MIN_VALUE, "\u{1f600}" 1772899.
        for (group_id, of_50) in [("", 0), ("a", 47), ("polygenelubricants", 0), ("\u{1f600}", 49)] {
            assert_eq!(partition_of(group_id, 50), of_50, "{group_id}");
        }
        assert_eq!(partition_of("a", 1), 0);
        // Negative hashes: the partition in Kafka, and the one in an older topic.
        for (group_id, of_50, older) in [("my-group", 12, 36), ("orders", 31, 17), ("group1", 40, 8)] {
            let places = (partition_of(group_id, 50), older_partition_of(group_id, 50));
            assert_eq!(places, (of_50, older), "{group_id}");
        }
    }
}
