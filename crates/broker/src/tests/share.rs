//! A share consumer of partition 0 of one topic, without a group coordinator.

use std::ops::Range;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::initialize_share_group_state::{
    self as initialize, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use ottla_protocol::generated::share_acknowledge::{
    self as acknowledge, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ottla_protocol::generated::share_fetch::{
    FetchPartition, FetchTopic, PartitionData, ShareFetchRequest, ShareFetchResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Records, Str};
use ottla_transport::client::Client;

use crate::tests::transactions::{known, retried};

pub const GROUP: &str = "workers";
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// Sets the group's offset, as its coordinator would; -1 leaves it to `share.auto.offset.reset`.
pub async fn initialize(coordinator: &Client, topic_id: Uuid, state_epoch: i32, start_offset: i64) {
    let coordinator_keys = vec![format!("{GROUP}:{topic_id}:0").into()];
    let find = FindCoordinatorRequest { coordinator_keys, key_type: 2, ..Default::default() };
    let partitions = vec![initialize::PartitionData { state_epoch, start_offset, ..Default::default() }];
    let topics = vec![initialize::InitializeStateData { topic_id, partitions, ..Default::default() }];
    let request = InitializeShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
    retried(|| async {
        // This has the coordinator's topic created.
        coordinator.call::<_, FindCoordinatorResponse>(&find, 6).await.unwrap();
        let response: InitializeShareGroupStateResponse = coordinator.call(&request, 0).await.unwrap();
        known(response.results[0].partitions[0].error_code)
    })
    .await;
}

pub struct ShareConsumer {
    pub client: Client,
    pub epoch: i32,
    id: Str,
    topic_id: Uuid,
}

impl ShareConsumer {
    pub fn new(client: Client, id: &str, topic_id: Uuid) -> Self {
        Self { client, epoch: 0, id: id.into(), topic_id }
    }

    /// The session's next request.
    pub fn request(&mut self, max_records: i32, max_wait_ms: i32) -> ShareFetchRequest {
        let topic = FetchTopic {
            topic_id: self.topic_id,
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        };
        self.epoch += 1;
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch - 1,
            max_wait_ms,
            max_records,
            topics: vec![topic],
            ..Default::default()
        }
    }

    /// What is said of the partition, or the error of the request or the partition.
    pub async fn send(&self, request: &ShareFetchRequest) -> Result<PartitionData, ErrorCode> {
        let mut response: ShareFetchResponse = self.client.call(request, 2).await.unwrap();
        let data = response.responses.pop().and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
        [response.error_code, data.error_code]
            .into_iter()
            .find(|code| *code != 0)
            .map_or(Ok(data), |code| Err(known(code)))
    }

    /// Waits for records, and returns their offsets with their delivery counts.
    pub async fn fetch(&mut self, max_records: i32) -> Vec<(Range<i64>, i16)> {
        let request = self.request(max_records, 20_000);
        acquired(&self.send(&request).await.unwrap())
    }

    /// Asserts that there is nothing to get for a short time.
    pub async fn gets_nothing(&mut self) {
        let request = self.request(100, 100);
        assert_eq!(acquired(&self.send(&request).await.unwrap()), []);
    }

    /// `types` has one for all offsets, or one for each.
    pub async fn acknowledge(&mut self, offsets: Range<i64>, types: &[i8]) -> ErrorCode {
        let batch = acknowledge::AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            acknowledge_types: types.to_vec(),
            ..Default::default()
        };
        let partitions = vec![acknowledge::AcknowledgePartition {
            acknowledgement_batches: vec![batch],
            ..Default::default()
        }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: types.contains(&RENEW),
            topics: vec![acknowledge::AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.epoch += 1;
        let response: ShareAcknowledgeResponse = self.client.call(&request, 2).await.unwrap();
        known(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
    }
}

pub fn acquired(data: &PartitionData) -> Vec<(Range<i64>, i16)> {
    data.acquired_records.iter().map(|it| (it.first_offset..it.last_offset + 1, it.delivery_count)).collect()
}

/// Each record as its value and the values of its headers.
pub fn shown(records: &Records) -> Vec<String> {
    use ottla_protocol::records::{Batches, DecompressLimit};
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"-")).into_owned();
    let mut all = Vec::new();
    for batch in Batches::new(records.as_bytes().map_or(&[], |bytes| bytes)) {
        let mut records = batch.unwrap().records(DecompressLimit::NONE).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            let parts = std::iter::once(record.value).chain(record.headers().map(|header| header.value));
            all.push(parts.map(text).collect::<Vec<_>>().join(" "));
        }
    }
    all
}
