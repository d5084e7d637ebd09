//! Removes what a partition no longer has to keep: old segments, their files, and idle producers.

use std::io;

use ottla_storage::log::Log;

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::partition::{Inner, Partition, SyncUrgency};
use crate::state_lock::StateLock;
use crate::tiered::TieredLog;

/// Applies retention to a partition's log, in any role.
pub struct Retention<'a> {
    pub(crate) context: &'a PartitionContext,
    pub(crate) state: StateLock<'a>,
}

impl Partition {
    /// Retention of records and producers.
    #[must_use]
    pub fn retention(&self) -> Retention<'_> {
        Retention { context: self.context(), state: self.state() }
    }
}

impl Retention<'_> {
    /// Runs the log's housekeeping: retention, which is only the local one if the topic is tiered, and removal of files whose delay is over.
    pub fn maintain(&self, now_ms: i64) -> Result<Maintained, PartitionError> {
        self.maintain_guarded(now_ms, true)
    }

    /// [`Self::maintain`], which applies `retention.ms` only if records `may_expire`. Local retention always
    /// applies, since it removes only what is uploaded.
    pub fn maintain_guarded(&self, now_ms: i64, may_expire: bool) -> Result<Maintained, PartitionError> {
        let mut inner = self.state.lock();
        if inner.core.slot.log().is_none() && !inner.core.slot.is_due(|| false) {
            return Ok(Maintained::default());
        }
        let log = self.state.open_log(&mut inner, now_ms)?;
        let (before, end) = (log.start_offset(), log.end_offset());
        inner.readers.note_time(end, now_ms);
        drop(inner);
        self.state.read_ages(now_ms);
        let mut inner = self.state.lock();
        TieredLog::of(self.context, &mut inner).follow_tier(now_ms)?;
        let confirmed_end = inner.confirmed_end();
        // It is known once the log is open.
        let high_watermark = inner.core.replica.high_watermark();
        inner.markers.expire(now_ms);
        let apply_retention = |inner: &mut Inner| {
            let removed = match (inner.core.slot.log(), confirmed_end) {
                (Some(log), Some(end)) => log.retention().apply_local_retention(now_ms, high_watermark, end),
                (Some(log), None) if may_expire => log.retention().apply_retention(now_ms, high_watermark),
                (Some(log), None) => log.retention().apply_size_retention(now_ms, high_watermark),
                (None, _) => Ok(Vec::new()),
            };
            removed.map_err(|error| self.context.cut_error(&mut inner.core, &mut inner.damage, error))
        };
        let mut removed = apply_retention(&mut inner)?;
        if inner.core.slot.log().is_some_and(|log| log.retention().removal_lacked_room(now_ms))
            && let Some(directory) = inner.core.slot.directory().filter(|directory| !directory.is_full())
        {
            // The owner releases the directory's reserve, which makes room for the producer snapshot.
            self.context.observers.health().no_room(directory, 0);
            removed.extend(apply_retention(&mut inner)?);
        }
        let Some(log) = inner.core.slot.log() else { return Ok(Maintained::default()) };
        let start_moved = log.start_offset() > before;
        // After the sync, a follower tells its leader, which then no longer sends consumers here for what is only in the bucket.
        let is_start_due = start_moved && confirmed_end.is_some();
        if log.recovery_point() < log.durable_offset() || log.has_unsynced_segments() || is_start_due {
            // On an idle log no append requests a flush. Without one, epochs for which there was no room stay unwritten, so that recovery
            // would read everything after a crash, and the files of deleted segments stay open.
            self.context.want_flush(SyncUrgency::Later);
        }
        if start_moved {
            // Followers tell consumers by the leader's start what is out of range, also on an idle partition.
            inner.core.waiters.release_followers();
        }
        drop(inner);
        let tidied = self.remove_deleted(now_ms).and_then(|()| self.remove_outdated_log());
        tidied.map_err(|error| PartitionError::Storage(error.to_string()))?;
        Ok(Maintained { start_moved, removed_segments: removed.len() })
    }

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
        let Some(mut removal) = self.state.change_open_log(begin).flatten() else { return Ok(()) };
        let removed = removal.remove();
        // If the log was closed meanwhile, the next opening finds what is left.
        self.state.change_open_log(|log| log.retention().removal_end(removal));
        removed
    }

    /// Forgets the producers that have not written for `expiration_ms`, if the log is open.
    pub fn expire_producers(&self, now_ms: i64, expiration_ms: i64) {
        self.state.change_open_log(|log| log.expire_producers(now_ms, expiration_ms));
    }

    /// Forgets producers while there are more than `count_max`, and returns how many; `None` if the log is not open.
    pub fn bound_producers(&self, count_max: usize, before_ms: i64) -> Option<usize> {
        self.state.change_open_log(|log| log.bound_producers(count_max, before_ms))
    }
}

/// What [`Retention::maintain`] did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// The log's start offset moved, so its checkpoint is out of date.
    pub start_moved: bool,
    /// Number of segments that retention removed.
    pub removed_segments: usize,
}
