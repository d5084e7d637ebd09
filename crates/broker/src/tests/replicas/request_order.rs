//! A client's requests take effect in their order, and those that have to overlap do.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_test_support::InTime as _;
use ottla_transport::client::Client;
use tokio::time::timeout;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{DEADLINE, batch, latest, produce, produce_until_acknowledged, until};
use crate::tests::replicas::transactions::{catch_up, fence_the_dead};

/// A follower's Fetch waits for longer than any test.
const SETTINGS: &[&str] = &["replica.lag.time.max.ms=600000", "replica.fetch.wait.max.ms=600000"];

/// Broker 1 leads `t`, which has one record.
async fn started() -> Cluster {
    let cluster = Cluster::start_with(2, SETTINGS).await;
    create_with_record(&cluster, "t").await;
    cluster
}

async fn create_with_record(cluster: &Cluster, topic: &str) {
    cluster.metadata.create_on(topic, &[1, 2]);
    catch_up(cluster).await;
    produce_until_acknowledged(cluster, topic, batch(&["v".to_owned()]), 0).await;
}

async fn write(client: &Client) -> i64 {
    let (code, offset) = produce(client, "t", batch(&["v".to_owned()]), -1).await;
    assert_eq!(code, ErrorCode::None);
    offset
}

/// The high watermark that a Fetch at offset 1 gets. Its session shows that it has arrived.
async fn fetch(client: &Client, max_wait_ms: i32) -> i64 {
    let partitions = vec![FetchPartition { fetch_offset: 1, partition_max_bytes: 999, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms, min_bytes: 1, session_epoch: 0, topics, ..Default::default() };
    let response: FetchResponse =
        timeout(DEADLINE, client.call(&request, 12)).await.in_time("an answer").unwrap();
    response.responses[0].partitions[0].high_watermark
}

#[tokio::test(flavor = "multi_thread")]
async fn list_offsets_behind_a_waiting_fetch_sees_what_that_has_delivered() {
    let cluster = started().await;
    let leader = cluster.leader("t");
    let consumer = leader.client().await;
    let writing = async {
        until("the fetch's arrival", || leader.state.sessions.count() == 1).await;
        write(&leader.client().await).await
    };
    let answers = tokio::join!(biased; fetch(&consumer, 600_000), latest(&consumer, "t"), writing);
    assert_eq!(answers, (2, (ErrorCode::None, 2), 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_overlaps_only_produce() {
    let mut cluster = started().await;
    let client = cluster.leader("t").client().await;
    assert_eq!(tokio::join!(biased; fetch(&client, 200), write(&client)), (1, 1));
    // Nothing is committed until the follower is fenced.
    cluster.kill(2).await;
    let partition = cluster.partition(1, "t").unwrap();
    let committing = async {
        until("both appends", || partition.with_open_log(|log| log.end_offset().0) == Some(4)).await;
        fence_the_dead(&cluster).await;
    };
    let answers = tokio::join!(biased; write(&client), write(&client), latest(&client, "t"), committing);
    assert_eq!(answers, (2, 3, (ErrorCode::None, 4), ()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_does_not_wait_for_a_followers_long_poll() {
    let cluster = started().await;
    let client = cluster.leader("t").client().await;
    for offset in 1..20 {
        assert_eq!(write(&client).await, offset);
    }
    // The follower names the new partition in a Fetch behind the one that waits.
    create_with_record(&cluster, "u").await;
    assert_eq!(["t", "u"].map(|topic| cluster.metadata.isr(topic).len()), [2, 2]);
    cluster.stop().await;
}
