//! Requests whose callers are gone.

use std::time::Duration;

use ottla_cluster::image::{MetadataDelta, MetadataImage};
use ottla_controller::{Context, Controller, RECONNECT_MS, Settings, SoftState, TickEvent};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::records::RegisterBrokerRecord;
use ottla_protocol::ids::Uuid;
use ottla_transport::client::Credentials;

use super::*;
use crate::controller_request::DecisionScope;
use crate::raft::{VoterId, VoterNode};

#[tokio::test]
async fn a_heartbeat_that_was_given_up_leaves_no_connection_behind() {
    let me = VoterId { id: 1, directory_id: Uuid([1; 16]) };
    let local_node =
        Arc::new(LocalNode::new(me, VoterNode::default(), None, Credentials::default(), None, false));
    let (heartbeats, mut asked) = mpsc::channel(1);
    let published = Arc::new(PublishedMetadata::new(MetadataImage::default()));
    let queue = mpsc::channel(1).0;
    let driver = DriverHandle {
        queue,
        heartbeats,
        published,
        local_node: local_node.clone(),
        closed_connections: Arc::default(),
        fixed: Arc::default(),
    };
    let heartbeat = BrokerHeartbeatRequest { broker_id: 7, broker_epoch: 3, ..Default::default() };
    let waiting = driver.ask(heartbeat, Origin::Connection(5));
    assert!(tokio::time::timeout(Duration::ZERO, waiting).await.is_err());

    let mut image = MetadataImage::default();
    let registered =
        RegisterBrokerRecord { broker_id: 7, broker_epoch: 3, fenced: false, ..Default::default() };
    image.apply(&registered.into(), &mut MetadataDelta::default()).unwrap();
    let settings = Settings::new("c".to_owned(), [].into());
    let mut soft_state = SoftState::new(&image, &settings, 0);
    // The end of the connection is processed before the heartbeat.
    soft_state.handle_disconnected(BrokerId(7), 5, 0);
    let mut scope = DecisionScope {
        controller: Controller::new(image, &settings),
        context: Context { index: 1, entropy: &mut || 0 },
        soft_state: &mut soft_state,
        now_ms: 0,
        local_broker: &mut None,
        local_node: &local_node,
    };
    let queued = asked.recv().await.expect("it was asked");
    assert!((queued.decide)(Ok(&mut scope)).is_some());
    let ticked = scope.controller.tick(scope.soft_state, RECONNECT_MS - 1, &mut scope.context);
    assert_eq!(ticked.response, [], "it may come back");
    let ticked = scope.controller.tick(scope.soft_state, RECONNECT_MS, &mut scope.context);
    assert_eq!(ticked.response, [TickEvent::Fenced(BrokerId(7))]);
}
