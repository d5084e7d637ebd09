//! Runs `ottla_drivers::checkpoints` for each log directory: periodic checkpoints and resume points, and closing the logs at a stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_drivers::checkpoints::{ClosingHost, DirectoryLogs, UncleanStop};
use ottla_partition::{Partition, PartitionKey};
use ottla_storage::log::ResumeThreshold;

use super::{DirectoryState, Logs};
use crate::disks::lock;

/// Logs of one directory that are closed simultaneously: each waits for the disk, and simultaneous syncs share the file system's journal.
const CLOSE_THREADS: usize = 16;

impl Logs {
    /// The partitions of each directory, in the order of the directories.
    fn by_directory(&self, partitions: &[Arc<Partition>]) -> Vec<DirectoryLogs<'_>> {
        let directories = self.directories.iter();
        let mut all: Vec<_> = directories
            .map(|it| DirectoryLogs { directory: &it.directory, partitions: Vec::new() })
            .collect();
        for partition in partitions {
            if let Some(place) = self.directory_of(partition.key()) {
                all[place].partitions.push(partition.clone());
            }
        }
        all
    }

    /// Writes the checkpoints of all open logs. `partitions` is called once no deletion can come between. Returns false when a directory
    /// could not be written.
    pub fn checkpoint(&self, partitions: impl FnOnce() -> Vec<Arc<Partition>>) -> bool {
        let _upkeep = lock(&self.upkeep);
        let mut all_written = true;
        for (place, logs) in self.directories.iter().zip(self.by_directory(&partitions())) {
            if let Err(error) = logs.write_checkpoints() {
                let directory = place.directory.path().display();
                tracing::error!(%directory, %error, "could not write the checkpoints");
                self.on_error(&place.directory, &format!("cannot write the checkpoints: {error}"), &error);
                all_written = false;
            }
        }
        all_written
    }

    /// Writes the resume points that are due. True if there was any: they count after the next checkpoint.
    pub(crate) fn write_resume_points(
        &self,
        partitions: &[Arc<Partition>],
        threshold: ResumeThreshold,
    ) -> bool {
        let mut count = 0;
        for logs in self.by_directory(partitions) {
            count += logs.write_resume_points(threshold, &mut |partition, error| {
                tracing::warn!(%partition, %error, "cannot update a resume point: a start after a crash may take longer");
            });
        }
        count > 0
    }

    /// Syncs and closes all logs, and marks their directories as clean. The committers must have stopped.
    pub fn close(&self, partitions: &[Arc<Partition>], broker_epoch: i64) {
        let _upkeep = lock(&self.upkeep);
        // The old logs of moved replicas are not closed.
        for departure in lock(&self.places).departures.values() {
            self.directories[departure.place].is_unclean.store(true, Ordering::Relaxed);
        }
        std::thread::scope(|scope| {
            for (place, logs) in self.directories.iter().zip(self.by_directory(partitions)) {
                scope.spawn(move || {
                    let directory = logs.directory.path().display();
                    match logs.close(place, broker_epoch) {
                        Ok(()) => {}
                        Err(error @ UncleanStop::Io { .. }) => {
                            tracing::error!(%directory, %error, "could not record the clean shutdown: the next start will recover the logs");
                        }
                        Err(reason @ (UncleanStop::Offline | UncleanStop::DoubtfulLog)) => {
                            tracing::warn!(%directory, %reason, "this was not a clean shutdown: the next start will recover the logs");
                        }
                    }
                });
            }
        });
    }
}

impl ClosingHost for DirectoryState {
    fn close_each(&self, partitions: &[Arc<Partition>], close: &(dyn Fn(&Partition) + Sync)) {
        let next = AtomicUsize::new(0);
        let close_some = || {
            while let Some(partition) = partitions.get(next.fetch_add(1, Ordering::Relaxed)) {
                close(partition);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..CLOSE_THREADS.min(partitions.len()) {
                scope.spawn(close_some);
            }
        });
    }

    fn sync_at_once(&self, logs: usize) -> bool {
        self.sync_file_system_for(logs)
    }

    fn is_recovered(&self) -> bool {
        !self.is_unclean.load(Ordering::Relaxed) && lock(&self.unrecovered).is_empty()
    }

    fn warn_of_failed_close(&self, partition: &PartitionKey, error: &dyn std::error::Error) {
        tracing::error!(%partition, %error, "could not close a log");
    }
}
