//! A broker that is cut off from the controller does not learn of deleted users and revoked permissions. So with an authorizer, a broker
//! whose metadata has been unconfirmed for too long serves new connections only for super users and nodes. Connections from before that
//! continue, so that a lost quorum does not stop running clients.
//!
//! Each listener applies this rule after authentication, and refuses in a way that its clients retry. The console is a client of a Kafka
//! listener. The metrics are exempt, since they have to show the outage.

use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_process::audit::ClientIdentity;
use ottla_transport::server::ConnectionInfo;

/// Why a connection is refused.
pub const REFUSAL: &str = "the broker cannot confirm with the controller that its users and ACLs are current, and accepts new connections \
    only from super users and nodes";

/// Whether the connection was opened after the metadata had become stale, and the metadata still is.
#[inline]
#[must_use]
pub fn restricts(config: &BrokerConfig, controller: &ControllerClient, connection: &ConnectionInfo) -> bool {
    config.authorizer.is_some()
        && controller.metadata_age(connection.accepted()) > config.metadata_age_max
        && !controller.is_alone()
}

/// Whether a client of an HTTP listener is refused. Nodes do not use these listeners.
#[must_use]
pub fn refuses_http(
    config: &BrokerConfig,
    controller: &ControllerClient,
    connection: &ConnectionInfo,
    client: &ClientIdentity,
) -> bool {
    restricts(config, controller, connection)
        && config.authorizer.as_ref().is_some_and(|rules| !rules.is_super(&client.requester()))
}
