//! The one way by which clients' records are read: for fetches, share groups and lookups by time. Only this module knows where
//! records lie, and what a reader has to wait for.
//!
//! A request reads its partitions in passes. It waits for a pass ([`Partitions::begin_reads`]), reads each partition without waiting
//! ([`LogReader::read`]), and ends the pass. So no partition delays another one. If it got too little, it
//! leaves a waiter ([`LogReader::watch`]), and makes another pass when that is woken. A read of old records may
//! block on the disk and its pacer, so the caller must not hold a lock that writers need.
//!
//! Records below the local start come from the bucket (`tiering::reads`). While they are not in memory, a read gives none, and an
//! [`Awaited`] to leave the waiter with. Whatever the bucket does, that is all that a read shows of it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ottla_broker_clients::admission::work_queues::WorkPermit;
use ottla_broker_clients::clock::now_ms;
use ottla_cluster::image::PartitionTier;
use ottla_partition::append::PendingCommit;
use ottla_partition::read::{Bounds, Read, ReadFrom, ReadLimits, Until};
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::{LogSlice, TimestampOffset};
use tokio::time::Instant;

use crate::disks::slow::{Turn, read_turn};
use crate::disks::syncs::SyncBatch;
use crate::limits::TIERED_LOOKUPS_AT_ONCE;
use crate::partitions::Partitions;
pub use crate::partitions::tiering::reads::awaited::Awaited;
use crate::partitions::tiering::reads::{Asked, Found, TieredReads};

/// The high watermark never passes it: who watches it is woken only when the replica serves no more.
const NEVER_COMMITTED: Offset = Offset(i64::MAX - 1);

/// One pass of a request over its partitions. The syncs that its reads request begin together when it is dropped, which has to happen
/// before the next await.
pub struct ReadPass<'a> {
    syncs: SyncBatch<'a>,
    turn: Turn,
    tiered: &'a Arc<TieredReads>,
    now_ms: i64,
}

/// A partition as one client sees it.
#[derive(Clone, Copy)]
pub struct LogReader<'a> {
    pub partition: &'a Arc<Partition>,
    pub source: ReadFrom,
    /// Whether it ends at the last stable offset instead of the high watermark.
    pub is_read_committed: bool,
}

/// Between which offsets a reader finds records.
#[derive(Clone, Copy)]
pub struct LogBounds {
    /// The first offset that can be read. Below it, records are deleted.
    pub log_start: Offset,
    /// The first one on this broker's disk (KIP-405), with its leader epoch.
    pub local_start: (Offset, LeaderEpoch),
    /// `None` if the topic is not tiered.
    pub tier: Option<PartitionTier>,
    /// The first offset that this reader may not see.
    pub end: Offset,
    /// Epoch of the current leadership.
    pub epoch: LeaderEpoch,
    /// Whether `end` is at least as high as any that an earlier leader has reported.
    pub is_settled: bool,
}

/// A search for [`Partitions::find_by_time`].
pub struct TimeLookup {
    partition: Arc<Partition>,
    source: ReadFrom,
    timestamp: Option<i64>,
}

/// The highest epoch that is not above the one that was asked for, and where it ends.
pub type EpochEnd = Option<(LeaderEpoch, Offset)>;

/// What is known of the end of an epoch without waiting.
pub enum EpochAnswer {
    Known(EpochEnd),
    InBucket(EpochLookup),
}

/// A search for [`Partitions::find_epoch_ends`].
pub struct EpochLookup {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    log_start: Offset,
}

impl Partitions {
    /// Waits until `partitions` may be read: not at all, unless a slow write holds one of them.
    pub fn begin_reads<'a>(
        &'a self,
        partitions: &mut dyn Iterator<Item = &Arc<Partition>>,
    ) -> impl Future<Output = ReadPass<'a>> + use<'a> {
        let turn = read_turn(&self.logs, partitions);
        async move {
            let turn = turn.await;
            ReadPass {
                syncs: self.observer.syncs.batch(),
                turn,
                tiered: &self.tiered_reads,
                now_ms: now_ms(),
            }
        }
    }
}

impl ReadPass<'_> {
    /// Whether time may have passed before it began.
    pub fn has_waited(&self) -> bool {
        self.turn.is_some()
    }

    /// See [`Partition::commit_log_end`].
    pub fn commit_log_ends(&self, partitions: &[Arc<Partition>]) -> Vec<PendingCommit> {
        partitions.iter().filter_map(|partition| partition.commit_log_end_in(&self.syncs)).collect()
    }
}

impl LogReader<'_> {
    pub fn until(self) -> Until {
        if self.is_read_committed { Until::LastStableOffset } else { Until::HighWatermark }
    }

    pub fn bounds(self, now_ms: i64) -> Result<LogBounds, PartitionError> {
        let local = self.partition.bounds(self.source, now_ms)?;
        let end = if self.is_read_committed { local.last_stable_offset } else { local.high_watermark };
        Ok(LogBounds {
            log_start: local.log_start_offset,
            local_start: (local.local_start_offset, local.start_epoch),
            tier: local.tier,
            end,
            epoch: local.epoch,
            is_settled: local.is_settled,
        })
    }

    /// What can be read now, from the batch that holds `from` on; or nothing, and what that waits for. Callers give up the offsets below
    /// the `start` of an `OffsetOutOfRange`, so that is the log start.
    pub fn read(
        self,
        pass: &ReadPass<'_>,
        from: Offset,
        limits: ReadLimits,
    ) -> Result<(Read, Option<Awaited>), PartitionError> {
        let (mut local_from, mut last_empty) = (from, None);
        loop {
            let local = self.partition.read_in(
                &pass.syncs,
                local_from,
                limits,
                self.source,
                pass.now_ms,
                self.until(),
            );
            let Err(PartitionError::Tiered {
                log_start,
                local_start,
                high_watermark,
                last_stable_offset,
                ..
            }) = local
            else {
                let mut read = local?;
                // If no records follow, an empty batch brings the reader to the end.
                if read.slice.is_none() && !read.has_more {
                    read.slice = last_empty.map(|batch| LogSlice::of_bytes(batch, false));
                }
                return Ok((read, None));
            };
            let until = if self.is_read_committed { last_stable_offset } else { high_watermark };
            let mut read = Read {
                slice: None,
                has_more: false,
                lacks_acknowledged: false,
                high_watermark,
                last_stable_offset,
                log_start_offset: log_start,
                aborted: Vec::new(),
            };
            match pass.tiered.read(self.partition, &Asked { from, until, local_start, limits }) {
                Found::Served(served) => {
                    read.has_more = served.next < until;
                    read.slice =
                        Some(LogSlice::of_bytes(served.batches, read.has_more).with_next_offset(served.next));
                    read.aborted = if self.is_read_committed { served.aborted } else { Vec::new() };
                }
                Found::NoRoom => read.has_more = true,
                Found::Hidden => {}
                Found::Awaited(awaited) => return Ok((read, Some(awaited))),
                Found::Local(empty) => {
                    (local_from, last_empty) = (local_start, empty);
                    continue;
                }
            }
            return Ok((read, None));
        }
    }

    /// Has `waiter` woken when the read that gave `awaited` may give more, or an error.
    pub fn watch_awaited(self, pass: &ReadPass<'_>, awaited: &Awaited, waiter: &Arc<Waiter>) {
        awaited.watch(waiter);
        self.watch(pass, NEVER_COMMITTED, NEVER_COMMITTED, waiter);
    }

    /// Has `waiter` woken when a read at `from` may give more than the one that has seen `high_watermark`, or an error.
    pub fn watch(self, pass: &ReadPass<'_>, from: Offset, high_watermark: Offset, waiter: &Arc<Waiter>) {
        let beyond = high_watermark.max(from);
        match self.source {
            ReadFrom::Leader(_) => self.partition.watch(&pass.syncs, beyond, waiter),
            ReadFrom::Follower(_) => self.partition.as_follower().watch(beyond, waiter),
            // A replica that does not lead would wake the waiter at once, again and again: tools wait until their deadline.
            ReadFrom::AnyReplica => {}
        }
    }

    /// The search for the first record below the high watermark whose timestamp is at least `timestamp`; for `None`, for the one with
    /// the highest.
    pub fn by_time(self, timestamp: Option<i64>) -> TimeLookup {
        TimeLookup { partition: self.partition.clone(), source: self.source, timestamp }
    }

    /// Where `epoch` ends, as the leader in the epoch `current` sees it.
    pub fn end_of_epoch(
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        current: LeaderEpoch,
    ) -> Result<EpochAnswer, PartitionError> {
        let local = partition.end_of_epoch(epoch, current, now_ms())?;
        // Asked second: the local start only rises.
        let bounds = partition.bounds(current, now_ms())?;
        let (log_start, local_start) = (bounds.log_start_offset, bounds.local_start_offset);
        let is_older = log_start < local_start && (LeaderEpoch(0)..bounds.start_epoch).contains(&epoch);
        Ok(match bounds.tier.and_then(|tier| tier.uploaded).filter(|_| is_older) {
            None => EpochAnswer::Known(local),
            Some(uploaded) if uploaded.end_epoch <= epoch => {
                EpochAnswer::Known(Some((uploaded.end_epoch, local_start)))
            }
            Some(_) => EpochAnswer::InBucket(EpochLookup { partition: partition.clone(), epoch, log_start }),
        })
    }
}

impl Partitions {
    /// The leader epoch of an offset in the log. It is -1 if only the bucket knows it.
    pub fn known_epoch(&self, partition: &Partition, bounds: &LogBounds, offset: Offset) -> LeaderEpoch {
        let (local_start, start_epoch) = bounds.local_start;
        if offset == local_start {
            start_epoch
        } else if offset > local_start {
            partition.observe(|log, _| log.epochs().epoch_at(offset)).flatten().unwrap_or(bounds.epoch)
        } else {
            let known =
                bounds.tier.and_then(|tier| self.tiered_reads.known_epoch(partition.key(), tier, offset));
            known.unwrap_or(LeaderEpoch::NONE)
        }
    }

    /// The result of each lookup. They read and decompress records, which no thread does that serves connections. The `turn` lasts until
    /// the disk is searched, even if the client has disconnected. The bucket is searched without it, for at most `timeout`.
    pub async fn find_by_time(
        &self,
        lookups: Vec<TimeLookup>,
        turn: Option<WorkPermit>,
        timeout: Option<Duration>,
    ) -> Vec<Result<Option<TimestampOffset>, ErrorCode>> {
        let (began, count) = (Instant::now(), lookups.len());
        let find = move || {
            let _turn = turn;
            let find = |it: &TimeLookup| {
                let found = it.partition.find_by_time(it.timestamp, it.source, now_ms())?;
                // Asked second: what has left the disk during the search is in the bucket.
                Ok((found, it.partition.bounds(it.source, now_ms())?))
            };
            lookups.into_iter().map(|it| (find(&it), it)).collect::<Vec<(Result<_, PartitionError>, _)>>()
        };
        let Ok(found) = tokio::task::spawn_blocking(find).await else {
            return vec![Err(ErrorCode::KafkaStorageError); count];
        };
        let tiered = &self.tiered_reads;
        let deadline = began + timeout.unwrap_or_else(|| tiered.limits().lookup_wait);
        let complete = move |(local, lookup): (Result<_, PartitionError>, TimeLookup)| async move {
            let (local, bounds): (Option<TimestampOffset>, Bounds) = local.map_err(|error| error.code())?;
            let (partition, from) = (&lookup.partition, bounds.log_start_offset);
            let older = match lookup.timestamp {
                _ if from >= bounds.local_start_offset => None,
                Some(timestamp) => {
                    Box::pin(tiered.first_by_time(partition, (from, timestamp), deadline)).await?
                }
                None => {
                    let lowest = local.map_or(0, |local| local.timestamp);
                    Box::pin(tiered.max_by_time(partition, (from, lowest), deadline)).await?
                }
            };
            Ok(older.filter(|older| older.offset < bounds.high_watermark).or(local))
        };
        stream::iter(found).map(complete).buffered(TIERED_LOOKUPS_AT_ONCE).collect().await
    }

    /// The result of each lookup. They wait no longer than a fetch: consumers send them on the connection on which they fetch.
    pub async fn find_epoch_ends(&self, lookups: Vec<EpochLookup>) -> Vec<Result<EpochEnd, ErrorCode>> {
        let tiered = &self.tiered_reads;
        let deadline = Instant::now() + tiered.limits().fetch_wait;
        let find = move |EpochLookup { partition, epoch, log_start }| async move {
            let found = tiered.end_of_epoch(&partition, epoch, deadline).await?;
            // Without an answer, the partition has changed meanwhile.
            let (epoch, end) = found.ok_or(ErrorCode::KafkaStorageError)?;
            Ok(Some((epoch, end.max(log_start))))
        };
        stream::iter(lookups).map(find).buffered(TIERED_LOOKUPS_AT_ONCE).collect().await
    }
}
