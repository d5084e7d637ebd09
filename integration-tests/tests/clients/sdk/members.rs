//! Group members of the client crate: those whose program is slow, the reasons that they give the coordinator, and
//! groups that they share with Java's client.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_client_sdk::{
    Assignor, Client, ErrorCode, GroupConsumer, GroupHandle, Position, Record, StartAt, TopicPartition,
};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use ottla_test_support::InTime as _;
use tokio::sync::Notify;

use crate::groups::member::{Client as ClientKind, Member, Settings};
use crate::rd;

const TIMEOUT: Duration = Duration::from_secs(60);
const HEARTBEAT: Duration = Duration::from_millis(50);
const WORK_MAX: Duration = Duration::from_millis(300);

fn run(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await.in_time("the work") });
}

async fn client_with_records(broker: &Broker, topic: &str) -> Client {
    let client = Client::connect(&broker.bootstrap()).await.expect("a broker");
    let new = ottla_client_sdk::NewTopic::new(topic).partitions(2);
    client.admin().create_topic(&new).await.expect("created");
    let producer = client.producer().start().await.expect("a producer");
    for index in 0..10 {
        let record = Record::to(topic).partition(index % 2).value("v");
        producer.send(record).await.expect("taken").await.expect("written");
    }
    producer.close().await.expect("closed");
    client
}

fn member(client: &Client, topic: &str, work_max: Duration) -> GroupConsumer {
    let options = client.consumer().start_at(StartAt::Beginning).group("g").subscribe([topic]);
    options.heartbeat_every(HEARTBEAT).work_max(work_max).start().expect("a member")
}

fn until_it_has(member: &GroupHandle, count: usize) {
    let has = || (member.assignment().len() == count).then_some(());
    tokio::task::block_in_place(|| wait_until(TIMEOUT, "an assignment", has));
}

#[test]
fn a_member_whose_program_is_slow_leaves_and_comes_back() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    run(async {
        let client = client_with_records(&broker, "slow").await;
        let mut slow = member(&client, "slow", WORK_MAX);
        slow.recv().await.expect("a record");
        // Its program does not call `recv` for now.
        let other = member(&client, "slow", TIMEOUT);
        let handle = other.handle().clone();
        until_it_has(&handle, 2);
        assert!(slow.handle().assignment().is_empty());
        let told = client.admin().explain_group("g").await.expect("an explanation");
        let why = "works on a record for too long";
        assert!(told.events.iter().any(|event| event.kind == "left" && event.text.contains(why)), "{told:?}");

        // It calls `recv` again, and gets its share.
        let slow_handle = slow.handle().clone();
        let enough = Arc::new(Notify::new());
        let stop = enough.clone();
        let reading = tokio::spawn(async move {
            tokio::select! {
                () = stop.notified() => {}
                () = async { while slow.recv().await.is_ok() {} } => panic!("records come without errors"),
            }
            slow.close().await.expect("closed");
        });
        until_it_has(&slow_handle, 1);
        until_it_has(&handle, 1);
        enough.notify_one();
        reading.await.expect("it ends");
        other.close().await.expect("closed");
        let told = client.admin().explain_group("g").await.expect("an explanation");
        assert!(told.events.iter().any(|event| event.text.contains("its consumer is closed")), "{told:?}");
    });
}

#[test]
fn a_member_that_waits_for_records_is_not_slow() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    run(async {
        let client = client_with_records(&broker, "idle").await;
        let mut waiting = member(&client, "idle", WORK_MAX);
        for _ in 0..10 {
            waiting.recv().await.expect("a record");
        }
        let handle = waiting.handle().clone();
        {
            // No more records arrive for several times the maximum time of work.
            let mut more = pin!(waiting.recv());
            assert!(tokio::time::timeout(WORK_MAX * 4, &mut more).await.is_err());
            assert_eq!(handle.assignment().len(), 2);
            let told = client.admin().explain_group("g").await.expect("an explanation");
            assert!(told.events.iter().all(|event| event.kind != "left"), "{told:?}");
        }
        // From here on its program neither waits in `recv` nor calls it again.
        until_it_has(&handle, 0);
        waiting.close().await.expect("closed");
    });
}

#[test]
fn a_member_of_java_shares_a_group_by_range() {
    share_with_java(Assignor::Range, "range");
}

#[test]
fn a_member_of_java_shares_a_group_round_robin() {
    share_with_java(Assignor::RoundRobin, "roundrobin");
}

#[test]
fn a_member_of_java_shares_a_group_cooperatively() {
    share_with_java(Assignor::CooperativeSticky, "cooperative-sticky");
}

/// First this crate leads the group and assigns, then Java's client does.
fn share_with_java(assignor: Assignor, name: &str) {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    rd::create_topic(&broker, "shared", 6, &[]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(Client::connect(&broker.bootstrap())).expect("a broker");
    let join = || {
        let _inside = runtime.enter();
        let options = client.consumer().group("g").subscribe(["shared"]).heartbeat_every(HEARTBEAT);
        options.assignors([assignor]).start().expect("a member")
    };
    let share = |ours: &GroupConsumer, theirs: &Member| {
        wait_until(TIMEOUT, "three partitions each", || {
            let (ours, theirs) = (ours.handle().assignment(), theirs.owned());
            let all: BTreeSet<i32> =
                ours.iter().map(|place| place.partition).chain(theirs.iter().copied()).collect();
            (ours.len() == 3 && theirs.len() == 3 && all.len() == 6).then_some(())
        });
    };
    let ours = join();
    let has_all = || (ours.handle().assignment().len() == 6).then_some(());
    wait_until(TIMEOUT, "all partitions for our member", has_all);
    let settings = Settings::new(ClientKind::Java, "shared", "g", name);
    let mut theirs = Member::start(&broker.bootstrap(), settings);
    share(&ours, &theirs);
    runtime.block_on(ours.close()).expect("left");
    wait_until(TIMEOUT, "all for the one who stays", || (theirs.owned().len() == 6).then_some(()));
    let ours = join();
    share(&ours, &theirs);
    runtime.block_on(ours.close()).expect("left");
    theirs.close();
}

#[test]
fn a_topic_that_does_not_come_is_told_once_and_waited_for() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    run(async {
        let options = Client::options(&broker.bootstrap()).unknown_topic_max(Duration::from_millis(100));
        let client = options.connect().await.expect("a broker");
        let mut reader = client.consumer().start().expect("a consumer");
        reader.assign([(TopicPartition::new("later", 0), Position::Beginning)]);
        let beginning = client.consumer().start_at(StartAt::Beginning);
        let mut member = beginning.group("g").subscribe(["later"]).start().expect("a member");
        for told in [reader.recv().await, member.recv().await] {
            let error = told.expect_err("there is no such topic");
            assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition), "{error}");
        }
        let producer = client.producer().start().await.expect("a producer");
        producer.send(Record::to("later").value("v")).await.expect("taken").await.expect("written");
        reader.recv().await.expect("a record");
        member.recv().await.expect("a record");
        member.close().await.expect("closed");
    });
}

#[test]
fn no_task_outlives_its_owner() {
    let broker = BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0).start();
    run(async {
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        for is_closed in [true, false] {
            let topic = if is_closed { "closed" } else { "dropped" };
            let client = client_with_records(&broker, topic).await;
            let producer = client.producer().start().await.expect("a producer");
            producer.send(Record::to(topic).value("v")).await.expect("taken").await.expect("written");
            let mut consumer = client.consumer().start().expect("a consumer");
            consumer.assign_topic(topic, Position::Beginning).await.expect("the topic");
            consumer.recv().await.expect("a record");
            let mut member = member(&client, topic, TIMEOUT);
            member.recv().await.expect("a record");
            assert!(tasks() > before);
            if is_closed {
                producer.close().await.expect("closed");
                consumer.close().await;
                member.close().await.expect("closed");
            } else {
                drop((producer, consumer, member));
            }
            drop(client);
            let ended = || (tasks() == before).then_some(());
            tokio::task::block_in_place(|| wait_until(TIMEOUT, "the end of all tasks", ended));
        }
    });
}
