//! One partition of an internal topic: its state machine behind one lock, the waiting clients, and the task that informs the machine
//! about finished writes and the time.
//!
//! Actions are performed under the lock, so that the log has the machine's order. Nothing awaits under it. The partition's own lock is
//! taken while it is held.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_cluster::machine::{Action, Actions, Client, Machine, RequestId, StateRecord, StoreError, StoreId};
use ottla_cluster::transactions::Producer;
use ottla_partition::append::{Appended, PendingCommit};
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;
use tokio::sync::{Notify, SemaphorePermit, oneshot, watch};

use super::clock::sleep_until;
use super::load::{LoadError, Loaded, blocking, load};
use super::{Host, Reply, Request, ShardContext, store};
use crate::clock::now_ms;
use crate::handler_response::HandlerResponse;
use crate::limits::{DRAIN_MAX, SHARD_PAUSE, STORED_AT_ONCE_MAX};
use crate::partitions::reconciler::InternalPartition;

/// Pause between attempts to load a log.
const LOAD_PAUSE: Duration = Duration::from_millis(100);

/// One partition of an internal topic that this broker leads.
pub(crate) struct Shard<H: Host> {
    context: Arc<ShardContext<H>>,
    partition: Arc<Partition>,
    /// The epoch in which the shard began; the same leader may be in a later one.
    epoch: LeaderEpoch,
    batch_bytes_max: AtomicUsize,
    inner: Mutex<Inner<H>>,
    /// Wakes the task for the first of several writes, an earlier deadline, a request while others may coordinate, and the end.
    changed: Notify,
}

struct Inner<H: Host> {
    stage: Stage,
    /// Empty unless it serves or stops.
    machine: H::Machine,
    /// What the host was last told that the machine holds.
    held_bytes: usize,
    /// Clients that wait for a reply. The machine's reply removes the entry, whether or not the client is still connected.
    waiting: BTreeMap<RequestId, oneshot::Sender<Reply<H>>>,
    next_request_id: u64,
    /// Writes whose outcome the machine has not received yet, in the order of the log.
    stores: VecDeque<Stored>,
    /// When the task wakes up, by the monotonic clock.
    sleeps_until_ms: Option<i64>,
}

impl<H: Host> Inner<H> {
    fn deadline_ms(&self) -> Option<i64> {
        self.machine.next_deadline_ms().filter(|_| self.stage == Stage::Serving)
    }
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
pub(super) enum Stage {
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

/// The request that the machine has just handled.
#[derive(Clone, Copy)]
struct Asked {
    request_id: RequestId,
    guard: Option<VerificationGuard>,
}

/// What the task waits for.
struct Next {
    /// The oldest write whose outcome the machine has not received.
    store: Option<(StoreId, Appended)>,
    deadline_ms: Option<i64>,
}

impl<H: Host> Shard<H> {
    pub(super) fn new(context: Arc<ShardContext<H>>, led: InternalPartition) -> Arc<Self> {
        let inner = Inner {
            stage: Stage::Loading,
            machine: context.host.machine(led.epoch),
            held_bytes: 0,
            waiting: BTreeMap::new(),
            next_request_id: 0,
            stores: VecDeque::new(),
            sleeps_until_ms: None,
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

    fn lock(&self) -> MutexGuard<'_, Inner<H>> {
        self.partition
            .lock_held_in_writes(&self.inner)
            .expect("a panic under the shard's lock ends the process")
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
    fn check(&self, inner: &Inner<H>) -> Result<(), ErrorCode> {
        let is_isolated = self.is_isolated();
        if is_isolated {
            self.changed.notify_one();
        }
        let is_replaced = is_isolated || self.partition.is_stale_leader();
        if is_replaced { Err(ErrorCode::NotCoordinator) } else { inner.stage.check() }
    }

    /// Whether another broker may coordinate while this one is isolated.
    pub(super) fn is_isolated(&self) -> bool {
        self.context.lifecycle.is_isolated() && !self.partition.is_led_alone()
    }

    /// The partition that has its log.
    #[must_use]
    pub(crate) fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    pub(super) fn host(&self) -> &H {
        &self.context.host
    }

    pub(super) fn stage(&self) -> Stage {
        self.lock().stage
    }

    /// Has the machine handle a request. `Err` says why there is no reply.
    pub(crate) fn ask(
        &self,
        client: &Client,
        request: Request<H>,
    ) -> HandlerResponse<Result<Reply<H>, ErrorCode>> {
        self.ask_verified(client, request, None)
    }

    /// [`Shard::ask`] with the guard under which the request may open a transaction in the shard's partition.
    pub(super) fn ask_verified(
        &self,
        client: &Client,
        request: Request<H>,
        guard: Option<VerificationGuard>,
    ) -> HandlerResponse<Result<Reply<H>, ErrorCode>> {
        let mut inner = self.lock();
        if let Err(code) = self.check(&inner) {
            return HandlerResponse::Now(Err(code));
        }
        let request_id = RequestId(inner.next_request_id);
        inner.next_request_id += 1;
        self.context.host.before_request(&mut inner.machine, client);
        let actions = inner.machine.handle(self.context.clock.now(), request_id, client, request);
        if let Some(reply) =
            self.perform(&mut inner, actions, Some(client), Some(Asked { request_id, guard }))
        {
            return HandlerResponse::Now(Ok(reply));
        }
        let (sender, receiver) = oneshot::channel();
        inner.waiting.insert(request_id, sender);
        HandlerResponse::Later(Box::pin(async { receiver.await.map_err(|_| ErrorCode::NotCoordinator) }))
    }

    /// Reads the machine's state.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&H::Machine) -> T) -> Result<T, ErrorCode> {
        let inner = self.lock();
        self.check(&inner)?;
        Ok(look(&inner.machine))
    }

    /// Reads much of the machine's state, with pauses in which requests get a turn. `step` gets the id that it has returned last, and
    /// returns `None` when it is done. Blocks.
    ///
    /// # Errors
    /// See [`Shard::read`]; some steps may have been taken.
    pub(super) fn read_in_steps(
        &self,
        mut step: impl FnMut(&H::Machine, Option<&Str>) -> Option<Str>,
    ) -> Result<(), ErrorCode> {
        let mut last = None;
        loop {
            last = self.read(|machine| step(machine, last.as_ref()))?;
            if last.is_none() {
                return Ok(());
            }
            std::thread::sleep(SHARD_PAUSE);
        }
    }

    /// If the machine `is_storing` something of interest, returns a receiver whose sender is dropped when the machine knows the outcome.
    /// Considers writes of this connection, or all if there is none.
    pub(super) fn store_under_way(
        &self,
        connection: Option<u64>,
        is_storing: impl FnOnce(&H::Machine) -> bool,
    ) -> Option<watch::Receiver<()>> {
        let mut inner = self.lock();
        if !is_storing(&inner.machine) {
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

    /// Performs the machine's actions, which a request of `client` may have caused. The reply to `asked` is returned instead of sent.
    fn perform(
        &self,
        inner: &mut Inner<H>,
        actions: Actions<H::Machine>,
        client: Option<&Client>,
        asked: Option<Asked>,
    ) -> Option<Reply<H>> {
        let mut own_reply = None;
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            let (id, appended) = match action {
                Action::Store { id, records } => (id, self.append(&records, None)),
                Action::StoreInTransaction { id, producer, records } => {
                    (id, self.append(&records, Some((producer, asked.and_then(|asked| asked.guard)))))
                }
                Action::StoreMarker { id, marker } => {
                    (id, store::append_marker(&self.partition, &marker, now_ms()))
                }
                Action::Reply { request_id, reply } => {
                    if asked.is_some_and(|asked| asked.request_id == request_id) {
                        own_reply = Some(reply);
                    } else if let Some(waiting) = inner.waiting.remove(&request_id) {
                        // The client may have disconnected.
                        drop(waiting.send(reply));
                    }
                    continue;
                }
                Action::Tell(event) => {
                    self.context.host.tell(&event, client);
                    continue;
                }
            };
            match appended {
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
            }
        }
        self.count_held(inner, client);
        self.watch_deadline(inner);
        own_reply
    }

    /// Wakes the task if the machine's next deadline comes before the end of its sleep.
    fn watch_deadline(&self, inner: &mut Inner<H>) {
        let deadline = inner.deadline_ms();
        if deadline.is_some_and(|deadline| inner.sleeps_until_ms.is_none_or(|until| deadline < until)) {
            inner.sleeps_until_ms = deadline;
            self.changed.notify_one();
        }
    }

    fn append(
        &self,
        records: &[StateRecord],
        transaction: Option<(Producer, Option<VerificationGuard>)>,
    ) -> Result<Appended, StoreError> {
        let (codec, most) = (self.context.compression, self.batch_bytes_max.load(Ordering::Relaxed));
        store::append(&self.partition, records, transaction, codec, most, now_ms())
    }

    /// Notes how much the machine holds now; `client` is the one that made it grow, or shrink.
    fn count_held(&self, inner: &mut Inner<H>, client: Option<&Client>) {
        let before = std::mem::replace(&mut inner.held_bytes, inner.machine.held_bytes());
        self.context.host.count_held(inner.held_bytes.wrapping_sub(before).cast_signed(), client);
    }

    /// Accepts requests from now on, with a loaded machine that has requested `actions`.
    pub(super) fn serve(&self, mut machine: H::Machine, actions: Actions<H::Machine>) {
        let mut inner = self.lock();
        if inner.stage != Stage::Loading {
            return;
        }
        H::hand_over(&inner.machine, &mut machine);
        inner.machine = machine;
        inner.stage = Stage::Serving;
        self.perform(&mut inner, actions, None, None);
    }

    /// Gives the machine work for its next ticks. While the log is loaded, only what [`Host::hand_over`] passes on is kept.
    pub(super) fn schedule(&self, work: impl FnOnce(&mut H::Machine)) {
        let mut inner = self.lock();
        if matches!(inner.stage, Stage::Loading | Stage::Serving) {
            work(&mut inner.machine);
            self.watch_deadline(&mut inner);
        }
    }

    /// Ends the shard when this broker no longer leads the partition: all waiting clients are notified.
    pub(super) fn resign(&self) {
        self.unload(self.lock(), Stage::Resigned);
    }

    /// Tells all waiting clients to look for the coordinator again, and drops the machine's state. This may take long, and is done outside
    /// the lock, so that new requests are refused immediately.
    fn unload(&self, mut inner: MutexGuard<'_, Inner<H>>, stage: Stage) {
        inner.stage = stage;
        let mut machine = std::mem::replace(&mut inner.machine, self.context.host.machine(self.epoch));
        H::hand_over(&machine, &mut inner.machine);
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

    /// Clients that are refused while this broker is isolated cannot keep their sessions. So the state is dropped and loaded again
    /// afterwards, which gives them full sessions. Returns true if that is the case.
    fn unload_if_isolated(&self) -> bool {
        let inner = self.lock();
        let unloads = inner.stage == Stage::Serving && self.is_isolated();
        if unloads {
            self.unload(inner, Stage::Loading);
        }
        unloads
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

    /// Refuses new requests from here on. Clients that wait for others are sent away by [`Shard::resign`].
    fn stop_taking(&self) {
        let mut inner = self.lock();
        if inner.stage != Stage::Resigned {
            inner.stage = Stage::Stopping;
        }
    }

    async fn load(self: Arc<Self>) {
        if self.stage() != Stage::Loading {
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
                ) if self.stage() == Stage::Loading => {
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
                self.context.host.loaded(&self.partition, &loaded.machine, loaded.records, loaded.took);
                self.serve(loaded.machine, loaded.actions);
            }
            // The change of leadership resigns this shard, too.
            Err(LoadError::NotLeader | LoadError::Stopped) => {}
            // If another replica is in sync it will lead, and its broker loads the log.
            Err(LoadError::Batch(offset, _))
                if self.partition.confirm_damage(offset) && !self.partition.is_led_alone() => {}
            Err(error) => {
                self.context.host.not_loaded(&self.partition, &error);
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

    async fn read_log(self: Arc<Self>) -> Result<Loaded<H::Machine>, LoadError> {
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
            // Too few replicas commit nothing, but clients have to know their state nevertheless. Records that all replicas have will
            // stay.
            if !self.partition.is_shared() {
                settled?;
            }
        }
        let _permit = self.load_permit().await?;
        let shard = self.clone();
        blocking(move || load(&shard.partition, shard.epoch, &shard.context)).await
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
            let deadline = next.deadline_ms.map(|ms| self.context.clock.instant(ms));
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
        let deadline_ms = inner.deadline_ms();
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
