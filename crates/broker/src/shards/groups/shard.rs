//! One partition of `__consumer_offsets`: its state machine behind one lock, the waiting clients, and the task that informs the machine
//! about finished writes and the time.
//!
//! Actions are performed under the lock, so that the log has the machine's order. Nothing awaits under it. The partition's own lock is
//! taken while it is held.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ottla_cluster::groups::{
    Action, Client, DeletedTopics, Event, GroupRecord, GroupShard, GroupSummary, Reply, Request, RequestId,
    StoreError, StoreId,
};
use ottla_partition::append::{Appended, PendingCommit};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;
use tokio::sync::{Notify, SemaphorePermit, oneshot, watch};

use super::ShardContext;
use super::clock::sleep_until;
use super::load::{LoadError, Loaded, blocking, load};
use super::requests::ShardReply;
use super::store;
use crate::clock::now_ms;
use crate::limits::{DRAIN_MAX, SHARD_PAUSE, STORED_AT_ONCE_MAX, SUMMARIES_AT_ONCE_MAX};
use crate::metrics::groups::GroupsView;
use crate::partitions::reconciler::InternalPartition;

/// Pause between attempts to load a log.
const LOAD_PAUSE: Duration = Duration::from_millis(100);

/// One partition of `__consumer_offsets` that this broker leads.
pub(crate) struct Shard {
    context: Arc<ShardContext>,
    partition: Arc<Partition>,
    /// The epoch in which the shard began; the same leader may be in a later one.
    epoch: LeaderEpoch,
    batch_bytes_max: AtomicUsize,
    inner: Mutex<Inner>,
    /// Wakes the task for the first of several writes, an earlier deadline, a request while others may coordinate, and the end.
    changed: Notify,
}

struct Inner {
    stage: Stage,
    machine: GroupShard,
    /// The machine's part of `ShardContext::held_bytes`.
    held_bytes: usize,
    /// Clients that wait for a reply. The machine's reply removes the entry, whether or not the client is still connected.
    waiting: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    next_request_id: u64,
    /// Writes whose outcome the machine has not received yet, in the order of the log.
    stores: VecDeque<Stored>,
    /// When the task wakes up, by the monotonic clock.
    sleeps_until_ms: Option<i64>,
    /// Topics whose offsets are to be deleted when the shard is loaded.
    deleted_topics: DeletedTopics,
}

/// A write that is in the log, and may not be committed yet.
struct Stored {
    id: StoreId,
    appended: Appended,
    /// The client that caused it.
    client: Option<Client>,
    /// Nothing is sent by it. It is dropped when the machine has received the outcome, or the shard has ended. `None` without anybody
    /// waiting.
    told: Option<watch::Sender<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Loading,
    Serving,
    /// Writes in progress are finished, and new requests are refused.
    Stopping,
    /// The log is damaged.
    Failed,
    Resigned,
}

impl Stage {
    fn check(self) -> Result<(), ErrorCode> {
        match self {
            Self::Serving => Ok(()),
            Self::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Self::Failed => Err(ErrorCode::CoordinatorNotAvailable),
            Self::Stopping | Self::Resigned => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// What the task waits for.
struct Next {
    /// The oldest write whose outcome the machine has not received.
    store: Option<(StoreId, Appended)>,
    deadline_ms: Option<i64>,
}

impl Shard {
    pub(super) fn new(context: Arc<ShardContext>, led: InternalPartition) -> Arc<Self> {
        let inner = Inner {
            stage: Stage::Loading,
            machine: GroupShard::new(context.config.machine.clone()),
            held_bytes: 0,
            waiting: BTreeMap::new(),
            next_request_id: 0,
            stores: VecDeque::new(),
            sleeps_until_ms: None,
            deleted_topics: DeletedTopics::new(),
        };
        Arc::new(Self {
            context,
            partition: led.partition,
            epoch: led.epoch,
            batch_bytes_max: AtomicUsize::new(led.batch_bytes_max),
            inner: Mutex::new(inner),
            changed: Notify::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("a panic under the shard's lock ends the process")
    }

    /// Whether the shard belongs to this leadership: to the same epoch, or to an earlier one since which no other broker has led.
    pub(super) fn is_of(&self, led: &InternalPartition) -> bool {
        Arc::ptr_eq(&self.partition, &led.partition) && self.partition.has_led_since(self.epoch)
    }

    pub(super) fn set_batch_bytes_max(&self, bytes: usize) {
        self.batch_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Refuses requests when another broker may coordinate, even if this one was not notified: its followers have left for another leader,
    /// or do not fetch any more. Then the state here is outdated.
    fn check(&self, inner: &Inner) -> Result<(), ErrorCode> {
        let is_isolated = self.is_isolated();
        if is_isolated {
            self.changed.notify_one();
        }
        let is_replaced = is_isolated || self.partition.is_stale_leader();
        if is_replaced { Err(ErrorCode::NotCoordinator) } else { inner.stage.check() }
    }

    /// Whether another broker may coordinate these groups while this one is isolated.
    pub(super) fn is_isolated(&self) -> bool {
        self.context.lifecycle.is_isolated() && !self.partition.is_led_alone()
    }

    /// The partition that has its log.
    #[must_use]
    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Has the machine handle a request.
    pub(super) fn ask(&self, client: &Client, request: Request) -> Result<ShardReply, ErrorCode> {
        let mut inner = self.lock();
        self.check(&inner)?;
        let request_id = RequestId(inner.next_request_id);
        inner.next_request_id += 1;
        let (now, held_bytes) = (Instant::now(), self.context.held_bytes.load(Ordering::Relaxed));
        let most = self.context.growth.limit(client, held_bytes, self.context.config.bytes_max, now);
        let others = held_bytes.saturating_sub(inner.held_bytes);
        inner.machine.set_bytes_max(most.saturating_sub(others));
        let actions = inner.machine.handle(self.context.clock.now(), request_id, client, request);
        if let Some(reply) = self.perform(&mut inner, actions, Some(client), Some(request_id)) {
            return Ok(ShardReply::Now(reply));
        }
        let (sender, receiver) = oneshot::channel();
        inner.waiting.insert(request_id, sender);
        Ok(ShardReply::Later(receiver))
    }

    /// Reads the machine's state.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&GroupShard) -> T) -> Result<T, ErrorCode> {
        let inner = self.lock();
        self.check(&inner)?;
        Ok(look(&inner.machine))
    }

    /// If a commit of the requested offsets is in progress, returns a receiver whose sender is dropped when the machine knows the outcome.
    /// Considers commits of this connection, or all if there is none.
    pub(super) fn commit_under_way(
        &self,
        connection: Option<u64>,
        asked: &OffsetFetchRequestGroup,
    ) -> Option<watch::Receiver<()>> {
        let mut inner = self.lock();
        if !inner.machine.is_committing(asked) {
            return None;
        }
        let is_meant = |stored: &Stored| {
            let is_of = |number: u64| stored.client.as_ref().is_some_and(|by| by.connection == number);
            connection.is_none_or(is_of)
        };
        // The machine receives outcomes in the order of the log: when it knows that of the last write, it knows the others.
        let last = inner.stores.iter_mut().rfind(|stored| is_meant(stored))?;
        Some(last.told.get_or_insert_with(|| watch::Sender::new(())).subscribe())
    }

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

    /// Performs the machine's actions, which a request of `client` may have caused. The reply to `own` is returned instead of sent.
    fn perform(
        &self,
        inner: &mut Inner,
        actions: Vec<Action>,
        client: Option<&Client>,
        own: Option<RequestId>,
    ) -> Option<Reply> {
        let mut own_reply = None;
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Reply { request_id, reply } if Some(request_id) == own => own_reply = Some(reply),
                Action::Reply { request_id, reply } => {
                    if let Some(waiting) = inner.waiting.remove(&request_id) {
                        // The client may have disconnected.
                        drop(waiting.send(reply));
                    }
                }
                Action::Store { id, records } => match self.append(&records) {
                    Ok(appended) => {
                        inner.stores.push_back(Stored { id, appended, client: client.cloned(), told: None });
                        if inner.stores.len() == 1 {
                            self.changed.notify_one();
                        }
                    }
                    // It is not in the log, so the machine can be informed before earlier writes are finished.
                    Err(error) => {
                        actions.extend(inner.machine.handle_stored(self.context.clock.now(), id, Err(error)));
                    }
                },
                Action::Log(event) => self.tell(&event),
            }
        }
        self.count_held(inner, client);
        self.watch_deadline(inner);
        own_reply
    }

    /// Wakes the task if the machine's next deadline comes before the end of its sleep.
    fn watch_deadline(&self, inner: &mut Inner) {
        let deadline = inner.machine.next_deadline_ms();
        if deadline.is_some_and(|deadline| inner.sleeps_until_ms.is_none_or(|until| deadline < until)) {
            inner.sleeps_until_ms = deadline;
            self.changed.notify_one();
        }
    }

    fn append(&self, records: &[GroupRecord]) -> Result<Appended, StoreError> {
        let (codec, most) = (self.context.config.compression, self.batch_bytes_max.load(Ordering::Relaxed));
        store::append(&self.partition, records, codec, most, now_ms())
    }

    /// Notes how much the machine holds now; `client` is the one that made it grow, or shrink.
    fn count_held(&self, inner: &mut Inner, client: Option<&Client>) {
        let before = std::mem::replace(&mut inner.held_bytes, inner.machine.held_bytes());
        // Sums wrap, so that negative differences are added correctly, too.
        let grown = inner.held_bytes.wrapping_sub(before);
        self.context.held_bytes.fetch_add(grown, Ordering::Relaxed);
        if let Some(client) = client {
            self.context.growth.add(client, grown.cast_signed(), Instant::now());
        }
    }

    fn tell(&self, event: &Event) {
        let ShardContext { metrics, rebalance_lines, failure_lines, .. } = &*self.context;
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

    /// Accepts requests from now on, with a loaded machine that has requested `actions`.
    pub(super) fn serve(&self, machine: GroupShard, actions: Vec<Action>) {
        let mut inner = self.lock();
        if inner.stage != Stage::Loading {
            return;
        }
        inner.machine = machine;
        inner.stage = Stage::Serving;
        let deleted = std::mem::take(&mut inner.deleted_topics);
        inner.machine.delete_topics(deleted);
        self.perform(&mut inner, actions, None, None);
    }

    pub(super) fn expire_offsets(&self) {
        let mut inner = self.lock();
        if inner.stage == Stage::Serving {
            inner.machine.expire_offsets();
            self.watch_deadline(&mut inner);
        }
    }

    pub(super) fn delete_topics(&self, deleted: &DeletedTopics) {
        let mut inner = self.lock();
        match inner.stage {
            Stage::Loading => inner.deleted_topics.extend(deleted.iter().cloned()),
            Stage::Serving => {
                inner.machine.delete_topics(deleted.clone());
                self.watch_deadline(&mut inner);
            }
            // These offsets stay until they expire, as do those whose deletion is unfinished when a shard ends. Requests for all offsets do
            // not return them, and a new topic of the same name has another id.
            Stage::Stopping | Stage::Failed | Stage::Resigned => {}
        }
    }

    /// Ends the shard when this broker no longer leads the partition: all waiting clients are notified.
    pub(super) fn resign(&self) {
        self.unload(self.lock(), Stage::Resigned);
    }

    /// Tells all waiting clients to look for the coordinator again, and drops the machine's state. This may take long, and is done outside
    /// the lock, so that new requests are refused immediately.
    fn unload(&self, mut inner: MutexGuard<'_, Inner>, stage: Stage) {
        inner.stage = stage;
        let empty = GroupShard::new(self.context.config.machine.clone());
        let mut machine = std::mem::replace(&mut inner.machine, empty);
        // If everything is loaded again, these deletions have to begin again, too.
        inner.deleted_topics.extend(machine.deleted_topics());
        // Dropping a sender notifies clients that have no reply, so that nobody waits forever.
        let mut waiting = std::mem::take(&mut inner.waiting);
        inner.stores.clear();
        self.count_held(&mut inner, None);
        drop(inner);
        self.changed.notify_one();
        for action in machine.resign() {
            if let Action::Reply { request_id, reply } = action
                && let Some(waiting) = waiting.remove(&request_id)
            {
                // The client may have disconnected.
                drop(waiting.send(reply));
            }
        }
    }

    /// Members that are refused while this broker is isolated cannot keep their sessions. So the state is dropped and loaded again
    /// afterwards, which gives them full sessions. Returns true if that is the case.
    fn unload_if_isolated(&self) -> bool {
        let inner = self.lock();
        let unloads = inner.stage == Stage::Serving && self.is_isolated();
        if unloads {
            self.unload(inner, Stage::Loading);
        }
        unloads
    }

    pub(super) fn count(&self, view: &mut GroupsView) {
        if self.for_each_group(|group| view.add(group)).is_ok() {
            return;
        }
        // Clients are refused while other brokers seem to coordinate, whatever the stage here.
        match self.lock().stage {
            Stage::Loading => view.shards_loading += 1,
            Stage::Failed => view.shards_failed += 1,
            // Another broker counts them.
            Stage::Serving | Stage::Stopping | Stage::Resigned => {}
        }
    }

    /// The shard's task: loads the log, and runs until the leadership ends or the broker stops.
    pub(super) async fn run(self: Arc<Self>) {
        let stop = self.context.stop.clone();
        self.clone().load().await;
        stop.run_until_cancelled(self.drive(false)).await;
        self.stop_taking();
        // Writes on too few replicas are never committed. `resign` notifies clients that wait for them, while responses can still be sent.
        tokio::time::timeout(DRAIN_MAX / 2, self.drive(true)).await.ok();
        self.resign();
    }

    /// Refuses new requests from here on. Clients that wait for other members are sent away by [`Shard::resign`].
    fn stop_taking(&self) {
        let mut inner = self.lock();
        if inner.stage != Stage::Resigned {
            inner.stage = Stage::Stopping;
        }
    }

    async fn load(self: Arc<Self>) {
        if self.lock().stage != Stage::Loading {
            return;
        }
        let read = loop {
            match self.clone().read_log().await {
                // Opening the log needs some space, and reading it needs file descriptors. While there are too few replicas, they may
                // differ. And a leader whose followers have left it briefly cannot be read from, though nobody resigns this shard.
                Err(
                    LoadError::Partition(
                        PartitionError::NoSpace
                        | PartitionError::Storage(_)
                        | PartitionError::NotEnoughReplicasAfterAppend { .. },
                    )
                    | LoadError::NotLeader,
                ) if self.lock().stage == Stage::Loading => {
                    // Cancel-safe.
                    let pause = tokio::time::sleep(LOAD_PAUSE);
                    if self.context.stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                }
                read => break read,
            }
        };
        match read {
            Ok(loaded) => {
                self.context.metrics.group_load.observe(loaded.took);
                let (groups, records) = (loaded.machine.groups_count(), loaded.records);
                tracing::info!(
                    partition = self.partition.key().index,
                    groups,
                    records,
                    took = ?loaded.took,
                    "groups are loaded"
                );
                self.serve(loaded.machine, loaded.actions);
            }
            // The change of leadership resigns this shard, too.
            Err(LoadError::NotLeader | LoadError::Stopped) => {}
            // If another replica is in sync it will lead, and its broker loads the groups.
            Err(LoadError::Batch(offset, _))
                if self.partition.confirm_damage(offset) && !self.partition.is_led_alone() => {}
            Err(error) => {
                tracing::error!(
                    partition = %self.partition.key(),
                    %error,
                    "the consumer groups of this partition are unavailable: its log cannot be loaded; repair it, then restart the broker"
                );
                let mut inner = self.lock();
                if inner.stage == Stage::Loading {
                    inner.stage = Stage::Failed;
                }
            }
        }
    }

    /// A permit to load this shard. It must be released before waiting for anything else, since that may take forever.
    async fn load_permit(&self) -> Result<SemaphorePermit<'_>, LoadError> {
        // Cancel-safe. The semaphore is never closed.
        let permit = self.context.stop.run_until_cancelled(self.context.loads.acquire()).await;
        permit.and_then(Result::ok).ok_or(LoadError::Stopped)
    }

    async fn read_log(self: Arc<Self>) -> Result<Loaded, LoadError> {
        if self.is_isolated() {
            return Err(LoadError::NotLeader);
        }
        let partition = self.partition.clone();
        let permit = self.load_permit().await?;
        blocking(move || Ok(partition.open_now(now_ms())?)).await?;
        drop(permit);
        if let Some(settled) = self.partition.commit_log_end() {
            let settled = self.context.stop.run_until_cancelled(settled.or_too_few_replicas()).await;
            let settled = settled.ok_or(LoadError::Stopped)?;
            // Too few replicas commit nothing, but groups have to know their offsets nevertheless. Records that all replicas have will
            // stay.
            if !self.partition.is_shared() {
                settled?;
            }
        }
        let _permit = self.load_permit().await?;
        let shard = self.clone();
        blocking(move || load(&shard.partition, &shard.context)).await
    }

    /// Informs the machine about finished writes and the time, until the shard is resigned or, when it is `ending`, until all writes are
    /// finished. Cancel-safe: what it waits for is determined again.
    async fn drive(self: &Arc<Self>, ending: bool) {
        let mut awaited: Option<(StoreId, PendingCommit)> = None;
        loop {
            let Some(next) = self.next(ending) else { return };
            match next.store {
                Some((id, appended)) if awaited.as_ref().is_none_or(|(of, _)| *of != id) => {
                    awaited = Some((id, self.partition.committed(&appended)));
                }
                Some(_) => {}
                None => awaited = None,
            }
            let deadline = next.deadline_ms.filter(|_| !ending).map(|ms| self.context.clock.instant(ms));
            let stored = async {
                match &mut awaited {
                    // Whatever the result, `tell_stored` asks the partition.
                    Some((_, committed)) => drop(committed.await),
                    None => std::future::pending().await,
                }
            };
            // All branches are cancel-safe: the future of the write outlives this round.
            let is_due = tokio::select! {
                () = stored => {
                    awaited = None;
                    if self.tell_stored() {
                        tokio::time::sleep(SHARD_PAUSE).await;
                    }
                    // Does nothing, unless `tell_stored` has dropped the loaded state.
                    self.clone().load().await;
                    false
                }
                () = sleep_until(deadline) => true,
                () = self.changed.notified() => false,
            };
            if self.unload_if_isolated() {
                awaited = None;
                self.clone().load().await;
            } else if is_due {
                self.tick();
                // This may have taken so long that the next tick is due already.
                tokio::time::sleep(SHARD_PAUSE).await;
            }
        }
    }

    /// What to wait for; `None` when nothing is left to do.
    fn next(&self, ending: bool) -> Option<Next> {
        let mut inner = self.lock();
        let store = inner.stores.front().map(|stored| (stored.id, stored.appended));
        let is_over = match inner.stage {
            Stage::Resigned => true,
            Stage::Loading | Stage::Serving | Stage::Stopping | Stage::Failed => ending && store.is_none(),
        };
        if is_over {
            return None;
        }
        let deadline_ms = inner.machine.next_deadline_ms();
        inner.sleeps_until_ms = deadline_ms;
        Some(Next { store, deadline_ms })
    }

    /// Informs the machine about writes with a known outcome, in the order of the log. Returns true when more may follow after requests had
    /// a turn. If another broker seems to lead, this one may still continue, and its log may keep a write that the machine lacks. So
    /// everything is loaded again.
    fn tell_stored(&self) -> bool {
        let mut inner = self.lock();
        for _ in 0..STORED_AT_ONCE_MAX {
            let Some(Stored { id, appended, client, told }) = inner.stores.pop_front() else { return false };
            let outcome = match self.partition.is_committed(appended.next_offset, appended.epoch) {
                Ok(true) => Ok(()),
                Ok(false) => {
                    inner.stores.push_front(Stored { id, appended, client, told });
                    return false;
                }
                Err(PartitionError::NotLeader) if inner.stage == Stage::Serving => {
                    self.unload(inner, Stage::Loading);
                    return false;
                }
                Err(error) => Err(store::of_partition(&error)),
            };
            let actions = inner.machine.handle_stored(self.context.clock.now(), id, outcome);
            self.perform(&mut inner, actions, client.as_ref(), None);
            drop(told);
        }
        true
    }

    fn tick(&self) {
        let mut inner = self.lock();
        if inner.stage == Stage::Serving {
            let actions = inner.machine.tick_or_defer(self.context.clock.now());
            self.perform(&mut inner, actions, None, None);
        }
    }
}
