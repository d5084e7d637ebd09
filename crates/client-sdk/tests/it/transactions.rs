//! The transactional producer: which requests it sends in both protocols, after refusals, lost answers and futures that
//! are dropped, and where its consumer continues.

use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use ottla_client_sdk::{
    Acks, Client, Error, ErrorCode, GroupConsumer, Position, ProducerOptions, Record, StartAt,
    TopicPartition, Transaction, TransactionalProducer,
};
use ottla_protocol::generated::ApiKey;

use crate::mock_broker::{BrokerState, MockBroker, TOPIC, records};
use crate::support::{in_time, next, until};
use crate::transaction_coordinator::{ID, TransactionCoordinator};

/// Levels of `transaction.version`.
const OLD: i16 = 1;
const NEW: i16 = 2;

struct Scene {
    broker: MockBroker,
    client: Client,
}

impl Scene {
    async fn new(level: i16) -> Scene {
        Scene::with_call_max(level, Duration::from_secs(60)).await
    }

    async fn with_call_max(level: i16, limit: Duration) -> Scene {
        let broker = MockBroker::start(BrokerState::new(records(0..10, 0, "in")).with_transactions(level));
        let client = Client::options(&broker.address.to_string()).call_max(limit).connect().await.unwrap();
        Scene { broker, client }
    }

    /// Batches are sent only by a flush or a commit.
    fn options(&self) -> ProducerOptions {
        self.client.producer().linger(Duration::from_secs(100))
    }

    async fn producer(&self) -> TransactionalProducer {
        let producer = self.options().transactional(ID).start().await.unwrap();
        self.check(&["InitProducerId v5 -1/-1"]);
        producer
    }

    async fn copier(&self) -> (GroupConsumer, TransactionalProducer) {
        let options = self.client.consumer().start_at(StartAt::Beginning).group("copiers").subscribe([TOPIC]);
        let options = options.instance_id("first").heartbeat_every(Duration::from_millis(5));
        let consumer = options.commit_every(None).start().unwrap();
        let producer = self.options().transactional(ID).offsets_of(&consumer).start().await.unwrap();
        self.check(&["InitProducerId v5 -1/-1"]);
        (consumer, producer)
    }

    fn coordinator<T>(&self, change: impl FnOnce(&mut TransactionCoordinator) -> T) -> T {
        change(self.broker.state().transactions.as_mut().unwrap())
    }

    fn refuse(&self, refusals: &[(ApiKey, ErrorCode)]) {
        self.coordinator(|coordinator| coordinator.refusals.extend(refusals));
    }

    fn stall(&self, api: Option<ApiKey>) {
        self.coordinator(|coordinator| (coordinator.stalled, coordinator.stalls) = (api, 0));
    }

    /// Starts a commit, and drops it once the coordinator has been asked, which stays undecided.
    async fn cancel_commit(&self, transaction: Transaction<'_>) {
        self.stall(Some(ApiKey::EndTxn));
        tokio::select! {
            result = transaction.commit() => panic!("{result:?}"),
            () = until("EndTxn", || self.coordinator(|coordinator| coordinator.stalls > 0)) => {}
        }
    }

    /// Compares the requests since the last check.
    #[track_caller]
    fn check(&self, expected: &[&str]) {
        assert_eq!(self.coordinator(|coordinator| std::mem::take(&mut coordinator.requests)), expected);
    }
}

async fn filled(producer: &mut TransactionalProducer, count: usize) -> Transaction<'_> {
    let transaction = producer.begin();
    for _ in 0..count {
        let _delivery = in_time(transaction.send(Record::to(TOPIC).value("v"))).await.unwrap();
    }
    transaction
}

async fn commit(producer: &mut TransactionalProducer, count: usize) -> Result<(), Error> {
    in_time(filled(producer, count).await.commit()).await
}

async fn read(consumer: &mut GroupConsumer, offsets: std::ops::Range<i64>) {
    for offset in offsets {
        assert_eq!(next(consumer).await.unwrap().offset(), offset);
    }
}

#[track_caller]
fn assert_aborted(result: Result<(), Error>, code: ErrorCode) -> Error {
    let error = result.unwrap_err();
    assert!(matches!(error, Error::Aborted { .. }) && error.code() == Some(code), "{error}");
    error
}

#[tokio::test]
async fn in_the_new_protocol_each_transaction_has_the_id_and_epoch_that_the_last_one_ended_with() {
    let scene = Scene::new(NEW).await;
    scene.coordinator(|coordinator| coordinator.first_epoch = 32765);
    let mut producer = scene.producer().await;
    for count in [2, 0, 1, 3] {
        commit(&mut producer, count).await.unwrap();
    }
    scene.check(&[
        "Produce v13 7/32765 0..2",
        "EndTxn v5 7/32765 commit",
        "Produce v13 7/32766 0..1",
        "EndTxn v5 7/32766 commit",
        "Produce v13 8/0 0..3",
        "EndTxn v5 8/0 commit",
    ]);
}

#[tokio::test]
async fn in_the_old_protocol_partitions_are_added_first_and_sequences_continue() {
    let scene = Scene::new(OLD).await;
    let mut producer = scene.producer().await;
    commit(&mut producer, 2).await.unwrap();
    scene.refuse(&[(ApiKey::AddPartitionsToTxn, ErrorCode::ConcurrentTransactions)]);
    let transaction = filled(&mut producer, 1).await;
    in_time(transaction.flush()).await;
    let _delivery = transaction.send(Record::to(TOPIC)).await.unwrap();
    transaction.commit().await.unwrap();
    scene.check(&[
        "AddPartitionsToTxn v3 7/0 [0]",
        "Produce v11 7/0 0..2",
        "EndTxn v4 7/0 commit",
        "AddPartitionsToTxn v3 7/0 [0]",
        "AddPartitionsToTxn v3 7/0 [0]",
        "Produce v11 7/0 2..3",
        "Produce v11 7/0 3..4",
        "EndTxn v4 7/0 commit",
    ]);
}

#[tokio::test]
async fn in_the_old_protocol_a_lost_answer_ends_the_epoch() {
    let requests = [
        (ApiKey::AddPartitionsToTxn, "AddPartitionsToTxn v3 7/0 [0]"),
        (ApiKey::Produce, "Produce v11 7/0 0..1"),
        (ApiKey::EndTxn, "EndTxn v4 7/0 commit"),
    ];
    for (index, (api, request)) in requests.into_iter().enumerate() {
        let scene = Scene::new(OLD).await;
        let mut producer = scene.producer().await;
        scene.broker.state().lost = Some(api);
        commit(&mut producer, 1).await.unwrap();
        commit(&mut producer, 1).await.unwrap();
        let mut expected = requests.map(|(_, request)| request).to_vec();
        expected.insert(index, request);
        expected.extend([
            "InitProducerId v5 7/0",
            "AddPartitionsToTxn v3 7/1 [0]",
            "Produce v11 7/1 0..1",
            "EndTxn v4 7/1 commit",
        ]);
        scene.check(&expected);
    }
}

#[tokio::test]
async fn a_record_that_nobody_awaits_fails_the_commit_and_the_producer_goes_on() {
    for code in [ErrorCode::InvalidRecord, ErrorCode::InvalidProducerEpoch, ErrorCode::UnknownProducerId] {
        let scene = Scene::new(NEW).await;
        let mut producer = scene.producer().await;
        scene.refuse(&[(ApiKey::Produce, ErrorCode::ConcurrentTransactions), (ApiKey::Produce, code)]);
        let error = assert_aborted(commit(&mut producer, 1).await, code);
        assert_eq!(error.is_retriable(), code != ErrorCode::InvalidRecord);
        commit(&mut producer, 1).await.unwrap();
        scene.check(&[
            "Produce v13 7/0 0..1",
            "Produce v13 7/0 0..1",
            "EndTxn v5 7/0 abort",
            "Produce v13 7/1 0..1",
            "EndTxn v5 7/1 commit",
        ]);
    }
}

#[tokio::test]
async fn a_record_that_expires_fails_the_commit() {
    let scene = Scene::new(NEW).await;
    let options = scene.client.producer().linger(Duration::ZERO).delivery_max(Duration::from_millis(50));
    let mut producer = options.transactional(ID).start().await.unwrap();
    scene.stall(Some(ApiKey::Produce));
    let error = commit(&mut producer, 1).await.unwrap_err();
    let Error::Aborted { cause: Some(cause), .. } = error else { panic!("{error}") };
    assert!(matches!(*cause, Error::TimedOut { .. }), "{cause}");
}

#[tokio::test]
async fn a_record_that_cannot_be_queued_fails_the_others_and_frees_their_memory() {
    let scene = Scene::new(NEW).await;
    let options = scene.options().batch_bytes(1000).buffer_bytes(1000);
    let mut producer = options.transactional(ID).start().await.unwrap();
    let large = || Record::to(TOPIC).value(&[0; 600]);
    let transaction = producer.begin();
    let delivery = transaction.send(large()).await.unwrap();
    let refused = transaction.send(Record::to(TOPIC).partition(5)).await.unwrap_err();
    assert!(matches!(refused, Error::Aborted { .. }) && !refused.is_retriable(), "{refused}");
    assert_eq!(delivery.await.unwrap_err().to_string(), refused.to_string());
    assert_eq!(in_time(transaction.send(large())).await.unwrap_err().to_string(), refused.to_string());
    assert_eq!(transaction.commit().await.unwrap_err().to_string(), refused.to_string());
    scene.check(&["InitProducerId v5 -1/-1"]);
}

#[tokio::test]
async fn the_halves_of_a_batch_stay_in_the_transaction() {
    let scene = Scene::new(NEW).await;
    let mut producer = scene.producer().await;
    scene.refuse(&[(ApiKey::Produce, ErrorCode::MessageTooLarge)]);
    commit(&mut producer, 2).await.unwrap();
    scene.check(&[
        "Produce v13 7/0 0..2",
        "Produce v13 7/0 0..1",
        "Produce v13 7/0 1..2",
        "EndTxn v5 7/0 commit",
    ]);
}

#[tokio::test]
async fn a_partition_that_is_not_added_is_sent_nothing() {
    let scene = Scene::new(OLD).await;
    let mut producer = scene.producer().await;
    let denied = ErrorCode::TopicAuthorizationFailed;
    scene.refuse(&[(ApiKey::AddPartitionsToTxn, denied), (ApiKey::EndTxn, ErrorCode::InvalidTxnState)]);
    assert_aborted(commit(&mut producer, 1).await, denied);
    scene.check(&["AddPartitionsToTxn v3 7/0 [0]", "EndTxn v4 7/0 abort", "InitProducerId v5 7/0"]);
    commit(&mut producer, 1).await.unwrap();
}

#[tokio::test]
async fn a_dropped_transaction_is_aborted_and_none_of_it_joins_the_next() {
    let scene = Scene::new(NEW).await;
    let mut producer = scene.producer().await;
    let transaction = filled(&mut producer, 1).await;
    transaction.flush().await;
    let unsent = transaction.send(Record::to(TOPIC)).await.unwrap();
    drop(transaction);
    commit(&mut producer, 2).await.unwrap();
    assert!(matches!(unsent.await, Err(Error::Aborted { cause: None, .. })));
    let transaction = filled(&mut producer, 1).await;
    transaction.flush().await;
    drop(transaction);
    producer.close().await.unwrap();
    scene.check(&[
        "Produce v13 7/0 0..1",
        "EndTxn v5 7/0 abort",
        "Produce v13 7/1 0..2",
        "EndTxn v5 7/1 commit",
        "Produce v13 7/2 0..1",
        "EndTxn v5 7/2 abort",
    ]);
}

#[tokio::test]
async fn a_leaked_transaction_is_not_committed_with_the_next() {
    let scene = Scene::new(NEW).await;
    let mut producer = scene.producer().await;
    std::mem::forget(filled(&mut producer, 1).await);
    assert!(matches!(commit(&mut producer, 0).await, Err(Error::Aborted { .. })));
    scene.check(&[]);
}

#[tokio::test]
async fn a_fenced_producer_stops_and_asks_for_no_new_epoch() {
    for level in [OLD, NEW] {
        let scene = Scene::new(level).await;
        let mut producer = scene.producer().await;
        scene.refuse(&[(ApiKey::EndTxn, ErrorCode::ProducerFenced); 3]);
        let error = commit(&mut producer, 1).await.unwrap_err();
        assert!(matches!(error, Error::Fenced { .. }) && !error.is_retriable(), "{error}");
        let requests = scene.coordinator(|coordinator| std::mem::take(&mut coordinator.requests));
        assert!(requests.last().unwrap().ends_with("7/0 abort"), "{requests:?}");
        let transaction = producer.begin();
        assert!(matches!(transaction.send(Record::to(TOPIC)).await, Err(Error::Fenced { .. })));
        assert!(matches!(transaction.abort().await, Err(Error::Fenced { .. })));
        scene.check(&[]);
    }
}

#[tokio::test]
async fn a_producer_whose_transaction_was_ended_by_another_leaves_it_time_to_start() {
    for api in [ApiKey::Produce, ApiKey::EndTxn] {
        let scene = Scene::new(NEW).await;
        let mut producer = scene.producer().await;
        scene.refuse(&[(api, ErrorCode::InvalidProducerEpoch)]);
        let began = Instant::now();
        assert_aborted(commit(&mut producer, 1).await, ErrorCode::InvalidProducerEpoch);
        commit(&mut producer, 1).await.unwrap();
        assert!(began.elapsed() > Duration::from_secs(1), "the longest pause between retries");
    }
}

#[tokio::test]
async fn a_commit_that_is_refused_after_a_retry_is_unknown_unless_it_can_be_aborted() {
    let scene = Scene::new(NEW).await;
    let mut producer = scene.producer().await;
    let moved = (ApiKey::EndTxn, ErrorCode::NotCoordinator);
    scene.refuse(&[moved, (ApiKey::EndTxn, ErrorCode::InvalidTxnState)]);
    assert!(assert_aborted(commit(&mut producer, 1).await, ErrorCode::InvalidTxnState).is_retriable());
    scene.refuse(&[moved]);
    scene.refuse(&[(ApiKey::EndTxn, ErrorCode::ProducerFenced); 3]);
    assert!(matches!(commit(&mut producer, 1).await, Err(Error::CommitUnknown { .. })));
    assert!(matches!(commit(&mut producer, 0).await, Err(Error::Fenced { .. })));
}

#[tokio::test]
async fn a_cluster_without_transactions_gives_its_reason() {
    let scene = Scene::new(0).await;
    scene.refuse(&[(ApiKey::FindCoordinator, ErrorCode::TransactionalIdAuthorizationFailed)]);
    let error = scene.options().transactional(ID).start().await.unwrap_err();
    let said = "transactional id \"writer\": TRANSACTIONAL_ID_AUTHORIZATION_FAILED: transactions are off";
    assert_eq!(error.to_string(), said);
}

#[tokio::test]
async fn options_that_would_break_transactions_are_refused() {
    let scene = Scene::new(NEW).await;
    let committing = scene.client.consumer().group("g").subscribe([TOPIC]).start().unwrap();
    for options in [
        scene.options().transactional(""),
        scene.options().transactional(&"x".repeat(1 << 15)),
        scene.options().acks(Acks::Leader).idempotence(false).transactional(ID),
        scene.options().transactional(ID).transaction_max(Duration::ZERO),
        scene.options().transactional(ID).transaction_max(Duration::MAX),
        scene.options().transactional(ID).offsets_of(&committing),
    ] {
        assert!(matches!(options.start().await, Err(Error::Options(_))));
    }
}

#[tokio::test]
async fn offsets_are_committed_as_the_member_in_both_protocols() {
    let old = [
        "AddOffsetsToTxn v4 7/0 copiers",
        "TxnOffsetCommit v4 7/0 offset 3 by member in generation 1 as first",
        "EndTxn v4 7/0 commit",
    ];
    let new = ["TxnOffsetCommit v5 7/0 offset 3 by member in generation 1 as first", "EndTxn v5 7/0 commit"];
    for (level, expected) in [(OLD, &old[..]), (NEW, &new[..])] {
        let scene = Scene::new(level).await;
        let (mut consumer, mut producer) = scene.copier().await;
        read(&mut consumer, 0..3).await;
        commit(&mut producer, 0).await.unwrap();
        commit(&mut producer, 0).await.unwrap();
        scene.check(expected);
        consumer.close().await.unwrap();
        assert_eq!(scene.broker.state().group.committed, None, "nothing outside of transactions");
    }
}

#[tokio::test]
async fn the_consumer_goes_back_however_a_transaction_is_aborted() {
    let scene = Scene::new(NEW).await;
    let (mut consumer, mut producer) = scene.copier().await;
    read(&mut consumer, 0..2).await;
    commit(&mut producer, 1).await.unwrap();
    read(&mut consumer, 2..4).await;
    producer.begin().abort().await.unwrap();
    read(&mut consumer, 2..4).await;
    drop(producer.begin());
    read(&mut consumer, 2..4).await;
    scene.refuse(&[(ApiKey::TxnOffsetCommit, ErrorCode::IllegalGeneration)]);
    assert!(assert_aborted(commit(&mut producer, 1).await, ErrorCode::IllegalGeneration).is_retriable());
    read(&mut consumer, 2..4).await;
    consumer.reader().seek(&TopicPartition::new(TOPIC, 0), Position::Offset(7)).unwrap();
    drop(producer.begin());
    read(&mut consumer, 2..4).await;
}

#[tokio::test]
async fn a_rebalance_aborts_the_transaction_whose_records_will_be_read_again() {
    let scene = Scene::new(NEW).await;
    let (mut consumer, mut producer) = scene.copier().await;
    read(&mut consumer, 0..10).await;
    let transaction = filled(&mut producer, 10).await;
    scene.broker.state().group.is_rebalancing = true;
    // The member has the partition again, and the coordinator would accept its offset.
    read(&mut consumer, 0..1).await;
    assert_aborted(transaction.commit().await, ErrorCode::IllegalGeneration);
    scene.check(&[]);
    read(&mut consumer, 0..2).await;
    commit(&mut producer, 2).await.unwrap();
}

#[tokio::test]
async fn a_rebalance_waits_for_the_commit() {
    let scene = Scene::new(NEW).await;
    let (mut consumer, mut producer) = scene.copier().await;
    read(&mut consumer, 0..2).await;
    let before = {
        let group = &mut scene.broker.state().group;
        group.is_rebalancing = true;
        group.heartbeats
    };
    until("heartbeats in the rebalance", || scene.broker.state().group.heartbeats > before + 2).await;
    assert_eq!(scene.broker.state().group.joins, 1);
    commit(&mut producer, 2).await.unwrap();
    until("another join", || scene.broker.state().group.joins == 2).await;
}

#[tokio::test]
async fn a_cancelled_commit_goes_on_and_its_consumer_waits_for_the_outcome() {
    let scene = Scene::new(NEW).await;
    let (mut consumer, mut producer) = scene.copier().await;
    read(&mut consumer, 0..2).await;
    scene.cancel_commit(filled(&mut producer, 2).await).await;
    assert!(consumer.recv().now_or_never().is_none());
    // Does not move the consumer back before what is about to be committed.
    drop(producer.begin());
    scene.stall(None);
    read(&mut consumer, 2..4).await;

    scene.cancel_commit(filled(&mut producer, 2).await).await;
    scene.refuse(&[(ApiKey::EndTxn, ErrorCode::InvalidTxnState)]);
    scene.stall(None);
    read(&mut consumer, 2..4).await;
}

#[tokio::test]
async fn after_a_commit_without_an_answer_the_group_says_where_to_continue() {
    let scene = Scene::with_call_max(NEW, Duration::from_secs(3)).await;
    let (mut consumer, mut producer) = scene.copier().await;
    read(&mut consumer, 0..2).await;
    scene.stall(Some(ApiKey::EndTxn));
    scene.broker.state().group.committed = Some(5);
    let error = commit(&mut producer, 2).await.unwrap_err();
    assert!(matches!(error, Error::CommitUnknown { .. }) && !error.is_retriable(), "{error}");
    scene.stall(None);
    read(&mut consumer, 5..6).await;
    let is_committed = |coordinator: &mut TransactionCoordinator| {
        coordinator.requests.last().unwrap() == "EndTxn v5 7/0 commit"
    };
    until("the commit to be repeated unasked", || scene.coordinator(is_committed)).await;
    commit(&mut producer, 1).await.unwrap();
}

#[tokio::test]
async fn one_transaction_can_take_many_small_batches_up_to_a_damaged_one() {
    let scene = Scene::new(NEW).await;
    *scene.broker.state().batches.last_mut().unwrap() ^= 1;
    let (mut consumer, mut producer) = scene.copier().await;
    let mut records = Vec::new();
    assert_eq!(in_time(consumer.recv_many(&mut records, 4)).await.unwrap(), 4);
    assert_eq!(in_time(consumer.recv_many(&mut records, 100)).await.unwrap(), 5);
    assert!(records.iter().map(|record| record.offset()).eq(0..9));
    commit(&mut producer, 0).await.unwrap();
    scene.check(&[
        "TxnOffsetCommit v5 7/0 offset 9 by member in generation 1 as first",
        "EndTxn v5 7/0 commit",
    ]);
    assert!(matches!(next(&mut consumer).await, Err(Error::Corrupt { offset: 9, .. })));
}
