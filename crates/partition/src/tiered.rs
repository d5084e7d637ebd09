//! A replica of a partition whose older records are in a bucket. The metadata says what is uploaded and where the log begins; the owner
//! reads and writes the bucket.
//!
//! Records at or above the log start leave the disk only once the owner has *confirmed* that their manifest and objects exist.
//! And the bucket wins: a leader whose log does not continue it is *cut off*, and serves nobody until it has begun anew behind it.

mod following;
mod local;
mod upload;

use std::sync::Arc;

use ottla_cluster::image::PartitionTier;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::replica::Replica;
use ottla_cluster::tiering::{TierChange, TierRequest};
use ottla_protocol::ids::{LeaderEpoch, Offset};
pub use ottla_storage::log::LocalSegment;
use ottla_storage::log::{Log, LogError, Outcome};
use ottla_storage::producers::{EndMarker, ProducerStates};
use ottla_tier::{Crossing, Ending};

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::partition::{Inner, Partition};
use crate::state_lock::StateLock;
pub use following::LeaderTiers;
pub(crate) use following::Witness;
pub(crate) use local::TieredLog;

/// What the upkeep of a tiered partition has to know of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierView {
    /// The metadata.
    pub tier: PartitionTier,
    /// The epoch in which this replica leads.
    pub led: Option<LeaderEpoch>,
    /// First offset on this disk.
    pub local_start: Offset,
    /// End of the log.
    pub end: Offset,
    /// First offset that is not committed.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub stable_end: Offset,
    /// For a leader: what the segments have behind both the uploaded end and the log start, the oldest first.
    pub pending: Vec<LocalSegment>,
    /// Whether it follows, and waits for [`TieredReplica::confirm_uploaded`] to skip to its leader's local start.
    pub wants_confirmation: bool,
    /// Up to where local retention would delete segments after [`TieredReplica::release_uploaded`].
    pub wants_release: Option<Offset>,
    /// Up to where that was called already.
    pub released: Offset,
    /// Whether it leads, and serves nobody before [`TieredReplica::restart_behind_upload`].
    pub must_restart: bool,
    /// Whether the topic is being filled by a copy, so that nothing expires.
    pub is_closed_for_copy: bool,
}

/// What a replica knows of its partition's bucket.
pub(crate) struct Tiering {
    tier: PartitionTier,
    /// A follower may skip to here: the owner has read a manifest that reaches so far.
    confirmed: Offset,
    /// Local retention may delete up to here. It rises only when segments are due, so that their objects have just been verified.
    released: Offset,
    /// A follower goes on once this much is confirmed; 0 when it has.
    awaited: Offset,
    /// Whether the open log, when last compared, did not continue the bucket or ended below the log start.
    is_cut_off: bool,
    /// Whether the replica has been told to lead since `tier` came. Before that, its leadership may be over.
    is_lead_confirmed: bool,
}

impl Tiering {
    /// Whether the bucket has records of the log.
    fn uploaded_end(&self) -> Option<Offset> {
        self.tier.uploaded.map(|uploaded| uploaded.end).filter(|end| *end > self.tier.log_start)
    }

    /// Whether what `log` has at and below the uploaded end is what the bucket has, and it knows the producers there.
    fn is_continued_by(&self, log: &Log) -> Result<bool, LogError> {
        if self.uploaded_end() == Some(log.start_offset()) {
            // A follower that has skipped to there makes its first file with its leader's next answer, which brings the producers.
            return Ok(log.segment_count() > 0);
        }
        match self.tier.uploaded.filter(|_| self.uploaded_end() > Some(log.start_offset())) {
            Some(uploaded) if !planted(Bug::BucketIgnored) => {
                log.tier().has_epoch_before(uploaded.end_epoch, uploaded.end)
            }
            Some(_) | None => Ok(true),
        }
    }

    /// Until it has gone on, a follower wants each new upload confirmed: by its next fetch, the leader may have deleted that, too.
    fn is_waiting(&self) -> bool {
        let is_open = |end| self.confirmed < end && self.awaited <= end;
        self.awaited > Offset(0) && self.uploaded_end().is_some_and(is_open)
    }

    fn cuts_off(&self, replica: &Replica) -> bool {
        self.is_cut_off && replica.leadership().is_some()
    }

    /// The partition's tier in the metadata.
    pub(crate) fn tier(&self) -> PartitionTier {
        self.tier
    }
}

/// What the upkeep of a tiered partition does with a replica: it reads for uploads, and reports what is in the bucket.
pub struct TieredReplica<'a> {
    context: &'a PartitionContext,
    state: StateLock<'a>,
}

impl Inner {
    pub(crate) fn tier(&self) -> Option<PartitionTier> {
        self.tiering.as_ref().map(|tiering| tiering.tier)
    }

    /// Whether this replica leads, but may serve nobody.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.tiering.as_ref().is_some_and(|tiering| tiering.cuts_off(&self.core.replica))
    }

    /// The leadership of this replica goes with the tier that it knows.
    pub(crate) fn confirm_lead(&mut self) {
        if let Some(tiering) = &mut self.tiering {
            tiering.is_lead_confirmed = true;
        }
    }

    /// Where local retention has to stop, if `uploaded` is in the bucket.
    fn removable_below(&self, uploaded: Offset) -> Offset {
        // If records of another history went, nothing would show that those behind them are of it, too.
        let is_cut_off = self.tiering.as_ref().is_some_and(|tiering| tiering.is_cut_off);
        if is_cut_off && self.core.replica.durable_report().is_none() { Offset(0) } else { uploaded }
    }

    /// Where local retention has to stop; `None` if the partition is not tiered.
    pub(crate) fn confirmed_end(&self) -> Option<Offset> {
        let tiering = self.tiering.as_ref()?;
        Some(if planted(Bug::RemovedBeforeUpload) {
            self.core.replica.high_watermark()
        } else if planted(Bug::RemovedUnconfirmed) {
            self.removable_below(tiering.uploaded_end().unwrap_or_default())
        } else {
            self.removable_below(tiering.released)
        })
    }
}

impl Partition {
    /// Sets what the metadata says of the bucket; `None` if the topic is not tiered.
    pub(crate) fn set_tier(self: &Arc<Self>, inner: &mut Inner, tier: Option<PartitionTier>, now_ms: i64) {
        let before = inner.tier();
        if before == tier {
            return;
        }
        let known = inner.tiering.take();
        inner.tiering = tier.map(|tier| {
            // Metadata that was recovered may be older than what was confirmed.
            let end = tier.uploaded.map_or(Offset(0), |uploaded| uploaded.end);
            let known = known.filter(|known| known.tier.generation == tier.generation);
            let (confirmed, released, awaited) =
                known.map(|it| (it.confirmed.min(end), it.released.min(end), it.awaited)).unwrap_or_default();
            Box::new(Tiering {
                tier,
                confirmed,
                released,
                awaited,
                is_cut_off: false,
                is_lead_confirmed: false,
            })
        });
        let config = inner.log_config();
        let Some(log) = inner.core.slot.log() else { return };
        let start = log.log_start_offset();
        log.set_config(config);
        // `maintain` tries again, and reports the error.
        drop(TieredLog::of(self.context(), inner).follow_tier(now_ms));
        if inner.is_cut_off() || inner.core.slot.log().is_some_and(|log| log.log_start_offset() != start) {
            inner.core.waiters.release_all();
        }
        if inner.tiering.as_ref().is_some_and(|tiering| tiering.is_waiting()) {
            self.context().want_tiering();
        }
    }

    /// What the metadata says of the bucket.
    #[must_use]
    pub fn tier(&self) -> Option<PartitionTier> {
        self.state().lock_to_look().tier()
    }

    /// The checks of [`Partition::delete_records`]. If the partition is tiered, the caller has the controller raise its start instead.
    ///
    /// # Errors
    /// As that.
    pub fn check_deletion(&self, offset: Offset, now_ms: i64) -> Result<Option<TierRequest>, PartitionError> {
        let inner = &mut *self.lock();
        let to = self.deletion_end(inner, offset, now_ms)?;
        Ok(self.start_request(inner, to))
    }

    /// The request by which this leader has the log start raised; `None` unless the partition is tiered.
    pub(crate) fn start_request(&self, inner: &Inner, start: Offset) -> Option<TierRequest> {
        Some(TierRequest {
            topic_id: self.key().topic_id,
            partition: self.key().index,
            generation: inner.tier()?.generation,
            leader_epoch: inner.core.replica.leadership()?.epoch,
            change: TierChange::RaiseStart(start),
        })
    }

    /// Uploads, and their confirmation.
    #[must_use]
    pub fn tiering(&self) -> TieredReplica<'_> {
        TieredReplica { context: self.context(), state: self.state() }
    }
}

impl TieredReplica<'_> {
    /// `None` if the partition is not tiered. Opens the log, and may read the disk.
    ///
    /// # Errors
    /// The log failed, or cannot be opened or read.
    pub fn tier_view(&self, now_ms: i64) -> Result<Option<TierView>, PartitionError> {
        if self.state.lock().tier().is_none() {
            return Ok(None);
        }
        self.state.open_now(now_ms)?;
        self.state.read_ages(now_ms);
        let inner = &mut *self.state.lock();
        TieredLog::of(self.context, inner).follow_tier(now_ms)?;
        let Some(tiering) = &inner.tiering else { return Ok(None) };
        let (tier, uploaded_end) = (tiering.tier, tiering.uploaded_end());
        let must_restart = inner.is_cut_off() && tiering.is_lead_confirmed && uploaded_end.is_some();
        let is_waiting = tiering.is_waiting() && inner.core.replica.following().is_some();
        let led = inner.core.replica.leadership().map(|led| led.epoch);
        let high_watermark = inner.core.replica.high_watermark();
        let released = inner.removable_below(tiering.released);
        let uploaded = inner.removable_below(uploaded_end.unwrap_or_default());
        let may_upload = led.is_some() && !inner.is_cut_off();
        let log = inner.core.slot.usable_log()?;
        let due_end = if released < uploaded {
            log.tier().local_excess_end(now_ms, high_watermark, uploaded)?
        } else {
            None
        };
        let pending = if may_upload {
            log.tier().segments_behind(uploaded_end.unwrap_or(tier.log_start))?
        } else {
            Vec::new()
        };
        Ok(Some(TierView {
            tier,
            led,
            local_start: log.start_offset(),
            end: log.end_offset(),
            high_watermark,
            stable_end: log.last_stable_offset(high_watermark),
            pending,
            wants_confirmation: is_waiting,
            wants_release: due_end.filter(|end| *end > released),
            released,
            must_restart,
            is_closed_for_copy: inner.copy.is_closed(),
        }))
    }

    /// The owner has read the committed manifest of this generation, which ends at `end`. A follower that waits goes on with its next fetch.
    pub fn confirm_uploaded(&self, generation: i32, end: Offset) {
        let mut inner = self.state.lock();
        if let Some(tiering) = inner.tiering.as_mut().filter(|it| it.tier.generation == generation)
            && let Some(uploaded) = tiering.tier.uploaded
        {
            tiering.confirmed = tiering.confirmed.max(end.min(uploaded.end));
        }
    }

    /// The owner has verified the objects of all local records below `end`. [`Retention::maintain`] then deletes their segments.
    pub fn release_uploaded(&self, generation: i32, end: Offset) {
        self.confirm_uploaded(generation, end);
        if let Some(tiering) =
            self.state.lock().tiering.as_mut().filter(|it| it.tier.generation == generation)
        {
            tiering.released = tiering.released.max(end.min(tiering.confirmed));
        }
    }

    /// Ends the local retention of the segments below `end`. They still have to be released. Returns whether more are due than before.
    #[must_use]
    pub fn evict_below(&self, end: Offset) -> bool {
        self.state.lock().core.slot.log().is_some_and(|log| log.retention().evict_below(end))
    }

    /// Replaces the log of a leader that must restart by one that begins at the uploaded `end`, with the producers of `ending` and the
    /// markers of the transactions that are open there. Does nothing if there is no need for that any more.
    ///
    /// # Errors
    /// Not the leader, another epoch; `OffsetNotAvailable` if `end` is not the uploaded end; `Corrupt`; those of any write.
    pub fn restart_behind_upload(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        ending: &Ending,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let producers = match &ending.producers[..] {
            [] => ProducerStates::default(),
            bytes => ProducerStates::decode(bytes, now_ms).map_err(|why| {
                PartitionError::Corrupt(format!("the uploaded producers are invalid: {why}"))
            })?,
        };
        let outcome_of = |it: &Crossing| {
            let marker = EndMarker { coordinator_epoch: it.coordinator_epoch, is_abort: it.is_aborted };
            (it.producer_id, Outcome { producer_epoch: it.producer_epoch, marker })
        };
        let outcomes: Vec<_> = ending.crossing.iter().map(outcome_of).collect();
        let inner = &mut *self.state.lock();
        let epoch = inner.core.check_leader(epoch)?;
        self.state.open_log(inner, now_ms)?;
        TieredLog::of(self.context, inner).compare_with_bucket()?;
        let Some(tiering) = inner.tiering.as_ref().filter(|tiering| tiering.is_cut_off) else {
            return Ok(());
        };
        if !tiering.is_lead_confirmed {
            return Err(PartitionError::NotLeader);
        }
        if tiering.uploaded_end() != Some(end) {
            return Err(PartitionError::OffsetNotAvailable { asked: end });
        }
        TieredLog::of(self.context, inner).restart(epoch, end, producers, &outcomes, now_ms)
    }
}
