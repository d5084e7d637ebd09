//! Sends every version of every API that the broker advertises. Each reply has to decode to its last byte, and to have
//! the right content.

mod administration;
mod consumer_groups;
mod copies;
mod groups;
mod relay;
mod share_fetch;
mod share_groups;
mod streams_groups;
mod transactions;

use std::collections::BTreeMap;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::{self, Topic};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, BrokerOptions, wire};
use ottla_protocol::generated::alter_configs::{self, AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};
use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::generated::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use ottla_protocol::generated::delete_topics::{DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::generated::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use ottla_protocol::generated::incremental_alter_configs::{
    self, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::generated::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::Message;

/// The APIs that must be served: key, first and last advertised version.
const SERVED: &[(i16, i16, i16)] = &[
    (0, 0, 13),
    (1, 4, 18),
    (2, 1, 11),
    (3, 0, 13),
    (8, 2, 10),
    (9, 1, 10),
    (10, 0, 6),
    (11, 0, 9),
    (12, 0, 4),
    (13, 0, 5),
    (14, 0, 5),
    (15, 0, 6),
    (16, 0, 5),
    (17, 0, 1),
    (18, 0, 5),
    (19, 2, 7),
    (20, 1, 6),
    (21, 0, 2),
    (22, 0, 5),
    (23, 2, 4),
    (24, 0, 5),
    (25, 0, 4),
    (26, 0, 5),
    (27, 1, 2),
    (28, 0, 6),
    (29, 1, 3),
    (30, 1, 3),
    (31, 1, 3),
    (32, 1, 4),
    (33, 0, 2),
    (34, 1, 2),
    (35, 1, 5),
    (36, 0, 2),
    (37, 0, 3),
    (42, 0, 3),
    (43, 0, 2),
    (44, 0, 1),
    (45, 0, 1),
    (46, 0, 0),
    (47, 0, 0),
    (48, 0, 1),
    (49, 0, 1),
    (50, 0, 0),
    (51, 0, 0),
    (55, 0, 2),
    (57, 0, 2),
    (60, 0, 2),
    (61, 0, 0),
    (64, 0, 0),
    (65, 0, 0),
    (66, 0, 2),
    (68, 0, 1),
    (69, 0, 1),
    (74, 0, 1),
    (75, 0, 0),
    (76, 1, 1),
    (77, 1, 1),
    (78, 1, 2),
    (79, 1, 2),
    (80, 0, 1),
    (81, 0, 0),
    (83, 0, 0),
    (84, 0, 0),
    (85, 0, 1),
    (86, 0, 0),
    (87, 0, 1),
    (88, 0, 1),
    (89, 0, 1),
    (90, 0, 1),
    (91, 0, 0),
    (92, 0, 0),
    (1000, 0, 1),
    (1010, 0, 0),
    (1011, 0, 0),
    (1012, 0, 0),
    (1013, 0, 0),
    (1014, 0, 0),
    (1015, 0, 0),
    (1016, 0, 0),
    (1017, 0, 0),
    (1018, 0, 0),
    (1020, 0, 0),
    (1021, 0, 0),
    (1022, 0, 0),
];

const T0: i64 = 1_700_000_000_000;

/// A broker, a connection, and which versions of which API have been tried.
struct Fixture {
    broker: Broker,
    connection: Connection,
    advertised: BTreeMap<i16, (i16, i16)>,
    tried: BTreeMap<i16, (i16, i16)>,
}

impl Fixture {
    fn new() -> Fixture {
        let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
        let mut connection = Connection::open(broker.address());
        let reply: ApiVersionsResponse = connection.ask(&ApiVersionsRequest::default(), 0);
        let advertised =
            reply.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        Fixture { broker, connection, advertised, tried: BTreeMap::new() }
    }

    /// Sends `request(version)` in every advertised version that has a reply, and passes each reply to `check`.
    fn each<Q: Message, R: Message>(&mut self, request: impl Fn(i16) -> Q, check: impl Fn(i16, R)) {
        let key = Q::KEY.expect("a request has a key");
        let (first, last) = self.advertised[&key];
        for version in first.max(Q::VERSIONS.0)..=last {
            let reply = self.connection.ask(&request(version), version);
            check(version, reply);
        }
        self.tried.insert(key, (first, last));
    }
}

#[test]
fn every_advertised_version_is_served() {
    let mut fixture = Fixture::new();
    let wanted: BTreeMap<i16, (i16, i16)> =
        SERVED.iter().map(|(key, first, last)| (*key, (*first, *last))).collect();
    assert_eq!(fixture.advertised, wanted);
    let topic = fixture.connection.create_topic("versions", 3, &[]);
    discovery(&mut fixture, &topic);
    data(&mut fixture, &topic);
    produce_below_3_is_refused(&mut fixture);
    offsets(&mut fixture, &topic);
    records_and_producers(&mut fixture, &topic);
    topics(&mut fixture);
    configs(&mut fixture);
    cluster(&mut fixture, &topic);
    groups::groups(&mut fixture, &topic);
    consumer_groups::consumer_groups(&mut fixture, &topic);
    streams_groups::streams_groups(&mut fixture, &topic);
    share_groups::share_groups(&mut fixture, &topic);
    administration::administration(&mut fixture, &topic);
    copies::copies(&mut fixture);
    relay::relay(&mut fixture);
    transactions::transactions(&mut fixture);
    share_fetch::share_fetch(&mut fixture, &topic);
    assert_eq!(fixture.tried, wanted, "each advertised API was tried in each version");
}

fn discovery(fixture: &mut Fixture, topic: &Topic) {
    fixture.each(
        |version| {
            let mut request = ApiVersionsRequest::default();
            if version >= 3 {
                request.client_software_name = "versions".into();
                request.client_software_version = "1".into();
            }
            request
        },
        |version, reply: ApiVersionsResponse| {
            assert_eq!((reply.error_code, reply.api_keys.len()), (0, SERVED.len()), "{version}");
        },
    );
    fixture.each(
        |_| {
            let asked = MetadataRequestTopic { name: Some(topic.name.as_str().into()), ..Default::default() };
            MetadataRequest {
                topics: Some(vec![asked]),
                allow_auto_topic_creation: true,
                ..Default::default()
            }
        },
        |version, reply: MetadataResponse| {
            assert_eq!(reply.topics.len(), 1, "{version}");
            assert_eq!((reply.topics[0].error_code, reply.topics[0].partitions.len()), (0, 3), "{version}");
            assert_eq!(reply.brokers.len(), 1, "{version}");
        },
    );
    // An empty list requests all topics in the first version, and none in later ones.
    for (version, count) in [(0, 1), (1, 0)] {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let reply: MetadataResponse = fixture.connection.ask(&request, version);
        assert_eq!(reply.topics.len(), count, "{version}");
    }
}

/// Produce in each version, then Fetch in each version what Produce wrote.
fn data(fixture: &mut Fixture, topic: &Topic) {
    let batch = Batch::of(&[b"one", b"two"], T0).encode();
    let (_, last) = fixture.advertised[&0];
    for (written, version) in (3..=last).enumerate() {
        let reply = fixture.connection.produce(topic, &batch, version);
        let base = 2 * i64::try_from(written).expect("small");
        assert_eq!((reply.error_code, reply.base_offset), (0, base), "Produce {version}");
    }
    fixture.tried.insert(0, fixture.advertised[&0]);
    let end = 2 * i64::from(last - 2);
    let (first, last) = fixture.advertised[&1];
    for version in first..=last {
        let data = fixture.connection.fetch(topic, 2, version);
        assert_eq!((data.error_code, data.high_watermark), (0, end), "Fetch {version}");
        let records = requests::records(&data);
        assert_eq!(records[..8], 2_i64.to_be_bytes(), "Fetch {version}: the base offset of the first batch");
        // After base offset, length, leader epoch and magic, the bytes are as the producer sent them.
        assert_eq!(records[17..batch.len()], batch[17..], "Fetch {version}");
    }
    fixture.tried.insert(1, (first, last));
}

/// librdkafka expects version 0 to be advertised, but versions 0 to 2 lack batches of format 2.
fn produce_below_3_is_refused(fixture: &mut Fixture) {
    let batch = Batch::of(&[b"old"], T0).encode();
    for version in 0..=2 {
        let mut body = Vec::new();
        body.extend(1_i16.to_be_bytes());
        body.extend(1_000_i32.to_be_bytes());
        body.extend(1_i32.to_be_bytes());
        wire::string(&mut body, "versions");
        body.extend(1_i32.to_be_bytes());
        body.extend(0_i32.to_be_bytes());
        body.extend(u32::try_from(batch.len()).expect("small").to_be_bytes());
        body.extend(&batch);
        let reply = fixture.connection.call(ApiKey::Produce.code(), version, &body);
        // One topic, its name, one partition, its index, then the error code.
        let at = 4 + 2 + "versions".len() + 4 + 4;
        assert_eq!(
            reply[at..at + 2],
            ErrorCode::UnsupportedVersion.code().to_be_bytes(),
            "Produce {version}"
        );
    }
}

fn offsets(fixture: &mut Fixture, topic: &Topic) {
    // What is asked for, since which version, and the answer; there is no remote storage.
    let asked = [
        (-2, 0, 0),
        (-1, 0, 22),
        (T0, 0, 0),
        (T0 + 1, 0, -1),
        (-3, 7, 0),
        (-4, 8, 0),
        (-5, 9, -1),
        (-6, 11, -1),
    ];
    for (timestamp, since, offset) in asked.into_iter().chain([(-7, i16::MAX, -1)]) {
        fixture.each(
            |_| {
                let partition = ListOffsetsPartition {
                    partition_index: 0,
                    current_leader_epoch: -1,
                    timestamp,
                    ..Default::default()
                };
                let asked = ListOffsetsTopic {
                    name: topic.name.as_str().into(),
                    partitions: vec![partition],
                    ..Default::default()
                };
                ListOffsetsRequest { replica_id: -1, topics: vec![asked], ..Default::default() }
            },
            |version, reply: ListOffsetsResponse| {
                let partition = &reply.topics[0].partitions[0];
                let unknown = (ErrorCode::UnsupportedVersion.code(), -1);
                let wanted = if version < since { unknown } else { (0, offset) };
                assert_eq!((partition.error_code, partition.offset), wanted, "{timestamp} in {version}");
            },
        );
    }
    fixture.each(
        |_| {
            let partition = OffsetForLeaderPartition {
                partition: 0,
                current_leader_epoch: -1,
                leader_epoch: 0,
                ..Default::default()
            };
            let asked = OffsetForLeaderTopic {
                topic: topic.name.as_str().into(),
                partitions: vec![partition],
                ..Default::default()
            };
            OffsetForLeaderEpochRequest { topics: vec![asked], ..Default::default() }
        },
        |version, reply: OffsetForLeaderEpochResponse| {
            let partition = &reply.topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.end_offset), (0, 22), "{version}");
        },
    );
}

fn records_and_producers(fixture: &mut Fixture, topic: &Topic) {
    fixture.each(
        |_| {
            let partition = DeleteRecordsPartition { partition_index: 0, offset: 4, ..Default::default() };
            let asked = DeleteRecordsTopic {
                name: topic.name.as_str().into(),
                partitions: vec![partition],
                ..Default::default()
            };
            DeleteRecordsRequest { topics: vec![asked], timeout_ms: 10_000, ..Default::default() }
        },
        |version, reply: DeleteRecordsResponse| {
            let partition = &reply.topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.low_watermark), (0, 4), "{version}");
        },
    );
    fixture.each(
        |_| InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..Default::default()
        },
        |version, reply: InitProducerIdResponse| {
            assert_eq!((reply.error_code, reply.producer_epoch), (0, 0), "{version}");
            assert!(reply.producer_id >= 0, "{version}");
        },
    );
}

fn topics(fixture: &mut Fixture) {
    fixture.each(
        |version| {
            let topic = CreatableTopic {
                name: format!("made-{version}").as_str().into(),
                num_partitions: 2,
                replication_factor: 1,
                ..Default::default()
            };
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() }
        },
        |version, reply: CreateTopicsResponse| {
            assert_eq!(reply.topics[0].error_code, 0, "{version}: {:?}", reply.topics[0].error_message);
        },
    );
    fixture.each(
        |version| {
            let topic = CreatePartitionsTopic {
                name: "made-2".into(),
                count: 3 + i32::from(version),
                ..Default::default()
            };
            CreatePartitionsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() }
        },
        |version, reply: CreatePartitionsResponse| {
            assert_eq!(reply.results[0].error_code, 0, "{version}: {:?}", reply.results[0].error_message);
        },
    );
    fixture.each(
        |version| {
            // Six versions of DeleteTopics delete the six created topics.
            let name = format!("made-{}", version + 1);
            let mut request = DeleteTopicsRequest { timeout_ms: 10_000, ..Default::default() };
            if version >= 6 {
                request.topics =
                    vec![DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() }];
            } else {
                request.topic_names = vec![name.as_str().into()];
            }
            request
        },
        |version, reply: DeleteTopicsResponse| {
            assert_eq!(reply.responses[0].error_code, 0, "{version}");
        },
    );
}

fn configs(fixture: &mut Fixture) {
    const TOPIC: i8 = 2;
    fixture.each(
        |_| {
            let asked = DescribeConfigsResource {
                resource_type: TOPIC,
                resource_name: "versions".into(),
                configuration_keys: None,
                ..Default::default()
            };
            DescribeConfigsRequest { resources: vec![asked], ..Default::default() }
        },
        |version, reply: DescribeConfigsResponse| {
            assert_eq!(reply.results[0].error_code, 0, "{version}");
            assert!(reply.results[0].configs.len() > 20, "{version}: {}", reply.results[0].configs.len());
        },
    );
    fixture.each(
        |_| {
            let config = alter_configs::AlterableConfig {
                name: "segment.ms".into(),
                value: Some("1000000".into()),
                ..Default::default()
            };
            let resource = alter_configs::AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: "versions".into(),
                configs: vec![config],
                ..Default::default()
            };
            AlterConfigsRequest { resources: vec![resource], ..Default::default() }
        },
        |version, reply: AlterConfigsResponse| {
            assert_eq!(reply.responses[0].error_code, 0, "{version}: {:?}", reply.responses[0].error_message);
        },
    );
    fixture.each(
        |_| {
            let config = incremental_alter_configs::AlterableConfig {
                name: "segment.ms".into(),
                config_operation: 1,
                ..Default::default()
            };
            let resource = incremental_alter_configs::AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: "versions".into(),
                configs: vec![config],
                ..Default::default()
            };
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
        },
        |version, reply: IncrementalAlterConfigsResponse| {
            assert_eq!(reply.responses[0].error_code, 0, "{version}: {:?}", reply.responses[0].error_message);
        },
    );
}

fn cluster(fixture: &mut Fixture, topic: &Topic) {
    fixture.each(
        |_| DescribeClusterRequest::default(),
        |version, reply: DescribeClusterResponse| {
            assert_eq!((reply.error_code, reply.brokers.len()), (0, 1), "{version}");
            assert!(!reply.cluster_id.is_empty(), "{version}");
        },
    );
    let path = fixture.broker.directory().display().to_string();
    fixture.each(
        |_| {
            let (name, partitions) = (topic.name.as_str().into(), vec![0, 1, 99]);
            let topics = vec![AlterReplicaLogDirTopic { name, partitions, ..Default::default() }];
            let dirs = vec![AlterReplicaLogDir { path: path.as_str().into(), topics, ..Default::default() }];
            AlterReplicaLogDirsRequest { dirs, ..Default::default() }
        },
        |version, reply: AlterReplicaLogDirsResponse| {
            let codes: Vec<_> = reply.results[0].partitions.iter().map(|it| it.error_code).collect();
            assert_eq!(codes, [0, 0, ErrorCode::UnknownTopicOrPartition.code()], "{version}");
        },
    );
    fixture.each(
        |_| DescribeLogDirsRequest { topics: None, ..Default::default() },
        |version, reply: DescribeLogDirsResponse| {
            assert_eq!(reply.results[0].error_code, 0, "{version}");
            let named = reply.results[0].topics.iter().find(|found| *found.name == *topic.name);
            assert!(named.is_some_and(|found| found.partitions[0].partition_size > 0), "{version}");
        },
    );
    fixture.each(
        |_| {
            let asked = TopicRequest { name: topic.name.as_str().into(), ..Default::default() };
            DescribeTopicPartitionsRequest {
                topics: vec![asked],
                response_partition_limit: 2,
                ..Default::default()
            }
        },
        |version, reply: DescribeTopicPartitionsResponse| {
            assert_eq!((reply.topics[0].error_code, reply.topics[0].partitions.len()), (0, 2), "{version}");
            let next = reply.next_cursor.expect("a third partition is left");
            assert_eq!(next.partition_index, 2, "{version}");
        },
    );
}

/// A client that is newer than the broker learns from a reply of version 0 which versions of ApiVersions are served
/// (KIP-511).
#[test]
fn api_versions_too_new_is_answered_in_version_0() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let body = [2, b'n', 2, b'1', 0];
    let correlation = connection.send_flexible_request(ApiKey::ApiVersions.code(), 99, &body);
    let reply: ApiVersionsResponse = connection.reply_to(correlation, 0);
    assert_eq!(reply.error_code, ErrorCode::UnsupportedVersion.code());
    let ranges: Vec<_> =
        reply.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
    assert_eq!(ranges, [(18, 0, 5)]);
    let reply: ApiVersionsResponse = connection.ask(&ApiVersionsRequest::default(), 0);
    assert_eq!(reply.error_code, 0, "the connection goes on");
}

/// Pipelined requests take effect and are answered in order, even if an earlier one waits.
#[test]
fn replies_leave_in_order() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    let topic = connection.create_topic("order", 1, &[]);
    let waiting = connection.send_typed(&requests::fetch_request(&topic, 0, 0, 12), 12);
    let versions = connection.send_typed(&ApiVersionsRequest::default(), 0);
    let batch = Batch::of(&[b"behind the fetch"], T0).encode();
    let produced = connection.send_typed(&requests::produce_request(&topic, &batch, -1, 9), 9);
    let fetched: ottla_protocol::generated::fetch::FetchResponse = connection.reply_to(waiting, 12);
    assert!(
        requests::records(&fetched.responses[0].partitions[0]).is_empty(),
        "a fetch does not see what is sent behind it"
    );
    let _: ApiVersionsResponse = connection.reply_to(versions, 0);
    let _: ottla_protocol::generated::produce::ProduceResponse = connection.reply_to(produced, 9);
}

#[test]
fn a_client_that_is_too_old_is_named_in_the_log() {
    let broker = Broker::start_default();
    let topic = Connection::open(broker.address()).create_topic("old", 1, &[]);
    let send = |client_id: &str, key: ApiKey, version: i16, body: &[u8]| {
        let mut frame = [&key.code().to_be_bytes()[..], &version.to_be_bytes(), &[0; 4]].concat();
        wire::string(&mut frame, client_id);
        frame.extend(body);
        let mut connection = Connection::open(broker.address());
        connection.send_frame(&frame);
        // The line is written before the reply, or before the connection is closed.
        connection.receive();
    };
    let produce = |magic| {
        let batch = Batch { magic, ..Batch::of(&[b"old"], T0) }.encode();
        let mut writer = ottla_protocol::wire::Writer::with_capacity(256);
        requests::produce_request(&topic, &batch, 1, 3).write(&mut writer, 3);
        writer.finish_bytes().expect("a request")
    };
    for _ in 0..3 {
        // The same without the transactional id.
        send("Telegraf", ApiKey::Produce, 2, &produce(1)[2..]);
    }
    send("sarama\x1b[2J\nforged", ApiKey::Fetch, 3, &[]);
    send("offsets", ApiKey::ListOffsets, 0, &[]);
    send("format", ApiKey::Produce, 3, &produce(1));
    send("current", ApiKey::Produce, 3, &produce(2));
    send("future", ApiKey::Fetch, 99, &[0]);
    let log = broker.log_text();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("protocol is too old")).collect();
    let expected = [
        ("Telegraf", "Produce version 2"),
        ("sarama [2J forged", "Fetch version 3"),
        ("offsets", "ListOffsets version 0"),
        ("format", "messages in format 1"),
    ];
    assert_eq!(lines.len(), expected.len(), "{log}");
    for (line, (id, sent)) in lines.iter().zip(expected) {
        assert!([id, sent, "127.0.0.1:", "2.1.0"].iter().all(|part| line.contains(part)), "{line}");
    }
}
