//! Rules of faults on three brokers.

use ottla_protocol::field_values::fault_operation::LIST;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::manage_faults::FaultRule;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_transport::client::Client;
use tokio::task::JoinSet;

use crate::tests::hardening::faults::{add, error, manage, try_add};
use crate::tests::hardening::support::versions_for;
use crate::tests::replicas::cluster::Cluster;
use crate::tests::replicas::support::{batch, produce_until_acknowledged, until};

const ON: &[&str] = &["ottla.faults.enable=true"];
const INJECTED: ErrorCode = ErrorCode::BrokerNotAvailable;

fn rule(after: i64, times: i64) -> FaultRule {
    FaultRule { api: Some("api-versions".into()), after, times, ..error(INJECTED) }
}

async fn catch_up(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        node.catch_up(&cluster.metadata).await;
    }
}

/// Sends so many requests to each broker, all brokers at once, and returns how many were hit.
async fn hit_of(cluster: &Cluster, count: usize) -> usize {
    let mut senders = JoinSet::new();
    for node in cluster.nodes.values() {
        let client: Client = node.client().await;
        senders.spawn(async move {
            let mut hit = 0;
            for _ in 0..count {
                let response: ApiVersionsResponse =
                    client.call(&versions_for("tests", "1"), 3).await.unwrap();
                hit += usize::from(response.error_code == INJECTED.code());
            }
            hit
        });
    }
    senders.join_all().await.iter().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_counted_exactly_across_brokers_while_each_is_killed_in_turn() {
    let mut cluster = Cluster::start_with(3, ON).await;
    catch_up(&cluster).await;
    add(&cluster.nodes[&3].client().await, rule(20, 30)).await;
    assert_eq!(hit_of(&cluster, 10).await, 10);
    for (id, hits) in [(1, 14), (3, 21), (2, 28)] {
        let disk = cluster.kill(id).await;
        assert_eq!(hit_of(&cluster, 2).await, 4, "without {id}");
        for node in cluster.nodes.values() {
            assert_eq!(manage(&node.client().await, LIST).await, [hits]);
        }
        cluster.metadata.pass(20_000, &cluster.nodes.values().collect::<Vec<_>>());
        cluster.start_node(id, disk).await;
        catch_up(&cluster).await;
        until("the rules of the others", || cluster.nodes[&id].state.faults.is_armed()).await;
        assert_eq!(hit_of(&cluster, 1).await, if id == 2 { 2 } else { 3 }, "with {id} again");
    }
    assert_eq!(manage(&cluster.nodes[&1].client().await, LIST).await, [30]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_fetch_whatever_rules_there_are() {
    let cluster = Cluster::start_with(3, ON).await;
    cluster.create("t", &[("min.insync.replicas", "3")]).await;
    catch_up(&cluster).await;
    let client = cluster.nodes[&1].client().await;
    add(&client, FaultRule { api: Some("fetch".into()), action: "disconnect".into(), ..Default::default() })
        .await;
    for offset in 0..3 {
        produce_until_acknowledged(&cluster, "t", batch(&["v".to_owned()]), offset).await;
    }
    assert_eq!(manage(&client, LIST).await, [0]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rule_is_added_while_a_broker_has_faults_off() {
    let mut cluster = Cluster::start(1).await;
    cluster.settings = ON;
    cluster.start_node(2, FaultyFiles::new()).await;
    cluster.start_node(3, FaultyFiles::new()).await;
    catch_up(&cluster).await;
    for node in cluster.nodes.values() {
        let why = try_add(&node.client().await, rule(0, 1)).await.error_message.unwrap();
        assert!(why.contains("off on broker 1:") && why.contains("ottla.faults.enable=true"), "{why}");
    }
    assert_eq!(hit_of(&cluster, 1).await, 0);
    cluster.stop().await;
}
