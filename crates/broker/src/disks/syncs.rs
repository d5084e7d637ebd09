//! Has partitions synced: at once, together with others, or later if nobody waits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_partition::Partition;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::flusher::{Flusher, FlusherConfig, Urgency};
use tokio::sync::Notify;

use crate::disks::lock;

/// Files of one owner that are synced simultaneously, over all directories.
const SYNCS_OF_ONE_MAX: usize = 2;
/// How long syncs that nobody waits for are gathered. More delays consumers of acks=1 data, less costs CPU.
const FLUSH_GATHER: Duration = Duration::from_millis(10);

pub(crate) struct Syncs {
    flusher: Flusher,
    /// Partitions with unsynced bytes for which nobody waits, each once.
    later: Mutex<Vec<Arc<Partition>>>,
    /// Notified when the first partition is added to `later`.
    pub noted: Notify,
}

impl Syncs {
    pub(super) fn start() -> std::io::Result<Self> {
        let config = FlusherConfig { each_max: SYNCS_OF_ONE_MAX, gather: FLUSH_GATHER };
        Ok(Self { flusher: Flusher::start("flush", config)?, later: Mutex::default(), noted: Notify::new() })
    }

    pub(crate) fn request(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        match urgency {
            SyncUrgency::Now => self.flusher.request_of(partition, Urgency::Now),
            SyncUrgency::Soon => self.flusher.request_of(partition, Urgency::Soon),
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

    /// Requests a sync of all partitions that were noted since the last call because nobody waits for them.
    pub(crate) fn flush_noted(&self) {
        let noted = std::mem::take(&mut *lock(&self.later));
        for partition in noted {
            partition.forget_note_for_flush();
            self.request(&partition, SyncUrgency::Soon);
        }
    }

    pub(crate) fn stop(&self) {
        self.flusher.stop();
        // They are flushed when the logs are closed. A partition left in this list would keep its directory locked.
        lock(&self.later).clear();
    }
}
