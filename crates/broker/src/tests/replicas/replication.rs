//! Followers that follow: what is acknowledged when, and who is in sync.

use std::path::Path;

use ottla_broker_clients::clock::now_ms;
use ottla_partition::spec::{ReplicaSpec, Role};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{
    assert_holds, batch, batch_of, delete_records, latest, produce, produce_to, produce_within, until,
};

fn values(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|i| format!("v{i}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_all_is_on_every_disk_and_the_logs_are_equal() {
    let cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "2")]).await;
    let client = cluster.leader("t").client().await;
    for i in 0..50 {
        let acknowledged = produce(&client, "t", batch(&values(i..i + 1)), -1).await;
        assert_eq!(acknowledged, (ErrorCode::None, i64::try_from(i).unwrap()));
        for id in 1..=3 {
            let durable = cluster.partition(id, "t").unwrap().with_open_log(|log| log.durable_offset().0);
            assert!(durable > Some(i64::try_from(i).unwrap()), "broker {id}, record {i}: {durable:?}");
        }
    }
    assert_holds(&client, "t", &values(0..50)).await;
    assert_eq!(latest(&client, "t").await, (ErrorCode::None, 50));
    until("the high watermark on all", || {
        (1..=3).all(|id| cluster.partition(id, "t").unwrap().high_watermark().0 == 50)
    })
    .await;
    assert_eq!(cluster.metadata.isr("t"), [1, 2, 3].into());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_partitions_are_followed_at_once() {
    let cluster = Cluster::start(2).await;
    cluster.metadata.create("t", 300, &[]);
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    let leader = cluster.leader("t");
    let client = leader.client().await;
    assert_eq!(produce(&client, "t", batch(&values(0..9)), -1).await.0, ErrorCode::None);
    assert_eq!(produce(&client, "t", batch(&values(9..20)), -1).await.0, ErrorCode::None);
    let image = leader.state.image();
    let topic = image.topic_by_name("t").unwrap();
    let led = topic.partitions().filter(|(index, partition)| *index > 0 && partition.leader.0 == leader.id);
    let led: Vec<i32> = led.map(|(index, _)| index).collect();
    assert!(led.len() > 100, "{} of 300", led.len());
    for index in led {
        let acknowledged = produce_to(&client, "t", index, batch(&values(0..3)), -1).await;
        assert_eq!(acknowledged, (ErrorCode::None, 0), "{index}: the other one has it too");
    }
    assert_eq!(cluster.metadata.isr("t"), [1, 2].into());
    assert_holds(&client, "t", &values(0..20)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_changes_leaves_the_others_of_its_topic_alone() {
    let cluster = Cluster::start(2).await;
    cluster.metadata.create("t", 2, &[]);
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
    let image = cluster.nodes[&1].state.image();
    let node = &cluster.nodes[&image.topic_by_name("t").unwrap().partitions[1].leader.0];
    let partition = |index| node.state.partitions.partition_by_name(&image, "t", index).unwrap();
    let is_led = |index| partition(index).bounds(LeaderEpoch::NONE, now_ms()).is_ok();
    assert!(is_led(1));
    // Whoever looks at it has it lead again.
    partition(1).apply(ReplicaSpec { role: Role::Leaderless, ..partition(1).spec() }, now_ms());
    cluster.metadata.keep_on("t", &[node.id]);
    until("the handover", || partition(0).is_led_alone()).await;
    assert!(!is_led(1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_gone_leaves_the_isr_and_one_that_is_back_joins_it() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "2")]).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch(&values(0..10)), -1).await.0, ErrorCode::None);
    let leader = cluster.leader("t").id;
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    let disk = cluster.kill(others[0]).await;
    // It is held up until the follower is late, and then answered.
    assert_eq!(produce(&client, "t", batch(&values(10..20)), -1).await, (ErrorCode::None, 10));
    assert_eq!(cluster.metadata.isr("t"), [leader, others[1]].into());
    let other_disk = cluster.kill(others[1]).await;
    assert_eq!(
        produce(&client, "t", batch(&values(20..30)), -1).await.0,
        ErrorCode::NotEnoughReplicasAfterAppend
    );
    assert_eq!(produce(&client, "t", batch(&values(30..40)), -1).await.0, ErrorCode::NotEnoughReplicas);
    // Too few have the rest.
    assert_holds(&client, "t", &values(0..20)).await;
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    cluster.start_node(others[0], disk).await;
    cluster.start_node(others[1], other_disk).await;
    cluster.until_in_sync("t", 3).await;
    assert_eq!(produce(&client, "t", batch(&values(30..40)), -1).await, (ErrorCode::None, 30));
    assert_holds(&client, "t", &values(0..40)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_is_told_of_the_commit_and_not_that_it_is_late() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "2")]).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch(&values(0..10)), -1).await.0, ErrorCode::None);
    drop(cluster.kill(cluster.leader("t").id % 3 + 1).await);
    // The follower stays in the ISR until it is late, which takes longer than the request may.
    let own = batch_of(&values(10..20), ProducerId(7), 0, 0);
    assert_eq!(produce_within(&client, "t", 0, own, -1, 1).await, (ErrorCode::None, 10));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_disk_is_filled_from_the_leader() {
    let mut cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    for i in 0..20 {
        assert_eq!(produce(&client, "t", batch(&values(i * 10..i * 10 + 10)), -1).await.0, ErrorCode::None);
    }
    let leader = cluster.leader("t").id;
    let follower = 3 - leader;
    drop(cluster.kill(follower).await);
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    cluster.start_node(follower, ottla_storage::files::faulty::FaultyFiles::new()).await;
    cluster.until_in_sync("t", 2).await;
    let ends = |id| cluster.partition(id, "t").unwrap().with_open_log(|log| log.durable_offset().0);
    assert_eq!((ends(leader), ends(follower)), (Some(200), Some(200)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_made_again_while_a_broker_was_stopped_is_filled_from_the_leader() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch(&values(0..20)), -1).await, (ErrorCode::None, 0));
    assert_eq!(delete_records(&client, "t", 7, 20_000).await, (ErrorCode::None, 7));
    let away = cluster.leader("t").id % 3 + 1;
    let disk = cluster.stop_node(away).await;
    let others: Vec<_> = cluster.nodes.values().collect();
    cluster.metadata.pass(20_000, &others);
    cluster.metadata.delete("t");
    cluster.metadata.create("t", 1, &[]);
    for node in others {
        node.catch_up(&cluster.metadata).await;
    }
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch(&values(20..25)), -1).await, (ErrorCode::None, 0));
    cluster.start_node(away, disk).await;
    cluster.until_in_sync("t", 3).await;
    let partition = cluster.partition(away, "t").unwrap();
    let bounds = partition.with_open_log(|log| (log.start_offset().0, log.end_offset().0));
    assert_eq!(bounds, Some((0, 5)), "nothing is left of the old one");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_damaged_on_a_followers_disk_comes_back_from_the_leader() {
    let mut cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    for i in 0..20 {
        assert_eq!(produce(&client, "t", batch(&values(i * 10..i * 10 + 10)), -1).await.0, ErrorCode::None);
    }
    let leader = cluster.leader("t").id;
    let follower = 3 - leader;
    let disk = cluster.kill(follower).await;
    // In the first of twenty batches: whole ones follow, so that it is no torn end.
    disk.flip(Path::new("/data/t-0/00000000000000000000.log"), 70, 1).unwrap();
    cluster.metadata.pass(20_000, &[&cluster.nodes[&leader]]);
    cluster.start_node(follower, disk).await;
    cluster.until_in_sync("t", 2).await;
    let ends = |id| cluster.partition(id, "t").unwrap().with_open_log(|log| log.durable_offset().0);
    assert_eq!((ends(leader), ends(follower)), (Some(200), Some(200)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_replicas_that_are_both_damaged_at_their_start_keep_all_records() {
    let mut cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    for i in 0..20 {
        assert_eq!(produce(&client, "t", batch(&values(i * 10..i * 10 + 10)), -1).await.0, ErrorCode::None);
    }
    let disks = [(1, cluster.kill(1).await, 70), (2, cluster.kill(2).await, 1000)];
    cluster.metadata.pass(20_000, &[]);
    for (id, disk, position) in disks {
        disk.flip(Path::new("/data/t-0/00000000000000000000.log"), position, 1).unwrap();
        cluster.start_node(id, disk).await;
    }
    let end = |id| cluster.partition(id, "t").and_then(|it| it.with_open_log(|log| log.end_offset().0));
    until("both logs are repaired", || [1, 2].map(end) == [Some(200); 2]).await;
    cluster.until_in_sync("t", 2).await;
    until("all records are committed", || {
        cluster.partition(cluster.leader("t").id, "t").unwrap().high_watermark().0 == 200
    })
    .await;
    assert_holds(&cluster.leader("t").client().await, "t", &values(0..200)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_replica_with_known_damage_is_a_storage_problem() {
    let mut cluster = Cluster::start(1).await;
    cluster.create("t", &[]).await;
    produce(&cluster.leader("t").client().await, "t", batch(&values(0..10)), -1).await;
    let disk = cluster.stop_node(1).await;
    disk.flip(Path::new("/data/t-0/00000000000000000000.log"), 70, 1).unwrap();
    cluster.metadata.pass(20_000, &[]);
    cluster.start_node(1, disk).await;
    until("the partition is served", || cluster.partition(1, "t").is_some()).await;
    let (client, partition) = (cluster.nodes[&1].client().await, cluster.partition(1, "t").unwrap());
    let problems = async || {
        let request = ExplainBrokerRequest { include_problems: true, ..Default::default() };
        let response: ExplainBrokerResponse = client.call(&request, 0).await.unwrap();
        response
            .problems
            .iter()
            .map(|it| (it.kind.to_string(), it.text.contains("(t-0)")))
            .collect::<Vec<_>>()
    };
    partition.open_now(now_ms()).unwrap();
    assert_eq!(problems().await, []);
    assert!(partition.confirm_damage(Offset(0)));
    assert_eq!(problems().await, [("damaged-log".to_owned(), true)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_once_every_replica_that_serves_has_deleted_them() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "1")]).await;
    let client = cluster.leader("t").client().await;
    for i in 0..10 {
        assert_eq!(produce(&client, "t", batch(&values(i..i + 1)), -1).await.0, ErrorCode::None);
    }
    let start =
        |cluster: &Cluster, id| cluster.partition(id, "t").unwrap().with_open_log(|log| log.start_offset().0);
    for asked in [4, 7, -1] {
        let expected = if asked < 0 { 10 } else { asked };
        assert_eq!(delete_records(&client, "t", asked, 20_000).await, (ErrorCode::None, expected));
        assert!((1..=3).all(|id| start(&cluster, id) == Some(expected)), "{asked}");
    }
    assert_eq!(produce(&client, "t", batch(&values(10..12)), -1).await, (ErrorCode::None, 10));
    let leader = cluster.leader("t").id;
    drop(cluster.kill(leader % 3 + 1).await);
    // Nobody knows yet that it is gone.
    assert_eq!(delete_records(&client, "t", 11, 200).await, (ErrorCode::RequestTimedOut, -1));
    let heard: Vec<_> = cluster.nodes.values().collect();
    let passing = async { cluster.metadata.pass(20_000, &heard) };
    let (answer, ()) = tokio::join!(delete_records(&client, "t", 11, 20_000), passing);
    assert_eq!(answer, (ErrorCode::None, 11), "who is fenced does not count");
    cluster.stop().await;
}
