//! The consumer groups that this broker coordinates: one shard for each partition of `__consumer_offsets` that it leads. The decisions are
//! made by `ottla_cluster::groups`; this module has their memory, log lines and metrics, and passes requests on.

mod growth;

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_cluster::controller::OFFSETS_TOPIC;
use ottla_cluster::groups::{
    Client, DeletedTopics, Event, GroupShard, GroupSummary, Machine, Reply, Request,
};
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequest;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;
use ottla_transport::server::{ConnectionInfo, LogGate};

use super::shard::{Shard, Stage};
use super::{Host, Shards};
use crate::config::groups::GroupsConfig;
use crate::disks::logs::Logs;
use crate::handler_response::HandlerResponse;
use crate::limits::{GROUP_LINES_MAX, SHARD_PAUSE, SUMMARIES_AT_ONCE_MAX};
use crate::membership::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::metrics::groups::GroupsView;
use growth::MemoryGrowth;

pub(crate) type Groups = Shards<GroupHost>;

/// State that the groups of all shards share.
pub(crate) struct GroupHost {
    config: GroupsConfig,
    metrics: Arc<Metrics>,
    /// Bytes that the groups of all shards hold.
    held_bytes: AtomicUsize,
    growth: MemoryGrowth,
    /// Limits log lines about rebalances.
    rebalance_lines: Mutex<LogGate>,
    /// Limits log lines about assignments that were not stored, separately so that rebalances do not suppress them.
    failure_lines: Mutex<LogGate>,
}

impl Host for GroupHost {
    type Machine = GroupShard;
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn machine(&self, _epoch: LeaderEpoch) -> GroupShard {
        GroupShard::new(self.config.machine.clone())
    }

    fn before_request(&self, machine: &mut GroupShard, client: &Client) {
        let (now, held_bytes) = (Instant::now(), self.held_bytes.load(Ordering::Relaxed));
        let most = self.growth.limit(client, held_bytes, self.config.bytes_max, now);
        let others = held_bytes.saturating_sub(machine.held_bytes());
        machine.set_bytes_max(most.saturating_sub(others));
    }

    fn count_held(&self, grown_bytes: isize, client: Option<&Client>) {
        // Sums wrap, so that negative differences are added correctly, too.
        self.held_bytes.fetch_add(grown_bytes.cast_unsigned(), Ordering::Relaxed);
        if let Some(client) = client {
            self.growth.add(client, grown_bytes, Instant::now());
        }
    }

    /// Offsets whose deletion is unfinished when a shard ends stay until they expire. Requests for all offsets do not return them, and a
    /// new topic of the same name has another id.
    fn delete_topics(machine: &mut GroupShard, deleted: &DeletedTopics) {
        machine.delete_topics(deleted.clone());
    }

    /// If everything is loaded again, deletions have to begin again, too.
    fn hand_over(from: &GroupShard, to: &mut GroupShard) {
        to.delete_topics(from.deleted_topics());
    }

    fn tell(&self, event: &Event) {
        let Self { metrics, rebalance_lines, failure_lines, .. } = self;
        let is_done = !matches!(event, Event::NotStored { .. });
        if is_done {
            metrics.group_rebalances.add(1);
        }
        let gate = if is_done { rebalance_lines } else { failure_lines };
        let open = gate.lock().expect("no code panics while it holds the gate").open(Instant::now());
        let Some(held_back) = open else { return };
        let held_back = (held_back > 0).then_some(held_back);
        if is_done {
            tracing::info!(held_back, "{event}");
        } else {
            tracing::warn!(held_back, "{event}");
        }
    }

    fn loaded(&self, partition: &Partition, machine: &GroupShard, records: u64, took: Duration) {
        self.metrics.group_load.observe(took);
        let (partition, groups) = (partition.key().index, machine.groups_count());
        tracing::info!(partition, groups, records, ?took, "groups are loaded");
    }

    fn not_loaded(&self, partition: &Partition, error: &dyn Error) {
        tracing::error!(
            partition = %partition.key(),
            %error,
            "the consumer groups of this partition are unavailable: its log cannot be loaded; repair it, then restart the broker"
        );
    }
}

impl Groups {
    /// See [`Shards::of`].
    pub(crate) fn new(
        config: GroupsConfig,
        logs: Arc<Logs>,
        metrics: Arc<Metrics>,
        lifecycle: Arc<Lifecycle>,
    ) -> Self {
        let GroupsConfig { compression, load_buffer_bytes, .. } = config;
        let (held_bytes, growth) = (AtomicUsize::new(0), MemoryGrowth::default());
        let gate = || Mutex::new(LogGate::new(GROUP_LINES_MAX));
        let host =
            GroupHost { config, metrics, held_bytes, growth, rebalance_lines: gate(), failure_lines: gate() };
        Self::of(host, compression, load_buffer_bytes, logs, lifecycle)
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
            shard.schedule(GroupShard::expire_offsets);
        }
    }

    /// The shard that has the group.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while there is no `__consumer_offsets`, NOT_COORDINATOR if another broker leads the group's partition.
    pub(crate) fn shard_of(
        &self,
        image: &MetadataImage,
        group_id: &str,
    ) -> Result<Arc<Shard<GroupHost>>, ErrorCode> {
        let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        self.get(partition_in(topic, group_id)).ok_or(ErrorCode::NotCoordinator)
    }

    /// Sends a request to the group. `Err` says why there is no reply.
    pub(crate) fn ask(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        match self.shard_of(image, group_id) {
            Ok(shard) => shard.ask(client, request),
            Err(code) => HandlerResponse::Now(Err(code)),
        }
    }

    /// [`Groups::ask`] for requests that only wait for the disk: after `offsets.commit.timeout.ms` the client gets
    /// COORDINATOR_NOT_AVAILABLE, as in Kafka. What was written may still take effect.
    pub(crate) fn ask_to_store(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        let timeout = self.context.host.config.commit_timeout;
        match self.ask(image, group_id, client, request) {
            HandlerResponse::Later(reply) => HandlerResponse::Later(Box::pin(async move {
                tokio::time::timeout(timeout, reply).await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
            })),
            reply => reply,
        }
    }

    /// Waits for commits of the requested offsets that are not on disk yet, for at most `offsets.commit.timeout.ms`, and returns whether
    /// some are still in progress after that; `None` if there are no such commits. Requests for stable offsets wait for commits of all
    /// clients, others only for those of their own connection. Topics have to be named, not identified by id.
    pub(crate) fn commits_under_way(
        &self,
        client: &Client,
        image: &MetadataImage,
        asked: &OffsetFetchRequest,
    ) -> Option<impl Future<Output = bool> + Send + use<>> {
        let connection = (!asked.require_stable).then_some(client.connection);
        let under_way = asked.groups.iter().filter_map(|group| {
            let shard = self.shard_of(image, &group.group_id).ok()?;
            shard.store_under_way(connection, |machine| machine.is_committing(group))
        });
        let under_way: Vec<_> = under_way.collect();
        if under_way.is_empty() {
            return None;
        }
        let timeout = self.context.host.config.commit_timeout;
        Some(async move {
            let ended = async {
                for mut commit in under_way {
                    // Nothing is ever sent: an error means that the commit is finished.
                    commit.changed().await.ok();
                }
            };
            tokio::time::timeout(timeout, ended).await.is_err()
        })
    }
}

impl Shard<GroupHost> {
    /// Visits all groups, some of them at a time, so that requests need not wait for the rest. Blocks.
    ///
    /// # Errors
    /// See [`Shard::read`]; some groups may have been visited.
    pub(crate) fn for_each_group(&self, mut look: impl FnMut(GroupSummary<'_>)) -> Result<(), ErrorCode> {
        let mut last: Option<Str> = None;
        loop {
            last = self.read(|machine| {
                let some: Vec<_> = machine.summaries(last.as_deref()).take(SUMMARIES_AT_ONCE_MAX).collect();
                some.iter().copied().for_each(&mut look);
                // If there are fewer, they were the last.
                some.get(SUMMARIES_AT_ONCE_MAX - 1).map(|group| group.id().clone())
            })?;
            if last.is_none() {
                return Ok(());
            }
            std::thread::sleep(SHARD_PAUSE);
        }
    }

    fn count(&self, view: &mut GroupsView) {
        if self.for_each_group(|group| view.add(group)).is_ok() {
            return;
        }
        // Clients are refused while other brokers seem to coordinate, whatever the stage here.
        match self.stage() {
            Stage::Loading => view.shards_loading += 1,
            Stage::Failed => view.shards_failed += 1,
            // Another broker counts them.
            Stage::Serving | Stage::Stopping | Stage::Resigned => {}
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
