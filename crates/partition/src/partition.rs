//! The partition itself: the state behind its lock, and how it is led, configured and closed.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::replica::{CompactionProgress, Durability, Leadership, Progress, Replica};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::LogDirectory;
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, RecoveryReport};

use crate::appender::Appender;
use crate::clean::{Cleaner, Gate};
use crate::context::PartitionContext;
use crate::copied::CopyStatus;
use crate::damage::Damage;
use crate::error::PartitionError;
use crate::flush::Flushing;
use crate::observers::Observers;
use crate::refused_batches::RefusedBatches;
use crate::relay::RelayState;
use crate::replica_core::ReplicaCore;
use crate::replicate::Ticks;
use crate::scrutiny::Readers;
use crate::sessions::throttle::Throttling;
use crate::slot::Slot;
use crate::state_lock::StateLock;
use crate::tiered::{TieredLog, Tiering};
use crate::transactions::RecentMarkers;
use crate::unsynced::Unsynced;
use crate::view::View;
use crate::wait::PartitionWaiters;

/// Identifies a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: Uuid,
    /// Index of the partition in its topic.
    pub index: i32,
}

/// The name is left out, because the topic's id determines it.
impl Hash for PartitionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u128(u128::from_ne_bytes(self.topic_id.0) ^ u128::from(self.index.cast_unsigned()));
    }
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// The part of a topic's configuration that applies to its partitions.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    /// Segments, retention and compaction of the log.
    pub log: LogConfig,
    /// What acks=all and the high watermark wait for.
    pub durability: Durability,
    /// `flush.messages`: a sync is requested when this many records are only in memory.
    pub flush_messages: i64,
    /// `flush.ms`: how long bytes may be only in memory before a sync is requested.
    pub flush_ms: i64,
}

/// Opens the log of a partition on first use. After an error, a damaged log stays closed until it is repaired or the leadership
/// changes, one without disk space until there is some. If only a file descriptor was missing, every use retries.
pub trait OpenLog: Send + Sync {
    /// Writes the topic's id into the partition's directory, which may be new.
    ///
    /// # Errors
    /// The directory belongs to another topic, or cannot be written.
    fn write_topic_id(&self, key: &PartitionKey) -> Result<(), LogError>;

    /// Opens the partition's log. Recovers it if there was no clean shutdown.
    fn open_log(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError>;

    /// Whether to retry a log for which there was no disk space when it was opened.
    fn has_room(&self, key: &PartitionKey) -> bool;

    /// The log directory in which the partition's log was opened, or refused to open, and the descriptors for its files. Without them,
    /// only damage in an open log is repaired.
    fn place_of(&self, _key: &PartitionKey) -> Option<(Arc<Descriptors>, Arc<LogDirectory>)> {
        None
    }
}

/// A log that was opened.
#[derive(Debug)]
pub struct OpenedLog {
    /// The log.
    pub log: Log,
    /// What recovery did.
    pub report: RecoveryReport,
    /// The log directory, which decides at every append whether writes are accepted.
    pub directory: Arc<LogDirectory>,
    /// The checkpointed high watermark; 0 if there is none.
    pub high_watermark: Offset,
}

/// How soon a sync of a partition is needed, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncUrgency {
    /// A producer or a consumer waits for it.
    Now,
    /// Nobody waits, but a limit is reached, such as that of unsynced bytes.
    Soon,
    /// Nobody waits: within a second is enough.
    Later,
}

/// One replica of one partition.
pub struct Partition {
    context: PartitionContext,
    opener: Arc<dyn OpenLog>,
    flushing: Flushing,
    /// Guards the log, the replica machine and the waiters together, so that appends, syncs and acknowledgements have one order.
    inner: Mutex<Inner>,
    cleaning: Gate,
    /// Held by the reader that rebuilds an index of aborted transactions. Nobody waits for it.
    rebuilding: Mutex<()>,
}

/// What the lock guards.
pub(crate) struct Inner {
    pub(crate) core: ReplicaCore,
    /// The view that was last published.
    pub(crate) view: Option<View>,
    pub(crate) copy: CopyStatus,
    /// Where the leader's log begins, by its last answer in the leadership that this replica follows.
    pub(crate) leaders_start: Offset,
    pub(crate) refused: RefusedBatches,
    pub(crate) markers: RecentMarkers,
    pub(crate) ticks: Ticks,
    pub(crate) damage: Damage,
    pub(crate) readers: Readers,
    /// See [`ReplicaSpec::is_eligible`](crate::spec::ReplicaSpec::is_eligible).
    pub(crate) is_eligible: bool,
    /// See [`ReplicaSpec::is_only_replica`](crate::spec::ReplicaSpec::is_only_replica).
    pub(crate) is_only_replica: bool,
    /// See [`ReplicaSpec::lacks_replicas`](crate::spec::ReplicaSpec::lacks_replicas).
    pub(crate) lacks_replicas: bool,
    /// See [`ReplicaSpec::is_in_sync`](crate::spec::ReplicaSpec::is_in_sync).
    pub(crate) is_in_sync: bool,
    pub(crate) compaction: CompactionProgress,
    pub(crate) throttling: Throttling,
    /// `None` unless the topic is tiered.
    pub(crate) tiering: Option<Box<Tiering>>,
    /// `None` unless the topic is relayed, or has been.
    pub(crate) relay: Option<Box<RelayState>>,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.key())
    }
}

impl Partition {
    /// A partition whose log is opened on first use.
    #[must_use]
    pub fn new(
        key: PartitionKey,
        me: BrokerId,
        settings: Arc<TopicSettings>,
        opener: Arc<dyn OpenLog>,
        observers: Arc<dyn Observers>,
    ) -> Arc<Self> {
        let replica = Replica::new(me, settings.durability, Progress::default(), Offset(0));
        let inner = Inner {
            core: ReplicaCore {
                slot: Slot::default(),
                replica,
                waiters: PartitionWaiters::default(),
                settings,
                unsynced: Unsynced::default(),
            },
            view: None,
            copy: CopyStatus::default(),
            leaders_start: Offset(0),
            refused: RefusedBatches::default(),
            markers: RecentMarkers::default(),
            ticks: Ticks::default(),
            damage: Damage::default(),
            readers: Readers::default(),
            is_eligible: false,
            is_only_replica: false,
            lacks_replicas: false,
            is_in_sync: false,
            compaction: CompactionProgress::default(),
            throttling: Throttling::default(),
            tiering: None,
            relay: None,
        };
        Arc::new_cyclic(|partition| Self {
            context: PartitionContext::new(key, observers, partition.clone()),
            opener,
            flushing: Flushing::of(partition.clone()),
            inner: Mutex::new(inner),
            cleaning: Gate::default(),
            rebuilding: Mutex::new(()),
        })
    }

    /// Which partition this is.
    #[must_use]
    pub fn key(&self) -> &PartitionKey {
        self.context.key()
    }

    /// Takes the partition offline because its log directory can no longer be used. The owner calls this for all partitions in it.
    pub fn take_offline(&self, reason: &str) {
        let mut inner = self.lock();
        if !inner.core.slot.is_closed_for_good() {
            self.context().close_for_good(&mut inner.core, reason);
        }
    }

    /// This broker leads the partition from now on, or the ISR or configuration of its leadership has changed.
    pub(crate) fn lead(self: &Arc<Self>, leadership: Leadership, now_ms: i64) {
        let mut inner = self.lock_syncing();
        let epoch = leadership.epoch;
        let old = inner.core.replica.leadership().filter(|old| old.epoch == epoch);
        let renewed = old.is_some();
        let has_new_outsider = old.is_some_and(|old| leadership.has_new_outsider(old));
        if inner.core.replica.leadership().is_none() {
            self.context().published.set_led_since(now_ms);
        }
        inner.core.replica.handle_lead(leadership);
        if inner.core.replica.leadership().is_none_or(|now| now.epoch != epoch) {
            // This leadership is older than the known one.
            return;
        }
        inner.confirm_lead();
        TieredLog::of(self.context(), &mut inner).begin_with_tier(now_ms);
        let is_cut_off = inner.is_cut_off();
        if let Some(log) = inner.core.slot.log() {
            if !renewed {
                // Before anything is appended or a follower fetches: replicas with records of another leadership find out by it where to
                // truncate.
                log.begin_epoch(epoch);
                // Only a file's name tells the next start where an emptied log begins. Without room, the first batch makes that file.
                // A log that is cut off gets it with its producers, and must not look as if it had them.
                if !is_cut_off {
                    drop(log.keep_start());
                }
            }
            Appender::of(self.context(), &mut inner).after_progress(false, now_ms);
        }
        if renewed {
            inner.core.after_isr_change();
            // On an idle partition, nothing else triggers the check whether such a follower may join the ISR.
            if has_new_outsider {
                inner.ticks.await_first();
            }
        } else {
            inner.core.waiters.release_all();
            inner.readers.forget_given();
            if !inner.core.replica.has_led_since(LeaderEpoch(epoch.0 - 1)) {
                // No earlier guard holds, and the log may have been truncated below these markers.
                inner.markers = RecentMarkers::default();
            }
            // Members of the ISR that never fetch in this leadership become late at some time.
            inner.ticks.await_first();
        }
        inner.want_ticks(self.context());
    }

    /// Nobody leads the partition, as far as is known. Releases all waiters.
    pub(crate) fn unlead(&self) {
        let mut inner = self.lock();
        if inner.core.replica.leadership().is_some() || inner.core.replica.following().is_some() {
            inner.core.replica.handle_unlead();
            inner.core.waiters.release_all();
        }
    }

    /// This broker no longer serves the partition. Releases all waiters, and returns the log for removal or closing. Waits for a running
    /// sync, and for a running cleaning to stop. After this nothing writes into the directory, so it can be renamed and another partition
    /// of that name made.
    pub fn retire(&self) -> Option<Box<Log>> {
        let _cleaned = self.cleaning.close();
        let _flushed = self.flushing().lock();
        let mut inner = self.lock();
        inner.core.replica.handle_unlead();
        inner.core.waiters.release_all();
        inner.core.slot.retire()
    }

    /// Applies a changed topic configuration. If the topic becomes durable, what was acknowledged from memory has to be synced.
    pub(crate) fn configure(self: &Arc<Self>, inner: &mut Inner, settings: Arc<TopicSettings>) {
        let before = inner.core.replica.durability();
        if before == Durability::Replicated && settings.durability == Durability::Durable {
            self.context().observers.syncs().wants_flush(self, SyncUrgency::Later);
        }
        inner.core.settings = settings;
        self.context().waiting_for_disk(|| inner.core.apply_durability());
        let config = inner.log_config();
        if let Some(log) = inner.core.slot.log() {
            log.set_config(config);
        }
    }

    /// Opens the log if it is closed, and recovers it if necessary.
    ///
    /// # Errors
    /// The log failed or cannot be opened.
    pub fn open_now(&self, now_ms: i64) -> Result<(), PartitionError> {
        self.state().open_now(now_ms)
    }

    /// Runs `f` on the log if it is open. Does not open a closed one.
    pub fn with_open_log<T>(&self, f: impl FnOnce(&Log) -> T) -> Option<T> {
        self.state().with_open_log(f)
    }

    /// Whether the partition is offline here. Never blocks, even if a write hangs.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.context().published.has_failed()
    }

    /// Why the partition is offline here, if it is.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.lock().core.slot.failure().map(str::to_owned)
    }

    /// Lets a test change the open log without the replica machine's knowledge.
    #[cfg(feature = "testing")]
    pub fn change_log_in_test<T>(&self, change: impl FnOnce(&mut Log) -> T) -> Option<T> {
        self.state().change_open_log(change)
    }

    pub(crate) fn context(&self) -> &PartitionContext {
        &self.context
    }

    pub(crate) fn flushing(&self) -> &Flushing {
        &self.flushing
    }

    pub(crate) fn state(&self) -> StateLock<'_> {
        StateLock::new(&self.context, &*self.opener, &self.inner)
    }

    /// The right to rebuild an index of aborted transactions, unless another reader has it.
    pub(crate) fn try_rebuild(&self) -> Option<MutexGuard<'_, ()>> {
        self.rebuilding.try_lock().ok()
    }

    /// Compaction.
    #[must_use]
    pub fn cleaner(&self) -> Cleaner<'_> {
        Cleaner { context: self.context(), state: self.state(), gate: &self.cleaning }
    }
}
