//! Writes a record to a group's dead-letter topic for each one that was rejected, or delivered too often (KIP-1191). After a failover or a
//! timeout it may be written twice.
//!
//! Unlike in Kafka, a dead letter that cannot be written is not given up. Its record stays unfinished in the stored state, so a later leader
//! tries again. That takes no memory of its own, since the group gets only `share.partition.max.record.locks` offsets further.
//!
//! By default a dead letter has only the location of its record. A copy could be read by users whom the ACLs of the source deny, now or
//! after a later change, and would outlast the retention of the source.

mod batch;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::disks::slow::blocking;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::config::keys::{broker, group, topic};
use ottla_cluster::config::{Key, Layers, Value};
use ottla_cluster::image::{MetadataImage, Resource, TopicImage};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::dead_letter_topic::{DeadLetterTopic, takes_dead_letters};
use ottla_cluster::share::partition::DeadLetters;
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::LogGate;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::limits::{DEAD_LETTER_BATCH_BYTES_MAX, DEAD_LETTER_READERS_MAX, PEER_ANSWER_MAX};
use crate::peers::Peers;
use crate::topic_writer::{AppendError, TopicWriter};
use batch::Letters;

const ENABLE: Key<bool> = topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE;

/// Why dead letters were not written.
#[derive(Debug)]
pub(super) struct WriteFailure {
    pub topic: String,
    pub why: WriteError,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(
        "the topic's name must begin with errors.deadletterqueue.topic.name.prefix ({0:?}), and not with __"
    )]
    Name(String),
    #[error(
        "the topic does not exist: create it with {ENABLE}=true, or set errors.deadletterqueue.auto.create.topics.enable=true"
    )]
    Missing,
    #[error("the topic cannot be created: {1}")]
    NotCreated(ErrorCode, String),
    #[error("the topic does not have {ENABLE}=true")]
    NotEnabled,
    #[error("the topic refuses the records: {0}")]
    Invalid(String),
    #[error("{}", PartitionError::Closed)]
    Closed,
    #[error("{}", .0.name())]
    Code(ErrorCode),
}

impl WriteError {
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            Self::NotCreated(code, _) | Self::Code(code) => code.is_retriable(),
            Self::Name(_) | Self::Missing | Self::NotEnabled | Self::Invalid(_) | Self::Closed => false,
        }
    }
}

impl From<ErrorCode> for WriteError {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::PolicyViolation => Self::Closed,
            _ => Self::Code(code),
        }
    }
}

impl From<AppendError> for WriteError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Invalid(why) => Self::Invalid(why),
            AppendError::Code(code) => code.into(),
        }
    }
}

/// See the module.
pub(super) struct DeadLetterWriter {
    partitions: Arc<Partitions>,
    controller: ControllerClient,
    writer: TopicWriter,
    /// Turns to read and decompress the original records.
    readers: Semaphore,
    warnings: Mutex<LogGate>,
}

impl DeadLetterWriter {
    pub(super) fn new(partitions: Arc<Partitions>, controller: ControllerClient, peers: Arc<Peers>) -> Self {
        let (writer, readers) =
            (TopicWriter::new(partitions.clone(), peers), Semaphore::new(DEAD_LETTER_READERS_MAX));
        Self { partitions, controller, writer, readers, warnings: Mutex::new(LogGate::new(1)) }
    }

    /// Makes one attempt to write the first of `letters`, as many as fit into a batch. Returns the offset before which all are committed.
    /// The settings are those of this moment, so that a correction takes effect without a request of a member.
    pub(super) async fn write(
        &self,
        key: &SharePartitionKey,
        source: &Arc<Partition>,
        letters: &[DeadLetters],
    ) -> Result<i64, WriteFailure> {
        let (config, image) = (&self.partitions.config, self.partitions.image());
        let group = Resource::Group(key.group_id.to_string());
        let layers = image.layers(&group, BrokerId(config.node_id), &config.fixed);
        // The group may have turned dead letters off since.
        let Some(wanted) = DeadLetterTopic::of(&key.group_id, &layers, &image) else { return Ok(i64::MAX) };
        let copies_records = layers.get(group::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE);
        let mut letters = Letters::new(key.group_id.clone(), source.clone(), letters, copies_records);
        let count = letters.count();
        let written = match self.topic(&wanted, &layers, &source.key().topic).await {
            Ok(topic) => self.write_batch(&topic, key.partition, &mut letters).await,
            Err(why) => Err(why),
        };
        written.map_err(|why| WriteFailure { topic: wanted.name, why })?;
        self.partitions.metrics.share.dead_letters.add((count - letters.count()) as u64);
        Ok(letters.first_offset().unwrap_or(i64::MAX))
    }

    /// Counts and logs a failed attempt.
    pub(super) fn report(&self, group: &str, source: &Partition, failure: &WriteFailure) {
        self.partitions.metrics.share.dead_letters_failed.add(1);
        let mut warnings = self.warnings.lock().expect("no code panics while it holds the gate");
        if let Some(held_back) = warnings.open(Instant::now()) {
            let (WriteFailure { topic, why }, held_back) = (failure, (held_back > 0).then_some(held_back));
            tracing::warn!(?group, partition = %source.key(), ?topic, %why, held_back, "cannot write dead letters; retrying");
        }
    }

    /// Writes the first of `letters`, as many as fit into a batch, and removes them.
    async fn write_batch(
        &self,
        topic: &TopicImage,
        source_index: i32,
        letters: &mut Letters,
    ) -> Result<(), WriteError> {
        let name = &*topic.name;
        let bytes_max = self.topic_value(&self.partitions.image(), name, topic::MAX_MESSAGE_BYTES);
        let bytes_max = usize::try_from(bytes_max).expect("the key is at least 0");
        let batch = loop {
            let (waiter, turn) = (Waiter::new(), self.readers.acquire().await.expect("never closed"));
            let begun = self.partitions.begin_reads(&mut letters.to_read().into_iter());
            let pass = begun.await;
            let taken =
                blocking(|| letters.take_batch(&pass, DEAD_LETTER_BATCH_BYTES_MAX.min(bytes_max), &waiter));
            drop((pass, turn));
            match taken.map_err(|error| WriteError::Invalid(error.to_string()))? {
                Some(batch) => break Bytes::from(batch),
                // A waiter is woken in time, unless the bucket has too many readers.
                None => timeout(PEER_ANSWER_MAX, waiter.woken()).await.unwrap_or_default(),
            }
        };
        let count = i32::try_from(topic.partitions().count()).unwrap_or(i32::MAX);
        Ok(self.writer.append(name, source_index % count.max(1), &batch).await?)
    }

    /// The topic, if dead letters may be written to it. It is created if that is allowed.
    async fn topic(
        &self,
        wanted: &DeadLetterTopic,
        layers: &Layers<'_>,
        source: &str,
    ) -> Result<Arc<TopicImage>, WriteError> {
        let (name, prefix) = (&wanted.name, layers.get(broker::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX));
        if !name.starts_with(&prefix) || name.starts_with("__") {
            return Err(WriteError::Name(prefix));
        }
        if self.partitions.image().topic_by_name(name).is_none() {
            if !wanted.may_be_created {
                return Err(WriteError::Missing);
            }
            self.create(name, source).await?;
        }
        let image = self.partitions.image();
        let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if takes_dead_letters(&image, name) { Ok(topic.clone()) } else { Err(WriteError::NotEnabled) }
    }

    fn topic_value<T: Value>(&self, image: &MetadataImage, topic: &str, key: Key<T>) -> T {
        let config = &self.partitions.config;
        image.topic_layers(topic, BrokerId(config.node_id), &config.fixed).get(key)
    }

    async fn create(&self, name: &str, source: &str) -> Result<(), WriteError> {
        // A compacted topic would refuse dead letters, which have no key.
        let mut settings =
            vec![(ENABLE.name, "true".to_owned()), (topic::CLEANUP_POLICY.name, "delete".to_owned())];
        // A dead letter must last as long as the record that it refers to.
        let image = self.partitions.image();
        let [own_ms, source_ms] = [name, source].map(|it| self.topic_value(&image, it, topic::RETENTION_MS));
        if own_ms >= 0 && !(0..=own_ms).contains(&source_ms) {
            settings.push((topic::RETENTION_MS.name, source_ms.to_string()));
        }
        let configs = settings.into_iter().map(|(key, value)| CreatableTopicConfig {
            name: key.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let topic = CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: -1,
            replication_factor: -1,
            configs: configs.collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.controller.create_topics(request).await;
        let result = response.topics.first().ok_or(ErrorCode::UnknownServerError)?;
        match ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            code => {
                let text = result.error_message.as_deref().unwrap_or(code.name());
                Err(WriteError::NotCreated(code, text.to_owned()))
            }
        }
    }
}
