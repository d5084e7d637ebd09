//! Appending as the leader, and waiting until what was appended is committed.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_storage::log::LogError;
use ottla_storage::producers::ProducerError;

use crate::appender::Appender;
use crate::error::PartitionError;
use crate::guard::SyncingGuard;
use crate::observers::SyncObserver;
use crate::partition::{Inner, Partition, SyncUrgency};
use crate::relay::Relaying;
use crate::transactions::VerificationGuard;
use crate::wait::Waiter;

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset after the last record. All is committed once the high watermark reaches it.
    pub next_offset: Offset,
    /// Epoch it was appended in.
    pub epoch: LeaderEpoch,
    /// Whether all of it was committed when the append returned, so that there is nothing to wait for.
    pub is_committed: bool,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// Set if an idempotent producer has sent the batch again, so that nothing was written: the timestamp of the first answer, in ms.
    pub duplicate_of: Option<i64>,
}

/// Whether the producer asked for acks=all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// acks=0 or 1: answered after the append.
    Leader,
    /// acks=all: refused if the ISR is too small, answered when committed.
    All,
}

/// The system's error number for a failed device.
const EIO: i32 = 5;

impl Inner {
    /// Chooses the error for a refused batch, and remembers it if the producer will retry. The producer has sent more batches after
    /// such a one. Those now follow a sequence gap, and get a retriable error, too: if librdkafka got that error, it would
    /// begin a new epoch, and send again what other partitions have in their logs but have not acknowledged yet.
    fn error_after_refusal(
        &mut self,
        header: &BatchHeader,
        error: PartitionError,
        may_overtake: bool,
        now_ms: i64,
    ) -> PartitionError {
        match error {
            PartitionError::OutOfOrderSequence(_) if may_overtake || self.refused.are_recent(now_ms) => {
                self.core.slot.check_room().err().unwrap_or(PartitionError::NotLeader)
            }
            PartitionError::NoSpace
            | PartitionError::NotLeader
            | PartitionError::NotEnoughReplicas { .. }
            | PartitionError::TransactionDeferred(_)
            | PartitionError::Storage(_) => {
                self.refused.note(header, now_ms);
                error
            }
            PartitionError::InvalidTxnState(_) => {
                self.refused.note_missing(header, now_ms);
                error
            }
            error => error,
        }
    }

    /// With `needs_isr`, it is an error if this is not committed and the ISR is too small for that.
    fn check_committed(
        &self,
        upto: Offset,
        epoch: LeaderEpoch,
        needs_isr: bool,
    ) -> Result<bool, PartitionError> {
        if let Some(reason) = self.core.slot.failure() {
            return Err(PartitionError::Failed(reason.to_owned()));
        }
        match self.core.replica.leadership() {
            Some(leadership) if self.core.replica.has_led_since(epoch) && !self.is_cut_off() => {
                let is_committed =
                    self.core.replica.high_watermark() >= upto || planted(Bug::AcknowledgedEarly);
                if needs_isr && !is_committed && !leadership.has_enough_replicas() {
                    let needed = leadership.min_insync_replicas;
                    let isr = leadership.isr.len();
                    return Err(PartitionError::NotEnoughReplicasAfterAppend { isr, needed });
                }
                if !is_committed && (self.core.replica.is_stale_leader() || self.core.replica.is_isolated()) {
                    return Err(PartitionError::NotLeader);
                }
                Ok(is_committed)
            }
            Some(_) | None => Err(PartitionError::NotLeader),
        }
    }
}

impl Partition {
    /// Appends one validated batch by one write. Checks producer id and sequence, and assigns offsets and leader epoch. `header` is
    /// the producer's (its base offset and epoch are replaced), `payload` what follows its 61 bytes.
    ///
    /// # Errors
    /// Not the leader, too few replicas for acks=all, a sequence gap or stale epoch of an idempotent producer, no space, a failed log.
    /// `InvalidTxnState` for a transactional batch or a marker; `Closed`.
    pub fn append_as_leader(
        self: &Arc<Self>,
        header: &BatchHeader,
        payload: &[u8],
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        if header.attributes.is_transactional() {
            return Err(PartitionError::InvalidTxnState("the batch needs a transaction".to_owned()));
        }
        self.append_in(self.context().observers.syncs(), header, payload, acks, None, now_ms)
    }

    /// [`Partition::append_as_leader`] with acks=all for a batch that depends on all before it: `None` unless it would begin at `offset`.
    ///
    /// # Errors
    /// As that.
    pub fn append_at(
        self: &Arc<Self>,
        offset: Offset,
        header: &BatchHeader,
        payload: &[u8],
        now_ms: i64,
    ) -> Result<Option<Appended>, PartitionError> {
        let mut inner = self.lock_syncing_in(self.context().observers.syncs());
        inner.core.check_appending(Acks::All)?;
        if self.state().log(&mut inner, now_ms)?.end_offset() != offset {
            return Ok(None);
        }
        let (mut appender, epoch) = self.appender(&mut inner, Acks::All, now_ms)?;
        appender.append(header, payload, epoch, Acks::All, None, now_ms).map(Some)
    }

    /// [`Partition::append_as_leader`] or [`Partition::append_transactional`], whichever the batch needs. Requests its sync of `syncs`.
    ///
    /// # Errors
    /// As those.
    pub fn append_in(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        header: &BatchHeader,
        payload: &[u8],
        acks: Acks,
        guard: Option<VerificationGuard>,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        self.append_relaying(syncs, (header, payload), acks, guard, Relaying::default(), now_ms)
    }

    /// [`Partition::append_in`] for a batch that may have come through the relay, or may go through it.
    ///
    /// # Errors
    /// As that.
    pub fn append_relaying(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        (header, payload): (&BatchHeader, &[u8]),
        acks: Acks,
        guard: Option<VerificationGuard>,
        relaying: Relaying<'_>,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let is_transactional = header.attributes.is_transactional();
        if header.attributes.is_control() || is_transactional && header.producer_id.0 < 0 {
            return Err(PartitionError::InvalidTxnState("the batch is not part of a transaction".to_owned()));
        }
        let acks = if is_transactional { Acks::All } else { acks };
        let mut inner = self.lock_syncing_in(syncs);
        let may_overtake = inner.may_overtake(header, &relaying, now_ms);
        let appended = self.appender(&mut inner, acks, now_ms).and_then(|(mut appender, epoch)| {
            appender.may_overtake = may_overtake;
            appender.append(header, payload, epoch, acks, guard, now_ms)
        });
        match appended {
            Ok(appended) => {
                inner.note_relayed((header, payload), &appended, relaying.transport);
                inner.refused.forget(header.producer_id);
                Ok(appended)
            }
            Err(error) => Err(inner.error_after_refusal(header, error, may_overtake, now_ms)),
        }
    }

    /// Records a batch that was refused before it came here, with an error after which the producer retries.
    pub fn note_refused(&self, header: &BatchHeader, at_ms: i64) {
        self.lock().refused.note(header, at_ms);
    }

    /// Records a batch that was refused for good. What its producer has sent after it is refused as out of order, even in a compacted log,
    /// where a gap may be legitimate. A producer that is unknown here may continue with any sequence, as in Kafka: some clients do.
    pub fn note_refused_for_good(&self, header: &BatchHeader, at_ms: i64) {
        let mut inner = self.lock();
        if inner.core.slot.log().is_some_and(|log| log.producers().knows(header.producer_id)) {
            inner.refused.note_missing(header, at_ms);
        }
    }

    /// Checks that this replica may append, and opens the log. Also returns the leader epoch.
    fn appender<'a>(
        self: &'a Arc<Self>,
        inner: &'a mut SyncingGuard<'_>,
        acks: Acks,
        now_ms: i64,
    ) -> Result<(Appender<'a>, LeaderEpoch), PartitionError> {
        let epoch = inner.core.check_appending(acks)?;
        self.begin_writing(inner, epoch, now_ms)?;
        self.state().log(inner, now_ms)?;
        Ok((Appender::of(self.context(), inner), epoch))
    }

    /// A future that is ready when the high watermark reaches `appended.next_offset`, or when this replica no longer leads.
    #[must_use]
    pub fn committed(self: &Arc<Self>, appended: &Appended) -> PendingCommit {
        let waiter = Waiter::new();
        PendingCommit {
            partition: self.clone(),
            upto: appended.next_offset,
            epoch: appended.epoch,
            needs_isr: false,
            waiter,
            watching: false,
        }
    }

    /// Whether records that were written with acks=0 or 1 lack nothing but their sync here to be visible. Readers then wait for
    /// [`Partition::commit_log_end`]. With followers that wait would have no bound; there, as in Kafka, acks=1 does not make a record visible.
    #[must_use]
    pub fn hides_acknowledged(&self) -> bool {
        self.hides_unsynced() && self.lock().core.hides_acknowledged()
    }

    /// Where records count only on disk, has what is only in memory synced immediately, and returns a future that is ready when everything that
    /// the log held at the call is visible; `None` if it is visible already. With this, a client that asks where the log ends, or
    /// deletes up to its end, sees what was acknowledged to it with acks=1.
    #[must_use]
    pub fn commit_log_end(self: &Arc<Self>) -> Option<PendingCommit> {
        self.commit_log_end_in(self.context().observers.syncs())
    }

    /// [`Partition::commit_log_end`], which requests the sync of `syncs`.
    #[must_use]
    pub fn commit_log_end_in(self: &Arc<Self>, syncs: &dyn SyncObserver) -> Option<PendingCommit> {
        let mut inner = self.lock_syncing_in(syncs);
        let epoch = inner.core.replica.leadership().filter(|_| inner.core.replica.needs_disk())?.epoch;
        let upto = inner.core.slot.log()?.end_offset();
        if inner.core.replica.high_watermark() >= upto {
            return None;
        }
        inner.want_sync(SyncUrgency::Now);
        drop(inner);
        let waiter = Waiter::new();
        Some(PendingCommit {
            partition: self.clone(),
            upto,
            epoch,
            needs_isr: false,
            waiter,
            watching: false,
        })
    }

    /// Wakes `waiter` when the high watermark passes `beyond`, or when the partition is no longer led or goes offline here.
    pub fn watch(self: &Arc<Self>, syncs: &dyn SyncObserver, beyond: Offset, waiter: &Arc<Waiter>) {
        self.watch_locked(&mut self.state().lock_to_look(), syncs, beyond, waiter);
    }

    fn watch_locked(
        self: &Arc<Self>,
        inner: &mut Inner,
        syncs: &dyn SyncObserver,
        beyond: Offset,
        waiter: &Arc<Waiter>,
    ) {
        let has_no_leader = inner.core.replica.leadership().is_none() || inner.core.replica.is_stale_leader();
        let is_over = has_no_leader || inner.core.slot.failure().is_some();
        if is_over || inner.core.replica.high_watermark() > beyond {
            waiter.wake();
            return;
        }
        inner.core.waiters.commits.add(beyond, waiter);
        // Otherwise the flush that is running covers it.
        if inner.core.hides_unsynced() && (inner.core.unsynced.is_waiting() || !self.flushing().is_taken()) {
            syncs.wants_flush(self, SyncUrgency::Now);
        }
    }

    /// Whether everything below `upto` is committed.
    ///
    /// # Errors
    /// Another replica has led since `epoch`, nobody leads, or the log failed.
    pub fn is_committed(&self, upto: Offset, epoch: LeaderEpoch) -> Result<bool, PartitionError> {
        self.lock().check_committed(upto, epoch, false)
    }
}

/// See [`Partition::committed`].
#[derive(Debug)]
pub struct PendingCommit {
    partition: Arc<Partition>,
    upto: Offset,
    epoch: LeaderEpoch,
    needs_isr: bool,
    waiter: Arc<Waiter>,
    watching: bool,
}

impl PendingCommit {
    /// Also ends, with an error, when the ISR becomes smaller than `min.insync.replicas`: the records may be committed later or
    /// never, and the producer gets this error instead of waiting.
    #[must_use]
    pub fn or_too_few_replicas(self) -> Self {
        Self { needs_isr: true, ..self }
    }

    /// The partition, whose lock a poll may take.
    #[must_use]
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }
}

impl Future for PendingCommit {
    type Output = Result<(), PartitionError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A request that waits for many partitions polls all of them whenever one wakes it. Only those that woke it have to take
        // their lock.
        while !self.watching || self.waiter.poll_woken(context.waker()) {
            self.watching = true;
            let mut inner = self.partition.lock();
            if inner.check_committed(self.upto, self.epoch, self.needs_isr)? {
                return Poll::Ready(Ok(()));
            }
            // Under the same lock, so that no change is missed in between.
            let syncs = self.partition.context().observers.syncs();
            self.partition.watch_locked(&mut inner, syncs, self.upto.plus(-1), &self.waiter);
        }
        Poll::Pending
    }
}

/// Whether an error means that the device fails, and not that a file is damaged or the disk is full.
pub(crate) fn is_disk_error(error: &LogError) -> bool {
    match error {
        LogError::Failed(_) => true,
        // Creating a file can be retried, but not on a disk that fails.
        LogError::Io { source, .. } => {
            source.kind() == io::ErrorKind::ReadOnlyFilesystem || source.raw_os_error() == Some(EIO)
        }
        LogError::OffsetOutOfRange { .. }
        | LogError::NoSpace
        | LogError::Damaged(_)
        | LogError::InvalidAppend(_) => false,
    }
}

impl From<ProducerError> for PartitionError {
    fn from(error: ProducerError) -> Self {
        match error {
            ProducerError::OutOfOrderSequence { .. } => Self::OutOfOrderSequence(error.to_string()),
            ProducerError::ReusedSequence { .. } => Self::ReusedSequence(error.to_string()),
            ProducerError::InvalidProducerEpoch { .. } => Self::InvalidProducerEpoch(error.to_string()),
            ProducerError::InvalidTxnState { .. } => Self::InvalidTxnState(error.to_string()),
        }
    }
}
