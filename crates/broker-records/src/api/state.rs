//! State that all request handlers share.

use std::sync::Arc;

use ottla_broker_clients::admission::quotas::Quotas;
use ottla_broker_clients::admission::work_queues::WorkQueues;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::observations::Observations;
use ottla_broker_clients::observations::errors::Errors;
use ottla_broker_clients::observations::history::Tallies;
use ottla_broker_clients::observations::writers::Writers;
use ottla_broker_clients::security::authorization::Authorization;
use ottla_broker_coordination::peers::Peers;
use ottla_broker_coordination::shards::groups::Groups;
use ottla_broker_coordination::shards::share_state::ShareStates;
use ottla_broker_coordination::shards::transactions::Transactions;
use ottla_broker_coordination::share::cache::SharePartitions;
use ottla_broker_coordination::share::high_watermarks::HighWatermarks;
use ottla_broker_coordination::share::jobs::ShareJobs;
use ottla_broker_coordination::share::persister::Persister;
use ottla_broker_coordination::transactions::markers::LocalMarkers;
use ottla_broker_coordination::transactions::verification::Verifier;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_broker_node::membership::producer_ids::ProducerIds;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::replication::leader::Followers;
use ottla_broker_services::audit_topic::AuditTopic;
use ottla_broker_services::faults::Faults;
use ottla_broker_services::registry::SchemaRegistry;
use ottla_broker_services::security::authentication::Authentication;
use ottla_broker_services::security::listener_security::ListenerSecurity;
use ottla_broker_services::security::stale_metadata;
use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::ids::BrokerId;
use ottla_transport::server::ConnectionInfo;

use crate::api::old_clients::OldClients;
use crate::api::readmission::Readmissions;
use crate::api::records::early_batches::EarlyBatches;
use crate::api::records::fetch_sessions::FetchSessions;
use crate::api::redirects::Redirects;
use crate::api::relay::Relay;
use crate::api::zones::Zones;

/// The broker's parts, as handlers use them.
pub struct State {
    /// The static configuration.
    pub config: Arc<BrokerConfig>,
    /// Counters and histograms.
    pub metrics: Arc<Metrics>,
    /// Logins.
    pub authentication: Arc<Authentication>,
    /// Access rights.
    pub authorization: Authorization,
    /// The listeners' TLS and login settings, which may change at run time.
    pub security: Arc<ListenerSecurity>,
    pub partitions: Arc<Partitions>,
    /// Access to the controller.
    pub controller: ControllerClient,
    /// Groups that this broker coordinates.
    pub groups: Arc<Groups>,
    /// Transactional ids that this broker coordinates.
    pub transactions: Arc<Transactions>,
    /// Asks coordinators about the transactions of producers that write here.
    pub verifier: Arc<Verifier>,
    /// Ends transactions in the partitions that this broker leads.
    pub markers: Arc<LocalMarkers>,
    /// Share partitions whose state this broker stores.
    pub share_states: Arc<ShareStates>,
    /// Asks the coordinators of share partitions.
    pub share_persister: Arc<Persister>,
    /// Creates, resets and deletes the state of the share groups that this broker coordinates.
    pub share_jobs: ShareJobs,
    /// Asks leaders for the ends of their partitions.
    pub high_watermarks: HighWatermarks,
    /// The tasks that ask other brokers.
    pub peers: Arc<Peers>,
    /// Fetch sessions of followers.
    pub followers: Arc<Followers>,
    /// Incremental fetch sessions of consumers.
    pub sessions: FetchSessions,
    /// Sessions of share consumers, and the deliveries to their groups.
    pub share_partitions: Arc<SharePartitions>,
    /// Batches of idempotent producers that arrived before their partition existed here.
    pub early_batches: EarlyBatches,
    /// Clients that are being sent to other brokers because this one is isolated.
    pub redirects: Redirects,
    /// Those clients, in case they come back.
    pub readmissions: Readmissions,
    /// Clients whose protocol is too old.
    pub old_clients: OldClients,
    /// What was lately seen of consumers.
    pub observations: Arc<Observations>,
    /// The errors that clients have lately got.
    pub errors: Arc<Errors>,
    /// Who has lately written to which topic.
    pub writers: Arc<Writers>,
    /// What clients may use, and have used.
    pub quotas: Arc<Quotas>,
    /// Queues for work that takes long.
    pub work_queues: WorkQueues,
    /// Ids for idempotent and transactional producers.
    pub producer_ids: ProducerIds,
    pub registry: Arc<SchemaRegistry>,
    pub audit_topic: Arc<AuditTopic>,
    /// The rules by which requests fail on purpose.
    pub faults: Arc<Faults>,
    pub zones: Zones,
    pub relay: Relay,
    /// Id of the cluster.
    pub cluster_id: String,
}

/// A broker's address for a listener's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The broker.
    pub id: BrokerId,
    /// Advertised host.
    pub host: String,
    /// Advertised port.
    pub port: i32,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether it is fenced, so that it may not lead.
    pub fenced: bool,
}

impl NodeEndpoint {
    /// The broker's address on that listener; `None` if it does not have it.
    #[must_use]
    pub fn of(broker: &BrokerImage, listener: &str) -> Option<Self> {
        let endpoint = broker.endpoint(listener)?;
        Some(Self {
            id: broker.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
            fenced: broker.fenced,
        })
    }
}

impl State {
    /// The metadata image that this broker has applied.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.partitions.image()
    }

    /// Whether the connection has to be closed because the metadata is stale; see [`stale_metadata`]. False until its client has logged in,
    /// if it has to.
    #[inline]
    #[must_use]
    pub fn refuses_for_stale_metadata(&self, connection: &ConnectionInfo, api: ApiKey) -> bool {
        stale_metadata::restricts(&self.config, &self.controller, connection)
            && connection.login_max().is_none()
            // Only super users have no `Access`.
            && self.authorization.access(connection, api, &[], || self.image()).is_some()
            && !self.authorization.is_broker(connection, api, || self.image())
            && (self.controller.is_replaced() || !self.readmissions.admit(connection, std::time::Instant::now()))
    }

    /// Where requests are counted for the history.
    pub fn tallies(&self) -> &Tallies {
        &self.partitions.history.tallies
    }

    /// Brokers that are not fenced, at the address of `listener`.
    #[must_use]
    pub fn endpoints(&self, image: &MetadataImage, listener: &str) -> Vec<NodeEndpoint> {
        self.all_endpoints(image, listener).into_iter().filter(|broker| !broker.fenced).collect()
    }

    /// All registered brokers, at the address of `listener`.
    #[must_use]
    pub fn all_endpoints(&self, image: &MetadataImage, listener: &str) -> Vec<NodeEndpoint> {
        image.brokers().filter_map(|broker| NodeEndpoint::of(broker, listener)).collect()
    }

    /// Id of the controller for a response that lists these brokers; -1 if it lists none. Any broker forwards requests to the controller,
    /// so this one is named if it is listed. Clients fail if the controller is not among the listed brokers.
    #[must_use]
    pub fn told_controller(&self, brokers: &[NodeEndpoint]) -> i32 {
        told_controller(BrokerId(self.config.node_id), brokers)
    }

    /// Writes the start offsets of all logs to the checkpoints. Returns false when a directory could not be written.
    pub async fn checkpoint_start_offsets(self: &Arc<Self>) -> bool {
        let state = self.clone();
        let permit = self.work_queues.checkpoints.clone().acquire_owned().await.expect("never closed");
        let written = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            state.partitions.checkpoint()
        });
        written.await.expect("writing a checkpoint does not panic")
    }
}

fn told_controller(me: BrokerId, brokers: &[NodeEndpoint]) -> i32 {
    let own = brokers.iter().find(|broker| broker.id == me);
    own.or(brokers.first()).map_or(-1, |broker| broker.id.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controller_is_among_the_brokers_that_are_told() {
        let broker = |id| NodeEndpoint {
            id: BrokerId(id),
            host: "h".to_owned(),
            port: 9092,
            rack: None,
            fenced: false,
        };
        let told = |ids: &[i32]| {
            let brokers: Vec<_> = ids.iter().copied().map(broker).collect();
            told_controller(BrokerId(2), &brokers)
        };
        assert_eq!((told(&[1, 2, 3]), told(&[1, 3]), told(&[])), (2, 1, -1));
    }
}
