//! The journal on leaders and followers.

use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::wire::Records;
use ottla_transport::client::Client;

use crate::tests::replicas::cluster::{Cluster, Node};
use crate::tests::replicas::support::batch;

const TOPICS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Writes a record to each topic by one request.
async fn round(client: &Client) {
    let topic = |name: &str| {
        let records = Records::Bytes(batch(&["v".to_owned()]).into());
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        TopicProduceData { name: name.into(), partition_data, ..Default::default() }
    };
    let topic_data = TOPICS.map(topic).into();
    let request = ProduceRequest { acks: -1, timeout_ms: 20_000, topic_data, ..Default::default() };
    let response: ProduceResponse = client.call(&request, 9).await.unwrap();
    assert!(response.responses.iter().all(|topic| topic.partition_responses[0].error_code == 0));
}

fn has_journaled(node: &Node) -> bool {
    node.state.partitions.logs.journals().any(|journal| journal.sync_count() > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_and_followers_use_the_journal() {
    let cluster = Cluster::start(3).await;
    TOPICS.iter().for_each(|topic| cluster.metadata.create_on(topic, &[1, 2, 3]));
    let client = cluster.nodes[&1].client().await;
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    for _ in 0..20 {
        round(&client).await;
    }
    let used: Vec<bool> = cluster.nodes.values().map(has_journaled).collect();
    assert_eq!(used, [true; 3]);
    cluster.stop().await;
}
