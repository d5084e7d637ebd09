//! The leader's writes to its log, under the partition's lock.

use ottla_cluster::limits::FIRST_PRODUCER_IDS;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchHeader, TimestampType};
use ottla_storage::log::{Acknowledged, CopyState, LogError};
use ottla_storage::producers::{Duplicate, SequenceCheck};

use crate::append::{Acks, Appended};
use crate::context::PartitionContext;
use crate::copied::empty_batch;
use crate::error::PartitionError;
use crate::guard::{SyncRequest, SyncingGuard};
use crate::partition::SyncUrgency;
use crate::refused_batches::RefusedBatches;
use crate::replica_core::ReplicaCore;
use crate::replicate::Ticks;
use crate::transactions::{RecentMarkers, VerificationGuard};

/// Checks batches against the producers' state, appends them, and requests their sync. The caller has checked the leadership, and has
/// opened the log.
pub(crate) struct Appender<'a> {
    context: &'a PartitionContext,
    pub(crate) core: &'a mut ReplicaCore,
    ticks: &'a mut Ticks,
    refused: &'a RefusedBatches,
    pub(crate) markers: &'a RecentMarkers,
    sync: SyncRequest<'a>,
    /// Whether an earlier batch of the producer may still be on its way through an entry of the relay.
    pub(crate) may_overtake: bool,
}

impl<'a> Appender<'a> {
    pub(crate) fn of(context: &'a PartitionContext, guard: &'a mut SyncingGuard<'_>) -> Self {
        let (inner, sync) = guard.split();
        Self {
            context,
            core: &mut inner.core,
            ticks: &mut inner.ticks,
            refused: &inner.refused,
            markers: &inner.markers,
            sync,
            may_overtake: false,
        }
    }

    /// Appends a client's batch, unless it is a duplicate.
    pub(crate) fn append(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        epoch: LeaderEpoch,
        acks: Acks,
        guard: Option<VerificationGuard>,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let is_behind_refused = self.may_overtake || self.refused.is_behind(header, now_ms);
        let log = self.core.slot.usable_log()?;
        let log_start_offset = log.log_start_offset();
        // A gap that compaction could explain is not accepted if a batch in it was refused.
        let check = || match is_behind_refused {
            true => log.producers().check(header),
            false => log.check_producer(header, now_ms),
        };
        if header.producer_id != ProducerId::NONE
            && let SequenceCheck::Duplicate(first) = check()?
        {
            if is_from_another_producer(log.config().copy, header, first) {
                return Err(PartitionError::OutOfOrderSequence(format!(
                    "producer id {} is also used by a producer of another cluster: restart this producer",
                    header.producer_id
                )));
            }
            let next_offset = first.last_offset.plus(1);
            return Ok(Appended {
                base_offset: first.base_offset,
                next_offset,
                epoch,
                is_committed: self.core.replica.high_watermark() >= next_offset,
                log_start_offset,
                duplicate_of: Some(first.timestamp),
            });
        }
        if is_behind_refused && !log.producers().knows(header.producer_id) {
            // An unknown producer may begin with any sequence: this batch would be accepted, and the refused one before it would
            // never be missed.
            return Err(PartitionError::OutOfOrderSequence("a batch before this one was refused".to_owned()));
        }
        if header.attributes.is_transactional() {
            self.check_transaction(header, guard)?;
        }
        self.core.slot.check_room()?;
        self.write_batch(header, payload, epoch, acks, now_ms)
    }

    /// Appends a batch that has passed all checks.
    pub(crate) fn write_batch(
        &mut self,
        header: &BatchHeader,
        payload: &[u8],
        epoch: LeaderEpoch,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let acknowledged = self.core.acknowledged(acks == Acks::All);
        let log = self.core.slot.usable_log()?;
        let (log_start_offset, base_offset) = (log.log_start_offset(), log.end_offset());
        let header = BatchHeader { base_offset, partition_leader_epoch: epoch, ..header.clone() };
        if let Err(error) = self.context.writing(|| log.append_as(acknowledged, &header, payload, now_ms)) {
            if let (LogError::NoSpace, Some(directory)) = (&error, self.core.slot.directory()) {
                self.context.observers.health().no_room(directory, header.size_bytes());
            }
            return Err(self.context.write_error(self.core, error));
        }
        if base_offset == Offset(0) {
            // The directory is new: the first sync also brings its topic id to disk.
            self.sync.want(SyncUrgency::Later);
        }
        self.core.unsynced.add_bytes(header.size_bytes(), header.attributes.is_control());
        if acks == Acks::Leader {
            self.core.unsynced.note_acknowledged(header.next_offset());
            self.core.replica.handle_acknowledged(header.next_offset());
        }
        self.core.waiters.release_ended(header.next_offset());
        self.after_progress(acks == Acks::All, now_ms);
        let next_offset = header.next_offset();
        let is_committed = self.core.replica.high_watermark() >= next_offset;
        Ok(Appended { base_offset, next_offset, epoch, is_committed, log_start_offset, duplicate_of: None })
    }

    /// Appends copied batches at their own offsets.
    pub(crate) fn write_at_offsets(
        &mut self,
        batches: &[Batch<'_>],
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        self.core.slot.check_room()?;
        let log = self.core.slot.usable_log()?;
        let before = log.end_offset();
        // Followers and recovery take an epoch to begin with its first batch. If a gap preceded that, they would count it to the
        // previous epoch, and as leaders let a returning replica keep the uncommitted records that it has there.
        let begins_epoch = log.epochs().epoch_at(before.plus(-1)) != Some(epoch);
        // Without compaction, a gap before the very first batch lies below the source's start, where all replicas delete their records.
        let covers_gap = begins_epoch && (before > Offset(0) || log.config().compact_enabled);
        // With the next batch's timestamp, the segment is rolled and compacted at the same times as without the empty batch.
        let next = batches.first().filter(|_| covers_gap).map(Batch::header);
        let gap = next.and_then(|next| empty_batch(before..next.base_offset, next.max_timestamp));
        // The checksum does not cover the epoch.
        let stamped: Vec<_> = gap
            .iter()
            .chain(batches)
            .map(|batch| {
                let header = BatchHeader { partition_leader_epoch: epoch, ..batch.header().clone() };
                Batch::from_parts(header, batch.payload())
            })
            .collect();
        let size_bytes: usize = stamped.iter().map(|batch| batch.header().size_bytes()).sum();
        let written =
            self.context.writing(|| log.append_fetched(Acknowledged::BeforeSync, &stamped, before, now_ms));
        let end = log.end_offset();
        if let (Err(LogError::NoSpace), Some(directory)) = (&written, self.core.slot.directory()) {
            self.context.observers.health().no_room(directory, size_bytes);
        }
        let written = written.map_err(|error| self.context.write_error(self.core, error));
        // Also after an error: the first batches may be in the log.
        if end > before {
            if before == Offset(0) {
                // The directory is new: the first sync also brings its topic id to disk.
                self.sync.want(SyncUrgency::Later);
            }
            self.core.unsynced.add_bytes(size_bytes, false);
            self.core.waiters.release_ended(end);
            self.after_progress(true, now_ms);
        }
        written
    }

    /// Tells the replica machine where the log ends, and requests the ticks and the sync that are needed then.
    pub(crate) fn after_progress(&mut self, eager: bool, now_ms: i64) {
        let unsynced = self.core.progressed();
        self.ticks.request_if_needed(&self.core.replica, self.context);
        self.sync.after_growth(self.core, unsynced, eager, now_ms);
    }
}

/// Whether a batch that has the sequence of `first` is not a retry of it. The source's producers may go on writing to an opened copy, and
/// ids from Kafka or from Ottla before 0.1.2 are not unique across clusters. The check is limited to those, since a client may set new
/// timestamps when it retries.
fn is_from_another_producer(copy: CopyState, header: &BatchHeader, first: Duplicate) -> bool {
    matches!(copy, CopyState::Opened { .. })
        && header.producer_id.0 < FIRST_PRODUCER_IDS.start
        && header.attributes.timestamp_type() == TimestampType::CreateTime
        && header.max_timestamp != first.timestamp
}
