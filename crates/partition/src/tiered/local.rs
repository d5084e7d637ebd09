//! Keeps a replica's log in line with the bucket, under the partition's lock.

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_storage::log::{LogError, Outcome};
use ottla_storage::producers::ProducerStates;

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::follow::progress_of;
use crate::partition::{Inner, SyncUrgency};
use crate::replica_core::ReplicaCore;
use crate::replicate::Ticks;
use crate::tiered::Tiering;
use crate::transactions::RecentMarkers;

/// Compares an open log with the bucket, deletes what lies below the log start, and restarts the log of a leader that is cut off.
pub(crate) struct TieredLog<'a> {
    context: &'a PartitionContext,
    core: &'a mut ReplicaCore,
    tiering: &'a mut Option<Box<Tiering>>,
    markers: &'a mut RecentMarkers,
    ticks: &'a mut Ticks,
}

impl<'a> TieredLog<'a> {
    pub(crate) fn of(context: &'a PartitionContext, inner: &'a mut Inner) -> Self {
        Self {
            context,
            core: &mut inner.core,
            tiering: &mut inner.tiering,
            markers: &mut inner.markers,
            ticks: &mut inner.ticks,
        }
    }

    pub(super) fn compare_with_bucket(&mut self) -> Result<(), LogError> {
        let (Some(tiering), Some(log)) = (self.tiering.as_mut(), self.core.slot.log()) else { return Ok(()) };
        let is_continued = tiering.is_continued_by(log);
        tiering.is_cut_off = !matches!(is_continued, Ok(true)) || log.end_offset() < tiering.tier.log_start;
        is_continued.map(drop)
    }

    /// Compares an open log with the bucket, and deletes what lies below the log start.
    ///
    /// The metadata may be that of a later leadership, whose records at the same offsets are others. So only a leader that is known to
    /// be the present one takes the log start for committed. The others stop at their high watermark.
    pub(crate) fn follow_tier(&mut self, now_ms: i64) -> Result<(), PartitionError> {
        self.compare_with_bucket()?;
        let (Some(tiering), Some(log)) = (self.tiering.as_ref(), self.core.slot.log()) else { return Ok(()) };
        let (log_start, start, end) = (tiering.tier.log_start, log.start_offset(), log.end_offset());
        let led = self.core.replica.leadership().filter(|_| tiering.is_lead_confirmed).map(|led| led.epoch);
        match led {
            Some(_) if tiering.is_cut_off && tiering.uploaded_end().is_some() => return Ok(()),
            Some(epoch) if tiering.is_cut_off => {
                return self.restart(epoch, log_start, ProducerStates::default(), &[], now_ms);
            }
            Some(_) if self.core.replica.handle_committed(log_start.max(start)) => self.core.release(),
            Some(_) | None => {}
        }
        let to = log_start.min(self.core.replica.high_watermark()).min(end);
        if to <= start {
            return Ok(());
        }
        self.core.slot.check_online()?;
        let log = self.core.slot.usable_log()?;
        let advanced = self.context.waiting_for_disk(|| log.retention().advance_start_offset(to, now_ms));
        self.core.waiters.release_followers();
        self.core.waiters.release_started(to);
        // A follower reports its start once that is on disk.
        self.context.want_flush(SyncUrgency::Soon);
        advanced.map(drop).map_err(|error| self.context.write_error(self.core, error))
    }

    /// [`TieredLog::follow_tier`] when the log was opened or is led: calls the owner if only that can make the leader serve.
    pub(crate) fn begin_with_tier(&mut self, now_ms: i64) {
        // The owner's round tries again, and reports the error.
        drop(self.follow_tier(now_ms));
        if self.tiering.as_ref().is_some_and(|tiering| tiering.cuts_off(&self.core.replica)) {
            self.context.want_tiering();
        }
    }

    pub(super) fn restart(
        &mut self,
        epoch: LeaderEpoch,
        start: Offset,
        producers: ProducerStates,
        outcomes: &[(ProducerId, Outcome)],
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        self.core.slot.check_online()?;
        self.context.lower_recovery_point(self.core, Offset(0))?;
        let log = self.core.slot.usable_log()?;
        let restarted =
            self.context.waiting_for_disk(|| log.restart_with(start, producers, outcomes, epoch, now_ms));
        // Also after an error: the log may be empty.
        self.core.replica.handle_restarted(progress_of(log), log.start_offset());
        self.core.progressed();
        *self.markers = RecentMarkers::default();
        self.core.waiters.release_all();
        restarted.map_err(|error| self.context.write_error(self.core, error))?;
        self.ticks.await_first();
        self.ticks.request_if_needed(&self.core.replica, self.context);
        // The first sync also brings the topic's id to disk.
        self.context.want_flush(SyncUrgency::Later);
        Ok(self.compare_with_bucket()?)
    }
}
