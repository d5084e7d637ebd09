//! Writes a record to a group's dead-letter topic for each one that was rejected, or delivered too often (KIP-1191). After a failover it may
//! be written twice. As in Kafka, a dead letter that cannot be written is given up, so that it does not hold up its group.

mod batch;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_replicas::disks::slow::blocking;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::config::keys::{broker, topic};
use ottla_cluster::config::{Key, Value};
use ottla_cluster::image::{MetadataImage, Resource, TopicImage};
use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::partition::DeadLetters;
use ottla_cluster::share::settings::ShareSettings;
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::LogGate;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::limits::{
    DEAD_LETTER_ATTEMPTS_MAX, DEAD_LETTER_BATCH_BYTES_MAX, DEAD_LETTER_READERS_MAX, PEER_ANSWER_MAX,
};
use crate::peers::Peers;
use crate::topic_writer::{AppendError, TopicWriter};
use batch::Letters;

const ENABLE: Key<bool> = topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE;
/// The pause after the first attempt. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(
        "the topic's name must begin with errors.deadletterqueue.topic.name.prefix ({0:?}), and not with __"
    )]
    Name(String),
    #[error("the topic does not exist, and errors.deadletterqueue.auto.create.topics.enable is false")]
    Missing,
    #[error("the topic does not have {ENABLE}=true")]
    NotEnabled,
    #[error("the topic refuses the records: {0}")]
    Invalid(String),
    #[error(
        "the topic's leader denies access: the brokers' user needs Write on the topic, or a place in super.users"
    )]
    Denied,
    #[error("{}", PartitionError::Closed)]
    Closed,
    #[error("{}", .0.name())]
    Code(ErrorCode),
}

impl From<ErrorCode> for WriteError {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::TopicAuthorizationFailed => Self::Denied,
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

    /// Returns when all are committed or given up.
    pub(super) async fn write(
        &self,
        key: &SharePartitionKey,
        source: &Arc<Partition>,
        letters: &[DeadLetters],
        settings: &ShareSettings,
    ) {
        // The group may have given up its topic since.
        let Some(topic) = &settings.dead_letter_topic else { return };
        let mut letters =
            Letters::new(key.group_id.clone(), source.clone(), letters, settings.copies_records);
        let metrics = &self.partitions.metrics.share;
        while letters.count() > 0 {
            let before = letters.count() as u64;
            let written = self.write_batch(topic, key.partition, &mut letters).await;
            if let Err(why) = written {
                metrics.dead_letters_failed.add(before);
                let mut warnings = self.warnings.lock().expect("no code panics while it holds the gate");
                if let Some(held_back) = warnings.open(Instant::now()) {
                    let (group, held_back) = (key.group_id.as_str(), (held_back > 0).then_some(held_back));
                    tracing::error!(?group, ?topic, records = before, %why, held_back, "cannot write dead letters; giving them up");
                }
                return;
            }
            metrics.dead_letters.add(before - letters.count() as u64);
        }
    }

    /// Writes the first of `letters`, as many as fit into a batch, and removes them.
    async fn write_batch(
        &self,
        name: &str,
        source_index: i32,
        letters: &mut Letters,
    ) -> Result<(), WriteError> {
        let topic = retried(|| self.topic(name)).await?;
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
        retried(|| async { Ok(self.writer.append(name, source_index % count.max(1), &batch).await?) }).await
    }

    /// The topic, if dead letters may be written to it. It is created if that is allowed.
    async fn topic(&self, name: &str) -> Result<Arc<TopicImage>, WriteError> {
        let (config, image) = (&self.partitions.config, self.partitions.image());
        let layers = image.layers(&Resource::Topic(name.into()), BrokerId(config.node_id), &config.fixed);
        let prefix = layers.get(broker::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
        if !name.starts_with(&prefix) || name.starts_with("__") {
            return Err(WriteError::Name(prefix));
        }
        if image.topic_by_name(name).is_none() {
            if !layers.get(broker::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE) {
                return Err(WriteError::Missing);
            }
            self.create(name).await?;
        }
        let image = self.partitions.image();
        let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let is_enabled = self.topic_value(&image, name, ENABLE);
        if is_enabled { Ok(topic.clone()) } else { Err(WriteError::NotEnabled) }
    }

    fn topic_value<T: Value>(&self, image: &MetadataImage, topic: &str, key: Key<T>) -> T {
        let config = &self.partitions.config;
        image.topic_layers(topic, BrokerId(config.node_id), &config.fixed).get(key)
    }

    async fn create(&self, name: &str) -> Result<(), ErrorCode> {
        let enable = CreatableTopicConfig {
            name: ENABLE.name.into(),
            value: Some("true".into()),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: -1,
            replication_factor: -1,
            configs: vec![enable],
            ..Default::default()
        };
        let response = self
            .controller
            .create_topics(CreateTopicsRequest { topics: vec![topic], ..Default::default() })
            .await;
        match response.topics.first().and_then(|result| ErrorCode::from_code(result.error_code)) {
            Some(ErrorCode::None | ErrorCode::TopicAlreadyExists) => Ok(()),
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        }
    }
}

async fn retried<T, F: Future<Output = Result<T, WriteError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, WriteError> {
    for failures in 0..DEAD_LETTER_ATTEMPTS_MAX - 1 {
        match attempt().await {
            Err(WriteError::Code(code)) if code.is_retriable() => {
                tokio::time::sleep(FIRST_PAUSE * (1 << failures)).await
            }
            outcome => return outcome,
        }
    }
    attempt().await
}
