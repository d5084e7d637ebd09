//! The client crate against librdkafka's mock cluster: an independent implementation, which can return errors on
//! demand.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client_sdk::{Position, Record, StartAt};
use rdkafka::mocking::{MockCluster, MockCoordinator};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::{HEARTBEAT, SESSION, client, delivered, run, take};

#[test]
fn the_mock_cluster_is_served_and_its_leaders_are_followed() {
    let cluster = MockCluster::new(3).expect("a mock cluster");
    cluster.create_topic("mocked", 4, 3).expect("a topic");
    run(async {
        let client = client(&cluster.bootstrap_servers()).await;
        let producer = client.producer().start().await.expect("a producer");
        for round in 0..6 {
            for partition in 0..4 {
                cluster
                    .partition_leader("mocked", partition, Some((round + partition) % 3 + 1))
                    .expect("a leader");
            }
            let mut deliveries = Vec::new();
            for i in 0..100 {
                let value = i.to_string();
                let record = Record::to("mocked").partition(i % 4).value(&value);
                deliveries.push(producer.send(record).await.expect("queued"));
            }
            delivered(deliveries).await;
        }
        let mut consumer = client.consumer().start().expect("a consumer");
        consumer.assign_topic("mocked", Position::Beginning).await.expect("the topic");
        let mut counts = BTreeMap::new();
        for record in take(&mut consumer, 600).await {
            let next = counts.entry(record.partition()).or_insert(0);
            assert_eq!(record.offset(), *next);
            *next += 1;
        }
    });
}

/// Requests fail with retriable errors, and connections break: all records are still written and read once and in
/// order.
#[test]
fn what_can_be_retried_is_retried() {
    use RDKafkaRespErr::{
        RD_KAFKA_RESP_ERR__TRANSPORT as BROKEN, RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE as NO_LEADER,
        RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS as TOO_FEW,
        RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION as MOVED, RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT as LATE,
    };
    let cluster = MockCluster::new(3).expect("a mock cluster");
    cluster.create_topic("troubled", 2, 3).expect("a topic");
    run(async {
        let client = client(&cluster.bootstrap_servers()).await;
        let producer = client.producer().linger(Duration::ZERO).start().await.expect("a producer");
        cluster.request_errors(RDKafkaApiKey::Produce, &[MOVED, TOO_FEW, BROKEN, LATE, NO_LEADER]);
        cluster.request_errors(RDKafkaApiKey::Metadata, &[BROKEN]);
        for i in 0..50 {
            let value = i.to_string();
            let record = Record::to("troubled").partition(i % 2).value(&value);
            producer.send(record).await.expect("queued").await.expect("written in the end");
        }
        cluster.request_errors(RDKafkaApiKey::ListOffsets, &[MOVED, BROKEN]);
        cluster.request_errors(RDKafkaApiKey::Fetch, &[MOVED, BROKEN, NO_LEADER]);
        let mut consumer = client.consumer().start().expect("a consumer");
        consumer.assign_topic("troubled", Position::Beginning).await.expect("the topic");
        let mut values = [Vec::new(), Vec::new()];
        for record in take(&mut consumer, 50).await {
            let value = String::from_utf8_lossy(record.value().expect("a value")).into_owned();
            values[record.partition() as usize].push(value.parse::<i32>().expect("a number"));
        }
        assert_eq!(values, [0, 1].map(|first| (first..50).step_by(2).collect::<Vec<_>>()));
    });
}

/// The group's coordinator moves to another broker.
#[test]
fn a_member_follows_its_coordinator() {
    let cluster = MockCluster::new(3).expect("a mock cluster");
    cluster.create_topic("followed", 1, 3).expect("a topic");
    cluster.partition_leader("followed", 0, Some(1)).expect("a leader");
    let coordinated_by = |broker| {
        let group = MockCoordinator::Group("followers".to_owned());
        cluster.coordinator(group, broker).expect("a coordinator");
    };
    coordinated_by(2);
    run(async {
        let client = client(&cluster.bootstrap_servers()).await;
        let producer = client.producer().start().await.expect("a producer");
        let options =
            client.consumer().start_at(StartAt::Beginning).group("followers").subscribe(["followed"]);
        let mut member = options.session_max(SESSION).heartbeat_every(HEARTBEAT).start().expect("a member");
        for round in 0..3 {
            producer.send(Record::to("followed").value("v")).await.expect("queued").await.expect("written");
            // The new coordinator does not know the member, which joins again and may read a record again.
            while member.recv().await.expect("a record").offset() < round {}
            member.handle().commit().await.expect("committed");
            let next = if round % 2 == 0 { 3 } else { 2 };
            coordinated_by(next);
        }
        member.close().await.expect("left");
    });
}

/// Once with only the commits of `close`, and once with only manual commits.
#[test]
fn a_group_goes_on_where_it_stopped() {
    use ottla_client_sdk::StartAt;
    let cluster = MockCluster::new(1).expect("a mock cluster");
    cluster.create_topic("stopped", 1, 1).expect("a topic");
    run(async {
        let client = client(&cluster.bootstrap_servers()).await;
        let producer = client.producer().start().await.expect("a producer");
        for i in 0..40 {
            let value = i.to_string();
            producer.send(Record::to("stopped").value(&value)).await.expect("queued").await.expect("written");
        }
        let begin = |every: Option<Duration>| {
            let consumer = client.consumer().start_at(StartAt::Beginning);
            let options = consumer.group("stopping").subscribe(["stopped"]).commit_every(every);
            options.session_max(SESSION).heartbeat_every(HEARTBEAT).start().expect("a member")
        };
        let mut next = 0;
        let mut expect = async |member: &mut ottla_client_sdk::GroupConsumer, from: i64| {
            for offset in from..from + 10 {
                assert_eq!(member.recv().await.expect("a record").offset(), offset);
            }
            next = from + 10;
        };
        let mut member = begin(Some(Duration::from_secs(600)));
        expect(&mut member, 0).await;
        member.close().await.expect("left");
        let mut member = begin(None);
        expect(&mut member, 10).await;
        member.handle().commit().await.expect("committed");
        let record = member.recv().await.expect("a record that is not committed");
        assert_eq!(record.offset(), 20);
        member.close().await.expect("left");
        let mut member = begin(None);
        expect(&mut member, 20).await;
        member.close().await.expect("left");
        assert_eq!(next, 30);
    });
}
