//! The partition itself: the state behind its lock, and how it is led, configured and closed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_cluster::replica::{Durability, Following, Leadership, Progress, Proposal, Replica};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_storage::directory::LogDirectory;
use ottla_storage::flusher::FlushState;
use ottla_storage::log::{CopyState, Log, LogConfig, LogError, OnDamage, RecoveryReport};
use ottla_storage::names::TopicPartition;

use crate::append::is_disk_error;
use crate::clean::Gate;
use crate::error::{Fault, PartitionError};
use crate::guard::SyncingGuard;
use crate::refused_batches::RefusedBatches;
use crate::sessions::throttle::Throttling;
use crate::transactions::RecentMarkers;
use crate::wait::PartitionWaiters;
use crate::writing::Writes;

/// Identifies a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: Uuid,
    /// Index of the partition in its topic.
    pub index: i32,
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

/// Opens the log of a partition on first use. After an error, a damaged log stays closed until there is a leader to fetch from or the
/// broker restarts, one without disk space until there is some. If only a file descriptor was missing, every use retries.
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

/// When this many bytes have gathered on a durable topic, a sync is needed soon even if nobody waits.
const UNSYNCED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The partition's callbacks to its owner. They may be called with the partition's lock held, and must be short.
pub trait Observer: Send + Sync {
    /// Have `partition` flushed: bytes in memory must not become visible before they are synced.
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency);
    /// A flush of the partition begins. It waits for the partition's lock first, and so for a write that hangs.
    fn flush_begins(&self, _key: &PartitionKey) {}
    /// The flush is about to sync this many bytes.
    fn sync_begins(&self, _key: &PartitionKey, _size_bytes: u64) {}
    /// The flush has ended, successfully or not.
    fn flush_ends(&self, _key: &PartitionKey) {}
    /// A write to the log begins. Check [`Partition::write_under_way`] regularly until [`Partition::forget_writes`] returns true. Not
    /// called again before that.
    fn watch_writes(&self, _partition: &Arc<Partition>) {}
    /// Call `work` once, which waits for a slow disk: it writes, or takes the lock of a partition there. Whatever else this thread is
    /// responsible for should continue meanwhile.
    fn wait_for_disk(&self, work: &mut dyn FnMut()) {
        work();
    }
    /// A sync was done.
    fn synced(&self, took: Duration);
    /// The log was opened.
    fn opened(&self, key: &PartitionKey, report: &RecoveryReport);
    /// A batch of the log is damaged, and perhaps more. Another replica should lead, if one is in sync; until then the partition continues.
    fn damaged(&self, _key: &PartitionKey, _why: &str) {}
    /// The damage was cut, with everything from `end` on, which the leader has.
    fn mended(&self, _key: &PartitionKey, _end: Offset) {}
    /// The partition is offline here.
    fn failed(&self, key: &PartitionKey, fault: Fault, reason: &str);
    /// An append of `size_bytes` found no room in `directory`, which accepts no more appends until there is some.
    fn no_room(&self, directory: &Arc<LogDirectory>, size_bytes: usize);
    /// Send `proposal` to the controller (AlterPartition), and pass the result to [`Partition::handle_proposal_answer`]. A repeated
    /// proposal has to be sent after a pause.
    fn propose(&self, partition: &Arc<Partition>, proposal: Proposal);
    /// Call [`Partition::tick`] some times a second until it returns false. This is not called again before that.
    fn wants_ticks(&self, partition: &Arc<Partition>);
    /// Report to the leader that everything below `durable` is on disk here (ReportDurable).
    fn report_due(&self, key: &PartitionKey, following: Following, durable: Offset);
}

/// One replica of one partition.
pub struct Partition {
    key: PartitionKey,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) opener: Arc<dyn OpenLog>,
    pub(crate) flush_state: FlushState,
    /// Whether this process has made sure that the directory holds the topic's id.
    pub(crate) has_topic_id: AtomicBool,
    /// Whether the owner has listed this partition for a later sync.
    pub(crate) noted_for_flush: AtomicBool,
    /// See [`Partition::note_for_journal`].
    pub(crate) noted_for_journal: AtomicBool,
    /// See [`Partition::fits_journal`].
    pub(crate) fits_journal: AtomicBool,
    /// Whether the owner was asked to call [`Partition::tick`].
    pub(crate) ticks: AtomicBool,
    pub(crate) writes: Writes,
    /// Whether the log has failed; readable without the lock.
    has_failed: AtomicBool,
    /// Whether `damaged_from` is set; readable without the lock.
    pub(crate) has_damage: AtomicBool,
    /// See [`Partition::is_stale_leader`]; readable without the lock.
    pub(crate) is_stale_leader: AtomicBool,
    /// Guards the log, the replica machine and the waiters together, so that appends, syncs and acknowledgements have one order.
    pub(crate) inner: Mutex<Inner>,
    /// See [`Partition::set_topic_owner`].
    pub(crate) topic_owner: AtomicU64,
    /// Held during a flush, taken before `inner`. Once [`Partition::retire`] has held it, nothing accesses the files any more.
    pub(crate) flushing: Mutex<()>,
    pub(crate) cleaning: Gate,
    /// Held by the reader that rebuilds an index of aborted transactions. Nobody waits for it.
    pub(crate) rebuilding: Mutex<()>,
}

/// What the lock guards.
pub(crate) struct Inner {
    log: Slot,
    /// The log directory that holds the log, once that was opened.
    pub(crate) directory: Option<Arc<LogDirectory>>,
    pub(crate) replica: Replica,
    pub(crate) waiters: PartitionWaiters,
    pub(crate) settings: Arc<TopicSettings>,
    /// See [`Partition::set_copy`].
    pub(crate) copy: CopyState,
    /// The epoch in which this replica led when it got the mark.
    pub(crate) opened_in_epoch: Option<LeaderEpoch>,
    /// When the oldest bytes were appended that no sync covers yet.
    pub(crate) unsynced_since_ms: Option<i64>,
    /// Bytes that were appended since the last sync began.
    pub(crate) unsynced_bytes: u64,
    /// The offset after the last batch whose producer did not wait for its commit.
    pub(crate) acknowledged_end: Offset,
    /// Where the leader's log begins, by its last answer in the leadership that this replica follows.
    pub(crate) leaders_start: Offset,
    pub(crate) refused: RefusedBatches,
    pub(crate) markers: RecentMarkers,
    /// Set when a leadership begins or a replica may return to the ISR, until the next tick: on an idle partition, only a tick notices a
    /// late or returning follower.
    pub(crate) awaits_first_tick: bool,
    /// Offset of the first batch that is known to be damaged.
    pub(crate) damaged_from: Option<Offset>,
    /// The leader epoch in which the damage has to be cut, before anything is fetched from its leader.
    pub(crate) cut_damage_in_epoch: Option<LeaderEpoch>,
    /// See [`Partition::set_eligible`].
    pub(crate) is_eligible: bool,
    /// See [`Partition::set_lacks_replicas`].
    pub(crate) lacks_replicas: bool,
    /// The offset from which each follower was last sent records.
    pub(crate) given: BTreeMap<BrokerId, Offset>,
    pub(crate) throttling: Throttling,
}

impl Inner {
    /// The log if it is open. Does not open a closed one.
    pub(crate) fn open_log(&mut self) -> Option<&mut Log> {
        if let Slot::Open(log) = &mut self.log { Some(log) } else { None }
    }

    /// Whether no file descriptor was left to open the log, and it was not tried again since.
    pub(crate) fn lacks_files(&self) -> bool {
        matches!(self.log, Slot::NoFiles)
    }

    /// Whether the log stays closed because it is damaged.
    pub(crate) fn is_closed_by_damage(&self) -> bool {
        matches!(self.log, Slot::Damaged(_))
    }

    /// Lets a log that was closed because of damage be opened, cut and fetched again: there is a leader to fetch from now.
    pub(crate) fn reopen_if_damaged(&mut self) {
        if self.is_closed_by_damage() {
            self.log = Slot::Closed;
        }
    }

    /// Passes the log's end and durable offset to the replica machine, and releases waiters by the new high watermark. Returns the number
    /// of records that wait for a sync; `None` if the log is not open.
    pub(crate) fn progressed(&mut self) -> Option<i64> {
        let Slot::Open(log) = &mut self.log else { return None };
        log.note_committed(self.replica.high_watermark());
        self.replica.handle_transactional_end(log.transactional_end());
        self.replica.handle_unseen_transactional_end(log.unseen_transactional_end());
        let progress = Progress { end: log.end_offset(), durable: log.durable_offset() };
        if progress.end == progress.durable {
            self.unsynced_since_ms = None;
            self.unsynced_bytes = 0;
        }
        if self.replica.handle_local_progress(progress) {
            self.release();
        }
        Some(progress.end.0 - progress.durable.0)
    }

    /// Whether the log has records that stay invisible until they are synced here.
    pub(crate) fn hides_unsynced(&self) -> bool {
        let Progress { end, durable } = self.replica.local();
        durable < end && self.replica.needs_disk()
    }

    /// See [`Partition::commits_alone`].
    pub(crate) fn commits_alone(&self) -> bool {
        self.replica.leadership().is_some_and(|led| led.isr.len() <= 1 && led.has_enough_replicas())
    }

    /// See [`Partition::hides_acknowledged`].
    pub(crate) fn hides_acknowledged(&self) -> bool {
        self.replica.high_watermark() < self.acknowledged_end && self.hides_unsynced() && self.commits_alone()
    }

    /// Releases the waiters whose offset the high watermark has passed.
    pub(crate) fn release(&mut self) {
        let high_watermark = self.replica.high_watermark();
        self.waiters.release_committed(high_watermark);
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        match &self.log {
            Slot::Damaged(reason) | Slot::Failed(reason) => Some(reason),
            Slot::Open(_) | Slot::Closed | Slot::NoFiles | Slot::NoRoom | Slot::Retired => None,
        }
    }
}

enum Slot {
    Closed,
    Open(Box<Log>),
    /// No file descriptor was left to open it. Nothing is wrong with it: the next use tries again.
    NoFiles,
    /// There was no disk space to open it.
    NoRoom,
    /// It is damaged, and there is no leader to fetch from.
    Damaged(String),
    Failed(String),
    /// The partition is no longer served here.
    Retired,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.key)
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
        observer: Arc<dyn Observer>,
    ) -> Arc<Self> {
        let replica = Replica::new(me, settings.durability, Progress::default(), Offset(0));
        let inner = Inner {
            log: Slot::Closed,
            directory: None,
            replica,
            waiters: PartitionWaiters::default(),
            settings,
            copy: CopyState::None,
            opened_in_epoch: None,
            unsynced_since_ms: None,
            refused: RefusedBatches::default(),
            markers: RecentMarkers::default(),
            unsynced_bytes: 0,
            acknowledged_end: Offset(0),
            leaders_start: Offset(0),
            awaits_first_tick: false,
            damaged_from: None,
            cut_damage_in_epoch: None,
            is_eligible: false,
            lacks_replicas: false,
            given: BTreeMap::new(),
            throttling: Throttling::default(),
        };
        let flush_state = FlushState::default();
        Arc::new(Self {
            key,
            observer,
            opener,
            flush_state,
            has_topic_id: AtomicBool::new(false),
            noted_for_flush: AtomicBool::new(false),
            noted_for_journal: AtomicBool::new(false),
            fits_journal: AtomicBool::new(false),
            ticks: AtomicBool::new(false),
            writes: Writes::default(),
            has_failed: AtomicBool::new(false),
            has_damage: AtomicBool::new(false),
            is_stale_leader: AtomicBool::new(false),
            topic_owner: AtomicU64::new(0),
            inner: Mutex::new(inner),
            flushing: Mutex::new(()),
            cleaning: Gate::default(),
            rebuilding: Mutex::new(()),
        })
    }

    /// Which partition this is.
    #[must_use]
    pub fn key(&self) -> &PartitionKey {
        &self.key
    }

    pub(crate) fn flush_lock(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock().expect("a panic during a flush ends the process")
    }

    /// The log; opens it if it is closed. The first call of a partition reads its directory.
    pub(crate) fn log<'a>(&self, inner: &'a mut Inner, now_ms: i64) -> Result<&'a mut Log, PartitionError> {
        self.log_and_replica(inner, now_ms).map(|(log, _)| log)
    }

    /// Like [`Partition::log`], with the replica machine, which knows the high watermark only once the log is open.
    pub(crate) fn log_and_replica<'a>(
        &self,
        inner: &'a mut Inner,
        now_ms: i64,
    ) -> Result<(&'a mut Log, &'a mut Replica), PartitionError> {
        let is_due = match &inner.log {
            Slot::Closed | Slot::NoFiles => true,
            Slot::NoRoom => self.opener.has_room(&self.key),
            Slot::Open(_) | Slot::Damaged(_) | Slot::Failed(_) | Slot::Retired => false,
        };
        if is_due {
            self.open(inner, now_ms)?;
        }
        match &mut inner.log {
            Slot::Open(log) => Ok((log, &mut inner.replica)),
            Slot::NoRoom => Err(PartitionError::NoSpace),
            Slot::Damaged(reason) | Slot::Failed(reason) => Err(PartitionError::Failed(reason.clone())),
            Slot::Retired => Err(PartitionError::NotLeader),
            Slot::Closed | Slot::NoFiles => unreachable!("open() leaves the slot open or says why not"),
        }
    }

    fn open(&self, inner: &mut Inner, now_ms: i64) -> Result<(), PartitionError> {
        match self.open_and_mend(inner, now_ms) {
            Ok(OpenedLog { mut log, report, directory, high_watermark }) => {
                self.observer.opened(&self.key, &report);
                let progress = Progress { end: log.end_offset(), durable: log.durable_offset() };
                inner.replica.handle_transactional_end(log.transactional_end());
                inner.replica.handle_unseen_transactional_end(log.unseen_transactional_end());
                inner.replica.handle_opened(progress, high_watermark);
                if let Some(leadership) = inner.replica.leadership() {
                    log.begin_epoch(leadership.epoch);
                }
                self.writes.pace.get_or_init(|| directory.pace().clone());
                inner.directory = Some(directory);
                inner.log = Slot::Open(Box::new(log));
                // It may have been damaged before, and is repaired now.
                self.has_failed.store(false, Ordering::Release);
            }
            Err(error) if error.is_no_space() => inner.log = Slot::NoRoom,
            Err(error) if error.is_out_of_files() => {
                inner.log = Slot::NoFiles;
                return Err(error.into());
            }
            Err(error) => {
                let fault = if is_disk_error(&error) { Fault::Write } else { Fault::Open };
                let reason = error.to_string();
                self.fail(inner, fault, &reason);
                if matches!(error, LogError::Damaged(_)) {
                    inner.log = Slot::Damaged(reason);
                }
            }
        }
        Ok(())
    }

    /// A follower cuts what is damaged, and fetches it again. Nobody relies on it meanwhile: a broker that registers leaves every ISR with
    /// other members; the last of an ISR follows nobody; and an eligible replica first reports the damage to the controller.
    fn open_and_mend(&self, inner: &Inner, now_ms: i64) -> Result<OpenedLog, LogError> {
        let may_cut = inner.replica.following().is_some() && !inner.is_eligible;
        let on_damage = if may_cut { OnDamage::Cut } else { OnDamage::Refuse };
        let mut opened = self.opener.open_log(&self.key, &inner.log_config(), on_damage, now_ms)?;
        if opened.report.damage.is_some() {
            // Otherwise the next opening would take what was cut here for lost.
            let lowered = opened.directory.lower_recovery_point(&self.name(), opened.log.end_offset());
            lowered.map_err(|error| LogError::io("cannot write the recovery point", error))?;
        }
        let log = &mut opened.log;
        log.set_journal(Arc::clone(opened.directory.journal()));
        opened.high_watermark = opened.high_watermark.min(log.end_offset()).max(log.start_offset());
        log.recall_uncommitted(opened.high_watermark, now_ms)?;
        Ok(opened)
    }

    /// Takes the partition offline here, and releases all waiters. Nothing is retried.
    pub(crate) fn fail(&self, inner: &mut Inner, fault: Fault, reason: &str) {
        self.close_for_good(inner, reason);
        // Last, because the observer then queries this partition for what has failed.
        self.observer.failed(&self.key, fault, reason);
    }

    fn close_for_good(&self, inner: &mut Inner, reason: &str) {
        self.has_failed.store(true, Ordering::Release);
        inner.log = Slot::Failed(reason.to_owned());
        inner.unsynced_since_ms = None;
        inner.waiters.release_all();
    }

    /// Takes the partition offline because its log directory can no longer be used. The owner calls this for all partitions in it.
    pub fn take_offline(&self, reason: &str) {
        let mut inner = self.lock();
        if !matches!(inner.log, Slot::Failed(_) | Slot::Retired) {
            self.close_for_good(&mut inner, reason);
        }
    }

    /// This broker leads the partition from now on, or the ISR or configuration of its leadership has changed.
    pub fn lead(self: &Arc<Self>, leadership: Leadership, now_ms: i64) {
        let mut inner = self.lock_syncing();
        let epoch = leadership.epoch;
        let old = inner.replica.leadership().filter(|old| old.epoch == epoch);
        let renewed = old.is_some();
        let has_new_outsider = old.is_some_and(|old| leadership.has_new_outsider(old));
        inner.replica.handle_lead(leadership);
        if inner.replica.leadership().is_none_or(|now| now.epoch != epoch) {
            // This leadership is older than the known one.
            return;
        }
        if let Slot::Open(log) = &mut inner.log {
            if !renewed {
                // Before anything is appended or a follower fetches: replicas with records of another leadership find out by it where to
                // truncate.
                log.begin_epoch(epoch);
                // Only a file's name tells the next start where an emptied log begins. Without room, the first batch makes that file.
                drop(log.keep_start());
            }
            self.after_progress(&mut inner, false, now_ms);
        }
        if renewed {
            self.after_isr_change(&mut inner);
            // On an idle partition, nothing else triggers the check whether such a follower may join the ISR.
            inner.awaits_first_tick |= has_new_outsider;
        } else {
            inner.waiters.release_all();
            inner.given.clear();
            if !inner.replica.has_led_since(LeaderEpoch(epoch.0 - 1)) {
                // No earlier guard holds, and the log may have been truncated below these markers.
                inner.markers = RecentMarkers::default();
            }
            // Members of the ISR that never fetch in this leadership become late at some time.
            inner.awaits_first_tick = true;
        }
        self.want_ticks(&inner);
    }

    /// Nobody leads the partition, as far as is known. Releases all waiters.
    pub fn unlead(&self) {
        let mut inner = self.lock();
        if inner.replica.leadership().is_some() || inner.replica.following().is_some() {
            inner.replica.handle_unlead();
            inner.waiters.release_all();
        }
    }

    /// This broker no longer serves the partition. Releases all waiters, and returns the log for removal or closing. Waits for a running
    /// sync, and for a running cleaning to stop. After this nothing writes into the directory, so it can be renamed and another partition
    /// of that name made.
    pub fn retire(&self) -> Option<Box<Log>> {
        let _cleaned = self.cleaning.close();
        let _flushed = self.flush_lock();
        let mut inner = self.lock();
        inner.replica.handle_unlead();
        inner.waiters.release_all();
        let log = std::mem::replace(&mut inner.log, Slot::Retired);
        if let Slot::Open(log) = log { Some(log) } else { None }
    }

    /// Applies a changed topic configuration. If the topic becomes durable, what was acknowledged from memory has to be synced.
    pub fn configure(self: &Arc<Self>, settings: Arc<TopicSettings>) {
        let mut inner = self.lock();
        let before = inner.replica.durability();
        inner.replica.handle_durability(settings.durability);
        if before == Durability::Replicated && settings.durability == Durability::Durable {
            self.observer.wants_flush(self, SyncUrgency::Later);
        }
        inner.settings = settings;
        let config = inner.log_config();
        if let Slot::Open(log) = &mut inner.log {
            log.set_config(config);
        }
        inner.release();
    }

    /// Determines how soon a sync is needed after the log has grown: immediately if a reply (`eager`) or a consumer waits for it,
    /// soon if many bytes have gathered, or many logs have open files for it.
    pub(crate) fn after_progress(self: &Arc<Self>, inner: &mut SyncingGuard<'_>, eager: bool, now_ms: i64) {
        let unsynced = inner.progressed();
        self.want_ticks(inner);
        let Some(unsynced) = unsynced.filter(|unsynced| *unsynced > 0) else { return };
        inner.unsynced_since_ms.get_or_insert(now_ms);
        self.fits_journal.store(inner.open_log().is_some_and(|log| log.fits_journal()), Ordering::Relaxed);
        let durable = inner.replica.needs_disk();
        let is_much = inner.unsynced_bytes >= UNSYNCED_BYTES_MAX;
        let is_crowded = inner.open_log().is_some_and(|log| log.is_crowded());
        let urgency = if durable && (eager || !inner.waiters.commits.is_empty()) {
            SyncUrgency::Now
        } else if unsynced >= inner.settings.flush_messages || (durable && is_much) || is_crowded {
            SyncUrgency::Soon
        } else if durable || inner.open_log().is_some_and(|log| log.has_unsynced_segments()) {
            // As in Kafka, which syncs closed segments of any topic.
            SyncUrgency::Later
        } else {
            return;
        };
        inner.want_sync(urgency);
    }

    /// Checks the leader epoch of a request, and returns the current one. -1 from a client matches any.
    pub(crate) fn check_leader(inner: &Inner, asked: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        let current = inner.replica.leadership().ok_or(PartitionError::NotLeader)?.epoch;
        if asked == LeaderEpoch::NONE || asked == current {
            Ok(current)
        } else if asked < current {
            Err(PartitionError::FencedEpoch { asked, current })
        } else {
            Err(PartitionError::UnknownEpoch { asked, current })
        }
    }

    /// Like [`Partition::check_leader`], for clients' requests: a leader whose followers have left it for another one does not count.
    pub(crate) fn check_serving(inner: &Inner, asked: LeaderEpoch) -> Result<LeaderEpoch, PartitionError> {
        if inner.replica.is_stale_leader() {
            return Err(PartitionError::NotLeader);
        }
        Self::check_leader(inner, asked)
    }

    /// Runs the log's housekeeping: retention, and removal of files whose delay is over.
    pub fn maintain(self: &Arc<Self>, now_ms: i64) -> Result<Maintained, PartitionError> {
        let mut inner = self.lock();
        if matches!(inner.log, Slot::NoRoom | Slot::Damaged(_) | Slot::Failed(_) | Slot::Retired) {
            return Ok(Maintained::default());
        }
        self.log(&mut inner, now_ms)?;
        drop(inner);
        self.read_ages(now_ms);
        let mut inner = self.lock();
        // It is known once the log is open.
        let high_watermark = inner.replica.high_watermark();
        inner.markers.expire(now_ms);
        let Some(log) = inner.open_log() else { return Ok(Maintained::default()) };
        let before = log.start_offset();
        let removed = log.apply_retention(now_ms, high_watermark);
        let removed = removed.map_err(|error| self.write_error(&mut inner, error))?;
        let Some(log) = inner.open_log() else { return Ok(Maintained::default()) };
        let start_moved = log.start_offset() > before;
        if log.recovery_point() < log.durable_offset() || log.has_unsynced_segments() {
            // On an idle log no append requests a flush. Without one, epochs for which there was no room stay unwritten, so that recovery
            // would read everything after a crash, and the files of deleted segments stay open.
            self.observer.wants_flush(self, SyncUrgency::Later);
        }
        if start_moved {
            // Followers tell consumers by the leader's start what is out of range, also on an idle partition.
            inner.waiters.release_followers();
        }
        drop(inner);
        self.remove_deleted(now_ms).map_err(|error| PartitionError::Storage(error.to_string()))?;
        Ok(Maintained { start_moved, removed_segments: removed.len() })
    }

    /// Opens the log if it is closed, and recovers it if necessary.
    ///
    /// # Errors
    /// The log failed or cannot be opened.
    pub fn open_now(&self, now_ms: i64) -> Result<(), PartitionError> {
        let mut inner = self.lock();
        self.log(&mut inner, now_ms).map(|_| ())
    }

    /// The partition's name in the checkpoints of its log directory.
    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(&self.key.topic, self.key.index)
    }

    /// Runs `f` on the log if it is open. Does not open a closed one.
    pub fn with_open_log<T>(&self, f: impl FnOnce(&mut Log) -> T) -> Option<T> {
        self.lock().open_log().map(f)
    }

    /// Whether the partition is offline here. Never blocks, even if a write hangs.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Why the partition is offline here, if it is.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.lock().failure().map(str::to_owned)
    }
}

/// What [`Partition::maintain`] did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// The log's start offset moved, so its checkpoint is out of date.
    pub start_moved: bool,
    /// Number of segments that retention removed.
    pub removed_segments: usize,
}
