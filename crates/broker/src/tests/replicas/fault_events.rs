//! Events of ManageFaults reach their coordinator from any broker.

use ottla_cluster::topic_name::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ottla_controller::NEXT_IN_SYNC;
use ottla_protocol::field_values::fault_operation::EVENT;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::generated::manage_faults::{FaultEvent, ManageFaultsRequest, ManageFaultsResponse};

use super::cluster::{Cluster, Node};
use super::transaction_coordinator::{ask, init, loaded};
use crate::tests::hardening::consumer_groups::joining;
use crate::tests::hardening::support::until;

async fn start(node: &Node, kind: &str, target: &str) -> String {
    let event = FaultEvent { kind: kind.into(), target: target.into(), ..Default::default() };
    let request = ManageFaultsRequest { operation: EVENT, event: Some(event), ..Default::default() };
    let response: ManageFaultsResponse = node.client().await.call(&request, 0).await.unwrap();
    response.error_message.or(response.done.first().cloned()).unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_passed_to_the_coordinator_and_create_nothing() {
    let cluster = Cluster::start_with(2, &["ottla.faults.enable=true"]).await;
    let (coordinator, other) = (&cluster.nodes[&1], &cluster.nodes[&2]);
    assert_eq!(start(other, "rebalance", "x").await, "group x does not exist");
    assert_eq!(start(other, "fence", "x").await, "transactional id x does not exist");
    assert!(start(other, "crash", "x").await.starts_with("the event is none of"));
    assert!(start(other, "fence", "").await.ends_with("is empty"));

    cluster.metadata.create_on(OFFSETS_TOPIC, &[1]);
    cluster.metadata.create_on(TRANSACTIONS_TOPIC, &[1]);
    coordinator.catch_up(&cluster.metadata).await;
    other.catch_up(&cluster.metadata).await;
    let (client, request) = (coordinator.client().await, joining("a", &["t"], None));
    let join = || async { client.call::<_, ConsumerGroupHeartbeatResponse>(&request, 1).await.unwrap() };
    until("the member has joined", || async { join().await.error_code == 0 }).await;
    let group = &request.group_id;
    assert_eq!(start(other, "rebalance", group).await, format!("group {group} rebalances with 1 member"));
    assert_eq!(start(other, "expire-member", group).await, format!("member a of group {group} has expired"));
    assert_eq!(start(other, "expire-member", group).await, format!("group {group} has no members"));

    assert_eq!(loaded(coordinator).await, None);
    assert_eq!(start(other, "fence", "x").await, "transactional id x does not exist");
    ask(coordinator, init()).await;
    assert_eq!(start(other, "fence", "x").await, "transactional id x is fenced: its epoch is 1 now");

    let election = ElectLeadersRequest { election_type: NEXT_IN_SYNC, ..Default::default() };
    let refused: ElectLeadersResponse = client.call(&election, 2).await.unwrap();
    assert_eq!(refused.error_code, ErrorCode::InvalidRequest.code());
    cluster.stop().await;
}
