//! Appends a broker's own records to a partition, whichever broker leads it.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_replicas::disks::slow::write_turn;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::image::TopicImage;
use ottla_partition::append::Acks;
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::records::validate;
use ottla_protocol::wire::{Records, Str};
use tokio::time::timeout;

use crate::limits::PEER_ANSWER_MAX;
use crate::peers::{Item, Peers, Queues};

#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    #[error("the topic refuses the records: {0}")]
    Invalid(String),
    #[error("{}", .0.name())]
    Code(ErrorCode),
}

impl From<ErrorCode> for AppendError {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

/// Each writer has its own connections to other brokers.
pub struct TopicWriter {
    partitions: Arc<Partitions>,
    leaders: Queues<Produce>,
}

impl TopicWriter {
    pub fn new(partitions: Arc<Partitions>, peers: Arc<Peers>) -> Self {
        Self { partitions, leaders: Queues::new(peers) }
    }

    /// Returns when the batch is committed. After REQUEST_TIMED_OUT it may be stored nevertheless.
    pub async fn append(&self, name: &str, index: i32, batch: &Bytes) -> Result<(), AppendError> {
        let image = self.partitions.image();
        let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let leader = topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader;
        if leader.0 < 0 {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        if leader.0 != self.partitions.config.node_id {
            let produce = Produce { topic: name.to_owned().into(), index, batch: batch.clone() };
            return match self.leaders.ask(leader, produce).await {
                ErrorCode::None => Ok(()),
                code => Err(code.into()),
            };
        }
        self.append_here(topic, index, batch).await
    }

    /// [`TopicWriter::append`] for a partition that this broker has to lead.
    pub async fn append_here(
        &self,
        topic: &Arc<TopicImage>,
        index: i32,
        batch: &Bytes,
    ) -> Result<(), AppendError> {
        let served = self.partitions.served(topic)?;
        let (partition, started) = (served.partition(index)?, Instant::now());
        let valid = validate(batch, &served.rules.options(true, now_ms()));
        let valid = valid.map_err(|error| AppendError::Invalid(error.to_string()))?;
        let turn = write_turn(&self.partitions.logs, partition).await;
        let appended = partition.append_as_leader(&valid.header, &valid.payload, Acks::All, now_ms());
        drop(turn);
        let appended = appended.map_err(|error| error.code())?;
        self.partitions.metrics.appended(
            valid.header.size_bytes(),
            valid.header.records_count,
            started.elapsed(),
        );
        self.partitions.history.tallies.appended(
            partition,
            Traffic::written(&valid.header),
            appended.base_offset,
        );
        let committed = timeout(PEER_ANSWER_MAX, partition.committed(&appended)).await;
        Ok(committed.map_err(|_| ErrorCode::RequestTimedOut)?.map_err(|error| error.code())?)
    }
}

/// A batch for a partition that another broker leads.
struct Produce {
    topic: Str,
    index: i32,
    batch: Bytes,
}

impl Item for Produce {
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    type Outcome = ErrorCode;
    const API: ApiKey = ApiKey::Produce;
    /// The last one that names topics.
    const VERSION: i16 = 12;
    const PURPOSE: &'static str = "producer";

    /// A leader that refuses some topics of a request answers those last, out of order.
    fn shares_request_with(&self, other: &Self) -> bool {
        self.topic == other.topic
    }

    fn size_bytes(&self) -> usize {
        self.topic.len() + self.batch.len()
    }

    fn request(items: Vec<Self>) -> ProduceRequest {
        let topics = items.into_iter().map(|Self { topic, index, batch }| TopicProduceData {
            name: topic,
            partition_data: vec![PartitionProduceData {
                index,
                records: Records::Bytes(batch),
                ..Default::default()
            }],
            ..Default::default()
        });
        let timeout_ms = i32::try_from(PEER_ANSWER_MAX.as_millis()).unwrap_or(i32::MAX);
        ProduceRequest { acks: -1, timeout_ms, topic_data: topics.collect(), ..Default::default() }
    }

    fn outcomes(response: ProduceResponse) -> Result<Vec<ErrorCode>, ErrorCode> {
        let all = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        Ok(all
            .map(|it| ErrorCode::from_code(it.error_code).unwrap_or(ErrorCode::UnknownServerError))
            .collect())
    }

    fn unanswered() -> ErrorCode {
        ErrorCode::RequestTimedOut
    }
}
