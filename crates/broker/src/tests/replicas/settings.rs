//! How followers ask their leader (`replica.*`). Each test waits for what would not come in time with the default.

use ottla_broker_clients::metrics::exposition;
use ottla_protocol::generated::ErrorCode;
use ottla_test_support::InTime as _;
use tokio::net::TcpListener;

use crate::tests::replicas::cluster::{Cluster, Node};
use crate::tests::replicas::support::{DEADLINE, batch, produce, until};

/// Fetches that a broker has answered.
fn fetches(node: &Node) -> usize {
    let text = exposition::text(&node.state.metrics);
    let count = text.lines().find_map(|line| line.strip_prefix("ottla_requests_total{api=\"Fetch\"} "));
    count.map_or(0, |count| count.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_waits_no_longer_than_is_set() {
    let cluster = Cluster::start_with(2, &["replica.fetch.wait.max.ms=5"]).await;
    cluster.metadata.create("t", 1, &[]);
    until("two hundred answers without records", || fetches(cluster.leader("t")) > 200).await;
    cluster.stop().await;
}

/// How often a new follower asks until it has a log of a hundred batches.
async fn fetches_of_a_copy(settings: &'static [&'static str]) -> usize {
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.create("t", &[]).await;
    let leader = cluster.leader("t").id;
    let disk = cluster.kill(3 - leader).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    let client = cluster.nodes[&leader].client().await;
    for i in 0..100 {
        assert_eq!(produce(&client, "t", batch(&[i.to_string()]), 1).await, (ErrorCode::None, i));
    }
    let before = fetches(&cluster.nodes[&leader]);
    cluster.start_node(3 - leader, disk).await;
    let end = || cluster.partition(3 - leader, "t")?.with_open_log(|log| log.end_offset().0);
    until("all hundred", || end() == Some(100)).await;
    let count = fetches(&cluster.nodes[&leader]) - before;
    cluster.stop().await;
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_is_no_larger_than_is_set() {
    let by_default = fetches_of_a_copy(&[]).await;
    assert!(by_default < 100, "{by_default}");
    for settings in [&["replica.fetch.max.bytes=1"], &["replica.fetch.response.max.bytes=1"]] {
        let count = fetches_of_a_copy(settings).await;
        assert!(count >= 100, "{settings:?}: {count}, and one batch is given at least");
    }
}

/// Waits until a follower has connected so often to somebody who listens in its leader's place, and either hangs up or says nothing.
async fn until_tried(settings: &'static [&'static str], hangs_up: bool, count: usize) {
    let mut cluster = Cluster::start_with(2, settings).await;
    cluster.metadata.create("t", 1, &[]);
    let (leader, address) = (cluster.leader("t").id, cluster.leader("t").address);
    let follows = |partition: std::sync::Arc<ottla_partition::Partition>| partition.following().is_some();
    until("a follower", || cluster.partition(3 - leader, "t").is_some_and(follows)).await;
    drop(cluster.kill(leader).await);
    let listener = TcpListener::bind(address).await.unwrap();
    let tries = async {
        let mut silent = Vec::new();
        for _ in 0..count {
            let (connection, _) = listener.accept().await.unwrap();
            silent.extend((!hangs_up).then_some(connection));
        }
    };
    tokio::time::timeout(DEADLINE, tries).await.in_time("it tries as often as is set");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_gone_is_tried_again_after_the_pause_that_is_set() {
    until_tried(&["replica.fetch.backoff.ms=10"], true, 100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_says_nothing_is_given_up_after_the_time_that_is_set() {
    let settings =
        &["replica.fetch.backoff.ms=10", "replica.fetch.wait.max.ms=5", "replica.socket.timeout.ms=50"];
    until_tried(settings, false, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_replicated_with_extreme_values() {
    let lowest = &[
        "replica.fetch.backoff.ms=0",
        "replica.fetch.max.bytes=0",
        "replica.fetch.response.max.bytes=0",
        "replica.fetch.wait.max.ms=-1",
    ];
    let highest = &[
        "replica.fetch.max.bytes=2147483647",
        "replica.fetch.response.max.bytes=2147483647",
        "replica.lag.time.max.ms=9223372036854775807",
        "replica.socket.timeout.ms=2147483647",
    ];
    for settings in [lowest, highest] {
        let cluster = Cluster::start_with(2, settings).await;
        cluster.create("t", &[]).await;
        let client = cluster.leader("t").client().await;
        for i in 0..3 {
            assert_eq!(produce(&client, "t", batch(&[i.to_string()]), -1).await, (ErrorCode::None, i));
        }
        cluster.stop().await;
    }
}
