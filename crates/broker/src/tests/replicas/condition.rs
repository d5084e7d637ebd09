//! What a broker measures for its heartbeats.

use std::time::Duration;

use ottla_broker_replicas::partitions::condition::ConditionMonitor;
use ottla_cluster::links::LinkFault;
use ottla_protocol::ids::BrokerId;
use ottla_test_support::InTime as _;
use ottla_transport::client::Client;
use tokio_util::sync::CancellationToken;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, pause, produce, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_reports_its_syncs_the_responses_of_its_peers_and_its_cordoned_directories() {
    let cluster = Cluster::start_with(3, &["cordoned.log.dirs=*"]).await;
    let monitor = ConditionMonitor::new(cluster.nodes[&2].state.partitions.clone());
    cluster.metadata.create_on("t", &[1, 2, 3]);
    let (client, stop) = (cluster.nodes[&1].client().await, CancellationToken::new());
    let probing = tokio::spawn(monitor.clone().run(stop.clone()));
    let writing = async {
        loop {
            produce(&client, "t", batch(&["v".to_owned()]), -1).await;
            let heartbeat = monitor.heartbeat();
            if heartbeat.sync_us > 0 && heartbeat.round_trips.iter().map(|it| it.broker_id).eq([1, 3]) {
                return heartbeat;
            }
            pause().await;
        }
    };
    let heartbeat = tokio::time::timeout(Duration::from_secs(30), writing).await.in_time("the latencies");
    assert_eq!(heartbeat.cordoned_log_dirs.map(|dirs| dirs.len()), Some(1));
    stop.cancel();
    probing.await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_broker_reports_a_peer_that_accepts_connections_but_never_responds() {
    let cluster = Cluster::start(2).await;
    let _silent = cluster.start_silent(3);
    let partitions = cluster.nodes[&1].state.partitions.clone();
    let (monitor, stop) = (ConditionMonitor::new(partitions.clone()), CancellationToken::new());
    let probing = tokio::spawn(monitor.clone().run(stop.clone()));
    until("the report", || monitor.heartbeat().unreached_brokers.iter().map(|it| it.broker_id).eq([3])).await;
    let links = partitions.replication.broken_links();
    assert!(links.iter().map(|it| (it.node_id, it.fault)).eq([(3, LinkFault::Stalled)]), "{links:?}");
    stop.cancel();
    probing.await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_refuses_a_connection_that_is_meant_for_another_one() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[&1];
    node.catch_up(&cluster.metadata).await;
    let way_to = |id| node.state.partitions.replication.way_to(BrokerId(id), "test", Duration::from_secs(30));
    let ((address, options), (other_address, _)) = (way_to(2).unwrap(), way_to(3).unwrap());
    Client::connect_with(address, options.clone()).await.unwrap();
    let error = Client::connect_with(other_address, options).await.unwrap_err().to_string();
    assert!(error.ends_with("is not broker 2 of cluster replicas"), "{error}");
    cluster.stop().await;
}
