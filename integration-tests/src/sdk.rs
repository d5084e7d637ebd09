//! Steps that the tests of the client crate share.

pub mod concurrent;
pub mod processor;
pub mod subscriptions;

use std::time::Duration;

use futures_util::StreamExt as _;
use ottla_client_sdk::{
    Assignor, Client, Consumer, ConsumerRecord, Delivery, GroupOptions, GroupProtocol, StartAt,
};
use ottla_test_support::InTime as _;

pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The session timeout. The mock cluster also uses it as the rebalance timeout.
pub const SESSION: Duration = Duration::from_secs(6);
pub const HEARTBEAT: Duration = Duration::from_millis(100);

/// Settings of Ottla or Kafka with which groups form at once, and soon miss a member.
pub const QUICK_GROUPS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "2000"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.session.timeout.ms", "4000"),
    ("group.consumer.session.timeout.ms", "4000"),
];

/// The ways in which a group hands over partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebalancing {
    Eager,
    Cooperative,
    Consumer,
}

impl Rebalancing {
    pub const ALL: [Rebalancing; 3] = [Rebalancing::Eager, Rebalancing::Cooperative, Rebalancing::Consumer];

    pub fn member(self, client: &Client, group: &str) -> GroupOptions {
        let options = client.consumer().start_at(StartAt::Beginning).group(group).heartbeat_every(HEARTBEAT);
        match self {
            Rebalancing::Eager => options,
            Rebalancing::Cooperative => options.assignors([Assignor::CooperativeSticky]),
            Rebalancing::Consumer => options.protocol(GroupProtocol::Consumer),
        }
    }
}

/// Waits for a condition, within the timeout of [`run`].
pub async fn until(mut condition: impl AsyncFnMut() -> bool) {
    while !condition().await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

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
