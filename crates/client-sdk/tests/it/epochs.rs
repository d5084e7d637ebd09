//! A member with the consumer protocol whose epoch changes.

use ottla_client_sdk::{Client, GroupConsumer, GroupProtocol, StartAt};
use ottla_protocol::generated::ApiKey;

use crate::mock_broker::{BrokerState, MockBroker, TOPIC, records};
use crate::support::{in_time, next, until};

/// The member has read the only record.
async fn reading() -> (MockBroker, GroupConsumer) {
    let mut state = BrokerState::new(records(0..1, 0, "record"));
    state.served.push((ApiKey::ConsumerGroupHeartbeat, 0, 1));
    let broker = MockBroker::start(state);
    let client = Client::connect(&broker.address.to_string()).await.unwrap();
    let options = client.consumer().start_at(StartAt::Beginning).group("g").subscribe([TOPIC]);
    let mut member = options.protocol(GroupProtocol::Consumer).commit_every(None).start().unwrap();
    assert_eq!(next(&mut member).await.unwrap().offset(), 0);
    (broker, member)
}

#[tokio::test]
async fn a_commit_follows_the_epoch_of_a_member_that_keeps_its_partitions() {
    let (broker, member) = reading().await;
    broker.state().group.member_epoch += 1;
    in_time(member.handle().commit()).await.unwrap();
    assert_eq!(broker.state().group.committed, Some(1));
}

#[tokio::test]
async fn a_fenced_member_joins_again_and_does_not_commit_what_it_had_read() {
    let (broker, mut member) = reading().await;
    broker.state().group.member_epoch += 1;
    broker.state().group.is_fenced = true;
    in_time(member.handle().commit()).await.unwrap_err();
    until("another join", || broker.state().group.joins == 2).await;
    assert_eq!(next(&mut member).await.unwrap().offset(), 0);
    assert_eq!(broker.state().group.committed, None);
}
