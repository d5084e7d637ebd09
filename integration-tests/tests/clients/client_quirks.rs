//! Behaviour that clients rely on although the protocol's tables do not mention it. Each of these tests reproduces the
//! failure of a client.

use ottla_client_sdk::{Client, NewTopic, TopicPartition};
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, Cluster, wait_until};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::generated::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::generated::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

use crate::rd::{self, TIMEOUT, TrackedProducer};

/// READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS by Kafka's codes.
const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
/// CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS and IDEMPOTENT_WRITE.
const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;

/// librdkafka 2.16 sends three bytes after the message when it requests all topics. Kafka ignores them.
#[test]
fn bytes_behind_a_request_are_ignored() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    connection.create_topic("present", 1, &[]);
    let all_topics_as_sent = [0, 0, 0, 0, 1, 0, 0];
    let correlation = connection.send_flexible_request(ApiKey::Metadata.code(), 13, &all_topics_as_sent);
    let reply: MetadataResponse = connection.reply_to(correlation, 13);
    assert_eq!(reply.topics.len(), 1);
    assert_eq!(reply.topics[0].name.as_deref(), Some("present"));
}

/// The Java client's describeTopics fails if the eligible leader replicas are null.
#[test]
fn eligible_leader_replicas_are_lists() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    connection.create_topic("described", 2, &[]);
    let request = DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest { name: "described".into(), ..Default::default() }],
        response_partition_limit: 10,
        ..Default::default()
    };
    let reply: DescribeTopicPartitionsResponse = connection.ask(&request, 0);
    assert_eq!(reply.topics[0].topic_authorized_operations, TOPIC_OPERATIONS);
    assert_eq!(reply.topics[0].partitions.len(), 2);
    for partition in &reply.topics[0].partitions {
        assert_eq!(partition.eligible_leader_replicas, Some(Vec::new()));
        assert_eq!(partition.last_known_elr, Some(Vec::new()));
    }
}

#[test]
fn allowed_operations_are_told_to_who_asks() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    connection.create_topic("open", 1, &[]);
    for asked in [false, true] {
        let expected = |operations| if asked { operations } else { i32::MIN };
        let request =
            DescribeClusterRequest { include_cluster_authorized_operations: asked, ..Default::default() };
        let reply: DescribeClusterResponse = connection.ask(&request, 0);
        assert_eq!(reply.cluster_authorized_operations, expected(CLUSTER_OPERATIONS));
        let request = MetadataRequest {
            topics: None,
            include_cluster_authorized_operations: asked,
            include_topic_authorized_operations: asked,
            ..Default::default()
        };
        let reply: MetadataResponse = connection.ask(&request, 10);
        assert_eq!(reply.cluster_authorized_operations, expected(CLUSTER_OPERATIONS));
        assert_eq!(reply.topics[0].topic_authorized_operations, expected(TOPIC_OPERATIONS));
    }
}

/// A partition without records has no directory yet, but must be reported all the same.
#[test]
fn new_partitions_are_in_the_log_directory() {
    let broker = Broker::start_default();
    let mut connection = Connection::open(broker.address());
    connection.create_topic("fresh", 3, &[]);
    let reply: DescribeLogDirsResponse = connection.ask(&DescribeLogDirsRequest::default(), 4);
    let topic = &reply.results[0].topics[0];
    let sizes: Vec<_> = topic.partitions.iter().map(|p| (p.partition_index, p.partition_size)).collect();
    assert_eq!(sizes, [(0, 0), (1, 0), (2, 0)]);
}

/// librdkafka remembers leader epochs by topic name, and ignores metadata with a lower epoch. It would keep using the
/// old leader.
#[test]
fn who_wrote_to_a_topic_finds_the_next_one_of_that_name() {
    // Only the test creates the topic again.
    let cluster = Cluster::combined(&[("auto.create.topics.enable", "false")]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let admin = runtime.block_on(Client::connect(&cluster.bootstrap())).expect("a broker").admin();
    let on_the_first = NewTopic::new("again").assignments([vec![1]]);
    runtime.block_on(admin.create_topic(&on_the_first)).expect("created");
    let place = TopicPartition::new("again", 0);
    runtime.block_on(admin.reassign_partitions(&[(place, vec![2])])).expect("moving");
    wait_until(TIMEOUT, "the second broker to lead, in a later epoch", || {
        let topic = runtime.block_on(admin.describe_topic("again")).ok()?;
        let partition = topic.partition(0)?;
        (partition.replicas == [2] && partition.leader == Some(2) && partition.leader_epoch > 0).then_some(())
    });

    // The client must not forget the topic if it requests metadata while there is none.
    let mut sender =
        TrackedProducer::at(&cluster.bootstrap(), &[("topic.metadata.propagation.max.ms", "3600000")]);
    let records = rd::numbered(0..2, 10);
    sender.send("again", &records[0]);
    wait_until(TIMEOUT, "a record in the old topic", || (sender.acknowledged() == 1).then_some(()));
    runtime.block_on(admin.delete_topic("again")).expect("deleted");
    runtime.block_on(admin.create_topic(&on_the_first)).expect("created again");
    // A broker that has only heard of the deletion refuses the record for good.
    let mut second = Connection::open(cluster.brokers[1].socket_address());
    wait_until(TIMEOUT, "the broker that led before to know the new topic", || {
        let topic = MetadataRequestTopic { name: Some("again".into()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let reply: MetadataResponse = second.ask(&request, 12);
        (reply.topics[0].partitions.first()?.leader_id == 1).then_some(())
    });
    sender.send("again", &records[1]);
    wait_until(TIMEOUT, "a record in the new topic", || (sender.acknowledged() == 2).then_some(()));
}
