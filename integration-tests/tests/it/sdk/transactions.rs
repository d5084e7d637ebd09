//! The transactional producer, and what consumers see of its records.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_client_sdk::{
    Assignor, Client, Consumer, ConsumerRecord, Error, ErrorCode, Isolation, NewTopic, Position, Record,
    StartAt, TopicPartition, Transaction, TransactionalProducer,
};
use ottla_integration_tests::sdk::{HEARTBEAT, client, run, take};
use ottla_integration_tests::{Broker, Cluster, wait_until};
use ottla_test_support::InTime as _;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const PARTITIONS: i32 = 4;
/// The time for a step of the copy loop while brokers are killed, on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(240);

fn text(record: &ConsumerRecord) -> String {
    String::from_utf8_lossy(record.value().expect("a value")).into_owned()
}

/// A client of a broker that has a topic `t` with one partition.
async fn with_topic(broker: &Broker) -> Client {
    let client = client(&broker.bootstrap()).await;
    client.admin().create_topic(&NewTopic::new("t").partitions(1)).await.expect("created");
    client
}

async fn producer(client: &Client) -> TransactionalProducer {
    client.producer().transactional("writer").start().await.expect("a producer")
}

/// An open transaction whose record is in the log.
async fn written<'a>(producer: &'a mut TransactionalProducer, value: &str) -> Transaction<'a> {
    let transaction = producer.begin();
    let delivery = transaction.send(Record::to("t").value(value)).await.expect("queued");
    delivery.await.expect("written");
    transaction
}

fn reader(client: &Client, isolation: Isolation, from: Position) -> Consumer {
    let consumer = client.consumer().isolation(isolation).start().expect("a consumer");
    consumer.assign([(TopicPartition::new("t", 0), from)]);
    consumer
}

async fn assert_reads(client: &Client, isolation: Isolation, expected: &[&str]) {
    let records = take(&mut reader(client, isolation, Position::Beginning), expected.len()).await;
    assert_eq!(records.iter().map(text).collect::<Vec<_>>(), expected);
}

#[test]
fn only_committed_transactions_are_read() {
    let broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let mut producer = producer(&client).await;
        written(&mut producer, "first").await.commit().await.expect("committed");
        written(&mut producer, "aborted").await.abort().await.expect("aborted");
        drop(written(&mut producer, "dropped").await);

        let transaction = written(&mut producer, "failed").await;
        let _unheeded = transaction.send(Record::to("t").value(&vec![0; 2 << 20])).await.expect("queued");
        let error = transaction.commit().await.unwrap_err();
        assert!(
            matches!(error, Error::Aborted { .. }) && error.code() == Some(ErrorCode::MessageTooLarge),
            "{error}"
        );

        written(&mut producer, "last").await.commit().await.expect("committed");
        producer.close().await.expect("closed");
        assert_reads(&client, Isolation::Committed, &["first", "last"]).await;
        assert_reads(&client, Isolation::Uncommitted, &["first", "aborted", "dropped", "failed", "last"])
            .await;
    });
}

#[test]
fn a_partition_ends_where_its_open_transaction_begins() {
    let broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let plain = client.producer().start().await.expect("a producer");
        let write = async |value| plain.send(Record::to("t").value(value)).await?.await;
        let mut producer = producer(&client).await;
        write("before").await.expect("written");
        let transaction = written(&mut producer, "open").await;
        write("behind").await.expect("written");

        let place = TopicPartition::new("t", 0);
        let mut from_end = reader(&client, Isolation::Committed, Position::End);
        let mut end_is_known = tokio::time::interval(HEARTBEAT);
        while from_end.end(&place).is_none() {
            end_is_known.tick().await;
        }
        assert_eq!((from_end.position(&place), from_end.end(&place)), (Some(1), Some(1)));
        transaction.commit().await.expect("committed");
        assert_eq!(take(&mut from_end, 2).await.iter().map(text).collect::<Vec<_>>(), ["open", "behind"]);
        assert_eq!(from_end.end(&place), Some(4), "after the marker");
    });
}

#[test]
fn a_producer_fences_the_one_before_it() {
    let broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let mut old = producer(&client).await;
        let of_old = written(&mut old, "old").await;
        let mut new = producer(&client).await;
        let of_new = written(&mut new, "new").await;
        let _unheeded = of_old.send(Record::to("t").value("late")).await.expect("queued");
        let error = of_old.commit().await.unwrap_err();
        assert!(matches!(error, Error::Fenced { .. }), "{error}");
        of_new.commit().await.expect("the old producer has not disturbed it");
        assert_reads(&client, Isolation::Committed, &["new"]).await;
    });
}

#[test]
fn a_producer_that_always_has_a_transaction_open_gives_way_to_the_next() {
    let broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let mut old = producer(&client).await;
        written(&mut old, "old").await.commit().await.expect("committed");
        let busy = async {
            loop {
                let transaction = old.begin();
                let filled = async {
                    for _ in 0..100 {
                        transaction.send(Record::to("t").value("old")).await?.await?;
                    }
                    Ok::<_, Error>(())
                };
                // The commit has the same error.
                let _failed = filled.await;
                match transaction.commit().await {
                    Err(Error::Fenced { .. }) => return,
                    Ok(()) => {}
                    Err(error) => assert!(error.is_retriable(), "{error}"),
                }
            }
        };
        let next = async {
            take(&mut reader(&client, Isolation::Uncommitted, Position::Beginning), 2).await;
            producer(&client).await
        };
        let ((), mut new) = tokio::join!(busy, next);
        written(&mut new, "new").await.commit().await.expect("committed");
    });
}

#[test]
fn a_transaction_that_times_out_is_aborted_and_its_producer_goes_on() {
    let broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let options = || client.producer().transactional("writer");
        let refused = options().transaction_max(Duration::from_secs(3600)).start().await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::InvalidTransactionTimeout), "{refused}");

        let mut producer =
            options().transaction_max(Duration::from_secs(5)).start().await.expect("a producer");
        let transaction = written(&mut producer, "slow").await;
        let plain = client.producer().start().await.expect("a producer");
        let _delivery = plain.send(Record::to("t").value("behind")).await.expect("queued");
        assert_reads(&client, Isolation::Committed, &["behind"]).await;
        let error = transaction.commit().await.unwrap_err();
        assert!(matches!(error, Error::Aborted { .. }) && error.is_retriable(), "{error}");
        written(&mut producer, "quick").await.commit().await.expect("committed");
        assert_reads(&client, Isolation::Committed, &["behind", "quick"]).await;
    });
}

#[test]
fn a_transaction_outlasts_a_broker_that_is_killed() {
    let mut broker = Broker::start_default();
    run(async {
        let client = with_topic(&broker).await;
        let mut producer = producer(&client).await;
        let transaction = written(&mut producer, "before").await;
        broker.kill();
        let _delivery = transaction.send(Record::to("t").value("meanwhile")).await.expect("queued");
        broker.start();
        transaction.commit().await.expect("committed");
        assert_reads(&client, Isolation::Committed, &["before", "meanwhile"]).await;
    });
}

/// Copies `in` to `out` until `stop` changes. A transaction takes records twice, so that a rebalance can come in the
/// middle of it, and every fifth is dropped.
async fn copy(
    client: Client,
    id: String,
    assignor: Assignor,
    commits: Arc<AtomicUsize>,
    mut stop: watch::Receiver<()>,
) {
    let options = client.consumer().start_at(StartAt::Beginning).group("copiers").subscribe(["in"]);
    let options = options.assignors([assignor]).heartbeat_every(HEARTBEAT).commit_every(None);
    let mut consumer = options.start().expect("a member");
    let mut producer =
        client.producer().transactional(&id).offsets_of(&consumer).start().await.expect("a producer");
    let copying = async {
        for round in 1.. {
            let transaction = producer.begin();
            let copied = async {
                for _ in 0..2 {
                    let mut records = Vec::new();
                    consumer.recv_many(&mut records, 1000).await?;
                    for record in records {
                        let value = text(&record);
                        let _delivery = transaction
                            .send(Record::to("out").partition(record.partition()).value(&value))
                            .await?;
                    }
                    transaction.flush().await;
                }
                if round % 5 != 0 {
                    transaction.commit().await?;
                    commits.fetch_add(1, Ordering::Relaxed);
                }
                Ok::<_, Error>(())
            };
            if let Err(error) = copied.await {
                eprintln!("{id}: {error}");
                assert!(error.is_retriable() || matches!(error, Error::CommitUnknown { .. }), "{error}");
            }
        }
    };
    // Cancels whatever the loop is doing.
    tokio::select! {
        () = copying => {}
        _changed = stop.changed() => {}
    }
    producer.close().await.expect("closed");
    consumer.close().await.expect("left");
}

/// Writes 0, 1, 2 and so on to each partition of `in`, as long as the task runs.
async fn count(client: Client, next: Arc<AtomicUsize>) {
    let producer = client.producer().start().await.expect("a producer");
    let mut pace = tokio::time::interval(Duration::from_millis(50));
    loop {
        pace.tick().await;
        let value = next.fetch_add(1, Ordering::Relaxed).to_string();
        for partition in 0..PARTITIONS {
            let _delivery =
                producer.send(Record::to("in").partition(partition).value(&value)).await.expect("queued");
        }
    }
}

/// A task that runs `copy`.
struct Copier {
    commits: Arc<AtomicUsize>,
    stop: watch::Sender<()>,
    task: JoinHandle<()>,
}

impl Copier {
    fn start(runtime: &Runtime, client: &Client, id: &str, assignor: Assignor) -> Copier {
        let (commits, stop) = (Arc::<AtomicUsize>::default(), watch::Sender::new(()));
        let task =
            runtime.spawn(copy(client.clone(), id.to_owned(), assignor, commits.clone(), stop.subscribe()));
        Copier { commits, stop, task }
    }

    fn wait_for_commits(&self) {
        let before = self.commits.load(Ordering::Relaxed);
        wait_until(TIMEOUT, "more commits", || {
            assert!(!self.task.is_finished(), "a copier has failed");
            (self.commits.load(Ordering::Relaxed) >= before + 5).then_some(())
        });
    }

    fn stop(self, runtime: &Runtime) {
        self.stop.send_replace(());
        runtime.block_on(self.task).expect("it ends");
    }
}

/// In each round a second member joins, `disturb` is called, and the older member leaves.
fn copies_exactly_once(
    bootstrap: &str,
    replicas: i16,
    assignor: Assignor,
    mut disturb: impl FnMut(usize, &Copier),
) {
    let runtime = Runtime::new().expect("a runtime");
    let client = runtime.block_on(client(bootstrap));
    for name in ["in", "out"] {
        let topic = NewTopic::new(name).partitions(PARTITIONS).replication_factor(replicas);
        runtime.block_on(client.admin().create_topic(&topic)).expect("created");
    }
    let counted = Arc::new(AtomicUsize::new(0));
    runtime.spawn(count(client.clone(), counted.clone()));
    let mut copier = Copier::start(&runtime, &client, "copier", assignor);
    copier.wait_for_commits();
    for round in 0..3 {
        let second = Copier::start(&runtime, &client, &format!("copier-{round}"), assignor);
        second.wait_for_commits();
        disturb(round, &second);
        copier.wait_for_commits();
        std::mem::replace(&mut copier, second).stop(&runtime);
    }
    // Some beyond what has been copied, so that nothing that is doubled can follow.
    let end = counted.load(Ordering::Relaxed) + 10;
    let check = async {
        let mut consumer = client.consumer().start().expect("a consumer");
        consumer.assign_topic("out", Position::Beginning).await.expect("the topic");
        let mut next = [0; PARTITIONS as usize];
        while next.iter().any(|next| *next < end) {
            let record = consumer.recv().await.expect("a record");
            let next = &mut next[usize::try_from(record.partition()).expect("an index")];
            assert_eq!(text(&record), next.to_string(), "in out-{}", record.partition());
            *next += 1;
        }
    };
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, check).await }).in_time("the work");
    copier.stop(&runtime);
}

#[test]
fn members_that_come_and_go_copy_each_record_once() {
    for assignor in [Assignor::Range, Assignor::CooperativeSticky] {
        copies_exactly_once(&Broker::start_default().bootstrap(), 1, assignor, |_, _| {});
    }
}

#[test]
fn members_copy_each_record_once_while_brokers_are_killed() {
    let mut cluster = Cluster::start(&[]);
    copies_exactly_once(&cluster.bootstrap(), 3, Assignor::Range, |round, copier| {
        let broker = &mut cluster.brokers[round];
        broker.kill();
        copier.wait_for_commits();
        broker.start();
        broker.wait_ready();
        broker.wait_in_sync();
    });
}
