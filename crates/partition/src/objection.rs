//! Keeps a follower's log from being truncated on the word of a leader that may have lost records. `ottla_cluster::replica` decides; this
//! module supplies what only the log knows.

use ottla_cluster::image::PartitionTier;
use ottla_cluster::replica::{EpochEnd, Objection, Truncation};
use ottla_protocol::ids::Offset;
use ottla_storage::log::{CopyState, Log};

use crate::error::PartitionError;
use crate::fetched::FetchHandler;
use crate::follow::{FetchEffect, FetchedData};
use crate::partition::SyncUrgency;

impl FetchHandler<'_> {
    /// The result of an answer that demands a truncation `to` this offset, if the follower keeps its log instead. `local_end` is where the
    /// leader's diverging epoch ends in this log.
    pub(crate) fn keep_log(
        &mut self,
        data: &FetchedData<'_>,
        local_end: Option<EpochEnd>,
        to: Offset,
    ) -> Option<Result<FetchEffect, PartitionError>> {
        let tier = self.tiering.as_ref().map(|tiering| tiering.tier());
        let truncation = Truncation {
            to,
            accepted: data.accepted_objection,
            leaders_high_watermark: data.high_watermark,
            continues_leaders_log: self
                .core
                .slot
                .log()
                .is_some_and(|log| continues(log, data, local_end, tier)),
        };
        let objection = self.core.replica.object_to(truncation)?;
        if self.core.replica.objection().is_none() {
            self.sync.want(SyncUrgency::Now);
        }
        Some(match objection {
            // That is normal after the leader has lost power.
            Objection::LongerLog => Ok(FetchEffect::Dropped),
            Objection::CommittedRecords => Err(PartitionError::LeaderLacksRecords(to)),
        })
    }
}

/// Whether the log could take the place of the leader's, which ends where the two diverge.
fn continues(
    log: &Log,
    data: &FetchedData<'_>,
    local_end: Option<EpochEnd>,
    tier: Option<PartitionTier>,
) -> bool {
    let Some((leaders, local)) = data.fetched.diverging.zip(local_end) else { return false };
    // A leader without local records does not know their epochs, and answers with whichever epoch it is asked for.
    let leaders_start = data.tiers.map_or(data.log_start_offset, |tiers| tiers.local_start);
    let continues_bucket = tier.and_then(|tier| tier.uploaded).is_some_and(|it| {
        it.end >= leaders.end && log.epochs().epoch_at(it.end.plus(-1)) == Some(it.end_epoch)
    });
    let is_compared = leaders_start < leaders.end || leaders_start <= log.start_offset() || continues_bucket;
    // The start of a tiered partition is in the metadata, so this replica would apply it as a leader.
    let own_start = log.log_start_offset().max(tier.map_or(Offset(0), |tier| tier.log_start));
    let has_deleted = own_start < data.log_start_offset;
    // Batches of a copy that were never committed must not appear after another run has taken over, or the copy has ended.
    let is_copied = match log.config().copy {
        CopyState::None => false,
        CopyState::Closed { .. } | CopyState::Sealed { .. } => true,
        CopyState::Opened { mark } => mark > Offset(0) && leaders.end <= mark,
    };
    local.epoch == leaders.epoch && local.end >= leaders.end && is_compared && !has_deleted && !is_copied
}
