//! Share consumers when the leader changes, and dead letters for a partition of another broker.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, produce_until_acknowledged, until};
use crate::tests::share::{ACCEPT, GROUP, REJECT, RELEASE, ShareConsumer, initialize, shown};

const STATE_TOPIC: &str = "__share_group_state";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_with_what_was_acknowledged_and_dead_letters_reach_other_brokers() {
    let cluster = Cluster::start(3).await;
    let metadata = &cluster.metadata;
    metadata.create_on("jobs", &[1, 2]);
    metadata.create_on(STATE_TOPIC, &[3]);
    metadata.create_on("dlq.jobs", &[3]);
    metadata.configure(2, "dlq.jobs", "errors.deadletterqueue.group.enable", "true");
    metadata.configure(32, GROUP, "errors.deadletterqueue.topic.name", "dlq.jobs");
    for node in cluster.nodes.values() {
        node.catch_up(metadata).await;
    }
    let [old, new, third] = [1, 2, 3].map(|id| &cluster.nodes[&id]);
    let topic_id = old.state.image().topic_by_name("jobs").unwrap().id;
    initialize(&third.client().await, topic_id, 1, 0).await;
    produce_until_acknowledged(&cluster, "jobs", batch(&["a", "b", "c", "d"].map(String::from)), 0).await;

    let mut before = ShareConsumer::new(old.client().await, "before", topic_id);
    assert_eq!(before.fetch(10).await, [(0..4, 1)]);
    assert_eq!(before.acknowledge(0..3, &[REJECT, RELEASE, ACCEPT]).await, ErrorCode::None);
    until("the dead letter", || old.state.metrics.share.dead_letters.get() == 1).await;
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "dlq.jobs".into(), partitions, ..Default::default() }];
    let response: FetchResponse =
        third.client().await.call(&FetchRequest { topics, ..Default::default() }, 12).await.unwrap();
    assert_eq!(
        shown(&response.responses[0].partitions[0].records),
        ["- jobs 0 0 workers 1 Offset rejected by client."]
    );

    // The old leader does not hear that it is replaced.
    metadata.cut_off(old.id);
    metadata.pass(20_000, &[new, third]);
    new.catch_up(metadata).await;
    let mut after = ShareConsumer::new(new.client().await, "after", topic_id);
    assert_eq!(after.fetch(10).await, [(1..2, 2), (3..4, 1)]);
    assert_eq!(before.acknowledge(3..4, &[ACCEPT]).await, ErrorCode::NotLeaderOrFollower);
    assert_eq!(after.acknowledge(3..4, &[ACCEPT]).await, ErrorCode::None);
    cluster.stop().await;
}
