//! The transaction coordinator as clients see it: fencing, timeouts, restarts, rights, limits and listings.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::metrics::exposition;
use ottla_broker_coordination::limits::SUMMARIES_AT_ONCE_MAX;
use ottla_cluster::acl::Operation::{Describe, Write};
use ottla_cluster::acl::ResourceType::{Topic, TransactionalId};
use ottla_cluster::transactions::{self, TransactionVersion};
use ottla_protocol::generated::ErrorCode::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, InvalidProducerEpoch, InvalidRegularExpression,
    InvalidRequest, InvalidTransactionTimeout, InvalidTxnState, OperationNotAttempted, ProducerFenced,
    TopicAuthorizationFailed, TransactionAbortable, TransactionalIdNotFound, UnknownTopicOrPartition,
};
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use ottla_protocol::generated::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_protocol::ids::ProducerId;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_transport::client::Client;
use ottla_transport::server::ClientKey;
use tokio::time::timeout;

use crate::tests::hardening::gates::{Gate, GatedFiles};
use crate::tests::hardening::rights::{self, allow, log_in};
use crate::tests::hardening::support::{NONE, TestBroker, code, until};
use crate::tests::transactions::{TestProducer, known};

const OK: ErrorCode = ErrorCode::None;
const ONE_SHARD: &str = "transaction.state.log.num.partitions=1";
const TIMEOUT_MS: i32 = 60_000;

/// Transactional id, producer id and epoch.
type Producer<'a> = (&'a str, i64, i16);

/// With topic `t` of two partitions, and the topic of the coordinator.
async fn prepared(broker: TestBroker) -> TestBroker {
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    until("a coordinator", || async { broker.find_coordinator("x", 1).await.error_code == NONE }).await;
    broker
}

async fn started(files: &FaultyFiles, overrides: &[&str]) -> TestBroker {
    prepared(TestBroker::start_with(files, &[&["log.dirs=/data", ONE_SHARD], overrides].concat()).await).await
}

fn init_request(id: &str, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest { transactional_id: Some(id.into()), transaction_timeout_ms, ..Default::default() }
}

async fn try_init<'a>(client: &Client, id: &'a str, timeout_ms: i32) -> Result<Producer<'a>, ErrorCode> {
    let response: InitProducerIdResponse = client.call(&init_request(id, timeout_ms), 5).await.unwrap();
    match known(response.error_code) {
        OK => Ok((id, response.producer_id, response.producer_epoch)),
        code => Err(code),
    }
}

async fn init<'a>(client: &Client, id: &'a str) -> Producer<'a> {
    try_init(client, id, TIMEOUT_MS).await.unwrap()
}

fn topics(partitions: &[(&str, i32)]) -> Vec<AddPartitionsToTxnTopic> {
    let topic = |&(name, index): &(&str, i32)| AddPartitionsToTxnTopic {
        name: name.into(),
        partitions: vec![index],
        ..Default::default()
    };
    partitions.iter().map(topic).collect()
}

fn codes(results: &[AddPartitionsToTxnTopicResult]) -> Vec<ErrorCode> {
    let partitions = results.iter().flat_map(|topic| &topic.results_by_partition);
    partitions.map(|partition| known(partition.partition_error_code)).collect()
}

/// The codes, in the order of topics and partitions.
async fn add(
    client: &Client,
    producer: Producer<'_>,
    partitions: &[(&str, i32)],
    version: i16,
) -> Vec<ErrorCode> {
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: producer.0.into(),
        v3_and_below_producer_id: producer.1,
        v3_and_below_producer_epoch: producer.2,
        v3_and_below_topics: topics(partitions),
        ..Default::default()
    };
    let response: AddPartitionsToTxnResponse = client.call(&request, version).await.unwrap();
    codes(&response.results_by_topic_v3_and_below)
}

/// A new producer with an open transaction in partition 0 of `t`.
async fn begin<'a>(client: &Client, id: &'a str, timeout_ms: i32) -> Producer<'a> {
    let producer = try_init(client, id, timeout_ms).await.unwrap();
    assert_eq!(add(client, producer, &[("t", 0)], 3).await, [OK]);
    producer
}

async fn add_offsets(
    client: &Client,
    (id, producer_id, producer_epoch): Producer<'_>,
    version: i16,
) -> ErrorCode {
    let (transactional_id, group_id) = (id.into(), "g".into());
    let request = AddOffsetsToTxnRequest {
        transactional_id,
        producer_id,
        producer_epoch,
        group_id,
        ..Default::default()
    };
    let response: AddOffsetsToTxnResponse = client.call(&request, version).await.unwrap();
    known(response.error_code)
}

/// The code, and the epoch of the next transaction.
async fn commit(
    client: &Client,
    (id, producer_id, producer_epoch): Producer<'_>,
    version: i16,
) -> (ErrorCode, i16) {
    let request = EndTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        committed: true,
        ..Default::default()
    };
    let response: EndTxnResponse = client.call(&request, version).await.unwrap();
    (known(response.error_code), response.producer_epoch)
}

async fn describe(client: &Client, id: &str) -> TransactionState {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into(); 2], ..Default::default() };
    let mut response: DescribeTransactionsResponse = client.call(&request, 0).await.unwrap();
    assert!(response.transaction_states.len() == 1 || response.transaction_states[0].error_code != NONE);
    response.transaction_states.remove(0)
}

async fn partitions_of(client: &Client, id: &str) -> Vec<String> {
    let topics = describe(client, id).await.topics;
    topics.iter().map(|topic| format!("{} {:?}", topic.topic, topic.partitions)).collect()
}

async fn until_state(client: &Client, id: &str, state: &str) {
    until(state, || async { describe(client, id).await.transaction_state == state }).await;
}

async fn list(client: &Client, request: ListTransactionsRequest) -> Result<Vec<String>, ErrorCode> {
    let response: ListTransactionsResponse = client.call(&request, 2).await.unwrap();
    match known(response.error_code) {
        OK => Ok(response.transaction_states.iter().map(|it| it.transactional_id.to_string()).collect()),
        code => Err(code),
    }
}

fn metric(broker: &TestBroker, name: &str) -> u64 {
    let text = exposition::text(&broker.shell.metrics);
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("ottla_{name} ")));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn numbered_ids_share_their_usual_duration() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let client = &broker.client;
    let first = begin(client, "sink-0-9", TIMEOUT_MS).await;
    let described = describe(client, "sink-0-9").await;
    assert_eq!(described.usual_duration_ms, -1);
    let age_ms = || ottla_broker_clients::clock::now_ms() - described.transaction_start_time_ms;
    until("the clock advances", || async { age_ms() > 0 }).await;
    let least_ms = age_ms();
    assert_eq!(commit(client, first, 2).await.0, OK);
    until_state(client, "sink-0-9", "CompleteCommit").await;
    for (id, expected) in [("sink-1-10", least_ms..=age_ms()), ("other-0-9", -1..=-1)] {
        begin(client, id, TIMEOUT_MS).await;
        let usual_ms = i64::from(describe(client, id).await.usual_duration_ms);
        assert!(expected.contains(&usual_ms), "{id}: {usual_ms}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_lives_where_kafka_puts_it() {
    let files = FaultyFiles::new();
    let broker = prepared(TestBroker::start(&files).await).await;
    // Its hash is negative.
    init(&broker.client, "my-group").await;
    let mut used = Vec::new();
    for index in 0..50 {
        let log = format!("/data/__transaction_state-{index}/00000000000000000000.log");
        used.extend(files.shared().exists(Path::new(&log)).unwrap().then_some(index));
    }
    assert!(used.contains(&12) && !used.contains(&36), "{used:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_aborts_the_open_transaction_and_fences_its_producer_in_the_words_of_each_version() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let client = &broker.client;
    let old = begin(client, "x", TIMEOUT_MS).await;
    until("the abort", || async { try_init(client, "x", TIMEOUT_MS).await.is_ok() }).await;
    let now = describe(client, "x").await;
    assert_eq!((now.transaction_state.as_str(), now.producer_id), ("Empty", old.1));
    assert_eq!(broker.bounds("t").await, (0, 1), "the marker");
    for (version, fenced) in [(1, InvalidProducerEpoch), (2, ProducerFenced)] {
        assert_eq!(add(client, old, &[("t", 1)], version).await, [fenced]);
        assert_eq!(add_offsets(client, old, version).await, fenced);
        assert_eq!(commit(client, old, version).await.0, fenced);
        let again = InitProducerIdRequest {
            producer_id: old.1,
            producer_epoch: old.2,
            ..init_request("x", TIMEOUT_MS)
        };
        let response: InitProducerIdResponse = client.call(&again, version + 2).await.unwrap();
        assert_eq!((known(response.error_code), response.producer_id), (fenced, -1));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_ids_timeouts_and_producers_are_refused() {
    let broker = started(&FaultyFiles::new(), &["transaction.max.timeout.ms=5000"]).await;
    let client = &broker.client;
    assert_eq!(try_init(client, "", 5000).await, Err(InvalidRequest));
    assert_eq!(try_init(client, "x", 5001).await, Err(InvalidTransactionTimeout));
    let half = InitProducerIdRequest { producer_id: 7, ..init_request("x", 5000) };
    let response: InitProducerIdResponse = client.call(&half, 5).await.unwrap();
    assert_eq!(known(response.error_code), InvalidRequest);
    assert_eq!(known(describe(client, "x").await.error_code), TransactionalIdNotFound);
    assert_eq!(known(describe(client, "").await.error_code), InvalidRequest);
    assert!(try_init(client, "x", 5000).await.is_ok());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_adds_all_partitions_or_none_and_no_internal_one() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let client = &broker.client;
    let producer = init(client, "x").await;
    let unknown = add(client, producer, &[("t", 0), ("t", 2), ("u", 0)], 3).await;
    assert_eq!(unknown, [OperationNotAttempted, UnknownTopicOrPartition, UnknownTopicOrPartition]);
    let internal = [("__consumer_offsets", 0), ("__transaction_state", 0), ("t", 0)];
    let refused = [TopicAuthorizationFailed, TopicAuthorizationFailed, OperationNotAttempted];
    assert_eq!(add(client, producer, &internal, 3).await, refused);
    assert_eq!(describe(client, "x").await.transaction_state, "Empty");
    assert_eq!(add(client, producer, &[("t", 0), ("t", 1), ("t", 0)], 3).await, [OK, OK]);
    // Nobody has asked for a group yet.
    assert_eq!(add_offsets(client, producer, 4).await, OK);
    assert_eq!(partitions_of(client, "x").await, ["__consumer_offsets [3]", "t [0, 1]"]);
    assert_eq!(commit(client, producer, 4).await.0, OK);
    until_state(client, "x", "CompleteCommit").await;
    assert_eq!(describe(client, "x").await.producer_epoch, producer.2);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_verifies_and_adds_for_several_producers_in_one_request() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let client = &broker.client;
    let (a, b) = (begin(client, "a", TIMEOUT_MS).await, init(client, "b").await);
    let asked =
        |(id, producer_id, producer_epoch): Producer<'_>, verify_only| AddPartitionsToTxnTransaction {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            verify_only,
            topics: topics(&[("t", 0), ("t", 1)]),
            ..Default::default()
        };
    let transactions = vec![asked(b, false), asked(a, true), asked((a.0, a.1, a.2 + 1), true)];
    let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
    for (version, missing) in [(4, InvalidTxnState), (5, TransactionAbortable)] {
        let response: AddPartitionsToTxnResponse = client.call(&request, version).await.unwrap();
        let results = response.results_by_transaction.iter();
        let results: Vec<_> =
            results.map(|it| (it.transactional_id.as_str(), codes(&it.topic_results))).collect();
        assert_eq!(results, [("b", vec![OK, OK]), ("a", vec![OK, missing]), ("a", vec![ProducerFenced; 2])]);
    }
    assert_eq!(partitions_of(client, "a").await, ["t [0]"]);
    assert_eq!(commit(client, b, 5).await, (OK, b.2 + 1));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_times_out_after_a_restart_without_any_request() {
    let files = FaultyFiles::new();
    let broker = started(&files, &[]).await;
    let producer = begin(&broker.client, "x", 2000).await;
    let at = files.operation_count();
    broker.stop().await;
    let broker = TestBroker::start(&files.crash_image(at, Survival::SyncedOnly, 1)).await;
    until("the marker", || async { broker.bounds("t").await == (0, 1) }).await;
    until_state(&broker.client, "x", "CompleteAbort").await;
    assert_eq!(add(&broker.client, producer, &[("t", 1)], 3).await, [ProducerFenced]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_commit_is_completed_after_a_power_cut() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data", ONE_SHARD]).await;
    let broker = prepared(broker).await;
    let producer = begin(&broker.client, "x", TIMEOUT_MS).await;
    gated.close(Gate::Sync, "/t-0/");
    assert_eq!(commit(&broker.client, producer, 4).await.0, OK);
    assert_eq!(describe(&broker.client, "x").await.transaction_state, "PrepareCommit");
    let at = files.operation_count();
    gated.open();
    broker.stop().await;
    let broker = TestBroker::start(&files.crash_image(at, Survival::SyncedOnly, 1)).await;
    until("the marker", || async { broker.bounds("t").await == (0, 1) }).await;
    until_state(&broker.client, "x", "CompleteCommit").await;
    assert_eq!(commit(&broker.client, producer, 4).await.0, OK, "the client may repeat it");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_does_not_wait_for_a_stalled_disk_forever() {
    let files = FaultyFiles::new();
    let gated = GatedFiles::new(files.clone());
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data", ONE_SHARD]).await;
    let broker = prepared(broker).await;
    let producer = init(&broker.client, "x").await;
    gated.close(Gate::Sync, "__transaction_state");
    let stalled = add(&broker.client, producer, &[("t", 0)], 3).await;
    gated.open();
    assert_eq!(stalled, [CoordinatorNotAvailable]);
    until("the retry", || async { add(&broker.client, producer, &[("t", 0)], 3).await == [OK] }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_id_expires_and_gives_its_memory_back() {
    let broker = started(&FaultyFiles::new(), &["transactional.id.expiration.ms=50"]).await;
    init(&broker.client, "x").await;
    let is_gone =
        || async { describe(&broker.client, "x").await.error_code == code(TransactionalIdNotFound) };
    until("the expiry", is_gone).await;
    assert_eq!(metric(&broker, "transaction_memory_bytes"), 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_makes_many_ids_leaves_memory_to_others_and_can_still_use_them() {
    const BYTES_MAX: u64 = 400_000;
    let limit = format!("ottla.transactions.bytes.max={BYTES_MAX}");
    let broker = prepared(rights::started(&["authorizer.class.name=", &limit]).await).await;
    let first = init(&broker.client, "first").await;
    let mut percents = Vec::new();
    let users = [log_in(&broker, "eve").await, log_in(&broker, "alice").await];
    for (user, client) in users.iter().enumerate() {
        let mut refused = None;
        for number in 0..1000 {
            refused = try_init(client, &format!("{user}-{number:01000}"), TIMEOUT_MS).await.err();
            if refused.is_some() {
                break;
            }
        }
        assert_eq!(refused, Some(CoordinatorNotAvailable));
        percents.push(metric(&broker, "transaction_memory_bytes") * 100 / BYTES_MAX);
    }
    assert!(matches!(percents[..], [66..=67, 73..=74]), "{percents:?}");
    assert_eq!(metric(&broker, "budget_refusals_total{budget=\"transactional_ids\"}"), 2);
    assert_eq!(add(&users[0], first, &[("t", 0)], 3).await, [OK]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_count_for_the_client_that_has_initialized_their_id() {
    let broker = rights::started(&["authorizer.class.name=", "ottla.transactions.bytes.max=100000"]).await;
    let broker = prepared(broker).await;
    let (eve, alice) = (log_in(&broker, "eve").await, log_in(&broker, "alice").await);
    let mut codes = Vec::new();
    for number in 0..20 {
        let id = format!("eve-{number}");
        codes.extend(add(&alice, init(&eve, &id).await, &[("t", 0)], 3).await);
    }
    assert_eq!(codes, [vec![OK; 13], vec![CoordinatorNotAvailable; 7]].concat());
    assert_eq!(metric(&broker, "budget_refusals_total{budget=\"open_transactions\"}"), 7);
    assert_eq!(commit(&alice, begin(&alice, "alice", TIMEOUT_MS).await, 5).await.0, OK);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_regular_expressions_wait_for_those_of_others() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    init(&broker.client, "pay").await;
    let queue = &broker.broker.state().work_queues.patterns;
    let acquire = || timeout(Duration::ZERO, queue.acquire(ClientKey::Network([10, 0, 0, 1].into())));
    let mut turns = Vec::new();
    while let Ok(turn) = acquire().await {
        turns.push(turn);
    }
    let other = Client::connect(broker.broker.addresses()[0]).await.unwrap();
    let like = ListTransactionsRequest { transactional_id_pattern: Some("p.*".into()), ..Default::default() };
    let filtered = tokio::spawn(async move { list(&other, like).await });
    for _ in 0..10 {
        assert_eq!(broker.partition_metadata("t", 0).await.error_code, NONE);
        assert_eq!(list(&broker.client, ListTransactionsRequest::default()).await.unwrap(), ["pay"]);
    }
    assert!(!filtered.is_finished());
    drop(turns);
    assert_eq!(filtered.await.unwrap().unwrap(), ["pay"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_has_the_ids_that_pass_all_filters() {
    let broker = started(&FaultyFiles::new(), &["transaction.state.log.num.partitions=3"]).await;
    let client = &broker.client;
    let (open, idle) = (begin(client, "pay-1", TIMEOUT_MS).await, init(client, "pay-é").await);
    init(client, "repay-2").await;
    let all = ListTransactionsRequest::default;
    assert_eq!(list(client, all()).await.unwrap(), ["pay-1", "pay-é", "repay-2"]);

    let by_state =
        ListTransactionsRequest { state_filters: vec!["Ongoing".into(), "ongoing".into()], ..all() };
    let response: ListTransactionsResponse = client.call(&by_state, 0).await.unwrap();
    let [listed] = &response.transaction_states[..] else { panic!("{response:?}") };
    assert_eq!((listed.producer_id, listed.transaction_state.as_str()), (open.1, "Ongoing"));
    assert_eq!(response.unknown_state_filters, ["ongoing"]);
    let unknown = ListTransactionsRequest { state_filters: vec!["Open".into()], ..all() };
    assert_eq!(list(client, unknown).await, Ok(Vec::new()));

    let by_producer = ListTransactionsRequest { producer_id_filters: vec![idle.1, -7], ..all() };
    assert_eq!(list(client, by_producer).await.unwrap(), ["pay-é"]);
    let older = |duration_filter| ListTransactionsRequest { duration_filter, ..by_state.clone() };
    assert_eq!(list(client, older(3_600_000)).await, Ok(Vec::new()));
    until("a millisecond", || async { list(client, older(0)).await.unwrap() == ["pay-1"] }).await;

    let like =
        |pattern: &str| ListTransactionsRequest { transactional_id_pattern: Some(pattern.into()), ..all() };
    for (pattern, count) in
        [("", 3), ("pay-.", 2), ("pay", 0), (r"pay|\w+-\d", 2), ("(?i)PAY-1", 1), (r"pay[\d-.]+", 1)]
    {
        assert_eq!(list(client, like(pattern)).await.map(|ids| ids.len()), Ok(count), "{pattern}");
    }
    for pattern in ["(", "a)(b", "((a{100}){100}){100}", &"a".repeat(ottla_pattern::BYTES_MAX + 1)] {
        assert_eq!(list(client, like(pattern)).await, Err(InvalidRegularExpression), "{pattern}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_is_whole_or_an_error() {
    let files = FaultyFiles::new();
    let broker = started(&files, &[]).await;
    let ids: Vec<_> = (0..=SUMMARIES_AT_ONCE_MAX).map(|number| format!("{number:04}")).collect();
    for id in &ids {
        init(&broker.client, id).await;
    }
    let all = ListTransactionsRequest::default;
    assert_eq!(list(&broker.client, all()).await.as_ref(), Ok(&ids));
    broker.stop().await;

    let gated = GatedFiles::new(files.clone());
    gated.close(Gate::ReadRecords, "__transaction_state");
    let broker = TestBroker::start_on(&files, Arc::new(gated.clone()), &["log.dirs=/data"]).await;
    let loading = (list(&broker.client, all()).await, metric(&broker, "transaction_shards_loading"));
    gated.open();
    assert_eq!(loading, (Err(CoordinatorLoadInProgress), 1));
    until("the load", || async { list(&broker.client, all()).await.as_ref() == Ok(&ids) }).await;
    broker.stop().await;

    files.flip(Path::new("/data/__transaction_state-0/00000000000000000000.log"), 70, 0xff).unwrap();
    let broker = TestBroker::start(&files).await;
    until("the damage", || async { list(&broker.client, all()).await == Err(CoordinatorNotAvailable) }).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_add_and_see_only_what_they_have_rights_to() {
    let broker = prepared(rights::started(&[]).await).await;
    assert_eq!(broker.create("secret", 1, &[]).await, NONE);
    init(&broker.client, "other").await;
    allow(&broker, "alice", Write, TransactionalId, "mine").await;
    allow(&broker, "alice", Write, Topic, "t").await;
    let alice = log_in(&broker, "alice").await;
    let (producer, both) = (init(&alice, "mine").await, [("secret", 0), ("t", 0)]);
    assert_eq!(add(&alice, producer, &both, 3).await, [TopicAuthorizationFailed, OperationNotAttempted]);
    assert_eq!(describe(&alice, "mine").await.transaction_state, "Empty");
    assert_eq!(add(&broker.client, producer, &both, 3).await, [OK, OK]);
    assert_eq!(partitions_of(&alice, "mine").await, ["t [0]"]);
    assert_eq!(list(&alice, ListTransactionsRequest::default()).await.unwrap(), ["mine"]);
    allow(&broker, "alice", Describe, Topic, "secret").await;
    assert_eq!(partitions_of(&alice, "mine").await, ["secret [0]", "t [0]"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_ids_and_how_transactions_end() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let client = &broker.client;
    begin(client, "late", 1).await;
    for id in ["a", "b"] {
        assert_eq!(commit(client, begin(client, id, TIMEOUT_MS).await, 5).await.0, OK);
    }
    until("all have ended", || async { metric(&broker, "transactions_open") == 0 }).await;
    let (id, producer_id, epoch) = init(client, "open").await;
    let producer = transactions::Producer { id: ProducerId(producer_id), epoch };
    let open = TestProducer { id: id.into(), producer, version: TransactionVersion::V2 };
    open.send(client, client, "t", 0, "unstable").await;
    for (name, expected) in [
        ("transactional_ids", 4),
        ("transactions_open", 1),
        ("transactions_ended_total{outcome=\"commit\"}", 2),
        ("transactions_ended_total{outcome=\"abort\"}", 1),
        ("transactions_timed_out_total", 1),
        ("unstable_records", 1),
    ] {
        assert_eq!(metric(&broker, name), expected, "{name}");
    }
    for name in ["transaction_oldest_open_seconds", "partition_transaction_oldest_open_seconds"] {
        until(name, || async { (1..60).contains(&metric(&broker, name)) }).await;
    }
    broker.stop().await;
}
