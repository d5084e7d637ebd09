//! Transactions whose coordinator and leaders are different brokers.

use ottla_broker_coordination::limits::VERIFICATION_CONNECTIONS;
use ottla_cluster::topic_name::TRANSACTIONS_TOPIC;
use ottla_cluster::transactions::TransactionVersion::{self, V1, V2};
use ottla_cluster::transactions::{AttemptId, Marker, MarkerAttempt, Producer, Reply, Request};
use ottla_drivers::markers::Attempt;
use ottla_drivers::transactions::coordinator_of;
use ottla_protocol::generated::ErrorCode::{
    self, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, NotEnoughReplicas,
    TransactionAbortable,
};
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_protocol::ids::ProducerId;
use ottla_transport::client::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{self, latest, until};
use crate::tests::transactions::{TestProducer, assert_log, known, produce, retried, until_ok};

const OK: ErrorCode = ErrorCode::None;

/// Three brokers. Each topic has one partition on these brokers, of which the first leads.
pub async fn started(coordinators: &[i32], topics: &[(&str, &[i32])]) -> Cluster {
    let cluster = Cluster::start(3).await;
    for (topic, replicas) in [(TRANSACTIONS_TOPIC, coordinators)].iter().chain(topics) {
        cluster.metadata.create_on(topic, replicas);
    }
    catch_up(&cluster).await;
    cluster
}

pub async fn catch_up(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
}

/// The controller notices which brokers are dead.
pub async fn fence_the_dead(cluster: &Cluster) {
    cluster.metadata.pass(20_000, &cluster.nodes.values().collect::<Vec<_>>());
    catch_up(cluster).await;
}

/// Starts a producer, or its successor. This cluster's controller gives no producer ids, so the shard gets `number`.
pub async fn init(cluster: &Cluster, number: i64, version: TransactionVersion) -> TestProducer {
    let (state, id) = (&cluster.leader(TRANSACTIONS_TOPIC).state, format!("id-{number}"));
    let producer = until_ok(|| async {
        let (transactional_id, spare_id) = (id.as_str().into(), Some(ProducerId(number)));
        let request = Request::Init {
            transactional_id,
            owner: "alice".into(),
            timeout_ms: 600_000,
            current: None,
            spare_id,
        };
        match state.transactions.ask(&state.image(), request).ready().await {
            Reply::Producer(producer) => Ok(producer),
            Reply::Refused(code) => Err(code),
            other => panic!("{other:?}"),
        }
    })
    .await;
    TestProducer { id: id.into(), producer, version }
}

/// Connections to the present coordinator, and to the leader of `t`.
async fn clients(cluster: &Cluster) -> (Client, Client) {
    (cluster.leader(TRANSACTIONS_TOPIC).client().await, cluster.leader("t").client().await)
}

/// Waits until the coordinator has completed all transactions.
async fn until_complete(cluster: &Cluster) {
    let transactions = &cluster.leader(TRANSACTIONS_TOPIC).state.transactions;
    let is_complete = || transactions.get(0).is_some_and(|shard| shard.read(|it| it.counts().open) == Ok(0));
    until("the end of all transactions", is_complete).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_end_on_the_coordinators_broker_and_on_others() {
    for version in [V1, V2] {
        let topics: [(&str, &[i32]); 3] = [("own", &[1, 2, 3]), ("t", &[2, 3, 1]), ("u", &[3, 1, 2])];
        let cluster = started(&[1, 2, 3], &topics).await;
        let (coordinator, _) = clients(&cluster).await;
        let mut producer = init(&cluster, 7, version).await;
        for (round, (value, is_commit)) in (0..).zip([("a", true), ("b", false), ("c", true)]) {
            for (topic, _) in topics {
                let (leader, sequence) =
                    (cluster.leader(topic).client().await, if version == V1 { round } else { 0 });
                producer.send(&coordinator, &leader, topic, sequence, value).await;
            }
            producer = producer.end(&coordinator, is_commit).await;
        }
        for (topic, _) in topics {
            let leader = cluster.leader(topic).client().await;
            assert_log(&leader, topic, &["a", "COMMIT", "b", "ABORT", "c", "COMMIT"]).await;
        }
        until_complete(&cluster).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verifications_that_share_a_request_get_their_own_answers() {
    let cluster = started(&[1], &[("t", &[2])]).await;
    let known = init(&cluster, 0, V2).await;
    let (state, partition) = (&cluster.nodes[&2].state, cluster.partition(2, "t").unwrap());
    let verify = async |id: i64, epoch: i16, version| {
        let producer = Producer { id: ProducerId(id * VERIFICATION_CONNECTIONS), epoch };
        let verified =
            state.verifier.verify(&state.image(), &known.id, producer, version, vec![partition.clone()]);
        verified.ready().await[0].err()
    };
    // They take one connection, and are queued while it is made.
    let epoch = known.producer.epoch;
    let answers = tokio::join!(biased; verify(0, epoch, V1), verify(1, epoch, V2), verify(0, epoch + 1, V2), verify(0, epoch, V2));
    let expected =
        (Some(TransactionAbortable), Some(InvalidProducerIdMapping), Some(ErrorCode::ProducerFenced), None);
    assert_eq!(answers, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_producers_write_one_transaction_after_the_other_to_one_partition() {
    let cluster = started(&[1], &[("t", &[2])]).await;
    let mut producers = JoinSet::new();
    for number in 0..40 {
        let (mut producer, (coordinator, leader)) =
            (init(&cluster, number, V2).await, clients(&cluster).await);
        producers.spawn(async move {
            let unknown = Producer { id: ProducerId(1000 + number), epoch: 0 };
            let impostor = TestProducer { producer: unknown, ..producer.clone() };
            for _ in 0..5 {
                assert_eq!(impostor.produce(&leader, "t", 0, "x").await, InvalidProducerIdMapping);
                producer.send(&coordinator, &leader, "t", 0, "v").await;
                producer = producer.end(&coordinator, true).await;
            }
        });
    }
    producers.join_all().await;
    until_complete(&cluster).await;
    assert_eq!(latest(&clients(&cluster).await.1, "t").await, (OK, 40 * 5 * 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_requests_of_the_new_protocol_never_join_the_next_transaction() {
    let cluster = started(&[1], &[("t", &[2]), ("untouched", &[2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let first = init(&cluster, 7, V2).await;
    first.send(&coordinator, &leader, "t", 0, "a").await;
    let second = first.end(&coordinator, true).await;
    second.send(&coordinator, &leader, "t", 0, "b").await;
    for (topic, sequence) in [("t", 1), ("untouched", 0)] {
        assert_eq!(first.produce(&leader, topic, sequence, "late").await, InvalidProducerEpoch, "{topic}");
    }
    assert_eq!(first.try_end(&coordinator, true).await.err(), Some(ErrorCode::ProducerFenced));
    second.end(&coordinator, false).await;
    until_complete(&cluster).await;
    assert_log(&leader, "t", &["a", "COMMIT", "b", "ABORT"]).await;
    assert_log(&leader, "untouched", &[]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_the_old_protocol_is_refused_unless_its_partition_is_in_the_open_transaction() {
    // By the coordinator's own broker, and by another.
    for id in [1, 2] {
        let cluster = started(&[1], &[("t", &[id]), ("u", &[id])]).await;
        let (coordinator, leader) = clients(&cluster).await;
        let producer = init(&cluster, 7, V1).await;
        assert_eq!(producer.add(&coordinator, "t").await, OK);
        let mut both = producer.request("u", 0, "x");
        assert_eq!(produce(&leader, &both, 10).await, [InvalidTxnState]);
        both.topic_data.extend(producer.request("t", 0, "a").topic_data);
        assert_eq!(produce(&leader, &both, 11).await, [TransactionAbortable, OK]);
        producer.end(&coordinator, false).await;
        until_complete(&cluster).await;
        assert_eq!(producer.produce(&leader, "t", 1, "late").await, TransactionAbortable);
        assert_log(&leader, "t", &["a", "ABORT"]).await;
        assert_log(&leader, "u", &[]).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_fences_the_producer_at_the_leader() {
    let cluster = started(&[1], &[("t", &[2]), ("u", &[2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let old = init(&cluster, 7, V1).await;
    old.send(&coordinator, &leader, "t", 0, "a").await;
    init(&cluster, 7, V1).await;
    // The first knows it from the marker, the other from the coordinator.
    for (topic, sequence) in [("t", 1), ("u", 0)] {
        assert_eq!(old.produce(&leader, topic, sequence, "x").await, InvalidProducerEpoch, "{topic}");
    }
    assert_log(&leader, "t", &["a", "ABORT"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_verified_is_not_overtaken() {
    let cluster = started(&[1], &[("t", &[2])]).await;
    let (_, leader) = clients(&cluster).await;
    let producer = init(&cluster, 7, V2).await;
    let plain = support::batch(&["plain".to_owned()]);
    let (a, b, (c, _)) = tokio::join!(
        biased;
        producer.produce(&leader, "t", 0, "a"),
        producer.produce(&leader, "t", 1, "b"),
        support::produce(&leader, "t", plain, -1),
    );
    assert_eq!([a, b, c], [OK; 3]);
    assert_log(&leader, "t", &["a", "b", "plain"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_could_not_be_verified_is_not_skipped() {
    let mut cluster = started(&[1], &[("t", &[2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let producer = init(&cluster, 7, V1).await;
    assert_eq!(producer.add(&coordinator, "t").await, OK);
    let disk = cluster.kill(1).await;
    assert_eq!(producer.produce(&leader, "t", 0, "a").await, NotEnoughReplicas);
    fence_the_dead(&cluster).await;
    cluster.start_node(1, disk).await;
    catch_up(&cluster).await;
    let (coordinator, _) = clients(&cluster).await;
    retried(|| producer.add(&coordinator, "t")).await;
    assert_eq!(producer.produce(&leader, "t", 1, "b").await, ErrorCode::NotLeaderOrFollower);
    for (sequence, value) in [(0, "a"), (1, "b")] {
        producer.send(&coordinator, &leader, "t", sequence, value).await;
    }
    assert_log(&leader, "t", &["a", "b"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transactional_batch_is_committed_before_it_is_acknowledged_whatever_its_acks() {
    let mut cluster = started(&[1], &[("t", &[2, 3])]).await;
    let (_, leader) = clients(&cluster).await;
    let mut request = init(&cluster, 7, V2).await.request("t", 0, "a");
    request.acks = 1;
    cluster.kill(3).await;
    // The leader waits for its dead follower until `replica.lag.time.max.ms` is over.
    assert_eq!(produce(&leader, &request, 12).await, [OK]);
    assert_eq!(cluster.metadata.isr("t").len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_goes_on_with_the_next_coordinator_and_the_next_leader() {
    for version in [V1, V2] {
        let mut cluster = started(&[1, 2], &[("t", &[3, 2]), ("u", &[3, 2])]).await;
        let producer = init(&cluster, 7, version).await;
        for (sequence, value, victim) in [(0, "a", 1), (1, "b", 3)] {
            let (coordinator, leader) = clients(&cluster).await;
            producer.send(&coordinator, &leader, "t", sequence, value).await;
            cluster.kill(victim).await;
            fence_the_dead(&cluster).await;
        }
        let (coordinator, leader) = clients(&cluster).await;
        // Its acknowledgement may have been lost.
        producer.send(&coordinator, &leader, "t", 1, "b").await;
        producer.send(&coordinator, &leader, "u", 0, "c").await;
        producer.end(&coordinator, true).await;
        assert_log(&leader, "t", &["a", "b", "COMMIT"]).await;
        assert_log(&leader, "u", &["c", "COMMIT"]).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_is_completed_on_the_next_leader() {
    let mut cluster = started(&[1], &[("t", &[3, 2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let producer = init(&cluster, 7, V2).await;
    producer.send(&coordinator, &leader, "t", 0, "a").await;
    cluster.kill(3).await;
    producer.end(&coordinator, true).await;
    fence_the_dead(&cluster).await;
    assert_log(&clients(&cluster).await.1, "t", &["a", "COMMIT"]).await;
    until_complete(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_is_completed_by_the_next_coordinator_when_its_partition_has_a_leader_again() {
    let mut cluster = started(&[1, 2], &[("t", &[3]), ("u", &[2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let (producer, other) = (init(&cluster, 7, V2).await, cluster.leader("u").client().await);
    producer.send(&coordinator, &leader, "t", 0, "a").await;
    producer.send(&coordinator, &other, "u", 0, "b").await;
    let disk = cluster.kill(3).await;
    let next = producer.end(&coordinator, true).await;
    cluster.kill(1).await;
    fence_the_dead(&cluster).await;
    assert_log(&other, "u", &["b", "COMMIT"]).await;
    let is_busy = |code| if code == ErrorCode::ConcurrentTransactions { Ok(()) } else { Err(code) };
    until_ok(|| async { is_busy(next.produce(&other, "u", 0, "c").await) }).await;
    cluster.start_node(3, disk).await;
    assert_log(&clients(&cluster).await.1, "t", &["a", "COMMIT"]).await;
    until_complete(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_does_not_answer_holds_up_no_marker_for_others() {
    let cluster = started(&[1], &[("t", &[2]), ("own", &[1])]).await;
    let _silent = cluster.start_silent(0);
    cluster.metadata.create_on("mute", &[0]);
    catch_up(&cluster).await;
    let (coordinator, leader) = clients(&cluster).await;
    let (stuck, other) = (init(&cluster, 7, V1).await, init(&cluster, 8, V2).await);
    for topic in ["mute", "own", "t"] {
        assert_eq!(stuck.add(&coordinator, topic).await, OK);
    }
    stuck.end(&coordinator, false).await;
    assert_log(&leader, "t", &["ABORT"]).await;
    assert_log(&coordinator, "own", &["ABORT"]).await;
    other.send(&coordinator, &leader, "t", 0, "a").await;
    let next = other.end(&coordinator, true).await;
    next.send(&coordinator, &leader, "t", 0, "b").await;
    assert_log(&leader, "t", &["ABORT", "a", "COMMIT", "b"]).await;
    assert_eq!(stuck.add(&coordinator, "t").await, ErrorCode::ConcurrentTransactions);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_does_not_wait_forever_for_a_coordinator_that_does_not_answer() {
    let cluster = Cluster::start(1).await;
    let _silent = cluster.start_silent(2);
    cluster.metadata.create_on(TRANSACTIONS_TOPIC, &[2]);
    cluster.metadata.create_on("t", &[1]);
    catch_up(&cluster).await;
    let producer =
        TestProducer { id: "id".into(), producer: Producer { id: ProducerId(7), epoch: 0 }, version: V2 };
    assert_eq!(producer.produce(&cluster.leader("t").client().await, "t", 0, "a").await, NotEnoughReplicas);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_counts_as_deleted_only_by_metadata_that_is_as_new_as_the_coordinator() {
    let cluster = started(&[1], &[]).await;
    let image = cluster.nodes[&1].state.image();
    let (_, epoch) = coordinator_of(&image, "id").unwrap();
    let unknown = Err(ErrorCode::LeaderNotAvailable);
    for (coordinator_epoch, caught_up, outcome) in
        [(epoch.0, Some(&*image), Ok(())), (epoch.0, None, unknown), (epoch.0 + 1, Some(&*image), unknown)]
    {
        let producer = Producer { id: ProducerId(7), epoch: 1 };
        let attempt = MarkerAttempt {
            id: AttemptId { began_ms: 0, number: 0 },
            transactional_id: "id".into(),
            marker: Marker { producer, is_commit: true, coordinator_epoch, version: V2 },
            partitions: [("unknown".into(), [0].into())].into(),
        };
        let (mut attempt, _) = Attempt::begin(&image, attempt);
        attempt.handle_caught_up(caught_up);
        let ottla_cluster::transactions::Request::MarkersWritten { results, .. } = attempt.finish() else {
            panic!("an attempt ends with its results");
        };
        assert_eq!(results[0].outcome, outcome);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_whose_time_is_over_is_not_written() {
    let cluster = started(&[1], &[("t", &[1])]).await;
    let (state, producer) = (&cluster.nodes[&1].state, Producer { id: ProducerId(7), epoch: 0 });
    let marker = Marker { producer, is_commit: true, coordinator_epoch: 0, version: V1 };
    let written = state.markers.write(&state.image(), ("t", 0), marker, Instant::now());
    assert_eq!(written.await, Err(ErrorCode::RequestTimedOut));
    assert_eq!(latest(&clients(&cluster).await.1, "t").await, (OK, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_ends_although_one_of_its_topics_is_deleted() {
    let cluster = started(&[1], &[("t", &[2]), ("gone", &[2])]).await;
    let (coordinator, leader) = clients(&cluster).await;
    let producer = init(&cluster, 7, V2).await;
    for topic in ["t", "gone"] {
        producer.send(&coordinator, &leader, topic, 0, "a").await;
    }
    cluster.metadata.delete("gone");
    let next = producer.end(&coordinator, true).await;
    next.send(&coordinator, &leader, "t", 0, "b").await;
    assert_log(&leader, "t", &["a", "COMMIT", "b"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_does_not_know_a_topic_yet_has_the_producer_retry() {
    let cluster = started(&[1], &[("t", &[2])]).await;
    let (_, leader) = clients(&cluster).await;
    let producer = init(&cluster, 7, V2).await;
    cluster.metadata.cut_off(1);
    cluster.metadata.create_on("new", &[2]);
    cluster.nodes[&2].catch_up(&cluster.metadata).await;
    let mut both = producer.request("t", 0, "a");
    both.topic_data.extend(producer.request("new", 0, "a").topic_data);
    assert_eq!(produce(&leader, &both, 12).await, [NotEnoughReplicas; 2]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactional_batches_need_a_transactional_id_and_one_producer() {
    let cluster = started(&[1], &[("t", &[2]), ("u", &[2])]).await;
    let (_, leader) = clients(&cluster).await;
    let (one, other) = (init(&cluster, 7, V2).await, init(&cluster, 8, V2).await);
    assert_eq!(one.produce(&leader, "t", 0, "a").await, OK);
    let mut request = one.request("t", 1, "x");
    request.topic_data.extend(other.request("u", 0, "x").topic_data);
    assert_eq!(produce(&leader, &request, 12).await, [InvalidProducerIdMapping; 2]);
    request.transactional_id = None;
    assert_eq!(produce(&leader, &request, 12).await, [ErrorCode::TransactionalIdAuthorizationFailed; 2]);
    assert_log(&leader, "t", &["a"]).await;
    cluster.stop().await;
}

/// Aborts as `kafka-transactions.sh abort` does.
async fn abort(leader: &Client, topic: &str, producer: Producer, coordinator_epoch: i32) -> ErrorCode {
    let topic =
        WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![0], ..Default::default() };
    let marker = WritableTxnMarker {
        producer_id: producer.id.0,
        producer_epoch: producer.epoch,
        coordinator_epoch,
        topics: vec![topic],
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let response: WriteTxnMarkersResponse = leader.call(&request, 1).await.unwrap();
    known(response.markers[0].topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_aborts_a_transaction_at_its_leader() {
    let cluster = started(&[2], &[("t", &[2, 1])]).await;
    let (_, leader) = clients(&cluster).await;
    let open = init(&cluster, 7, V2).await;
    assert_eq!(open.produce(&leader, "t", 0, "a").await, OK);
    let (producer, follower) = (open.producer, cluster.nodes[&1].client().await);
    assert_eq!(abort(&follower, "t", producer, 5).await, ErrorCode::NotLeaderOrFollower);
    assert_eq!(abort(&leader, "none", producer, 5).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(abort(&leader, TRANSACTIONS_TOPIC, producer, 5).await, ErrorCode::InvalidTopicException);
    assert_eq!(
        abort(&leader, "t", Producer { id: ProducerId::NONE, epoch: 0 }, 5).await,
        ErrorCode::InvalidRequest
    );
    assert_eq!(abort(&leader, "t", producer, 5).await, OK);
    assert_eq!(latest(&leader, "t").await, (OK, 2), "it is committed when it is answered");
    assert_eq!(abort(&leader, "t", producer, 4).await, ErrorCode::TransactionCoordinatorFenced);
    assert_log(&leader, "t", &["a", "ABORT"]).await;
    cluster.stop().await;
}
