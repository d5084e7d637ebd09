//! Leaders that change: nothing that was acknowledged is lost, doubled or moved.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ottla_cluster::replica::Leadership;
use ottla_partition::observers::DiskObserver as _;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_storage::files::faulty::{Fault, Operation};

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{
    assert_holds, batch_of, latest, offset_at, produce, produce_until_acknowledged, until,
};

const PRODUCER: ProducerId = ProducerId(7);

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_goes_on_through_dead_leaders() {
    let mut cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "2")]).await;
    let mut produced = Vec::new();
    let mut sequence = 0;
    for round in 0..4 {
        for _ in 0..10 {
            let values = vec![format!("v{sequence}")];
            let batch = batch_of(&values, PRODUCER, 0, sequence);
            produce_until_acknowledged(&cluster, "t", batch, i64::from(sequence)).await;
            produced.extend(values);
            sequence += 1;
        }
        // One more, which nobody hears of: it is sent again to the next leader.
        let leader = cluster.leader("t").id;
        let last = batch_of(&[format!("v{sequence}")], PRODUCER, 0, sequence);
        let client = cluster.leader("t").client().await;
        assert_eq!(produce(&client, "t", last.clone(), 1).await.0, ErrorCode::None, "{round}");
        let disk = cluster.kill(leader).await;
        let left: Vec<_> = cluster.nodes.values().collect();
        cluster.metadata.pass(20_000, &left);
        assert_ne!(cluster.leader("t").id, leader, "{round}");
        produce_until_acknowledged(&cluster, "t", last, i64::from(sequence)).await;
        produced.push(format!("v{sequence}"));
        sequence += 1;
        let client = cluster.leader("t").client().await;
        assert_holds(&client, "t", &produced).await;
        assert_eq!(latest(&client, "t").await, (ErrorCode::None, i64::from(sequence)));
        cluster.start_node(leader, disk).await;
        cluster.until_in_sync("t", 3).await;
    }
    let logs = (1..=3).map(|id| {
        let partition = cluster.partition(id, "t").unwrap();
        partition.with_open_log(|log| {
            let slice = log.read(log.start_offset(), log.end_offset(), usize::MAX, true).unwrap();
            let mut bytes = vec![0; slice.len_bytes()];
            slice.read_at(&mut bytes, 0).unwrap();
            bytes
        })
    });
    let logs: Vec<_> = logs.collect();
    assert!(logs.iter().all(|log| *log == logs[0]), "replicas are equal");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_whose_disk_hangs_is_offline() {
    let cluster = Cluster::start(1).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch_of(&["a".into()], PRODUCER, 0, 0), -1).await.0, ErrorCode::None);
    let observer = cluster.nodes[&1].state.partitions.observer.clone();
    let began = Instant::now();
    let flush = observer.flush_begins(cluster.partition(1, "t").unwrap().key());
    assert_eq!(observer.fence_hung(Duration::from_secs(60), began), None, "it may still come back");
    observer.sync_begins(flush, 1 << 40);
    assert_eq!(observer.fence_hung(Duration::ZERO, began), None, "so much takes its time");
    observer.sync_begins(flush, 0);
    assert_eq!(observer.logs.offline().count(), 0);
    assert!(
        observer.fence_hung(Duration::ZERO, began).is_some_and(|why| why.contains("t-0 has not finished"))
    );
    assert_eq!(observer.logs.offline().count(), 1);
    assert_eq!(
        produce(&client, "t", batch_of(&["b".into()], PRODUCER, 0, 1), -1).await.0,
        ErrorCode::KafkaStorageError
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_deposed_answers_nobody() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let old = cluster.leader("t");
    let client = old.client().await;
    assert_eq!(produce(&client, "t", batch_of(&["a".into()], PRODUCER, 0, 0), -1).await.0, ErrorCode::None);
    // The controller hears nothing of it for a while; it lives, and learns that another leads.
    cluster.metadata.pass(20_000, &[&cluster.nodes[&(3 - old.id)]]);
    let new = cluster.leader("t");
    assert_ne!(old.id, new.id);
    let partition = cluster.partition(old.id, "t").unwrap();
    until("it follows", || partition.following().is_some()).await;
    assert_eq!(
        produce(&client, "t", batch_of(&["b".into()], PRODUCER, 0, 1), -1).await.0,
        ErrorCode::NotLeaderOrFollower
    );
    cluster.stop().await;
}

/// With nothing else to fetch, and nobody who writes: what is committed must not wait for the next record.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_that_had_more_is_in_sync_again_once_it_has_cut_its_log() {
    let cluster = Cluster::start(2).await;
    cluster.create("t", &[]).await;
    let old = cluster.leader("t");
    let new = &cluster.nodes[&(3 - old.id)];
    let client = old.client().await;
    assert_eq!(produce(&client, "t", batch_of(&["a".into()], PRODUCER, 0, 0), -1).await.0, ErrorCode::None);
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    new.files.fail(Fault { operation, path_suffix: ".log".into(), after: 0, error, written_bytes: 0 });
    assert_eq!(produce(&client, "t", batch_of(&["b".into()], PRODUCER, 0, 1), 1).await.0, ErrorCode::None);
    cluster.metadata.pass(20_000, &[new]);
    let partition = cluster.partition(new.id, "t").unwrap();
    until("the other to lead", || partition.as_leader().lead_view().is_some()).await;
    new.files.heal();
    cluster.metadata.pass(10, &[old, new]);
    cluster.until_in_sync("t", 2).await;
    assert_eq!(latest(&new.client().await, "t").await, (ErrorCode::None, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_hear_the_controller_learns_from_its_followers_that_others_lead() {
    let cluster = Cluster::start(3).await;
    cluster.create("t", &[("min.insync.replicas", "2")]).await;
    let old = cluster.leader("t");
    let client = old.client().await;
    assert_eq!(produce(&client, "t", batch_of(&["a".into()], PRODUCER, 0, 0), -1).await.0, ErrorCode::None);
    cluster.metadata.cut_off(old.id);
    let others: Vec<_> = cluster.nodes.values().filter(|node| node.id != old.id).collect();
    cluster.metadata.pass(20_000, &others);
    assert_ne!(cluster.leader("t").id, old.id);
    let partition = cluster.partition(old.id, "t").unwrap();
    until("its followers to leave", || partition.is_stale_leader()).await;
    assert!(partition.following().is_none(), "the metadata says still that it leads");
    let refused = produce(&client, "t", batch_of(&["b".into()], PRODUCER, 0, 1), -1).await.0;
    assert_eq!(refused, ErrorCode::NotLeaderOrFollower);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_does_not_know_what_is_committed_finds_what_it_knows_to_be() {
    let cluster = Cluster::start(1).await;
    cluster.create("t", &[]).await;
    let client = cluster.leader("t").client().await;
    assert_eq!(produce(&client, "t", batch_of(&["a".into()], PRODUCER, 0, 0), -1).await.0, ErrorCode::None);
    let partition = cluster.partition(1, "t").unwrap();
    // As if it had followed another, and was alone now. What comes next is not committed.
    let lead = |epochs: i32| {
        let image = cluster.metadata.partition("t");
        let epoch = LeaderEpoch(image.leader_epoch.0 + epochs);
        let leadership = Leadership { epoch, min_insync_replicas: 2, ..Leadership::of(&image, 1) };
        ottla_broker_replicas::disks::logs::fixtures::lead(&partition, leadership);
    };
    lead(1);
    assert_eq!(produce(&client, "t", batch_of(&["b".into()], PRODUCER, 0, 1), 1).await.0, ErrorCode::None);
    // Another broker may have led in the epoch that is skipped.
    lead(3);
    assert_eq!(offset_at(&client, "t", 0).await, (ErrorCode::None, 0));
    for timestamp in [i64::MAX, -1, -3] {
        let (code, _) = offset_at(&client, "t", timestamp).await;
        assert_eq!(code, ErrorCode::OffsetNotAvailable, "{timestamp}");
    }
    cluster.stop().await;
}
