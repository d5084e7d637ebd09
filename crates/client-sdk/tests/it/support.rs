//! Helpers that wait: for a record, for a condition, and like a broker that has no new records.

use std::time::Duration;

use ottla_client_sdk::{Consumer, ConsumerRecord, Error, GroupConsumer};
use tokio::time::{Instant, sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for the result of `work`, within the timeout of a test.
pub async fn in_time<T>(work: impl Future<Output = T>) -> T {
    timeout(PATIENCE, work).await.expect("an end in time")
}

/// A consumer, or a member of a group.
pub trait Receiver {
    async fn receive(&mut self) -> Result<ConsumerRecord, Error>;
}

impl Receiver for Consumer {
    async fn receive(&mut self) -> Result<ConsumerRecord, Error> {
        self.recv().await
    }
}

impl Receiver for GroupConsumer {
    async fn receive(&mut self) -> Result<ConsumerRecord, Error> {
        self.next().await.expect("it never ends")
    }
}

pub async fn next(consumer: &mut impl Receiver) -> Result<ConsumerRecord, Error> {
    in_time(consumer.receive()).await
}

/// Waits until the condition holds.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "did not come about: {what}");
        sleep(Duration::from_millis(2)).await;
    }
}

/// Waits like a broker before it answers a fetch that finds no new records.
pub async fn long_poll() {
    sleep(Duration::from_millis(5)).await;
}
