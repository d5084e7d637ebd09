//! Transactions on the leader: which batches may open one, and the markers that end them (KIP-98, KIP-890).
//!
//! A batch opens a transaction only if the coordinator has confirmed that the partition is part of it: otherwise no marker would ever
//! follow. The transaction may end while that answer is on its way. So the leader takes a guard before it asks, and the guard holds
//! only as long as no marker of the producer comes.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
pub use ottla_storage::aborts::AbortedTransaction;
pub use ottla_storage::producers::ProducerView;
use ottla_storage::producers::{EndMarker, ProducerError};

use crate::append::{Acks, Appended};
use crate::appender::Appender;
use crate::error::PartitionError;
use crate::invariants::ARE_CHECKED;
use crate::partition::{Inner, Partition};

/// Transactions that may be open in one partition. A fetch response may have to name all of them, with 16 bytes each.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;
/// Markers that are remembered for guards; they take 128 KiB. A guard that is older than a forgotten one no longer holds.
const MARKERS_MAX: usize = 4096;
/// How long a marker is remembered: longer than a request waits for a coordinator.
const MARKER_MS_MAX: i64 = 60_000;

/// The state of a partition before the coordinator was asked about a producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    producer: Producer,
    version: TransactionVersion,
    leader_epoch: LeaderEpoch,
    end_offset: Offset,
}

/// A leader's open transactions, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransactions {
    /// Offsets between the last stable offset and the high watermark.
    pub unstable_records: i64,
    /// How long the oldest has been open, by this broker's clock; at most since the log was opened or truncated.
    pub oldest_ms: i64,
}

/// The last markers that this replica has appended as the leader.
#[derive(Debug, Default)]
pub(crate) struct RecentMarkers {
    markers: VecDeque<RecentMarker>,
    /// Markers below this offset may have been forgotten.
    known_from: Offset,
}

#[derive(Debug)]
struct RecentMarker {
    offset: Offset,
    at_ms: i64,
    producer_id: ProducerId,
    /// It ends the transactions of this epoch and of earlier ones.
    ends_epoch: i16,
}

impl RecentMarkers {
    fn note(&mut self, marker: RecentMarker) {
        if ARE_CHECKED && let Some(last) = self.markers.back() {
            assert!(last.offset <= marker.offset, "markers are forgotten if the log may have been truncated");
        }
        self.expire(marker.at_ms);
        self.markers.push_back(marker);
    }

    /// Forgets old markers, and makes room for one.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        while let Some(oldest) = self.markers.front()
            && (self.markers.len() >= MARKERS_MAX || (now_ms - oldest.at_ms).abs() > MARKER_MS_MAX)
        {
            self.known_from = oldest.offset.plus(1);
            self.markers.pop_front();
        }
        if self.markers.is_empty() {
            self.markers.shrink_to_fit();
        }
    }

    fn check(&self, guard: &VerificationGuard) -> Result<(), PartitionError> {
        let Producer { id, epoch } = guard.producer;
        let mut since = self.markers.iter().rev().take_while(|marker| marker.offset >= guard.end_offset);
        if since.any(|marker| marker.producer_id == id && marker.ends_epoch >= epoch)
            && !planted(Bug::GuardIgnoresMarker)
        {
            return Err(PartitionError::InvalidTxnState(format!(
                "the transaction of producer {id} has ended"
            )));
        }
        if guard.end_offset < self.known_from {
            return Err(PartitionError::TransactionDeferred(
                "its verification has taken too long".to_owned(),
            ));
        }
        Ok(())
    }
}

impl Partition {
    /// Takes a guard before the coordinator is asked; `None` if the producer has a transaction open here at this epoch, so that
    /// nothing needs to be asked. `coordinator_epoch` is the leader epoch of the producer's partition of `__transaction_state`, in
    /// the metadata by which the caller finds the coordinator.
    ///
    /// # Errors
    /// Not the leader, an old producer epoch, a failed log. `TransactionDeferred` if a later coordinator has written a marker here:
    /// the caller would ask one that is deposed, and may not know that the transaction has ended.
    pub fn begin_verification(
        self: &Arc<Self>,
        producer: Producer,
        version: TransactionVersion,
        coordinator_epoch: i32,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, PartitionError> {
        let mut inner = self.lock();
        let leader_epoch = inner.core.check_writable()?;
        inner.copy.check_open(leader_epoch)?;
        let log = self.state().log(&mut inner, now_ms)?;
        if let Some(known) = log.producers().get(producer.id).filter(|_| !log.is_below_mark()) {
            check_epoch(&known, producer.epoch)?;
            if is_open_at(&known, producer.epoch) {
                return Ok(None);
            }
            if known.coordinator_epoch > coordinator_epoch {
                let why = "this broker does not know the present transaction coordinator yet";
                return Err(PartitionError::TransactionDeferred(why.to_owned()));
            }
        }
        Ok(Some(VerificationGuard { producer, version, leader_epoch, end_offset: log.end_offset() }))
    }

    /// Like [`Partition::append_as_leader`] with acks=all, for a transactional batch. One that opens a transaction needs a guard that
    /// still holds.
    ///
    /// # Errors
    /// Those of any append. `InvalidTxnState` without a guard, or if a marker has come since; `TransactionDeferred`.
    pub fn append_transactional(
        self: &Arc<Self>,
        header: &BatchHeader,
        payload: &[u8],
        guard: Option<VerificationGuard>,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        if !header.attributes.is_transactional() {
            return Err(PartitionError::InvalidTxnState("the batch is not part of a transaction".to_owned()));
        }
        self.append_in(self.context().observers.syncs(), header, payload, Acks::All, guard, now_ms)
    }

    /// Appends a marker, also if its transaction has no batches here or has ended already. It is tried even if the disk counts as
    /// full, since readers wait for it. Wait for it with [`Partition::committed`]. A closed partition writes nothing,
    /// and a sealed one only markers that end a transaction: its log stays as it is once none is open.
    ///
    /// # Errors
    /// Those of any append with acks=all; `InvalidProducerEpoch`, `CoordinatorFenced`. `Closed` if the marker would end a transaction
    /// in a closed partition: the coordinator tries again.
    pub fn append_marker(self: &Arc<Self>, marker: &Marker, now_ms: i64) -> Result<Appended, PartitionError> {
        let Marker { producer, is_commit, coordinator_epoch, version } = *marker;
        if producer.id.0 < 0 || producer.epoch < 0 {
            return Err(PartitionError::InvalidProducerEpoch(
                "a marker needs a producer id and epoch".to_owned(),
            ));
        }
        let ends_epoch = match version {
            // The last epoch cannot be followed by another.
            TransactionVersion::V2 if producer.epoch < i16::MAX => producer.epoch - 1,
            TransactionVersion::V1 | TransactionVersion::V2 => producer.epoch,
        };
        let batch = EndMarker { coordinator_epoch, is_abort: !is_commit }.to_batch(
            producer.id,
            producer.epoch,
            now_ms,
        );
        let header = BatchHeader::parse(&batch).expect("it was just built");
        let mut inner = self.lock_syncing();
        let is_sealed = inner.copy.is_sealed();
        if inner.copy.is_closed() && !(is_sealed && self.has_own_open(&mut inner, producer.id, now_ms)?) {
            return self.skip_marker(&mut inner, producer.id, ends_epoch, now_ms);
        }
        let epoch = inner.core.check_appending(Acks::All)?;
        if !is_sealed {
            self.begin_writing(&mut inner, epoch, now_ms)?;
        }
        if let Some(known) = self.state().log(&mut inner, now_ms)?.producers().get(producer.id) {
            check_epoch(&known, producer.epoch)?;
            if known.coordinator_epoch > coordinator_epoch {
                let (asked, current) = (coordinator_epoch, known.coordinator_epoch);
                return Err(PartitionError::CoordinatorFenced { asked, current });
            }
            if known.transaction_first_offset.is_some() && known.epoch > ends_epoch {
                let why = format!("producer {} has begun its next transaction", producer.id);
                return Err(PartitionError::InvalidProducerEpoch(why));
            }
        }
        inner.core.slot.check_online()?;
        let appended = Appender::of(self.context(), &mut inner).write_batch(
            &header,
            &batch[HEADER_BYTES..],
            epoch,
            Acks::All,
            now_ms,
        )?;
        let offset = appended.base_offset;
        inner.markers.note(RecentMarker { offset, at_ms: now_ms, producer_id: producer.id, ends_epoch });
        Ok(appended)
    }

    /// Whether a producer of this cluster has a transaction open here.
    fn has_own_open(&self, inner: &mut Inner, id: ProducerId, now_ms: i64) -> Result<bool, PartitionError> {
        inner.core.check_serving(LeaderEpoch::NONE)?;
        let log = self.state().log(inner, now_ms)?;
        let known = log.producers().get(id).filter(|_| !log.is_below_mark());
        Ok(known.is_some_and(|known| known.transaction_first_offset.is_some()))
    }

    fn skip_marker(
        &self,
        inner: &mut Inner,
        producer_id: ProducerId,
        ends_epoch: i16,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let epoch = inner.core.check_writable()?;
        let is_sealed = inner.copy.is_sealed();
        let (log, replica) = self.state().log_and_replica(inner, now_ms)?;
        // It may have begun here just before the closing. Then the claim is released, and without its marker it would hang for ever.
        let known = log.producers().get(producer_id).filter(|_| !is_sealed);
        if known.is_some_and(|known| known.transaction_first_offset.is_some() && known.epoch <= ends_epoch) {
            return Err(PartitionError::Closed);
        }
        let (log_start_offset, offset, high_watermark) =
            (log.log_start_offset(), log.end_offset(), replica.high_watermark());
        // A sealed log may have this marker from an earlier attempt, not yet committed.
        let at = if is_sealed { offset } else { high_watermark };
        // A guard from before the partition was closed must not hold when it is open again.
        inner.markers.note(RecentMarker { offset, at_ms: now_ms, producer_id, ends_epoch });
        Ok(Appended {
            base_offset: at,
            next_offset: at,
            epoch,
            is_committed: at <= high_watermark,
            log_start_offset,
            duplicate_of: None,
        })
    }

    /// The producers that this replica knows, by id. Those of copied batches are left out: no coordinator here knows them, so that their
    /// transactions would seem to hang.
    ///
    /// # Errors
    /// Neither the leader nor a follower that has all that is committed, a failed log.
    pub fn active_producers(self: &Arc<Self>, now_ms: i64) -> Result<Vec<ProducerView>, PartitionError> {
        let mut inner = self.lock();
        if !inner.core.replica.has_all_committed() {
            inner.core.check_serving(LeaderEpoch::NONE)?;
        }
        let log = self.state().log(&mut inner, now_ms)?;
        Ok(if log.is_below_mark() { Vec::new() } else { log.producers().iter().collect() })
    }

    /// `None` unless this replica leads and has an open transaction that is not a copied one. Does not open the log.
    #[must_use]
    pub fn open_transactions(&self, now_ms: i64) -> Option<OpenTransactions> {
        let mut inner = self.lock();
        inner.core.replica.leadership()?;
        let high_watermark = inner.core.replica.high_watermark();
        let log = inner.core.slot.log().filter(|log| !log.is_below_mark())?;
        let oldest_ms = now_ms.saturating_sub(log.producers().first_open_ms()?).max(0);
        let unstable_records = (high_watermark.0 - log.last_stable_offset(high_watermark).0).max(0);
        Some(OpenTransactions { unstable_records, oldest_ms })
    }
}

impl Appender<'_> {
    /// Checks that a transactional batch, which is no duplicate, belongs to an open transaction or may open one.
    pub(crate) fn check_transaction(
        &mut self,
        header: &BatchHeader,
        guard: Option<VerificationGuard>,
    ) -> Result<(), PartitionError> {
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        let producers = self.core.slot.usable_log()?.producers();
        let (known, open_count) = (producers.get(producer.id), producers.open_count());
        if known.is_some_and(|known| is_open_at(&known, producer.epoch)) {
            return Ok(());
        }
        let Some(guard) = guard.filter(|guard| guard.producer == producer) else {
            let why = format!("producer {} has no open transaction in this partition", producer.id);
            return Err(PartitionError::InvalidTxnState(why));
        };
        if !self.core.replica.has_led_since(guard.leader_epoch) {
            // Another leader may have appended a marker.
            return Err(PartitionError::NotLeader);
        }
        self.markers.check(&guard)?;
        // Each transaction has an epoch of its own, whose sequences begin at 0.
        if guard.version == TransactionVersion::V2 && known.is_none() && header.base_sequence > 0 {
            let (producer_id, sequence) = (producer.id, header.base_sequence);
            return Err(ProducerError::OutOfOrderSequence { producer_id, sequence, expected: 0 }.into());
        }
        if open_count >= OPEN_TRANSACTIONS_MAX {
            let why = format!("{OPEN_TRANSACTIONS_MAX} transactions are open in this partition");
            return Err(PartitionError::TransactionDeferred(why));
        }
        Ok(())
    }
}

fn is_open_at(known: &ProducerView, epoch: i16) -> bool {
    known.epoch == epoch && known.transaction_first_offset.is_some()
}

fn check_epoch(known: &ProducerView, epoch: i16) -> Result<(), ProducerError> {
    if epoch < known.epoch {
        let (producer_id, current) = (known.producer_id, known.epoch);
        return Err(ProducerError::InvalidProducerEpoch { producer_id, epoch, current });
    }
    Ok(())
}
