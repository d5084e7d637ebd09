//! State that all request handlers share.

use std::sync::Arc;

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_protocol::ids::BrokerId;

use crate::admission::quotas::Quotas;
use crate::admission::work_queues::WorkQueues;
use crate::api::old_clients::OldClients;
use crate::api::records::early_batches::EarlyBatches;
use crate::api::records::fetch_sessions::FetchSessions;
use crate::config::BrokerConfig;
use crate::faults::Faults;
use crate::membership::controller_client::ControllerClient;
use crate::membership::producer_ids::ProducerIds;
use crate::metrics::Metrics;
use crate::observations::Observations;
use crate::observations::errors::Errors;
use crate::observations::history::Tallies;
use crate::observations::writers::Writers;
use crate::partitions::Partitions;
use crate::partitions::replication::leader::Followers;
use crate::peers::Peers;
use crate::registry::SchemaRegistry;
use crate::security::authentication::Authentication;
use crate::security::authorization::Authorization;
use crate::security::listener_security::ListenerSecurity;
use crate::shards::groups::Groups;
use crate::shards::share_state::ShareStates;
use crate::shards::transactions::Transactions;
use crate::share::cache::SharePartitions;
use crate::share::high_watermarks::HighWatermarks;
use crate::share::jobs::ShareJobs;
use crate::share::persister::Persister;
use crate::transactions::markers::LocalMarkers;
use crate::transactions::verification::Verifier;

/// The broker's parts, as handlers use them.
pub(crate) struct State {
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
    /// The rules by which requests fail on purpose.
    pub faults: Arc<Faults>,
    /// Id of the cluster.
    pub cluster_id: String,
}

/// A broker's address for a listener's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeEndpoint {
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
    pub(crate) fn of(broker: &BrokerImage, listener: &str) -> Option<Self> {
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
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.partitions.image()
    }

    /// Where requests are counted for the history.
    pub(crate) fn tallies(&self) -> &Tallies {
        &self.partitions.history.tallies
    }

    /// Brokers that are not fenced, at the address of `listener`.
    #[must_use]
    pub(crate) fn endpoints(&self, image: &MetadataImage, listener: &str) -> Vec<NodeEndpoint> {
        self.all_endpoints(image, listener).into_iter().filter(|broker| !broker.fenced).collect()
    }

    /// All registered brokers, at the address of `listener`.
    #[must_use]
    pub(crate) fn all_endpoints(&self, image: &MetadataImage, listener: &str) -> Vec<NodeEndpoint> {
        image.brokers().filter_map(|broker| NodeEndpoint::of(broker, listener)).collect()
    }

    /// Id of the controller for a response that lists these brokers; -1 if it lists none. Any broker forwards requests to the controller,
    /// so this one is named if it is listed. Clients fail if the controller is not among the listed brokers.
    #[must_use]
    pub(crate) fn told_controller(&self, brokers: &[NodeEndpoint]) -> i32 {
        told_controller(BrokerId(self.config.node_id), brokers)
    }

    /// Writes the start offsets of all logs to the checkpoints. Returns false when a directory could not be written.
    pub(crate) async fn checkpoint_start_offsets(self: &Arc<Self>) -> bool {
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
