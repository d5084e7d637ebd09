//! The batches and requests of a program that copies a log. They are about partition 0 of a topic.

use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, WantedCopy};
use ottla_protocol::generated::append_batches::{AppendBatchesRequest, AppendBatchesResponse};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{Batches, Builder, Compression};
use ottla_protocol::wire::Records;
use ottla_storage::producers::EndMarker;
use ottla_transport::client::Client;

use crate::tests::transactions::{known, until_ok};

/// Long beyond the default retention.
pub const LONG_AGO_MS: i64 = 1_600_000_000_000;
/// The leader epoch in the source's batches.
pub const SOURCE_EPOCH: LeaderEpoch = LeaderEpoch(77);

/// The start of a log, its end, and where its oldest open transaction begins.
pub type Bounds = (i64, i64, i64);

fn one_record(builder: Builder, offset: i64, timestamp: i64, value: &[u8]) -> Vec<u8> {
    let mut builder = builder.base_offset(Offset(offset)).leader_epoch(SOURCE_EPOCH);
    builder.append(timestamp, Some(b"k"), Some(value), &[]).unwrap();
    builder.finish().unwrap()
}

pub fn dated(offset: i64, timestamp: i64, value: &[u8]) -> Vec<u8> {
    one_record(Builder::new(Compression::None), offset, timestamp, value)
}

pub fn plain(offset: i64) -> Vec<u8> {
    dated(offset, ottla_broker_clients::clock::now_ms(), b"v")
}

/// A record of an idempotent producer in epoch 5.
pub fn idempotent(offset: i64, producer: i64, sequence: i32) -> Vec<u8> {
    let builder = Builder::new(Compression::None).producer(ProducerId(producer), 5, sequence);
    one_record(builder, offset, ottla_broker_clients::clock::now_ms(), b"v")
}

/// The first record of a producer's transaction in epoch 5.
pub fn transactional(offset: i64, producer: i64) -> Vec<u8> {
    let builder = Builder::new(Compression::None).producer(ProducerId(producer), 5, 0).transactional();
    one_record(builder, offset, ottla_broker_clients::clock::now_ms(), b"v")
}

pub fn marker(offset: i64, producer: i64, is_abort: bool) -> Vec<u8> {
    let marker = EndMarker { coordinator_epoch: 90, is_abort };
    let mut batch = marker.to_batch(ProducerId(producer), 5, ottla_broker_clients::clock::now_ms());
    batch[..8].copy_from_slice(&offset.to_be_bytes());
    batch
}

/// A run that copies into a topic.
#[derive(Clone, Copy)]
pub struct TestCopy {
    pub topic_id: Uuid,
    pub epoch: i32,
}

impl TestCopy {
    pub fn alter_request(self, action: CopyAction, end_offsets: &[i64]) -> AlterCopiesRequest {
        let wanted = WantedCopy {
            topic_id: self.topic_id,
            origin: "source".into(),
            copy_epoch: self.epoch,
            end_offsets: end_offsets.to_vec(),
            partitions: 1,
            ..Default::default()
        };
        AlterCopiesRequest { action: action as i8, topics: vec![wanted], ..Default::default() }
    }

    pub fn request(self, from_offset: i64, batches: &[Vec<u8>]) -> AppendBatchesRequest {
        AppendBatchesRequest {
            topic_id: self.topic_id,
            copy_epoch: self.epoch,
            timeout_ms: 20_000,
            from_offset,
            records: Records::Bytes(batches.concat().into()),
            ..Default::default()
        }
    }

    /// Sends the batches, once.
    pub async fn try_append(
        self,
        leader: &Client,
        from: i64,
        batches: &[Vec<u8>],
    ) -> Result<Bounds, ErrorCode> {
        send(leader, &self.request(from, batches)).await
    }

    pub async fn append(self, leader: &Client, from: i64, batches: &[Vec<u8>]) -> Bounds {
        until_ok(|| self.try_append(leader, from, batches)).await
    }
}

pub async fn send(leader: &Client, request: &AppendBatchesRequest) -> Result<Bounds, ErrorCode> {
    bounds_of(&leader.call(request, 0).await.unwrap())
}

pub fn bounds_of(response: &AppendBatchesResponse) -> Result<Bounds, ErrorCode> {
    match known(response.error_code) {
        ErrorCode::None => {
            Ok((response.log_start_offset, response.log_end_offset, response.first_open_offset))
        }
        code => Err(code),
    }
}

/// A fetch of a consumer with `read_committed`.
pub fn committed_fetch(topic: &str, fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 16 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 16 << 20,
        isolation_level: 1,
        topics,
        ..Default::default()
    }
}

pub async fn read_committed(leader: &Client, topic: &str, offset: i64) -> PartitionData {
    let mut response: FetchResponse = leader.call(&committed_fetch(topic, offset, 0), 11).await.unwrap();
    response.responses.remove(0).partitions.remove(0)
}

pub fn records_of(data: &PartitionData) -> &[u8] {
    assert_eq!(known(data.error_code), ErrorCode::None);
    if let Records::Bytes(bytes) = &data.records { bytes } else { &[] }
}

/// Where the fetched batches begin.
pub fn offsets_of(data: &PartitionData) -> Vec<i64> {
    Batches::new(records_of(data)).verifying().map(|batch| batch.unwrap().header().base_offset.0).collect()
}

/// The producer and the first offset of each aborted transaction.
pub fn aborts_of(data: &PartitionData) -> Vec<(i64, i64)> {
    data.aborted_transactions.iter().flatten().map(|it| (it.producer_id, it.first_offset)).collect()
}
