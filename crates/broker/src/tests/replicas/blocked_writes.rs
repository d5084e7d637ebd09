//! What a leader reports about writes that wait or are refused.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_protocol::ids::BrokerId;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, produce_until_acknowledged, produce_within, until};

/// For each cause: whether writes are refused, whom they wait for, and for how long.
async fn blocked(cluster: &Cluster, topic: &str) -> Vec<(bool, Vec<i32>, i64)> {
    let request = ExplainBrokerRequest {
        include_problems: true,
        written_topics: vec![topic.into()],
        ..Default::default()
    };
    let response: ExplainBrokerResponse = cluster.nodes[&1].client().await.call(&request, 0).await.unwrap();
    let blocked = response.availability.unwrap().blocked_writes;
    blocked.into_iter().map(|it| (it.refused, it.waiting_for, it.duration_ms)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_reported_while_they_wait_for_a_follower_or_are_refused() {
    const TOPIC_RESOURCE: i8 = 2;
    let mut cluster = Cluster::start_with(3, &["replica.lag.time.max.ms=600000"]).await;
    cluster.metadata.create_on("t", &[1, 2, 3]);
    let record = || batch(&["v".to_owned()]);
    produce_until_acknowledged(&cluster, "t", record(), 0).await;
    let partitions = cluster.nodes[&1].state.partitions.clone();
    partitions.sample_stalls(0);
    partitions.sample_stalls(60_000);
    assert_eq!(blocked(&cluster, "t").await, [], "an idle partition is not stalled");

    cluster.kill(3).await;
    let (leader, partition) = (&cluster.nodes[&1], cluster.partition(1, "t").unwrap());
    let (error, _) = produce_within(&leader.client().await, "t", 0, record(), -1, 50).await;
    assert_eq!(error, ErrorCode::RequestTimedOut);
    let mut now_ms = 60_000;
    until("only broker 3 lacks the record", || {
        now_ms += 1000;
        partitions.sample_stalls(now_ms);
        partitions.stalled().iter().any(|(_, it)| it.waiting_for == [BrokerId(3)])
    })
    .await;
    let waited_ms = partitions.stalled()[0].1.duration_ms;
    assert!(waited_ms >= 5000, "a short wait is not reported");
    // This sample finds the partition locked, as it is during a write that hangs.
    partition.with_open_log(|_| partitions.sample_stalls(now_ms + 1000)).expect("the log is open");
    assert_eq!(blocked(&cluster, "t").await, [(false, vec![3], waited_ms + 1000)]);
    assert_eq!(blocked(&cluster, "other").await, []);

    cluster.metadata.pass(20_000, &[leader, &cluster.nodes[&2]]);
    until("the commit", || partition.high_watermark().0 == 2).await;
    assert_eq!(blocked(&cluster, "t").await, [], "any progress ends a stall");
    cluster.metadata.configure(TOPIC_RESOURCE, "t", "min.insync.replicas", "3");
    leader.catch_up(&cluster.metadata).await;
    assert_eq!(blocked(&cluster, "t").await, [(true, vec![], 0)]);
    cluster.stop().await;
}
