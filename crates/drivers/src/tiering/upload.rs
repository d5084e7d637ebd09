//! Writing closed segments to the bucket, as objects that are small enough for one request each.

use std::ops::Range;
use std::sync::Arc;

use ottla_cluster::planted::{Bug, planted};
use ottla_partition::Partition;
use ottla_partition::tiered::TierView;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batches;
use ottla_tier::{Added, BuiltObject, OBJECT_BYTES_MAX, ObjectBuilder, Stamp, Store as _, TierError};

use super::round::Running;
use super::{Host, UpkeepError, due, manifest_stamp};

const READ_BYTES: usize = 1 << 20;

/// The objects that are written for the next manifest. After an error the next round continues with them.
#[derive(Debug)]
pub(super) struct Upload {
    epoch: LeaderEpoch,
    builds_on: Option<Stamp>,
    next: Offset,
    end: Offset,
    added: Vec<Added>,
}

impl Upload {
    /// Whether it still continues the committed manifest, and the log has all that it is yet to read.
    pub(super) fn goes_on(&self, view: &TierView) -> bool {
        let start = view.tier.log_start.max(view.local_start);
        view.led == Some(self.epoch)
            && view.tier.uploaded.as_ref().map(manifest_stamp) == self.builds_on
            && start < self.end
    }
}

impl<H: Host> Running<'_, H> {
    /// Uploads and commits the batches below `end`, or finishes the upload that is under way. False if there are none.
    pub(super) async fn upload(&mut self, epoch: LeaderEpoch, end: Offset) -> Result<bool, UpkeepError> {
        let (store, path, settings) = (self.host.store(), &self.job.path, &self.job.settings);
        let manifest = self.manifest().await?;
        let builds_on = self.view.tier.uploaded.as_ref().map(manifest_stamp);
        let start = due::upload_start(&self.view).max(self.view.local_start);
        let revision = self.next_revision();
        if !self.upkeep.upload.as_ref().is_some_and(|upload| upload.goes_on(&self.view)) {
            if builds_on.is_none() {
                self.job.description.write_if_changed(store, &path.topic).await?;
            }
            self.upkeep.upload = Some(Upload { epoch, builds_on, next: start, end, added: Vec::new() });
        }
        let may_have_litter = self.upkeep.sweeps.may_have_litter(epoch);
        let earlier = self.upkeep.sweeps.begin_writing(revision, settings, self.host.now_ms());
        while let Some(upload) = self.upkeep.upload.as_ref().filter(|upload| upload.next < upload.end) {
            let offsets = upload.next.max(start)..upload.end;
            let Some(added) = self.upload_object(epoch, offsets).await? else {
                self.upkeep.upload = None;
                return Ok(false);
            };
            if let Some(upload) = &mut self.upkeep.upload {
                upload.next = added.entry.end;
                upload.added.push(added);
            }
        }
        let added = self.upkeep.upload.iter().flat_map(|upload| &upload.added);
        let added: Vec<Added> = added.filter(|added| added.entry.end > start).cloned().collect();
        self.commit(epoch, &manifest, &added, may_have_litter).await?;
        self.upkeep.sweeps.end_writing(earlier);
        self.upkeep.upload = None;
        self.done.uploaded_bytes += added.iter().map(|added| added.entry.bytes).sum::<u64>();
        Ok(true)
    }

    /// Writes the first object of these offsets. `None` if they have no batches.
    pub(super) async fn upload_object(
        &mut self,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> Result<Option<Added>, UpkeepError> {
        // A write that was given up may still arrive, so its name is never used again.
        let stamp = Stamp { revision: self.next_revision(), epoch, nonce: self.host.nonce() };
        let segment_ends: Vec<Offset> = self.view.pending.iter().map(|segment| segment.end).collect();
        let built = self.on_partition(move |partition, now_ms| {
            build_object(partition, stamp, offsets.start, offsets.end, &segment_ends, now_ms)
        });
        let Some(BuiltObject { entry, contents, epochs }) = built.await? else { return Ok(None) };
        self.host.pace(contents.len()).await;
        let name = self.job.path.object(&entry);
        self.upkeep.sweeps.begin_writing(stamp.revision, &self.job.settings, self.host.now_ms());
        if let Err(error) = self.host.store().write(&name, contents).await
            && !planted(Bug::FailedUploadCommitted)
        {
            return Err(TierError::of_store(&name, error).into());
        }
        Ok(Some(Added { entry, epochs }))
    }
}

/// The next object of an upload that ends at `end`: batches of one segment. `None` if there are no more.
fn build_object(
    partition: &Arc<Partition>,
    stamp: Stamp,
    from: Offset,
    end: Offset,
    segment_ends: &[Offset],
    now_ms: i64,
) -> Result<Option<BuiltObject>, UpkeepError> {
    let mut builder = ObjectBuilder::new(from);
    let (mut next, mut segment_end) = (from, end);
    let is_last = loop {
        if next >= end {
            break true;
        }
        let room = OBJECT_BYTES_MAX.saturating_sub(builder.bytes());
        let bytes_max = if next < segment_end { room.clamp(1, READ_BYTES) } else { 1 };
        let (batches, mut aborted) =
            partition.tiering().read_for_upload(stamp.epoch, next, end, bytes_max, now_ms)?;
        if batches.is_empty() {
            break true;
        }
        if builder.bytes() > 0 && (batches.len() > room || next >= segment_end) {
            break false;
        }
        if planted(Bug::CrossingAbortsForgotten) {
            let own_end = segment_ends.iter().find(|it| **it > next).copied().unwrap_or(end);
            aborted.retain(|aborted| aborted.last_offset < own_end);
        }
        if let Err(why) = builder.push(&batches, &aborted) {
            // Then a sound replica takes over. Else nothing would be uploaded until a follower happens to fetch that batch.
            let sound = Batches::new(&batches).verifying().map_while(Result::ok).last();
            partition.confirm_damage(sound.map_or(next, |batch| batch.header().next_offset()));
            return Err(UpkeepError::Damaged(why));
        }
        next = builder.next_offset();
        segment_end = segment_ends.iter().find(|it| **it >= next).copied().unwrap_or(end);
    };
    if builder.bytes() == 0 {
        return Ok(None);
    }
    let ending = is_last.then(|| partition.tiering().upload_ending(stamp.epoch, end, now_ms)).transpose()?;
    Ok(Some(builder.finish(stamp, if is_last { end } else { next }, ending.as_ref(), now_ms)))
}
