//! Throttled replication. At one byte a second a new replica gets one batch, and the next after a quarter of an hour.

use ottla_protocol::generated::ErrorCode;
use ottla_transport::client::Client;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, delete_records, produce, until};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BATCH_RECORDS: i64 = 2;
const BATCHES: i64 = 10;

/// Three brokers, from whose ISRs no follower drops during a test, and topics with records on the first two. Returns a client of the leader.
async fn start(topics: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::start_with(3, &["replica.lag.time.max.ms=600000"]).await;
    topics.iter().for_each(|topic| cluster.metadata.create_on(topic, &[1, 2]));
    cluster.nodes[&1].catch_up(&cluster.metadata).await;
    let client = cluster.nodes[&1].client().await;
    for topic in topics {
        fill(&client, topic).await;
    }
    (cluster, client)
}

async fn fill(client: &Client, topic: &str) {
    for _ in 0..BATCHES {
        let values = [(); BATCH_RECORDS as usize].map(|()| "x".repeat(500));
        assert_eq!(produce(client, topic, batch(&values), -1).await.0, ErrorCode::None);
    }
}

fn batches_on_third(cluster: &Cluster, topic: &str) -> Option<i64> {
    cluster.partition(3, topic)?.with_open_log(|log| log.end_offset().0 / BATCH_RECORDS)
}

/// Has the third broker copy `listed` and `raised` under a throttle of one side, and `free` beside them. Only `raised` is left behind.
async fn throttled_moves(side: &str, broker: &str, replicas: &str) -> (Cluster, Client) {
    let (cluster, client) = start(&["listed", "raised", "free"]).await;
    let list = format!("{side}.replication.throttled.replicas");
    cluster.metadata.configure(BROKER, broker, &format!("{side}.replication.throttled.rate"), "1");
    for (topic, replicas) in [("listed", replicas), ("raised", "*"), ("free", "0:2,1:1,1:3")] {
        cluster.metadata.configure(TOPIC, topic, &list, replicas);
    }
    cluster.nodes[&1].catch_up(&cluster.metadata).await;
    cluster.metadata.keep_on("raised", &[1, 2, 3]);
    until("the first batch", || batches_on_third(&cluster, "raised") > Some(0)).await;
    for topic in ["listed", "free"] {
        cluster.metadata.keep_on(topic, &[1, 2, 3]);
    }
    cluster.until_in_sync("free", 3).await;
    // Each write waits for all replicas in sync.
    for topic in ["listed", "raised", "free"] {
        fill(&client, topic).await;
    }
    assert_eq!(batches_on_third(&cluster, "free"), Some(2 * BATCHES));
    assert!(batches_on_third(&cluster, "listed") < Some(1));
    assert_eq!(cluster.metadata.isr("listed"), [1, 2].into());

    cluster.metadata.configure(TOPIC, "listed", &list, "");
    cluster.until_in_sync("listed", 3).await;
    assert_eq!(batches_on_third(&cluster, "raised"), Some(1));
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_holds_back_only_listed_replicas_that_are_behind() {
    let (cluster, client) = throttled_moves("leader", "1", "0:1").await;
    assert_eq!(
        delete_records(&client, "raised", 1, 20_000).await,
        (ErrorCode::None, 1),
        "the follower is heard"
    );
    cluster.metadata.configure(BROKER, "1", "leader.replication.throttled.rate", "1000000");
    cluster.until_in_sync("raised", 3).await;
    assert!(cluster.nodes[&1].state.metrics.replication.leader_throttled_bytes.get() > 30_000);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_holds_back_only_listed_replicas_that_are_behind() {
    let (cluster, _) = throttled_moves("follower", "", "0:2,0:3").await;
    cluster.metadata.configure(BROKER, "3", "follower.replication.throttled.rate", "1000000");
    cluster.until_in_sync("raised", 3).await;
    let counted = |id| cluster.nodes[&id].state.metrics.replication.follower_throttled_bytes.get();
    until("the bytes of both followers", || counted(2) > 10_000 && counted(3) > 20_000).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_both_sides_throttle_join_the_isr_while_records_arrive() {
    let topics = ["a", "b", "c"];
    let (cluster, client) = start(&topics).await;
    for side in ["leader", "follower"] {
        cluster.metadata.configure(BROKER, "", &format!("{side}.replication.throttled.rate"), "30000");
        for topic in topics {
            cluster.metadata.configure(TOPIC, topic, &format!("{side}.replication.throttled.replicas"), "*");
        }
    }
    topics.iter().for_each(|topic| cluster.metadata.keep_on(topic, &[1, 2, 3]));
    let writing = async {
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(50));
        for topic in topics.iter().cycle() {
            ticks.tick().await;
            assert_eq!(produce(&client, topic, batch(&["x".into()]), -1).await.0, ErrorCode::None);
        }
    };
    tokio::select! {
        () = writing => {}
        () = until("all in sync", || topics.iter().all(|topic| cluster.metadata.isr(topic).len() == 3)) => {}
    }
    cluster.stop().await;
}
