//! The requests of all readers to the bucket. Manifests, pages and footers are kept for a while.

use std::sync::Arc;

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::limits::TIERED_FILES_BYTES_MAX;
use ottla_partition::PartitionKey;
use ottla_protocol::ids::Offset;
use ottla_tier::{Footer, Manifest, ObjectEntry, Part, PartitionPath, Stamp, TierError};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::TierId;
use super::shelf::Shelf;
use crate::limits::TIERED_READ_REQUESTS_MAX;
use crate::partitions::tiering::Remote;
use crate::partitions::tiering::store::CountedStore;

const NO_BUCKET: &str =
    "this broker has no bucket: set remote.log.storage.system.enable=true and ottla.remote.storage";

pub(super) struct Files {
    pub remote: Option<Arc<Remote>>,
    requests: Semaphore,
    manifests: Shelf<(TierId, Stamp), Arc<Manifest>>,
    pages: Shelf<(TierId, Part), Arc<[ObjectEntry]>>,
    footers: Shelf<(TierId, ObjectEntry), Arc<Footer>>,
}

/// The files of one partition.
#[derive(Clone)]
pub(super) struct Directory {
    pub tier: TierId,
    pub path: PartitionPath,
    remote: Arc<Remote>,
}

impl Directory {
    pub(super) fn store(&self) -> &CountedStore {
        &self.remote.store
    }
}

impl Files {
    pub(super) fn new(config: &BrokerConfig, remote: Option<Arc<Remote>>) -> Self {
        let bytes_max = config.by_memory(TIERED_FILES_BYTES_MAX);
        Self {
            remote,
            requests: Semaphore::new(TIERED_READ_REQUESTS_MAX),
            manifests: Shelf::new(bytes_max / 2, |manifest| manifest.memory_bytes()),
            pages: Shelf::new(bytes_max / 4, |entries| size_of_val(&**entries)),
            footers: Shelf::new(bytes_max / 4, |footer| footer.memory_bytes()),
        }
    }

    pub(super) fn directory(&self, key: &PartitionKey, generation: i32) -> Result<Directory, TierError> {
        let remote = self.remote.clone().ok_or_else(|| TierError::Store(NO_BUCKET.to_owned()))?;
        Ok(Directory { tier: TierId::new(key, generation), path: remote.path(key, generation), remote })
    }

    /// Runs what sends one request at a time, when it is its turn.
    pub(super) async fn in_turn<T>(&self, requests: impl Future<Output = T>) -> T {
        let _turn = self.requests.acquire().await.expect("never closed");
        requests.await
    }

    pub(super) fn kept_manifest(&self, tier: TierId, stamp: Stamp) -> Option<Arc<Manifest>> {
        self.manifests.get(&(tier, stamp))
    }

    /// See [`Shelf::claim`].
    pub(super) fn claim_manifest(&self, tier: TierId, stamp: Stamp) -> bool {
        self.manifests.claim((tier, stamp))
    }

    pub(super) async fn manifest(&self, of: &Directory, stamp: Stamp) -> Result<Arc<Manifest>, TierError> {
        let load = async { Manifest::read(of.store(), &of.path, stamp).await.map(Arc::new) };
        self.manifests.get_or_load((of.tier, stamp), self.in_turn(Box::pin(load))).await
    }

    /// The object that holds `from`, or the next after a gap, and some that follow it: at most `count_max` in all.
    pub(super) async fn objects(
        &self,
        of: &Directory,
        manifest: &Manifest,
        from: Offset,
        count_max: usize,
    ) -> Result<Vec<ObjectEntry>, TierError> {
        let index = manifest.parts().partition_point(|part| part.end <= from);
        let Some(part) = manifest.parts().get(index) else { return Ok(Vec::new()) };
        let load = Box::pin(manifest.entries(of.store(), &of.path, index));
        let entries = match part.page {
            Some(_) => self.pages.get_or_load((of.tier, *part), self.in_turn(load)).await?,
            None => load.await?,
        };
        let first = entries.partition_point(|entry| entry.end <= from);
        Ok(entries[first..].iter().take(count_max).copied().collect())
    }

    pub(super) fn has_footer(&self, of: &Directory, object: &ObjectEntry) -> bool {
        self.footers.has(&(of.tier, *object))
    }

    pub(super) async fn footer(
        &self,
        of: &Directory,
        object: &ObjectEntry,
    ) -> Result<Arc<Footer>, TierError> {
        let load = async { Footer::read(of.store(), &of.path, object).await.map(Arc::new) };
        self.footers.get_or_load((of.tier, *object), self.in_turn(Box::pin(load))).await
    }

    pub(super) fn forget_unused_since(&self, since: Instant) {
        self.manifests.forget_unused_since(since);
        self.pages.forget_unused_since(since);
        self.footers.forget_unused_since(since);
    }
}
