//! Clients that come to a broker which does not lead their partition: what it says of the one that does (KIP-951).

use std::io::ErrorKind;
use std::time::Duration;

use ottla_broker_records::api::leaders::CurrentLeaders;
use ottla_cluster::image::TopicImage;
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::{Records, Tags};
use ottla_storage::files::faulty::{Fault, Operation};
use ottla_transport::client::Client;

use crate::tests::replicas::cluster::{Cluster, Node};
use crate::tests::replicas::support::connection_on;
use crate::tests::replicas::support::{batch, until};

/// What is said of partition 0: an error, its leader with the epoch, and the addresses of brokers.
type LeaderAnswer = (ErrorCode, (i32, i32), Vec<(i32, String)>);

const NEWEST_PRODUCE: i16 = 13;
const NEWEST_FETCH: i16 = 18;

/// That a broker leads, and where it is.
fn named(code: ErrorCode, leader: &Node, epoch: i32) -> LeaderAnswer {
    (code, (leader.id, epoch), vec![(leader.id, leader.address.to_string())])
}

async fn produce(client: &Client, topic: &TopicImage, acks: i16, version: i16) -> LeaderAnswer {
    let records = Records::Bytes(batch(&["v".to_owned()]).into());
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let (name, topic_id) = ((&*topic.name).into(), topic.id);
    let topic = TopicProduceData { name, topic_id, partition_data, ..Default::default() };
    let request = ProduceRequest { acks, timeout_ms: 20_000, topic_data: vec![topic], ..Default::default() };
    let response: ProduceResponse = client.call(&request, version).await.unwrap();
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!([&answer.unknown_tags, &response.unknown_tags], [&Tags::NONE; 2], "Produce {version}");
    let nodes = response.node_endpoints.iter();
    let nodes = nodes.map(|node| (node.node_id, format!("{}:{}", node.host, node.port)));
    let leader = (answer.current_leader.leader_id, answer.current_leader.leader_epoch);
    (ErrorCode::from_code(answer.error_code).unwrap(), leader, nodes.collect())
}

/// Asks as a client that knows of this epoch; of none with -1.
async fn fetch(client: &Client, topic: &TopicImage, epoch: i32, version: i16) -> LeaderAnswer {
    let partition =
        FetchPartition { current_leader_epoch: epoch, partition_max_bytes: 1 << 20, ..Default::default() };
    let (name, topic_id) = ((&*topic.name).into(), topic.id);
    let wanted = FetchTopic { topic: name, topic_id, partitions: vec![partition], ..Default::default() };
    let request = FetchRequest { max_bytes: 1 << 20, topics: vec![wanted], ..Default::default() };
    let response: FetchResponse = client.call(&request, version).await.unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!([&data.unknown_tags, &response.unknown_tags], [&Tags::NONE; 2], "Fetch {version}");
    let nodes = response.node_endpoints.iter();
    let nodes = nodes.map(|node| (node.node_id, format!("{}:{}", node.host, node.port)));
    let leader = (data.current_leader.leader_id, data.current_leader.leader_epoch);
    (ErrorCode::from_code(data.error_code).unwrap(), leader, nodes.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn who_comes_to_the_wrong_broker_is_told_who_leads_where_the_version_can_say_it() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let old = cluster.leader("t");
    let new = &cluster.nodes[&(3 - old.id)];
    let topic = old.state.image().topic_by_name("t").unwrap().clone();
    let client = old.client().await;
    // A replica that has never fetched would begin its leadership by refusing clients, while it compares its log with the other's.
    assert_eq!(produce(&client, &topic, -1, NEWEST_PRODUCE).await.0, ErrorCode::None);
    cluster.metadata.pass(20_000, &[new]);
    old.catch_up(&cluster.metadata).await;
    new.catch_up(&cluster.metadata).await;
    let epoch = cluster.metadata.partition("t").leader_epoch.0;
    assert!(epoch > 0, "there was an election");

    let elsewhere = named(ErrorCode::NotLeaderOrFollower, new, epoch);
    let nothing = (ErrorCode::NotLeaderOrFollower, (-1, -1), Vec::new());
    assert_eq!(ApiKey::Produce.served_versions(), Some((3, NEWEST_PRODUCE)));
    for version in 3..=NEWEST_PRODUCE {
        let expected = if version >= 10 { &elsewhere } else { &nothing };
        assert_eq!(produce(&client, &topic, 1, version).await, *expected, "Produce {version}");
    }
    assert_eq!(ApiKey::Fetch.served_versions(), Some((4, NEWEST_FETCH)));
    for version in 4..=NEWEST_FETCH {
        let expected = if version >= 16 { &elsewhere } else { &nothing };
        assert_eq!(fetch(&client, &topic, -1, version).await, *expected, "Fetch {version}");
    }

    // The leader itself tells those who have missed the election.
    let fenced = named(ErrorCode::FencedLeaderEpoch, new, epoch);
    assert_eq!(fetch(&new.client().await, &topic, epoch - 1, NEWEST_FETCH).await, fenced);

    // Where there is no replica the metadata knows.
    cluster.metadata.keep_on("t", &[new.id]);
    old.catch_up(&cluster.metadata).await;
    let epoch = cluster.metadata.partition("t").leader_epoch.0;
    let elsewhere = named(ErrorCode::NotLeaderOrFollower, new, epoch);
    assert_eq!(produce(&client, &topic, -1, NEWEST_PRODUCE).await, elsewhere);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_sent_to_a_leader_without_the_clients_listener_or_back_to_who_refused() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let leader = cluster.leader("t");
    let other = &cluster.nodes[&(3 - leader.id)];
    other.catch_up(&cluster.metadata).await;
    let image = other.state.image();
    let topic = image.topic_by_name("t").unwrap();
    let find = |at: &Node, listener: &str, code: ErrorCode| {
        CurrentLeaders::new(&at.state, &image, &connection_on(listener))
            .find(topic, 0, code.code())
            .map(|led| led.leader.0)
    };
    assert_eq!(find(other, "PLAINTEXT", ErrorCode::NotLeaderOrFollower), Some(leader.id));
    assert_eq!(find(other, "ADDED", ErrorCode::NotLeaderOrFollower), None);
    assert_eq!(find(other, "PLAINTEXT", ErrorCode::KafkaStorageError), None);
    assert_eq!(find(leader, "PLAINTEXT", ErrorCode::NotLeaderOrFollower), None);
    assert_eq!(find(leader, "PLAINTEXT", ErrorCode::FencedLeaderEpoch), Some(leader.id));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_a_commit_when_the_leadership_ends_is_told_who_leads_now() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let old = cluster.leader("t");
    let new = &cluster.nodes[&(3 - old.id)];
    let topic = old.state.image().topic_by_name("t").unwrap().clone();
    let client = old.client().await;
    assert_eq!(produce(&client, &topic, -1, NEWEST_PRODUCE).await.0, ErrorCode::None);
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    new.files.fail(Fault { operation, path_suffix: ".log".into(), after: 0, error, written_bytes: 0 });
    let partition = cluster.partition(old.id, "t").unwrap();
    let election = async {
        let end = || partition.with_open_log(|log| log.end_offset().0);
        until("a second record in the leader's log alone", || end() == Some(2)).await;
        // A follower that learns of the election first tells the leader only that it is deposed, not by whom.
        cluster.metadata.cut_off(new.id);
        cluster.metadata.pass(20_000, &[new]);
    };
    let (said, ()) = tokio::join!(produce(&client, &topic, -1, NEWEST_PRODUCE), election);
    let epoch = cluster.metadata.partition("t").leader_epoch.0;
    assert_eq!(said, named(ErrorCode::NotLeaderOrFollower, new, epoch));
    new.files.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_metadata_of_a_starting_broker_waits_until_a_broker_serves() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[&1];
    cluster.metadata.pass(20_000, &[]);
    node.catch_up(&cluster.metadata).await;
    assert!(node.state.image().serving_brokers().is_empty());
    let (client, request) = (node.client().await, MetadataRequest::default());
    let mut response = std::pin::pin!(client.call::<_, MetadataResponse>(&request, 12));
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut response).await.is_err());
    cluster.metadata.pass(10, &[node]);
    assert_eq!(response.await.unwrap().controller_id, 1);
    cluster.stop().await;
}
