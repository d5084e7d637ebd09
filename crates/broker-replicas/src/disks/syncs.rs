//! Runs the committer of each log directory on threads of its own, so that a slow disk holds up no other.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ottla_partition::Partition;
use ottla_partition::commit::{Committer, GROUP_PARTITIONS_MAX, Job};
use ottla_partition::observers::SyncObserver;
use ottla_partition::partition::SyncUrgency;
use ottla_partition::wait::FollowerWakeUps;
use ottla_storage::directory::SLOW_WRITE;
use ottla_storage::journal::JournalLimits;
use tokio::sync::Notify;

use crate::disks::lock;
use crate::disks::logs::Logs;
use crate::disks::pool::Pool;
use crate::disks::slow::blocking;

/// How many urgent jobs in a row must have been quick before a request may run one on its own thread.
const QUICK_JOBS_MIN: u32 = 32;

pub struct Syncs {
    logs: Arc<Logs>,
    /// In the order of the directories.
    directories: Vec<(Arc<DirectorySyncs>, Arc<Pool>)>,
    /// Partitions with unsynced bytes for which nobody waits, each once.
    later: Mutex<Vec<Arc<Partition>>>,
    /// Notified when the first partition is added to `later`.
    pub noted: Notify,
}

/// Gathers what an operation on many partitions asks for. When it is dropped, followers are woken and syncs begin: otherwise the first
/// partition would have a sync of its own, here and on each follower. Not to be held across an await.
pub struct SyncBatch<'a> {
    syncs: &'a Syncs,
    partitions: RefCell<Vec<Arc<Partition>>>,
    followers: RefCell<FollowerWakeUps>,
}

/// What the threads of one log directory share.
struct DirectorySyncs {
    place: usize,
    logs: Arc<Logs>,
    committer: Committer,
    /// How many urgent jobs in a row have taken less than [`SLOW_WRITE`].
    quick_jobs: AtomicU32,
}

impl Syncs {
    pub(super) fn start(logs: &Arc<Logs>) -> std::io::Result<Self> {
        let mut syncs = Self {
            logs: logs.clone(),
            directories: Vec::new(),
            later: Mutex::default(),
            noted: Notify::new(),
        };
        for (place, journal) in logs.journals().enumerate() {
            let (logs, committer) = (logs.clone(), Committer::new(journal.clone()));
            let directory =
                Arc::new(DirectorySyncs { place, logs, committer, quick_jobs: AtomicU32::new(0) });
            let weak = Arc::downgrade(&directory);
            let pool = Pool::start("flush", move |pool| weak.upgrade().iter().for_each(|it| it.work(pool)))?;
            syncs.directories.push((directory, pool));
        }
        Ok(syncs)
    }

    /// Divides the memory for write buffers among the directories.
    pub(crate) fn limit_buffers(&self, buffer_bytes: usize) {
        let buffer_bytes = (buffer_bytes / self.directories.len().max(1)) as u64;
        let limits = JournalLimits { buffer_bytes, ..JournalLimits::default() };
        self.logs.journals().for_each(|journal| journal.set_limits(limits));
    }

    pub fn batch(&self) -> SyncBatch<'_> {
        SyncBatch { syncs: self, partitions: RefCell::default(), followers: RefCell::default() }
    }

    pub fn request(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        match urgency {
            SyncUrgency::Now | SyncUrgency::Soon => self.request_all(std::slice::from_ref(partition)),
            SyncUrgency::Later if partition.note_for_flush() => {
                let mut later = lock(&self.later);
                later.push(partition.clone());
                if later.len() == 1 {
                    self.noted.notify_one();
                }
            }
            SyncUrgency::Later => {}
        }
    }

    fn request_all(&self, partitions: &[Arc<Partition>]) {
        if let [(only, pool)] = &self.directories[..] {
            return wake_if(only.committer.request(partitions), pool);
        }
        let mut placed = vec![Vec::new(); self.directories.len()];
        for partition in partitions {
            // A partition without a directory has nothing to sync.
            if let Some(place) = self.logs.directory_of(partition.key()) {
                placed[place].push(partition.clone());
            }
        }
        for ((directory, pool), partitions) in
            self.directories.iter().zip(placed).filter(|it| !it.1.is_empty())
        {
            wake_if(directory.committer.request(&partitions), pool);
        }
    }

    /// Requests a sync of all partitions that were noted since the last call because nobody waits for them.
    pub(crate) fn flush_noted(&self) {
        let noted = std::mem::take(&mut *lock(&self.later));
        noted.iter().for_each(|partition| partition.forget_note_for_flush());
        self.request_all(&noted);
    }

    /// See [`Committer::tick`].
    pub fn tick(&self) {
        self.directories.iter().for_each(|(directory, pool)| wake_if(directory.committer.tick(), pool));
    }

    /// See [`Committer::expire_entries`].
    pub(crate) fn expire_entries(&self) {
        self.directories.iter().for_each(|(directory, _)| directory.committer.expire_entries());
    }

    /// Does all syncs that are requested by now, and ends the threads.
    pub fn stop(&self) {
        for (directory, pool) in &self.directories {
            pool.stop();
            // The others are flushed when the logs are closed. A partition left in a list would keep its directory locked.
            directory.committer.stop();
        }
        lock(&self.later).clear();
    }
}

impl Drop for Syncs {
    fn drop(&mut self) {
        self.directories.iter().for_each(|(_, pool)| pool.stop());
    }
}

fn wake_if(is_wanted: bool, pool: &Arc<Pool>) {
    if is_wanted {
        pool.wake();
    }
}

impl SyncObserver for Syncs {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        self.request(partition, urgency);
    }
}

impl SyncBatch<'_> {
    /// Ends the batch, and runs an urgent job on this thread if one may begin. Another thread serves the other connections
    /// meanwhile, but the caller's own connection stands still. So this is done only if the log directory has been quick lately, and
    /// there is no other one that the connection's next requests could be for.
    pub fn sync_here(self) {
        let [(directory, pool)] = &self.syncs.directories[..] else { return };
        if directory.quick_jobs.load(Ordering::Relaxed) < QUICK_JOBS_MIN
            || self.partitions.borrow().is_empty()
        {
            return;
        }
        self.followers.take().wake();
        let (job, has_more) = directory.committer.request_here(&self.partitions.take());
        wake_if(has_more, pool);
        if let Some(job) = job {
            blocking(|| directory.run(job));
            wake_if(directory.committer.leave(), pool);
        }
    }

    fn release(&self) {
        self.followers.take().wake();
        let partitions = self.partitions.take();
        if !partitions.is_empty() {
            self.syncs.request_all(&partitions);
        }
    }
}

impl SyncObserver for SyncBatch<'_> {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        if urgency != SyncUrgency::Now || !partition.fits_journal() {
            return self.syncs.request(partition, urgency);
        }
        self.partitions.borrow_mut().push(partition.clone());
        if self.partitions.borrow().len() >= GROUP_PARTITIONS_MAX || self.syncs.logs.is_crowded() {
            self.release();
        }
    }

    fn wake_followers(&self, followers: FollowerWakeUps) {
        self.followers.borrow_mut().add(followers);
    }
}

impl Drop for SyncBatch<'_> {
    fn drop(&mut self) {
        self.release();
    }
}

impl DirectorySyncs {
    fn work(&self, pool: &Arc<Pool>) {
        while let Some((job, has_more)) = self.committer.next() {
            wake_if(has_more, pool);
            self.run(job);
        }
    }

    fn run(&self, mut job: Job) {
        let began = Instant::now();
        job.sync(&self.committer);
        if job.kind().is_urgent() {
            let in_a_row = self.quick_jobs.load(Ordering::Relaxed).saturating_add(1);
            self.quick_jobs.store(if began.elapsed() < SLOW_WRITE { in_a_row } else { 0 }, Ordering::Relaxed);
        }
        if let Err(error) = self.committer.end(job) {
            self.logs.handle_failed_write_back(self.place, &error);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_partition::append::Acks;
    use ottla_protocol::ids::{LeaderEpoch, Offset};
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::disks::logs::fixtures::{self, DIRECTORY};

    #[test]
    fn the_small_writes_of_a_batch_reach_followers_and_share_one_flush_at_its_end() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]);
        let observer = fixtures::observer(logs.clone());
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let (header, payload) = (BatchHeader::parse(&bytes).unwrap(), &bytes[HEADER_BYTES..]);
        let (batch, follower) = (observer.syncs.batch(), Arc::default());
        let partitions = [0, 1].map(|index| {
            let partition = fixtures::led_alone(&logs, &observer, index);
            partition.as_leader().watch_bounds(
                (Offset(0), Offset(0)),
                LeaderEpoch(0),
                &follower,
                index.cast_unsigned(),
            );
            partition.append_in(&batch, &header, payload, Acks::All, None, 0).unwrap();
            partition
        });
        let journal = logs.journals().next().unwrap();
        assert_eq!((batch.partitions.borrow().len(), journal.sync_count()), (2, 0));
        assert!(follower.take().is_empty());
        drop(batch);
        assert_eq!(follower.take(), [0, 1]);
        // This waits for all flushes that were requested.
        observer.syncs.stop();
        assert_eq!((partitions.map(|it| it.high_watermark()), journal.sync_count()), ([Offset(1); 2], 1));
    }
}
