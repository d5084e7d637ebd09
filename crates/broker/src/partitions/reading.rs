//! The one way by which clients' records are read: for fetches, share groups and lookups by time. Only this module knows where
//! records lie, and what a reader has to wait for.
//!
//! A request reads its partitions in passes. It waits for a pass ([`Partitions::begin_reads`]), reads each partition without waiting
//! ([`LogReader::read`]), and ends the pass. So no partition delays another one, and a caller may hold a lock while it reads. If it got
//! too little, it leaves a waiter ([`LogReader::watch`]), and makes another pass when that is woken.

use std::sync::Arc;

use ottla_partition::append::PendingCommit;
use ottla_partition::read::{Read, ReadFrom, ReadLimits, Until};
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::TimestampOffset;

use crate::admission::work_queues::WorkPermit;
use crate::clock::now_ms;
use crate::disks::slow::{Turn, read_turn};
use crate::disks::syncs::SyncBatch;
use crate::partitions::Partitions;

/// One pass of a request over its partitions. The syncs that its reads request begin together when it is dropped, which has to happen
/// before the next await.
pub(crate) struct ReadPass<'a> {
    syncs: SyncBatch<'a>,
    turn: Turn,
    now_ms: i64,
}

/// A partition as one client sees it.
#[derive(Clone, Copy)]
pub(crate) struct LogReader<'a> {
    pub partition: &'a Arc<Partition>,
    pub source: ReadFrom,
    /// Whether it ends at the last stable offset instead of the high watermark.
    pub is_read_committed: bool,
}

/// Between which offsets a reader finds records.
#[derive(Clone, Copy)]
pub(crate) struct LogBounds {
    /// The first offset that can be read, with its leader epoch. Below it, records are deleted.
    pub log_start: (Offset, LeaderEpoch),
    /// The first one on this broker's disk (KIP-405).
    pub local_start: (Offset, LeaderEpoch),
    /// The first offset that this reader may not see.
    pub end: Offset,
    /// Epoch of the current leadership.
    pub epoch: LeaderEpoch,
    /// Whether `end` is at least as high as any that an earlier leader has reported.
    pub is_settled: bool,
}

/// A search for [`find_by_time`].
pub(crate) struct TimeLookup {
    partition: Arc<Partition>,
    source: ReadFrom,
    timestamp: Option<i64>,
}

impl Partitions {
    /// Waits until `partitions` may be read: not at all, unless a slow write holds one of them.
    pub(crate) fn begin_reads<'a>(
        &'a self,
        partitions: &mut dyn Iterator<Item = &Arc<Partition>>,
    ) -> impl Future<Output = ReadPass<'a>> + use<'a> {
        let turn = read_turn(&self.logs, partitions);
        async move {
            let turn = turn.await;
            ReadPass { syncs: self.observer.syncs.batch(), turn, now_ms: now_ms() }
        }
    }
}

impl ReadPass<'_> {
    /// Whether time may have passed before it began.
    pub(crate) fn has_waited(&self) -> bool {
        self.turn.is_some()
    }

    /// See [`Partition::commit_log_end`].
    pub(crate) fn commit_log_ends(&self, partitions: &[Arc<Partition>]) -> Vec<PendingCommit> {
        partitions.iter().filter_map(|partition| partition.commit_log_end_in(&self.syncs)).collect()
    }
}

impl LogReader<'_> {
    pub(crate) fn bounds(self) -> Result<LogBounds, PartitionError> {
        let local = self.partition.bounds(self.source, now_ms())?;
        let start = (local.log_start_offset, local.start_epoch);
        let end = if self.is_read_committed { local.last_stable_offset } else { local.high_watermark };
        // All records are local.
        Ok(LogBounds {
            log_start: start,
            local_start: start,
            end,
            epoch: local.epoch,
            is_settled: local.is_settled,
        })
    }

    /// What can be read now, from the batch that holds `from` on. Callers give up the offsets below the `start` of an
    /// `OffsetOutOfRange`, so that is the log start.
    pub(crate) fn read(
        self,
        pass: &ReadPass<'_>,
        from: Offset,
        limits: ReadLimits,
    ) -> Result<Read, PartitionError> {
        let until = if self.is_read_committed { Until::LastStableOffset } else { Until::HighWatermark };
        self.partition.read_in(&pass.syncs, from, limits, self.source, pass.now_ms, until)
    }

    /// Has `waiter` woken when a read at `from` may give more than the one that has seen `high_watermark`, or an error.
    pub(crate) fn watch(
        self,
        pass: &ReadPass<'_>,
        from: Offset,
        high_watermark: Offset,
        waiter: &Arc<Waiter>,
    ) {
        let beyond = high_watermark.max(from);
        match self.source {
            ReadFrom::Leader(_) => self.partition.watch(&pass.syncs, beyond, waiter),
            ReadFrom::Follower(_) => self.partition.watch_as_follower(beyond, waiter),
            // A replica that does not lead would wake the waiter at once, again and again: tools wait until their deadline.
            ReadFrom::AnyReplica => {}
        }
    }

    /// The search for the first record below the high watermark whose timestamp is at least `timestamp`; for `None`, for the one with
    /// the highest.
    pub(crate) fn by_time(self, timestamp: Option<i64>) -> TimeLookup {
        TimeLookup { partition: self.partition.clone(), source: self.source, timestamp }
    }
}

/// The result of each lookup. They read and decompress records, which no thread does that serves connections. The `turn` lasts until
/// they are done, even if the client has disconnected.
pub(crate) async fn find_by_time(
    lookups: Vec<TimeLookup>,
    turn: Option<WorkPermit>,
) -> Vec<Result<Option<TimestampOffset>, PartitionError>> {
    let count = lookups.len();
    let find = move || {
        let _turn = turn;
        lookups.iter().map(|it| it.partition.find_by_time(it.timestamp, it.source, now_ms())).collect()
    };
    let found = tokio::task::spawn_blocking(find).await;
    found
        .unwrap_or_else(|error| (0..count).map(|_| Err(PartitionError::Storage(error.to_string()))).collect())
}
