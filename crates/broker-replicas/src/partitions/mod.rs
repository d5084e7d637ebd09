//! This broker's replicas: reconciling them with the metadata, replication and upkeep.

pub mod cleaner;
pub mod condition;
pub mod directory_assignments;
pub mod disk_monitor;
pub mod hanging_disks;
pub mod maintenance;
pub mod mover;
pub mod produce_rules;
pub mod reading;
pub mod reconciler;
pub mod recovery;
pub mod repair;
pub mod replication;
pub mod scrubber;
pub mod stalls;
pub mod standing;
pub mod takeover;
pub mod tiering;
pub mod topics;

use std::sync::Arc;

use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::observations::history::History;
use ottla_broker_node::config::BrokerConfig;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_storage::log::ResumeThreshold;
use tokio::sync::watch;

use crate::disks::logs::Logs;
use crate::disks::observer::LogObserver;
use replication::Replication;
use tiering::Remote;
use topics::{ServedTopic, Topics};

/// This broker's replicas, with what is needed to look after them.
pub struct Partitions {
    pub config: Arc<BrokerConfig>,
    pub metrics: Arc<Metrics>,
    pub history: Arc<History>,
    pub topics: Arc<Topics>,
    pub logs: Arc<Logs>,
    pub observer: Arc<LogObserver>,
    pub replication: Arc<Replication>,
    pub stalls: stalls::Stalls,
    /// `None` without tiered storage.
    pub remote: Option<Arc<Remote>>,
    pub tiered_reads: Arc<tiering::reads::TieredReads>,
    /// The metadata image that this broker has applied, for tasks that wait for the next one. Others call [`Partitions::image`].
    pub images: watch::Receiver<Arc<MetadataImage>>,
}

impl Partitions {
    /// The metadata image that this broker has applied.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.images.borrow().clone()
    }

    /// The partitions of the image's topic that this broker has.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER when the reconciler has not created the topic here yet, or has removed it already: the client retries.
    pub fn served(&self, topic: &TopicImage) -> Result<Arc<ServedTopic>, ErrorCode> {
        self.topics.get(topic.id).ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// A partition by its topic's name.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn partition_by_name(
        &self,
        image: &MetadataImage,
        name: &str,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        self.partition(topic, index)
    }

    /// A partition of a topic.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn partition(&self, topic: &TopicImage, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        self.served(topic)?.partition(index).cloned()
    }

    /// Writes the checkpoints of all open logs. Returns false when a directory could not be written.
    pub fn checkpoint(&self) -> bool {
        self.logs.checkpoint(|| self.topics.partitions())
    }

    /// Writes the resume points that are due. True if there was any.
    fn write_resume_points(&self, threshold: ResumeThreshold) -> bool {
        self.logs.write_resume_points(&self.topics.partitions(), threshold)
    }

    /// Syncs and closes all logs, and marks their directories as clean.
    pub fn close(&self, broker_epoch: i64) {
        self.observer.syncs.stop();
        self.write_resume_points(ResumeThreshold::CLOSING);
        self.logs.close(&self.topics.partitions(), broker_epoch);
        self.observer.outbox.clear();
    }

    /// Lets go of the logs as they are, so that the next start recovers them.
    pub fn abandon(&self) {
        self.observer.syncs.stop();
        self.observer.outbox.clear();
    }
}
