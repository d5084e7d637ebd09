//! Offsets that producers commit in transactions, from the request to the log and back.

use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode::{
    self, ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupIdNotFound,
    IllegalGeneration, InvalidProducerEpoch, InvalidTxnState, NotCoordinator, TransactionAbortable,
    UnknownTopicId, UnknownTopicOrPartition, UnstableOffsetCommit,
};
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::generated::txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::records::Batches;
use ottla_protocol::wire::Message;
use ottla_storage::files::faulty::{FaultyFiles, Survival};

use crate::tests::hardening::support::{NONE, TestBroker, code, until};
use crate::tests::transactions::TestProducer;

/// The last version of TxnOffsetCommit with the old protocol, and the first with the new one.
const V1: i16 = 4;
const V2: i16 = 5;

const SETTINGS: [&str; 3] =
    ["log.dirs=/data", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"];

async fn started(files: &FaultyFiles, more: &[&str]) -> TestBroker {
    let broker = TestBroker::start_with(files, &[&SETTINGS, more].concat()).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    broker
}

/// Sends a request until it is answered with no code after which producers retry.
async fn call<R: Message>(broker: &TestBroker, request: &impl Message, version: i16) -> R {
    let retried =
        [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, ConcurrentTransactions];
    let last = std::sync::Mutex::new(None);
    until("the coordinator answers", async || {
        let response: R = broker.client.call(request, version).await.unwrap();
        let mut is_final = true;
        response.error_codes(&mut |code| is_final &= !retried.map(ErrorCode::code).contains(&code));
        *last.lock().unwrap() = Some(response);
        is_final
    })
    .await;
    last.into_inner().unwrap().unwrap()
}

/// The stable offsets of all partitions of group `g`; `None` while some are pending.
async fn stable(broker: &TestBroker) -> Option<Vec<i64>> {
    let request =
        OffsetFetchRequest { group_id: "g".into(), topics: None, require_stable: true, ..Default::default() };
    let response: OffsetFetchResponse = call(broker, &request, 7).await;
    assert_eq!(response.error_code, NONE);
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|it| (it.error_code != code(UnstableOffsetCommit)).then_some(it.committed_offset))
        .collect()
}

/// [`stable`], once the markers are written.
async fn settled(broker: &TestBroker) -> Vec<i64> {
    until("no offset is pending", async || stable(broker).await.is_some()).await;
    stable(broker).await.unwrap()
}

/// Starts the producer `x`, or its successor.
pub(super) async fn init(broker: &TestBroker) -> TestProducer {
    until("a coordinator", async || broker.find_coordinator("x", 1).await.error_code == NONE).await;
    let request = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let response: InitProducerIdResponse = call(broker, &request, 5).await;
    assert_eq!(response.error_code, NONE);
    let producer = Producer { id: ProducerId(response.producer_id), epoch: response.producer_epoch };
    TestProducer { id: "x".into(), producer, version: TransactionVersion::V2 }
}

async fn add_offsets(broker: &TestBroker, TestProducer { id, producer, .. }: &TestProducer) {
    let request = AddOffsetsToTxnRequest {
        transactional_id: id.clone(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(call::<AddOffsetsToTxnResponse>(broker, &request, 4).await.error_code, NONE);
}

/// Ends the transaction in the protocol of this version of TxnOffsetCommit.
async fn end(broker: &TestBroker, producer: &mut TestProducer, is_commit: bool, version: i16) {
    producer.version = if version < V2 { TransactionVersion::V1 } else { TransactionVersion::V2 };
    *producer = producer.end(&broker.client, is_commit).await;
}

pub(super) async fn commit(
    broker: &TestBroker,
    producer: &TestProducer,
    partition: i32,
    offset: i64,
    version: i16,
) -> i16 {
    codes(broker, &producer.offset_request(partition, offset), version).await[0]
}

async fn codes(broker: &TestBroker, request: &TxnOffsetCommitRequest, version: i16) -> Vec<i16> {
    let response: TxnOffsetCommitResponse = call(broker, request, version).await;
    response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_pending_and_then_committed_or_aborted_in_every_version() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let mut producer = init(&broker).await;
    let (topic_id, mut committed) = (broker.topic_id("t").await, -1);
    for version in 0..=6 {
        for (offset, is_commit) in [(i64::from(version), true), (100, false)] {
            if version < V2 {
                add_offsets(&broker, &producer).await;
            }
            let mut request = producer.offset_request(0, offset);
            request.topics[0].topic_id = topic_id;
            assert_eq!(codes(&broker, &request, version).await, [NONE], "version {version}");
            assert_eq!((stable(&broker).await, broker.committed("g", "t").await), (None, committed));
            end(&broker, &mut producer, is_commit, version).await;
            committed = i64::from(version);
            assert_eq!(settled(&broker).await, [committed]);
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_outside_of_its_transaction_is_refused() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let mut producer = init(&broker).await;
    assert_eq!(commit(&broker, &producer, 0, 1, 3).await, code(InvalidTxnState));
    assert_eq!(commit(&broker, &producer, 0, 1, V1).await, code(TransactionAbortable));
    add_offsets(&broker, &producer).await;
    assert_eq!(commit(&broker, &producer, 0, 2, V1).await, NONE);
    end(&broker, &mut producer, true, V1).await;
    assert_eq!(settled(&broker).await, [2]);
    assert_eq!(commit(&broker, &producer, 0, 3, V1).await, code(TransactionAbortable), "it comes late");

    let late = producer.clone();
    assert_eq!(commit(&broker, &producer, 0, 4, V2).await, NONE);
    end(&broker, &mut producer, true, V2).await;
    assert_eq!(commit(&broker, &producer, 1, 5, V2).await, NONE);
    assert_eq!(
        commit(&broker, &late, 0, 6, V2).await,
        code(InvalidProducerEpoch),
        "nor does it join the next one"
    );
    end(&broker, &mut producer, true, V2).await;
    assert_eq!(settled(&broker).await, [4, 5]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_aborts_the_offsets_of_a_zombie_and_fences_it() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let zombie = init(&broker).await;
    assert_eq!(commit(&broker, &zombie, 0, 1, V2).await, NONE);
    let idle = init(&broker).await;
    assert_eq!(stable(&broker).await, Some(vec![]));
    init(&broker).await;
    // The partition knows that the first one is fenced; only the coordinator knows it of the second.
    for (fenced, version) in [(&zombie, V1), (&zombie, V2), (&idle, V1), (&idle, V2)] {
        assert_eq!(commit(&broker, fenced, 0, 2, version).await, code(InvalidProducerEpoch));
    }
    assert_eq!(stable(&broker).await, Some(vec![]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_exist_is_refused_and_the_rest_is_committed() {
    let broker = started(&FaultyFiles::new(), &[]).await;
    let mut producer = init(&broker).await;
    let of_member =
        TxnOffsetCommitRequest { generation_id_or_member_epoch: 1, ..producer.offset_request(0, 1) };
    let mut request = producer.offset_request(2, 1);
    request.topics.extend(
        [producer.offset_request(0, 2), producer.offset_request(0, 3)].map(|it| it.topics[0].clone()),
    );
    request.topics[1].name = "unknown".into();
    let unknown = code(UnknownTopicOrPartition);
    assert_eq!(codes(&broker, &of_member, 5).await, [code(IllegalGeneration)]);
    let (id, mut by_id) = (broker.topic_id("t").await, of_member);
    by_id.topics[0].topic_id = id;
    assert_eq!(codes(&broker, &by_id, 6).await, [code(GroupIdNotFound)]);
    assert_eq!(codes(&broker, &request, 5).await, [unknown, unknown, NONE]);
    for (topic, id) in request.topics.iter_mut().zip([id, Uuid([7; 16]), id]) {
        topic.topic_id = id;
    }
    assert_eq!(codes(&broker, &request, 6).await, [unknown, code(UnknownTopicId), NONE]);
    end(&broker, &mut producer, true, V2).await;
    assert_eq!(settled(&broker).await, [3]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_survives_a_power_cut_and_can_end_either_way() {
    let files = FaultyFiles::new();
    let broker = started(&files, &[]).await;
    assert_eq!(broker.commit("g", "t", 1).await, NONE);
    let producer = init(&broker).await;
    assert_eq!(commit(&broker, &producer, 0, 2, V2).await, NONE);
    let at = files.operation_count();
    broker.stop().await;
    for (is_commit, expected) in [(true, &[2, 3][..]), (false, &[1])] {
        let broker = TestBroker::start_with(&files.crash_image(at, Survival::SyncedOnly, 1), &SETTINGS).await;
        assert_eq!((stable(&broker).await, broker.committed("g", "t").await), (None, 1));
        let mut producer = producer.clone();
        assert_eq!(commit(&broker, &producer, 1, 3, V2).await, NONE);
        end(&broker, &mut producer, is_commit, V2).await;
        assert_eq!(settled(&broker).await, expected);
        broker.stop().await;
    }
}

/// How many records, other than markers, `__consumer_offsets` has below `end`.
async fn records_below(broker: &TestBroker, end: i64) -> i32 {
    let (mut count, mut next) = (0, 0);
    while next < end {
        let (fetched, before) = (broker.fetch(OFFSETS_TOPIC, next).await, next);
        for batch in Batches::new(fetched.records.as_bytes().unwrap()) {
            let header = batch.unwrap().header().clone();
            if header.base_offset.0 < end && !header.attributes.is_control() {
                count += header.records_count;
            }
            next = header.next_offset().0;
        }
        assert!(next > before, "a fetch at {before} brings nothing: error {}", fetched.error_code);
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_keeps_what_is_committed_and_what_is_pending() {
    let files = FaultyFiles::new();
    let quick = ["log.cleaner.backoff.ms=10", "log.cleaner.min.cleanable.ratio=0", "log.roll.ms=1"];
    let broker = started(&files, &quick).await;
    let mut producer = init(&broker).await;
    for (offset, is_commit) in [(1, true), (2, true), (3, false)] {
        assert_eq!(commit(&broker, &producer, 0, offset, V2).await, NONE);
        end(&broker, &mut producer, is_commit, V2).await;
    }
    assert_eq!(settled(&broker).await, [2]);
    let (_, below) = broker.bounds(OFFSETS_TOPIC).await;
    // The cleaner leaves the last segment alone, and one with an open transaction.
    until("the log is compacted", async || {
        assert_eq!(broker.commit("other", "t", 0).await, NONE);
        records_below(&broker, below).await == 1
    })
    .await;
    assert_eq!(commit(&broker, &producer, 1, 4, V2).await, NONE);
    broker.stop().await;

    let broker = TestBroker::start_with(&files, &[&SETTINGS[..], &quick].concat()).await;
    assert_eq!((stable(&broker).await, broker.committed("g", "t").await), (None, 2));
    end(&broker, &mut producer, true, V2).await;
    assert_eq!(settled(&broker).await, [2, 4]);
    broker.stop().await;
}
