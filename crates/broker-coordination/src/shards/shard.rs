//! The lock around a shard's [`Driver`], and the task that loads its log and waits for commits and deadlines.
//!
//! Nothing awaits under the lock. The partition's own lock is taken while it is held.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::partitions::reconciler::InternalPartition;
use ottla_cluster::machine::{Actions, Client, Machine, Now};
use ottla_drivers::load::{self, LoadError, NextStep};
use ottla_drivers::shard::{self as driver, Asked, Commits, Driver, Stage, Stored, Unloaded};
use ottla_partition::Partition;
use ottla_partition::append::{Appended, PendingCommit};
use ottla_partition::transactions::VerificationGuard;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::records::Compression;
use ottla_protocol::wire::Str;
use tokio::sync::{Notify, SemaphorePermit, oneshot, watch};

use super::clock::sleep_until;
use super::{Host, Reply, Request, ShardContext};
use crate::handler_response::HandlerResponse;
use crate::limits::{DRAIN_MAX, SHARD_PAUSE};

/// Pause between attempts to load a log.
const LOAD_PAUSE: Duration = Duration::from_millis(100);

/// One partition of an internal topic that this broker leads.
pub struct Shard<H: Host> {
    context: Arc<ShardContext<H>>,
    partition: Arc<Partition>,
    /// The epoch in which the shard began; the same leader may be in a later one.
    epoch: LeaderEpoch,
    batch_bytes_max: AtomicUsize,
    inner: Mutex<Inner<H>>,
    /// Wakes the task for the first of several writes, an earlier deadline, a request while others may coordinate, and the end.
    changed: Notify,
}

type Asker<H> = oneshot::Sender<Result<Reply<H>, ErrorCode>>;

struct Inner<H: Host> {
    driver: Driver<H::Machine, Asker<H>>,
    /// By the numbers of writes. Nothing is sent: each is dropped when the machine has received the outcome, or was unloaded.
    watched_stores: BTreeMap<u64, watch::Sender<()>>,
    /// Whether the task knows that there is a write to wait for.
    awaits_store: bool,
    /// When the task wakes up, by the monotonic clock.
    sleeps_until_ms: Option<i64>,
}

/// What the task waits for.
struct Next {
    /// The oldest write whose outcome the machine has not received, with its number.
    store: Option<(u64, Appended)>,
    deadline_ms: Option<i64>,
    awaits_repair: bool,
}

impl<H: Host> driver::Host<H::Machine, Asker<H>> for &Shard<H> {
    fn now(&self) -> Now {
        self.context.clock.now()
    }

    fn batch_settings(&self) -> (Compression, usize) {
        (self.context.compression, self.batch_bytes_max.load(Ordering::Relaxed))
    }

    fn empty_machine(&self) -> H::Machine {
        self.host().machine(self.epoch)
    }

    fn hand_over(&self, from: &H::Machine, to: &mut H::Machine) {
        H::hand_over(from, to);
    }

    fn before_request(&self, machine: &mut H::Machine, client: &Client) {
        self.host().before_request(machine, client);
    }

    fn count_held(&self, grown_bytes: isize, client: Option<&Client>) {
        self.host().count_held(grown_bytes, client);
    }

    fn tell(&mut self, event: <H::Machine as Machine>::Event, client: Option<&Client>) {
        self.host().tell(&self.partition, &event, client);
    }

    fn reply(&mut self, to: Asker<H>, reply: Result<Reply<H>, ErrorCode>) {
        // The client may have disconnected.
        drop(to.send(reply));
    }
}

impl<H: Host> Shard<H> {
    pub(super) fn new(context: Arc<ShardContext<H>>, led: InternalPartition) -> Arc<Self> {
        let inner = Inner {
            driver: Driver::new(led.partition.clone(), context.host.machine(led.epoch)),
            watched_stores: BTreeMap::new(),
            awaits_store: false,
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

    /// Whether another broker may coordinate while this one is isolated.
    pub(super) fn is_isolated(&self) -> bool {
        self.partition.is_isolated()
    }

    /// A client was refused. If isolation is the reason, the task has to unload the machine.
    fn note_refusal(&self) {
        if self.is_isolated() {
            self.changed.notify_one();
        }
    }

    /// The partition that has its log.
    #[must_use]
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    pub(super) fn host(&self) -> &H {
        &self.context.host
    }

    pub(super) fn stage(&self) -> Stage {
        self.lock().driver.stage()
    }

    /// Has the machine handle a request. `Err` says why there is no reply.
    pub fn ask(&self, client: &Client, request: Request<H>) -> HandlerResponse<Result<Reply<H>, ErrorCode>> {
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
        let asked = inner.driver.ask(self, client, request, guard);
        self.wake_for_new_work(&mut inner);
        match asked {
            Asked::Answered(reply) => HandlerResponse::Now(reply.inspect_err(|_| self.note_refusal())),
            Asked::Pending(request_id) => {
                let (asker, reply) = oneshot::channel();
                inner.driver.await_reply(request_id, asker);
                HandlerResponse::Later(Box::pin(async {
                    reply.await.unwrap_or(Err(ErrorCode::NotCoordinator))
                }))
            }
        }
    }

    /// Reads the machine's state.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
    pub fn read<T>(&self, look: impl FnOnce(&H::Machine) -> T) -> Result<T, ErrorCode> {
        self.lock().driver.read().map(look).inspect_err(|_| self.note_refusal())
    }

    /// The time by the monotonic clock of its machine.
    pub fn mono_ms(&self) -> i64 {
        self.context.clock.now().mono_ms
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
        if !is_storing(inner.driver.machine()) {
            return None;
        }
        let is_meant = |stored: &Stored| {
            let is_of = |number: u64| stored.client.as_ref().is_some_and(|by| by.connection == number);
            connection.is_none_or(is_of)
        };
        // The machine receives outcomes in the order of the log: when it knows that of the last write, it knows the others.
        let last = inner.driver.stores().rfind(|stored| is_meant(stored))?.number;
        Some(inner.watched_stores.entry(last).or_insert_with(|| watch::Sender::new(())).subscribe())
    }

    /// Wakes the task for a write if it waits for none, and if the machine's next deadline comes before the end of its sleep.
    fn wake_for_new_work(&self, inner: &mut Inner<H>) {
        if !inner.awaits_store && inner.driver.oldest_store().is_some() {
            inner.awaits_store = true;
            self.changed.notify_one();
        }
        let deadline = inner.driver.deadline_ms();
        if deadline.is_some_and(|deadline| inner.sleeps_until_ms.is_none_or(|until| deadline < until)) {
            inner.sleeps_until_ms = deadline;
            self.changed.notify_one();
        }
    }

    /// See [`Driver::serve`]. Called by the task, or before it starts.
    pub(super) fn serve(&self, machine: H::Machine, actions: Actions<H::Machine>) {
        self.lock().driver.serve(self, machine, actions);
    }

    /// See [`Driver::schedule`].
    pub(super) fn schedule(&self, work: impl FnOnce(&mut H::Machine)) {
        let mut inner = self.lock();
        inner.driver.schedule(work);
        self.wake_for_new_work(&mut inner);
    }

    /// Ends the shard when this broker no longer leads the partition: all waiting clients are notified.
    pub(super) fn resign(&self) {
        let mut inner = self.lock();
        let unloaded = inner.driver.resign(&self);
        self.dismiss(inner, unloaded);
    }

    /// Outside the lock, so that new requests are refused immediately.
    fn dismiss(&self, mut inner: MutexGuard<'_, Inner<H>>, unloaded: Unloaded<H::Machine, Asker<H>>) {
        inner.watched_stores.clear();
        drop(inner);
        self.changed.notify_one();
        unloaded.dismiss(self);
    }

    /// Returns whether [`Driver::unload_if_isolated`] has done so.
    fn unload_if_isolated(&self) -> bool {
        let mut inner = self.lock();
        inner.driver.unload_if_isolated(&self).map(|unloaded| self.dismiss(inner, unloaded)).is_some()
    }

    /// The shard's task: loads the log, and runs until the leadership ends or the broker stops. `repairs` changes when any log of
    /// this broker is repaired. It exists before the first load, so that a repair during a failing load is not missed.
    pub(super) async fn run(self: Arc<Self>, mut repairs: watch::Receiver<()>) {
        let stop = self.context.stop.clone();
        self.clone().load().await;
        stop.run_until_cancelled(self.drive(&mut repairs, false)).await;
        self.lock().driver.stop();
        // Writes on too few replicas are never committed. `resign` notifies clients that wait for them, while responses can still be sent.
        tokio::time::timeout(DRAIN_MAX / 2, self.drive(&mut repairs, true)).await.ok();
        self.resign();
    }

    async fn load(self: Arc<Self>) {
        while self.stage() == Stage::Loading {
            let Err(error) = self.clone().try_load().await else { return };
            match error.next_step(&self.partition) {
                NextStep::Retry => {}
                NextStep::AwaitEnd => return,
                NextStep::Fail => {
                    self.host().not_loaded(&self.partition, &error);
                    return self.lock().driver.fail();
                }
            }
            // Cancel-safe.
            if self.context.stop.run_until_cancelled(tokio::time::sleep(LOAD_PAUSE)).await.is_none() {
                return;
            }
        }
    }

    /// A permit to load this shard. It must be released before waiting for anything else, since that may take forever.
    async fn load_permit(&self) -> Result<SemaphorePermit<'_>, LoadError> {
        // Cancel-safe. The semaphore is never closed.
        let permit = self.context.stop.run_until_cancelled(self.context.loads.acquire()).await;
        permit.and_then(Result::ok).ok_or(LoadError::Stopped)
    }

    async fn try_load(self: Arc<Self>) -> Result<(), LoadError> {
        if self.is_isolated() {
            return Err(LoadError::NotLeader);
        }
        let (partition, shard) = (self.partition.clone(), self.clone());
        let permit = self.load_permit().await?;
        let settling = blocking(move || load::open(&partition, now_ms())).await?;
        drop(permit);
        let settled = self.context.stop.run_until_cancelled(settling).await.ok_or(LoadError::Stopped)?;
        if settled.as_ref().is_err_and(|error| !self.lock().driver.wants_preview(error)) {
            return settled;
        }
        let permit = self.load_permit().await?;
        let started = Instant::now();
        let loaded = blocking(move || {
            let ShardContext { host, clock, stop, load_buffer_bytes, .. } = &*shard.context;
            let machine = host.machine(shard.epoch);
            load::load(&shard.partition, machine, *load_buffer_bytes, || clock.now(), || stop.is_cancelled())
        })
        .await?;
        drop(permit);
        if settled.is_err() {
            self.lock().driver.preview(&&*self, loaded.machine);
            return settled;
        }
        self.host().loaded(&self.partition, &loaded.machine, loaded.records, started.elapsed());
        self.serve(loaded.machine, loaded.actions);
        Ok(())
    }

    /// Informs the machine about finished writes and the time, until the shard is resigned or, when it is `ending`, until all writes are
    /// finished. Cancel-safe: what it waits for is determined again.
    async fn drive(self: &Arc<Self>, repairs: &mut watch::Receiver<()>, ending: bool) {
        let mut awaited: Option<(u64, PendingCommit)> = None;
        loop {
            let Some(next) = self.next(ending) else { return };
            match next.store {
                Some((number, appended)) if awaited.as_ref().is_none_or(|(of, _)| *of != number) => {
                    awaited = Some((number, self.partition.committed(&appended)));
                }
                Some(_) => {}
                None => awaited = None,
            }
            let deadline = next.deadline_ms.map(|ms| self.context.clock.instant(ms));
            let stored = async {
                match &mut awaited {
                    // Whatever the result, `handle_commits` asks the partition.
                    Some((_, committed)) => drop(committed.await),
                    None => std::future::pending().await,
                }
            };
            // All branches are cancel-safe: the future of the write outlives this round.
            let is_due = tokio::select! {
                () = stored => {
                    awaited = None;
                    if self.handle_commits() {
                        tokio::time::sleep(SHARD_PAUSE).await;
                    }
                    // Does nothing, unless `handle_commits` has dropped the loaded state.
                    self.clone().load().await;
                    false
                }
                Ok(()) = repairs.changed(), if next.awaits_repair => {
                    self.lock().driver.reload_if_repaired();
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
                self.lock().driver.tick(&**self);
                // This may have taken so long that the next tick is due already.
                tokio::time::sleep(SHARD_PAUSE).await;
            }
        }
    }

    /// What to wait for; `None` when nothing is left to do.
    fn next(&self, ending: bool) -> Option<Next> {
        let mut inner = self.lock();
        let store = inner.driver.oldest_store().map(|stored| (stored.number, stored.appended));
        let is_over = match inner.driver.stage() {
            Stage::Resigned => true,
            Stage::Loading | Stage::Serving | Stage::Stopping | Stage::Failed => ending && store.is_none(),
        };
        if is_over {
            return None;
        }
        let deadline_ms = inner.driver.deadline_ms();
        (inner.awaits_store, inner.sleeps_until_ms) = (store.is_some(), deadline_ms);
        Some(Next { store, deadline_ms, awaits_repair: inner.driver.stage() == Stage::Failed })
    }

    /// See [`Driver::handle_commits`]. Returns true when more may follow after requests had a turn.
    fn handle_commits(&self) -> bool {
        let mut inner = self.lock();
        let commits = inner.driver.handle_commits(self);
        let oldest = inner.driver.oldest_store().map_or(u64::MAX, |stored| stored.number);
        inner.watched_stores = inner.watched_stores.split_off(&oldest);
        match commits {
            Commits::Handled => false,
            Commits::More => true,
            Commits::Unloaded(unloaded) => {
                self.dismiss(inner, unloaded);
                false
            }
        }
    }
}

/// Does the work on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, LoadError> + Send + 'static,
) -> Result<T, LoadError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is being stopped.
            Err(_) => Err(LoadError::Stopped),
        },
    }
}
