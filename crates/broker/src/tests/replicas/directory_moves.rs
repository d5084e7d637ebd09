//! Moves between log directories before their level is finalized.

use ottla_cluster::features::DIRECTORY_MOVES_LEVEL;
use ottla_protocol::generated::ErrorCode;

use crate::tests::hardening::directory_moves::move_to;
use crate::tests::replicas::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_moved_only_from_the_level_of_moves_on() {
    let cluster = Cluster::start_with(1, &["log.dirs=/data,/more"]).await;
    cluster.create("t", &[]).await;
    cluster.partition(1, "t").unwrap().open_now(0).unwrap();
    let (node, client) = (&cluster.nodes[&1], cluster.nodes[&1].client().await);
    for (level, expected) in
        [(DIRECTORY_MOVES_LEVEL - 1, ErrorCode::InvalidRequest), (DIRECTORY_MOVES_LEVEL, ErrorCode::None)]
    {
        cluster.metadata.finalize(level);
        node.catch_up(&cluster.metadata).await;
        assert_eq!(move_to(&client, "/data").await, ErrorCode::None.code());
        assert_eq!(move_to(&client, "/more").await, expected.code());
        assert_eq!(node.state.partitions.logs.has_moves(), expected == ErrorCode::None);
    }
    cluster.stop().await;
}
