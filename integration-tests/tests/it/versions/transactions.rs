//! Requests about transactions.

use std::cell::Cell;
use std::time::Duration;

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::requests::Topic;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_protocol::generated::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ottla_protocol::generated::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_protocol::generated::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::{Fixture, T0};

const ID: &str = "versions";
const GROUP: &str = "versions-in-transactions";

/// Producer id and epoch.
type Producer = (i64, i16);

pub(super) fn transactions(fixture: &mut Fixture) {
    let topic = fixture.connection.create_topic("transactions", 1, &[]);
    let producer = init(fixture);
    fixture.each(
        |version| add_request(&topic, producer, version),
        |version, reply: AddPartitionsToTxnResponse| {
            let topics = match version {
                ..4 => &reply.results_by_topic_v3_and_below,
                _ => &reply.results_by_transaction[0].topic_results,
            };
            assert_eq!(topics[0].name, topic.name, "{version}");
            assert_eq!(topics[0].results_by_partition[0].partition_error_code, 0, "{version}");
        },
    );
    offsets(fixture, &topic, producer);
    views(fixture, producer);
    markers(fixture, &topic);
    ends(fixture, &topic, producer);
}

fn init(fixture: &mut Fixture) -> Producer {
    let find = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
    wait_until(Duration::from_secs(30), "a transaction coordinator", || {
        let found: FindCoordinatorResponse = fixture.connection.ask(&find, 1);
        (found.error_code == 0).then_some(())
    });
    let producer = Cell::new((-1, -1));
    fixture.each(
        |_| InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        },
        |version, reply: InitProducerIdResponse| {
            assert_eq!(
                (reply.error_code, reply.producer_epoch),
                (0, version),
                "each one fences the one before"
            );
            producer.set((reply.producer_id, reply.producer_epoch));
        },
    );
    producer.get()
}

fn add_request(
    topic: &Topic,
    (producer_id, producer_epoch): Producer,
    version: i16,
) -> AddPartitionsToTxnRequest {
    let topics = vec![AddPartitionsToTxnTopic {
        name: topic.name.as_str().into(),
        partitions: vec![0],
        ..Default::default()
    }];
    if version < 4 {
        return AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: topics,
            ..Default::default()
        };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: ID.into(),
        producer_id,
        producer_epoch,
        verify_only: true,
        topics,
        ..Default::default()
    };
    AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
}

fn offsets(fixture: &mut Fixture, topic: &Topic, (producer_id, producer_epoch): Producer) {
    fixture.each(
        |_| AddOffsetsToTxnRequest {
            transactional_id: ID.into(),
            producer_id,
            producer_epoch,
            group_id: GROUP.into(),
            ..Default::default()
        },
        |version, reply: AddOffsetsToTxnResponse| assert_eq!(reply.error_code, 0, "{version}"),
    );
    fixture.each(
        |version| {
            let partitions = vec![TxnOffsetCommitRequestPartition::default()];
            let mut asked = TxnOffsetCommitRequestTopic { partitions, ..Default::default() };
            match version {
                ..6 => asked.name = topic.name.as_str().into(),
                _ => asked.topic_id = topic.id,
            }
            TxnOffsetCommitRequest {
                transactional_id: ID.into(),
                group_id: GROUP.into(),
                producer_id,
                producer_epoch,
                topics: vec![asked],
                ..Default::default()
            }
        },
        |version, reply: TxnOffsetCommitResponse| {
            let told = &reply.topics[0];
            assert!(told.name == topic.name || told.topic_id == topic.id, "{version}");
            assert_eq!(told.partitions[0].error_code, 0, "{version}");
        },
    );
}

fn views(fixture: &mut Fixture, producer: Producer) {
    fixture.each(
        |_| DescribeTransactionsRequest { transactional_ids: vec![ID.into()], ..Default::default() },
        |version, reply: DescribeTransactionsResponse| {
            let told = &reply.transaction_states[0];
            assert_eq!((told.producer_id, told.producer_epoch), producer, "{version}");
            assert_eq!((told.transaction_state.as_str(), told.topics.len()), ("Ongoing", 2), "{version}");
        },
    );
    fixture.each(
        |_| ListTransactionsRequest::default(),
        |version, reply: ListTransactionsResponse| {
            let listed = reply.transaction_states.iter();
            let listed: Vec<_> =
                listed.map(|told| (told.transactional_id.as_str(), told.producer_id)).collect();
            assert_eq!(listed, [(ID, producer.0)], "{version}");
        },
    );
}

/// For a producer that no coordinator knows, as an administrator aborts a transaction.
fn markers(fixture: &mut Fixture, topic: &Topic) {
    const PRODUCER_ID: i64 = 1 << 40;
    let batch = Batch::of(&[b"idempotent"], T0).by(PRODUCER_ID, 0, 0).encode();
    assert_eq!(fixture.connection.produce(topic, &batch, 9).error_code, 0);
    let name = || topic.name.as_str().into();
    fixture.each(
        |version| {
            let topics = vec![WritableTxnMarkerTopic {
                name: name(),
                partition_indexes: vec![0],
                ..Default::default()
            }];
            let marker = WritableTxnMarker {
                producer_id: PRODUCER_ID,
                producer_epoch: version,
                topics,
                ..Default::default()
            };
            WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }
        },
        |version, reply: WriteTxnMarkersResponse| {
            let told = &reply.markers[0];
            assert_eq!(
                (told.producer_id, told.topics[0].partitions[0].error_code),
                (PRODUCER_ID, 0),
                "{version}"
            );
        },
    );
    fixture.each(
        |_| {
            let asked = TopicRequest { name: name(), partition_indexes: vec![0], ..Default::default() };
            DescribeProducersRequest { topics: vec![asked], ..Default::default() }
        },
        |version, reply: DescribeProducersResponse| {
            let producers = reply.topics[0].partitions[0].active_producers.iter();
            let producers: Vec<_> = producers.map(|told| (told.producer_id, told.producer_epoch)).collect();
            assert_eq!(producers, [(PRODUCER_ID, 2)], "{version}: the epoch of the last marker");
        },
    );
}

/// Each version commits a transaction of its own.
fn ends(fixture: &mut Fixture, topic: &Topic, producer @ (producer_id, producer_epoch): Producer) {
    let address = fixture.broker.address();
    fixture.each(
        |_| {
            let mut connection = Connection::open(address);
            wait_until(Duration::from_secs(30), "the end of the transaction before", || {
                let reply: AddPartitionsToTxnResponse = connection.ask(&add_request(topic, producer, 3), 3);
                (reply.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0)
                    .then_some(())
            });
            EndTxnRequest {
                transactional_id: ID.into(),
                producer_id,
                producer_epoch,
                committed: true,
                ..Default::default()
            }
        },
        |version, reply: EndTxnResponse| {
            let next = if version < 5 { (-1, -1) } else { (producer_id, producer_epoch + 1) };
            assert_eq!((reply.error_code, (reply.producer_id, reply.producer_epoch)), (0, next), "{version}");
        },
    );
}
