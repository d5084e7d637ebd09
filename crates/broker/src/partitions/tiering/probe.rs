//! Finds out whether the bucket can be used: at the start, and for `ottla doctor`.

use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_drivers::tiering::manifest_stamp;
use ottla_tier::{Manifest, PartitionPath, Stamp, cluster_directory};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Remote;
use crate::partitions::Partitions;

/// Far below the time that `ottla doctor` waits for a broker.
const PROBE_MAX: Duration = Duration::from_secs(4);
/// How long an outcome stands, so that clients cannot run up the bucket's bill.
const OUTCOME_AGE_MAX: Duration = Duration::from_secs(2);

/// When the last probe ended, and its problem. Held during a probe, so that those who ask meanwhile share it.
#[derive(Default)]
pub(super) struct LastProbe(Mutex<Option<(Instant, Option<String>)>>);

impl Remote {
    /// Why the bucket cannot be used now, if it cannot.
    pub(crate) async fn problem(&self, partitions: &Partitions) -> Option<String> {
        let mut last = self.last_probe.0.lock().await;
        if let Some((_, problem)) = last.as_ref().filter(|(ended, _)| ended.elapsed() < OUTCOME_AGE_MAX) {
            return problem.clone();
        }
        let problem = match timeout(PROBE_MAX, self.probe(partitions)).await {
            Ok(probed) => probed.err(),
            Err(_) => Some(format!("it has not answered within {} s", PROBE_MAX.as_secs())),
        };
        *last = Some((Instant::now(), problem.clone()));
        problem
    }

    async fn probe(&self, partitions: &Partitions) -> Result<(), String> {
        // The name is always the same, so that a probe removes what an interrupted one has left.
        let (directory, name_part) = (cluster_directory(&self.cluster_id), self.me.to_string());
        self.store.probe(&directory, &name_part).await.map_err(|error| error.to_string())?;
        // A mistyped prefix, or a directory that is not mounted or not shared, takes writes, too.
        let Some(sample) = self.committed_manifest(&partitions.image()) else { return Ok(()) };
        match Manifest::read(&self.store, &sample.0, sample.1).await {
            // Unless it was replaced meanwhile.
            Err(error) if self.committed_manifest(&partitions.image()) == Some(sample) => {
                Err(format!("it does not have what was uploaded: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// The first one, if there is any.
    fn committed_manifest(&self, image: &MetadataImage) -> Option<(PartitionPath, Stamp)> {
        image.tiered_topics().find_map(|topic| {
            topic.partitions().find_map(|(index, _)| {
                let tier = topic.tier(index)?;
                let stamp = manifest_stamp(&tier.uploaded?);
                Some((self.topic_path(topic.id, tier.generation).partition(index), stamp))
            })
        })
    }

    /// Logs the bucket, and whether it can be used.
    pub(super) async fn announce(&self, partitions: &Partitions) {
        let bucket = self.store.place().to_string();
        if let Some(why) = self.problem(partitions).await {
            tracing::error!(
                bucket,
                why,
                "the bucket of tiered storage cannot be used: until it can, tiered topics stay on the disks, and their older records cannot be read"
            );
        } else {
            tracing::info!(bucket, "tiered storage is on");
        }
    }
}
