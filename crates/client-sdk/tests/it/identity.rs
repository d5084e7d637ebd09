//! Advertised addresses that lead to another broker than the metadata says (KIP-1242).

use ottla_client_sdk::internals::{DedicatedConnection, avoiding, explain_health};
use ottla_client_sdk::{Client, Error};
use ottla_protocol::generated::ApiKey;

use crate::mock_broker::{BROKER, BrokerState, MockBroker};
use crate::support::in_time;

const PEER: i32 = BROKER + 1;

fn start(cluster_id: &'static str, peer: Option<&MockBroker>) -> MockBroker {
    let mut state = BrokerState::new(Vec::new());
    (state.cluster_id, state.peer) = (Some(cluster_id), peer.map(|it| it.address));
    state.served[0] = (ApiKey::ApiVersions, 0, 5);
    MockBroker::start(state)
}

async fn connect(brokers: &[&MockBroker]) -> Client {
    let addresses: Vec<_> = brokers.iter().map(|it| it.address.to_string()).collect();
    Client::connect(&addresses.join(",")).await.unwrap()
}

async fn open(client: &Client, broker: i32) -> Result<(), Error> {
    DedicatedConnection::open(client, broker).await.map(drop)
}

#[tokio::test]
async fn a_broker_of_another_cluster_is_refused_even_at_a_bootstrap_address() {
    let foreign = start("theirs", None);
    let own = start("ours", Some(&foreign));
    for client in [connect(&[&own]).await, connect(&[&own, &foreign]).await] {
        for _ in 0..3 {
            let error = open(&client, PEER).await.unwrap_err();
            assert!(error.is_retriable(), "{error}");
            assert!(error.to_string().contains("belongs to cluster theirs, not to cluster ours"), "{error}");
        }
        let cluster = client.admin().describe_cluster().await.unwrap();
        assert_eq!(cluster.id.as_deref(), Some("ours"));
        let report = explain_health(&client.admin(), &cluster.brokers[1], None).await;
        assert!(report.is_err_and(|error| error.to_string().contains("belongs to cluster theirs")));
    }
}

#[tokio::test]
async fn another_broker_of_the_same_cluster_is_accepted() {
    let other = start("ours", None);
    let own = start("ours", Some(&other));
    open(&connect(&[&own]).await, PEER).await.unwrap();
}

#[tokio::test]
async fn the_check_adds_no_request_whether_brokers_support_it_or_not() {
    for (newest, expected) in [(5, [3, 5]), (4, [3, 3])] {
        let own = start("ours", None);
        own.state().served[0].2 = newest;
        open(&connect(&[&own]).await, BROKER).await.unwrap();
        let state = own.state();
        assert_eq!((&state.greetings[..], state.metadata_requests), (&expected[..], 1));
    }
}

#[tokio::test]
async fn a_client_follows_its_bootstrap_address_to_another_cluster_when_its_brokers_are_gone() {
    let standby = start("standby", None);
    let own = start("ours", Some(&standby));
    let client = avoiding(&connect(&[&own, &standby]).await, vec![own.address.to_string()]);
    let cluster = in_time(client.admin().describe_cluster()).await.unwrap();
    assert_eq!(cluster.id.as_deref(), Some("standby"));
    open(&client, BROKER).await.unwrap();
}

#[tokio::test]
async fn a_client_follows_a_single_broker_that_is_replaced() {
    let only = start("old", None);
    let client = connect(&[&only]).await;
    only.state().cluster_id = Some("new");
    assert!(open(&client, BROKER).await.unwrap_err().is_retriable());
    open(&client, BROKER).await.unwrap();
}
