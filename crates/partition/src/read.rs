//! Reading for clients: fetches, offset lookups, leader epochs, and raising the log's start.

use std::sync::Arc;

use ottla_cluster::image::PartitionTier;
use ottla_cluster::topic_name::INTERNAL_TOPICS;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::aborts::AbortedTransaction;
use ottla_storage::files::ReadMode;
use ottla_storage::log::{
    CommittedRead, Log, LogError, LogSlice, TimestampOffset, first_by_timestamp, first_records,
    max_by_timestamp,
};

use crate::error::PartitionError;
use crate::observers::SyncObserver;
use crate::partition::{Inner, Partition, SyncUrgency};

/// How often one read of committed records may find that it lacks the index of a segment. Then it returns nothing, and the next one
/// continues.
const ATTEMPTS_MAX: usize = 32;
/// How often one read releases the lock to wait for a part of an index or for a batch header. This is enough for a binary search in
/// a large index. If pages are evicted faster than that, the read waits under the lock.
const CACHE_MISSES_MAX: usize = 32;

/// Where a read stops.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// See [`Partition::read_committed`].
    LastStableOffset,
    /// See [`Partition::read`].
    HighWatermark,
    /// See [`Partition::read_to_end`].
    LogEnd,
}

/// Which replica may answer a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// Only the leader, in this epoch; -1 matches any.
    Leader(LeaderEpoch),
    /// Only a follower of this epoch that has all that is committed (KIP-392); -1 matches any.
    Follower(LeaderEpoch),
    /// Followers too, by their own high watermark: for tools that compare replicas.
    AnyReplica,
}

impl From<LeaderEpoch> for ReadFrom {
    fn from(epoch: LeaderEpoch) -> Self {
        Self::Leader(epoch)
    }
}

/// The result of a read.
#[derive(Debug)]
pub struct Read {
    /// The batches as they were stored; `None` if there are none for this reader.
    pub slice: Option<LogSlice>,
    /// Whether more can be read than the limits, or the end of a segment, allowed.
    pub has_more: bool,
    /// Whether the read has reached the end of what is visible, and [`Partition::hides_acknowledged`].
    pub lacks_acknowledged: bool,
    /// First offset that consumers may not see.
    pub high_watermark: Offset,
    /// First offset that consumers of committed records may not see.
    pub last_stable_offset: Offset,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// From [`Partition::read_committed`]: the aborted transactions that may have batches in the slice, by first offset.
    pub aborted: Vec<AbortedTransaction>,
}

/// The log's bounds as a consumer sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// First offset of the log, which may be in the bucket.
    pub log_start_offset: Offset,
    /// First offset on this disk.
    pub local_start_offset: Offset,
    /// What is in the bucket, if the topic is tiered.
    pub tier: Option<PartitionTier>,
    /// First offset that consumers may not see.
    pub high_watermark: Offset,
    /// First offset that consumers of committed records may not see.
    pub last_stable_offset: Offset,
    /// Epoch of the current leadership.
    pub epoch: LeaderEpoch,
    /// Epoch of the first local record, or of the current leadership if there are no records.
    pub start_epoch: LeaderEpoch,
    /// Whether the high watermark is at least as high as any that an earlier leader has reported; see
    /// [`Replica::is_high_watermark_settled`].
    ///
    /// [`Replica::is_high_watermark_settled`]: ottla_cluster::replica::Replica::is_high_watermark_settled
    pub is_settled: bool,
}

/// Where a consumer's records part from the log (KIP-595).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The log's highest epoch that is not above that of the consumer's last record.
    pub epoch: LeaderEpoch,
    /// Where that epoch ends in the log.
    pub end: Offset,
}

/// Limits of one read.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Maximum size.
    pub max_bytes: usize,
    /// Return the first batch even if it is larger than `max_bytes`.
    pub at_least_one_batch: bool,
}

/// Why a search in the log has failed.
#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error(transparent)]
    Refused(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl Partition {
    /// Size of the log on this disk.
    ///
    /// # Errors
    /// The log failed or cannot be opened.
    pub fn size_bytes(&self, now_ms: i64) -> Result<u64, PartitionError> {
        if let Some(size_bytes) = self.observe(|log, _| log.size_bytes()) {
            return Ok(size_bytes);
        }
        let mut inner = self.lock();
        Ok(self.state().open_log(&mut inner, now_ms)?.size_bytes())
    }

    /// Reads batches from the one that holds `from` up to the high watermark. The first has records, unless only empty batches follow.
    /// A read that gets that far requests the sync of what follows.
    ///
    /// # Errors
    /// Not the leader, another epoch, an offset outside of the log, a failed log. `Tiered` if the offset is in the bucket.
    pub fn read(
        self: &Arc<Self>,
        from: Offset,
        limits: ReadLimits,
        source: impl Into<ReadFrom>,
        now_ms: i64,
    ) -> Result<Read, PartitionError> {
        self.read_in(
            self.context().observers.syncs(),
            from,
            limits,
            source.into(),
            now_ms,
            Until::HighWatermark,
        )
    }

    /// Like [`Partition::read`], but up to the log's end, including what is not committed yet.
    ///
    /// # Errors
    /// As [`Partition::read`].
    pub fn read_to_end(
        self: &Arc<Self>,
        from: Offset,
        limits: ReadLimits,
        source: impl Into<ReadFrom>,
        now_ms: i64,
    ) -> Result<Read, PartitionError> {
        self.read_in(self.context().observers.syncs(), from, limits, source.into(), now_ms, Until::LogEnd)
    }

    /// Like [`Partition::read`], but up to the last stable offset, and with the aborted transactions among the batches.
    ///
    /// # Errors
    /// As [`Partition::read`].
    pub fn read_committed(
        self: &Arc<Self>,
        from: Offset,
        limits: ReadLimits,
        source: impl Into<ReadFrom>,
        now_ms: i64,
    ) -> Result<Read, PartitionError> {
        self.read_in(
            self.context().observers.syncs(),
            from,
            limits,
            source.into(),
            now_ms,
            Until::LastStableOffset,
        )
    }

    /// Reads up to `until`, and requests the sync of what follows of `syncs`.
    ///
    /// # Errors
    /// As [`Partition::read`].
    pub fn read_in(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        from: Offset,
        limits: ReadLimits,
        source: ReadFrom,
        now_ms: i64,
        until: Until,
    ) -> Result<Read, PartitionError> {
        if let Some(read) = self.read_at_end(source, from, until) {
            return Ok(read);
        }
        let read = self.read_from_first_records(syncs, from, limits, source, now_ms, until);
        match source {
            ReadFrom::Follower(_) => self.answer_as_follower(from, read),
            ReadFrom::Leader(_) | ReadFrom::AnyReplica => read,
        }
    }

    fn read_from_first_records(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        from: Offset,
        limits: ReadLimits,
        source: ReadFrom,
        now_ms: i64,
        until: Until,
    ) -> Result<Read, PartitionError> {
        let read = self.read_as_stored(syncs, from, limits, source, now_ms, until)?;
        if !read.slice.as_ref().is_some_and(LogSlice::begins_empty) {
            return Ok(read);
        }
        // Without the lock: there may be a hundred thousand batches without records in a row.
        let next = |from| self.ask_log(source, now_ms, |log| log.reader().scan_range(from));
        let Some(records) = first_records(from, next).map_err(|error| self.search_error(from, error))? else {
            return Ok(read);
        };
        let behind = self.read_as_stored(syncs, records, limits, source, now_ms, until)?;
        // If the reader may see none of these records, the empty batches bring it to the end.
        Ok(if behind.slice.is_some() || behind.has_more { behind } else { read })
    }

    fn read_as_stored(
        self: &Arc<Self>,
        syncs: &dyn SyncObserver,
        from: Offset,
        limits: ReadLimits,
        source: ReadFrom,
        now_ms: i64,
        until: Until,
    ) -> Result<Read, PartitionError> {
        let ReadLimits { max_bytes, at_least_one_batch } = limits;
        let mut committed = CommittedRead::new(from, max_bytes, at_least_one_batch);
        let (mut attempts_left, mut rebuilding) = (ATTEMPTS_MAX, None);
        let mut misses_left = CACHE_MISSES_MAX;
        loop {
            let mut inner = self.lock();
            inner.core.check_source(source)?;
            let (log, replica) = self.state().log_and_replica(&mut inner, now_ms)?;
            let (log_start_offset, high_watermark) = (log.log_start_offset(), replica.high_watermark());
            // As in Kafka, only offsets beyond the log's end are refused. A client that knows of records above the high watermark just
            // waits.
            if from < log_start_offset || from > log.end_offset() {
                let (asked, start, end) = (from, log_start_offset, high_watermark);
                if from > end {
                    inner.readers.note_overshoot(now_ms);
                }
                return Err(PartitionError::OffsetOutOfRange { asked, start, end });
            }
            let last_stable_offset = log.last_stable_offset(high_watermark);
            if from < log.start_offset() {
                return Err(PartitionError::Tiered {
                    asked: from,
                    log_start: log_start_offset,
                    local_start: log.start_offset(),
                    high_watermark,
                    last_stable_offset,
                });
            }
            let mode = if misses_left > 0 { ReadMode::CachedOnly } else { ReadMode::Blocking };
            let all_below = |upper| {
                log.reader()
                    .in_mode(mode)
                    .read(from, upper, max_bytes, at_least_one_batch)
                    .map(|slice| Some((slice, Vec::new())))
            };
            let found = match until {
                Until::LogEnd => all_below(log.end_offset()),
                Until::HighWatermark => all_below(high_watermark),
                Until::LastStableOffset => committed.attempt_in(mode, log, last_stable_offset),
            };
            if let Some(miss) = found.as_ref().err().and_then(LogError::cache_miss) {
                // Neither the partition's writers nor the other connections of this thread wait for the disk.
                drop(inner);
                self.context().while_others_continue(|| miss.load());
                misses_left -= 1;
                continue;
            }
            let has_batches = matches!(&found, Ok(Some((slice, _))) if slice.len_bytes() > 0);
            let scrutiny = has_batches.then(|| inner.readers.of_consumer(from, now_ms));
            let misses_unsynced = !matches!(until, Until::LogEnd) && inner.core.hides_unsynced();
            // Behind an open transaction, a sync shows nothing more.
            let is_held = matches!(until, Until::LastStableOffset) && last_stable_offset < high_watermark;
            let misses_acknowledged = misses_unsynced && !is_held && inner.core.hides_acknowledged();
            drop(inner);
            let found = match (found.map_err(|error| self.verifier().read_error(from, error))?, scrutiny) {
                (Some((slice, aborted)), Some(scrutiny)) => {
                    Some((self.verifier().scrutinize(scrutiny, from, slice)?, aborted))
                }
                (found, _) => found,
            };
            attempts_left -= 1;
            let mut has_more = found.as_ref().is_none_or(|(slice, _)| slice.has_more());
            let mut goes_on = found.is_none() && attempts_left > 0;
            // A rebuild takes long. A read makes at most one, and other readers wait meanwhile as if there were no records.
            if goes_on && committed.needs_rebuild() {
                if rebuilding.is_some() {
                    goes_on = false;
                } else {
                    rebuilding = self.try_rebuild();
                    (goes_on, has_more) = (rebuilding.is_some(), false);
                }
            }
            if goes_on {
                committed.prepare().map_err(|error| self.verifier().read_error(from, error))?;
                continue;
            }
            if misses_unsynced && !has_more {
                // The reader has all that is visible, and will ask for what follows.
                syncs.wants_flush(self, SyncUrgency::Now);
            }
            let (slice, aborted) = found.filter(|(slice, _)| slice.len_bytes() > 0).unzip();
            let aborted = aborted.unwrap_or_default();
            return Ok(Read {
                slice,
                has_more,
                lacks_acknowledged: misses_acknowledged && !has_more,
                high_watermark,
                last_stable_offset,
                log_start_offset,
                aborted,
            });
        }
    }

    /// Bounds of the log. They are read without the lock if the log is open and serves this reader.
    ///
    /// # Errors
    /// Not the leader, another epoch, a failed log.
    pub fn bounds(
        self: &Arc<Self>,
        source: impl Into<ReadFrom>,
        now_ms: i64,
    ) -> Result<Bounds, PartitionError> {
        let source = source.into();
        if let Some(view) = self.context().published.view().filter(|view| view.serves(source)) {
            return Ok(view.bounds);
        }
        let mut inner = self.lock();
        let epoch = inner.core.check_source(source)?;
        self.state().log(&mut inner, now_ms)?;
        Ok(inner.bounds(epoch).expect("the log is open"))
    }

    /// Runs `f` on a consistent view of the log and the high watermark, if the log is open.
    pub fn observe<T>(&self, f: impl FnOnce(&Log, Offset) -> T) -> Option<T> {
        let mut inner = self.state().lock_to_look();
        let high_watermark = inner.core.replica.high_watermark();
        inner.core.slot.log().map(|log| f(log, high_watermark))
    }

    /// The first visible record whose timestamp is at least `timestamp` (ms); for `None`, the one with the highest timestamp.
    ///
    /// # Errors
    /// Not the leader, another epoch, a failed log or read.
    pub fn find_by_time(
        self: &Arc<Self>,
        timestamp: Option<i64>,
        source: impl Into<ReadFrom>,
        now_ms: i64,
    ) -> Result<Option<TimestampOffset>, PartitionError> {
        self.search_by_time(timestamp, source.into(), now_ms)
            .map_err(|error| self.search_error(Offset(0), error))
    }

    fn search_by_time(
        self: &Arc<Self>,
        timestamp: Option<i64>,
        source: ReadFrom,
        now_ms: i64,
    ) -> Result<Option<TimestampOffset>, SearchError> {
        let high_watermark = self.bounds(source, now_ms)?.high_watermark;
        // These reads run without the lock: of every segment what its highest timestamp needs, once after a start, and whole
        // batches, which are decompressed.
        let highest = timestamp.unwrap_or(i64::MAX);
        while let Some(segment) = self.ask_log(source, now_ms, |log| log.reader().untimed_segment(highest))? {
            segment.read()?;
        }
        let find = |timestamp| {
            let next = |from| {
                self.ask_log(source, now_ms, |log| log.reader().scan_range_by_timestamp(timestamp, from))
            };
            first_by_timestamp(timestamp, next)
        };
        let found = match timestamp {
            Some(timestamp) => find(timestamp)?,
            None => {
                let highest = self.ask_log(source, now_ms, |log| log.reader().max_timestamp())?;
                max_by_timestamp(highest, high_watermark, find)?
            }
        };
        Ok(found.filter(|found| found.offset < high_watermark))
    }

    fn ask_log<T>(
        &self,
        source: ReadFrom,
        now_ms: i64,
        ask: impl FnOnce(&Log) -> Result<T, LogError>,
    ) -> Result<T, SearchError> {
        let mut inner = self.lock();
        inner.core.check_source(source)?;
        Ok(ask(self.state().log(&mut inner, now_ms)?)?)
    }

    fn search_error(&self, from: Offset, error: SearchError) -> PartitionError {
        match error {
            SearchError::Refused(error) => error,
            SearchError::Log(error) => self.verifier().read_error(from, error),
        }
    }

    /// The end of `epoch` in this log: the largest epoch not above it that has records, and the offset after its last record.
    ///
    /// # Errors
    /// Not the leader, another epoch, a failed log.
    pub fn end_of_epoch(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        asked_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Option<(LeaderEpoch, Offset)>, PartitionError> {
        let mut inner = self.lock();
        let current = inner.core.check_source(asked_epoch.into())?;
        Ok(end_of_epoch_in(self.state().log(&mut inner, now_ms)?, epoch, current))
    }

    /// Compares the log with a consumer whose last record before `from` has `last_epoch`. If epoch 3 ends at offset 10, a consumer at 12
    /// with that epoch has read two records that the log lacks. It gets that end, and a read without records.
    ///
    /// # Errors
    /// As [`Partition::read`]. An epoch that is newer than the leader's is out of range.
    pub fn find_divergence(
        &self,
        from: Offset,
        last_epoch: LeaderEpoch,
        source: ReadFrom,
        now_ms: i64,
    ) -> Result<Option<(Divergence, Read)>, PartitionError> {
        let mut inner = self.lock();
        let current = inner.core.check_source(source)?;
        let (log, replica) = self.state().log_and_replica(&mut inner, now_ms)?;
        let (log_start_offset, high_watermark) = (log.log_start_offset(), replica.high_watermark());
        let is_follower = matches!(source, ReadFrom::Follower(_));
        // The read refuses these offsets. A follower may just be behind the consumer.
        if from < log_start_offset || is_follower && from > high_watermark {
            return Ok(None);
        }
        let (epoch, end) = match end_of_epoch_in(log, last_epoch, current) {
            Some((epoch, end)) if epoch == last_epoch && from <= end => return Ok(None),
            Some(found) => found,
            None if is_follower => return Err(PartitionError::NotLeader),
            None => {
                let (asked, start, end) = (from, log_start_offset, high_watermark);
                return Err(PartitionError::OffsetOutOfRange { asked, start, end });
            }
        };
        let read = Read {
            slice: None,
            has_more: false,
            lacks_acknowledged: false,
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            log_start_offset,
            aborted: Vec::new(),
        };
        Ok(Some((Divergence { epoch, end }, read)))
    }

    /// Raises the log's start to `offset`, or to the high watermark for -1 (DeleteRecords). Returns the new start.
    ///
    /// # Errors
    /// An internal, compacted or closed topic, not the leader, an offset above the high watermark or below 0, a failed log.
    /// `NotLeader`, so that the client asks again, if the topic has become tiered since [`Partition::check_deletion`].
    pub fn delete_records(self: &Arc<Self>, offset: Offset, now_ms: i64) -> Result<Offset, PartitionError> {
        let mut inner = self.lock();
        let to = self.deletion_end(&mut inner, offset, now_ms)?;
        if inner.tier().is_some() {
            return Err(PartitionError::NotLeader);
        }
        let log = self.state().log(&mut inner, now_ms)?;
        let advanced = log.retention().advance_start_offset(to, now_ms).map(|_| log.start_offset());
        inner.core.waiters.release_followers();
        advanced.map_err(|error| self.context().write_error(&mut inner.core, error))
    }

    /// Checks a request to delete the records below `offset`, and returns where the log is to begin.
    pub(crate) fn deletion_end(
        &self,
        inner: &mut Inner,
        offset: Offset,
        now_ms: i64,
    ) -> Result<Offset, PartitionError> {
        if INTERNAL_TOPICS.contains(&&*self.key().topic) {
            return Err(PartitionError::Internal);
        }
        let epoch = inner.core.check_writable()?;
        inner.copy.check_open(epoch)?;
        let settings = &inner.core.settings.log;
        if settings.compact_enabled && !settings.delete_enabled {
            return Err(PartitionError::CompactedOnly);
        }
        let (log, replica) = self.state().log_and_replica(inner, now_ms)?;
        let high_watermark = replica.high_watermark();
        let to = if offset == Offset(-1) { high_watermark } else { offset };
        if to.0 < 0 || to > high_watermark {
            let (asked, start, end) = (offset, log.log_start_offset(), high_watermark);
            return Err(PartitionError::OffsetOutOfRange { asked, start, end });
        }
        Ok(to)
    }
}

fn end_of_epoch_in(log: &Log, epoch: LeaderEpoch, current: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    if epoch == current {
        return Some((current, log.end_offset()));
    }
    log.epochs().end_offset_for(epoch, log.end_offset()).map(|found| (found.epoch, found.end_offset))
}
