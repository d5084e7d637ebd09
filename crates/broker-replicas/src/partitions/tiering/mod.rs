//! Tiered storage in a broker: the bucket, and the tasks that write to it.
//!
//! A segment's way to the bucket:
//! 1. [`rounds`] finds that a leader has closed it, and runs `Upkeep::round`, which writes objects and a manifest.
//! 2. [`host`] has the controller commit the manifest.
//! 3. The reconciler passes that on to each replica (`Partition::set_tier`), and asks for another look.
//! 4. A replica that would delete the segment first verifies the manifest and the objects, in a round of its own.
//!
//! All of that needs the permit that [`ownership`] renews.

mod backoff;
mod descriptions;
mod eviction;
#[cfg(any(test, feature = "testing"))]
pub mod faults;
mod host;
pub mod operations;
mod ownership;
mod probe;
pub mod reads;
mod retired;
mod rounds;
pub mod store;
mod unreadable;

use std::sync::Arc;

use ottla_broker_clients::metrics::Metrics;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_cluster::config::TopicConfig;
use ottla_cluster::features::REMOTE_STORAGE_FEATURE;
use ottla_cluster::image::{MetadataImage, TopicImage};
use ottla_cluster::tiering::TierSettings;
use ottla_drivers::tiering::Job;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_tier::{PartitionPath, TopicDescription, TopicPath};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::partitions::{Partitions, maintenance};
use host::BrokerHost;
use operations::Operations;
use ownership::OwnerChecks;
use probe::LastProbe;
use store::CountedStore;
use unreadable::Unreadable;

/// What it means for a broker to have replicas of tiered topics, but no bucket.
pub const NO_BUCKET: &str = "this broker has replicas of a tiered topic, but no bucket: it deletes none of their records from its disk, uploads none, and cannot serve those in the bucket; set remote.log.storage.system.enable and ottla.remote.storage";

/// Topic and partition.
type Key = (Uuid, i32);

/// What the metadata says of a tiered topic as a whole.
#[derive(Clone, Debug, PartialEq)]
pub struct TieredTopic {
    generation: i32,
    settings: TierSettings,
    description: Arc<TopicDescription>,
}

impl TieredTopic {
    /// `None` if the topic is not tiered.
    pub(super) fn of(image: &MetadataImage, topic: &TopicImage, config: &TopicConfig) -> Option<Self> {
        Some(Self {
            generation: topic.tier_generation()?,
            settings: config.tier,
            description: Arc::new(descriptions::describe(image, topic)),
        })
    }

    fn job(&self, remote: &Remote, partition: Arc<Partition>) -> Job {
        let path = remote.path(partition.key(), self.generation);
        Job { partition, path, settings: self.settings, description: self.description.clone() }
    }
}

/// Starts the tasks, if there is a bucket. They end when `stop` is cancelled, whatever the bucket does.
pub fn start(
    partitions: &Arc<Partitions>,
    controller: &ControllerClient,
    stop: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    if let Some(advice) = partitions.config.tiering.half_set() {
        tracing::warn!("{advice}");
    }
    let Some(remote) = partitions.remote.clone() else { return Vec::new() };
    let (host, changes) = BrokerHost::new(partitions.clone(), remote.clone(), controller.clone());
    let rounds = tokio::spawn(rounds::run(host.clone(), stop.clone()));
    let evictions = maintenance::every(eviction::CHECK_INTERVAL, partitions, stop, eviction::evict);
    let checks = OwnerChecks::new(host.clone());
    let (partitions, controller, stop) = (partitions.clone(), controller.clone(), stop.clone());
    let others = tokio::spawn(async move {
        let (described, emptied) =
            (descriptions::run(&partitions, &remote), retired::run(&partitions, &remote, &controller));
        stop.run_until_cancelled(async {
            let (operations, rereads) = (remote.operations.run(&host, &checks), remote.unreadable.run(&host));
            tokio::join!(checks.run(), changes, described, emptied, operations, rereads)
        })
        .await;
    });
    vec![rounds, evictions, others]
}

/// The bucket of this broker.
pub struct Remote {
    pub store: CountedStore,
    /// `notify_one` has the caretaker write `schemas.json` again, although the registry has not changed.
    pub rewrite_schemas: Notify,
    cluster_id: String,
    me: BrokerId,
    last_probe: LastProbe,
    pub operations: Operations,
    pub unreadable: Unreadable,
}

impl Remote {
    /// `None` for a broker without a bucket. Sends no request.
    pub fn new(config: &BrokerConfig, cluster_id: &str, metrics: &Arc<Metrics>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            store: CountedStore::new(config.tiering.place()?.clone(), metrics.clone()),
            rewrite_schemas: Notify::new(),
            cluster_id: cluster_id.to_owned(),
            me: BrokerId(config.node_id),
            last_probe: LastProbe::default(),
            operations: Operations::default(),
            unreadable: Unreadable::default(),
        }))
    }

    pub fn path(&self, key: &PartitionKey, generation: i32) -> PartitionPath {
        self.topic_path(key.topic_id, generation).partition(key.index)
    }

    /// Whether this is the one broker that looks after whole topics. Two that both think so for a moment only repeat each other's work.
    pub fn is_caretaker(&self, image: &MetadataImage) -> bool {
        let able = image.brokers().filter(|broker| broker.features.contains_key(REMOTE_STORAGE_FEATURE));
        able.map(|broker| broker.id).filter(|id| image.serving_epoch(*id).is_some()).min() == Some(self.me)
    }

    fn topic_path(&self, topic_id: Uuid, generation: i32) -> TopicPath {
        TopicPath { cluster_id: self.cluster_id.clone(), topic_id, generation }
    }
}
