//! Deletes the files of segments that were removed from the log.

use std::io;

use ottla_storage::log::Log;

use crate::partition::Partition;

impl Partition {
    /// Deletes the files of segments that retention, DeleteRecords, compaction or a truncation has removed, once their delay is over. Runs
    /// without the lock: large files take time, and if a flush waited for the lock that long, the disk would seem to hang.
    ///
    /// # Errors
    /// The file system's first error. What failed is retried the next time.
    pub fn remove_deleted(&self, now_ms: i64) -> io::Result<()> {
        let begin = |log: &mut Log| {
            let is_due = log.retention().next_removal_ms().is_some_and(|due_ms| due_ms <= now_ms);
            is_due.then(|| log.retention().removal_begin(now_ms))
        };
        let Some(mut removal) = self.state().change_open_log(begin).flatten() else { return Ok(()) };
        let removed = removal.remove();
        // If the log was closed meanwhile, the next opening finds what is left.
        self.state().change_open_log(|log| log.retention().removal_end(removal));
        removed
    }

    /// Forgets the producers that have not written for `expiration_ms`, if the log is open.
    pub fn expire_producers(&self, now_ms: i64, expiration_ms: i64) {
        self.state().change_open_log(|log| log.expire_producers(now_ms, expiration_ms));
    }

    /// Forgets producers while there are more than `count_max`, and returns how many; `None` if the log is not open.
    pub fn bound_producers(&self, count_max: usize, before_ms: i64) -> Option<usize> {
        self.state().change_open_log(|log| log.bound_producers(count_max, before_ms))
    }
}
