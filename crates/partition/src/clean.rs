//! Compaction of a partition's log: planned and swapped in under the partition's lock, copied without it.

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::ids::Offset;
use ottla_storage::compaction::{Cleaning, CleaningError, CleaningOptions, CleaningStats, ThrottleFn};
use ottla_storage::log::{Cleanable, LogError};

use crate::context::PartitionContext;
use crate::error::Fault;
use crate::partition::SyncUrgency;
use crate::state_lock::StateLock;

/// Allows one cleaning at a time, and none once the partition is retired.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// Held during a cleaning, taken before the flush lock and the partition's.
    running: Mutex<()>,
    is_closed: AtomicBool,
    /// Guards no data, but `closing` needs it.
    waiting: Mutex<()>,
    closing: Condvar,
}

impl Gate {
    /// Prevents further cleanings, and returns when the running one has ended.
    pub(crate) fn close(&self) -> MutexGuard<'_, ()> {
        {
            let _waiting = lock(&self.waiting);
            self.is_closed.store(true, Ordering::Release);
        }
        self.closing.notify_all();
        lock(&self.running)
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

/// These locks guard no data, so a poisoned one can be used.
fn lock(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What a cleaning of a partition would process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogToClean {
    /// The bytes and offsets.
    pub cleanable: Cleanable,
    /// The log's `min.cleanable.dirty.ratio`.
    pub min_ratio: f64,
}

impl LogToClean {
    /// Whether the log should be cleaned, by Kafka's rule.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.cleanable.dirty_bytes > 0
            && (self.cleanable.is_overdue || self.cleanable.dirty_ratio() > self.min_ratio)
    }
}

/// The result of a cleaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleaned {
    /// Bytes read, written and replaced.
    pub stats: CleaningStats,
    /// Where the next cleaning begins.
    pub cleaned_to: Offset,
}

/// Compacts a partition's log, one cleaning at a time.
pub struct Cleaner<'a> {
    pub(crate) context: &'a PartitionContext,
    pub(crate) state: StateLock<'a>,
    pub(crate) gate: &'a Gate,
}

impl Cleaner<'_> {
    /// What can be cleaned in the log; `None` if it is not open, not compacted, or damaged. Closes a segment that is older than
    /// `max.compaction.lag.ms`, and raises the removal offset.
    ///
    /// # Errors
    /// The log cannot be read, or a write to it failed.
    pub fn log_to_clean(&self, now_ms: i64) -> Result<Option<LogToClean>, LogError> {
        self.state.read_ages(now_ms);
        let mut inner = self.state.lock();
        self.raise_removal_offset(&mut inner)?;
        let high_watermark = inner.core.replica.high_watermark();
        let Some(log) = inner
            .core
            .slot
            .log()
            .filter(|log| log.config().compact_enabled && !self.context.published.has_damage())
        else {
            return Ok(None);
        };
        match log.roll_overdue(now_ms) {
            // Only what is on disk can be cleaned.
            Ok(true) => self.context.want_flush(SyncUrgency::Later),
            Ok(false) | Err(LogError::NoSpace) => {}
            Err(error) => {
                self.context.write_error(&mut inner.core, error.clone());
                return Err(error);
            }
        }
        let Some(log) = inner.core.slot.log() else { return Ok(None) };
        let (cleanable, min_ratio) =
            (log.planner().cleanable(high_watermark, now_ms), log.config().min_cleanable_dirty_ratio);
        drop(inner);
        match cleanable {
            Err(LogError::Damaged(damage)) if self.state.verifier().find_damage(damage.from) => Ok(None),
            cleanable => Ok(Some(LogToClean { cleanable: cleanable?, min_ratio })),
        }
    }

    /// Cleans the log once; `None` if there is nothing to clean. Appends, fetches and flushes continue meanwhile. `throttle` gets the
    /// number of bytes that were read and written, and may block (see [`Cleaner::wait_unless_retired`]); it returns false to stop.
    ///
    /// # Errors
    /// See [`CleaningError`]; after `Stale` and `Stopped` the log can be cleaned again. Confirmed damage gives `Stale`:
    /// the log is cleaned again after its repair.
    pub fn clean(
        &self,
        options: &CleaningOptions,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<Option<Cleaned>, CleaningError> {
        self.clean_guarded(options, true, throttle)
    }

    /// [`Self::clean`], which removes tombstones and transaction markers only if they `may_expire`.
    ///
    /// # Errors
    /// As [`Self::clean`].
    pub fn clean_guarded(
        &self,
        options: &CleaningOptions,
        may_expire: bool,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<Option<Cleaned>, CleaningError> {
        let _running = lock(&self.gate.running);
        if self.gate.is_closed() {
            return Err(CleaningError::Stopped);
        }
        let plan = {
            let mut inner = self.state.lock();
            let high_watermark = inner.core.replica.high_watermark();
            let Some(log) = inner.core.slot.log() else { return Err(CleaningError::Stopped) };
            log.planner().plan_cleaning(high_watermark, options.now_ms)?
        };
        let Some(mut plan) = plan else { return Ok(None) };
        self.state.lock().limit_removal(&mut plan);
        if !may_expire {
            plan.keep_tombstones_from(Offset(0));
            plan.keep_markers();
        }
        let mut throttle =
            |bytes| throttle(bytes) && !self.gate.is_closed() && !self.context.published.has_damage();
        let stamp = plan.stamp();
        let cleaned = Cleaning::prepare(plan, options, &mut throttle).and_then(|mut cleaning| {
            self.clean_groups(&mut cleaning, &mut throttle)?;
            let mut inner = self.state.lock();
            let Some(log) = inner.core.slot.log() else { return Err(CleaningError::Stopped) };
            let cleaned_to = cleaning.finish(&mut log.cleaner());
            // The session then names the partition in its next fetch, even if it is idle.
            self.context.report(&inner.core);
            Ok(Cleaned { stats: cleaning.stats(), cleaned_to })
        });
        match cleaned {
            Ok(cleaned) => Ok(Some(cleaned)),
            // What was read of a log that was cut meanwhile may look damaged, or be gone.
            Err(_)
                if self.state.lock().core.slot.log().is_some_and(|log| log.planner().is_cut_since(stamp)) =>
            {
                Err(CleaningError::Stale)
            }
            // Without a repair, this replica would keep deleted values while the others remove their tombstones.
            Err(CleaningError::Log(LogError::Damaged(damage)))
                if self.state.verifier().find_damage(damage.from) =>
            {
                Err(CleaningError::Stale)
            }
            Err(error) => Err(error),
        }
    }

    fn clean_groups(
        &self,
        cleaning: &mut Cleaning,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<(), CleaningError> {
        for index in 0..cleaning.group_count() {
            let leave_out_removed = |cleaning: &mut Cleaning| {
                self.state.change_open_log(|log| cleaning.leave_out_removed(&log.cleaner(), index))
                    == Some(true)
            };
            leave_out_removed(cleaning);
            while let Err(error) = self.clean_group(cleaning, index, throttle) {
                // Retention continues meanwhile: what it has left of the group is copied again.
                if !leave_out_removed(cleaning) {
                    return Err(error);
                }
            }
            cleaning.sync_names()?;
            // Now, or a reader would build the same index while the next group is copied.
            self.state.change_open_log(|log| cleaning.end_indexing(&mut log.cleaner()));
        }
        Ok(())
    }

    fn clean_group(
        &self,
        cleaning: &mut Cleaning,
        index: usize,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<(), CleaningError> {
        let copied = cleaning.copy(index, throttle)?;
        let mut inner = self.state.lock();
        if inner.core.slot.check_online().is_err() {
            cleaning.discard(copied);
            return Err(CleaningError::Stopped);
        }
        let Some(log) = inner.core.slot.log() else {
            cleaning.discard(copied);
            return Err(CleaningError::Stopped);
        };
        let swapped = cleaning.swap(&mut log.cleaner(), index, copied);
        if let Some(why) = log.fenced().filter(|_| swapped.is_err()).map(str::to_owned) {
            self.context.fail(&mut inner.core, Fault::Write, &why);
        }
        swapped
    }

    /// Waits for `pause`; returns false as soon as the partition is retired.
    pub fn wait_unless_retired(&self, pause: Duration) -> bool {
        let waiting = lock(&self.gate.waiting);
        let open = |_: &mut ()| !self.gate.is_closed();
        drop(self.gate.closing.wait_timeout_while(waiting, pause, open));
        !self.gate.is_closed()
    }
}
