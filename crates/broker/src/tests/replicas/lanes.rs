//! Followers that fetch from one leader over several connections.

use ottla_protocol::generated::ErrorCode;
use ottla_transport::client::Client;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, produce, produce_until_acknowledged, until};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Two brokers, of which the second follows the topic `live`. Returns a client of the leader.
async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start_with(2, &["replica.lag.time.max.ms=600000"]).await;
    cluster.metadata.create_on("live", &[1, 2]);
    cluster.metadata.configure(TOPIC, "live", "max.message.bytes", "20000000");
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    let client = cluster.nodes[&1].client().await;
    write(&client, "live", 1).await;
    (cluster, client)
}

async fn write(client: &Client, topic: &str, value_bytes: usize) {
    assert_eq!(produce(client, topic, batch(&["x".repeat(value_bytes)]), -1).await.0, ErrorCode::None);
}

fn durable_on_follower(cluster: &Cluster, topic: &str) -> Option<i64> {
    cluster.partition(2, topic)?.with_open_log(|log| log.durable_offset().0)
}

/// Adds a replica of `old` on the second broker, which the throttle stops after the first of three batches.
async fn begin_throttled_move(cluster: &Cluster, client: &Client) {
    cluster.metadata.create_on("old", &[1]);
    cluster.metadata.configure(BROKER, "2", "follower.replication.throttled.rate", "1");
    cluster.metadata.configure(TOPIC, "old", "follower.replication.throttled.replicas", "*");
    cluster.nodes[&1].catch_up(&cluster.metadata).await;
    for _ in 0..3 {
        write(client, "old", 1000).await;
    }
    cluster.metadata.keep_on("old", &[1, 2]);
    until("the first batch", || durable_on_follower(cluster, "old") == Some(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_has_its_own_connection_until_it_has_caught_up() {
    let (cluster, client) = start().await;
    let connections = || cluster.nodes[&1].server_stats().connections_now();
    begin_throttled_move(&cluster, &client).await;
    write(&client, "live", 1).await;
    until("the client's and the follower's connections", || connections() == 3).await;
    cluster.metadata.configure(TOPIC, "old", "follower.replication.throttled.replicas", "");
    cluster.until_in_sync("old", 2).await;
    write(&client, "old", 1).await;
    assert_eq!(durable_on_follower(&cluster, "old"), Some(4));
    until("only the main connection", || connections() == 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_continues_to_catch_up_after_its_leader_has_restarted() {
    let (mut cluster, client) = start().await;
    begin_throttled_move(&cluster, &client).await;
    let disk = cluster.stop_node(1).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&2]]);
    cluster.start_node(1, disk).await;
    cluster.metadata.configure(BROKER, "2", "follower.replication.throttled.rate", "1000000");
    cluster.until_in_sync("old", 2).await;
    assert_eq!(durable_on_follower(&cluster, "old"), Some(3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heavy_load_gets_another_connection_and_is_still_on_both_disks_when_acknowledged() {
    let (cluster, client) = start().await;
    let connections = || cluster.nodes[&1].server_stats().connections_total();
    let before = connections();
    write(&client, "live", 16 << 20).await;
    until("another connection", || connections() > before).await;
    write(&client, "live", 16 << 20).await;
    for end in 4..10 {
        write(&client, "live", 1).await;
        assert_eq!(durable_on_follower(&cluster, "live"), Some(end));
    }
    assert_eq!(cluster.metadata.isr("live"), [1, 2].into());
    cluster.metadata.pass(20_000, &[&cluster.nodes[&2]]);
    produce_until_acknowledged(&cluster, "live", batch(&["x".into()]), 9).await;
    cluster.stop().await;
}
