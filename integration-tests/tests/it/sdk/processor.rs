//! The exactly-once processor.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client_sdk::{
    Client, ConfigChange, ConsumerRecord, Error, ErrorCode, Fault, HandlerError, NewTopic, Output, Position,
    ProcessorOptions, Record, Resource, TopicPartition,
};
use ottla_integration_tests::Broker;
use ottla_integration_tests::sdk::processor::{self, Running, counts, create_topics};
use ottla_integration_tests::sdk::{
    HEARTBEAT, QUICK_GROUPS, Rebalancing, client, delivered, run, take, until,
};
use tokio::sync::Notify;

const CHANGELOG: &str = "g-t-changelog";

/// Runs a test with the input `t`, which has two partitions.
fn with_input(test: impl AsyncFnOnce(&Client, ProcessorOptions)) {
    let broker = Broker::start_with(&[QUICK_GROUPS, &[("ottla.faults.enable", "true")]].concat());
    run(async {
        let client = Client::options(&broker.bootstrap())
            .unknown_topic_max(HEARTBEAT)
            .connect()
            .await
            .expect("a client");
        create_topics(&client, "t", 2).await;
        let options = client.consumer().group("g").heartbeat_every(HEARTBEAT).subscribe(["t"]).processor();
        test(&client, options.retry_backoff(Duration::from_millis(1), Duration::from_millis(10))).await;
    });
}

/// Writes one record for each character, which is its key.
async fn write(client: &Client, partition: i32, keys: &str) {
    let (producer, mut deliveries) = (client.producer().start().await.expect("a producer"), Vec::new());
    for key in keys.as_bytes().chunks(1) {
        deliveries.push(producer.send(Record::to("t").partition(partition).key(key)).await.expect("queued"));
    }
    delivered(deliveries).await;
}

/// The counts, as in `a2 b1`.
async fn shown(client: &Client) -> String {
    Vec::from_iter(counts(client, "t").await.iter().map(|(key, count)| format!("{key}{count}"))).join(" ")
}

async fn until_shown(client: &Client, expected: &str) {
    until(async || shown(client).await == expected).await;
}

/// Writes to partition 0, and runs a processor until it has these counts.
async fn process(client: &Client, options: &ProcessorOptions, keys: &str, expected: &str) {
    write(client, 0, keys).await;
    let running = Running::counting(options.clone());
    until_shown(client, expected).await;
    running.close().await;
    assert_eq!(shown(client).await, expected);
}

async fn expect_refusal(options: &ProcessorOptions, words: &str) {
    let error = Running::counting(options.clone()).failure().await;
    assert!(matches!(error, Error::State { .. }) && error.to_string().contains(words), "{error}");
}

/// The key and the number of attempts of the first dead letters.
async fn dead_letters(client: &Client, count: usize) -> Vec<String> {
    let mut consumer = client.consumer().start().expect("a consumer");
    consumer.assign_topic("dead", Position::Beginning).await.expect("the topic");
    let text = |record: ConsumerRecord| {
        let (_, attempts) =
            record.headers().find(|(name, _)| *name == b"__dlq.errors.delivery.count").expect("the header");
        [record.key(), attempts].map(|bytes| String::from_utf8_lossy(bytes.unwrap_or_default())).concat()
    };
    take(&mut consumer, count).await.into_iter().map(text).collect()
}

async fn with_dead_letters(client: &Client, options: ProcessorOptions) -> ProcessorOptions {
    client.admin().create_topic(&NewTopic::new("dead").partitions(1)).await.expect("a topic");
    options.dead_letter_topic("dead")
}

#[test]
fn kills_and_rebalances_count_each_record_once() {
    let broker = Broker::start_with(QUICK_GROUPS);
    run(async {
        let client = client(&broker.bootstrap()).await;
        let protocols = [Rebalancing::Cooperative, Rebalancing::Consumer];
        join_all(protocols.map(|it| processor::kills_and_rebalances_count_each_record_once(&client, it)))
            .await;
    });
}

#[test]
fn a_failed_transaction_is_rolled_back_in_the_state() {
    with_input(async |client, options| {
        let running = Running::counting(options.clone());
        let faults = [
            Fault::error(ErrorCode::InvalidTxnState).api("Produce").topic(CHANGELOG),
            Fault::error(ErrorCode::IllegalGeneration).api("TxnOffsetCommit"),
            Fault::error(ErrorCode::ProducerFenced).api("EndTxn"),
            Fault::lose_response().api("EndTxn"),
        ];
        for (fault, count) in faults.into_iter().zip(1..) {
            client.admin().add_fault(&fault.times(1)).await.unwrap();
            write(client, 0, "aab").await;
            until_shown(client, &format!("a{} b{count}", 2 * count)).await;
        }
        assert!(running.handle.statistics().aborts >= 3);
        running.close().await;
        process(client, &options, "ab", "a9 b5").await;
    });
}

#[test]
fn a_failed_attempt_has_no_effect_and_holds_up_only_its_partition() {
    with_input(async |client, options| {
        write(client, 0, "axa").await;
        let is_repaired = Arc::new(AtomicBool::new(false));
        let seen = is_repaired.clone();
        let running = Running::start(options.attempts_max(u32::MAX), move |record, _| match record.key() {
            Some(b"x") if !seen.load(Ordering::Relaxed) => Err("not yet".into()),
            _ => Ok(()),
        });
        until(async || running.handle.statistics().consumer.handlers.unwrap().retries > 2).await;
        write(client, 1, "bb").await;
        until_shown(client, "a1 b2").await;
        is_repaired.store(true, Ordering::Relaxed);
        until_shown(client, "a2 b2 x1").await;
    });
}

/// Fails in another way for each upper-case key.
fn fail(record: &ConsumerRecord, output: &mut Output) -> Result<(), HandlerError> {
    match record.key().expect("a key") {
        b"E" => return Err("an error".into()),
        b"P" => return Err(HandlerError::permanent("a bad record")),
        b"X" => panic!("a bug"),
        b"F" => return Err(HandlerError::fatal("a wrong password")),
        b"L" => output.send(Record::to("t-counts").value(&vec![0; 2 << 20])),
        b"N" => output.send(Record::to("t-counts").partition(7)),
        _ => {}
    }
    Ok(())
}

#[test]
fn records_that_fail_or_whose_results_are_rejected_become_dead_letters() {
    with_input(async |client, options| {
        write(client, 0, "aEaPaXaaaLaaNa").await;
        let running = Running::start(with_dead_letters(client, options.attempts_max(3)).await, fail);
        until_shown(client, "a9").await;
        let handle = running.handle.clone();
        running.close().await;
        // The rejected results have aborted transactions that had dead letters.
        assert_eq!(handle.statistics().consumer.handlers.unwrap().dead_letters, 5);
        let keys: String = dead_letters(client, 5).await.iter().map(|it| &it[..1]).collect();
        assert_eq!(keys, "EPXLN");
        assert_eq!(dead_letters(client, 2).await, ["E3", "P1"]);
    });
}

#[test]
fn a_partition_resumes_if_results_are_rejected_while_a_later_record_waits_for_its_retry() {
    with_input(async |client, options| {
        write(client, 0, "LEa").await;
        let pause = Duration::from_secs(1);
        let _running = Running::start(
            with_dead_letters(client, options.attempts_max(2).retry_backoff(pause, pause)).await,
            fail,
        );
        until_shown(client, "a1").await;
    });
}

#[test]
fn a_processor_that_stops_commits_up_to_the_failed_record() {
    with_input(async |client, options| {
        write(client, 0, "aaFa").await;
        let error = Running::start(with_dead_letters(client, options.clone()).await, fail).failure().await;
        assert!(matches!(error, Error::Handler { offset: 2, attempts: 1, .. }), "{error}");
        assert_eq!(shown(client).await, "a2");
        process(client, &options, "", "F1 a3").await;
    });
}

#[test]
fn a_shutdown_cancels_a_handler_that_hangs() {
    with_input(async |client, options| {
        write(client, 0, "a").await;
        let has_begun = Notify::new();
        let processor = options.clone().drain_max(HEARTBEAT).start(async |record, state, output| {
            processor::count(record, state, output)?;
            has_begun.notify_one();
            pending().await
        });
        let processor = processor.unwrap();
        let handle = processor.handle().clone();
        let hangs = async {
            has_begun.notified().await;
            let statistics = handle.statistics().consumer;
            assert_eq!((statistics.lag, statistics.handlers.unwrap().running), (Some(1), 1));
        };
        processor.run_until(hangs).await.unwrap();
        process(client, &options, "a", "a2").await;
    });
}

#[test]
fn records_are_not_applied_again_after_the_group_has_lost_its_offsets() {
    with_input(async |client, options| {
        process(client, &options, "aab", "a2 b1").await;
        client.admin().set_committed_offsets("g", &[(TopicPartition::new("t", 0), 1)]).await.unwrap();
        process(client, &options, "a", "a3 b1").await;
        client.admin().delete_group("g").await.unwrap();
        process(client, &options, "b", "a3 b2").await;
        // An operator may skip records.
        write(client, 0, "aa").await;
        client.admin().set_committed_offsets("g", &[(TopicPartition::new("t", 0), 7)]).await.unwrap();
        process(client, &options, "b", "a3 b3").await;
    });
}

#[test]
fn a_state_beyond_the_limit_stops_the_processor_without_loss() {
    with_input(async |client, options| {
        write(client, 0, "abac").await;
        expect_refusal(&options.clone().state_bytes(250), "raise state_bytes").await;
        assert_eq!(shown(client).await, "a2 b1");
        expect_refusal(&options.clone().state_bytes(150), "raise state_bytes").await;
        process(client, &options, "", "a2 b1 c1").await;
    });
}

#[test]
fn a_changelog_that_does_not_match_its_input_is_refused() {
    with_input(async |client, options| {
        let (admin, changelog) = (client.admin(), Resource::Topic(CHANGELOG.into()));
        process(client, &options, "ab", "a1 b1").await;
        let other = client.consumer().group("other").subscribe(["t"]).processor().changelog_topic(CHANGELOG);
        expect_refusal(&other, r#"holds the state of group "g""#).await;
        admin
            .alter_configs(&changelog, &[ConfigChange::Set("cleanup.policy".into(), "compact,delete".into())])
            .await
            .unwrap();
        expect_refusal(&options, "retention would delete the state").await;
        admin.delete_records(&TopicPartition::new(CHANGELOG, 0), 1).await.unwrap();
        admin
            .alter_configs(&changelog, &[ConfigChange::Set("cleanup.policy".into(), "compact".into())])
            .await
            .unwrap();
        expect_refusal(&options, "should have 2 keys, but has 1").await;
        admin
            .alter_configs(&changelog, &[ConfigChange::Set("cleanup.policy".into(), "delete".into())])
            .await
            .unwrap();
        admin.delete_records(&TopicPartition::new(CHANGELOG, 0), -1).await.unwrap();
        admin
            .alter_configs(&changelog, &[ConfigChange::Set("cleanup.policy".into(), "compact".into())])
            .await
            .unwrap();
        expect_refusal(&options, "has lost its records").await;
        admin.create_partitions("t", 3).await.unwrap();
        expect_refusal(&options, "its number of partitions is 2").await;
        admin.delete_topic(CHANGELOG).await.unwrap();
        expect_refusal(&options, "does not exist, although group g has committed offsets").await;
    });
}

#[test]
fn the_state_of_a_deleted_input_is_not_applied_to_its_successor() {
    with_input(async |client, options| {
        write(client, 0, "aa").await;
        let running = Running::counting(options.clone());
        until_shown(client, "a2").await;
        client.admin().delete_topic("t").await.unwrap();
        client.admin().create_topic(&NewTopic::new("t").partitions(2)).await.unwrap();
        write(client, 0, "a").await;
        assert!(matches!(running.failure().await, Error::State { .. }));
        expect_refusal(&options, "includes an earlier input topic").await;
        let producer = client.producer().start().await.unwrap();
        producer
            .send(Record::to(CHANGELOG).partition(0).key("__ottla.checkpoint"))
            .await
            .unwrap()
            .await
            .unwrap();
        process(client, &options, "", "a3").await;
    });
}

#[test]
fn a_processor_stops_if_its_changelog_is_deleted() {
    with_input(async |client, options| {
        write(client, 0, "a").await;
        let running = Running::counting(options);
        until_shown(client, "a1").await;
        client.admin().delete_topic(CHANGELOG).await.unwrap();
        write(client, 0, "a").await;
        let error = running.failure().await;
        assert!(error.to_string().contains("deleted while the processor was running"), "{error}");
        assert_eq!(shown(client).await, "a1");
    });
}
