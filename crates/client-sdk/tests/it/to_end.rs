//! `read_to_end` with compaction gaps, changes of the leader, and failures.

use std::time::Duration;

use ottla_client_sdk::{Client, Consumer, Error, Position, StartAt, TopicPartition};

use crate::mock_broker::{BrokerState, MockBroker, TOPIC, records};
use crate::support::{in_time, next};

async fn consumer(broker: &MockBroker, from: Position) -> Consumer {
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let consumer = client.consumer().start_at(StartAt::Nowhere).start().unwrap();
    consumer.assign([(TopicPartition::new(TOPIC, 0), from)]);
    consumer
}

async fn offsets(consumer: &mut Consumer) -> Result<Vec<i64>, Error> {
    let mut offsets = Vec::new();
    let read = consumer.read_to_end(|record| {
        offsets.push(record.offset());
        Ok(())
    });
    in_time(read).await.map(|()| offsets)
}

#[tokio::test]
async fn gaps_are_skipped_also_at_the_end() {
    let log = [records(0..2, 0, "a"), records(5..6, 0, "a")].concat();
    let broker = MockBroker::start(BrokerState { end: Some(9), ..BrokerState::new(log) });
    assert_eq!(offsets(&mut consumer(&broker, Position::Beginning).await).await.unwrap(), [0, 1, 5]);
}

#[tokio::test]
async fn records_after_a_gap_that_contains_the_end_are_left_for_recv() {
    let state = BrokerState::new(records(0..2, 0, "a"));
    let broker = MockBroker::start(BrokerState { end: Some(4), ..state });
    let mut consumer = consumer(&broker, Position::Offset(0)).await;
    let mut offsets = Vec::new();
    let read = consumer.read_to_end(|record| {
        if record.offset() == 0 {
            let mut state = broker.state();
            state.batches.extend(records(6..8, 0, "b"));
            state.end = None;
        }
        offsets.push(record.offset());
        Ok::<_, Error>(())
    });
    in_time(read).await.unwrap();
    assert_eq!(offsets, [0, 1]);
    assert_eq!(next(&mut consumer).await.unwrap().offset(), 6);
}

#[tokio::test]
async fn a_new_leader_delivers_the_rest() {
    let broker = MockBroker::start(BrokerState { end: Some(4), ..BrokerState::new(records(0..2, 0, "a")) });
    let mut consumer = consumer(&broker, Position::Beginning).await;
    let mut offsets = Vec::new();
    let read = consumer.read_to_end(|record| {
        if record.offset() == 1 {
            let mut state = broker.state();
            state.batches.extend(records(2..4, 0, "a"));
            state.leader_epoch = 1;
        }
        offsets.push(record.offset());
        Ok::<_, Error>(())
    });
    in_time(read).await.unwrap();
    assert_eq!(offsets, [0, 1, 2, 3]);
}

#[tokio::test]
async fn the_record_at_which_the_caller_fails_is_returned_again() {
    let broker = MockBroker::start(BrokerState::new(records(0..3, 0, "a")));
    let mut consumer = consumer(&broker, Position::Beginning).await;
    let read = consumer.read_to_end(|record| match record.offset() {
        1 => Err(Box::<dyn std::error::Error>::from("no room")),
        _ => Ok(()),
    });
    assert_eq!(in_time(read).await.unwrap_err().to_string(), "no room");
    assert_eq!(offsets(&mut consumer).await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn a_position_outside_of_the_log_fails_each_call() {
    let broker = MockBroker::start(BrokerState::new(records(0..3, 0, "a")));
    let mut consumer = consumer(&broker, Position::Offset(7)).await;
    for _ in 0..2 {
        let error = offsets(&mut consumer).await.unwrap_err();
        assert!(matches!(error, Error::OffsetOutOfRange { offset: 7, .. }), "{error}");
    }
}

#[tokio::test]
async fn a_partition_that_does_not_advance_times_out() {
    let slow_tier = BrokerState { end: Some(9), local_start: 8, ..BrokerState::new(records(0..5, 0, "a")) };
    let broker = MockBroker::start(slow_tier);
    let options = Client::options(&broker.address.to_string()).call_max(Duration::from_secs(2));
    let mut consumer = options.connect().await.unwrap().consumer().start().unwrap();
    consumer.assign([(TopicPartition::new(TOPIC, 0), Position::Beginning)]);
    let error = offsets(&mut consumer).await.unwrap_err().to_string();
    assert!(error.starts_with("reading played-0 up to offset 9 did not succeed within 2.0s"), "{error}");
}
