//! Steps that the tests of the client crate share.

use std::time::Duration;

use futures_util::StreamExt as _;
use ottla_client_sdk::{Client, Consumer, ConsumerRecord, Delivery};
use ottla_test_support::InTime as _;

pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The session timeout. The mock cluster also uses it as the rebalance timeout.
pub const SESSION: Duration = Duration::from_secs(6);
pub const HEARTBEAT: Duration = Duration::from_millis(100);

/// Runs the future to its end, within the timeout of a test.
pub fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await.in_time("the work") })
}

pub async fn client(bootstrap: &str) -> Client {
    Client::connect(bootstrap).await.expect("a broker")
}

pub async fn take(consumer: &mut Consumer, count: usize) -> Vec<ConsumerRecord> {
    let mut records = Vec::with_capacity(count);
    while records.len() < count {
        records.push(consumer.next().await.expect("a stream without end").expect("a record"));
    }
    records
}

pub async fn delivered(deliveries: Vec<Delivery>) -> Vec<Option<i64>> {
    let mut offsets = Vec::new();
    for delivery in deliveries {
        offsets.push(delivery.await.expect("an acknowledgement").offset);
    }
    offsets
}
