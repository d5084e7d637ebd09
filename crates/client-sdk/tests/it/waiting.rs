//! How long the client waits: for slow brokers, and for deliveries.

use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_client_sdk::{Client, Delivery, Error, Producer, Record};
use tokio::time::{advance, pause, resume, timeout};

use crate::mock_broker::{BrokerState, MockBroker, TOPIC};
use crate::support::{in_time, long_poll, until};

/// Connects to slow brokers. Six seconds pass after each of the first `requests`, and only then do they answer.
/// Returns how many requests they got.
async fn connect_slowly(brokers_count: usize, requests: usize) -> usize {
    let slow = |_| MockBroker::start(BrokerState { is_slow: true, ..BrokerState::new(Vec::new()) });
    let brokers: Vec<_> = (0..brokers_count).map(slow).collect();
    let addresses: Vec<_> = brokers.iter().map(|broker| broker.address.to_string()).collect();
    let connecting = tokio::spawn(Client::options(&addresses.join(",")).connect());
    let asked = || brokers.iter().map(|broker| broker.state().metadata_requests).sum::<usize>();
    for count in 1..=requests {
        until("a request", || asked() == count).await;
        pause();
        advance(Duration::from_secs(6)).await;
        resume();
        long_poll().await;
    }
    brokers.iter().for_each(|broker| broker.state().is_slow = false);
    in_time(connecting).await.unwrap().unwrap();
    asked()
}

#[tokio::test]
async fn the_only_broker_has_the_whole_time_limit() {
    assert_eq!(connect_slowly(1, 1).await, 1);
}

#[tokio::test]
async fn silent_brokers_are_tried_in_turn_and_then_given_more_time() {
    assert_eq!(connect_slowly(2, 3).await, 3);
}

#[tokio::test]
async fn a_record_waits_for_the_pause_of_a_quota_until_its_delivery_is_overdue() {
    let broker =
        MockBroker::start(BrokerState { throttle_time_ms: 3_600_000, ..BrokerState::new(Vec::new()) });
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let delivery_max = Duration::from_secs(60);
    let producer = client.producer().idempotence(false).delivery_max(delivery_max).start().await.unwrap();
    in_time(producer.send(Record::to(TOPIC).value("first")).await.unwrap()).await.unwrap();
    let second = producer.send(Record::to(TOPIC).value("second")).await.unwrap();
    pause();
    let error = timeout(2 * delivery_max, second).await.expect("long before the pause ends").unwrap_err();
    assert!(matches!(error, Error::TimedOut { .. }), "{error}");
}

/// A program on another thread, at the earliest moment: it flushes when it is woken for one delivery, and reports
/// whether the others are ready.
struct Flusher {
    producer: Producer,
    deliveries: Mutex<Vec<Delivery>>,
    report: mpsc::Sender<bool>,
}

impl Wake for Flusher {
    fn wake(self: Arc<Self>) {
        let is_flushed = self.producer.flush().now_or_never().is_some();
        let mut deliveries = self.deliveries.lock().unwrap();
        let are_ready = deliveries.drain(..).all(|delivery| delivery.now_or_never().is_some());
        self.report.send(is_flushed && are_ready).unwrap();
    }
}

#[tokio::test]
async fn every_delivery_is_ready_when_flush_returns() {
    let broker = MockBroker::start(BrokerState { partitions_count: 3, ..BrokerState::new(Vec::new()) });
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let producer =
        client.producer().idempotence(false).linger(Duration::from_secs(60)).start().await.unwrap();
    let mut deliveries = Vec::new();
    for partition in 0..3 {
        deliveries.push(producer.send(Record::to(TOPIC).partition(partition).value("v")).await.unwrap());
    }
    let mut first = deliveries.remove(0);
    let (report, reported) = mpsc::channel();
    let flusher = Flusher { producer: producer.clone(), deliveries: Mutex::new(deliveries), report };
    let waker = Waker::from(Arc::new(flusher));
    assert!(first.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
    in_time(producer.flush()).await;
    assert_eq!(reported.try_recv(), Ok(true));
}
