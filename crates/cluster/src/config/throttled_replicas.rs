//! The replicas of a topic to which a broker's replication throttle applies (KIP-73).

use std::collections::BTreeSet;

use ottla_protocol::ids::BrokerId;

use super::value::parse_list;
use super::{Type, Value};

/// `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// `*`.
    All,
    /// Partitions and brokers.
    Listed(BTreeSet<(i32, BrokerId)>),
}

impl ThrottledReplicas {
    /// Reads a valid value. Numbers that are too large name no replica.
    fn parse(value: &str) -> Self {
        if value.trim() == "*" {
            return Self::All;
        }
        let replica = |item: &str| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
        };
        Self::Listed(parse_list(value).filter_map(replica).collect())
    }

    /// Whether the replica of a partition on a broker is among them.
    #[must_use]
    pub fn contains(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            Self::All => true,
            Self::Listed(replicas) => replicas.contains(&(partition, broker)),
        }
    }
}

impl Value for ThrottledReplicas {
    const TYPES: &[Type] = &[Type::List];

    fn from_text(text: &str) -> Option<Self> {
        Some(Self::parse(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_partitions_and_then_brokers() {
        let has = |value, partition, id| ThrottledReplicas::parse(value).contains(partition, BrokerId(id));
        assert!(has(" * ", 7, 8) && has("99999999999:1, 0:2,", 0, 2));
        assert!(!has("0:2", 2, 0) && !has("", 0, 2));
    }
}
