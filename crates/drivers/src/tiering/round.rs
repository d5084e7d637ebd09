//! The steps of a round, in their order.

use std::sync::Arc;

use ottla_cluster::image::Uploaded;
use ottla_cluster::tiering::retention::Extent;
use ottla_cluster::tiering::{TierChange, TierRequest};
use ottla_partition::tiered::TierView;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_tier::{Added, Ending, Manifest, OwnerMark, Stamp, TierError, first_revision, unless_failed};

use super::{Host, Job, Permit, Upkeep, UpkeepError, UpkeepOutcome, due, manifest_stamp};

/// A release reads objects up to this size, so that a backlog frees the disk in steps and does not hold up uploads. A leader releases
/// twice in a round, which keeps up with the largest segments.
const RELEASE_BYTES: u64 = 1 << 30;

/// A round under way.
pub(super) struct Running<'a, H> {
    pub(super) upkeep: &'a mut Upkeep,
    pub(super) host: &'a H,
    pub(super) job: &'a Job,
    /// As it was when the round began.
    pub(super) permit: Permit,
    /// Taken anew after each change.
    pub(super) view: TierView,
    pub(super) done: UpkeepOutcome,
    /// The last one that this round has read or written.
    manifest: Option<Arc<Manifest>>,
}

impl Upkeep {
    /// Does what is due. It may be dropped at any await.
    ///
    /// # Errors
    /// The bucket, the controller or the log has failed, or the leadership has ended.
    pub async fn round(&mut self, host: &impl Host, job: &Job) -> Result<UpkeepOutcome, UpkeepError> {
        let Some(mut running) = self.begin(host, job).await? else { return Ok(UpkeepOutcome::default()) };
        let led = match running.view.led {
            Some(epoch) => {
                if running.permit.may_write {
                    running.catch_up_with_bucket(epoch).await?;
                }
                if running.view.must_restart {
                    running.restart(epoch).await?;
                }
                // Before the upload, whatever becomes of that: it makes room on the disk.
                running.release().await?;
                running.lead(epoch).await
            }
            None => running.confirm().await,
        };
        // These make room, also if uploads fail because the bucket is full.
        let released = running.release().await;
        let swept = running.sweep().await;
        led.and(released).and(swept)?;
        Ok(running.done)
    }

    /// `None` unless the replica is tiered.
    pub(super) async fn begin<'a, H: Host>(
        &'a mut self,
        host: &'a H,
        job: &'a Job,
    ) -> Result<Option<Running<'a, H>>, PartitionError> {
        let Some(view) = view(host, job).await? else { return Ok(None) };
        self.upload.take_if(|upload| !upload.goes_on(&view));
        let (permit, done) = (host.permit(), UpkeepOutcome::default());
        Ok(Some(Running { upkeep: self, host, job, permit, view, done, manifest: None }))
    }
}

async fn view(host: &impl Host, job: &Job) -> Result<Option<TierView>, PartitionError> {
    let (job, now_ms) = (job.clone(), host.now_ms());
    host.blocking(move || due::view(&job, now_ms)).await
}

impl<H: Host> Running<'_, H> {
    async fn lead(&mut self, epoch: LeaderEpoch) -> Result<(), UpkeepError> {
        self.expire(epoch).await?;
        if !self.permit.may_write {
            return Ok(());
        }
        let upload_end = |it: &Self| due::upload_end(&it.view, &it.job.settings, it.host.now_ms());
        match upload_end(self) {
            Some(end) if self.upload(epoch, end).await? => self.done.has_more |= upload_end(self).is_some(),
            _ if due::is_manifest_outdated(&self.view) => {
                let manifest = self.manifest().await?;
                self.commit(epoch, &manifest, &[], self.upkeep.sweeps.may_have_litter(epoch)).await?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets a follower that waits skip to its leader's local start. That needs no permit, since acks=all may depend on the follower.
    pub(super) async fn confirm(&mut self) -> Result<(), UpkeepError> {
        let tier = self.view.tier;
        if tier.uploaded.is_none() || !self.view.wants_confirmation {
            return Ok(());
        }
        // The leader has verified their contents before it deleted its segments.
        let offsets = self.view.local_start.max(tier.log_start)..self.view.end;
        self.manifest().await?.check_objects(self.host.store(), &self.job.path, offsets).await?;
        // The check takes a request for each object, and the leader may upload and delete further segments meanwhile. The follower
        // confirms those uploads too, or it would never catch up. Their objects need no check unless its own log has grown.
        let has_same_records = |now: &TierView| {
            (now.tier.generation, now.end, now.led) == (tier.generation, self.view.end, None)
        };
        if let Some(now) = view(self.host, self.job).await?.filter(has_same_records) {
            self.view = now;
        }
        let end = self.manifest().await?.end();
        self.on_partition(move |partition, _| partition.tiering().confirm_uploaded(tier.generation, end))
            .await;
        Ok(())
    }

    /// Deletes the segments that are due, once their objects have been verified. Every replica does that itself: none knows whether its
    /// copy is the last one, since each deletes at its own time and the leadership may move in between.
    async fn release(&mut self) -> Result<(), UpkeepError> {
        let Some(due) = self.view.wants_release.filter(|_| self.permit.may_write) else { return Ok(()) };
        let end = match unless_failed(self.verify_objects(due).await)? {
            Ok(end) => end,
            Err(flaw) => {
                let Some(epoch) = self.view.led else { return Err(flaw.into()) };
                self.repair_by_itself(epoch, Some(flaw)).await?;
                self.verify_objects(due).await?
            }
        };
        // A directory may have been unmounted since the permit was given, and these objects written to its mount point.
        let cluster_id = &self.job.path.topic.cluster_id;
        if OwnerMark::read(self.host.store(), cluster_id).await?.is_none() {
            return Err(TierError::Store("the owner mark is gone from the bucket".to_owned()).into());
        }
        if !self.host.permit().may_write {
            return Ok(());
        }
        let generation = self.view.tier.generation;
        let maintained = self.on_partition(move |partition, now_ms| {
            partition.tiering().release_uploaded(generation, end);
            partition.retention().maintain_guarded(now_ms, false)
        });
        self.done.has_moved_start |= maintained.await?.start_moved;
        self.done.has_more |= end < due;
        (self.view.released, self.view.wants_release) = (end, (end < due).then_some(due));
        Ok(())
    }

    /// Verifies the committed manifest, and the next objects of the local records below `end`. Returns where it has stopped.
    async fn verify_objects(&mut self, end: Offset) -> Result<Offset, TierError> {
        let start = self.view.local_start.max(self.view.tier.log_start).max(self.view.released);
        self.manifest()
            .await?
            .verify_objects(self.host.store(), &self.job.path, start..end, RELEASE_BYTES)
            .await
    }

    pub(super) fn next_revision(&self) -> i64 {
        let committed = self.view.tier.uploaded.map_or(0, |uploaded| uploaded.revision);
        (committed + 1).max(first_revision(self.permit.claims))
    }

    async fn restart(&mut self, epoch: LeaderEpoch) -> Result<(), UpkeepError> {
        let manifest = self.manifest().await?;
        let ending = match manifest.last() {
            Some(last) => Ending::read(self.host.store(), &self.job.path, last).await?,
            None => Ending::default(),
        };
        let (generation, end, local_end) = (self.view.tier.generation, manifest.end(), self.view.end);
        let restarted = self.on_partition(move |partition, now_ms| {
            partition.tiering().confirm_uploaded(generation, end);
            partition.tiering().restart_behind_upload(epoch, end, &ending, now_ms)
        });
        restarted.await?;
        self.done.has_moved_start = true;
        self.host.warn(self.job, &format!(
            "the local log, which ended at offset {local_end}, did not continue what is uploaded: it begins anew at {end}"
        ));
        self.look_again(epoch).await
    }

    async fn expire(&mut self, epoch: LeaderEpoch) -> Result<(), UpkeepError> {
        let (settings, expiry_ms) = (&self.job.settings, self.host.expiry_ms());
        if !due::expires(&self.view, settings, expiry_ms) {
            return Ok(());
        }
        let (mut expiry, mut takes_all) = (due::expiry(&self.view, settings, expiry_ms), true);
        if due::oldest_object(&self.view).is_some() {
            let manifest = self.manifest().await?;
            for (index, part) in manifest.parts().iter().enumerate() {
                takes_all = match manifest.entries(self.host.store(), &self.job.path, index).await {
                    // A lost page must not stop retention and uploads. Its objects go together.
                    Err(TierError::Missing(_) | TierError::Damaged { .. }) => {
                        expiry.takes(Extent { end: part.end, bytes: part.bytes, newest_ms: part.newest_ms })
                    }
                    objects => objects?.iter().all(|it| {
                        expiry.takes(Extent { end: it.end, bytes: it.bytes, newest_ms: it.newest_ms })
                    }),
                };
                if !takes_all {
                    break;
                }
            }
        }
        if takes_all {
            due::removable_segments(&self.view).all(|segment| expiry.takes(segment));
        }
        if expiry.log_start() > self.view.tier.log_start {
            self.alter(epoch, TierChange::RaiseStart(expiry.log_start())).await?;
            self.done.has_moved_start = true;
        }
        Ok(())
    }

    /// Writes the successor of `manifest`, and has the controller commit it. Litter is recorded as garbage in the metadata: this leader
    /// may stop before it has swept, and the next one may never commit anything.
    pub(super) async fn commit(
        &mut self,
        epoch: LeaderEpoch,
        manifest: &Manifest,
        added: &[Added],
        may_have_litter: bool,
    ) -> Result<(), UpkeepError> {
        let (tier, settings) = (self.view.tier, &self.job.settings);
        let stamp = Stamp { revision: self.next_revision(), epoch, nonce: self.host.nonce() };
        let first = added.first().filter(|_| tier.uploaded.is_none()).map(|first| first.entry.start);
        let start = tier.log_start.max(first.unwrap_or(manifest.log_start));
        let earlier = self.upkeep.sweeps.begin_writing(stamp.revision, settings, self.host.now_ms());
        let next = manifest.successor(self.host.store(), &self.job.path, stamp, start, added).await?;
        let has_garbage =
            next.has_dropped || may_have_litter || tier.uploaded.is_some_and(|before| before.has_garbage);
        self.propose(epoch, &next.manifest, has_garbage).await?;
        self.upkeep.sweeps.end_writing(earlier);
        self.upkeep.sweeps.note_commit(epoch, next.has_unnamed_garbage);
        self.upkeep.sweeps.add_garbage(next.garbage, settings, self.host.now_ms());
        self.manifest = Some(Arc::new(next.manifest));
        Ok(())
    }

    /// Has the controller commit a manifest that is in the bucket.
    pub(super) async fn propose(
        &mut self,
        epoch: LeaderEpoch,
        manifest: &Manifest,
        has_garbage: bool,
    ) -> Result<(), UpkeepError> {
        let (stamp, start, oldest) = (manifest.stamp, manifest.log_start, manifest.oldest());
        let uploaded = Uploaded {
            revision: stamp.revision,
            epoch: stamp.epoch,
            nonce: stamp.nonce,
            start,
            end: manifest.end(),
            end_epoch: manifest.end_epoch(),
            bytes: manifest.bytes(),
            max_timestamp: manifest.max_timestamp(),
            oldest_end: oldest.map_or(start, |oldest| oldest.end),
            oldest_ms: oldest.map_or(0, |oldest| oldest.newest_ms),
            oldest_bytes: oldest.map_or(0, |oldest| oldest.bytes),
            has_garbage,
        };
        let previous = self.view.tier.uploaded.map(|before| (before.revision, before.nonce));
        self.alter(epoch, TierChange::Commit { previous, uploaded }).await
    }

    /// The committed manifest; an empty one before the first upload.
    pub(super) async fn manifest(&mut self) -> Result<Arc<Manifest>, TierError> {
        let Some(stamp) = self.view.tier.uploaded.as_ref().map(manifest_stamp) else {
            return Ok(Arc::default());
        };
        if let Some(known) = self.manifest.as_ref().filter(|known| known.stamp == stamp) {
            return Ok(Arc::clone(known));
        }
        let read = Manifest::read(self.host.store(), &self.job.path, stamp).await?;
        Ok(Arc::clone(self.manifest.insert(Arc::new(read))))
    }

    pub(super) async fn alter(&mut self, epoch: LeaderEpoch, change: TierChange) -> Result<(), UpkeepError> {
        let path = &self.job.path;
        let request = TierRequest {
            topic_id: path.topic.topic_id,
            partition: path.index,
            generation: path.topic.generation,
            leader_epoch: epoch,
            change,
        };
        self.host.alter(request).await.map_err(UpkeepError::Controller)?;
        self.look_again(epoch).await
    }

    pub(super) async fn look_again(&mut self, epoch: LeaderEpoch) -> Result<(), UpkeepError> {
        let view = view(self.host, self.job).await?.filter(|view| view.led == Some(epoch));
        self.view = view.ok_or(PartitionError::NotLeader)?;
        Ok(())
    }

    pub(super) fn on_partition<T: Send + 'static, F>(&self, work: F) -> impl Future<Output = T> + Send
    where
        F: FnOnce(&Arc<Partition>, i64) -> T + Send + 'static,
    {
        let (partition, now_ms) = (Arc::clone(&self.job.partition), self.host.now_ms());
        self.host.blocking(move || work(&partition, now_ms))
    }
}
