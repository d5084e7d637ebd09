//! Consumer groups wait for their level of `ottla.version`.

use ottla_cluster::features::GROUP_TYPES_LEVEL;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;

use super::cluster::Cluster;
use crate::tests::hardening::consumer_groups::joining;
use crate::tests::hardening::support::until;

#[tokio::test(flavor = "multi_thread")]
async fn consumer_groups_are_refused_until_their_level_is_finalized() {
    let cluster = Cluster::start(1).await;
    cluster.metadata.create_on(OFFSETS_TOPIC, &[1]);
    let (node, request) = (&cluster.nodes[&1], joining("a", &["t"], None));
    let client = node.client().await;
    let join = || async { client.call::<_, ConsumerGroupHeartbeatResponse>(&request, 1).await.unwrap() };
    cluster.metadata.finalize(GROUP_TYPES_LEVEL - 1);
    node.catch_up(&cluster.metadata).await;
    let refused = join().await;
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(refused.error_message.unwrap().contains("ottla cluster upgrade"));
    cluster.metadata.finalize(GROUP_TYPES_LEVEL);
    until("the member has joined", || async { join().await.error_code == 0 }).await;
    cluster.stop().await;
}
