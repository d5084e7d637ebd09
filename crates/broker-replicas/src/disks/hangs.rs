//! Finds writes and syncs that do not return.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ottla_partition::{Partition, PartitionKey};
use tokio::sync::watch;

use crate::disks::lock;
use crate::limits::DISK_BYTES_PER_SECOND_MIN;

#[derive(Default)]
pub(super) struct HangWatch {
    /// Running flushes, at most one per thread. Guards nothing else.
    pub flushes: Mutex<Vec<RunningFlush>>,
    /// Partitions that are written to. Taken while a partition's lock is held, so no partition's lock may be taken under it.
    written: Mutex<Vec<WriteWatch>>,
    /// The result of the last check. Receivers are notified of each check during a stall, and of its end.
    pub stall: watch::Sender<Option<DiskStall>>,
    /// Held while the disks are tested for another broker, so that a hanging disk blocks only one thread for that.
    pub testing: Arc<tokio::sync::Mutex<()>>,
}

/// A write or sync that has not returned for a while.
#[derive(Clone, Debug)]
pub(crate) struct DiskStall {
    /// The partition that it is for.
    pub key: PartitionKey,
    /// Since when the process has been running without interruption.
    pub awake_since: Instant,
    /// The description for operators, once the stall has lasted so long that the disk counts as hanging.
    pub hang: Option<String>,
}

pub(super) struct RunningFlush {
    pub id: u64,
    pub key: PartitionKey,
    pub since: Instant,
    /// Bytes that it syncs, once that is known.
    pub size_bytes: u64,
}

struct WriteWatch {
    /// Weak, since a partition refers to its observer.
    partition: Weak<Partition>,
    /// The write that was in progress at the last check, and since when.
    write: Option<u64>,
    since: Instant,
}

impl HangWatch {
    pub(super) fn watch_writes(&self, partition: &Arc<Partition>) {
        let partition = Arc::downgrade(partition);
        lock(&self.written).push(WriteWatch { partition, write: None, since: Instant::now() });
    }

    /// The partition of a write or sync that takes too long, even for a slow disk that has much to write. Deletions and checkpoints are not
    /// checked: on a healthy disk they may have to wait for everything that the system has yet to write.
    /// For the partition in `excused`, time counts only from that instant on.
    pub(super) fn late(
        &self,
        limit: Duration,
        awake_since: Instant,
        excused: Option<&(PartitionKey, Instant)>,
    ) -> Option<PartitionKey> {
        let flushes = lock(&self.flushes);
        let size_bytes: u64 = flushes.iter().map(|flush| flush.size_bytes).sum();
        let limit = limit + Duration::from_secs(size_bytes / DISK_BYTES_PER_SECOND_MIN);
        let is_late = |key: &PartitionKey, since: Instant| {
            let from = excused.filter(|it| it.0 == *key).map_or(since, |it| since.max(it.1));
            Instant::now() >= from.max(awake_since) + limit
        };
        if let Some(flush) = flushes.iter().find(|flush| is_late(&flush.key, flush.since)) {
            return Some(flush.key.clone());
        }
        drop(flushes);
        let (mut written, now) = (lock(&self.written), Instant::now());
        written.retain_mut(|watch| {
            let Some(partition) = watch.partition.upgrade() else { return false };
            let write = partition.write_under_way();
            if write != watch.write {
                (watch.write, watch.since) = (write, now);
            }
            // If it is idle, there is nothing to check before the next write.
            !partition.forget_writes()
        });
        written.iter().filter(|watch| watch.write.is_some()).find_map(|watch| {
            let key = watch.partition.upgrade()?.key().clone();
            is_late(&key, watch.since).then_some(key)
        })
    }
}
