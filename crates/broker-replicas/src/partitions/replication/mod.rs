//! Replication between brokers: fetchers for partitions that follow other brokers, fetch sessions of followers, and ISR proposals to the
//! controller. This module does the I/O; the decisions are made by `ottla_cluster::replica` in `ottla_partition`.
//!
//! A record reaches the followers in these steps:
//!
//! 1. The reconciler gives the partition its role, and calls `Replication::follow`. For each leader broker,
//!    `fetcher.rs` has one connection and one session (`partition::sessions::follower`). It opens more for
//!    replicas that catch up, and under a heavy load (`partition::sessions::lanes`).
//! 2. On the leader, `leader.rs` waits on `partition::sessions::leader`. `LeaderSide::read_for_follower`
//!    reads only partitions that have new data (`LeaderSide::watch_bounds`) or are named in the request.
//! 3. `FollowerSide::handle_fetched` verifies checksums before it takes the lock. Then it does what
//!    `cluster::replica` decides: append the batches unchanged (`Log::append_fetched`), truncate, or start an
//!    empty log.
//! 4. The follower's `Flush` calls `ReplicationObserver::report_due`. The main lane sends the reports as one
//!    ReportDurable, which has no response. `LeaderSide::handle_durable_report` moves the leader's high
//!    watermark and releases acks=all.
//! 5. `isr.rs` sends the ISR changes that leaders propose (`ReplicationObserver::propose`). Only leaders with
//!    a lagging follower are ticked.
//! 6. Under a throttle, either end holds the partitions that catch up (`partition::sessions::throttle`), and
//!    serves the others as before. `throttle.rs` grants the sessions turns at the broker's rate, which their
//!    held partitions use in order.

pub mod clock;
pub mod connection;
mod fetcher;
pub mod isr;
pub mod leader;
pub(crate) mod links;
pub mod throttle;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use ottla_broker_clients::metrics::Metrics;
use ottla_broker_node::config::replication::ReplicationConfig;
use ottla_cluster::image::{MetadataDelta, MetadataImage};
use ottla_cluster::links::{BrokerLinks, SILENCE_MS};
use ottla_drivers::reconcile::ReplicationRates;
use ottla_partition::Partition;
use ottla_partition::relay::cache::ObjectCache;
use ottla_partition::sessions::lanes::{Lane, LaneCommand, LaneEvent};
use ottla_partition::sessions::throttle::TakesTurns;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_transport::client::Credentials;
use ottla_transport::tls::ClientTls;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disks::observer::LogObserver;
use crate::partitions::topics::Topics;
pub use isr::IsrController;
use throttle::Throttle;

/// All fetchers, and what they need. Only the reconciler changes them.
pub struct Replication {
    shared: Arc<Shared>,
    /// Guards nothing else.
    fetchers: Mutex<Fetchers>,
    /// The brokers that serve, with their epochs. Guards nothing else.
    serving: RwLock<BTreeMap<BrokerId, i64>>,
    runtime: Handle,
    tasks: TaskTracker,
}

#[derive(Default)]
struct Fetchers {
    by_leader: BTreeMap<BrokerId, Arc<Mailbox>>,
    leader_of: HashMap<(Uuid, i32), BrokerId>,
}

/// State that all tasks share.
struct Shared {
    config: ReplicationConfig,
    me: BrokerId,
    listener: String,
    credentials: Credentials,
    broker_epoch: AtomicI64,
    observer: Arc<LogObserver>,
    image: watch::Receiver<Arc<MetadataImage>>,
    /// Index of the last image with a change to a serving broker; -1 before the first.
    served_anew_at: AtomicI64,
    /// Guards nothing else.
    links: Mutex<BrokerLinks>,
    /// When each follower was last sent records, by the steady clock. Guards nothing else.
    served_ms: Mutex<BTreeMap<BrokerId, i64>>,
    /// The objects of the relay that are in memory. A leaf.
    objects: Mutex<ObjectCache>,
    leader_throttle: Throttle,
    follower_throttle: Throttle,
    metrics: Arc<Metrics>,
    /// Cancelled when fetchers may start.
    started: CancellationToken,
    stop: CancellationToken,
}

/// Command to a fetcher.
enum FetcherCommand {
    /// Fetch this partition, or start anew with it.
    Follow(Arc<Partition>),
    /// Stop fetching it.
    Leave((Uuid, i32)),
    /// Stop fetching it, because its replica here is removed.
    GiveUp((Uuid, i32)),
    /// Fetch so many bytes for throttled partitions.
    Grant(usize),
    /// A message from the main lane.
    FromMain(LaneCommand),
    /// A message to the main lane.
    FromLane(Lane, LaneEvent),
}

#[derive(Default)]
struct Mailbox {
    changes: Mutex<Vec<FetcherCommand>>,
    told: Notify,
}

impl Mailbox {
    fn put(&self, change: FetcherCommand) {
        self.changes.lock().expect("no code panics while it holds a mailbox").push(change);
        self.told.notify_one();
    }

    fn take(&self) -> Vec<FetcherCommand> {
        std::mem::take(&mut self.changes.lock().expect("no code panics while it holds a mailbox"))
    }
}

impl TakesTurns for Mailbox {
    fn grant(&self, bytes: usize) {
        self.put(FetcherCommand::Grant(bytes));
    }
}

impl Shared {
    fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Relaxed)
    }

    fn objects(&self) -> MutexGuard<'_, ObjectCache> {
        self.objects.lock().expect("no code panics while it holds the objects")
    }

    fn served_ms(&self) -> MutexGuard<'_, BTreeMap<BrokerId, i64>> {
        self.served_ms.lock().expect("no code panics while it holds the times of the followers")
    }
}

impl Replication {
    /// Starts without fetchers. `image` is the metadata that this broker has applied, `listener` the name of the inter-broker listener, and
    /// `credentials` are those for that listener. Must be called inside the runtime in which the fetchers shall run.
    #[must_use]
    pub fn new(
        config: ReplicationConfig,
        me: BrokerId,
        listener: String,
        credentials: Credentials,
        observer: Arc<LogObserver>,
        image: watch::Receiver<Arc<MetadataImage>>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        let (broker_epoch, served_anew_at) = (AtomicI64::new(-1), AtomicI64::new(-1));
        let (started, stop) = (CancellationToken::new(), CancellationToken::new());
        let shared = Shared {
            config,
            me,
            listener,
            credentials,
            broker_epoch,
            observer,
            image,
            served_anew_at,
            links: Mutex::new(BrokerLinks::new(SILENCE_MS)),
            served_ms: Mutex::default(),
            objects: Mutex::default(),
            leader_throttle: Throttle::new(),
            follower_throttle: Throttle::new(),
            metrics,
            started,
            stop,
        };
        Arc::new(Self {
            shared: Arc::new(shared),
            fetchers: Mutex::default(),
            serving: RwLock::default(),
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
        })
    }

    /// Sets the epoch of this broker's registration. Must be called before anything is fetched, and after each registration.
    pub fn set_broker_epoch(&self, epoch: i64) {
        self.shared.broker_epoch.store(epoch, Ordering::Relaxed);
    }

    /// Notes which brokers serve, and whether one of them has changed. Must be called before `image` is published; after that,
    /// under-replicated partitions are ticked. Comparing images would not suffice: a broker that was fenced briefly may be unfenced in all
    /// images that the ticking task sees.
    pub(crate) fn note_brokers(&self, image: &MetadataImage, delta: &MetadataDelta) {
        *self.serving.write().expect("no code panics while it holds the brokers") = image.serving_brokers();
        self.links().set_serving(image.serving_brokers());
        if delta.brokers_changed.iter().any(|id| image.serving_epoch(*id).is_some()) {
            self.shared.served_anew_at.store(image.index(), Ordering::Relaxed);
        }
    }

    /// See [`MetadataImage::serving_epoch`]. For callers that hold a partition's lock, and never older than the published image: when a
    /// broker begins to serve, its earlier reports are evaluated again, and later ones must not be judged by an older image.
    pub fn serving_epoch(&self, id: BrokerId) -> Option<i64> {
        self.serving.read().expect("no code panics while it holds the brokers").get(&id).copied()
    }

    /// The objects of the relay from which references are resolved.
    pub fn objects(&self) -> MutexGuard<'_, ObjectCache> {
        self.shared.objects()
    }

    /// TLS configuration for connections to other brokers, if they use TLS.
    #[must_use]
    pub fn tls(&self) -> Option<&Arc<ClientTls>> {
        self.shared.credentials.tls.as_ref()
    }

    /// `replica.lag.time.max.ms`.
    #[must_use]
    pub(crate) fn lag_ms_max(&self) -> i64 {
        self.shared.config.lag_ms_max
    }

    /// Sets the rates of the throttles. Must be called before they are applied to partitions.
    pub(crate) fn set_rates(&self, rates: ReplicationRates) {
        self.shared.leader_throttle.set_rate(rates.leader);
        self.shared.follower_throttle.set_rate(rates.follower);
    }

    /// Starts fetching, sending ISR proposals and granting turns. To be called when the logs are recovered.
    pub fn start(&self, controller: Arc<dyn IsrController>, topics: Arc<Topics>) {
        self.shared.started.cancel();
        self.tasks.spawn_on(isr::propose(self.shared.clone(), controller), &self.runtime);
        self.tasks.spawn_on(isr::tick(self.shared.clone(), topics), &self.runtime);
        let shared = self.shared.clone();
        let granting = async move {
            let both = async { tokio::join!(shared.leader_throttle.run(), shared.follower_throttle.run()) };
            shared.stop.run_until_cancelled(both).await;
        };
        self.tasks.spawn_on(granting, &self.runtime);
    }

    fn lock(&self) -> MutexGuard<'_, Fetchers> {
        self.fetchers.lock().expect("no code panics while it holds the fetchers")
    }

    /// Makes `partition` follow `leader`, or follow it in a new leader epoch.
    pub fn follow(&self, partition: &Arc<Partition>, leader: BrokerId) {
        let key = (partition.key().topic_id, partition.key().index);
        let mut fetchers = self.lock();
        let before = fetchers.leader_of.insert(key, leader);
        if let Some(before) = before.filter(|before| *before != leader)
            && let Some(mailbox) = fetchers.by_leader.get(&before)
        {
            mailbox.put(FetcherCommand::Leave(key));
        }
        let mailbox = fetchers.by_leader.entry(leader).or_insert_with(|| {
            let mailbox = Arc::<Mailbox>::default();
            let fetcher =
                fetcher::Fetcher::new(self.shared.clone(), leader, mailbox.clone(), self.tasks.clone());
            self.tasks.spawn_on(fetcher.run(), &self.runtime);
            mailbox
        });
        mailbox.put(FetcherCommand::Follow(partition.clone()));
    }

    /// Stops fetching a partition that no longer follows another broker.
    pub fn leave(&self, topic_id: Uuid, index: i32) {
        self.end((topic_id, index), FetcherCommand::Leave);
    }

    /// Stops fetching a partition whose replica here is removed.
    pub fn give_up(&self, topic_id: Uuid, index: i32) {
        self.end((topic_id, index), FetcherCommand::GiveUp);
    }

    fn end(&self, key: (Uuid, i32), change: impl FnOnce((Uuid, i32)) -> FetcherCommand) {
        let mut fetchers = self.lock();
        if let Some(leader) = fetchers.leader_of.remove(&key)
            && let Some(mailbox) = fetchers.by_leader.get(&leader)
        {
            mailbox.put(change(key));
        }
    }

    /// Stops all tasks.
    pub fn stop(&self) {
        self.shared.stop.cancel();
        self.tasks.close();
    }

    /// Waits until all tasks have ended.
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}
