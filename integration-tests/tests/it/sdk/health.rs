//! The health, the statistics and the shutdown of consumers and producers while brokers are dead or hang.

use std::pin::Pin;
use std::time::Duration;

use ottla_client_sdk::{
    Client, Error, ErrorCode, Fault, GroupHandle, HandlerError, Health, Position, RebalanceListener, Record,
    TopicPartition,
};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::{QUICK_GROUPS, Rebalancing, client, run, until};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::timeout;

use super::consumer_protocol::{create, write};
use super::share::queue;

/// Far more than the limits under test, and less than `request_max`, which must not be waited for.
const SOON: Duration = Duration::from_secs(15);

async fn soon<T>(work: impl Future<Output = T>) -> T {
    timeout(SOON, work).await.expect("an end before requests time out")
}

fn is_failing(health: &Health) -> bool {
    matches!(health, Health::Failing(_))
}

struct CommitsWhenRevoked;

impl RebalanceListener for CommitsWhenRevoked {
    fn revoked<'a>(
        &'a self,
        group: &'a GroupHandle,
        _partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async { drop(group.commit().await) })
    }
}

/// Starts consumers and producers of each kind, and closes them during an outage.
fn outage(signal: Signal) {
    let broker = Broker::start_with(QUICK_GROUPS);
    run(async {
        let (idle, address) = (client(&broker.bootstrap()).await, broker.bootstrap());
        let client =
            Client::options(&address).close_max(Duration::from_secs(1)).connect().await.expect("a client");
        let mut share = queue(&client, "t", 1).await.start().expect("a share consumer");
        write(&client, "t", [0]).await;
        let member = |how: Rebalancing, group| how.member(&client, group).subscribe(["t"]);
        let mut classic =
            member(Rebalancing::Eager, "a").listener(CommitsWhenRevoked).start().expect("a member");
        assert!(matches!(classic.health(), Health::Starting(_)));
        let concurrent =
            member(Rebalancing::Consumer, "b").concurrent(2).start(async |_| Ok(())).expect("a member");
        let producer =
            client.producer().delivery_max(Duration::from_secs(2)).start().await.expect("a producer");
        let mut transactional = client.producer().transactional("id").start().await.expect("a producer");
        classic.recv().await.expect("a record");
        let job = share.recv().await.expect("a job");
        let (members, writer) =
            ([classic.handle().clone(), concurrent.handle().clone()], transactional.handle());
        let transaction = transactional.begin();
        transaction.send(Record::to("t")).await.expect("queued").await.expect("written");
        let states = || {
            let others = [idle.health(), share.health(), producer.health(), writer.health()];
            members.iter().map(GroupHandle::health).chain(others).collect::<Vec<_>>()
        };
        let lags = || members.each_ref().map(|member| member.statistics().lag);
        until(async || states().iter().all(Health::is_ready) && lags() == [Some(0); 2]).await;

        broker.signal(signal);
        soon(until(async || states().iter().all(is_failing))).await;
        assert_eq!(lags(), [None; 2]);

        job.accept();
        drop(transaction);
        let delivery = producer.send(Record::to("t").partition(0)).await;
        let closed =
            async { tokio::join!(classic.close(), concurrent.close(), share.close(), transactional.close()) };
        let (classic, concurrent, share, transactional) = soon(closed).await;
        assert!([classic, concurrent, share, transactional].iter().all(Result::is_err));
        soon(producer.close()).await.expect("closed");
        assert!(matches!(delivery.expect("queued").await, Err(Error::TimedOut { .. })));
        assert!(matches!([members[1].health(), writer.health()], [Health::Stopped(_), Health::Stopped(_)]));
    });
}

#[test]
fn dead_brokers_are_noticed_and_do_not_delay_a_shutdown() {
    outage(Signal::KILL);
}

#[test]
fn hanging_brokers_are_noticed_and_do_not_delay_a_shutdown() {
    outage(Signal::STOP);
}

#[test]
fn idle_times_long_fetches_and_rebalances_raise_no_alarm_and_an_outage_ends() {
    let broker = Broker::start_with(QUICK_GROUPS);
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 2).await;
        let options = client.consumer().wait_max(Duration::from_secs(10)).group("g").subscribe(["t"]);
        let first = options.clone().start().unwrap();
        let producer = client.producer().linger(Duration::from_secs(100)).start().await.unwrap();
        let _lingering = producer.send(Record::to("t")).await.unwrap();
        let health = || first.health().and(producer.health());
        until(async || health().is_ready()).await;
        let second = options.start().unwrap();
        let alarm = timeout(Duration::from_secs(9), until(async || !health().is_ready())).await;
        assert!(alarm.is_err(), "{}", health());
        until(async || second.handle().assignment().len() == 1).await;

        broker.signal(Signal::STOP);
        until(async || is_failing(&client.health())).await;
        broker.signal(Signal::CONT);
        until(async || health().is_ready() && first.statistics().lag == Some(0)).await;
    });
}

#[test]
fn a_partition_or_topic_that_keeps_failing_is_named_while_brokers_respond() {
    let broker = Broker::start_with(&[QUICK_GROUPS, &[("ottla.faults.enable", "true")]].concat());
    run(async {
        let (client, admin) = (client(&broker.bootstrap()).await, client(&broker.bootstrap()).await.admin());
        create(&client, "t", 1).await;
        let consumer = client.consumer().start().unwrap();
        consumer.assign_topic("t", Position::End).await.unwrap();
        until(async || consumer.statistics().lag == Some(0)).await;
        let member = Rebalancing::Eager.member(&client, "g").subscribe(["later"]).start().unwrap();
        for api in ["Fetch", "Produce"] {
            admin.add_fault(&Fault::error(ErrorCode::NotLeaderOrFollower).api(api).topic("t")).await.unwrap();
        }
        let producer = client.producer().start().await.unwrap();
        let _delivery = producer.send(Record::to("t")).await.unwrap();
        let states = || [consumer.health(), producer.health(), member.health()];
        until(async || states().iter().all(is_failing)).await;
        for (health, name) in states().iter().zip(["t-0", "t-0", "topic later"]) {
            assert!(health.to_string().contains(name), "{health}");
        }
        assert_eq!((client.health(), consumer.statistics().lag), (Health::Ready, None));

        admin.clear_faults().await.unwrap();
        create(&client, "later", 1).await;
        until(async || states().iter().all(Health::is_ready) && consumer.statistics().lag.is_some()).await;
    });
}

#[test]
fn statistics_and_the_reasons_of_a_stop_are_serialized() {
    let broker = Broker::start_with(QUICK_GROUPS);
    run(async {
        let client = client(&broker.bootstrap()).await;
        create(&client, "t", 1).await;
        let start = || client.producer().transactional("id").start();
        let mut producer = start().await.unwrap();
        for is_fenced in [false, true] {
            let transaction = producer.begin();
            transaction.send(Record::to("t")).await.unwrap().await.unwrap();
            if is_fenced {
                start().await.unwrap();
            }
            assert_eq!(transaction.commit().await.is_err(), is_fenced);
        }
        let seen = json!(producer.statistics());
        assert_eq!(seen["transactions"], json!({"committed": 1, "aborted": 1, "unknown": 0}));
        assert!(seen["delivery_latency"]["p99_ms"].as_f64() > Some(0.0), "{seen}");
        assert!(matches!(producer.health(), Health::Stopped(reason) if reason.contains("fenced")));

        let member = Rebalancing::Eager.member(&client, "g").subscribe(["t"]);
        let mut reader = member.clone().start().unwrap();
        reader.recv().await.unwrap();
        assert_eq!(json!(reader.statistics())["partitions"]["t-0"]["position"], 1);
        until(async || json!(reader.health()) == json!({"state": "ready"})).await;

        let options = Rebalancing::Eager.member(&client, "h").subscribe(["t"]).concurrent(1);
        let failing = options.start(async |_| Err(HandlerError::fatal("no database"))).unwrap();
        until(async || json!(failing.health())["state"] == "stopped").await;
        assert!(json!(failing.health())["reason"].as_str().unwrap().contains("no database"));
    });
}

#[tokio::test]
async fn an_outage_is_logged_once_although_nobody_asks_for_the_health() {
    let broker = Broker::start_default();
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    // With only one subscriber, tracing turns a log line off for good if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logging = tracing::subscriber::set_default(lines.finish());
    let count = |text| std::fs::read_to_string(log.path()).unwrap().matches(text).count();
    let client = client(&broker.bootstrap()).await;
    create(&client, "t", 1).await;
    let consumer = client.consumer().start().unwrap();
    consumer.assign_topic("t", Position::End).await.unwrap();
    broker.signal(Signal::STOP);
    soon(until(async || count("the cluster is unreachable") > 0)).await;
    broker.signal(Signal::CONT);
    soon(until(async || count("a broker responds again") > 0)).await;
    assert_eq!(count("the cluster is unreachable"), 1);
}
