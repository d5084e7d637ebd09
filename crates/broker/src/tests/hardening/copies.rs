//! A topic into which another log is copied: what it takes and refuses while it is closed, and what is left of that when it is open.

mod standby;

use ottla_broker_clients::metrics::exposition;
use ottla_broker_replicas::partitions::replication::connection::{decoded, encoded};
use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::copies::group_hash;
use ottla_protocol::generated::ErrorCode::{
    CorruptMessage, InvalidRecord, NotLeaderOrFollower, OutOfOrderSequenceNumber, PolicyViolation,
    ProducerFenced, UnknownTopicId, UnknownTopicOrPartition,
};
use ottla_protocol::generated::alter_copies::AlterCopiesResponse;
use ottla_protocol::generated::append_batches::AppendBatchesRequest;
use ottla_protocol::generated::commit_copied_offsets::{
    CommitCopiedOffsetsRequest, CommitCopiedOffsetsResponse, CopiedOffset, CopiedOffsetsTopic,
};
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Batches, emptied};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_test_support::InTime as _;

use crate::tests::copies::{
    LONG_AGO_MS, TestCopy, aborts_of, bounds_of, committed_fetch, dated, idempotent, marker, offsets_of,
    plain, read_committed, records_of, send, transactional,
};
use crate::tests::hardening::support::{DEADLINE, NONE, TestBroker, batch, code, numbered_of, until};
use crate::tests::hardening::transactional_offsets::init;
use crate::tests::transactions::{known, retried};

const SETTINGS: [&str; 7] = [
    "log.dirs=/data",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "log.retention.check.interval.ms=10",
    "log.cleaner.backoff.ms=10",
    "log.cleaner.min.cleanable.ratio=0",
    "log.roll.ms=1000",
];

#[derive(Clone, Copy)]
enum End {
    Stop,
    Kill,
    PowerLoss,
}

async fn started(files: &FaultyFiles) -> TestBroker {
    TestBroker::start_with(files, &SETTINGS).await
}

impl TestBroker {
    /// Returns the run with the id and the epoch that the topic has afterwards.
    async fn alter_copy(&self, copy: TestCopy, action: CopyAction, end_offsets: &[i64]) -> TestCopy {
        let response: AlterCopiesResponse =
            self.client.call(&copy.alter_request(action, end_offsets), 0).await.unwrap();
        assert_eq!((response.error_code, response.error_message), (NONE, None));
        TestCopy { topic_id: response.topics[0].topic_id, epoch: response.topics[0].copy_epoch }
    }

    pub(super) async fn claim(&self, topic: &str) -> TestCopy {
        let topic_id = self.topic_id(topic).await;
        self.alter_copy(TestCopy { topic_id, epoch: 0 }, CopyAction::Claim, &[]).await
    }

    pub(super) async fn create_closed(&self, topic: &str, configs: &[(&str, &str)]) -> TestCopy {
        assert_eq!(self.create(topic, 1, configs).await, NONE);
        self.claim(topic).await
    }

    async fn producer_ids(&self, topic: &str) -> Vec<i64> {
        let topics =
            vec![TopicRequest { name: topic.into(), partition_indexes: vec![0], ..Default::default() }];
        let request = DescribeProducersRequest { topics, ..Default::default() };
        let response: DescribeProducersResponse = self.client.call(&request, 0).await.unwrap();
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, NONE);
        partition.active_producers.iter().map(|producer| producer.producer_id).collect()
    }

    /// After a loss of power, the files cannot be used for another restart.
    async fn restarted(self, end: End) -> Self {
        let (files, at) = (self.files.clone(), self.files.operation_count());
        self.stop().await;
        let (at, survival) = match end {
            End::Stop => (files.operation_count(), Survival::All),
            End::Kill => (at, Survival::All),
            End::PowerLoss => (at, Survival::SyncedOnly),
        };
        started(&files.crash_image(at, survival, 0)).await
    }
}

/// For the first partition of the topic t.
async fn commit_copied(broker: &TestBroker, group: &str, committed_offset: i64) -> ErrorCode {
    let partitions = vec![CopiedOffset { committed_offset, ..Default::default() }];
    let topics = vec![CopiedOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = CommitCopiedOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
    let response: CommitCopiedOffsetsResponse = broker.client.call(&request, 0).await.unwrap();
    known(response.topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_their_bytes_and_offsets_whatever_the_topic_demands() {
    let broker = started(&FaultyFiles::new()).await;
    let rules = [
        ("max.message.bytes", "70"),
        ("compression.type", "gzip"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    let (copy, client) = (broker.create_closed("t", &rules).await, &broker.client);
    assert_eq!(copy.try_append(client, 0, &[]).await, Ok((0, 0, -1)));
    let mut batches = vec![plain(100), dated(101, LONG_AGO_MS, &[7; 500]), plain(200)];
    let first = AppendBatchesRequest { log_start_offset: 90, ..copy.request(0, &batches[..2]) };
    assert_eq!(send(client, &first).await, Ok((90, 102, -1)));
    assert_eq!(copy.try_append(client, 0, &batches).await, Ok((90, 201, -1)), "what is there is skipped");
    assert_eq!(copy.try_append(client, 0, &batches).await, Ok((90, 201, -1)));
    let counted = format!("\nottla_appended_bytes_total {}\n", batches.concat().len());
    let metrics = exposition::text(&broker.shell.metrics);
    assert!(metrics.contains(&counted), "{metrics}");
    for batch in &mut batches {
        batch[12..16].copy_from_slice(&1_i32.to_be_bytes());
    }
    let mut read = Vec::new();
    for _ in &batches {
        let next = Batches::new(&read).flatten().last();
        let next = next.map_or(90, |batch| batch.header().next_offset().0);
        read.extend(records_of(&broker.fetch("t", next).await).to_vec());
    }
    assert_eq!(read, batches.concat(), "only the leader epoch is the target's");

    let mut damaged = plain(202);
    *damaged.last_mut().unwrap() ^= 1;
    for (request, expected) in [
        (copy.request(202, &[plain(202)]), OutOfOrderSequenceNumber),
        (copy.request(201, &[plain(201), damaged]), CorruptMessage),
        (copy.request(201, &[plain(201), plain(202)[..30].to_vec()]), CorruptMessage),
        (copy.request(201, &[plain(203), plain(202)]), InvalidRecord),
        (copy.request(201, &[plain(i64::MAX)]), InvalidRecord),
        (AppendBatchesRequest { partition_index: 1, ..copy.request(0, &[]) }, UnknownTopicOrPartition),
        (AppendBatchesRequest { topic_id: Uuid([7; 16]), ..copy.request(0, &[]) }, UnknownTopicId),
    ] {
        assert_eq!(send(client, &request).await, Err(expected));
        assert_eq!(copy.try_append(client, 0, &[]).await, Ok((90, 201, -1)), "after {expected:?}");
    }

    let last =
        emptied(&BatchHeader { base_offset: Offset(299), last_offset_delta: 0, ..BatchHeader::default() })
            .encode()
            .to_vec();
    let request = AppendBatchesRequest { log_start_offset: 150, ..copy.request(201, &[last]) };
    assert_eq!(send(client, &request).await, Ok((150, 300, -1)));
    let broker = broker.restarted(End::PowerLoss).await;
    assert_eq!(broker.bounds("t").await, (150, 300));
    assert_eq!(broker.delete_records("t", 200).await.0, code(PolicyViolation), "it is still closed");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_appended_in_order() {
    let broker = started(&FaultyFiles::new()).await;
    let copy = broker.create_closed("t", &[]).await;
    let mut pending = Vec::new();
    for index in 0..40 {
        let value = vec![7; if index % 8 == 0 { 2 << 20 } else { 1 }];
        let body =
            encoded(&copy.request(2 * index, &[dated(2 * index + 1, LONG_AGO_MS, &value)]), 0).unwrap();
        pending.push((index, broker.client.send(ApiKey::AppendBatches, 0, &body).await.unwrap()));
    }
    for (index, response) in pending {
        let response = decoded(response.await.unwrap(), ApiKey::AppendBatches, 0).unwrap();
        assert_eq!(bounds_of(&response), Ok((0, 2 * index + 2, -1)));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_latest_claim_of_a_closed_topic_appends() {
    let broker = started(&FaultyFiles::new()).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    let (client, topic_id) = (&broker.client, broker.topic_id("t").await);
    let append = async |copy: TestCopy| copy.try_append(client, 0, &[plain(0)]).await;
    assert_eq!(append(TestCopy { topic_id, epoch: 1 }).await, Err(NotLeaderOrFollower));
    let released = broker.claim("t").await;
    broker.alter_copy(released, CopyAction::Release, &[]).await;
    assert_eq!(append(released).await, Err(ProducerFenced));
    let (earlier, latest) = (broker.claim("t").await, broker.claim("t").await);
    assert_eq!(append(earlier).await, Err(ProducerFenced));
    assert_eq!(append(TestCopy { epoch: latest.epoch + 1, ..latest }).await, Err(NotLeaderOrFollower));
    assert_eq!(append(latest).await, Ok((0, 1, -1)));
    broker.alter_copy(latest, CopyAction::Open, &[1]).await;
    assert_eq!(append(latest).await, Err(ProducerFenced));
    // A failback may reach this broker before the metadata with its claim does.
    assert_eq!(append(TestCopy { epoch: latest.epoch + 1, ..latest }).await, Err(NotLeaderOrFollower));
    assert_eq!(broker.produce("t", batch(1), -1).await, (NONE, 1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_can_neither_write_to_a_closed_topic_nor_end_its_transactions() {
    let broker = started(&FaultyFiles::new()).await;
    let (copy, client) = (broker.create_closed("t", &[]).await, &broker.client);
    let producer = init(&broker).await;
    let id = producer.producer.id.0;
    assert_eq!(copy.append(client, 0, &[plain(0), transactional(1, id)]).await, (0, 2, 1));
    let refused = async |request: &ProduceRequest, version| {
        let response: ProduceResponse = client.call(request, version).await.unwrap();
        let answer = &response.responses[0].partition_responses[0];
        assert_eq!(known(answer.error_code), PolicyViolation, "version {version}");
        let text = answer.error_message.as_deref().unwrap_or_default();
        assert!(version < 8 || text.contains("copied") && text.contains("--finish"), "{version}: {text}");
    };
    retried(|| producer.add(client, "t")).await;
    for version in 3..=13 {
        let mut request = producer.request("t", 0, "v");
        if version == 13 {
            request.topic_data[0].name = Default::default();
            request.topic_data[0].topic_id = copy.topic_id;
        }
        refused(&request, version).await;
        for (acks, batch) in [(1, batch(1)), (-1, numbered_of(7, 0))] {
            let data = PartitionProduceData { records: Records::Bytes(batch.into()), ..Default::default() };
            let topic = TopicProduceData { partition_data: vec![data], ..request.topic_data[0].clone() };
            refused(&ProduceRequest { acks, topic_data: vec![topic], ..Default::default() }, version).await;
        }
    }
    assert_eq!(broker.delete_records("t", 1).await.0, code(PolicyViolation));
    assert_eq!(broker.producer_ids("t").await, [0; 0], "no tool finds a transaction that hangs");
    // The next transaction can begin only when the markers of the aborted one count as written.
    let next = producer.end(client, false).await;
    retried(|| next.add(client, "t")).await;
    assert_eq!(copy.append(client, 0, &[]).await, (0, 2, 1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_marker_wakes_consumers_that_wait_for_it() {
    let broker = started(&FaultyFiles::new()).await;
    let (copy, client) = (broker.create_closed("t", &[]).await, &broker.client);
    let open = [transactional(0, 7), transactional(1, 8), marker(2, 8, true), plain(3)];
    assert_eq!(copy.append(client, 0, &open).await, (0, 4, 0));
    assert_eq!(offsets_of(&read_committed(client, "t", 0).await), [0; 0]);
    let fetch = encoded(&committed_fetch("t", 0, 600_000), 11).unwrap();
    let waiting = client.send(ApiKey::Fetch, 11, &fetch).await.unwrap();
    // On the same connection, so that the fetch waits when the marker comes.
    let commit = encoded(&copy.request(4, &[marker(4, 7, false)]), 0).unwrap();
    let _appended = client.send(ApiKey::AppendBatches, 0, &commit).await.unwrap();
    let frame = tokio::time::timeout(DEADLINE, waiting).await.in_time("an answer").unwrap();
    let response: FetchResponse = decoded(frame, ApiKey::Fetch, 11).unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!((data.last_stable_offset, offsets_of(data)[0], aborts_of(data)), (5, 0, vec![(8, 1)]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_until_the_topic_is_opened_and_compaction_does_not() {
    let broker = started(&FaultyFiles::new()).await;
    // Each is in a segment of its own.
    let batches: Vec<_> = (0..4).map(|offset| dated(offset, LONG_AGO_MS + 60_000 * offset, b"v")).collect();
    let mut copies = Vec::new();
    for (topic, policy) in [("first", "delete"), ("second", "delete"), ("compacted", "compact,delete")] {
        let copy = broker.create_closed(topic, &[("cleanup.policy", policy)]).await;
        for (from, batch) in (0..).zip(batches.chunks(1)) {
            copy.append(&broker.client, from, batch).await;
        }
        copies.push((topic, copy));
    }
    let broker = broker.restarted(End::Stop).await;
    let has_first = async |topic: &str| offsets_of(&broker.fetch(topic, 0).await).first() == Some(&0);
    // This opens the logs, which the cleaner needs.
    assert!(has_first("second").await);
    until("compaction", async || !has_first("compacted").await).await;
    for (topic, copy) in copies {
        assert_eq!(broker.bounds(topic).await, (0, 4), "{topic}");
        broker.alter_copy(copy, CopyAction::Open, &[4]).await;
        until("retention", async || broker.bounds(topic).await == (4, 4)).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sources_producers_are_forgotten_and_its_aborts_are_not() {
    let mut broker = started(&FaultyFiles::new()).await;
    let copy = broker.create_closed("t", &[]).await;
    let mut batches: Vec<_> = (0..4).map(|index| idempotent(index, 10 + index, 0)).collect();
    batches.extend([transactional(4, 8), marker(5, 8, true)]);
    assert_eq!(copy.append(&broker.client, 0, &batches).await, (0, 6, -1));
    broker.alter_copy(copy, CopyAction::Open, &[6]).await;
    let own = [10, 11, 12, 13].map(|producer| numbered_of(producer, 0));
    for (index, end) in (0..).zip([Some(End::Kill), Some(End::Stop), Some(End::PowerLoss), None]) {
        // The source's producer of that id has a higher epoch.
        for (earlier, batch) in (0..=index).zip(&own) {
            let produced = broker.produce("t", batch.clone(), -1).await;
            assert_eq!(produced, (NONE, 6 + earlier), "round {index}");
        }
        assert_eq!(broker.producer_ids("t").await.len(), usize::try_from(index + 1).unwrap());
        assert_eq!(aborts_of(&read_committed(&broker.client, "t", 4).await), [(8, 4)], "round {index}");
        if let Some(end) = end {
            broker = broker.restarted(end).await;
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_position_never_replaces_that_of_a_client() {
    let broker = started(&FaultyFiles::new()).await;
    let copy = broker.create_closed("t", &[]).await;
    for group in ["idle", "switched"] {
        retried(|| commit_copied(&broker, group, 5)).await;
    }
    assert_eq!(broker.commit("switched", "t", 6).await, NONE);
    let broker = broker.restarted(End::PowerLoss).await;
    for (group, expected) in [("idle", 9), ("switched", 6)] {
        retried(|| commit_copied(&broker, group, 9)).await;
        let position = broker.fetch_group(group, "t").await.1.unwrap();
        assert_eq!((position.committed_offset, position.committed_leader_epoch), (expected, -1), "{group}");
    }
    broker.alter_copy(copy, CopyAction::Open, &[0]).await;
    assert_eq!(commit_copied(&broker, "idle", 12).await, PolicyViolation);
    assert_eq!(broker.committed("idle", "t").await, 9);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_group_gets_an_error_that_its_version_retries() {
    let broker = started(&FaultyFiles::new()).await;
    let mut claim = broker.create_closed("t", &[]).await.alter_request(CopyAction::Claim, &[]);
    claim.topics[0].pending_groups = vec![group_hash("g")];
    let claimed: AlterCopiesResponse = broker.client.call(&claim, 0).await.unwrap();
    assert!(claimed.topics[0].has_pending_groups);
    let broker = broker.restarted(End::Kill).await;
    retried(|| commit_copied(&broker, "g", 0)).await;
    let topic =
        OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let [loading, unstable] =
        [ErrorCode::CoordinatorLoadInProgress, ErrorCode::UnstableOffsetCommit].map(ErrorCode::code);
    for (version, is_named, expected) in [
        (1, true, [NONE, loading]),
        (6, true, [loading; 2]),
        (7, true, [NONE, unstable]),
        (7, false, [NONE; 2]),
    ] {
        let topics = is_named.then(|| vec![topic.clone()]);
        let request = OffsetFetchRequest { group_id: "g".into(), topics, ..Default::default() };
        let response: OffsetFetchResponse = broker.client.call(&request, version).await.unwrap();
        assert_eq!([response.error_code, response.topics[0].partitions[0].error_code], expected, "{version}");
    }
    broker.stop().await;
}
