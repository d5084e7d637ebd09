//! Brokers that are cut off from the controller, and still respond.

use ottla_client_sdk::internals::prefer_current_broker;
use ottla_client_sdk::{Client, NewTopic};
use ottla_protocol::generated::{ApiKey, ErrorCode};

use crate::mock_broker::{BrokerState, MockBroker};

fn start(is_cut_off: bool, peer: Option<&MockBroker>) -> MockBroker {
    let mut state = BrokerState::new(Vec::new());
    (state.is_cut_off, state.peer) = (is_cut_off, peer.map(|it| it.address));
    state.served.push((ApiKey::ExplainBroker, 0, 0));
    MockBroker::start(state)
}

async fn preferred_after_connecting(broker: &MockBroker) -> (Client, Option<String>) {
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let preferred = prefer_current_broker(&client).await.unwrap();
    (client, preferred)
}

#[tokio::test]
async fn requests_leave_a_bootstrap_broker_that_is_cut_off() {
    let current = start(false, None);
    let stale = start(true, Some(&current));
    let (client, preferred) = preferred_after_connecting(&stale).await;
    assert_eq!(preferred, Some(current.address.to_string()));
    client.admin().list_topics().await.unwrap();
    assert_eq!(stale.state().metadata_requests, 1, "only that of the bootstrap");
}

#[tokio::test]
async fn no_broker_is_preferred_if_all_are_cut_off() {
    let other = start(true, None);
    assert_eq!(preferred_after_connecting(&start(true, Some(&other))).await.1, None);
}

#[tokio::test]
async fn a_broker_that_is_current_or_cannot_check_is_kept_without_another_connection() {
    let other = start(false, None);
    let kafka = start(true, Some(&other));
    kafka.state().served.pop();
    for broker in [kafka, start(false, Some(&other))] {
        assert_eq!(preferred_after_connecting(&broker).await.1, Some(broker.address.to_string()));
    }
    assert!(other.state().greetings.is_empty());
}

#[tokio::test]
async fn a_change_is_sent_elsewhere_if_its_broker_has_just_been_cut_off() {
    for code in [ErrorCode::NotController, ErrorCode::RequestTimedOut] {
        let current = start(false, None);
        let stale = start(true, Some(&current));
        stale.state().undecided = Some((code, "no leader", false));
        let admin = Client::connect(&stale.address.to_string()).await.unwrap().admin();
        admin.create_topic(&NewTopic::new("new")).await.unwrap();
        assert_eq!(current.state().made, [ApiKey::CreateTopics], "{code:?}");
    }
}
