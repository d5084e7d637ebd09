//! Members of the client crate with the consumer protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client_sdk::{
    Client, ErrorCode, GroupConsumer, GroupOptions, GroupProtocol, NewTopic, Record, StartAt, TopicPartition,
};
use ottla_integration_tests::sdk::{HEARTBEAT, client, delivered, run};
use ottla_integration_tests::{Broker, BrokerOptions};

fn broker() -> Broker {
    let options = BrokerOptions::default().set("group.consumer.min.heartbeat.interval.ms", 200);
    options.set("group.consumer.heartbeat.interval.ms", 200).start()
}

pub(super) async fn create(client: &Client, topic: &str, partitions: i32) {
    client.admin().create_topic(&NewTopic::new(topic).partitions(partitions)).await.expect("created");
}

/// Writes a record to each of the partitions.
pub(super) async fn write(client: &Client, topic: &str, partitions: impl IntoIterator<Item = i32>) {
    let producer = client.producer().start().await.expect("a producer");
    let mut deliveries = Vec::new();
    for partition in partitions {
        deliveries
            .push(producer.send(Record::to(topic).partition(partition).value("v")).await.expect("queued"));
    }
    delivered(deliveries).await;
}

/// The group is named after its topic.
fn member(client: &Client, topic: &str) -> GroupOptions {
    let options = client.consumer().start_at(StartAt::Beginning).group(topic).subscribe([topic]);
    options.protocol(GroupProtocol::Consumer).heartbeat_every(HEARTBEAT)
}

/// The partitions and offsets of the next records.
async fn read(member: &mut GroupConsumer, count: usize) -> BTreeSet<(i32, i64)> {
    let mut read = BTreeSet::new();
    for _ in 0..count {
        let record = member.recv().await.expect("a record");
        read.insert((record.partition(), record.offset()));
    }
    read
}

#[test]
fn partitions_are_handed_over_without_a_record_read_twice() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "moved", 2).await;
        write(&client, "moved", [0, 1]).await;
        let options = member(&client, "moved").commit_every(Some(Duration::from_secs(3600)));
        let mut first = options.clone().start().unwrap();
        assert_eq!(read(&mut first, 2).await, [(0, 0), (1, 0)].into());

        let mut second = options.start().unwrap();
        while second.handle().assignment().is_empty() {
            // Asking for a record lets the partition go.
            assert!(tokio::time::timeout(HEARTBEAT, first.recv()).await.is_err());
        }
        let moved = second.handle().assignment()[0].partition;
        assert_eq!(first.handle().assignment(), [TopicPartition::new("moved", 1 - moved)]);
        write(&client, "moved", [0, 1]).await;
        assert_eq!(read(&mut second, 1).await, [(moved, 1)].into());
        assert_eq!(read(&mut first, 1).await, [(1 - moved, 1)].into());

        second.close().await.unwrap();
        write(&client, "moved", [0, 1]).await;
        assert_eq!(read(&mut first, 2).await, [(0, 2), (1, 2)].into());
        first.close().await.unwrap();
        client.admin().delete_group("moved").await.expect("both have left");
    });
}

#[test]
fn a_pattern_finds_topics_that_the_client_has_never_named() {
    let broker = broker();
    run(async {
        let (writer, reader) = (client(&broker.bootstrap()).await, client(&broker.bootstrap()).await);
        for topic in ["no-orders-1", "orders-1"] {
            create(&writer, topic, 1).await;
            write(&writer, topic, [0]).await;
        }
        let options = reader.consumer().start_at(StartAt::Beginning).group("pattern");
        let options = options.protocol(GroupProtocol::Consumer);
        let error = options.clone().subscribe_pattern("(").start().unwrap().recv().await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::InvalidRegularExpression), "{error}");
        let options = options.subscribe_pattern("orders-.*");
        let error = options.clone().server_assignor("none").start().unwrap().recv().await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::UnsupportedAssignor), "{error}");

        let mut member = options.server_assignor("range").start().unwrap();
        assert_eq!(member.recv().await.unwrap().topic(), "orders-1");
        assert_eq!(member.handle().assignment(), [TopicPartition::new("orders-1", 0)]);
    });
}

#[test]
fn a_static_member_returns_to_its_place() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "static", 1).await;
        write(&client, "static", [0, 0]).await;
        let options = member(&client, "static").instance_id("one");
        let mut before = options.clone().start().unwrap();
        assert_eq!(read(&mut before, 1).await, [(0, 0)].into());
        let error = options.clone().start().unwrap().recv().await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::UnreleasedInstanceId), "{error}");
        before.close().await.unwrap();
        assert_eq!(read(&mut options.start().unwrap(), 1).await, [(0, 1)].into());
    });
}

#[test]
fn a_member_that_works_for_too_long_leaves_and_comes_back() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "slow", 1).await;
        write(&client, "slow", [0]).await;
        let mut slow = member(&client, "slow").work_max(HEARTBEAT).start().unwrap();
        assert_eq!(read(&mut slow, 1).await, [(0, 0)].into());
        let mut other = member(&client, "slow").start().unwrap();
        assert_eq!(read(&mut other, 1).await, [(0, 0)].into());
        other.close().await.unwrap();
        write(&client, "slow", [0]).await;
        assert_eq!(read(&mut slow, 1).await, [(0, 1)].into());
    });
}

#[test]
fn transactions_commit_the_offsets_of_a_member() {
    let broker = broker();
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "copied", 1).await;
        write(&client, "copied", [0, 0]).await;
        let options = member(&client, "copied").commit_every(None);
        let mut first = options.clone().start().unwrap();
        let mut producer =
            client.producer().transactional("copier").offsets_of(&first).start().await.unwrap();
        assert_eq!(read(&mut first, 1).await, [(0, 0)].into());
        producer.begin().abort().await.unwrap();
        assert_eq!(read(&mut first, 1).await, [(0, 0)].into());
        producer.begin().commit().await.unwrap();
        first.close().await.unwrap();
        assert_eq!(read(&mut options.start().unwrap(), 1).await, [(0, 1)].into());
    });
}
