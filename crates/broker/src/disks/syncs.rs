//! Has partitions synced: at once, together with others, or later if nobody waits. Each log directory has threads of its own, so that a
//! slow disk holds up no other. Small writes share a sync of the directory's journal.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use ottla_partition::Partition;
use ottla_partition::observers::SyncObserver;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::files::is_out_of_files;
use ottla_storage::flusher::{FlushState, Flushable, Flusher, FlusherConfig, Urgency};
use ottla_storage::journal::{Journal, JournalLimits};
use tokio::sync::Notify;

use crate::disks::lock;
use crate::disks::logs::Logs;

/// Files of one owner that are synced simultaneously in one directory.
const SYNCS_OF_ONE_MAX: usize = 2;
/// How long syncs are gathered that a limit such as `flush.messages` asks for. No client waits for them.
const FLUSH_GATHER: Duration = Duration::from_millis(10);
/// Most partitions that share one sync of a journal. This limits the memory for its entries.
const TOGETHER_MAX: usize = 1024;
/// So many partitions are flushed while the rest of their request is written.
const HELD_BACK_MAX: usize = 256;
/// So many partitions rather wait for room in the journal than for a sync each.
const WAIT_FOR_ROOM_FROM: usize = 64;
const ROOM_WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Syncs {
    logs: Arc<Logs>,
    /// In the order of the directories.
    directories: Vec<Arc<DirectorySyncs>>,
    /// Partitions with unsynced bytes for which nobody waits, each once.
    later: Mutex<Vec<Arc<Partition>>>,
    /// Notified when the first partition is added to `later`.
    pub noted: Notify,
}

/// Gathers the requests of an operation on many partitions, and begins the syncs of its small writes when it is dropped. Otherwise the
/// first partition would have a sync of its own, and so would the few that are written during each sync. Not to be held across an await.
pub(crate) struct SyncBatch<'a> {
    syncs: &'a Syncs,
    /// The directories whose flush it has yet to request.
    held_back: RefCell<Vec<Arc<DirectorySyncs>>>,
}

/// The threads of one log directory. As one of their items, it flushes the partitions that wait for the journal.
struct DirectorySyncs {
    flusher: Flusher,
    state: FlushState,
    /// Each partition once. Guards nothing else.
    waiting: Mutex<Vec<Arc<Partition>>>,
    retirement: Arc<Retirement>,
}

/// The item that syncs the segments behind a journal.
struct Retirement {
    state: FlushState,
    journal: Arc<Journal>,
    /// The journal is to be emptied although it is not full.
    is_due: AtomicBool,
    /// Notified after each attempt, under `waiting`, which guards nothing else.
    retired: Condvar,
    waiting: Mutex<()>,
    logs: Arc<Logs>,
}

impl Syncs {
    pub(super) fn start(logs: &Arc<Logs>) -> std::io::Result<Self> {
        let config = FlusherConfig { each_max: SYNCS_OF_ONE_MAX, gather: FLUSH_GATHER };
        let start = |journal: &Arc<Journal>| {
            let retirement = Retirement {
                state: FlushState::default(),
                journal: journal.clone(),
                is_due: AtomicBool::new(false),
                retired: Condvar::new(),
                waiting: Mutex::default(),
                logs: logs.clone(),
            };
            Ok(Arc::new(DirectorySyncs {
                flusher: Flusher::start("flush", config)?,
                state: FlushState::default(),
                waiting: Mutex::default(),
                retirement: Arc::new(retirement),
            }))
        };
        let directories = logs.journals().map(start).collect::<std::io::Result<_>>()?;
        Ok(Self { logs: logs.clone(), directories, later: Mutex::default(), noted: Notify::new() })
    }

    /// Lets small writes use the journals from now on.
    pub(crate) fn enable_journals(&self) {
        self.logs.journals().for_each(|journal| journal.enable(JournalLimits::default()));
    }

    pub(crate) fn batch(&self) -> SyncBatch<'_> {
        SyncBatch { syncs: self, held_back: RefCell::default() }
    }

    pub(crate) fn request(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        let flush = |urgency| {
            if let Some(directory) = self.enqueue(partition, urgency) {
                directory.flusher.request_of(directory, urgency);
            }
        };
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

    /// Returns the directory if the partition waits for its journal, and a little delay does no harm: the caller requests that flush.
    fn enqueue(&self, partition: &Arc<Partition>, urgency: Urgency) -> Option<&Arc<DirectorySyncs>> {
        // A partition without a directory has nothing to sync.
        let place = if self.directories.len() == 1 { None } else { self.logs.directory_of(partition.key()) };
        let directory = self.directories.get(place.unwrap_or(0))?;
        if !partition.fits_journal() {
            directory.flusher.request_of(partition, urgency);
            return None;
        }
        let mut waiting = lock(&directory.waiting);
        if partition.note_for_journal() {
            waiting.push(partition.clone());
        }
        let may_wait = waiting.len() < HELD_BACK_MAX && !self.logs.is_crowded();
        drop(waiting);
        if !may_wait {
            directory.flusher.request_of(directory, urgency);
        }
        may_wait.then_some(directory)
    }

    /// Requests a sync of all partitions that were noted since the last call because nobody waits for them.
    pub(crate) fn flush_noted(&self) {
        let noted = std::mem::take(&mut *lock(&self.later));
        for partition in noted {
            partition.forget_note_for_flush();
            self.request(&partition, SyncUrgency::Soon);
        }
    }

    /// Has the segments behind the journals synced in the background, so that entries do not get old.
    pub(crate) fn retire_journals(&self) {
        for directory in self.directories.iter().filter(|it| it.retirement.journal.size_bytes() > 0) {
            directory.retirement.is_due.store(true, Ordering::SeqCst);
            directory.flusher.request_of(&directory.retirement, Urgency::Soon);
        }
    }

    pub(crate) fn stop(&self) {
        // They are flushed when the logs are closed. A partition left in a list would keep its directory locked.
        for directory in &self.directories {
            directory.flusher.stop();
            lock(&directory.waiting).clear();
        }
        lock(&self.later).clear();
    }
}

impl SyncObserver for Syncs {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        self.request(partition, urgency);
    }
}

impl SyncObserver for SyncBatch<'_> {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        if urgency != SyncUrgency::Now {
            return self.syncs.request(partition, urgency);
        }
        let Some(directory) = self.syncs.enqueue(partition, Urgency::Now) else { return };
        let mut held_back = self.held_back.borrow_mut();
        if !held_back.iter().any(|other| Arc::ptr_eq(other, directory)) {
            held_back.push(directory.clone());
        }
    }
}

impl Drop for SyncBatch<'_> {
    fn drop(&mut self) {
        for directory in self.held_back.take() {
            directory.flusher.request_of(&directory, Urgency::Now);
        }
    }
}

impl Flushable for DirectorySyncs {
    fn flush(&self) {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        let journal = &self.retirement.journal;
        for together in waiting.chunks(TOGETHER_MAX) {
            if together.len() >= WAIT_FOR_ROOM_FROM {
                self.retirement.wait_for_room();
            }
            for alone in Partition::flush_together(together, journal) {
                self.flusher.request_of(alone, Urgency::Now);
            }
            if journal.wants_retiring() {
                self.flusher.request_of(&self.retirement, Urgency::Now);
            }
        }
    }

    fn flush_state(&self) -> &FlushState {
        &self.state
    }

    /// It serves all owners of topics, and does not wait for the turn of any.
    fn owner(&self) -> u64 {
        u64::MAX
    }
}

impl Retirement {
    /// Waits while the journal is full, but not for long: only a flush of partitions shows whether the disk hangs.
    fn wait_for_room(&self) {
        let is_full = |(): &mut ()| self.journal.is_full();
        drop(self.retired.wait_timeout_while(lock(&self.waiting), ROOM_WAIT_MAX, is_full));
    }
}

impl Flushable for Retirement {
    fn flush(&self) {
        let is_due = self.is_due.swap(false, Ordering::SeqCst) || self.journal.wants_retiring();
        if !is_due || self.journal.fenced().is_some() {
            return;
        }
        // Without a file descriptor, the next flush tries again.
        if let Err(error) = self.journal.retire()
            && !is_out_of_files(&error)
        {
            tracing::error!(%error, "a log directory is offline: its journal is kept for the next start");
            self.logs.trouble.notify_one();
        }
        let _waiting = lock(&self.waiting);
        self.retired.notify_all();
    }

    fn flush_state(&self) -> &FlushState {
        &self.state
    }

    fn owner(&self) -> u64 {
        u64::MAX
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::replica::{Durability, Leadership};
    use ottla_partition::append::Acks;
    use ottla_partition::{PartitionKey, TopicSettings};
    use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::log::LogConfig;

    use super::*;
    use crate::disks::logs::fixtures::{self, DIRECTORY};

    #[test]
    fn the_small_writes_of_a_batch_share_one_flush_that_begins_at_its_end() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]);
        let (observer, me) = (fixtures::observer(logs.clone()), BrokerId(1));
        observer.syncs.enable_journals();
        let (log, durability) = (LogConfig::default(), Durability::Durable);
        let settings =
            Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let (header, payload) = (BatchHeader::parse(&bytes).unwrap(), &bytes[HEADER_BYTES..]);
        let batch = observer.syncs.batch();
        let partitions = [0, 1].map(|index| {
            let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index };
            let partition = Partition::new(key, me, settings.clone(), logs.clone(), observer.clone());
            let alone = Leadership {
                replicas: vec![me],
                isr: vec![me],
                min_insync_replicas: 1,
                ..Default::default()
            };
            partition.lead(Leadership { epoch: LeaderEpoch(0), ..alone }, 0);
            partition.append_in(&batch, &header, payload, Acks::All, None, 0).unwrap();
            partition
        });
        let flusher = &observer.syncs.directories[0].flusher;
        assert_eq!((batch.held_back.borrow().len(), flusher.flush_count()), (1, 0));
        drop(batch);
        // This waits for all flushes that were requested.
        observer.syncs.stop();
        assert_eq!((partitions.map(|it| it.high_watermark()), flusher.flush_count()), ([Offset(1); 2], 1));
    }
}
