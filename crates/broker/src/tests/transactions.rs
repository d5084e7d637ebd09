//! The requests of a transactional producer, in both versions of the protocol. They are about partition 0 of a topic.

use std::time::Instant;

use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{Batches, Builder, Compression, DecompressLimit};
use ottla_protocol::wire::{Records, Str};
use ottla_test_support::TimedOut;
use ottla_transport::client::Client;

use crate::tests::replicas::support::{DEADLINE, pause};

#[derive(Clone, Debug)]
pub struct TestProducer {
    pub id: Str,
    pub producer: Producer,
    pub version: TransactionVersion,
}

impl TestProducer {
    /// A request with one record.
    pub fn request(&self, topic: &str, sequence: i32, value: &str) -> ProduceRequest {
        let Producer { id, epoch } = self.producer;
        let mut builder = Builder::new(Compression::None).producer(id, epoch, sequence).transactional();
        builder.append(ottla_broker_clients::clock::now_ms(), None, Some(value.as_bytes()), &[]).unwrap();
        let records = Records::Bytes(builder.finish().unwrap().into());
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: 20_000,
            topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
            ..Default::default()
        }
    }

    /// Sends one record, once.
    pub async fn produce(&self, leader: &Client, topic: &str, sequence: i32, value: &str) -> ErrorCode {
        let version = if self.version == TransactionVersion::V2 { 12 } else { 11 };
        produce(leader, &self.request(topic, sequence, value), version).await[0]
    }

    /// Has the record acknowledged. With the old protocol it first adds the partition.
    pub async fn send(&self, coordinator: &Client, leader: &Client, topic: &str, sequence: i32, value: &str) {
        if self.version == TransactionVersion::V1 {
            retried(|| self.add(coordinator, topic)).await;
        }
        retried(|| self.produce(leader, topic, sequence, value)).await;
    }

    pub async fn add(&self, coordinator: &Client, topic: &str) -> ErrorCode {
        let topic = AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![0], ..Default::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.id.0,
            v3_and_below_producer_epoch: self.producer.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let response: AddPartitionsToTxnResponse = coordinator.call(&request, 3).await.unwrap();
        known(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    /// A request that commits an offset of topic `t` for group `g`.
    pub fn offset_request(&self, partition_index: i32, committed_offset: i64) -> TxnOffsetCommitRequest {
        let partitions =
            vec![TxnOffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
        TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: "g".into(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
            ..Default::default()
        }
    }

    /// Sends EndTxn, once. Returns the producer of the next transaction.
    pub async fn try_end(&self, coordinator: &Client, is_commit: bool) -> Result<Self, ErrorCode> {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            committed: is_commit,
            ..Default::default()
        };
        let is_new = self.version == TransactionVersion::V2;
        let response: EndTxnResponse = coordinator.call(&request, if is_new { 5 } else { 4 }).await.unwrap();
        let next = Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
        match known(response.error_code) {
            ErrorCode::None => {
                Ok(Self { producer: if is_new { next } else { self.producer }, ..self.clone() })
            }
            code => Err(code),
        }
    }

    pub async fn end(&self, coordinator: &Client, is_commit: bool) -> Self {
        until_ok(|| self.try_end(coordinator, is_commit)).await
    }
}

/// The codes of all its partitions.
pub async fn produce(leader: &Client, request: &ProduceRequest, version: i16) -> Vec<ErrorCode> {
    let response: ProduceResponse = leader.call(request, version).await.unwrap();
    let answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    answers.map(|answer| known(answer.error_code)).collect()
}

pub fn known(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// Asks as long as a client would: any error must be retriable.
pub async fn until_ok<T, F: Future<Output = Result<T, ErrorCode>>>(mut ask: impl FnMut() -> F) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(code) => {
                assert!(code.is_retriable(), "{code:?}");
                TimedOut::check(deadline, format_args!("{code:?}"));
            }
        }
        pause().await;
    }
}

/// [`until_ok`] for a request whose answer is only a code.
pub async fn retried<F: Future<Output = ErrorCode>>(mut ask: impl FnMut() -> F) {
    until_ok(|| {
        let asked = ask();
        async { Some(asked.await).filter(|code| *code != ErrorCode::None).map_or(Ok(()), Err) }
    })
    .await;
}

/// Waits until the committed part of the log is this: values, and markers as `COMMIT` and `ABORT`. A marker that repeats the one before it
/// is left out, since coordinators retry.
pub async fn assert_log(leader: &Client, topic: &str, expected: &[&str]) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let log = log(leader, topic).await;
        if log.len() >= expected.len() {
            return assert_eq!(log, expected);
        }
        TimedOut::check(deadline, format_args!("{expected:?}: {log:?}"));
        pause().await;
    }
}

async fn log(leader: &Client, topic: &str) -> Vec<String> {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() };
    let response: FetchResponse = leader.call(&request, 11).await.unwrap();
    let Records::Bytes(bytes) = &response.responses[0].partitions[0].records else { return Vec::new() };
    let mut log = Vec::new();
    for batch in Batches::new(bytes).verifying() {
        let batch = batch.unwrap();
        let mut records = batch.records(DecompressLimit::default()).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            log.push(match record.key {
                Some([0, 0, 0, 0]) => "ABORT".to_owned(),
                Some([0, 0, 0, 1]) => "COMMIT".to_owned(),
                _ => String::from_utf8(record.value.unwrap().to_vec()).unwrap(),
            });
        }
    }
    log.dedup_by(|next, last| next == last && ["ABORT", "COMMIT"].contains(&next.as_str()));
    log
}
