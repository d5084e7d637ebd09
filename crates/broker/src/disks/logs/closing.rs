//! Closes the logs at a stop, and marks their directories as clean.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use ottla_partition::Partition;
use ottla_storage::log::{Log, StagedFiles};

use super::Logs;
use crate::disks::lock;

/// Logs closed simultaneously at the stop: each waits for the disk, and simultaneous syncs share the file system's journal.
const CLOSE_THREADS: usize = 16;

impl Logs {
    /// Syncs and closes all logs, and marks their directories as clean. The flusher must have stopped.
    pub(crate) fn close(&self, partitions: &[Arc<Partition>], broker_epoch: i64) {
        let staging = self.begin_staging(partitions);
        let next = AtomicUsize::new(0);
        let close_some = || {
            while let Some(partition) = partitions.get(next.fetch_add(1, Ordering::Relaxed)) {
                let place = self.directory_of(partition.key());
                self.close_log(partition, place.and_then(|place| staging[place].as_ref()));
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..CLOSE_THREADS.min(partitions.len()) {
                scope.spawn(close_some);
            }
        });
        for (place, staged) in self.directories.iter().zip(staging) {
            let (Some(staged), directory) = (staged, &place.directory) else { continue };
            if let Err(error) =
                std::mem::take(&mut *lock(&staged)).publish(&**directory.files(), directory.path())
            {
                tracing::error!(directory = %directory.path().display(), %error, "could not close the logs");
                place.is_unclean.store(true, Ordering::Relaxed);
            }
        }
        self.checkpoint(|| partitions.to_vec());
        // The old logs of moved replicas were not closed.
        for departure in lock(&self.places).departures.values() {
            self.directories[departure.place].is_unclean.store(true, Ordering::Relaxed);
        }
        for place in &self.directories {
            let directory = &place.directory;
            let path = directory.path().display();
            if !place.is_clean() {
                tracing::warn!(directory = %path, "this was not a clean shutdown: the next start will recover the logs");
            } else if let Err(error) = directory.close_clean(broker_epoch) {
                tracing::error!(directory = %path, %error, "could not record the clean shutdown: the next start will recover the logs");
            }
        }
    }

    /// Per directory: where its logs leave their files if they are synced together. A first sync shows whether they can be.
    fn begin_staging(&self, partitions: &[Arc<Partition>]) -> Vec<Option<Mutex<StagedFiles>>> {
        let mut counts = vec![0; self.directories.len()];
        let has_files =
            |partition: &&Arc<Partition>| partition.with_open_log(|log| log.segment_count()) > Some(0);
        let places = partitions.iter().filter(has_files).filter_map(|open| self.directory_of(open.key()));
        places.for_each(|place| counts[place] += 1);
        self.directories
            .iter()
            .zip(counts)
            .map(|(place, logs)| place.sync_at_once(logs).then(Mutex::default))
            .collect()
    }

    fn close_log(&self, partition: &Partition, staging: Option<&Mutex<StagedFiles>>) {
        partition.flush_now();
        if self.directory(partition.key()).is_some_and(|it| it.journal().lacks_room()) {
            // The journal has to stay anyway, and the next start needs the last room that side files would take.
            return self.note_unclean(partition.key());
        }
        // The next start has to recover logs that are still damaged or could not be opened.
        let mut is_doubtful = partition.has_failed() || partition.is_damaged();
        let close = |log: &mut Log| match staging {
            Some(staging) => log.close_staged().map(|staged| lock(staging).add(staged)),
            None => log.close(),
        };
        if let Some(Err(error)) = partition.with_open_log(close) {
            tracing::error!(partition = %partition.key(), %error, "could not close a log");
            is_doubtful = true;
        }
        if is_doubtful {
            self.note_unclean(partition.key());
        }
    }
}
