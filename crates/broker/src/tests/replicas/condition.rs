//! What a broker measures for its heartbeats.

use std::time::Duration;

use ottla_broker_replicas::partitions::condition::ConditionMonitor;
use ottla_cluster::features::BROKER_CONDITIONS_LEVEL;
use ottla_test_support::InTime as _;
use tokio_util::sync::CancellationToken;

use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, pause, produce};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_reports_its_syncs_the_responses_of_its_peers_and_its_cordoned_directories() {
    let cluster = Cluster::start_with(3, &["cordoned.log.dirs=*"]).await;
    let monitor = ConditionMonitor::new(cluster.nodes[&2].state.partitions.clone());
    assert_eq!(monitor.heartbeat().cordoned_log_dirs, None);
    cluster.metadata.finalize(BROKER_CONDITIONS_LEVEL);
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
