//! State that all request handlers share.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_cluster::image::{BrokerImage, MetadataImage, TopicImage};
use ottla_partition::Partition;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::BrokerId;
use tokio::sync::watch;

use crate::authentication::Authentication;
use crate::authorization::Authorization;
use crate::config::BrokerConfig;
use crate::controller_client::ControllerClient;
use crate::early_batches::EarlyBatches;
use crate::fetch_sessions::FetchSessions;
use crate::groups::Groups;
use crate::listener_security::ListenerSecurity;
use crate::logs::Logs;
use crate::metrics::Metrics;
use crate::old_clients::OldClients;
use crate::producer_ids::ProducerIds;
use crate::replication::leader::Followers;
use crate::topics::{ServedTopic, Topics};
use crate::work_queues::WorkQueues;

/// The broker's parts, as handlers use them.
pub struct State {
    /// The static configuration.
    pub config: Arc<BrokerConfig>,
    /// Counters and histograms.
    pub metrics: Arc<Metrics>,
    /// Logins.
    pub authentication: Authentication,
    /// Access rights.
    pub authorization: Authorization,
    /// The listeners' TLS and login settings, which may change at run time.
    pub security: ListenerSecurity,
    /// Topics and partitions served here.
    pub topics: Arc<Topics>,
    /// The log directories.
    pub logs: Arc<Logs>,
    /// Access to the controller.
    pub controller: ControllerClient,
    /// Groups that this broker coordinates.
    pub groups: Arc<Groups>,
    /// Fetch sessions of followers.
    pub followers: Arc<Followers>,
    /// Incremental fetch sessions of consumers.
    pub sessions: FetchSessions,
    /// Batches of idempotent producers that arrived before their partition existed here.
    pub early_batches: EarlyBatches,
    /// Clients whose protocol is too old.
    pub old_clients: OldClients,
    /// Queues for work that takes long.
    pub work_queues: WorkQueues,
    /// Ids for idempotent producers.
    pub producer_ids: ProducerIds,
    /// The metadata image that this broker has applied, for tasks that wait for the next one. Others call [`State::image`].
    pub images: watch::Receiver<Arc<MetadataImage>>,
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
        self.images.borrow().clone()
    }

    /// See [`MetadataImage::serving_epoch`]. Reads the current image even for callers that hold a partition's lock: when a broker begins to
    /// serve, its earlier reports are evaluated again, and later ones must not be judged by an older image. So nobody may wait for a
    /// partition while borrowing the image.
    #[must_use]
    pub fn serving_epoch(&self, id: BrokerId) -> Option<i64> {
        self.images.borrow().serving_epoch(id)
    }

    /// The partitions of the image's topic that this broker has.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER when the reconciler has not created the topic here yet, or has removed it already: the client retries.
    pub fn served(&self, topic: &TopicImage) -> Result<Arc<ServedTopic>, ErrorCode> {
        self.topics.get(topic.id).ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// A partition by its topic's name.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn partition_by_name(
        &self,
        image: &MetadataImage,
        name: &str,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        self.partition(topic, index)
    }

    /// A partition of a topic.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    pub fn partition(&self, topic: &TopicImage, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        self.served(topic)?.partition(index).cloned()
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
            state.logs.checkpoint(&state.topics)
        });
        written.await.expect("writing a checkpoint does not panic")
    }
}

fn told_controller(me: BrokerId, brokers: &[NodeEndpoint]) -> i32 {
    let own = brokers.iter().find(|broker| broker.id == me);
    own.or(brokers.first()).map_or(-1, |broker| broker.id.0)
}

/// Wall clock in ms since 1970.
#[must_use]
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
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
