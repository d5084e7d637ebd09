//! Keeps `schemas.json` in the bucket like the registry, so that tiered records can be decoded after a restore.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_replicas::disks::slow::blocking;
use ottla_broker_replicas::partitions::tiering::Remote;
use ottla_cluster::image::{MetadataImage, Resource, TopicImage};
use ottla_registry::{Registry, TOPIC};
use ottla_tier::{Schemas, Store};
use tokio::time::{sleep, timeout};

use super::SchemaRegistry;
use super::following::Followed;

/// Some providers refuse more than one write of a key in a second.
const PAUSE: Duration = Duration::from_secs(1);

impl SchemaRegistry {
    /// Starts the task, if there is a bucket. It needs no listener: the topic may be another registry's.
    pub fn start_uploading(self: &Arc<Self>) {
        let Some(remote) = self.partitions.remote.clone() else { return };
        let this = self.clone();
        self.peers.spawn(async move {
            let (mut stored, mut is_failing) = (None, false);
            loop {
                sleep(PAUSE).await;
                let more = if is_failing { this.partitions.config.tiering.task_interval } else { PAUSE };
                if timeout(more.saturating_sub(PAUSE), remote.rewrite_schemas.notified()).await.is_ok() {
                    stored = None;
                }
                let outcome = this.upload(&remote, stored.take()).await;
                let was_failing = std::mem::replace(&mut is_failing, outcome.is_err());
                match outcome {
                    Ok(now) => stored = now,
                    Err(_) if was_failing => {}
                    Err(why) => tracing::warn!(why, "cannot update the schemas in the bucket; retrying"),
                }
            }
        });
    }

    /// Takes and returns the state that the bucket is known to have.
    async fn upload(
        self: &Arc<Self>,
        remote: &Remote,
        stored: Option<Arc<Followed>>,
    ) -> Result<Option<Arc<Followed>>, String> {
        let image = self.partitions.image();
        let Some(topic) = image.topic_by_name(TOPIC) else { return Ok(None) };
        if !remote.is_caretaker(&image)
            || !remote.store.permit().may_write
            || self.partitions.topics.tiered.all().is_empty()
        {
            return Ok(None);
        }
        let followed = self.latest().await.map_err(|why| why.to_string())?;
        // Offsets alone do not tell: an unclean election gives them to other records.
        let state = |it: &Followed| (it.position, it.registry.size().bytes);
        if stored.is_some_and(|stored| state(&stored) == state(&followed)) {
            return Ok(Some(followed));
        }
        let schemas = blocking(|| snapshot(&image, topic, &followed.registry));
        // A topic that was emptied by accident does not take the last copy with it.
        if !schemas.records.is_empty() {
            let (name, file) = (Schemas::name(&self.cluster_id), blocking(|| schemas.encode()));
            drop(schemas);
            remote.store.write(&name, file).await.map_err(|error| error.to_string())?;
        }
        Ok(Some(followed))
    }
}

fn snapshot(image: &MetadataImage, topic: &TopicImage, registry: &Registry) -> Schemas {
    let text = |bytes| String::from_utf8(bytes).expect("the registry writes JSON");
    let records = registry.records().into_iter();
    let replicas = topic.partitions().next().map_or(1, |(_, partition)| partition.replication_factor());
    let settings = image.config(&Resource::Topic(TOPIC.into())).iter();
    Schemas {
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        settings: settings.map(|(key, value)| (key.clone(), value.clone())).collect(),
        records: records.map(|it| (text(it.key), text(it.value.unwrap_or_default()))).collect(),
    }
}
