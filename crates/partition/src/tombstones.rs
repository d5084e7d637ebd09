//! Keeps deleted keys deleted on all replicas: exchanges the progress of compaction, stores the removal offset, and fetches a log again
//! that is older than that offset. `cluster::replica::compaction` has the rules.

use std::io;

use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::{CatchUp, CompactionReport, FollowerLog};
use ottla_protocol::ids::Offset;
use ottla_storage::log::{CleaningPlan, Log, LogError, RemovalOffset};

use crate::clean::Cleaner;
use crate::error::PartitionError;
use crate::fetched::FetchHandler;
use crate::follow::{FetchEffect, FetchedData, progress_of};
use crate::partition::Inner;
use crate::retention::Retention;

/// What a follower reports with its fetches; `None` unless the log is compacted.
pub(crate) fn report_of(log: &Log) -> Option<CompactionReport> {
    log.config().compact_enabled.then(|| CompactionReport {
        cleaned_to: log.cleaned_to(),
        removal_offset: log.removal_offset().min(log.end_offset()),
    })
}

/// The removal offset that a leader sends to its followers. It still matters when the topic is no longer compacted.
pub(crate) fn offset_for_followers(log: &Log) -> Option<Offset> {
    let offset = log.removal_offset();
    (offset > Offset(0) || report_of(log).is_some()).then_some(offset)
}

impl Inner {
    /// Tells a cleaning which tombstones and markers have to stay.
    pub(crate) fn limit_removal(&mut self, plan: &mut CleaningPlan) {
        let Some(log) = self.core.slot.log() else { return };
        if !planted(Bug::TombstonesRemovedAlone) {
            plan.keep_tombstones_from(log.removal_offset());
        }
        if self.lacks_replicas {
            // A new replica may have copied a transaction below the removal offset, and not yet its marker.
            plan.keep_markers();
        }
    }
}

impl FetchHandler<'_> {
    /// To be called before a follower appends the batches of a response. Returns an effect if they must not be appended, because the
    /// log is being fetched again.
    pub(crate) fn check_removal_offset(
        &mut self,
        data: &FetchedData<'_>,
        now_ms: i64,
    ) -> Result<Option<FetchEffect>, PartitionError> {
        // A tiered topic is not compacted, and its followers begin where the bucket ends.
        let Some(leaders_offset) = data.removal_offset.filter(|_| data.tiers.is_none()) else {
            return Ok(None);
        };
        let epoch = data.fetched.leader_epoch;
        self.compaction.handle_leaders_offset(epoch, leaders_offset);
        let log = self.core.slot.usable_log()?;
        let state = FollowerLog {
            end: log.end_offset(),
            is_empty: log.start_offset().max(data.log_start_offset) >= log.end_offset(),
            removal_offset: log.removal_offset(),
            has_foreign_transaction: !log.is_copied_from(epoch)
                && log.producers().first_open_offset().is_some(),
        };
        match CatchUp::of(state, leaders_offset) {
            CatchUp::Append => Ok(None),
            CatchUp::Copy(offset) => {
                self.core.slot.check_online()?;
                let new = RemovalOffset { offset, epoch, is_copying: true };
                let stored = self.core.slot.usable_log()?.store_removal_offset(new);
                stored.map(|()| None).map_err(|error| self.copying_error(error, 0))
            }
            CatchUp::Refetch if self.is_electable => Err(PartitionError::Storage(format!(
                "the log ends at offset {}, but the leader may have removed tombstones below {leaders_offset}; it is fetched again as \
                 soon as this replica is neither in sync nor eligible",
                state.end
            ))),
            CatchUp::Refetch => {
                self.context.waiting_for_disk(|| self.refetch(data, leaders_offset, now_ms)).map(Some)
            }
        }
    }

    /// Sets the log aside, and empties it. The leader counts on none of it: it ends below offsets that are committed, so this replica
    /// cannot be about to join the ISR either.
    fn refetch(
        &mut self,
        data: &FetchedData<'_>,
        leaders_offset: Offset,
        now_ms: i64,
    ) -> Result<FetchEffect, PartitionError> {
        self.core.slot.check_online()?;
        let Some(directory) = self.core.slot.directory().cloned() else { return Ok(FetchEffect::Dropped) };
        let log = self.core.slot.usable_log()?;
        let (start, end) = (log.start_offset(), log.end_offset());
        let aside = directory.set_aside_outdated(
            log,
            &self.context.name(),
            (data.fetched.leader_epoch, leaders_offset),
        );
        let aside = aside.map_err(|error| self.aside_error(&directory, error))?;
        let cut = if aside.from > start {
            // The segments could not be linked, and are copied in steps.
            let point = self.core.slot.usable_log()?.truncation_point(aside.from);
            let point = point.map_err(|error| self.context.cut_error(self.core, self.damage, error))?;
            self.context.lower_recovery_point(self.core, point)?;
            self.core.slot.usable_log()?.truncate_to(aside.from, now_ms)
        } else {
            self.context.lower_recovery_point(self.core, Offset(0))?;
            self.core.slot.usable_log()?.truncate_all_and_start_at(start.max(data.log_start_offset), now_ms)
        };
        cut.map_err(|error| self.context.cut_error(self.core, self.damage, error))?;
        let local = progress_of(self.core.slot.usable_log()?);
        // This loses no committed record: the leader has them.
        self.core.replica.handle_truncated(local);
        self.core.progressed();
        self.context.observers.health().refetching(self.context.key(), end, &aside.dir);
        Ok(FetchEffect::Truncated { end: local.end, lost: None })
    }
}

impl Cleaner<'_> {
    /// Raises the removal offset as far as the other replicas allow. The cleaner does this, so that no fetch waits for the write.
    pub(crate) fn raise_removal_offset(&self, inner: &mut Inner) -> Result<(), LogError> {
        let leader = inner.core.replica.leader().filter(|_| inner.core.slot.check_online().is_ok());
        let log = inner.core.slot.log().filter(|log| report_of(log).is_some());
        let (Some(leader), Some(log)) = (leader, log) else { return Ok(()) };
        let offset = inner.compaction.allowed_removal_offset(&inner.core.replica, log.cleaned_to());
        if offset <= log.removal_offset().max(log.start_offset()) {
            return Ok(());
        }
        match log.store_removal_offset(RemovalOffset { offset, epoch: leader.epoch, is_copying: false }) {
            Ok(()) => inner.core.waiters.release_followers(),
            // The tombstones stay until the next attempt.
            Err(error) if error.is_no_space() || error.is_out_of_files() => {}
            Err(error) => {
                self.context.write_error(&mut inner.core, error.clone());
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Retention<'_> {
    /// Removes the log that was set aside by [`FetchHandler::refetch`], once the replica is in sync again.
    pub(crate) fn remove_outdated_log(&self) -> io::Result<()> {
        let directory = {
            let mut inner = self.state.lock();
            let is_complete =
                inner.core.slot.log().is_some_and(|log| log.durable_offset() >= log.removal_offset());
            let has_caught_up = inner.is_in_sync && is_complete && inner.core.slot.check_online().is_ok();
            inner.core.slot.directory().filter(|_| has_caught_up).cloned()
        };
        directory.map_or(Ok(()), |directory| directory.remove_outdated(&self.context.name()))
    }
}
