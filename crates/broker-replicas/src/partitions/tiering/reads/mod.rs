//! Reading from the bucket, for `partitions::reading`. Nothing is kept on disk.
//!
//! 1. [`TieredReads::read`] never waits. It finds the reader's cursor (`cursors`), and cuts a response from its first range (`batches`).
//! 2. If that is not there, the reader is told what to wait for (`awaited`). The cursor's task (`loading`) finds the object in the manifest
//!    and the range in its footer (`files`), waits for memory (`memory`), and has the range loaded. That goes on after the request has ended.
//! 3. A reader that has left a range behind gets the next ones loaded ahead, several at a time, within its share of the memory.
//!
//! Responses copy their batches, and count as their client's memory from then on: one that is never read holds no range.

pub mod awaited;
mod batches;
mod cursors;
mod files;
mod loading;
mod lookups;
mod memory;
mod shelf;

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Once};

use bytes::Bytes;
use ottla_broker_clients::limits::REFUSAL_LINES_MAX;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::budgets::Limit;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::config::effective::RemoteReadLimits;
use ottla_broker_node::limits::TIERED_RANGES_BYTES_MAX;
use ottla_cluster::image::MetadataImage;
use ottla_partition::read::ReadLimits;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{Offset, Uuid};
use ottla_tier::TierError;
use ottla_transport::server::LogGate;
use ottla_transport::token_bucket::TokenBucket;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Remote;
use crate::limits::{TIERED_CURSORS_MAX, TIERED_FILE_IDLE_MAX, TIERED_RANGE_KEPT_MIN};
use awaited::Awaited;
use batches::Served;
use cursors::Cursors;
use files::Files;
use memory::Memory;

/// The files of one partition. A topic that is made anew, or tiered anew, has others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct TierId {
    topic_id: Uuid,
    generation: i32,
    index: i32,
}

/// A read below the local start.
pub struct Asked {
    pub from: Offset,
    /// The first offset that the reader may not see.
    pub until: Offset,
    pub local_start: Offset,
    pub limits: ReadLimits,
}

pub enum Found {
    Served(Served),
    /// The limits allow no batch.
    NoRoom,
    /// The reader may not see the next batch yet.
    Hidden,
    /// No records lie before the local start. With the last batch without records that does.
    Local(Option<Bytes>),
    Awaited(Awaited),
}

/// See the module.
pub struct TieredReads {
    config: Arc<BrokerConfig>,
    images: watch::Receiver<Arc<MetadataImage>>,
    metrics: Arc<Metrics>,
    files: Files,
    memory: Arc<Memory>,
    /// Comes after a share partition, and is never held together with a partition.
    cursors: Mutex<Cursors>,
    /// The rate of loads. Who waits for it holds it, so that the others follow in order.
    loaded: tokio::sync::Mutex<TokenBucket>,
    /// A leaf.
    warnings: Mutex<LogGate>,
    sweeper: Once,
    runtime: Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl TierId {
    fn new(key: &PartitionKey, generation: i32) -> Self {
        Self { topic_id: key.topic_id, generation, index: key.index }
    }
}

impl TieredReads {
    /// Must be called inside the runtime in which the loads shall run.
    pub fn new(
        config: &Arc<BrokerConfig>,
        metrics: &Arc<Metrics>,
        remote: Option<Arc<Remote>>,
        images: watch::Receiver<Arc<MetadataImage>>,
    ) -> Arc<Self> {
        let memory = Memory::new(config.by_memory(TIERED_RANGES_BYTES_MAX));
        if remote.is_some() {
            metrics.budgets.watch_part(Limit::REMOTE_READS, &memory, Memory::level);
        }
        Arc::new(Self {
            config: config.clone(),
            images,
            metrics: metrics.clone(),
            files: Files::new(config, remote),
            memory,
            cursors: Mutex::default(),
            loaded: TokenBucket::new(Instant::now().into_std()).into(),
            warnings: Mutex::new(LogGate::new(REFUSAL_LINES_MAX)),
            sweeper: Once::new(),
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        })
    }

    pub fn limits(&self) -> RemoteReadLimits {
        let image = self.images.borrow().clone();
        RemoteReadLimits::resolve(&self.config, &image)
    }

    /// What is in memory. What is not, is loaded.
    pub fn read(self: &Arc<Self>, partition: &Arc<Partition>, asked: &Asked) -> Found {
        let Asked { from, until, limits, .. } = *asked;
        if from >= until {
            return Found::Hidden;
        }
        if limits.max_bytes == 0 && !limits.at_least_one_batch {
            return Found::NoRoom;
        }
        // Tiering has been switched off just now. The next read is below the log start.
        let Some(tier) = partition.tier() else { return Found::NoRoom };
        let (tier, now) = (TierId::new(partition.key(), tier.generation), Instant::now());
        let mut cursors = self.cursors();
        if let Some(cursor) = cursors.find(tier, from) {
            return cursor.read(asked, now);
        }
        let opened = cursors.open(tier, from, now).map(|(cursor, opened)| (cursor.read(asked, now), opened));
        drop(cursors);
        let Some((found, opened)) = opened else {
            let error = TierError::Store(format!("it is being read at {TIERED_CURSORS_MAX} places already"));
            self.note_failure(partition.key(), &error);
            let failure = Some((error, 1));
            return Found::Awaited(Awaited { signal: Arc::default(), failure, overdue_since: None });
        };
        self.start_sweeper();
        loading::start(self, partition, opened);
        found
    }

    /// Forgets the cursors and files that are idle at `now`.
    pub fn sweep(&self, now: Instant) {
        self.cursors().sweep(now);
        if let Some(since) = now.checked_sub(TIERED_FILE_IDLE_MAX) {
            self.files.forget_unused_since(since);
        }
    }

    /// Ends all loads.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Runs `task` until the stop.
    fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        // Boxed, so that the runtime's code for a task is compiled once for all callers.
        let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move { drop(task.await) });
        self.tasks.spawn_on(self.stop.clone().run_until_cancelled_owned(task), &self.runtime);
    }

    /// A broker that never reads from a bucket has no timer for it.
    fn start_sweeper(self: &Arc<Self>) {
        self.sweeper.call_once(|| {
            let this = self.clone();
            self.spawn(async move {
                loop {
                    tokio::time::sleep(TIERED_RANGE_KEPT_MIN).await;
                    this.sweep(Instant::now());
                }
            });
        });
    }

    fn note_failure(&self, partition: &PartitionKey, error: &TierError) {
        self.metrics.tiered_reads.count_failure(error);
        if let Some(remote) = &self.files.remote {
            remote.unreadable.note_failure(partition, error);
        }
        let mut warnings = self.warnings.lock().expect("no code panics while it holds the gate");
        if let Some(held_back) = warnings.open(Instant::now().into_std()) {
            let held_back = (held_back > 0).then_some(held_back);
            tracing::warn!(%partition, %error, held_back, "cannot read from the bucket; its readers wait");
        }
    }

    fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().expect("no code panics while it holds the cursors")
    }
}
