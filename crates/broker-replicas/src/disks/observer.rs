//! Passes what partitions report and request on to the part of the broker that deals with it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::metrics::Metrics;
use ottla_partition::backlog::DeviceBacklog;
use ottla_partition::error::Fault;
use ottla_partition::observers::{
    DiskObserver, HealthObserver, Observers, ReplicationObserver, SyncObserver,
};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::Offset;
use ottla_storage::directory::LogDirectory;
use ottla_storage::journal::Journal;
use ottla_storage::log::RecoveryReport;
use ottla_storage::pacing::Pacer;
use tokio::sync::watch;

use crate::disks::hangs::{DiskStall, HangWatch, RunningFlush};
use crate::disks::lock;
use crate::disks::logs::Logs;
use crate::disks::outbox::Outbox;
use crate::disks::slow::blocking;
use crate::disks::syncs::Syncs;
use crate::limits::DISK_CHECK_MAX;

pub struct LogObserver {
    pub logs: Arc<Logs>,
    pub syncs: Syncs,
    /// Messages of partitions to other brokers and to the controller.
    pub outbox: Arc<Outbox>,
    hangs: HangWatch,
    /// An entry for each log directory. A device is identified by its pacer, and uses its first entry.
    backlogs: Vec<(Arc<Pacer>, Arc<DeviceBacklog>)>,
    metrics: Arc<Metrics>,
}

impl LogObserver {
    /// Fails when the committers' threads cannot be started.
    pub fn start(logs: Arc<Logs>, metrics: Arc<Metrics>) -> std::io::Result<Arc<Self>> {
        let (syncs, outbox, hangs) = (Syncs::start(&logs)?, Arc::default(), HangWatch::default());
        let backlogs = logs.opened_directories().map(|it| (it.pacer().clone(), Arc::default())).collect();
        Ok(Arc::new(Self { logs, syncs, outbox, hangs, backlogs, metrics }))
    }

    /// See [`Logs::fence_hung`]. Time before `awake_since` does not count.
    pub fn fence_hung(&self, limit: Duration, awake_since: Instant) -> Option<String> {
        self.logs.fence_hung(&self.hangs.late(limit, awake_since, self.logs.excused().as_ref())?, limit)
    }

    /// Checks for a write or sync that has taken longer than `stall_min`, and returns whether there is one. After `hang_max` its disk counts
    /// as hanging. Time before `awake_since` does not count.
    pub(crate) fn look_for_stall(
        &self,
        stall_min: Duration,
        hang_max: Duration,
        awake_since: Instant,
    ) -> bool {
        let late = |limit| self.hangs.late(limit, awake_since, self.logs.excused().as_ref());
        let Some(stalled) = late(stall_min) else {
            self.hangs.stall.send_if_modified(|stall| stall.take().is_some());
            return false;
        };
        let hanging = late(hang_max);
        let hang = hanging.as_ref().and_then(|key| self.logs.describe_hang(key, hang_max));
        let key = hanging.unwrap_or(stalled);
        // A directory otherwise counts as slow only after a slow write has returned. Until then, each further write would block a worker.
        let now = Instant::now();
        if let Some((directory, began)) = self.logs.directory(&key).zip(now.checked_sub(stall_min)) {
            directory.pace().note(began, now);
        }
        self.hangs.stall.send_replace(Some(DiskStall { key, awake_since, hang }));
        true
    }

    /// The results of [`LogObserver::look_for_stall`].
    pub(crate) fn stalls(&self) -> watch::Receiver<Option<DiskStall>> {
        self.hangs.stall.subscribe()
    }

    /// Describes the log directory that was hanging at the last check, if any.
    #[must_use]
    pub fn hang(&self) -> Option<String> {
        self.hangs.stall.borrow().as_ref()?.hang.clone()
    }

    /// Whether no log directory is stalled, and all that are online complete a write and a sync in time. Cancel-safe.
    pub async fn disks_respond(&self) -> bool {
        let test = async {
            let (only_test, logs) = (self.hangs.testing.clone().lock_owned().await, self.logs.clone());
            let tested = tokio::task::spawn_blocking(move || {
                let _only_test = only_test;
                logs.test_disks()
            });
            // A panic has been logged already.
            tested.await.unwrap_or(false)
        };
        let is_stalled = self.hangs.stall.borrow().is_some();
        !is_stalled && tokio::time::timeout(DISK_CHECK_MAX, test).await.unwrap_or(false)
    }
}

impl Observers for LogObserver {
    fn syncs(&self) -> &dyn SyncObserver {
        &self.syncs
    }

    fn disk(&self) -> &dyn DiskObserver {
        self
    }

    fn health(&self) -> &dyn HealthObserver {
        &*self.logs
    }

    fn replication(&self) -> &dyn ReplicationObserver {
        &*self.outbox
    }
}

impl DiskObserver for LogObserver {
    fn backlog(&self, directory: &LogDirectory) -> Option<&Arc<DeviceBacklog>> {
        let found = self.backlogs.iter().find(|(pacer, _)| Arc::ptr_eq(pacer, directory.pacer()));
        found.map(|(_, backlog)| backlog)
    }

    fn flush_begins(&self, key: &PartitionKey) -> u64 {
        let mut flushes = lock(&self.hangs.flushes);
        let id = flushes.last().map_or(0, |last| last.id + 1);
        flushes.push(RunningFlush { id, key: key.clone(), since: Instant::now(), size_bytes: 0 });
        id
    }

    fn sync_begins(&self, id: u64, size_bytes: u64) {
        if let Some(flush) = lock(&self.hangs.flushes).iter_mut().find(|flush| flush.id == id) {
            flush.size_bytes = size_bytes;
        }
    }

    fn flush_ends(&self, id: u64) {
        lock(&self.hangs.flushes).retain(|flush| flush.id != id);
    }

    fn watch_writes(&self, partition: &Arc<Partition>) {
        self.hangs.watch_writes(partition);
    }

    fn wait_for_disk(&self, work: &mut dyn FnMut()) {
        blocking(work);
    }

    fn synced(&self, took: Duration, sample: Option<(&Journal, u64)>) {
        sample.inspect(|(journal, size_bytes)| self.logs.note_sync(journal, *size_bytes, took));
        self.metrics.fdatasync.observe(took);
    }
}

impl HealthObserver for Logs {
    fn opened(&self, key: &PartitionKey, report: &RecoveryReport) {
        if let Some(damage) = &report.damage {
            tracing::warn!(
                partition = %key,
                %damage,
                cut_bytes = report.cut_bytes,
                "truncated the damaged end of a log; the missing records are fetched from the leader"
            );
        } else if report.cut_bytes > 0 {
            tracing::warn!(
                partition = %key,
                cut_bytes = report.cut_bytes,
                cut_at = ?report.cut_at,
                "truncated an incomplete write at the end of a log; none of it had been acknowledged as durable"
            );
        }
    }

    fn damaged(&self, key: &PartitionKey, why: &str) {
        tracing::error!(partition = %key, why, "a log is damaged: another in-sync replica takes over the leadership, if there is one, and this replica copies the damaged records from another one");
        self.damage.notify_one();
        self.trouble.notify_one();
    }

    fn discarded(&self, key: &PartitionKey, kept: Option<&Path>) {
        let kept = kept.map(|path| path.display().to_string());
        tracing::warn!(partition = %key, kept, "set aside a damaged log that could not be repaired in place; its records are fetched again from the leader. Remove the directory when the replica is in sync again");
    }

    fn repaired(&self, key: &PartitionKey) {
        tracing::warn!(partition = %key, "repaired a damaged log");
        lock(&self.mended).push((key.topic_id, key.index));
        self.repairs.send_replace(());
        self.trouble.notify_one();
    }

    fn set_aside(&self, key: &PartitionKey, offsets: Range<Offset>, dir: &Path) {
        tracing::warn!(
            partition = %key,
            from = offsets.start.0,
            until = offsets.end.0,
            directory = %dir.display(),
            "set aside records before truncating committed ones; read them with `ottla dump file`, and remove the directory to free the space"
        );
    }

    fn refetching(&self, key: &PartitionKey, end: Offset, dir: &Path) {
        tracing::warn!(
            partition = %key,
            end = end.0,
            directory = %dir.display(),
            "fetching a compacted log again, because the leader may have removed tombstones that it lacks; the old log is kept until the replica is in sync"
        );
    }

    fn failed(&self, key: &PartitionKey, fault: Fault, reason: &str) {
        match fault {
            Fault::Open => tracing::error!(
                partition = %key,
                reason,
                "partition is offline, others are not affected; damage is repaired automatically from other replicas. If no other replica has the records, stop the broker, and either restore the damaged file from a copy or accept the loss with `ottla-broker mend`"
            ),
            Fault::Write => {
                tracing::error!(partition = %key, reason, "partition is offline: a write failed");
                if let Some(directory) = self.directory(key) {
                    directory.fence(reason);
                }
            }
        }
        self.damage.notify_one();
        self.trouble.notify_one();
    }

    fn no_room(&self, directory: &Arc<LogDirectory>, size_bytes: usize) {
        self.handle_no_room(directory, size_bytes);
    }
}
