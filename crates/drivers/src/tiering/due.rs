//! What is due for a replica, by its log and the metadata alone: looking costs no request.

use ottla_cluster::tiering::TierSettings;
use ottla_cluster::tiering::retention::{Expiry, Extent, is_upload_due};
use ottla_partition::PartitionError;
use ottla_partition::tiered::{LocalSegment, TierView};
use ottla_protocol::ids::Offset;
use ottla_tier::claim_of;

use super::{Job, Permit, Upkeep};

/// An upload takes further segments until it has this many bytes or segments. Then it is committed, which frees the disks.
const UPLOAD_BYTES: u64 = 256 << 20;
const UPLOAD_SEGMENTS_MAX: usize = 64;

/// The state of a replica's upkeep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Look {
    /// Whether a round has something to do.
    pub is_due: bool,
    /// Whether it would send requests to the bucket.
    pub needs_bucket: bool,
    /// Whether it would read whole objects to delete their segments, and no client waits for it.
    pub verifies: bool,
    /// Whether it would write objects.
    pub uploads: bool,
    /// Of the closed segments whose upload is due, on the leader.
    pub lag_bytes: u64,
    pub lag_segments: u64,
    /// Whether the next of them waits for the end of a transaction.
    pub is_held_by_transaction: bool,
}

impl Upkeep {
    /// May read the disk. For `expiry_ms`, see [`super::Host::expiry_ms`].
    ///
    /// # Errors
    /// The log failed or cannot be opened.
    pub fn look(
        &self,
        job: &Job,
        permit: Permit,
        now_ms: i64,
        expiry_ms: Option<i64>,
    ) -> Result<Look, PartitionError> {
        let Some(view) = view(job, now_ms)? else { return Ok(Look::default()) };
        let due = due_segments(&view, &job.settings, now_ms);
        let uploads = permit.may_write && upload_end(&view, &job.settings, now_ms).is_some();
        let expires = expires(&view, &job.settings, expiry_ms);
        let needs_permit = view.wants_release.is_some()
            || awaits_claim(&view, permit)
            || self.has_unexplained_gap(&view)
            || is_manifest_outdated(&view);
        let needs_bucket = uploads
            || view.must_restart
            || (view.wants_confirmation && view.tier.uploaded.is_some())
            || (permit.may_write && needs_permit)
            || (expires && oldest_object(&view).is_some())
            || (may_sweep(&view, permit) && self.sweeps.is_due(&view, &job.settings, now_ms));
        let is_held = |next: &LocalSegment| view.stable_end < next.end && next.end <= view.high_watermark;
        Ok(Look {
            is_due: needs_bucket || expires,
            needs_bucket,
            verifies: permit.may_write
                && view.wants_release.is_some()
                && !view.wants_confirmation
                && !view.must_restart,
            uploads,
            lag_bytes: due.iter().map(|segment| segment.bytes).sum(),
            lag_segments: due.len() as u64,
            is_held_by_transaction: due.first().is_some_and(is_held),
        })
    }

    /// Whether a leader lacks records that the metadata does not know to be uploaded. Mostly the metadata is from a backup then.
    pub(super) fn has_unexplained_gap(&self, view: &TierView) -> bool {
        let (Some(epoch), Some(uploaded)) = (view.led, view.tier.uploaded) else { return false };
        view.local_start > upload_start(view) && self.known_gap != Some((epoch, uploaded.revision))
    }
}

/// `None` unless the replica is tiered, in the job's generation.
pub(super) fn view(job: &Job, now_ms: i64) -> Result<Option<TierView>, PartitionError> {
    Ok(job
        .partition
        .tiering()
        .tier_view(now_ms)?
        .filter(|view| view.tier.generation == job.path.topic.generation))
}

/// Whether the committed manifest is from before the last claim, so that later files may be those of another history.
fn is_before_claim(view: &TierView, permit: Permit) -> bool {
    view.tier.uploaded.is_some_and(|uploaded| claim_of(uploaded.revision) < permit.claims)
}

/// Whether a leader has yet to rebuild its manifest for the last claim.
pub(super) fn awaits_claim(view: &TierView, permit: Permit) -> bool {
    view.led.is_some() && is_before_claim(view, permit)
}

pub(super) fn may_sweep(view: &TierView, permit: Permit) -> bool {
    permit.may_delete && !is_before_claim(view, permit)
}

/// The first offset that is neither uploaded nor deleted.
pub(super) fn upload_start(view: &TierView) -> Offset {
    view.tier.uploaded.map_or(view.tier.log_start, |uploaded| uploaded.end.max(view.tier.log_start))
}

/// Where the next upload ends, if one is due. Only below the last stable offset are the outcomes of transactions known.
pub(super) fn upload_end(view: &TierView, settings: &TierSettings, now_ms: i64) -> Option<Offset> {
    let (mut end, mut bytes) = (None, 0);
    for segment in due_segments(view, settings, now_ms).iter().take(UPLOAD_SEGMENTS_MAX) {
        if segment.end > view.stable_end || bytes >= UPLOAD_BYTES {
            break;
        }
        (end, bytes) = (Some(segment.end), bytes + segment.bytes);
    }
    end
}

fn due_segments<'a>(view: &'a TierView, settings: &TierSettings, now_ms: i64) -> &'a [LocalSegment] {
    if view.led.is_none() || view.must_restart {
        return &[];
    }
    let mut newer_bytes: u64 = view.pending.iter().map(|segment| segment.bytes).sum();
    let is_due = |segment: &&LocalSegment| {
        newer_bytes -= segment.bytes;
        segment.is_closed && is_upload_due(settings, segment.newest_ms, newer_bytes, now_ms)
    };
    &view.pending[..view.pending.iter().take_while(is_due).count()]
}

/// Whether a leader's manifest still offers deleted records.
pub(super) fn is_manifest_outdated(view: &TierView) -> bool {
    let is_behind = view.tier.uploaded.is_some_and(|uploaded| uploaded.start < view.tier.log_start);
    view.led.is_some() && is_behind && oldest_object(view).is_some()
}

pub(super) fn oldest_object(view: &TierView) -> Option<Extent> {
    let uploaded = view.tier.uploaded.filter(|uploaded| uploaded.oldest_bytes > 0)?;
    Some(Extent { end: uploaded.oldest_end, bytes: uploaded.oldest_bytes, newest_ms: uploaded.oldest_ms })
}

/// Whether retention takes the oldest extent.
pub(super) fn expires(view: &TierView, settings: &TierSettings, expiry_ms: Option<i64>) -> bool {
    let oldest = oldest_object(view).or_else(|| removable_segments(view).next());
    let applies = view.led.is_some() && !view.must_restart && !view.is_closed_for_copy;
    applies && oldest.is_some_and(|oldest| expiry(view, settings, expiry_ms).takes(oldest))
}

pub(super) fn expiry(view: &TierView, settings: &TierSettings, expiry_ms: Option<i64>) -> Expiry {
    let local_bytes: u64 = view.pending.iter().map(|segment| segment.bytes).sum();
    let bytes = view.tier.uploaded.map_or(0, |uploaded| uploaded.bytes) + local_bytes;
    Expiry::new(settings, view.tier.log_start, bytes, expiry_ms.unwrap_or(i64::MIN))
}

/// The segments behind the last object that retention may take.
pub(super) fn removable_segments(view: &TierView) -> impl Iterator<Item = Extent> {
    let is_removable = |segment: &&LocalSegment| segment.is_closed && segment.end <= view.high_watermark;
    let extent = |it: &LocalSegment| Extent { end: it.end, bytes: it.bytes, newest_ms: it.newest_ms };
    view.pending.iter().take_while(is_removable).map(extent)
}
