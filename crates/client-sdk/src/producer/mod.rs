//! The producer: batches records per partition, sends them to the partitions' leaders, and reports the result of each.

mod attempts;
mod batch;
mod delivery;
mod handle;
mod meters;
mod options;
mod queue;
mod sender;
mod size_limits;
mod supervisor;
#[cfg(feature = "opentelemetry")]
mod traced;
mod transactional;

pub use delivery::{Delivery, Receipt};
pub use handle::ProducerHandle;
pub use options::{Acks, ProducerOptions, Spread};
pub use transactional::{Transaction, TransactionalOptions, TransactionalProducer};

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::Error;
use crate::health::Health;
use crate::metadata::Topic;
use crate::record::Record;
use crate::statistics::ProducerStatistics;
use batch::{Batch, ProducerIdentity};
use delivery::ProduceOutcome;
use queue::{DueBatches, Enqueued, PendingLookups, Queue};
use transactional::Protocol;

/// Sends records. Clones share one producer; [`ProducerOptions::start`] creates it.
///
/// [`Producer::close`] sends all pending records first. If the last clone is dropped instead, records that are not
/// acknowledged yet fail with [`Error::Closed`].
///
/// Records of one partition are written in the order in which `send` returned, each of them once. If a topic does not
/// exist or has been deleted, the next record for it creates it, provided that brokers allow it
/// (`auto.create.topics.enable`).
#[derive(Clone)]
pub struct Producer {
    owner: Arc<Owner>,
}

/// Ends the tasks when it is dropped.
struct Owner {
    shared: Arc<Shared>,
    stop: Arc<Notify>,
    supervisor: Mutex<Option<JoinHandle<()>>>,
}

/// State shared by the producer's tasks.
struct Shared {
    options: ProducerOptions,
    /// `None` without transactions.
    protocol: Option<Protocol>,
    queue: Mutex<Queue>,
    /// Free bytes of `buffer_bytes`.
    memory: Semaphore,
    /// How many `send` calls wait for memory. While there are any, open batches are sent without lingering.
    memory_waiters: AtomicUsize,
    /// Wakes the supervisor.
    wake_supervisor: Notify,
    /// Wakes the task that adds partitions to the transaction.
    wake_driver: Notify,
    /// Set when a broker does not answer: the supervisor then looks up the leaders again.
    refresh_leaders: AtomicBool,
    /// Brokers that need a sender task, unless they have one.
    missing: Mutex<Vec<i32>>,
}

impl Producer {
    fn start(
        options: ProducerOptions,
        identity: Option<ProducerIdentity>,
        protocol: Option<Protocol>,
    ) -> Producer {
        options.client.start_monitor();
        let shared = Arc::new(Shared {
            memory: Semaphore::new(options.buffer_bytes),
            queue: Mutex::new(Queue::new(identity)),
            memory_waiters: AtomicUsize::new(0),
            wake_supervisor: Notify::new(),
            wake_driver: Notify::new(),
            refresh_leaders: AtomicBool::new(false),
            missing: Mutex::new(Vec::new()),
            options,
            protocol,
        });
        let stop = Arc::new(Notify::new());
        let supervisor = tokio::spawn(supervisor::run(shared.clone(), stop.clone()));
        let owner = Owner { shared, stop, supervisor: Mutex::new(Some(supervisor)) };
        Producer { owner: Arc::new(owner) }
    }

    /// Adds a record to its partition's batch. Waits while the producer's buffer is full, or until the topic's metadata
    /// is known. The result of the record is returned by the [`Delivery`].
    ///
    /// If this future is dropped before it is ready, the record is not sent.
    ///
    /// # Errors
    /// [`Error::Topic`] for a topic that does not exist, [`Error::NoSuchPartition`], [`Error::RecordTooLarge`],
    /// [`Error::Closed`].
    pub async fn send(&self, record: Record<'_>) -> Result<Delivery, Error> {
        #[cfg(feature = "opentelemetry")]
        if self.owner.shared.options.trace_context {
            // Boxed, so that the future is no larger for producers without it.
            return Box::pin(traced::send(self, record)).await;
        }
        self.send_untraced(record).await
    }

    async fn send_untraced(&self, mut record: Record<'_>) -> Result<Delivery, Error> {
        let shared = &self.owner.shared;
        let bytes = record.bytes_max();
        if bytes > shared.options.buffer_bytes {
            return Err(Error::RecordTooLarge {
                topic: record.topic.to_owned(),
                bytes,
                bytes_max: shared.options.buffer_bytes,
            });
        }
        if let Some(custom) =
            shared.options.custom_partitioner.as_ref().filter(|_| record.partition.is_none())
        {
            let count = shared.partitions_count(record.topic).await?;
            record.partition = custom.partition(&record, count)?;
        }
        let charged = shared.charge(bytes).await?;
        let delivery = self.enqueue(&record, bytes).await?;
        // Released when the batch is complete.
        charged.forget();
        Ok(delivery)
    }

    async fn enqueue(&self, record: &Record<'_>, bytes: usize) -> Result<Delivery, Error> {
        let shared = &self.owner.shared;
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(now_ms);
        let mut is_refreshed = false;
        loop {
            let enqueued = shared.queue().enqueue(record, timestamp_ms, bytes, &shared.options);
            match enqueued {
                Err(Error::NoSuchPartition { .. }) if !is_refreshed => {
                    is_refreshed = true;
                    shared.update_topic(&*shared.options.client.refresh_topic(record.topic).await?);
                }
                Err(error) => return Err(error),
                Ok(Enqueued::Done { delivery, is_blocked }) => {
                    if is_blocked {
                        shared.wake_supervisor.notify_one();
                        shared.wake_driver.notify_one();
                    }
                    return Ok(delivery);
                }
                Ok(Enqueued::UnknownTopic) => shared.find_topic(record.topic).await?,
            }
        }
    }

    /// Waits until all records sent so far have been acknowledged or have failed; each [`Delivery`] is ready then. Open
    /// batches are sent without lingering.
    pub async fn flush(&self) {
        self.owner.shared.flush().await;
    }

    /// A snapshot of rates, retries, latencies and buffered bytes. Taking it resets nothing and waits for no broker.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.handle().statistics()
    }

    /// See [`ProducerHandle::health`].
    #[must_use]
    pub fn health(&self) -> Health {
        self.handle().health()
    }

    /// The handle for health and statistics. Unlike a clone, it does not keep the producer open.
    #[must_use]
    pub fn handle(&self) -> ProducerHandle {
        ProducerHandle(self.owner.shared.clone())
    }

    /// Sends all pending records, then stops the producer. This closes its clones, too. During an outage it takes at most
    /// [`ProducerOptions::delivery_max`], after which the remaining records fail.
    ///
    /// # Errors
    /// [`Error::Closed`] if a task of the producer has panicked. Errors of records are returned by their [`Delivery`].
    pub async fn close(self) -> Result<(), Error> {
        let shared = &self.owner.shared;
        shared.queue().close();
        // Batches expire only between attempts, and one attempt may take `request_max`.
        if timeout(shared.options.delivery_max, self.flush()).await.is_err() {
            shared.queue().give_up(shared.options.delivery_max);
        }
        self.owner.stop.notify_one();
        let supervisor = self.owner.supervisor.lock().expect("no panic under this lock").take();
        if let Some(supervisor) = supervisor {
            supervisor.await.map_err(|_panicked| Error::Closed("producer"))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("options", &self.owner.shared.options).finish_non_exhaustive()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let supervisor = self.supervisor.lock().expect("no panic under this lock").take();
        if let Some(supervisor) = supervisor {
            supervisor.abort();
        }
        let mut queue = self.shared.queue();
        queue.close();
        for completion in queue.flush() {
            completion.complete(Err(Error::Closed("producer")));
        }
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no panic under this lock")
    }

    /// Reserves memory, and waits until there is enough.
    async fn charge(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Error> {
        let count = u32::try_from(bytes).expect("below the buffer, which is below 4 GiB");
        if let Ok(permit) = self.memory.try_acquire_many(count) {
            return Ok(permit);
        }
        let _waiting = MemoryWaiter::new(self);
        self.memory.acquire_many(count).await.map_err(|_closed| Error::Closed("producer"))
    }

    async fn flush(&self) {
        let completions = self.queue().flush();
        self.wake_supervisor.notify_one();
        for completion in completions {
            completion.completed().await;
        }
    }

    /// Makes the transaction fail, and returns its first failure.
    fn fail_transaction(&self, cause: Option<Error>) -> Error {
        let mut queue = self.queue();
        let (failure, discarded) = queue.fail_transaction(cause);
        self.release(queue, &discarded);
        failure
    }

    fn take(&self, broker: i32) -> DueBatches {
        let is_memory_full = self.memory_waiters.load(Ordering::Relaxed) > 0;
        let mut queue = self.queue();
        let (taken, expired) = queue.take(broker, is_memory_full, &self.options);
        self.release(queue, &expired);
        taken
    }

    /// Counts batches under the lock that has ended them, and frees their memory.
    fn release(&self, mut queue: MutexGuard<'_, Queue>, ended: &[Batch]) {
        ended.iter().for_each(|batch| queue.meters.ended(batch));
        drop(queue);
        self.memory.add_permits(ended.iter().map(|batch| batch.charged_bytes).sum());
    }

    /// Completes or requeues batches.
    fn complete(&self, outcomes: impl IntoIterator<Item = (Batch, ProduceOutcome)>) {
        let mut ended = Vec::new();
        let mut waiting = Vec::new();
        let mut again = false;
        let mut queue = self.queue();
        for (batch, outcome) in outcomes {
            let place = batch.slot;
            if let ProduceOutcome::NewLeader(leader, _) = &outcome {
                self.request_senders([*leader]);
            }
            match queue.complete(batch, outcome) {
                // Under the lock: a flush from now on does not see this batch, and relies on its being complete.
                Some((batch, result)) => {
                    waiting.extend(batch.completion.complete_without_waking(result));
                    ended.push(batch);
                }
                None => {
                    queue.meters.retries += 1;
                    again = true;
                }
            }
            again |= queue.resume(place);
        }
        queue.spread_failure(&mut ended);
        self.release(queue, &ended);
        if again {
            self.wake_supervisor.notify_one();
        }
        waiting.into_iter().for_each(Waker::wake);
    }

    async fn partitions_count(&self, topic: &str) -> Result<i32, Error> {
        loop {
            if let Some(count) = self.queue().partitions_count(topic)? {
                return Ok(count);
            }
            self.find_topic(topic).await?;
        }
    }

    /// Makes a topic known to the queue.
    async fn find_topic(&self, name: &str) -> Result<(), Error> {
        let topic = self.options.client.find_topic(name, self.options.creates_topics).await?;
        if topic.partitions.is_empty() {
            return Err(Error::topic(name, ErrorCode::LeaderNotAvailable));
        }
        self.update_topic(&topic);
        Ok(())
    }

    fn update_topic(&self, topic: &Topic) {
        let missing = self.queue().update_topic(topic);
        self.request_senders(missing);
        // Even if no sender is missing: records may wait for a partition that has just lost its leader.
        self.wake_supervisor.notify_one();
    }

    /// Makes the supervisor start senders for those of these brokers that have none.
    fn request_senders(&self, brokers: impl IntoIterator<Item = i32>) {
        self.missing.lock().expect("no panic under this lock").extend(brokers);
    }

    fn missing_senders(&self) -> Vec<(i32, Arc<Notify>)> {
        let brokers = std::mem::take(&mut *self.missing.lock().expect("no panic under this lock"));
        let mut queue = self.queue();
        brokers.into_iter().filter_map(|broker| Some((broker, queue.add_sender(broker)?))).collect()
    }

    fn pending_lookups(&self) -> PendingLookups {
        let mut queue = self.queue();
        let (lookups, expired) = queue.pending_lookups(self.options.idempotence, self.options.delivery_max);
        self.release(queue, &expired);
        lookups
    }

    /// Whether other brokers lead partitions that were sent to this silent broker. If not, the cached metadata may be
    /// outdated, and is refreshed.
    fn is_superseded(&self, broker: i32) -> bool {
        let is_superseded = self.queue().is_superseded(broker);
        if !is_superseded {
            self.refresh_leaders.store(true, Ordering::Relaxed);
            self.wake_supervisor.notify_one();
        }
        is_superseded
    }

    fn topics(&self) -> Vec<Str> {
        self.queue().topics()
    }

    fn set_identity(&self, places: &[usize], identity: ProducerIdentity) {
        self.queue().set_identity(places, identity);
    }
}

/// Counts one `send` call that waits for memory.
struct MemoryWaiter<'a>(&'a Shared);

impl<'a> MemoryWaiter<'a> {
    fn new(shared: &'a Shared) -> MemoryWaiter<'a> {
        shared.memory_waiters.fetch_add(1, Ordering::Relaxed);
        shared.queue().wake_all();
        MemoryWaiter(shared)
    }
}

impl Drop for MemoryWaiter<'_> {
    fn drop(&mut self) {
        self.0.memory_waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
