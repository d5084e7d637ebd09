//! Runs the group commit of each log directory on threads of its own, so that a slow disk holds up no other.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ottla_partition::Partition;
use ottla_partition::commit::{GROUP_PARTITIONS_MAX, GroupCommit, LANES, LIGHT_LANE, Work};
use ottla_partition::observers::SyncObserver;
use ottla_partition::partition::SyncUrgency;
use ottla_partition::wait::FollowerWakeUps;
use ottla_storage::directory::SLOW_WRITE;
use ottla_storage::flusher::{FlushState, Flushable, Flusher, FlusherConfig, Urgency};
use ottla_storage::journal::{Journal, JournalLimits};
use tokio::sync::Notify;

use crate::disks::lock;
use crate::disks::logs::Logs;
use crate::disks::slow::blocking;

/// Files of one owner that are synced simultaneously in one directory. Paced syncs exceed this if the device needs more to stay busy.
const SYNCS_OF_ONE_MAX: usize = 2;
/// How long syncs are gathered that a limit such as `flush.messages` asks for. No client waits for them.
const FLUSH_GATHER: Duration = Duration::from_millis(10);
/// How many group commits in a row must have been quick before a request may run one on its own thread.
const QUICK_GROUPS_MIN: u32 = 32;

pub struct Syncs {
    logs: Arc<Logs>,
    /// In the order of the directories.
    directories: Vec<Arc<DirectorySyncs>>,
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

/// The threads of one log directory.
struct DirectorySyncs {
    place: usize,
    logs: Arc<Logs>,
    commit: GroupCommit,
    /// Syncs partitions one by one, whose owners take turns.
    direct: Flusher,
    /// Has a thread for each of the journal's jobs, which serve all owners.
    shared: Flusher,
    lanes: [Arc<JournalJob>; LANES],
    write_back: Arc<JournalJob>,
    /// How many light groups in a row have taken less than [`SLOW_WRITE`].
    quick_groups: AtomicU32,
}

/// The groups of a lane, or without a lane the write-back.
struct JournalJob {
    state: FlushState,
    directory: Weak<DirectorySyncs>,
    lane: Option<usize>,
}

impl Syncs {
    pub(super) fn start(logs: &Arc<Logs>) -> std::io::Result<Self> {
        let start = |(place, journal): (usize, &Arc<Journal>)| {
            let config = |each_max| FlusherConfig { each_max, gather: FLUSH_GATHER };
            let pacer = journal.pacer().clone();
            let direct =
                Flusher::start("flush", config(SYNCS_OF_ONE_MAX), move || pacer.flush_window_bytes())?;
            let shared = Flusher::start("journal", config(LANES), || 0)?;
            Ok(Arc::new_cyclic(|directory| {
                let job = |lane| {
                    Arc::new(JournalJob { state: FlushState::default(), directory: directory.clone(), lane })
                };
                let (lanes, write_back) = (std::array::from_fn(|lane| job(Some(lane))), job(None));
                let (logs, commit) = (logs.clone(), GroupCommit::new(journal.clone()));
                DirectorySyncs {
                    place,
                    logs,
                    commit,
                    direct,
                    shared,
                    lanes,
                    write_back,
                    quick_groups: AtomicU32::new(0),
                }
            }))
        };
        let directories = logs.journals().enumerate().map(start).collect::<std::io::Result<_>>()?;
        Ok(Self { logs: logs.clone(), directories, later: Mutex::default(), noted: Notify::new() })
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
        let flush = |urgency| self.request_all(std::slice::from_ref(partition), urgency);
        match urgency {
            SyncUrgency::Now => flush(Urgency::Now),
            SyncUrgency::Soon => flush(Urgency::Soon),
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

    fn request_all(&self, partitions: &[Arc<Partition>], urgency: Urgency) {
        if let [only] = &self.directories[..] {
            return only.commit.request(partitions, &mut only.scheduler(urgency));
        }
        let mut placed = vec![Vec::new(); self.directories.len()];
        for partition in partitions {
            // A partition without a directory has nothing to sync.
            if let Some(place) = self.logs.directory_of(partition.key()) {
                placed[place].push(partition.clone());
            }
        }
        for (directory, partitions) in self.directories.iter().zip(placed).filter(|it| !it.1.is_empty()) {
            directory.commit.request(&partitions, &mut directory.scheduler(urgency));
        }
    }

    /// Requests a sync of all partitions that were noted since the last call because nobody waits for them.
    pub(crate) fn flush_noted(&self) {
        let noted = std::mem::take(&mut *lock(&self.later));
        noted.iter().for_each(|partition| partition.forget_note_for_flush());
        self.request_all(&noted, Urgency::Soon);
    }

    /// See [`GroupCommit::tick`].
    pub fn tick(&self) {
        self.directories.iter().for_each(|it| it.commit.tick(&mut it.scheduler(Urgency::Soon)));
    }

    /// See [`GroupCommit::expire_entries`].
    pub(crate) fn expire_entries(&self) {
        self.directories.iter().for_each(|directory| directory.commit.expire_entries());
    }

    pub fn stop(&self) {
        self.directories.iter().flat_map(|it| [&it.shared, &it.direct]).for_each(Flusher::stop);
        // They are flushed when the logs are closed. A partition left in a list would keep its directory locked.
        self.directories.iter().for_each(|directory| directory.commit.stop());
        lock(&self.later).clear();
    }
}

impl SyncObserver for Syncs {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        self.request(partition, urgency);
    }
}

impl SyncBatch<'_> {
    /// Ends the batch, and runs its light group on this thread if none is running. Another thread serves the other connections
    /// meanwhile, but the caller's own connection stands still. So this is done only if the log directory has been quick lately, and
    /// there is no other one that the connection's next requests could be for.
    pub fn sync_here(self) {
        let [directory] = &self.syncs.directories[..] else { return };
        if directory.quick_groups.load(Ordering::Relaxed) < QUICK_GROUPS_MIN
            || self.partitions.borrow().is_empty()
        {
            return;
        }
        self.followers.take().wake();
        let (mut is_due, mut schedule) = (false, directory.scheduler(Urgency::Now));
        directory.commit.request(&self.partitions.take(), &mut |work| match work {
            Work::Group(LIGHT_LANE) => is_due = true,
            Work::Group(_) | Work::Alone(_) | Work::WriteBack => schedule(work),
        });
        if is_due {
            blocking(|| directory.shared.flush_here(&directory.lanes[LIGHT_LANE]));
        }
    }

    fn release(&self) {
        self.followers.take().wake();
        let partitions = self.partitions.take();
        if !partitions.is_empty() {
            self.syncs.request_all(&partitions, Urgency::Now);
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
    fn scheduler(&self, urgency: Urgency) -> impl FnMut(Work) {
        move |work| match work {
            Work::Alone(partition) => self.direct.request_of(&partition, urgency),
            Work::Group(lane) => self.shared.request_of(&self.lanes[lane], urgency),
            Work::WriteBack => self.shared.request_of(&self.write_back, urgency),
        }
    }
}

impl Flushable for JournalJob {
    fn flush(&self) {
        let Some(directory) = self.directory.upgrade() else { return };
        let (commit, schedule) = (&directory.commit, &mut directory.scheduler(Urgency::Now));
        if let Some(lane) = self.lane {
            let Some(mut flush) = commit.begin_group(lane, schedule) else { return };
            let began = Instant::now();
            flush.sync();
            if lane == LIGHT_LANE {
                let in_a_row = directory.quick_groups.load(Ordering::Relaxed).saturating_add(1);
                directory
                    .quick_groups
                    .store(if began.elapsed() < SLOW_WRITE { in_a_row } else { 0 }, Ordering::Relaxed);
            }
            commit.end_group(lane, flush, schedule);
        } else if let Err(error) = commit.write_back(schedule) {
            directory.logs.handle_failed_write_back(directory.place, &error);
        }
    }

    fn flush_state(&self) -> &FlushState {
        &self.state
    }

    fn owner(&self) -> u64 {
        self.lane.is_some().into()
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
        let flusher = &observer.syncs.directories[0].shared;
        assert_eq!((batch.partitions.borrow().len(), flusher.flush_count()), (2, 0));
        assert!(follower.take().is_empty());
        drop(batch);
        assert_eq!(follower.take(), [0, 1]);
        // This waits for all flushes that were requested.
        observer.syncs.stop();
        assert_eq!((partitions.map(|it| it.high_watermark()), flusher.flush_count()), ([Offset(1); 2], 1));
    }
}
