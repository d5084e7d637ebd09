//! Registration of a broker in the process of the leading coordinator.

use ottla_cluster::image::MetadataImage;
use ottla_controller::Settings;
use ottla_protocol::ids::Uuid;
use ottla_transport::client::Credentials;

use super::*;
use crate::raft::{VoterId, VoterNode};

/// A process registers as broker 1. Returns the error code.
fn register(scope: &mut DecisionScope<'_>, process: u8, origin: Origin) -> i16 {
    let request = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: "c".into(),
        incarnation_id: Uuid([process; 16]),
        ..BrokerRegistrationRequest::default()
    };
    request.decide(scope, origin).response.error_code
}

fn is_fenced(scope: &DecisionScope<'_>) -> bool {
    scope.controller.image().broker(BrokerId(1)).is_some_and(|broker| broker.fenced)
}

#[test]
fn with_others_beside_it_a_broker_of_this_process_serves_when_it_says_so() {
    let me = VoterId { id: 1, directory_id: Uuid([1; 16]) };
    // This node is not the only member of the quorum.
    let local_node = LocalNode::new(me, VoterNode::default(), None, Credentials::default(), None, false);
    let (image, settings) = (MetadataImage::default(), Settings::new("c".to_owned(), [].into()));
    let mut soft_state = SoftState::new(&image, &settings, 0);
    let mut scope = DecisionScope {
        controller: Controller::new(image, &settings),
        context: Context { index: 1, entropy: &mut || 0 },
        soft_state: &mut soft_state,
        now_ms: 0,
        local_broker: &mut None,
        local_node: &local_node,
    };
    assert_eq!(register(&mut scope, 1, Origin::Process), 0);
    assert!(is_fenced(&scope), "it is still recovering its logs");
    assert_eq!(*scope.local_broker, None, "it sends its own heartbeats");
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: 1,
        current_metadata_offset: 1,
        ..BrokerHeartbeatRequest::default()
    };
    assert!(!heartbeat.decide(&mut scope, Origin::Process).response.is_fenced);
    assert!(!is_fenced(&scope));

    // The process restarts before its session has expired. No other process can have its id.
    scope.context.index = 2;
    let elsewhere = register(&mut scope, 2, Origin::Connection(7));
    assert_eq!(elsewhere, ErrorCode::DuplicateBrokerRegistration.code());
    assert_eq!(register(&mut scope, 2, Origin::Process), 0);
    assert!(is_fenced(&scope));
}
