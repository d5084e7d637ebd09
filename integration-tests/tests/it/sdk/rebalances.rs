//! Notifications of rebalances, and static members that keep their partitions over a restart.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_client_sdk::{
    Assignor, Client, GroupConsumer, GroupHandle, GroupOptions, RebalanceListener, Record, StartAt,
    TopicPartition,
};
use ottla_integration_tests::sdk::{HEARTBEAT, TIMEOUT, client, run};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};

const PARTITIONS: i32 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
enum RebalanceEvent {
    Assigned(Vec<i32>),
    Revoked(Vec<i32>),
    Lost(Vec<i32>),
}

/// Records all events, and commits before partitions are revoked.
#[derive(Clone, Default)]
struct EventLog(Arc<Mutex<Vec<RebalanceEvent>>>);

fn indexes(partitions: &[TopicPartition]) -> Vec<i32> {
    let mut indexes: Vec<i32> = partitions.iter().map(|place| place.partition).collect();
    indexes.sort_unstable();
    indexes
}

impl EventLog {
    fn note(&self, heard: RebalanceEvent) {
        self.0.lock().expect("no panic while held").push(heard);
    }

    fn read(&self) -> Vec<RebalanceEvent> {
        self.0.lock().expect("no panic while held").clone()
    }
}

impl RebalanceListener for EventLog {
    fn assigned(&self, partitions: &[TopicPartition]) {
        self.note(RebalanceEvent::Assigned(indexes(partitions)));
    }

    fn revoked<'a>(
        &'a self,
        group: &'a GroupHandle,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            group.commit().await.expect("the partitions are still this member's");
            self.note(RebalanceEvent::Revoked(indexes(partitions)));
        })
    }

    fn lost(&self, partitions: &[TopicPartition]) {
        self.note(RebalanceEvent::Lost(indexes(partitions)));
    }
}

fn broker() -> Broker {
    BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start()
}

/// A topic with ten records in each partition.
async fn filled(broker: &Broker, topic: &str) -> Client {
    let client = client(&broker.bootstrap()).await;
    let new = ottla_client_sdk::NewTopic::new(topic).partitions(PARTITIONS);
    client.admin().create_topic(&new).await.expect("created");
    fill(&client, topic).await;
    client
}

/// Ten more records in each partition.
async fn fill(client: &Client, topic: &str) {
    let producer = client.producer().start().await.expect("a producer");
    for index in 0..10 * PARTITIONS {
        let record = Record::to(topic).partition(index % PARTITIONS).value("v");
        producer.send(record).await.expect("queued").await.expect("written");
    }
}

/// The partition and offset of each record, if each partition has `each` of them.
fn all(each: i64) -> Vec<(i32, i64)> {
    (0..PARTITIONS).flat_map(|partition| (0..each).map(move |offset| (partition, offset))).collect()
}

fn options(client: &Client, topic: &str) -> GroupOptions {
    let consumer = client.consumer().start_at(StartAt::Beginning);
    consumer.group("g").subscribe([topic]).heartbeat_every(HEARTBEAT).commit_every(None)
}

fn until_it_has(member: &GroupConsumer, count: usize) {
    let has = || (member.handle().assignment().len() == count).then_some(());
    tokio::task::block_in_place(|| wait_until(TIMEOUT, "an assignment", has));
}

/// Reads `count` records, and returns the partition and offset of each.
async fn read(member: &mut GroupConsumer, count: usize) -> Vec<(i32, i64)> {
    let mut seen = Vec::new();
    for _ in 0..count {
        let record = member.recv().await.expect("a record");
        seen.push((record.partition(), record.offset()));
    }
    seen
}

#[test]
fn a_program_hears_what_comes_and_goes_and_commits_before_it_goes() {
    for (assignor, all_go) in [(Assignor::Range, true), (Assignor::CooperativeSticky, false)] {
        let broker = broker();
        run(async {
            let client = filled(&broker, "heard").await;
            let event_log = EventLog::default();
            let mut first = options(&client, "heard")
                .assignors([assignor])
                .listener(event_log.clone())
                .start()
                .expect("a member");
            let mut seen = read(&mut first, 40).await;
            // The next call shows that the program is done with the last record.
            assert!(tokio::time::timeout(HEARTBEAT, first.recv()).await.is_err(), "there is no more");
            let mut second = options(&client, "heard").assignors([assignor]).start().expect("a member");
            until_it_has(&second, 2);
            until_it_has(&first, 2);
            let theirs = indexes(&second.handle().assignment());
            let ours = indexes(&first.handle().assignment());
            let expected = if all_go {
                vec![
                    RebalanceEvent::Assigned(vec![0, 1, 2, 3]),
                    RebalanceEvent::Revoked(vec![0, 1, 2, 3]),
                    RebalanceEvent::Assigned(ours),
                ]
            } else {
                vec![RebalanceEvent::Assigned(vec![0, 1, 2, 3]), RebalanceEvent::Revoked(theirs)]
            };
            let heard: Vec<_> = event_log
                .read()
                .into_iter()
                .filter(|heard| *heard != RebalanceEvent::Assigned(vec![]))
                .collect();
            assert_eq!(heard, expected, "{assignor:?}");

            // Records that were committed when partitions were revoked are not read again, and none is skipped.
            fill(&client, "heard").await;
            seen.extend(read(&mut first, 20).await);
            seen.extend(read(&mut second, 20).await);
            seen.sort_unstable();
            assert_eq!(seen, all(20), "{assignor:?}");
            first.close().await.expect("left");
            second.close().await.expect("left");
        });
    }
}

#[test]
fn a_rebalance_waits_for_the_record_that_the_program_works_on() {
    let broker = broker();
    run(async {
        let client = filled(&broker, "once").await;
        // Commits only when partitions are revoked.
        let options = options(&client, "once").commit_every(Some(TIMEOUT));
        let mut first = options.clone().start().expect("a member");
        let mut seen = read(&mut first, 1).await;
        let mut second = options.start().expect("a member");
        let admin = client.admin();
        while admin.describe_group("g").await.expect("a group").state != "PreparingRebalance" {}
        while seen.len() < 40 {
            // Both are cancel-safe.
            let record = tokio::select! {
                record = first.recv() => record.expect("a record"),
                record = second.recv() => record.expect("a record"),
            };
            seen.push((record.partition(), record.offset()));
        }
        seen.sort_unstable();
        assert_eq!(seen, all(10), "each record once");
        first.close().await.expect("left");
        second.close().await.expect("left");
    });
}

#[test]
fn a_program_hears_that_its_partitions_are_lost() {
    let broker = broker();
    run(async {
        let client = filled(&broker, "lost").await;
        let event_log = EventLog::default();
        let slow = options(&client, "lost").work_max(Duration::from_millis(200)).listener(event_log.clone());
        let mut slow = slow.start().expect("a member");
        slow.recv().await.expect("a record");
        // Its program does not call `recv` again.
        let lost =
            || (event_log.read().last() == Some(&RebalanceEvent::Lost(vec![0, 1, 2, 3]))).then_some(());
        tokio::task::block_in_place(|| wait_until(TIMEOUT, "the loss", lost));
        let other = options(&client, "lost").start().expect("a member");
        until_it_has(&other, 4);
        other.close().await.expect("left");
    });
}

#[test]
fn a_static_member_has_its_partitions_again_after_a_restart() {
    let broker = broker();
    run(async {
        let client = filled(&broker, "static").await;
        let event_log = EventLog::default();
        let stays = options(&client, "static")
            .instance_id("stays")
            .listener(event_log.clone())
            .start()
            .expect("a member");
        let start = || options(&client, "static").instance_id("returns").start().expect("a member");
        let mut returns = start();
        until_it_has(&returns, 2);
        until_it_has(&stays, 2);
        let (owned, heard) = (indexes(&returns.handle().assignment()), event_log.read());
        let generation = client.admin().explain_group("g").await.expect("an explanation").generation;
        let seen = read(&mut returns, 5).await;
        returns.handle().commit().await.expect("committed");
        returns.close().await.expect("closed");
        let mut returns = start();
        until_it_has(&returns, 2);
        assert_eq!(indexes(&returns.handle().assignment()), owned);
        let more = read(&mut returns, 15).await;
        assert!(more.iter().all(|record| !seen.contains(record)), "it goes on where it had committed");
        let after = client.admin().explain_group("g").await.expect("an explanation").generation;
        assert_eq!(after, generation, "no rebalance");
        assert_eq!(event_log.read(), heard, "the other one notices nothing");
        returns.close().await.expect("closed");
        stays.close().await.expect("closed");
    });
}

/// A static leader that returns continues with the existing assignment, which lacks partitions that were added
/// meanwhile.
#[test]
fn partitions_that_come_while_a_static_leader_is_away_find_a_reader() {
    let broker = broker();
    run(async {
        let admin = filled(&broker, "grows").await.admin();
        let client = Client::options(&broker.bootstrap()).metadata_age_max(HEARTBEAT).connect();
        let client = client.await.expect("a broker");
        let start = || options(&client, "grows").instance_id("returns").start().expect("a member");
        let leader = start();
        until_it_has(&leader, 4);
        leader.close().await.expect("closed");
        admin.create_partitions("grows", PARTITIONS + 1).await.expect("grown");
        let leader = start();
        until_it_has(&leader, 5);
        leader.close().await.expect("closed");
    });
}

/// With the leader epoch of the last record (KIP-320), a consumer that continues there can detect that the log was
/// truncated.
#[test]
fn commits_carry_the_leader_epoch() {
    let mut broker = broker();
    broker.kill();
    broker.start();
    run(async {
        let client = filled(&broker, "epochs").await;
        let mut member = options(&client, "epochs").start().expect("a member");
        let mut epochs = std::collections::BTreeMap::new();
        for _ in 0..10 * PARTITIONS {
            let record = member.recv().await.expect("a record");
            epochs.insert(record.partition(), record.leader_epoch());
        }
        member.handle().commit().await.expect("committed");
        let raw = ottla_transport::client::Client::connect(broker.bootstrap()).await.expect("a broker");
        let request =
            OffsetFetchRequest { group_id: "g".into(), topics: None, ..OffsetFetchRequest::default() };
        let response: OffsetFetchResponse = raw.call(&request, 7).await.expect("an answer");
        let committed = response.topics.iter().flat_map(|topic| &topic.partitions);
        let committed: std::collections::BTreeMap<_, _> = committed
            .map(|partition| (partition.partition_index, partition.committed_leader_epoch))
            .collect();
        assert_eq!(committed, epochs);
        assert!(committed.values().all(|epoch| *epoch >= 0), "{committed:?}");
        member.close().await.expect("left");
    });
}

/// A topic that does not exist delays no member. Its subscribers get it once it exists.
#[test]
fn a_missing_topic_holds_up_nobody_and_is_read_when_it_is_there() {
    let broker = broker();
    run(async {
        let client = filled(&broker, "there").await;
        let patient = Client::options(&broker.bootstrap()).unknown_topic_max(TIMEOUT * 10);
        let patient = patient.connect().await.expect("a broker");
        let consumer = patient.consumer().start_at(StartAt::Beginning);
        let member = consumer.group("g").subscribe(["absent", "there"]).heartbeat_every(HEARTBEAT);
        let member = member.start().expect("a member");
        until_it_has(&member, 4);
        let new = ottla_client_sdk::NewTopic::new("absent").partitions(2);
        client.admin().create_topic(&new).await.expect("created");
        until_it_has(&member, 6);
        member.close().await.expect("left");
    });
}
