//! Relayed topics. Broker N is in the rack rN, and broker 1 leads the topic `t`. The bucket is a directory.

use ottla_broker_records::api::leaders::LeaderView;
use ottla_broker_replicas::partitions::replication::connection::{decoded, encoded};
use ottla_cluster::zones::ClientZone;
use ottla_drivers::relay_sweep::object_name;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::generated::ErrorCode::{self, NotLeaderOrFollower};
use ottla_protocol::generated::act_for_client::{ActForClientRequest, ActForClientResponse};
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::generated::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ottla_protocol::generated::share_fetch::ShareFetchRequest;
use ottla_protocol::ids::{BrokerId, Offset, ProducerId, Uuid};
use ottla_protocol::records::HEADER_BYTES;
use ottla_protocol::wire::Records;
use ottla_transport::client::{Client, ClientOptions};
use tempfile::TempDir;

use crate::tests::replicas::cluster::{CLUSTER, Cluster};
use crate::tests::replicas::support::{
    assert_holds, batch, batch_of, delete_records, latest, produce, until,
};
use crate::tests::replicas::transactions::{catch_up, fence_the_dead};
use crate::tests::share::{ACCEPT, RELEASE, ShareConsumer, initialize};
use crate::tests::transactions::known;

const OK: ErrorCode = ErrorCode::None;

/// `folder` is appended to the directory of the bucket; `{id}` gives each broker one of its own.
async fn start(folder: &str) -> (Cluster, TempDir) {
    let bucket = tempfile::tempdir().unwrap();
    let storage = format!("ottla.relay.storage=file://{}/{folder}", bucket.path().display());
    let settings = vec![
        &*storage.leak(),
        "broker.rack=r{id}",
        "ottla.relay.linger.ms=10",
        "replica.lag.time.max.ms=600000",
    ];
    let cluster = Cluster::start_with(3, settings.leak()).await;
    cluster.metadata.finalize();
    cluster.metadata.create_on("t", &[1, 2, 3]);
    cluster.metadata.configure(2, "t", "ottla.relay.enable", "true");
    catch_up(&cluster).await;
    // A follower that fetches in the current epoch gets each batch only once.
    let follows = |id| cluster.partition(id, "t").unwrap().as_follower().durable_report().is_some();
    until("the followers", || follows(2) && follows(3)).await;
    (cluster, bucket)
}

async fn connect(cluster: &Cluster, id: i32, client_id: &str) -> Client {
    let options = ClientOptions { client_id: Some(client_id.to_owned()), ..ClientOptions::default() };
    Client::connect_with(cluster.nodes[&id].address, options).await.unwrap()
}

/// A client in the zone of the broker.
async fn near(cluster: &Cluster, id: i32) -> Client {
    connect(cluster, id, &format!("shop,az=r{id}")).await
}

/// A value that is worth an object of its own.
fn large(name: &str) -> String {
    name.repeat(200_000)
}

fn request(batches: impl IntoIterator<Item = (&'static str, Vec<u8>)>, acks: i16) -> ProduceRequest {
    let topic = |(name, batch): (&'static str, Vec<u8>)| TopicProduceData {
        name: name.into(),
        partition_data: vec![PartitionProduceData {
            records: Records::Bytes(batch.into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    ProduceRequest {
        acks,
        timeout_ms: 20_000,
        topic_data: batches.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn results(response: &ProduceResponse) -> Vec<(ErrorCode, i64)> {
    let answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    answers.map(|answer| (known(answer.error_code), answer.base_offset)).collect()
}

/// The uploads and downloads of each broker.
fn requests(cluster: &Cluster) -> Vec<(u64, u64)> {
    let metrics = cluster.nodes.values().map(|node| &node.state.metrics.relay);
    metrics.map(|relay| (relay.writes.get(), relay.reads.get())).collect()
}

/// Every broker serves these values to a client in its zone.
async fn assert_all_hold(cluster: &Cluster, values: &[String]) {
    for id in cluster.nodes.keys() {
        let partition = cluster.partition(*id, "t").unwrap();
        until("the high watermark", || partition.high_watermark() == Offset(values.len() as i64)).await;
        assert_holds(&near(cluster, *id).await, "t", values).await;
    }
}

async fn shown_leader(client: &Client) -> (i32, i32) {
    let response: MetadataResponse = client.call(&MetadataRequest::default(), 12).await.unwrap();
    let partition = &response.topics[0].partitions[0];
    (partition.leader_id, partition.leader_epoch)
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_get_large_batches_through_the_bucket_and_light_traffic_directly() {
    let (cluster, _bucket) = start("b").await;
    let (client, values) = (near(&cluster, 1).await, ["small".to_owned(), large("a")]);
    assert_eq!(produce(&client, "t", batch(&values[..1]), -1).await, (OK, 0));
    assert_eq!(requests(&cluster), [(0, 0); 3]);
    assert_eq!(produce(&client, "t", batch(&values[1..]), -1).await, (OK, 1));
    assert_eq!(requests(&cluster), [(1, 0), (0, 1), (0, 1)]);
    let sent_bytes = cluster.nodes[&1].server_stats().bytes_out();
    assert!(sent_bytes < 20_000, "the leader has sent {sent_bytes} bytes");
    assert_all_hold(&cluster, &values).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_uploads_each_byte_once_and_keeps_the_order_of_a_connection() {
    let (cluster, _bucket) = start("b").await;
    let client = near(&cluster, 2).await;
    let values: Vec<String> = (0..20).map(|n| if n % 3 == 0 { large("a") } else { n.to_string() }).collect();
    let mut pending = Vec::new();
    for (value, version) in values.chunks(1).zip([3, 9, 12].into_iter().cycle()) {
        let body = encoded(&request([("t", batch(value))], -1), version).unwrap();
        pending.push((client.send(ApiKey::Produce, version, &body).await.unwrap(), version));
    }
    for (offset, (response, version)) in (0..).zip(pending) {
        let response = decoded(response.await.unwrap(), ApiKey::Produce, version).unwrap();
        assert_eq!(results(&response), [(OK, offset)]);
    }
    let [leader, entry, other] = requests(&cluster).try_into().unwrap();
    assert!(
        entry.0 > 0 && [leader, other, (entry.1, entry.0)] == [(0, entry.0); 3],
        "{leader:?} {entry:?} {other:?}"
    );
    let stats = cluster.nodes[&1].server_stats();
    assert!(stats.bytes_in() + stats.bytes_out() < 100_000, "{stats:?}");
    assert_all_hold(&cluster, &values).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_sent_directly_if_other_brokers_cannot_load_the_objects() {
    let (cluster, _bucket) = start("{id}").await;
    let values = [large("a"), large("b"), large("c")];
    assert_eq!(produce(&near(&cluster, 2).await, "t", batch(&values[..1]), -1).await, (OK, 0));
    assert_eq!(produce(&near(&cluster, 2).await, "t", batch(&values[1..2]), -1).await, (OK, 1));
    assert_eq!(produce(&near(&cluster, 1).await, "t", batch(&values[2..]), -1).await, (OK, 2));
    assert_all_hold(&cluster, &values).await;
    let fault = || cluster.nodes[&2].state.metrics.relay.current_fault();
    until("the fault", || fault().is_some_and(|(why, _)| why.contains("cannot download"))).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_request_may_have_batches_for_the_entry_itself_and_for_other_leaders() {
    let (cluster, _bucket) = start("b").await;
    cluster.metadata.create_on("own", &[2]);
    cluster.metadata.create_on("ordinary", &[1, 2]);
    catch_up(&cluster).await;
    let (client, values) = (near(&cluster, 2).await, [large("a")]);
    let mut damaged = batch(&values);
    *damaged.last_mut().unwrap() ^= 1;
    let batches =
        [("own", batch(&values)), ("ordinary", batch(&values)), ("t", damaged), ("t", batch(&values))];
    let response: ProduceResponse = client.call(&request(batches, 1), 9).await.unwrap();
    assert_eq!(
        results(&response),
        [(OK, 0), (NotLeaderOrFollower, -1), (ErrorCode::CorruptMessage, -1), (OK, 0)]
    );
    // With acks=0, the client need not wait until the entry has forwarded the batch.
    let body = encoded(&request([("t", batch(&values))], 0), 9).unwrap();
    client.send_one_way(ApiKey::Produce, 9, &body).await.unwrap();
    drop(client);
    assert_all_hold(&cluster, &[large("a"), large("a")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_and_hints_name_the_entry_of_the_zone_and_tools_get_the_leader() {
    let (mut cluster, _bucket) = start("b").await;
    for (client_id, expected) in [("az=r2", 2), ("az=r3", 3), ("az=elsewhere", 1), ("shop", 1)] {
        assert_eq!(shown_leader(&connect(&cluster, 3, client_id).await).await, (expected, 1), "{client_id}");
    }
    cluster.metadata.configure(4, "", "ottla.rack.networks", "r3=127.0.0.0/8");
    catch_up(&cluster).await;
    assert_eq!(shown_leader(&connect(&cluster, 1, "shop").await).await, (3, 2));
    let tool = connect(&cluster, 3, "ottla-cli").await;
    assert_eq!(shown_leader(&tool).await, (1, 2));
    assert_eq!(produce(&tool, "t", batch(&["a".to_owned()]), -1).await.0, NotLeaderOrFollower);

    // A producer that still writes to the leader is sent to its new entry. Each change restarts the time in which that happens.
    let misdirected = connect(&cluster, 1, "shop").await;
    cluster.metadata.configure(4, "", "ottla.rack.networks", "r2=127.0.0.0/8");
    catch_up(&cluster).await;
    let response: ProduceResponse =
        misdirected.call(&request([("t", batch(&["a".to_owned()]))], -1), 12).await.unwrap();
    let hint = &response.responses[0].partition_responses[0].current_leader;
    assert_eq!((results(&response)[0].0, hint.leader_id, hint.leader_epoch), (NotLeaderOrFollower, 2, 3));

    cluster.kill(2).await;
    fence_the_dead(&cluster).await;
    assert_eq!(shown_leader(&misdirected).await, (1, 4));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_answers_what_only_the_leader_knows() {
    let (cluster, _bucket) = start("b").await;
    let (client, values) = (near(&cluster, 3).await, ["a", "b", "c"].map(String::from));
    assert_eq!(produce(&client, "t", batch_of(&values, ProducerId(7), 0, 0), -1).await, (OK, 0));
    assert_eq!(latest(&client, "t").await, (OK, 3));
    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
    let described: DescribeProducersResponse =
        client.call(&DescribeProducersRequest { topics, ..Default::default() }, 0).await.unwrap();
    assert_eq!(described.topics[0].partitions[0].active_producers[0].last_sequence, 2);
    for version in [4, 11] {
        let fetch = async |fetch_offset| {
            let partitions =
                vec![FetchPartition { fetch_offset, partition_max_bytes: 1000, ..Default::default() }];
            let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
            let request = FetchRequest { topics, max_wait_ms: 20_000, min_bytes: 1, ..Default::default() };
            let response: FetchResponse = client.call(&request, version).await.unwrap();
            let data = &response.responses[0].partitions[0];
            (known(data.error_code), data.records.size_bytes() > 0)
        };
        assert_eq!([fetch(2).await, fetch(9).await], [(OK, true), (ErrorCode::OffsetOutOfRange, false)]);
    }
    assert_eq!(delete_records(&client, "t", 2, 20_000).await, (OK, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_consumer_locks_and_acknowledges_records_through_its_entry() {
    let (cluster, _bucket) = start("b").await;
    cluster.metadata.create_on("__share_group_state", &[3]);
    catch_up(&cluster).await;
    let topic_id = cluster.nodes[&1].state.image().topic_by_name("t").unwrap().id;
    initialize(&cluster.nodes[&3].client().await, topic_id, 1, 0).await;
    let mut first = ShareConsumer::new(near(&cluster, 2).await, "first", topic_id);
    first.gets_nothing().await;
    let values = ["a", "b", "c"].map(String::from);
    assert_eq!(produce(&near(&cluster, 1).await, "t", batch(&values), -1).await, (OK, 0));
    assert_eq!(first.fetch(10).await, [(0..3, 1)]);
    // Neither a new epoch of the same leader nor another session of the member at that leader ends its locks.
    cluster.metadata.configure(4, "", "ottla.rack.networks", "r1=10.0.0.0/8");
    catch_up(&cluster).await;
    let mut direct = ShareConsumer::new(near(&cluster, 1).await, "first", topic_id);
    direct.gets_nothing().await;
    assert_eq!(first.acknowledge(0..2, &[ACCEPT, RELEASE]).await, OK);
    assert_eq!(first.acknowledge(1..2, &[ACCEPT]).await, ErrorCode::InvalidRecordState);
    let mut second = ShareConsumer::new(near(&cluster, 3).await, "second", topic_id);
    assert_eq!(second.fetch(10).await, [(1..2, 2)]);
    let closing = ShareFetchRequest { share_session_epoch: -1, ..direct.request(0, 0) };
    direct.send(&closing).await.unwrap();
    second.gets_nothing().await;
    drop(first);
    assert_eq!(second.fetch(10).await, [(2..3, 2)], "the lock ends with the connection to the entry");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_lost_with_its_leader_is_not_overtaken_at_the_next_one() {
    let (mut cluster, _bucket) = start("b").await;
    let (client, values) = (near(&cluster, 3).await, ["a", "b"].map(String::from));
    let [first, second] = [0, 1].map(|at| batch_of(&values[at..=at], ProducerId(7), 0, at as i32));
    cluster.kill(1).await;
    assert_eq!(produce(&client, "t", first.clone(), -1).await.0, NotLeaderOrFollower);
    fence_the_dead(&cluster).await;
    assert_eq!(produce(&client, "t", second.clone(), -1).await.0, NotLeaderOrFollower);
    for (batch, offset) in [(&first, 0), (&second, 1), (&first, 0)] {
        assert_eq!(produce(&client, "t", batch.clone(), -1).await, (OK, offset));
    }
    assert_all_hold(&cluster, &values).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_takes_references_only_from_an_entry_and_loads_an_object_again_if_necessary() {
    let (cluster, bucket) = start("b").await;
    let whole = batch(&[large("a")]);
    let mut reference = request([("t", whole[..HEADER_BYTES].to_vec())], -1);
    reference.topic_data[0].partition_data[0].relay_object_id = Uuid([1; 16]);
    reference.topic_data[0].partition_data[0].relay_position = HEADER_BYTES as i32;
    let client = near(&cluster, 1).await;
    assert_eq!(results(&client.call(&reference, 9).await.unwrap())[0].0, ErrorCode::CorruptMessage);
    let acting = ActForClientRequest { broker_id: 2, address: "10.0.0.1:1".into(), ..Default::default() };
    assert_eq!(client.call::<_, ActForClientResponse>(&acting, 0).await.unwrap().error_code, 0);
    assert_eq!(results(&client.call(&reference, 9).await.unwrap())[0].0, ErrorCode::NotEnoughReplicas);
    let name = object_name(&format!("b/{CLUSTER}/relay"), BrokerId(2), Uuid([1; 16]));
    let path = bucket.path().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, whole).unwrap();
    assert_eq!(results(&client.call(&reference, 9).await.unwrap()), [(OK, 0)]);
    let other: Result<MetadataResponse, _> = client.call(&MetadataRequest::default(), 12).await;
    assert!(other.is_err(), "only requests about partitions are forwarded");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_without_a_valid_header_is_refused_beside_one_that_waits_for_an_object() {
    let (cluster, _bucket) = start("{id}").await;
    let batches = [("t", batch(&[large("a")])), ("t", vec![9; HEADER_BYTES])];
    let response = near(&cluster, 2).await.call(&request(batches, -1), 9).await.unwrap();
    let [first, (second, _)] = results(&response).try_into().unwrap();
    assert!(first == (OK, 0) && second != OK && !second.is_retriable(), "{response:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_partition_is_known_while_too_few_replicas_are_in_sync() {
    let (mut cluster, _bucket) = start("b").await;
    let client = near(&cluster, 1).await;
    // The leader has to see each epoch. If it missed one, another broker might have led in it.
    cluster.kill(2).await;
    fence_the_dead(&cluster).await;
    cluster.kill(3).await;
    assert_eq!(produce(&client, "t", batch(&["uncommitted".to_owned()]), 1).await, (OK, 0));
    fence_the_dead(&cluster).await;
    assert_eq!((cluster.metadata.isr("t").len(), latest(&client, "t").await), (1, (OK, 0)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_entry_stops_naming_itself() {
    let (cluster, _bucket) = start("b").await;
    let (state, zone) = (&cluster.nodes[&2].state, ClientZone::Rack("r2".into()));
    let image = state.image();
    let topic = image.topic_by_name("t").unwrap();
    let shown = |isolated_leader| {
        let view =
            LeaderView::new(state, &image).with_zone(zone.clone()).with_isolated_leader(isolated_leader);
        view.partition(state.partitions.topics.get(topic.id).as_deref(), 0, &topic.partitions[0]).leader_id
    };
    assert_eq!([None, Some(-1), Some(3)].map(shown), [2, -1, 3]);
    cluster.stop().await;
}
