//! The defaults of `default.replication.factor` and `min.insync.replicas`, which depend on the cluster.

use super::{MetadataImage, PartitionImage, TopicImage};
use crate::config::ConfigMap;
use crate::config::keys::broker::{DEFAULT_REPLICATION_FACTOR, MIN_INSYNC_REPLICAS};
use crate::features::{OTTLA_FEATURE, SAFE_DEFAULTS_LEVEL};

/// The number of replicas that a topic gets by default in a cluster that has enough brokers.
pub const DEFAULT_REPLICAS: usize = 3;

/// The `min.insync.replicas` of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinInsync {
    /// The same for all partitions.
    Fixed(usize),
    /// Two for a partition with at least three replicas. A partition with fewer needs one, since it could otherwise not accept writes
    /// during the restart of a broker.
    ByReplicas,
}

impl MinInsync {
    /// The value for a partition with this replication factor.
    #[must_use]
    pub fn with_replicas(self, factor: usize) -> usize {
        match self {
            Self::Fixed(count) => count,
            Self::ByReplicas if factor >= DEFAULT_REPLICAS => 2,
            Self::ByReplicas => 1,
        }
    }

    /// The value for this partition.
    #[must_use]
    pub fn of(self, partition: &PartitionImage) -> usize {
        self.with_replicas(partition.replication_factor())
    }
}

impl MetadataImage {
    /// The `min.insync.replicas` of a topic, given the value that is set for it, if any.
    #[must_use]
    pub fn min_insync(&self, set: Option<usize>) -> MinInsync {
        match set {
            Some(count) => MinInsync::Fixed(count),
            None if self.feature(OTTLA_FEATURE) >= SAFE_DEFAULTS_LEVEL => MinInsync::ByReplicas,
            None => MinInsync::Fixed(1),
        }
    }

    /// The number of replicas that a new topic gets by default. Fenced brokers count, so that an outage does not lower it.
    #[must_use]
    pub fn default_replication_factor(&self) -> usize {
        self.brokers().filter(|broker| !self.is_cordoned(broker.id)).take(DEFAULT_REPLICAS).count().max(1)
    }

    /// The present defaults of both keys as DescribeConfigs shows them, for a topic with this replication factor or else for a new topic.
    #[must_use]
    pub fn derived_defaults(&self, factor: Option<usize>) -> ConfigMap {
        let default = self.default_replication_factor();
        let min_insync = self.min_insync(None).with_replicas(factor.unwrap_or(default));
        [(DEFAULT_REPLICATION_FACTOR.name, default), (MIN_INSYNC_REPLICAS.name, min_insync)]
            .map(|(name, value)| (name.to_owned(), value.to_string()))
            .into()
    }
}

impl TopicImage {
    /// The replication factor of the first partition, which stands for that of the topic.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |partition| partition.replication_factor())
    }
}
