//! The history in ExplainBroker: what counts, and who may see it.

use ottla_broker_clients::metrics::exposition;
use ottla_cluster::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ottla_protocol::generated::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::generated::explain_broker::{
    ExplainBrokerRequest, ExplainBrokerResponse, ExplainedHistory, ExplainedSeries, WantedHistory,
};
use ottla_protocol::generated::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ottla_protocol::generated::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::generated::join_group::JoinGroupResponse;
use ottla_protocol::generated::produce::ProduceResponse;
use ottla_protocol::history::{Kind, Measure};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;

use crate::tests::hardening::consumer_groups::joining;
use crate::tests::hardening::group_requests::{join, new_member};
use crate::tests::hardening::rights::{self, allow, log_in};
use crate::tests::hardening::support::{NONE, TestBroker, batch, numbered_of, until};
use crate::tests::hardening::{errors, throttling, transactional_offsets};
use crate::tests::share::{ACCEPT, ShareConsumer, initialize};

const SETTINGS: [&str; 5] = [
    "log.dirs=/data",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];

/// With the topic `t` of two partitions.
async fn started(files: &FaultyFiles) -> TestBroker {
    let broker = TestBroker::start_with(files, &SETTINGS).await;
    assert_eq!(broker.create("t", 2, &[]).await, NONE);
    broker
}

pub async fn ask(client: &Client, kind: Kind, topics: &[&str], groups: &[&str]) -> ExplainedHistory {
    let [topics, group_ids] = [topics, groups].map(|names| names.iter().copied().map(Into::into).collect());
    let wanted =
        WantedHistory { kinds: kind as i8, topics, group_ids, age_ms_max: 3_600_000, ..Default::default() };
    let request = ExplainBrokerRequest { history: Some(wanted), ..Default::default() };
    client.call::<_, ExplainBrokerResponse>(&request, 0).await.unwrap().history.unwrap()
}

/// The sums of the counts but bytes, and the last levels.
pub fn shown(series: &ExplainedSeries) -> String {
    let curves =
        series.curves.iter().map(|curve| (Measure::from_code(curve.measure).unwrap(), &curve.values));
    let curves = curves.filter(|(measure, _)| ![Measure::BytesIn, Measure::BytesOut].contains(measure));
    let curves = curves.map(|(measure, values)| {
        format!(
            "{measure:?} {}",
            if measure.is_level() { values[values.len() - 1] } else { values.iter().sum() }
        )
    });
    curves.collect::<Vec<_>>().join(", ")
}

async fn all(broker: &TestBroker, kind: Kind, topics: &[&str], groups: &[&str]) -> Vec<String> {
    ask(&broker.client, kind, topics, groups).await.series.iter().map(shown).collect()
}

async fn commit(broker: &TestBroker, group: &str, offset: i64) {
    until("the commit", || async { broker.commit(group, "t", offset).await == NONE }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_counts_for_partitions_topics_and_metrics_until_the_topic_is_deleted() {
    let broker = started(&FaultyFiles::new()).await;
    let batches = [batch(3), numbered_of(7, 0), numbered_of(7, 1), numbered_of(8, 0)];
    for batch in batches.iter().chain(&batches[3..]) {
        assert_eq!(broker.produce("t", batch.clone(), -1).await.0, NONE);
    }
    broker.try_produce(("t", 1), numbered_of(8, 0), -1).await.unwrap();
    broker.fetch("t", 3).await;
    // The limit lets it have the first batch only.
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let _: FetchResponse =
        broker.client.call(&FetchRequest { topics, ..Default::default() }, 12).await.unwrap();
    assert_eq!(broker.delete_records("t", 2).await, (NONE, 2));
    let expected = [
        "RecordsIn 6, BatchesIn 4, RecordsOut 6, ProducerIds 2, LogStart 2, LogEnd 6",
        "RecordsIn 1, BatchesIn 1, ProducerIds 1, LogStart 0, LogEnd 1",
    ];
    assert_eq!(all(&broker, Kind::Partition, &[], &[]).await, expected);
    let expected = ["RecordsIn 7, BatchesIn 5, RecordsOut 6, Connections 1, ProducerIds 2"];
    assert_eq!(all(&broker, Kind::Topic, &[], &[]).await, expected);
    assert_eq!(
        all(&broker, Kind::Client, &[], &[]).await,
        ["RecordsIn 7, BatchesIn 5, RecordsOut 6, Connections 1"]
    );
    let metrics = || {
        let text = exposition::text(&broker.shell.metrics);
        let lines = text
            .lines()
            .filter(|line| line.starts_with("ottla_topic_") && line.contains("_total{topic=\"t\"}"));
        lines.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).collect::<Vec<usize>>()
    };
    let bytes: usize = batches.iter().map(Vec::len).sum();
    assert_eq!(metrics(), [7, bytes + batches[3].len(), 6, bytes]);

    assert_eq!((broker.delete("t").await, broker.create("t", 1, &[]).await), (NONE, NONE));
    assert!(metrics().is_empty());
    assert!(all(&broker, Kind::Partition, &[], &[]).await.is_empty());
    assert_eq!(all(&broker, Kind::Partition, &["t"], &[]).await, ["LogStart 0, LogEnd 0"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_move_by_commits_resets_and_committed_transactions_and_a_new_group_inherits_nothing() {
    let files = FaultyFiles::new();
    let broker = started(&files).await;
    for offset in [5, 5, 9, 2] {
        commit(&broker, "g", offset).await;
    }
    let mut producer = transactional_offsets::init(&broker).await;
    for (offset, is_commit) in [(100, false), (3, true)] {
        assert_eq!(transactional_offsets::commit(&broker, &producer, 0, offset, 5).await, NONE);
        producer = producer.end(&broker.client, is_commit).await;
    }
    until("the marker", || async { broker.committed("g", "t").await == 3 }).await;
    assert_eq!(
        all(&broker, Kind::GroupPartition, &[], &[]).await,
        ["Commits 5, Advanced 5, Rewound 7, Committed 3"]
    );
    assert_eq!(all(&broker, Kind::Group, &[], &[]).await, ["Commits 5, Advanced 5, Rewound 7, Members 0"]);
    let request = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    let deleted: DeleteGroupsResponse = broker.client.call(&request, 2).await.unwrap();
    assert_eq!(deleted.results[0].error_code, NONE);
    commit(&broker, "g", 4).await;
    assert_eq!(all(&broker, Kind::GroupPartition, &[], &[]).await, ["Commits 1, Committed 4"]);
    assert_eq!(all(&broker, Kind::Group, &[], &[]).await, ["Commits 1, Members 0"]);
    broker.stop().await;

    let restarted_ms = ottla_broker_clients::clock::now_ms();
    let broker = TestBroker::start_with(&files, &SETTINGS).await;
    until("the group is loaded", || async { broker.fetch_group("g", "t").await.0 == NONE }).await;
    assert!(all(&broker, Kind::GroupPartition, &[], &[]).await.is_empty());
    let named = ask(&broker.client, Kind::GroupPartition, &[], &["g"]).await;
    assert_eq!(shown(&named.series[0]), "Committed 4");
    assert!(named.since_ms >= restarted_ms && named.series[0].since_ms >= named.since_ms);

    // With a member it is listed, although it commits nothing.
    let _: ConsumerGroupHeartbeatResponse = broker.client.call(&joining("a", &["t"], None), 1).await.unwrap();
    assert_eq!(all(&broker, Kind::GroupPartition, &[], &[]).await, ["Committed 4"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_count_when_they_enter_and_leave_and_not_when_they_rebalance() {
    let broker = started(&FaultyFiles::new()).await;
    commit(&broker, "other", 0).await;
    let id = new_member(&broker, "classic").await;
    for _ in 0..2 {
        let joined: JoinGroupResponse = broker.client.call(&join("classic", &id, 10_000), 9).await.unwrap();
        assert_eq!(joined.error_code, NONE);
    }
    assert_eq!(all(&broker, Kind::Group, &[], &["classic"]).await, ["Joins 1, Members 1"]);
    for (member, member_epoch) in [("a", 0), ("a", -1), ("b", 0), ("c", 0)] {
        let request = ConsumerGroupHeartbeatRequest { member_epoch, ..joining(member, &["t"], None) };
        let response: ConsumerGroupHeartbeatResponse = broker.client.call(&request, 1).await.unwrap();
        assert_eq!(response.error_code, NONE);
    }
    assert_eq!(all(&broker, Kind::Group, &[], &["g"]).await, ["Joins 3, Leaves 1, Members 2"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_advances_by_the_records_that_it_settles() {
    let broker = started(&FaultyFiles::new()).await;
    let topic_id = broker.topic_id("t").await;
    assert_eq!(broker.produce("t", batch(5), -1).await.0, NONE);
    initialize(&broker.client, topic_id, 1, 0).await;
    let mut consumer = ShareConsumer::new(throttling::connect(&broker, "worker").await, "a", topic_id);
    assert_eq!(consumer.fetch(5).await, [(0..5, 1)]);
    for offsets in [0..1, 2..5] {
        assert_eq!(consumer.acknowledge(offsets, &[ACCEPT]).await, ErrorCode::None);
    }
    let [offsets] = &all(&broker, Kind::GroupPartition, &[], &[]).await[..] else { panic!("one partition") };
    assert!(offsets.ends_with("Advanced 4, Committed 1"), "{offsets}");
    assert_eq!(
        all(&broker, Kind::Topic, &["t"], &[]).await,
        ["RecordsIn 5, BatchesIn 1, RecordsOut 5, Connections 1"]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_has_its_connections_producer_ids_and_throttled_time() {
    let broker = started(&FaultyFiles::new()).await;
    let own = async |client_id: &str| {
        let history = ask(&broker.client, Kind::Client, &[], &[]).await;
        history.series.iter().find(|it| it.client_id == client_id).map(shown).unwrap()
    };
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    for _ in 0..3 {
        let client = throttling::connect(&broker, "restless").await;
        let given: InitProducerIdResponse = client.call(&request, 4).await.unwrap();
        assert_eq!(given.error_code, NONE);
    }
    assert_eq!(own("restless").await, "Connections 3, ProducerIds 3");
    throttling::set(&broker, ("client-id", Some("greedy")), "producer_byte_rate", Some(1.0)).await;
    let greedy = throttling::connect(&broker, "greedy").await;
    let response: ProduceResponse = greedy.call(&throttling::produce(1), 12).await.unwrap();
    let held_ms: i32 = own("greedy").await.rsplit_once("ThrottledMs ").unwrap().1.parse().unwrap();
    assert!(response.throttle_time_ms > 0 && held_ms + 1 >= response.throttle_time_ms);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_needs_the_rights_of_what_it_describes_and_no_refusal_is_remembered() {
    let broker = rights::started(&[]).await;
    assert_eq!(broker.create("t", 1, &[]).await, NONE);
    assert_eq!(broker.produce("t", batch(1), -1).await.0, NONE);
    commit(&broker, "g", 1).await;
    let (alice, eve) = (log_in(&broker, "alice").await, log_in(&broker, "eve").await);
    let seen = async |client: &Client| {
        let mut counts = Vec::new();
        for kind in [Kind::Topic, Kind::Partition, Kind::Group, Kind::GroupPartition, Kind::Client] {
            let named = ask(client, kind, &["t"], &["g"]).await;
            assert_eq!(ask(client, kind, &[], &[]).await.series.len(), named.series.len());
            counts.push(named.series.len());
        }
        (counts, ask(client, Kind::Client, &[], &[]).await.own_only)
    };
    assert_eq!(seen(&alice).await, (vec![0, 0, 0, 0, 1], true));
    assert_eq!(errors::all(&alice).await, []);
    allow(&broker, "eve", Operation::Describe, ResourceType::Group, "g").await;
    assert_eq!(seen(&eve).await, (vec![0, 0, 1, 0, 1], true));
    allow(&broker, "alice", Operation::Describe, ResourceType::Topic, "t").await;
    assert_eq!(seen(&alice).await, (vec![1, 1, 0, 0, 1], true));
    allow(&broker, "alice", Operation::Describe, ResourceType::Group, "g").await;
    allow(&broker, "alice", Operation::Describe, ResourceType::Cluster, CLUSTER_NAME).await;
    assert_eq!(seen(&alice).await, (vec![1, 1, 1, 1, 3], false));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_budget_there_is_no_history() {
    let broker =
        TestBroker::start_with(&FaultyFiles::new(), &["log.dirs=/data", "ottla.history.bytes.max=0"]).await;
    let request = ExplainBrokerRequest { history: Some(WantedHistory::default()), ..Default::default() };
    assert_eq!(broker.client.call::<_, ExplainBrokerResponse>(&request, 0).await.unwrap().history, None);
    broker.stop().await;
}
