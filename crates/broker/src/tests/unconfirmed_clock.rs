//! What a broker deletes while it waits for other brokers to confirm its clock.

use ottla_broker_clients::clock::system_ms;
use ottla_broker_replicas::partitions::maintenance;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_storage::files::faulty::FaultyFiles;

use super::hardening::support::{NONE, TestBroker, batch, numbered, until};
use super::tiering_support::TestBucket;

/// Commits offset 0 with a retention time of 0.
async fn commit_expired(broker: &TestBroker) -> bool {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic { name: "by-time".into(), partitions, ..Default::default() }];
    let request =
        OffsetCommitRequest { group_id: "g".into(), retention_time_ms: 0, topics, ..Default::default() };
    let response: OffsetCommitResponse = broker.client.call(&request, 2).await.unwrap();
    response.topics[0].partitions[0].error_code == NONE
}

#[tokio::test(flavor = "multi_thread")]
async fn only_retention_by_size_and_local_retention_run_until_the_clock_is_confirmed() {
    let bucket = TestBucket::new();
    // The response to a heartbeat would tell the broker that it has no peers.
    let settings = [
        "broker.heartbeat.interval.ms=600000",
        "broker.session.timeout.ms=3600000",
        "producer.id.expiration.ms=1",
    ];
    let broker = bucket.broker(&FaultyFiles::new(), &settings).await;
    assert_eq!(broker.create("by-time", 1, &[("retention.ms", "1")]).await, NONE);
    assert_eq!(broker.create("by-size", 1, &[("retention.bytes", "0")]).await, NONE);
    broker.create_tiered("tiered", &[("retention.ms", "1")]).await;
    assert_eq!(broker.find_coordinator("g", 0).await.error_code, NONE);
    let state = broker.broker.state();
    let expire = || {
        maintenance::retain(&state.partitions);
        maintenance::expire_producers(&state.partitions);
        state.groups.expire();
    };

    state.partitions.logs.clock.start(2);
    assert_eq!(broker.produce("by-time", numbered(0), -1).await, (NONE, 0));
    assert_eq!(broker.produce("by-size", batch(1), -1).await, (NONE, 0));
    until("the offset is committed", || commit_expired(&broker)).await;
    expire();
    broker.produce_segments("tiered", 3).await;
    until("the eviction of uploaded segments", async || broker.local_start("tiered") >= 2).await;
    expire();
    for (topic, bounds) in [("by-time", (0, 1)), ("by-size", (1, 1)), ("tiered", (0, 3))] {
        assert_eq!(broker.bounds(topic).await, bounds, "{topic}");
    }
    assert_eq!(broker.produce("by-time", numbered(0), -1).await, (NONE, 0), "the producer is still known");
    assert_eq!(broker.committed("g", "by-time").await, 0);
    assert_eq!(broker.series("clock_retention_paused"), 1);

    state.partitions.logs.clock.compare(&[system_ms(); 2], 0);
    expire();
    assert_eq!((broker.bounds("by-time").await, broker.series("clock_retention_paused")), ((1, 1), 0));
    until("the expiry of the objects", async || broker.bounds("tiered").await == (3, 3)).await;
    until("the expiry of the offset", async || broker.committed("g", "by-time").await == -1).await;
    broker.stop().await;
}
