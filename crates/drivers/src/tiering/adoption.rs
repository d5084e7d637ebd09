//! What a leader does if the bucket is not as its metadata says. After `recover-quorum` the bucket may have newer manifests of the same
//! log. But restored disks and clones also find newer manifests, with the same leader epochs and other records, so the batches decide.

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batches;
use ottla_tier::{Committed, Manifest, TierError, claim_of, read_batches, unless_failed};

use super::round::Running;
use super::{Host, UpkeepError, due, manifest_stamp};

const COMPARED_BYTES: usize = 4 << 20;

impl<H: Host> Running<'_, H> {
    /// Makes sure that the committed manifest is one that the round can build on.
    pub(super) async fn catch_up_with_bucket(&mut self, epoch: LeaderEpoch) -> Result<(), UpkeepError> {
        let (view, settings, now_ms) = (&self.view, &self.job.settings, self.host.now_ms());
        let uploads = due::upload_end(view, settings, now_ms).is_some();
        let (start, local_start) = (due::upload_start(view), view.local_start);
        match view.tier.uploaded {
            // No committed manifest guards a first upload. An idle partition does not ask.
            None if uploads && self.upkeep.upload.is_none() => {
                self.adopt_newest(epoch).await?;
            }
            Some(uploaded) if self.upkeep.has_unexplained_gap(view) => {
                let is_filled = self.adopt_newest(epoch).await?;
                if !is_filled {
                    self.upkeep.known_gap = Some((epoch, uploaded.revision));
                    let note = format!(
                        "offsets {start} to {local_start} are neither on this disk nor in the bucket"
                    );
                    self.host.warn(self.job, &note);
                }
            }
            Some(_) if due::awaits_claim(view, self.permit) => {}
            Some(_)
                if uploads
                    || view.must_restart
                    || view.wants_release.is_some()
                    || due::is_manifest_outdated(view)
                    || (due::expires(view, settings, self.host.expiry_ms())
                        && due::oldest_object(view).is_some())
                    || self.upkeep.sweeps.needs_listing(view, now_ms) =>
            {
                if let Err(flaw) = unless_failed(self.manifest().await)?
                    && !(matches!(flaw, TierError::Missing(_)) && self.adopt_newest(epoch).await?)
                {
                    // If records are only in the bucket, `ottla tier repair` first shows the operator what it has found.
                    if local_start > self.view.tier.log_start {
                        return Err(flaw.into());
                    }
                    self.repair_by_itself(epoch, Some(flaw)).await?;
                }
            }
            _ => {}
        }
        if due::awaits_claim(&self.view, self.permit) {
            self.repair_by_itself(epoch, None).await
        } else {
            Ok(())
        }
    }

    /// Commits the bucket's newest manifest, if that is ahead of the metadata and discards no local record.
    pub(super) async fn adopt_newest(&mut self, epoch: LeaderEpoch) -> Result<bool, UpkeepError> {
        let (known, local_start) = (self.view.tier.uploaded, self.view.local_start);
        let (log_start, next_revision) = (self.view.tier.log_start, self.next_revision());
        let is_ahead = |newest: &Manifest| match known {
            Some(known) => newest.stamp.revision > known.revision && newest.end() >= known.end,
            // Otherwise it has nothing that has left the disk, and may be a dead leader's attempt.
            None => newest.log_start.max(log_start) < local_start || newest.stamp.revision > next_revision,
        };
        let newest = Manifest::newest(self.host.store(), &self.job.path).await?;
        let Some(newest) = newest.filter(is_ahead) else { return Ok(false) };
        if !self.keeps_local_records(epoch, &newest).await? {
            if claim_of(newest.stamp.revision) >= self.permit.claims {
                return Err(UpkeepError::OtherHistory);
            }
            self.repair_by_itself(epoch, None).await?;
            return Ok(due::upload_start(&self.view) >= local_start);
        }
        self.upkeep.upload = None;
        // As it is. A deposed leader gets here, too, once its manifest is swept: if it wrote a successor with each attempt, its old
        // records would soon have the highest revision, and a restore would take them.
        self.propose(epoch, &newest, true).await?;
        let end = newest.end();
        self.host.warn(
            self.job,
            &format!("the bucket is ahead of the metadata: took its records up to offset {end}"),
        );
        Ok(true)
    }

    /// Whether the local log would continue `newest`, and has the same batches where the two overlap.
    async fn keeps_local_records(
        &mut self,
        epoch: LeaderEpoch,
        newest: &Manifest,
    ) -> Result<bool, UpkeepError> {
        let view = &self.view;
        if view.must_restart {
            // The committed manifest has discarded them already.
            return Ok(true);
        }
        // A shorter log is refused even if it is equal: it may acknowledge other records while the adoption is being committed.
        let fits = newest.end() <= view.end && newest.log_start <= view.local_start.max(view.tier.log_start);
        if !fits || self.upkeep.differing == Some(newest.stamp) {
            return Ok(false);
        }
        let is_equal = self.agrees_with(epoch, newest, newest.end()).await?;
        self.upkeep.differing = (!is_equal).then_some(newest.stamp);
        Ok(is_equal)
    }

    /// What this log has in the bucket; `None` if nothing. Snapshots of several volumes are not of one instant: if the metadata knows
    /// uploads up to offset 100, and the disk begins at 150, then the objects up to 150 were committed, too.
    pub(super) async fn own_uploads(&self, epoch: LeaderEpoch) -> Result<Option<Committed>, UpkeepError> {
        let (store, path, view) = (self.host.store(), &self.job.path, &self.view);
        let log_start = view.tier.log_start;
        let known = view.tier.uploaded.map(|it| Committed {
            stamp: manifest_stamp(&it),
            log_start,
            end: it.end,
            end_epoch: it.end_epoch,
            oldest_ms: it.oldest_ms,
        });
        if view.local_start <= due::upload_start(view) {
            return Ok(known);
        }
        let newest = unless_failed(Manifest::newest(store, path).await)?.ok().flatten().unwrap_or_default();
        let last = newest.find(store, path, view.local_start.plus(-1)).await?;
        let Some(last) = last.filter(|last| last.start < view.local_start && last.end <= view.end) else {
            return Ok(known);
        };
        let Some(end_epoch) = newest.epoch_at(last.end.plus(-1)) else { return Ok(known) };
        let (log_start, oldest_ms) = known
            .map_or((log_start.max(newest.log_start.min(view.local_start)), last.newest_ms), |it| {
                (log_start, it.oldest_ms)
            });
        let longer = Committed { stamp: last.stamp, log_start, end: last.end, end_epoch, oldest_ms };
        Ok(if self.agrees_with(epoch, &newest, last.end).await? { Some(longer) } else { known })
    }

    /// Whether the local batches that are not uploaded are those of `manifest`, up to `end`, where one of its objects ends.
    async fn agrees_with(
        &self,
        epoch: LeaderEpoch,
        manifest: &Manifest,
        end: Offset,
    ) -> Result<bool, UpkeepError> {
        let mut from = due::upload_start(&self.view).max(self.view.local_start);
        while from < end {
            let run = read_batches(self.host.store(), &self.job.path, manifest, from, COMPARED_BYTES).await?;
            let (uploaded, next) = run
                .filter(|run| run.next <= end)
                .map_or((bytes::Bytes::new(), end), |run| (run.batches, run.next));
            if !self.has_batches(epoch, from, next, &uploaded).await? {
                return Ok(false);
            }
            from = next;
        }
        Ok(true)
    }

    /// Whether the local log has just these `batches` from `from` up to `until`.
    async fn has_batches(
        &self,
        epoch: LeaderEpoch,
        mut from: Offset,
        until: Offset,
        mut batches: &[u8],
    ) -> Result<bool, UpkeepError> {
        while from < until {
            let read = self.on_partition(move |partition, now_ms| {
                partition.tiering().read_for_upload(epoch, from, until, COMPARED_BYTES, now_ms)
            });
            let (local, _) = read.await?;
            let Some(rest) = batches.strip_prefix(&local[..]) else { return Ok(false) };
            let last = Batches::new(&local).map_while(Result::ok).last();
            (batches, from) = (rest, last.map_or(until, |batch| batch.header().next_offset()));
        }
        Ok(batches.is_empty())
    }
}
