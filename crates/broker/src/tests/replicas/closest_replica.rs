//! Consumers that read from the replica in their rack (KIP-392). Broker N is in rack rN, and broker 1 leads the topic `t`.

use ottla_broker_records::api::records::fetch::READ_COMMITTED;
use ottla_broker_replicas::partitions::maintenance;
use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::TransactionVersion;
use ottla_protocol::generated::ErrorCode::{
    self, FencedLeaderEpoch, NotLeaderOrFollower, OffsetNotAvailable, OffsetOutOfRange, UnknownLeaderEpoch,
};
use ottla_protocol::generated::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::Batches;
use ottla_test_support::{InTime as _, TimedOut};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{
    DEADLINE, batch, batch_of, pause, produce, produce_until_acknowledged, until,
};
use crate::tests::replicas::transactions::{catch_up, fence_the_dead, init};
use crate::tests::transactions::known;

const SELECTOR: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
const RACK: &str = "broker.rack=r{id}";
/// Only the controller removes followers from the ISR.
const NO_LAG: &str = "replica.lag.time.max.ms=600000";
/// No follower learns anything because its wait is over.
const SETTINGS: &[&str] = &[SELECTOR, RACK, NO_LAG, "replica.fetch.wait.max.ms=600000"];

/// What a consumer gets of an answer.
#[derive(Debug, PartialEq, Eq)]
enum Got {
    /// Batches, by their offsets.
    Records(Vec<i64>),
    SentTo(i32),
    Refused(ErrorCode),
}

use Got::{Records, Refused, SentTo};

fn got(data: &PartitionData) -> Got {
    let batches = Batches::new(data.records.as_bytes().map_or(&[], |bytes| bytes));
    let offsets: Vec<i64> = batches.map(|batch| batch.unwrap().header().base_offset.0).collect();
    match (known(data.error_code), data.preferred_read_replica) {
        (ErrorCode::None, -1) => Records(offsets),
        (ErrorCode::None, id) if offsets.is_empty() => SentTo(id),
        (code, -1) if offsets.is_empty() => Refused(code),
        _ => panic!("{data:?}"),
    }
}

fn request(rack: &str, fetch_offset: i64) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    FetchRequest { rack_id: rack.into(), max_bytes: 1 << 20, topics, ..Default::default() }
}

/// The request with a wait that outlasts the test.
fn patient(request: FetchRequest) -> FetchRequest {
    FetchRequest { max_wait_ms: 600_000, min_bytes: 1, ..request }
}

async fn respond(cluster: &Cluster, id: i32, request: &FetchRequest, version: i16) -> FetchResponse {
    let client = cluster.nodes[&id].client().await;
    timeout(DEADLINE, client.call(request, version)).await.in_time("an answer").unwrap()
}

async fn ask(cluster: &Cluster, id: i32, request: &FetchRequest) -> Got {
    got(&respond(cluster, id, request, 11).await.responses[0].partitions[0])
}

async fn until_got(cluster: &Cluster, id: i32, request: &FetchRequest, expected: Got) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let got = ask(cluster, id, request).await;
        if got == expected {
            return;
        }
        TimedOut::check(deadline.into_std(), format_args!("{expected:?} from {id}: {got:?}"));
        pause().await;
    }
}

/// A consumer that waits at a broker. It has a session, which shows that the request has arrived.
async fn waiting(cluster: &Cluster, id: i32, offset: i64) -> JoinHandle<Got> {
    let (node, request) = (&cluster.nodes[&id], patient(request(&format!("r{id}"), offset)));
    let (client, before) = (node.client().await, node.state.sessions.count());
    let wait = tokio::spawn(async move {
        let request = FetchRequest { session_epoch: 0, ..request };
        let response: FetchResponse =
            timeout(DEADLINE, client.call(&request, 11)).await.in_time("an answer").unwrap();
        got(&response.responses[0].partitions[0])
    });
    until("the request's arrival", || node.state.sessions.count() > before).await;
    wait
}

/// Three brokers that serve the record at offset 0.
async fn started(settings: &'static [&'static str]) -> Cluster {
    let cluster = Cluster::start_with(3, settings).await;
    cluster.metadata.create_on("t", &[1, 2, 3]);
    catch_up(&cluster).await;
    produce_until_acknowledged(&cluster, "t", batch(&["a".to_owned()]), 0).await;
    for id in [2, 3] {
        until_got(&cluster, id, &request("", 0), Records(vec![0])).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_names_the_follower_in_the_consumers_rack_at_once() {
    let cluster = started(SETTINGS).await;
    for (rack, offset, expected) in [
        ("r2", 0, SentTo(2)),
        ("r3", 1, SentTo(3)),
        ("r1", 0, Records(vec![0])),
        ("elsewhere", 0, Records(vec![0])),
        ("", 0, Records(vec![0])),
    ] {
        assert_eq!(ask(&cluster, 1, &patient(request(rack, offset))).await, expected, "{rack}");
    }
    let first = respond(&cluster, 1, &FetchRequest { session_epoch: 0, ..request("r2", 1) }, 11).await;
    let next = FetchRequest {
        session_id: first.session_id,
        session_epoch: 1,
        topics: Vec::new(),
        ..request("r2", 1)
    };
    assert_eq!(ask(&cluster, 1, &patient(next)).await, SentTo(2), "also if nothing else is new in a session");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_only_what_is_committed_and_learns_of_it_at_once() {
    let mut cluster = started(SETTINGS).await;
    cluster.kill(3).await;
    let leader = cluster.leader("t").client().await;
    assert_eq!(produce(&leader, "t", batch(&["b".to_owned()]), 1).await, (ErrorCode::None, 1));
    let follower = cluster.partition(2, "t").unwrap();
    until("the copy", || follower.with_open_log(|log| log.end_offset().0) == Some(2)).await;
    assert_eq!(ask(&cluster, 2, &request("r2", 0)).await, Records(vec![0]));
    assert_eq!(ask(&cluster, 2, &request("r2", 1)).await, Records(vec![]));
    for offset in [2, 3] {
        assert_eq!(ask(&cluster, 2, &request("r2", offset)).await, Refused(OffsetNotAvailable));
    }
    assert_eq!(ask(&cluster, 1, &request("r2", 2)).await, Records(vec![]), "the follower would refuse");
    let wait = waiting(&cluster, 2, 1).await;
    fence_the_dead(&cluster).await;
    assert_eq!(wait.await.unwrap(), Records(vec![1]));
    assert_eq!(ask(&cluster, 1, &request("r3", 0)).await, Records(vec![0, 1]), "that follower is fenced");
    assert_eq!(ask(&cluster, 1, &request("r2", 3)).await, Refused(OffsetOutOfRange));

    for offset in 2..50 {
        let wait = waiting(&cluster, 2, offset).await;
        assert_eq!(produce(&leader, "t", batch(&["c".to_owned()]), 1).await, (ErrorCode::None, offset));
        assert_eq!(wait.await.unwrap(), Records(vec![offset]));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hides_open_transactions_and_lists_aborted_ones() {
    let cluster = started(SETTINGS).await;
    cluster.metadata.create_on(TRANSACTIONS_TOPIC, &[1]);
    catch_up(&cluster).await;
    let (broker, producer) =
        (cluster.nodes[&1].client().await, init(&cluster, 7, TransactionVersion::V2).await);
    producer.send(&broker, &broker, "t", 0, "aborted").await;
    until_got(&cluster, 2, &request("r2", 0), Records(vec![0, 1])).await;
    let committed = |offset| FetchRequest { isolation_level: READ_COMMITTED, ..request("r2", offset) };
    assert_eq!(ask(&cluster, 2, &committed(0)).await, Records(vec![0]));
    producer.end(&broker, false).await;
    let response = respond(&cluster, 2, &patient(committed(1)), 11).await;
    let data = &response.responses[0].partitions[0];
    let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id, it.first_offset));
    assert_eq!(
        (got(data), data.last_stable_offset, aborted.collect()),
        (Records(vec![1, 2]), 3, vec![(7, 1)])
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_gets_nothing_more_sends_consumers_away() {
    let mut cluster = started(SETTINGS).await;
    let old = respond(&cluster, 2, &request("", 0), 10).await;
    assert_eq!(got(&old.responses[0].partitions[0]), Refused(NotLeaderOrFollower), "it knows only leaders");

    let waits = [waiting(&cluster, 2, 1).await, waiting(&cluster, 3, 1).await];
    cluster.kill(1).await;
    for wait in waits {
        assert_eq!(wait.await.unwrap(), Refused(NotLeaderOrFollower));
    }
    fence_the_dead(&cluster).await;
    until_got(&cluster, 2, &request("r3", 0), SentTo(3)).await;
    until_got(&cluster, 3, &request("r3", 0), Records(vec![0])).await;
    let epoch = cluster.metadata.partition("t").leader_epoch.0;
    for (asked, expected) in [
        (epoch - 1, Refused(FencedLeaderEpoch)),
        (epoch, Records(vec![0])),
        (epoch + 1, Refused(NotLeaderOrFollower)),
    ] {
        let mut request = request("r3", 0);
        request.topics[0].partitions[0].current_leader_epoch = asked;
        assert_eq!(ask(&cluster, 3, &request).await, expected);
    }

    cluster.metadata.pass(20_000, &[&cluster.nodes[&2]]);
    catch_up(&cluster).await;
    assert_eq!(ask(&cluster, 3, &request("r3", 0)).await, Refused(NotLeaderOrFollower), "it is out of sync");
    assert_eq!(ask(&cluster, 2, &request("r3", 0)).await, Records(vec![0]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_names_no_follower_that_would_not_answer() {
    let mut cluster = started(&[SELECTOR, RACK, NO_LAG]).await;
    cluster.metadata.configure(2, "t", "retention.ms", "1");
    catch_up(&cluster).await;
    until("retention on one follower", || {
        maintenance::retain(&cluster.nodes[&2].state.partitions);
        cluster.partition(2, "t").unwrap().with_open_log(|log| log.start_offset().0) == Some(1)
    })
    .await;
    assert_eq!(ask(&cluster, 2, &request("r2", 0)).await, Refused(NotLeaderOrFollower));
    until_got(&cluster, 1, &request("r2", 0), Records(vec![0])).await;
    until_got(&cluster, 1, &request("r2", 1), SentTo(2)).await;

    let files = cluster.stop_node(3).await;
    fence_the_dead(&cluster).await;
    cluster.settings = &["replica.selector.class=com.example.Selector", RACK, NO_LAG];
    cluster.start_node(3, files).await;
    cluster.until_in_sync("t", 3).await;
    cluster.kill(2).await;
    for rack in ["r2", "r3"] {
        until_got(&cluster, 1, &request(rack, 0), Records(vec![0])).await;
    }
    assert_eq!(cluster.metadata.isr("t").len(), 3, "one is silent, and one has no selector");
    until_got(&cluster, 3, &request("r3", 0), Records(vec![0])).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_start_of_its_leader_a_follower_says_out_of_range() {
    let cluster = started(&[SELECTOR, RACK, NO_LAG]).await;
    cluster.metadata.configure(2, "t", "retention.ms", "1");
    catch_up(&cluster).await;
    until("retention on the leader", || {
        maintenance::retain(&cluster.nodes[&1].state.partitions);
        cluster.partition(1, "t").unwrap().with_open_log(|log| log.start_offset().0) == Some(1)
    })
    .await;
    until_got(&cluster, 2, &request("r2", 0), Refused(OffsetOutOfRange)).await;
    assert_eq!(ask(&cluster, 2, &request("r2", 1)).await, Records(vec![]));
    cluster.stop().await;
}

/// Without a selector, followers learn of a high watermark when their wait is over.
const NO_SELECTOR: &[&str] = &[NO_LAG, "replica.fetch.wait.max.ms=20"];

#[tokio::test(flavor = "multi_thread")]
async fn without_a_selector_a_follower_answers_until_it_loses_its_leader() {
    let mut cluster = started(NO_SELECTOR).await;
    let wait = waiting(&cluster, 2, 1).await;
    produce_until_acknowledged(&cluster, "t", batch_of(&["b".to_owned()], ProducerId(7), 0, 0), 1).await;
    assert_eq!(wait.await.unwrap(), Records(vec![1]));
    let client = cluster.nodes[&2].client().await;
    let producers = async || {
        let topics =
            vec![TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
        let request = DescribeProducersRequest { topics, ..Default::default() };
        let response: DescribeProducersResponse = client.call(&request, 0).await.unwrap();
        let answer = &response.topics[0].partitions[0];
        (known(answer.error_code), answer.active_producers.first().map(|it| it.producer_id))
    };
    assert_eq!(producers().await, (ErrorCode::None, Some(7)));

    let wait = waiting(&cluster, 2, 2).await;
    cluster.kill(1).await;
    assert_eq!(wait.await.unwrap(), Refused(NotLeaderOrFollower));
    assert_eq!(producers().await, (NotLeaderOrFollower, None));
    cluster.stop().await;
}

/// Broker 2 leads and broker 3 follows. Offset 0 has epoch 0, and offset 1 the current epoch, which is returned.
async fn after_an_election() -> (Cluster, i32) {
    let mut cluster = started(NO_SELECTOR).await;
    cluster.kill(1).await;
    fence_the_dead(&cluster).await;
    produce_until_acknowledged(&cluster, "t", batch(&["b".to_owned()]), 1).await;
    until_got(&cluster, 3, &request("", 1), Records(vec![1])).await;
    let epoch = cluster.metadata.partition("t").leader_epoch.0;
    (cluster, epoch)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_checks_the_leader_epoch_first() {
    let (cluster, epoch) = after_an_election().await;
    for (version, current) in [(10, NotLeaderOrFollower), (11, ErrorCode::None)] {
        for (asked, expected) in
            [(epoch - 1, FencedLeaderEpoch), (epoch, current), (epoch + 1, UnknownLeaderEpoch)]
        {
            let mut request = request("", 0);
            request.topics[0].partitions[0].current_leader_epoch = asked;
            let response = respond(&cluster, 3, &request, version).await;
            assert_eq!(known(response.responses[0].partitions[0].error_code), expected, "{version}, {asked}");
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_is_told_at_once_where_its_last_epoch_diverges() {
    let (cluster, epoch) = after_an_election().await;
    for (id, offset, last_epoch, expected, diverging) in [
        (2, 1, 0, Records(vec![1]), (-1, -1)),
        (2, 2, 0, Records(vec![]), (0, 1)),
        (2, 50, epoch, Records(vec![]), (epoch, 2)),
        (2, 1, epoch + 1, Refused(OffsetOutOfRange), (-1, -1)),
        (3, 1, 0, Records(vec![1]), (-1, -1)),
        (3, 2, 0, Records(vec![]), (0, 1)),
        (3, 50, epoch, Refused(OffsetNotAvailable), (-1, -1)),
        (3, 1, epoch + 1, Refused(NotLeaderOrFollower), (-1, -1)),
    ] {
        let mut request = FetchRequest { session_epoch: 0, ..patient(request("", offset)) };
        request.topics[0].partitions[0].last_fetched_epoch = last_epoch;
        // The second request names nothing: its session remembers the epoch.
        for _ in 0..2 {
            let response = respond(&cluster, id, &request, 12).await;
            let data = &response.responses[0].partitions[0];
            let told = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset);
            assert_eq!((&got(data), told), (&expected, diverging), "{id}, {offset}, {last_epoch}");
            (request.session_id, request.session_epoch, request.topics) =
                (response.session_id, 1, Vec::new());
        }
    }
    cluster.stop().await;
}
