//! Fetches that return nothing: in a gap that compaction has left, while tiered storage is slow, and at the end of a log.

use std::time::{Duration, Instant};

use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Client, Consumer, Isolation, Position, TopicPartition};

use crate::mock_broker::{BrokerState, MockBroker, TOPIC, records};
use crate::support::{in_time, long_poll, next, until};

/// A broker whose log ends at offset 9, but which returns nothing from offset 5 on.
fn stalled() -> BrokerState {
    BrokerState { end: Some(9), ..BrokerState::new(records(0..5, 0, "old")) }
}

/// Starts a leader with this state, and a stalled follower.
fn with_follower(state: BrokerState) -> (MockBroker, MockBroker) {
    let follower = MockBroker::start(stalled());
    let leader = MockBroker::start(BrokerState { peer: Some(follower.address), ..state });
    follower.state().leader = Some(leader.address);
    follower.state().peer = Some(follower.address);
    (leader, follower)
}

async fn consumer_at_5(leader: &MockBroker) -> Consumer {
    let client = Client::connect(&leader.address.to_string()).await.unwrap();
    let consumer = client.consumer().rack("a").start().unwrap();
    consumer.assign([(TopicPartition::new(TOPIC, 0), Position::Offset(5))]);
    consumer
}

#[tokio::test]
async fn empty_responses_of_a_follower_prove_no_gap() {
    let complete = BrokerState::new(records(0..9, 0, "old"));
    let (leader, follower) = with_follower(BrokerState { prefers_peer: true, ..complete });
    let mut consumer = consumer_at_5(&leader).await;
    until("two probes", || leader.state().probes + follower.state().probes >= 2).await;
    assert_eq!(follower.state().probes, 0);
    follower.state().batches = records(0..9, 0, "old");
    assert_eq!(next(&mut consumer).await.unwrap().offset(), 5);
}

#[tokio::test]
async fn a_gap_in_the_log_of_the_leader_is_skipped_with_and_without_a_follower() {
    for prefers_peer in [false, true] {
        let (leader, _follower) = with_follower(BrokerState { prefers_peer, ..stalled() });
        let mut consumer = consumer_at_5(&leader).await;
        in_time(async {
            while consumer.position(&TopicPartition::new(TOPIC, 0)) != Some(9) {
                tokio::select! {
                    record = consumer.recv() => panic!("{record:?}"),
                    () = long_poll() => {}
                }
            }
        })
        .await;
    }
}

#[tokio::test]
async fn offsets_in_tiered_storage_are_not_probed() {
    let leader = MockBroker::start(BrokerState { local_start: 8, ..stalled() });
    let _consumer = consumer_at_5(&leader).await;
    until("two checks", || leader.state().local_start_requests >= 2).await;
    assert_eq!(leader.state().probes, 0);
}

#[tokio::test]
async fn repeated_single_fetches_at_the_end_pause() {
    let broker = MockBroker::start(BrokerState::new(records(0..5, 0, "old")));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let (fetcher, place) =
        (SingleFetcher::new(&client, Isolation::Uncommitted), TopicPartition::new(TOPIC, 0));
    let begun = Instant::now();
    for _ in 0..5 {
        assert!(fetcher.fetch(&place, 5, 1).await.unwrap().offsets.is_empty());
    }
    assert!(begun.elapsed() >= Duration::from_millis(200));
}
