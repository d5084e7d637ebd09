//! What a partition remembers of each idempotent producer: its epoch and its last five batches, so that a batch that is sent twice
//! is written once, and a gap is refused (KIP-98, KIP-360). It also tracks transactions: where the open one began, and the epoch of
//! the transaction coordinator that ended the last one.
//!
//! Deviation from Kafka: a producer expires by this broker's clock (by the time of its last write here), not by the timestamps of
//! its records, which may be years old.

mod replay;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchError, BatchHeader, Builder, Compression, DecompressLimit};

pub(crate) use replay::Replay;
pub use snapshot::{SnapshotError, snapshot_file_name, snapshot_offset};

/// How many batches per producer are remembered: as many as a producer may have in flight.
pub const BATCHES_KEPT: usize = 5;

/// Producers that one partition remembers, which take 12 to 25 MiB. Beyond it, those that have been silent for longest are
/// forgotten, so that a client that keeps making up new ones cannot use unlimited memory.
pub const PRODUCERS_MAX: usize = 100_000;

/// A producer that wrote within this time may have batches in flight, or send one again: clients retry for two to five minutes.
pub const ACTIVE_MS: i64 = 600_000;

/// Sequence of a batch without one. The group coordinator writes such batches.
const NO_SEQUENCE: i32 = -1;
const NO_OFFSET: i64 = -1;
/// How many producers are examined to find one that may be forgotten.
const LOOKS_MAX: usize = 100;
/// How many more than [`PRODUCERS_MAX`] there may be while all examined ones have written since their last turn: twice the number
/// of new producers that it takes to examine all.
const BEYOND_MAX: usize = 2 * PRODUCERS_MAX / LOOKS_MAX;

/// All producers that wrote to one partition and have not expired. Equality ignores the order of their turns.
#[derive(Clone, Debug, Default)]
pub struct ProducerStates {
    // Ordered, so that equal states give equal snapshots.
    producers: BTreeMap<i64, ProducerEntry>,
    /// Whose turn it is to be forgotten for new producers: the last offset of each producer at its last turn, and its id.
    turns: VecDeque<(i64, i64)>,
    /// The first offset of each open transaction, and since when it is known here, by this broker's clock.
    open: BTreeMap<i64, i64>,
}

impl PartialEq for ProducerStates {
    fn eq(&self, other: &Self) -> bool {
        self.producers == other.producers
    }
}

impl Eq for ProducerStates {}

/// How a batch relates to those that its producer wrote before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceCheck {
    /// It is new, and to be written.
    Fresh,
    /// It was written already, and gets the same answer as then.
    Duplicate(Duplicate),
}

/// The stored batch that a duplicate repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset of its last record. With acks=all the answer waits until this one is committed.
    pub last_offset: Offset,
    /// Its max timestamp, which is the append time if the topic uses LogAppendTime.
    pub timestamp: i64,
}

/// Why a producer's batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// A newer epoch of the same producer has written (INVALID_PRODUCER_EPOCH).
    #[error("epoch {epoch} of producer {producer_id} is older than its current epoch {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// Its batch's epoch.
        epoch: i16,
        /// The epoch known here.
        current: i16,
    },
    /// Batches are missing before this one, or it is too old to be recognised as a duplicate (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error("producer {producer_id} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// First sequence of its batch.
        sequence: i32,
        /// The sequence that should have followed.
        expected: i32,
    },
    /// A transactional batch has the sequence of one whose transaction has ended (UNKNOWN_PRODUCER_ID). librdkafka sends such a one
    /// if it has aborted after a lost response. Acknowledged as a duplicate, it would be missing from a committed transaction.
    #[error(
        "producer {producer_id} has used sequence {sequence} in an earlier transaction: abort this one, and repeat it"
    )]
    ReusedSequence {
        /// The producer.
        producer_id: ProducerId,
        /// First sequence of its batch.
        sequence: i32,
    },
    /// A batch outside of the transaction that its producer has open here (INVALID_TXN_STATE).
    #[error("producer {producer_id} wrote outside of its open transaction")]
    InvalidTxnState {
        /// The producer.
        producer_id: ProducerId,
    },
}

/// The content of a transaction's end marker (the one record of a control batch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// Epoch of the transaction coordinator that wrote it.
    pub coordinator_epoch: i32,
    /// Abort or commit.
    pub is_abort: bool,
}

impl EndMarker {
    /// Reads a control record's key (version i16, type i16: 0 abort, 1 commit) and value (version i16, coordinator epoch
    /// i32). `None` for other control records and for what is too short.
    #[must_use]
    pub fn parse(key: &[u8], value: &[u8]) -> Option<Self> {
        let is_abort = match i16::from_be_bytes(*key.get(2..)?.first_chunk()?) {
            0 => true,
            1 => false,
            _ => return None,
        };
        let coordinator_epoch = i32::from_be_bytes(*value.get(2..)?.first_chunk()?);
        Some(Self { coordinator_epoch, is_abort })
    }

    /// The marker in a batch; `None` for all other batches, and if compaction has removed its record.
    pub fn of(header: &BatchHeader, payload: &[u8]) -> Result<Option<Self>, BatchError> {
        if !header.attributes.is_control() {
            return Ok(None);
        }
        let batch = Batch::from_parts(header.clone(), payload);
        let mut records = batch.records(DecompressLimit::STORED)?;
        let record = records.next_record()?;
        Ok(record.and_then(|record| Self::parse(record.key?, record.value?)))
    }

    /// The control batch with this marker, at offset 0.
    #[must_use]
    pub fn to_batch(self, producer_id: ProducerId, producer_epoch: i16, timestamp: i64) -> Vec<u8> {
        let key = [0, 0, 0, u8::from(!self.is_abort)];
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat();
        let builder = Builder::new(Compression::None).producer(producer_id, producer_epoch, NO_SEQUENCE);
        let mut builder = builder.transactional().control();
        builder.append(timestamp, Some(&key), Some(&value), &[]).expect("a batch has room for one marker");
        builder.finish().expect("a batch with one record can be built")
    }
}

/// A transaction that a marker ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its first record in this partition.
    pub first_offset: Offset,
    /// Offset of its end marker.
    pub marker_offset: Offset,
    /// Where the oldest transaction begins that is still open; without one, the offset after the marker.
    pub last_stable_offset: Offset,
    /// Abort or commit.
    pub is_abort: bool,
}

/// One of a producer's last batches; 24 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeptBatch {
    last_offset: i64,
    timestamp: i64,
    last_sequence: i32,
    /// Last minus first offset, which is also last minus first sequence.
    delta: i32,
}

impl KeptBatch {
    fn first_sequence(&self) -> i32 {
        sequence_minus(self.last_sequence, self.delta)
    }
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ProducerEntry {
    /// The oldest first. Without spare capacity: producers that live for one transaction leave millions of entries with few or none.
    batches: Vec<KeptBatch>,
    /// Timestamp of the last batch or marker.
    last_timestamp: i64,
    /// When it last wrote here, by this broker's clock.
    used_ms: i64,
    /// First offset of the open transaction, or [`NO_OFFSET`].
    transaction_first_offset: i64,
    coordinator_epoch: i32,
    epoch: i16,
}

const _: () = assert!(size_of::<ProducerEntry>() == 56);

impl ProducerEntry {
    fn new(epoch: i16) -> Self {
        Self {
            batches: Vec::new(),
            last_timestamp: -1,
            used_ms: 0,
            transaction_first_offset: NO_OFFSET,
            coordinator_epoch: -1,
            epoch,
        }
    }

    fn batches(&self) -> &[KeptBatch] {
        &self.batches
    }

    /// Last offset of its last batch, or [`NO_OFFSET`].
    fn last_offset(&self) -> i64 {
        self.batches().last().map_or(NO_OFFSET, |batch| batch.last_offset)
    }

    fn push(&mut self, batch: KeptBatch) {
        if self.batches.len() == BATCHES_KEPT {
            self.batches.remove(0);
        }
        self.batches.reserve_exact(1);
        self.batches.push(batch);
    }

    /// A new epoch begins its sequences at 0 again.
    fn enter_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
        }
    }
}

/// A producer's state, for listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerView {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub epoch: i16,
    /// Sequence of its last record, -1 when none is known.
    pub last_sequence: i32,
    /// Timestamp of its last batch or marker.
    pub last_timestamp: i64,
    /// Epoch of the transaction coordinator that ended its last transaction, -1 when none is known.
    pub coordinator_epoch: i32,
    /// Where its open transaction began.
    pub transaction_first_offset: Option<Offset>,
}

impl ProducerStates {
    /// Checks a client's batch before it is written: it is new, a duplicate of one of the last five, or refused. A transactional
    /// batch is a duplicate only of one in the open transaction.
    ///
    /// From a producer that is not known here (never seen, expired, or all its data deleted) any sequence is accepted, as in Kafka:
    /// otherwise a producer whose records were merely deleted could never continue. A new epoch begins at sequence 0. Without a
    /// producer id nothing is checked; without a sequence only the epoch and the transaction are.
    pub fn check(&self, header: &BatchHeader) -> Result<SequenceCheck, ProducerError> {
        let producer_id = header.producer_id;
        let Some(entry) = self.producers.get(&producer_id.0) else { return Ok(SequenceCheck::Fresh) };
        let (epoch, current) = (header.producer_epoch, entry.epoch);
        if epoch < current {
            return Err(ProducerError::InvalidProducerEpoch { producer_id, epoch, current });
        }
        if header.base_sequence != NO_SEQUENCE {
            if entry.is_reused_by(header) {
                return Err(ProducerError::ReusedSequence { producer_id, sequence: header.base_sequence });
            }
            if let Some(duplicate) = entry.duplicate_of(header) {
                return Ok(SequenceCheck::Duplicate(duplicate));
            }
            let last = if epoch == current { entry.batches().last() } else { None };
            let expected = last.map_or(0, |batch| sequence_plus(batch.last_sequence, 1));
            if header.base_sequence != expected {
                let sequence = header.base_sequence;
                return Err(ProducerError::OutOfOrderSequence { producer_id, sequence, expected });
            }
        }
        if entry.transaction_first_offset != NO_OFFSET && !header.attributes.is_transactional() {
            return Err(ProducerError::InvalidTxnState { producer_id });
        }
        Ok(SequenceCheck::Fresh)
    }

    /// Like [`ProducerStates::check`], for a log in which compaction may have removed batches below `gaps_below`. It may have
    /// removed even the last batch of a producer that the leader had forgotten; a replica that is filled after that takes an
    /// earlier one for the last. So a producer that was silent for long may skip sequences.
    pub fn check_behind_gaps(
        &self,
        header: &BatchHeader,
        gaps_below: Offset,
        now_ms: i64,
    ) -> Result<SequenceCheck, ProducerError> {
        let checked = self.check(header);
        if let Err(ProducerError::OutOfOrderSequence { sequence, expected, .. }) = checked
            && sequence_minus(sequence, expected) < i32::MAX / 2
            && let Some(entry) = self.producers.get(&header.producer_id.0)
            && entry.may_lack_batches(gaps_below, now_ms)
        {
            return Ok(SequenceCheck::Fresh);
        }
        checked
    }

    /// Whether anything is known of a producer.
    #[must_use]
    pub fn knows(&self, id: ProducerId) -> bool {
        self.producers.contains_key(&id.0)
    }

    /// Updates the state with a batch that is in the log (just appended, replicated or replayed), without checking it. `header` has
    /// its final offsets. A control batch counts as the end of its producer's transaction, by a transaction coordinator of unknown
    /// epoch; see [`ProducerStates::replay_end_marker`].
    pub fn replay(&mut self, header: &BatchHeader, now_ms: i64) {
        if header.producer_id.0 < 0 || header.records_count == 0 && header.attributes.is_control() {
            // A control batch whose marker was compacted away holds no information.
            return;
        }
        if header.attributes.is_control() {
            self.end_transaction(header, None, now_ms);
            return;
        }
        let known = self.producers.len();
        let entry = self.entry(header, now_ms);
        entry.enter_epoch(header.producer_epoch);
        entry.push(KeptBatch {
            last_offset: header.last_offset().0,
            timestamp: header.max_timestamp,
            last_sequence: last_sequence(header),
            delta: header.last_offset_delta,
        });
        entry.last_timestamp = header.max_timestamp;
        if header.attributes.is_transactional() && entry.transaction_first_offset == NO_OFFSET {
            entry.transaction_first_offset = header.base_offset.0;
            self.open.insert(header.base_offset.0, now_ms);
        }
        self.make_room(known);
    }

    /// [`ProducerStates::replay_end_marker`] for a batch with a marker, [`ProducerStates::replay`] for any other.
    pub fn replay_with(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        now_ms: i64,
    ) -> Option<CompletedTransaction> {
        let Some(marker) = marker else {
            self.replay(header, now_ms);
            return None;
        };
        self.replay_end_marker(header, marker, now_ms)
    }

    /// Updates the state with a control batch whose record was read. Returns the transaction that it ended, if that had written here.
    pub fn replay_end_marker(
        &mut self,
        header: &BatchHeader,
        marker: EndMarker,
        now_ms: i64,
    ) -> Option<CompletedTransaction> {
        if header.producer_id.0 < 0 {
            return None;
        }
        let first_offset = self.end_transaction(header, Some(marker.coordinator_epoch), now_ms)?;
        Some(CompletedTransaction {
            producer_id: header.producer_id,
            first_offset,
            marker_offset: header.base_offset,
            last_stable_offset: self.first_open_offset().unwrap_or(header.next_offset()),
            is_abort: marker.is_abort,
        })
    }

    fn end_transaction(
        &mut self,
        header: &BatchHeader,
        coordinator_epoch: Option<i32>,
        now_ms: i64,
    ) -> Option<Offset> {
        let known = self.producers.len();
        let entry = self.entry(header, now_ms);
        entry.enter_epoch(header.producer_epoch);
        entry.last_timestamp = header.max_timestamp;
        if let Some(coordinator_epoch) = coordinator_epoch {
            entry.coordinator_epoch = coordinator_epoch;
        }
        let first_offset = std::mem::replace(&mut entry.transaction_first_offset, NO_OFFSET);
        self.open.remove(&first_offset);
        self.make_room(known);
        (first_offset != NO_OFFSET).then_some(Offset(first_offset))
    }

    fn entry(&mut self, header: &BatchHeader, now_ms: i64) -> &mut ProducerEntry {
        let entry = self.producers.entry(header.producer_id.0).or_insert_with(|| {
            self.turns.push_back((header.last_offset().0, header.producer_id.0));
            ProducerEntry::new(header.producer_epoch)
        });
        entry.used_ms = now_ms;
        entry
    }

    /// Makes room after a batch, if its producer is new (there were `known` before) and there are too many. Forgets the next producers in
    /// turn that have not written since their last turn and have no open transaction. Only some are examined each time, so that a client
    /// that makes up a producer for each batch does not slow down others: for a while there may be a few too many.
    fn make_room(&mut self, known: usize) {
        // Only for a new producer. If each batch advanced the turns, a busy partition would go round so fast that hardly any
        // producer had written since its last turn.
        let looks = if self.producers.len() > known { LOOKS_MAX } else { 0 };
        for _ in 0..looks {
            if self.producers.len() <= PRODUCERS_MAX {
                return;
            }
            let Some((since, id)) = self.turns.pop_front() else { return };
            let Some(entry) = self.producers.get(&id) else { continue };
            let has_written =
                entry.last_offset() > since && self.producers.len() < PRODUCERS_MAX + BEYOND_MAX;
            if has_written || entry.transaction_first_offset != NO_OFFSET {
                self.turns.push_back((entry.last_offset(), id));
            } else {
                self.producers.remove(&id);
            }
        }
    }

    /// Gives each producer one turn, in the order of their last writes.
    fn take_turns(&mut self) {
        let mut turns: Vec<_> = self.producers.iter().map(|(id, entry)| (entry.last_offset(), *id)).collect();
        turns.sort_unstable();
        self.turns = turns.into();
    }

    /// Forgets producers that have not written here for `expiration_ms` (`producer.id.expiration.ms`) and have no open transaction.
    /// Returns how many.
    ///
    /// Snapshots do not store the time of a write, so all producers count as having written when the log was
    /// opened or truncated. To make expiry survive that, a producer also expires if both its last timestamp and
    /// `written_by_ms` of its last offset are old enough. That function returns an upper bound for the time at
    /// which an offset was written.
    pub fn expire(
        &mut self,
        now_ms: i64,
        expiration_ms: i64,
        mut written_by_ms: impl FnMut(Offset) -> i64,
    ) -> usize {
        let before = self.producers.len();
        let is_old = |ms: i64| now_ms.saturating_sub(ms) >= expiration_ms;
        self.producers.retain(|_, entry| {
            let may_retry = now_ms.saturating_sub(entry.used_ms) < ACTIVE_MS;
            let is_expired = is_old(entry.used_ms)
                || (!may_retry
                    && is_old(entry.last_timestamp)
                    && is_old(written_by_ms(Offset(entry.last_offset()))));
            entry.transaction_first_offset != NO_OFFSET || !is_expired
        });
        let expired = before - self.producers.len();
        if expired > 0 {
            self.take_turns();
        }
        expired
    }

    /// Forgets the producers that have been silent for longest, until there are `count_max`. Those that have an open transaction stay, and
    /// so do those that have written since `before_ms` and have a batch that they may send again. Returns how many were forgotten.
    pub fn bound(&mut self, count_max: usize, before_ms: i64) -> usize {
        let count = self.producers.len().saturating_sub(count_max);
        if count == 0 {
            return 0;
        }
        let is_idle = |entry: &ProducerEntry| {
            entry.transaction_first_offset == NO_OFFSET
                && (entry.used_ms < before_ms || entry.batches.is_empty())
        };
        let idle = self.producers.iter().filter(|(_, entry)| is_idle(entry));
        let mut silent: Vec<_> = idle.map(|(id, entry)| (entry.used_ms, entry.last_offset(), *id)).collect();
        if silent.len() > count {
            silent.select_nth_unstable(count);
            silent.truncate(count);
        }
        for (_, _, id) in &silent {
            self.producers.remove(id);
        }
        self.take_turns();
        silent.len()
    }

    /// Forgets all producers, when the log is emptied.
    pub fn clear(&mut self) {
        self.producers.clear();
        self.turns.clear();
        self.open.clear();
    }

    /// How many producers are known.
    #[must_use]
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether no producer is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Offset of the first record in all open transactions.
    #[must_use]
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.open.first_key_value().map(|(&first, _)| Offset(first))
    }

    /// Since when the oldest open transaction is known here: since its first batch, or since the state was read from disk.
    #[must_use]
    pub fn first_open_ms(&self) -> Option<i64> {
        self.open.first_key_value().map(|(_, &since_ms)| since_ms)
    }

    /// How many transactions are open.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Whether any producer has begun or ended a transaction. Looks at every producer.
    pub(crate) fn has_transactional(&self) -> bool {
        // Only a marker leaves a producer without batches.
        !self.open.is_empty()
            || self.producers.values().any(|entry| entry.coordinator_epoch >= 0 || entry.batches.is_empty())
    }

    /// Each producer's epoch, and the last offset of its last batch if one is known: compaction keeps that batch.
    pub(crate) fn last_batches(&self) -> impl Iterator<Item = (ProducerId, i16, Option<Offset>)> {
        self.producers.iter().map(|(&id, entry)| {
            let last = entry.batches().last().map(|batch| Offset(batch.last_offset));
            (ProducerId(id), entry.epoch, last)
        })
    }

    /// What is remembered of the last batches' headers, by producer, the oldest first.
    pub fn batches(&self) -> impl Iterator<Item = BatchHeader> {
        self.producers.iter().flat_map(|(&id, entry)| {
            entry.batches().iter().map(move |batch| BatchHeader {
                base_offset: Offset(batch.last_offset - i64::from(batch.delta)),
                last_offset_delta: batch.delta,
                max_timestamp: batch.timestamp,
                producer_id: ProducerId(id),
                producer_epoch: entry.epoch,
                base_sequence: batch.first_sequence(),
                ..BatchHeader::default()
            })
        })
    }

    /// All producers, by id.
    pub fn iter(&self) -> impl Iterator<Item = ProducerView> {
        self.producers.iter().map(|(&id, entry)| entry.view(ProducerId(id)))
    }

    /// What is known of one producer.
    #[must_use]
    pub fn get(&self, id: ProducerId) -> Option<ProducerView> {
        self.producers.get(&id.0).map(|entry| entry.view(id))
    }
}

impl ProducerEntry {
    fn view(&self, producer_id: ProducerId) -> ProducerView {
        ProducerView {
            producer_id,
            epoch: self.epoch,
            last_sequence: self.batches().last().map_or(NO_SEQUENCE, |batch| batch.last_sequence),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_first_offset: (self.transaction_first_offset != NO_OFFSET)
                .then_some(Offset(self.transaction_first_offset)),
        }
    }

    /// Whether the producer was silent for long, and its last batch lies where later ones may have been removed.
    fn may_lack_batches(&self, gaps_below: Offset, now_ms: i64) -> bool {
        // A replica that is being filled counts old batches as written now, and the producer's timestamps may be wrong.
        let last_ms = self.used_ms.min(self.last_timestamp);
        self.transaction_first_offset == NO_OFFSET
            && self.batches().last().is_some_and(|last| last.last_offset < gaps_below.0)
            && now_ms.saturating_sub(last_ms) > ACTIVE_MS
    }

    /// Whether a transactional batch begins at the same sequence as one outside of the open transaction. Their lengths may differ.
    fn is_reused_by(&self, header: &BatchHeader) -> bool {
        let open_from = self.transaction_first_offset;
        let has_ended = |batch: &&KeptBatch| open_from == NO_OFFSET || batch.last_offset < open_from;
        header.attributes.is_transactional()
            && header.producer_epoch == self.epoch
            && self
                .batches()
                .iter()
                .filter(has_ended)
                .any(|batch| batch.first_sequence() == header.base_sequence)
    }

    fn duplicate_of(&self, header: &BatchHeader) -> Option<Duplicate> {
        if header.producer_epoch != self.epoch {
            return None;
        }
        let same = |batch: &&KeptBatch| {
            batch.last_sequence == last_sequence(header) && batch.first_sequence() == header.base_sequence
        };
        self.batches().iter().find(same).map(|batch| Duplicate {
            base_offset: Offset(batch.last_offset - i64::from(batch.delta)),
            last_offset: Offset(batch.last_offset),
            timestamp: batch.timestamp,
        })
    }
}

/// Sequence of a batch's last record.
fn last_sequence(header: &BatchHeader) -> i32 {
    match header.base_sequence {
        NO_SEQUENCE => NO_SEQUENCE,
        first => sequence_plus(first, header.last_offset_delta),
    }
}

/// Sequences run from 0 to `i32::MAX` and then begin at 0 again.
fn sequence_plus(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}

fn sequence_minus(sequence: i32, count: i32) -> i32 {
    match sequence {
        NO_SEQUENCE => NO_SEQUENCE,
        _ => sequence.wrapping_sub(count) & i32::MAX,
    }
}
