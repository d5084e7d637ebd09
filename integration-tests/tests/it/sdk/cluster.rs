//! The client crate on a cluster of three brokers whose leaders are killed, and administration of that cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use ottla_client_sdk::{
    Client, Consumer, ConsumerRecord, Election, ErrorCode, NewTopic, Position, Producer, Record, StartAt,
    TopicPartition,
};
use ottla_integration_tests::sdk::client;
use ottla_integration_tests::{Cluster, wait_until};
use ottla_test_support::InTime as _;
use rustix::process::Signal;

const TOPIC: &str = "survives";
const PARTITIONS: i32 = 3;
/// The time for three brokers to be killed and to come back, on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(240);

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.in_time("the work")
}

fn value_of(record: &ConsumerRecord) -> i64 {
    String::from_utf8_lossy(record.value().expect("a value")).parse().expect("a number")
}

/// Sends numbers to all partitions in turn until `stop` is set. Returns the acknowledged offset of each.
async fn produce(client: Client, stop: Arc<AtomicBool>, acknowledged: Arc<AtomicI64>) -> Vec<Option<i64>> {
    let producer = client.producer().start().await.expect("a producer");
    let mut offsets = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let mut deliveries = Vec::new();
        for _ in 0..30 {
            let number = offsets.len() + deliveries.len();
            let value = number.to_string();
            let partition = i32::try_from(number % PARTITIONS as usize).expect("small");
            let record = Record::to(TOPIC).partition(partition).value(&value);
            deliveries.push(producer.send(record).await.expect("queued"));
        }
        for delivery in deliveries {
            offsets.push(delivery.await.expect("written in the end").offset);
        }
        acknowledged.store(i64::try_from(offsets.len()).expect("small"), Ordering::Relaxed);
    }
    producer.close().await.expect("closed");
    offsets
}

/// Reads as a member of a group until it has seen each number below `end`. Returns how many records it read again.
async fn read_as_member(client: Client, end: Arc<AtomicI64>) -> usize {
    let options = client.consumer().start_at(StartAt::Beginning).group("survivors").subscribe([TOPIC]);
    let mut member = options.heartbeat_every(Duration::from_millis(200)).start().expect("a member");
    let mut next = BTreeMap::new();
    let (mut again, mut seen) = (0, 0);
    loop {
        let end = end.load(Ordering::Relaxed);
        if end >= 0 && seen == end {
            member.close().await.expect("left");
            return again;
        }
        // Checks `end` from time to time.
        let Ok(record) = tokio::time::timeout(Duration::from_millis(100), member.recv()).await else {
            continue;
        };
        let record = record.expect("a record");
        let next = next.entry(record.partition()).or_insert(0);
        assert!(record.offset() <= *next, "{} is left out", *next);
        if record.offset() < *next {
            again += 1;
            continue;
        }
        assert_eq!(
            value_of(&record),
            record.offset() * i64::from(PARTITIONS) + i64::from(record.partition())
        );
        *next += 1;
        seen += 1;
    }
}

#[test]
fn leaders_are_killed_and_every_record_is_there_once_and_in_order() {
    let mut cluster = Cluster::start(&[]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(client(&cluster.bootstrap()));
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
    runtime.block_on(client.admin().create_topic(&topic)).expect("created");
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
    let end = Arc::new(AtomicI64::new(-1));
    let producing = runtime.spawn(produce(client.clone(), stop.clone(), acknowledged.clone()));
    let reading = runtime.spawn(read_as_member(client.clone(), end.clone()));
    let progress = || {
        let before = acknowledged.load(Ordering::Relaxed);
        wait_until(TIMEOUT, "more to be written", || {
            (acknowledged.load(Ordering::Relaxed) > before + 100).then_some(())
        });
    };
    progress();
    for broker in &mut cluster.brokers {
        // Each leads one partition.
        broker.kill();
        progress();
        broker.start();
        broker.wait_ready();
        wait_until(TIMEOUT, "all replicas to be in sync", || {
            let topic = runtime.block_on(client.admin().describe_topic(TOPIC)).ok()?;
            topic.partitions.iter().all(|partition| partition.in_sync_replicas.len() == 3).then_some(())
        });
    }
    stop.store(true, Ordering::Relaxed);
    let offsets = runtime.block_on(producing).expect("it ends");
    for (number, offset) in offsets.iter().enumerate() {
        // The offset is unknown if the broker was killed between its write and its reply.
        let expected = i64::try_from(number).expect("small") / i64::from(PARTITIONS);
        assert!(offset.is_none_or(|offset| offset == expected), "{number} is at {offset:?}");
    }
    end.store(i64::try_from(offsets.len()).expect("small"), Ordering::Relaxed);
    let read = runtime.block_on(async { tokio::time::timeout(TIMEOUT, reading).await }).in_time("the work");
    let again = read.expect("all was read");
    println!("{} records, {again} came again", offsets.len());
    let ends: Vec<_> =
        (0..PARTITIONS).map(|index| (TopicPartition::new(TOPIC, index), Position::End)).collect();
    let found = runtime.block_on(client.admin().find_offsets(&ends, ottla_client_sdk::Isolation::Committed));
    let written: i64 = found.expect("the ends").values().map(|found| found.offset).sum();
    assert_eq!(usize::try_from(written), Ok(offsets.len()), "nothing is there twice");
}

/// A broker that hangs keeps its connections open, but sends nothing on them. The client's request timeout is longer
/// than the test, so that it has to notice the new leader in another way.
#[test]
fn a_leader_that_hangs_holds_up_nobody() {
    let cluster = Cluster::start(&[]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (mut consumer, producer) = runtime.block_on(async {
        let options = Client::options(&cluster.bootstrap()).request_max(TIMEOUT * 10);
        let client = options.connect().await.expect("a broker");
        let brokers = [vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]];
        client.admin().create_topic(&NewTopic::new(TOPIC).assignments(brokers)).await.expect("created");
        let consumer = client.consumer().start().expect("a consumer");
        consumer.assign_topic(TOPIC, Position::Beginning).await.expect("the topic");
        let producer = client.producer().start().await.expect("a producer");
        (consumer, producer)
    });
    runtime.block_on(in_time(pass_on(&producer, &mut consumer, 0)));
    cluster.brokers[0].signal(Signal::STOP);
    runtime.block_on(in_time(async {
        // The partition's leader has to look up that position.
        consumer.seek(&TopicPartition::new(TOPIC, 0), Position::Beginning).expect("assigned");
        assert_eq!(consumer.recv().await.expect("a record").offset(), 0);
        pass_on(&producer, &mut consumer, 1).await;
        pass_on(&producer, &mut consumer, 2).await;
    }));
    cluster.brokers[0].signal(Signal::CONT);
}

/// A join is answered only after the group's initial delay, so a missing reply does not show that the coordinator
/// hangs.
#[test]
fn a_coordinator_that_hangs_does_not_keep_those_who_join() {
    let cluster = Cluster::start(&[("group.initial.rebalance.delay.ms", "10000")]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(client(&cluster.bootstrap()));
    let topic = NewTopic::new("joined").partitions(1).replication_factor(3);
    runtime.block_on(client.admin().create_topic(&topic)).expect("created");
    let member = {
        let _inside = runtime.enter();
        client.consumer().group("g").subscribe(["joined"]).start().expect("a member")
    };
    let coordinator = wait_until(TIMEOUT, "a member that joins", || {
        let group = runtime.block_on(client.admin().describe_group("g")).ok()?;
        (group.state == "PreparingRebalance").then_some(group.coordinator)
    });
    let hanging = &cluster.brokers[usize::try_from(coordinator - 1).expect("they count from 1")];
    hanging.signal(Signal::STOP);
    let has_it = || (member.handle().assignment().len() == 1).then_some(());
    wait_until(TIMEOUT, "an assignment by another coordinator", has_it);
    hanging.signal(Signal::CONT);
    runtime.block_on(member.close()).expect("left");
}

/// Sends a record to each partition, and reads it.
async fn pass_on(producer: &Producer, consumer: &mut Consumer, offset: i64) {
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        let record = Record::to(TOPIC).partition(partition).value("v");
        deliveries.push(producer.send(record).await.expect("queued"));
    }
    for delivery in deliveries {
        assert!(delivery.await.expect("written").offset.is_none_or(|at| at == offset));
    }
    for _ in 0..PARTITIONS {
        assert_eq!(consumer.recv().await.expect("a record").offset(), offset);
    }
}

#[test]
fn an_administrator_moves_partitions_and_elects_leaders() {
    let mut cluster = Cluster::start(&[("auto.leader.rebalance.enable", "false")]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(client(&cluster.bootstrap()));
    let admin = client.admin();
    let place = TopicPartition::new("moved", 0);
    let until = |what: &str, is_so: &dyn Fn(&ottla_client_sdk::Partition) -> bool| {
        wait_until(TIMEOUT, what, || {
            let topic = runtime.block_on(admin.describe_topic("moved")).ok()?;
            is_so(&topic.partitions[0]).then_some(())
        });
    };
    let topic = NewTopic::new("moved").assignments([vec![3]]);
    runtime.block_on(admin.create_topic(&topic)).expect("created");
    until("its broker", &|partition| partition.replicas == [3]);

    runtime.block_on(admin.reassign_partitions(&[(place.clone(), vec![2, 1, 3])])).expect("moving");
    until("three replicas in sync", &|partition| {
        partition.replicas == [2, 1, 3] && partition.in_sync_replicas.len() == 3
    });
    assert!(runtime.block_on(admin.list_reassignments()).expect("a list").is_empty());
    let idle = runtime.block_on(admin.cancel_reassignments(std::slice::from_ref(&place)));
    assert_eq!(idle.expect_err("nothing moves").code(), Some(ErrorCode::NoReassignmentInProgress));
    let unknown = runtime.block_on(admin.reassign_partitions(&[(place.clone(), vec![9])]));
    assert_eq!(unknown.expect_err("no broker 9").code(), Some(ErrorCode::InvalidReplicaAssignment));

    // The preferred leader is stopped and started again, and leads again after an election.
    let places = std::slice::from_ref(&place);
    let elect =
        || runtime.block_on(admin.elect_leaders(Election::Preferred, Some(places))).expect("an election");
    elect();
    until("the preferred leader", &|partition| partition.leader == Some(2));
    assert!(matches!(elect()[&place], Ok(false)), "it leads already");
    cluster.brokers[1].stop();
    until("another leader", &|partition| partition.leader.is_some_and(|leader| leader != 2));
    cluster.brokers[1].start();
    cluster.brokers[1].wait_ready();
    until("all to be in sync", &|partition| partition.in_sync_replicas.len() == 3);
    assert!(matches!(elect()[&place], Ok(true)));
    until("the preferred leader", &|partition| partition.leader == Some(2));

    let quorum = runtime.block_on(admin.describe_quorum()).expect("a quorum");
    assert_eq!((quorum.voters.len(), quorum.leader.is_some()), (3, true));
    let observers: Vec<_> = quorum.observers.iter().map(|node| node.id).collect();
    assert_eq!(observers, [1, 2, 3], "the brokers follow");
    let (voter, directory) = (quorum.voters[0].id, quorum.voters[0].directory_id);
    let twice = runtime.block_on(admin.add_voter(voter, directory, "CONTROLLER", "127.0.0.1", 1));
    assert_eq!(twice.expect_err("it votes already").code(), Some(ErrorCode::DuplicateVoter));
    let nobody = runtime.block_on(admin.remove_voter(999, directory));
    assert_eq!(nobody.expect_err("nobody").code(), Some(ErrorCode::VoterNotFound));
    let features = runtime.block_on(admin.describe_features()).expect("features");
    let level = features.iter().find(|feature| feature.name == "ottla.version").expect("the cluster's own");
    let beyond = runtime.block_on(admin.upgrade_feature("ottla.version", level.supported.1 + 1));
    assert!(beyond.is_err(), "no node can do that");
    let away = runtime.block_on(admin.unregister_broker(99));
    assert_eq!(away.expect_err("no such broker").code(), Some(ErrorCode::BrokerIdNotRegistered));
}
