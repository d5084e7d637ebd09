//! Finds offsets in the bucket, by time and by leader epoch.

use std::future::poll_fn;
use std::sync::Arc;

use ottla_cluster::image::PartitionTier;
use ottla_drivers::tiering::manifest_stamp;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::log::TimestampOffset;
use ottla_tier::{Manifest, Stamp, TierError};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::files::Directory;
use super::{TierId, TieredReads};
use crate::disks::slow::blocking;

impl TieredReads {
    /// The epoch of an uploaded offset, if that is known without a request.
    pub fn known_epoch(&self, key: &PartitionKey, tier: PartitionTier, at: Offset) -> Option<LeaderEpoch> {
        let uploaded = tier.uploaded?;
        if uploaded.end_epoch == LeaderEpoch(0) {
            return Some(uploaded.end_epoch);
        }
        self.files.kept_manifest(TierId::new(key, tier.generation), manifest_stamp(&uploaded))?.epoch_at(at)
    }

    /// See [`Manifest::end_of_epoch`].
    pub async fn end_of_epoch(
        self: &Arc<Self>,
        partition: &Partition,
        epoch: LeaderEpoch,
        deadline: Instant,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        let find = |_, manifest: Arc<Manifest>| async move { Ok(manifest.end_of_epoch(epoch)) };
        self.look_up(partition, deadline, find).await
    }

    /// The first uploaded record from `from` on whose timestamp is at least `timestamp`.
    pub(crate) async fn first_by_time(
        self: &Arc<Self>,
        partition: &Partition,
        (from, timestamp): (Offset, i64),
        deadline: Instant,
    ) -> Result<Option<TimestampOffset>, ErrorCode> {
        if !may_have_time(partition, timestamp) {
            return Ok(None);
        }
        let find = |directory, manifest: Arc<Manifest>| async move {
            self.search(&directory, &manifest, from, timestamp).await
        };
        self.look_up(partition, deadline, find).await
    }

    /// The first uploaded record from `from` on with the highest timestamp, if that is at least `lowest`.
    pub(crate) async fn max_by_time(
        self: &Arc<Self>,
        partition: &Partition,
        (from, lowest): (Offset, i64),
        deadline: Instant,
    ) -> Result<Option<TimestampOffset>, ErrorCode> {
        if !may_have_time(partition, lowest.max(0)) {
            return Ok(None);
        }
        // The first search is the last, unless the manifest's highest timestamp is that of a deleted record.
        let find = |directory, manifest: Arc<Manifest>| async move {
            let (mut low, mut high, mut best) = (lowest.max(0), manifest.max_timestamp(), None);
            let mut middle = high;
            while low <= high {
                match self.search(&directory, &manifest, from, middle).await? {
                    Some(found) if found.timestamp >= high => return Ok(Some(found)),
                    Some(found) => (best, low) = (Some(found), found.timestamp + 1),
                    None => high = middle - 1,
                }
                middle = low + (high - low) / 2;
            }
            Ok(best)
        };
        self.look_up(partition, deadline, find).await
    }

    async fn search(
        &self,
        directory: &Directory,
        manifest: &Manifest,
        from: Offset,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>, TierError> {
        if manifest.max_timestamp() < timestamp {
            return Ok(None);
        }
        let Directory { path, .. } = directory;
        let mut search =
            Box::pin(ottla_tier::find_by_time(directory.store(), path, manifest, timestamp, from));
        // Between its requests it decompresses records, which no thread does that serves connections.
        let search = poll_fn(|context| blocking(|| search.as_mut().poll(context)));
        let found = self.files.in_turn(search).await?;
        Ok(found.map(|(offset, timestamp, leader_epoch)| TimestampOffset { offset, timestamp, leader_epoch }))
    }

    /// Has `find` search the committed manifest, and again if that was replaced meanwhile. Both errors are retriable.
    async fn look_up<T, F: Future<Output = Result<Option<T>, TierError>>>(
        self: &Arc<Self>,
        partition: &Partition,
        deadline: Instant,
        find: impl Fn(Directory, Arc<Manifest>) -> F,
    ) -> Result<Option<T>, ErrorCode> {
        self.start_sweeper();
        let committed =
            || partition.tier().and_then(|it| Some((it.generation, manifest_stamp(&it.uploaded?))));
        while let Some(used @ (generation, stamp)) = committed() {
            let attempt = async {
                let directory = self.files.directory(partition.key(), generation)?;
                let manifest = self.manifest(&directory, stamp).await?;
                find(directory, manifest).await
            };
            let (error, code) = match timeout_at(deadline, attempt).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(TierError::Missing(_))) if committed() != Some(used) => continue,
                Ok(Err(error)) => (error, ErrorCode::KafkaStorageError),
                Err(_) => (TierError::Store("a lookup has timed out".to_owned()), ErrorCode::RequestTimedOut),
            };
            self.note_failure(partition.key(), &error);
            return Err(code);
        }
        Ok(None)
    }

    /// Its load outlives the lookup, so that a retry gets an answer from a bucket that is slower than the deadline.
    async fn manifest(self: &Arc<Self>, of: &Directory, stamp: Stamp) -> Result<Arc<Manifest>, TierError> {
        if !self.files.claim_manifest(of.tier, stamp) {
            return self.files.manifest(of, stamp).await;
        }
        let (this, of, (sender, loaded)) = (self.clone(), of.clone(), oneshot::channel());
        self.spawn(async move { sender.send(this.files.manifest(&of, stamp).await) });
        loaded.await.unwrap_or_else(|_| Err(TierError::Store("the broker stops".to_owned())))
    }
}

/// Whether an uploaded record may have `timestamp` or a higher one. The metadata tells that, also while the bucket is down.
fn may_have_time(partition: &Partition, timestamp: i64) -> bool {
    partition.tier().and_then(|tier| tier.uploaded).is_some_and(|it| it.max_timestamp >= timestamp)
}
