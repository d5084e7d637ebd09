//! Writes the checkpoints and resume points of a log directory, and closes its logs when the broker stops.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ottla_partition::{Partition, PartitionKey};
use ottla_storage::directory::{CheckpointOffsets, LogDirectory};
use ottla_storage::log::{ResumeThreshold, ResumeWrite, StagedFiles};
use ottla_storage::names::TopicPartition;

/// A log directory with the replicas that are in it. None of them may be deleted or moved while this exists.
pub struct DirectoryLogs<'a> {
    pub directory: &'a LogDirectory,
    pub partitions: Vec<Arc<Partition>>,
}

/// What closing a directory needs of the broker.
pub trait ClosingHost: Sync {
    /// Calls `close` once for each partition. The calls wait for the disk, and may run at the same time.
    fn close_each(&self, partitions: &[Arc<Partition>], close: &(dyn Fn(&Partition) + Sync));

    /// Syncs the directory's file system, if that is faster than syncing this many logs one by one. Returns whether it has.
    fn sync_at_once(&self, logs: usize) -> bool;

    /// Whether the directory has no log that still needs recovery, other than those of the partitions that are being closed.
    fn is_recovered(&self) -> bool;

    /// Tells the operator that a log could not be closed.
    fn warn_of_failed_close(&self, key: &PartitionKey, error: &dyn std::error::Error);
}

/// Why a directory was not marked as cleanly shut down. The next start then recovers its logs.
#[derive(Debug, thiserror::Error)]
pub enum UncleanStop {
    #[error("the log directory is offline")]
    Offline,
    #[error("a log is damaged, or could not be opened, synced or closed")]
    DoubtfulLog,
    #[error("cannot {what}: {source}")]
    Io { what: &'static str, source: io::Error },
}

impl DirectoryLogs<'_> {
    /// Writes the offsets of all open logs to the checkpoints. Does nothing in an offline directory.
    ///
    /// # Errors
    /// A checkpoint could not be written.
    pub fn write_checkpoints(&self) -> io::Result<()> {
        if self.directory.fenced().is_some() {
            return Ok(());
        }
        let stamp = self.directory.begin_gathering();
        let offsets = self.partitions.iter().filter_map(|partition| {
            let PartitionKey { topic, index, .. } = partition.key();
            Some((TopicPartition::new(topic, *index), partition.observe(CheckpointOffsets::of)?))
        });
        // They are gathered first, because a partition must not be locked while the checkpoints are.
        self.directory.write_gathered(stamp, offsets.collect::<Vec<_>>())
    }

    /// Writes the resume points that are due, one at a time, and returns how many. They count after the next checkpoint. An error only
    /// makes the next recovery slower, and is passed to `warn`.
    pub fn write_resume_points(
        &self,
        threshold: ResumeThreshold,
        warn: &mut dyn FnMut(&PartitionKey, &dyn std::error::Error),
    ) -> usize {
        let mut count = 0;
        for partition in self.partitions.iter().take_while(|_| self.directory.fenced().is_none()) {
            let written = if partition.needs_verification() {
                partition.with_open_log(|log| log.forget_resume_points().map(|()| false))
            } else if self.directory.is_full() {
                None
            } else {
                partition.take_resume_point(threshold).map(ResumeWrite::run)
            };
            match written.unwrap_or(Ok(false)) {
                Ok(is_written) => count += usize::from(is_written),
                Err(error) => warn(partition.key(), &error),
            }
        }
        count
    }

    /// Syncs and closes all logs, writes the checkpoints, and marks the directory as cleanly shut down by the broker with this epoch.
    /// No flush may be running.
    ///
    /// # Errors
    /// The directory was not marked. All logs have been closed as far as possible.
    pub fn close(&self, host: &impl ClosingHost, broker_epoch: i64) -> Result<(), UncleanStop> {
        let has_files = |it: &&Arc<Partition>| it.with_open_log(|log| log.segment_count()) > Some(0);
        let is_staged = host.sync_at_once(self.partitions.iter().filter(has_files).count());
        let staging = is_staged.then(Mutex::<StagedFiles>::default);
        let is_doubtful = AtomicBool::new(false);
        host.close_each(&self.partitions, &|partition| {
            if !self.close_log(host, partition, staging.as_ref()) {
                is_doubtful.store(true, Ordering::Relaxed);
            }
        });
        let published = staging.map_or(Ok(()), |staged| {
            let staged = staged.into_inner().unwrap_or_else(PoisonError::into_inner);
            staged.publish(&**self.directory.files(), self.directory.path())
        });
        let failed = |what| move |source| UncleanStop::Io { what, source };
        self.write_checkpoints().map_err(failed("write the checkpoints"))?;
        published.map_err(failed("close the logs"))?;
        if self.directory.fenced().is_some() {
            return Err(UncleanStop::Offline);
        }
        if is_doubtful.into_inner() || !host.is_recovered() {
            return Err(UncleanStop::DoubtfulLog);
        }
        self.directory.close_clean(broker_epoch).map_err(failed("record the clean shutdown"))
    }

    /// Returns whether the next start may open the log without recovery.
    fn close_log(
        &self,
        host: &impl ClosingHost,
        partition: &Partition,
        staging: Option<&Mutex<StagedFiles>>,
    ) -> bool {
        partition.flush_now();
        if self.directory.journal().lacks_room() {
            // The journal has to stay anyway, and the next start needs the last space that side files would take.
            return false;
        }
        let is_intact = !partition.has_failed() && !partition.needs_verification();
        let closed = partition.close_log(staging);
        closed.inspect_err(|error| host.warn_of_failed_close(partition.key(), error)).is_ok() && is_intact
    }
}
