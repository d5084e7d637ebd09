//! Batches near or above a broker's size limits, with and without lost responses.

use std::time::Duration;

use ottla_client_sdk::{Acks, Client, Error, ErrorCode, Receipt, Record};

use crate::mock_broker::{BrokerState, MockBroker, TOPIC};
use crate::support::{in_time, long_poll};

const LIMIT: usize = 100_000;

fn limited() -> BrokerState {
    BrokerState { request_bytes_max: Some(LIMIT), ..BrokerState::new(Vec::new()) }
}

/// Sends values of these sizes in one batch.
async fn send(broker: &MockBroker, sizes: &[usize]) -> Vec<Result<Receipt, Error>> {
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let options = client.producer().idempotence(false).batch_bytes(4 * LIMIT).linger(Duration::from_secs(60));
    let producer = options.start().await.unwrap();
    let mut deliveries = Vec::new();
    for size in sizes {
        deliveries.push(producer.send(Record::to(TOPIC).value(&vec![0; *size])).await.unwrap());
    }
    in_time(producer.flush()).await;
    futures_util::future::join_all(deliveries).await
}

#[tokio::test]
async fn a_batch_above_the_request_limit_is_split_until_the_large_record_fails() {
    let broker = MockBroker::start(limited());
    let results = send(&broker, &[LIMIT, 10]).await;
    let error = results[0].as_ref().unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge), "{error}");
    assert!(error.to_string().contains("socket.request.max.bytes=100000"), "{error}");
    assert!(results[1].is_ok());
    assert_eq!(broker.state().produced, [1]);
}

#[tokio::test]
async fn a_batch_just_below_the_request_limit_is_repeated_unchanged_after_lost_responses() {
    for sizes in [&[LIMIT - 300][..], &[LIMIT - 320, 10]] {
        let broker = MockBroker::start(BrokerState { produce_losses: vec![|_| {}; 3], ..limited() });
        let results = send(&broker, sizes).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert_eq!(broker.state().produced, [i64::try_from(sizes.len()).unwrap(); 4]);
    }
}

#[tokio::test]
async fn a_limit_that_is_lowered_after_a_lost_response_leaves_the_outcome_unknown() {
    let restart: fn(&mut BrokerState) =
        |state| (state.leader_epoch, state.request_bytes_max) = (1, Some(70_000));
    let alter_topic: fn(&mut BrokerState) = |state| state.batch_bytes_max = 70_000;
    for (change, cause) in [(restart, "socket.request.max.bytes=70000"), (alter_topic, "MESSAGE_TOO_LARGE")] {
        for sizes in [&[80_000][..], &[40_000, 40_000]] {
            let broker = MockBroker::start(BrokerState { produce_losses: vec![change], ..limited() });
            for result in send(&broker, sizes).await {
                let error = result.unwrap_err();
                assert!(
                    matches!(error, Error::TimedOut { .. }) && error.to_string().contains(cause),
                    "{error}"
                );
                assert_eq!(error.code(), Some(ErrorCode::RequestTimedOut));
            }
            assert_eq!(broker.state().produced.len(), 1);
        }
    }
}

#[tokio::test]
async fn without_acks_closed_connections_after_complete_writes_cause_no_lookup() {
    let broker = MockBroker::start(BrokerState { produce_losses: vec![|_| {}; 5], ..limited() });
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let producer = client.producer().idempotence(false).acks(Acks::None).start().await.unwrap();
    in_time(async {
        while !broker.state().produce_losses.is_empty() {
            producer.send(Record::to(TOPIC).value(&vec![0; 80_000])).await.unwrap().await.unwrap();
            long_poll().await;
        }
    })
    .await;
    assert_eq!(broker.state().config_requests, 0);
}
