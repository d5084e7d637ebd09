//! Takes a partition's lock, and opens its log on first use.

use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::replica::{Progress, Replica};
use ottla_protocol::ids::Offset;
use ottla_storage::files::is_passing;
use ottla_storage::log::{Log, LogError, OnDamage};

use crate::append::is_disk_error;
use crate::context::PartitionContext;
use crate::damage::BatchVerifier;
use crate::error::{Fault, PartitionError};
use crate::guard::PartitionGuard;
use crate::partition::{Inner, OpenLog, OpenedLog};
use crate::tiered::TieredLog;

/// The way to a partition's state for its parts. It leads to neither the flush lock nor the cleaning's, which come first in the
/// order of locks.
#[derive(Clone, Copy)]
pub(crate) struct StateLock<'a> {
    context: &'a PartitionContext,
    opener: &'a dyn OpenLog,
    inner: &'a Mutex<Inner>,
}

impl<'a> StateLock<'a> {
    pub(crate) fn new(
        context: &'a PartitionContext,
        opener: &'a dyn OpenLog,
        inner: &'a Mutex<Inner>,
    ) -> Self {
        Self { context, opener, inner }
    }

    pub(crate) fn opener(&self) -> &'a dyn OpenLog {
        self.opener
    }

    pub(crate) fn lock(&self) -> PartitionGuard<'a> {
        PartitionGuard::new(self.lock_to_look(), self.context, self.context.observers.syncs(), ())
    }

    /// For a caller that at most adds a waiter, so that there is nothing to check, publish or wake afterwards.
    pub(crate) fn lock_to_look(&self) -> MutexGuard<'a, Inner> {
        self.context
            .lock_held_in_writes(self.inner)
            .expect("a panic under the partition's lock ends the process")
    }

    /// Like [`StateLock::lock_to_look`], but never blocks.
    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'a, Inner>> {
        self.inner.try_lock().ok()
    }

    pub(crate) fn with_open_log<T>(&self, f: impl FnOnce(&Log) -> T) -> Option<T> {
        self.lock().core.slot.log().map(|log| f(log))
    }

    pub(crate) fn open_now(&self, now_ms: i64) -> Result<(), PartitionError> {
        let mut inner = self.lock();
        self.open_log(&mut inner, now_ms).map(|_| ())
    }

    /// Runs `change` on the log if it is open. It must leave the end of the log where it is, since the replica machine is not told.
    pub(crate) fn change_open_log<T>(&self, change: impl FnOnce(&mut Log) -> T) -> Option<T> {
        self.lock().core.slot.log().map(change)
    }

    /// Reads how old closed segments are, for retention and cleaning. This happens once after a start, and without the lock, since
    /// it may be much. An error occurs again when the same is read under the lock.
    pub(crate) fn read_ages(&self, now_ms: i64) {
        let is_tiered = self.lock().tier().is_some();
        let untimed = |log: &Log| {
            if is_tiered {
                log.reader().untimed_segment(i64::MAX)
            } else {
                log.reader().untimed_for_upkeep(now_ms)
            }
        };
        let next = || self.with_open_log(untimed);
        while let Some(Ok(Some(segment))) = next() {
            if segment.read().is_err() {
                return;
            }
        }
    }

    /// The log, to serve from it; opens it if it is closed. The first call of a partition reads its directory.
    pub(crate) fn log<'b>(&self, inner: &'b mut Inner, now_ms: i64) -> Result<&'b mut Log, PartitionError> {
        self.log_and_replica(inner, now_ms).map(|(log, _)| log)
    }

    /// Like [`StateLock::log`], with the replica machine, which knows the high watermark only once the log is open.
    pub(crate) fn log_and_replica<'b>(
        &self,
        inner: &'b mut Inner,
        now_ms: i64,
    ) -> Result<(&'b mut Log, &'b mut Replica), PartitionError> {
        self.open_log(inner, now_ms)?;
        // Only an open log can be compared with the bucket.
        if inner.is_cut_off() {
            return Err(PartitionError::NotLeader);
        }
        Ok((inner.core.slot.usable_log()?, &mut inner.core.replica))
    }

    /// Like [`StateLock::log`], even if nobody may be served from it.
    pub(crate) fn open_log<'b>(
        &self,
        inner: &'b mut Inner,
        now_ms: i64,
    ) -> Result<&'b mut Log, PartitionError> {
        if inner.core.slot.is_due(|| self.opener.has_room(self.context.key())) {
            self.open(inner, now_ms)?;
        }
        inner.core.slot.usable_log()
    }

    fn open(&self, inner: &mut Inner, now_ms: i64) -> Result<(), PartitionError> {
        match self.open_and_mend(inner, now_ms) {
            Ok(OpenedLog { mut log, report, directory, high_watermark }) => {
                self.context.observers.health().opened(self.context.key(), &report);
                let progress = Progress { end: log.end_offset(), durable: log.durable_offset() };
                inner.core.replica.handle_transactional_end(log.transactional_end());
                inner.core.replica.handle_unseen_transactional_end(log.unseen_transactional_end());
                inner.core.replica.handle_opened(progress, high_watermark);
                if let Some(leadership) = inner.core.replica.leadership() {
                    log.begin_epoch(leadership.epoch);
                }
                self.context.writes.set_first_pace(directory.pace());
                inner.readers.note_opened(log.end_offset(), now_ms);
                inner.core.slot.note_opened(log, directory);
                // It may have been damaged before, and is repaired now.
                self.context.published.set_failed(false);
                TieredLog::of(self.context, inner).begin_with_tier(now_ms);
            }
            Err(error) if error.is_no_space() => inner.core.slot.note_no_room(),
            Err(error) if error.is_out_of_files() => {
                inner.core.slot.note_no_files();
                return Err(error.into());
            }
            Err(error) => {
                let fault = if is_disk_error(&error) { Fault::Write } else { Fault::Open };
                let reason = error.to_string();
                self.context.fail(&mut inner.core, fault, &reason);
                if let LogError::Damaged(damage) = error {
                    inner.damage.note_refusal(*damage);
                    inner.core.slot.note_damaged(reason);
                }
            }
        }
        Ok(())
    }

    /// A follower cuts off a damaged end, and fetches it again. Nobody relies on it meanwhile: a broker that registers leaves every ISR
    /// with other members; the last of an ISR follows nobody; and an eligible replica first reports the damage to the controller.
    fn open_and_mend(&self, inner: &Inner, now_ms: i64) -> Result<OpenedLog, LogError> {
        let may_cut = inner.core.replica.following().is_some() && !inner.is_eligible;
        let on_damage = if may_cut { OnDamage::CutEnd } else { OnDamage::Refuse };
        let uploaded_end =
            inner.tier().and_then(|tier| tier.uploaded).map_or(Offset(0), |uploaded| uploaded.end);
        let on_damage =
            if inner.is_only_replica { OnDamage::OnlyReplica { uploaded_end } } else { on_damage };
        let mut opened = self.opener.open_log(self.context.key(), &inner.log_config(), on_damage, now_ms)?;
        let lower = || opened.directory.lower_recovery_point(&self.context.name(), opened.log.end_offset());
        if opened.report.damage.is_some() {
            // Otherwise the next opening would take what was cut here for lost.
            lower().map_err(|error| LogError::io("cannot write the recovery point", error))?;
        } else if opened.high_watermark > opened.log.end_offset() {
            // A power loss has taken records that were committed in memory. The next opening must not take those that replace them for
            // committed. A full disk still serves reads, and gets the lower offset with its next checkpoint.
            let lowered = lower().or_else(|error| if is_passing(&error) { Ok(()) } else { Err(error) });
            lowered.map_err(|error| LogError::io("cannot write the high watermark", error))?;
        }
        let log = &mut opened.log;
        log.set_journal(Arc::clone(opened.directory.journal()));
        opened.high_watermark = opened.high_watermark.min(log.end_offset()).max(log.start_offset());
        log.recall_uncommitted(opened.high_watermark, now_ms)?;
        Ok(opened)
    }

    pub(crate) fn verifier(&self) -> BatchVerifier<'a> {
        BatchVerifier { context: self.context, state: *self, io_class: None }
    }
}
