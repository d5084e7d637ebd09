//! Brokers that lack the groups of Kafka 4.

use ottla_client_sdk::{Client, Error, GroupProtocol};

use crate::mock_broker::{BrokerState, MockBroker, TOPIC};
use crate::support::in_time;

#[tokio::test]
async fn members_name_the_api_that_the_broker_lacks() {
    let broker = MockBroker::start(BrokerState::new(Vec::new()));
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let options = client.consumer().group("g").subscribe([TOPIC]).protocol(GroupProtocol::Consumer);
    let mut member = options.start().unwrap();
    let error = in_time(member.recv()).await.unwrap_err();
    assert!(matches!(error, Error::Unsupported { api: "ConsumerGroupHeartbeatRequest", .. }), "{error}");
    in_time(member.close()).await.unwrap();

    let mut member = client.consumer().share_group("g").subscribe([TOPIC]).start().unwrap();
    let error = in_time(member.recv()).await.unwrap_err();
    assert!(matches!(error, Error::Unsupported { api: "ShareGroupHeartbeatRequest", .. }), "{error}");
    in_time(member.close()).await.unwrap();
}
