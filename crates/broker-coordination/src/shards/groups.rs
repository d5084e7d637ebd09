//! The groups that this broker coordinates: one shard for each partition of `__consumer_offsets` that it leads. The decisions are
//! made by `ottla_groups`; this module has their memory, log lines and metrics, and passes requests on.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_clients::metrics::groups::{GroupsScrape, GroupsView};
use ottla_broker_clients::metrics::refusals::BudgetKind;
use ottla_broker_clients::observations::history::History;
use ottla_broker_node::config::groups::GroupsConfig;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_cluster::transactions::Marker;
use ottla_drivers::shard::Stage;
use ottla_groups::{Client, DeletedTopics, Event, GroupShard, GroupSummary, Machine, Reply, Request};
use ottla_partition::Partition;
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequest;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;
use ottla_transport::server::LogGate;
use tokio::sync::watch;

use super::group_expiry::LastSurvey;
use super::memory::SharedMemory;
use super::placement::{older_partition_of, partition_of};
use super::shard::Shard;
use super::{Host, Shards, answered_within, key_of};
use crate::handler_response::HandlerResponse;
use crate::limits::{GROUP_LINES_MAX, SUMMARIES_AT_ONCE_MAX};

pub type Groups = Shards<GroupHost>;

/// State that the groups of all shards share.
pub struct GroupHost {
    pub(super) config: GroupsConfig,
    history: Arc<History>,
    images: watch::Receiver<Arc<MetadataImage>>,
    metrics: Arc<Metrics>,
    pub(super) memory: Arc<SharedMemory>,
    pub(super) last_survey: LastSurvey,
    /// Limits log lines about rebalances.
    rebalance_lines: Mutex<LogGate>,
    /// Limits log lines about assignments that were not stored, separately so that rebalances do not suppress them.
    failure_lines: Mutex<LogGate>,
}

impl Host for GroupHost {
    type Machine = GroupShard;
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn machine(&self, _epoch: LeaderEpoch) -> GroupShard {
        let mut machine = GroupShard::new(self.config.machine.clone());
        machine.set_image(self.images.borrow().clone());
        if self.history.tallies.is_on() {
            machine.watch();
        }
        machine
    }

    fn before_request(&self, machine: &mut GroupShard, client: &Client) {
        machine.set_image(self.images.borrow().clone());
        machine.set_bytes_max(self.memory.bytes_max_of(machine.held_bytes(), Some(client)));
    }

    fn count_held(&self, grown_bytes: isize, client: Option<&Client>) {
        self.memory.count(grown_bytes, client);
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

    fn tell(&self, partition: &Arc<Partition>, event: &Event, client: Option<&Client>) {
        if let Event::Active(activity) = event {
            return self.history.tallies.group(partition, activity, client.map(key_of));
        }
        if let Event::Expired { expiry, .. } = event {
            // Not rate-limited: groups expire in bursts, and this line is the only lasting trace of one.
            return if expiry.is_eviction() { tracing::warn!("{event}") } else { tracing::info!("{event}") };
        }
        if let Event::NoRoom { bytes, .. } = event {
            self.memory.note_refusal(client, Some(*bytes));
        } else if event.is_memory_refusal() {
            self.memory.note_refusal(client, None);
        }
        let Self { metrics, rebalance_lines, failure_lines, .. } = self;
        if matches!(event, Event::NoRoom { .. } | Event::Refused { .. }) {
            let client = client.map(key_of);
            return metrics.refusals.note(BudgetKind::Groups, client.as_ref().map(|key| key as _), event);
        }
        let is_done =
            !matches!(event, Event::NotStored { .. } | Event::Stalled { .. } | Event::Unassigned { .. });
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
            "the consumer groups of this partition are unavailable: its log cannot be loaded. It is loaded again when it has been repaired from another replica; if none has the records, see docs/repair/damaged-log.md"
        );
    }
}

impl Groups {
    /// See [`Shards::of`].
    pub fn new(
        config: GroupsConfig,
        history: Arc<History>,
        images: watch::Receiver<Arc<MetadataImage>>,
        logs: Arc<Logs>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let GroupsConfig { compression, load_buffer_bytes, .. } = config;
        let memory = SharedMemory::new(&metrics.budgets, Limit::GROUPS, config.bytes_max);
        let gate = || Mutex::new(LogGate::new(GROUP_LINES_MAX));
        let host = GroupHost {
            config,
            history,
            images,
            metrics,
            memory,
            last_survey: LastSurvey::default(),
            rebalance_lines: gate(),
            failure_lines: gate(),
        };
        Self::of(host, compression, load_buffer_bytes, logs)
    }

    /// Checks that groups of this type are served: `consumer` or `streams`. `Err` is the text for UNSUPPORTED_VERSION. As in Kafka, the
    /// setting does not apply to share groups.
    pub fn check_type(&self, group_type: &str) -> Result<(), Str> {
        if self.context.host.config.rebalance_protocols.iter().any(|protocol| protocol == group_type) {
            return Ok(());
        }
        Err(format!(
            "Groups of the type {group_type} are turned off by group.coordinator.rebalance.protocols."
        )
        .into())
    }

    /// Counts the groups of all shards.
    #[must_use]
    pub fn view(&self) -> GroupsView {
        let retention_ms = self.context.host.config.machine.offsets_retention_ms;
        let mut scrape = GroupsScrape::new(self.context.clock.now().wall_ms, retention_ms);
        for shard in self.all() {
            shard.count(&mut scrape);
        }
        scrape.finish()
    }

    /// The shard that has the group.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while there is no `__consumer_offsets`, NOT_COORDINATOR if another broker leads the group's partition.
    pub fn shard_of(
        &self,
        image: &MetadataImage,
        group_id: &str,
    ) -> Result<Arc<Shard<GroupHost>>, ErrorCode> {
        let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        self.get(partition_in(topic, group_id)).ok_or(ErrorCode::NotCoordinator)
    }

    /// Sends a request to the group. `Err` says why there is no reply.
    pub fn ask(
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

    /// [`Groups::ask`] for a JoinGroup. The group is notified if the response is dropped before it is ready,
    /// which happens when the client's connection closes.
    pub fn ask_to_join(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        let shard = match self.shard_of(image, group_id) {
            Ok(shard) => shard,
            Err(code) => return HandlerResponse::Now(Err(code)),
        };
        let response = shard.ask(client, request);
        let waiting =
            WaitingJoin { shard: Some(shard), group_id: group_id.into(), connection: client.connection };
        response.map(move |reply| {
            waiting.answered();
            reply
        })
    }

    /// [`Groups::ask`] by [`Shard::ask_to_store`].
    pub fn ask_to_store(
        &self,
        image: &MetadataImage,
        group_id: &str,
        client: &Client,
        request: Request,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        match self.shard_of(image, group_id) {
            Ok(shard) => shard.ask_to_store(client, request, None),
            Err(code) => HandlerResponse::Now(Err(code)),
        }
    }

    /// Ends a transaction in a partition of `__consumer_offsets`, through its shard. Answers when the marker is committed and applied.
    pub(crate) fn write_marker(&self, index: i32, marker: Marker) -> HandlerResponse<Result<(), ErrorCode>> {
        let Some(shard) = self.get(index) else {
            return HandlerResponse::Now(Err(ErrorCode::NotCoordinator));
        };
        // Otherwise a client would seem to take more memory with each of its transactions.
        let committer = shard.read(|machine| machine.committer(marker.producer.id)).unwrap_or_default();
        shard.ask_to_store(&committer, Request::EndTransaction(marker), None).map(|reply| match reply? {
            Reply::EndTransaction(outcome) => outcome,
            other => unexpected_reply("a marker", &other),
        })
    }

    /// Waits for commits of the requested offsets that are not on disk yet, for at most `offsets.commit.timeout.ms`, and returns whether
    /// some are still in progress after that; `None` if there are no such commits. Requests for stable offsets wait for commits of all
    /// clients, others only for those of their own connection. Topics have to be named, not identified by id.
    pub fn commits_under_way(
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

/// Calls [`GroupShard::abandon_join`] if it is dropped before the JoinGroup is answered.
struct WaitingJoin {
    shard: Option<Arc<Shard<GroupHost>>>,
    group_id: Str,
    connection: u64,
}

impl WaitingJoin {
    fn answered(mut self) {
        self.shard = None;
    }
}

impl Drop for WaitingJoin {
    fn drop(&mut self) {
        if let Some(shard) = &self.shard {
            shard.schedule(|machine| machine.abandon_join(&self.group_id, self.connection));
        }
    }
}

impl Shard<GroupHost> {
    /// [`Shard::ask_verified`], [`answered_within`] `offsets.commit.timeout.ms`.
    pub fn ask_to_store(
        &self,
        client: &Client,
        request: Request,
        guard: Option<VerificationGuard>,
    ) -> HandlerResponse<Result<Reply, ErrorCode>> {
        answered_within(self.host().config.commit_timeout, self.ask_verified(client, request, guard))
    }

    /// Visits all groups, some of them at a time, so that requests need not wait for the rest. Blocks.
    ///
    /// # Errors
    /// See [`Shard::read`]; some groups may have been visited.
    pub fn for_each_group(&self, mut look: impl FnMut(GroupSummary<'_>)) -> Result<(), ErrorCode> {
        self.read_in_steps(|machine, after| {
            let some: Vec<_> = machine.summaries(after.map(|id| &**id)).take(SUMMARIES_AT_ONCE_MAX).collect();
            some.iter().copied().for_each(&mut look);
            // If there are fewer, they were the last.
            some.get(SUMMARIES_AT_ONCE_MAX - 1).map(|group| group.id().clone())
        })
    }

    fn count(&self, scrape: &mut GroupsScrape) {
        if self.for_each_group(|group| scrape.add(group)).is_ok() {
            return;
        }
        // Clients are refused while other brokers seem to coordinate, whatever the stage here.
        match self.stage() {
            Stage::Loading => scrape.view.shards_loading += 1,
            Stage::Failed => scrape.view.shards_failed += 1,
            // Another broker counts them.
            Stage::Serving | Stage::Stopping | Stage::Resigned => {}
        }
    }
}

/// Index of the partition of this `__consumer_offsets` that has a group. This mapping can never be changed.
#[must_use]
pub fn partition_in(offsets_topic: &TopicImage, group_id: &str) -> i32 {
    let place = if offsets_topic.hashed_as_kafka { partition_of } else { older_partition_of };
    place(group_id, offsets_topic.partitions.len())
}

/// Panics: a state machine that answers one request with the reply to another is broken.
pub fn unexpected_reply(api: &str, reply: &Reply) -> ! {
    panic!("{api} is answered with {reply:?}")
}
