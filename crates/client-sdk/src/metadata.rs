//! Cluster metadata: brokers, topics and partition leaders. The client replaces it as a whole, so that readers have a
//! consistent view.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::metadata::{MetadataResponse, MetadataResponseTopic};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use tokio::time::Instant;

use crate::error::code_of;

/// A broker of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    /// `node.id`.
    pub id: i32,
    /// The host name or IP address at which clients reach it.
    pub host: String,
    /// Its port.
    pub port: i32,
    /// Its rack, if it has one.
    pub rack: Option<String>,
}

impl Broker {
    /// `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// A partition of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    /// Its index in the topic, from 0.
    pub index: i32,
    /// The id of the broker that leads it; `None` while there is none.
    pub leader: Option<i32>,
    /// Increases with each leader election; -1 where the broker does not report it.
    pub leader_epoch: i32,
    /// The ids of the brokers that have a replica.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync (ISR).
    pub in_sync_replicas: Vec<i32>,
    /// The replicas that are offline.
    pub offline_replicas: Vec<i32>,
}

/// A topic and its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topic {
    /// Its name.
    pub name: Str,
    /// Its id; zero where the broker does not report one.
    pub id: Uuid,
    /// Whether it is one of the cluster's internal topics, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions, by index.
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// The number of partitions.
    #[must_use]
    pub fn partitions_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).expect("a count of the wire")
    }

    /// The partition with this index.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        usize::try_from(index).ok().and_then(|index| self.partitions.get(index))
    }

    pub(crate) fn from_wire(topic: &MetadataResponseTopic) -> Topic {
        let mut partitions: Vec<Partition> = topic
            .partitions
            .iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                leader: (partition.leader_id >= 0).then_some(partition.leader_id),
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.to_vec(),
                in_sync_replicas: partition.isr_nodes.to_vec(),
                offline_replicas: partition.offline_replicas.to_vec(),
            })
            .collect();
        partitions.sort_by_key(|partition| partition.index);
        Topic {
            name: topic.name.clone().unwrap_or_default().detached(),
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        }
    }
}

/// A topic with the time at which its metadata was received.
#[derive(Clone, Debug)]
pub(crate) struct CachedTopic {
    pub topic: Arc<Topic>,
    pub since: Instant,
    /// The number of the metadata request that returned it.
    request_number: u64,
}

/// All cached metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterMetadata {
    pub brokers: HashMap<i32, Broker>,
    pub controller_id: Option<i32>,
    pub cluster_id: Option<String>,
    pub topics: HashMap<Str, CachedTopic>,
    /// The number of the last metadata request that was answered.
    request_number: u64,
}

impl ClusterMetadata {
    /// The topic's metadata, unless it is older than `age_max`.
    pub fn topic(&self, name: &str, age_max: Duration) -> Option<Arc<Topic>> {
        let known = self.topics.get(name)?;
        (known.since.elapsed() <= age_max).then(|| known.topic.clone())
    }

    /// The names of the known topics.
    pub fn names_by_id(&self) -> HashMap<Uuid, Str> {
        self.topics.iter().map(|(name, known)| (known.topic.id, name.clone())).collect()
    }

    /// Updates the leader of a partition, as reported by a broker that was taken for the leader (KIP-951). False when
    /// the partition is not known, or when a later leader epoch is.
    pub fn set_leader(&mut self, topic: &str, partition: i32, leader: i32, leader_epoch: i32) -> bool {
        let topic = self.topics.get_mut(topic).map(|known| Arc::make_mut(&mut known.topic));
        let known = topic.and_then(|topic| topic.partitions.get_mut(usize::try_from(partition).ok()?));
        let Some(known) = known.filter(|known| known.leader_epoch <= leader_epoch) else { return false };
        (known.leader, known.leader_epoch) = (Some(leader), leader_epoch);
        true
    }

    /// Whether the answer to a request after number `seen` covered all these topics. Without names any later answer
    /// will do.
    pub fn is_newer_than(&self, names: &[Str], seen: u64) -> bool {
        let is_newer = |name: &Str| self.topics.get(name).is_some_and(|known| known.request_number > seen);
        self.request_number > seen && names.iter().all(is_newer)
    }

    /// This metadata, updated with the answer to a request. Topics that the answer does not mention are kept. Lower
    /// leader epochs and missing partitions come from a broker that lags behind, and are ignored.
    pub fn merged_with(&self, response: &MetadataResponse, request_number: u64) -> ClusterMetadata {
        let brokers = response
            .brokers
            .iter()
            .map(|broker| {
                let known = Broker {
                    id: broker.node_id,
                    host: broker.host.to_string(),
                    port: broker.port,
                    rack: broker.rack.as_ref().map(ToString::to_string),
                };
                (broker.node_id, known)
            })
            .collect();
        let mut topics = self.topics.clone();
        let since = Instant::now();
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            if code_of(topic.error_code) != ErrorCode::None {
                topics.remove(name.as_str());
                continue;
            }
            let mut fresh = Topic::from_wire(topic);
            if let Some(known) = topics.get(name.as_str()) {
                keep_newer(&known.topic, &mut fresh);
            }
            topics.insert(fresh.name.clone(), CachedTopic { topic: Arc::new(fresh), since, request_number });
        }
        ClusterMetadata {
            brokers,
            controller_id: (response.controller_id >= 0).then_some(response.controller_id),
            cluster_id: response.cluster_id.as_ref().map(ToString::to_string),
            topics,
            request_number,
        }
    }
}

fn keep_newer(known: &Topic, fresh: &mut Topic) {
    if known.id != fresh.id {
        return;
    }
    for (old, new) in known.partitions.iter().zip(&mut fresh.partitions) {
        if old.leader_epoch > new.leader_epoch && new.leader_epoch >= 0 {
            *new = old.clone();
        }
    }
    // Without an id, this may be a new topic of the same name, which may have fewer partitions.
    if !fresh.id.is_zero() {
        let count = fresh.partitions.len();
        fresh.partitions.extend(known.partitions.iter().skip(count).cloned());
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::metadata::MetadataResponsePartition;

    use super::*;

    fn response(name: &'static str, id: u8, partitions_count: i32) -> MetadataResponse {
        let partition = |index| MetadataResponsePartition {
            partition_index: index,
            ..MetadataResponsePartition::default()
        };
        let topic = MetadataResponseTopic {
            name: Some(Str::from_static(name)),
            topic_id: Uuid([id; 16]),
            partitions: (0..partitions_count).map(partition).collect(),
            ..MetadataResponseTopic::default()
        };
        MetadataResponse { topics: vec![topic], ..MetadataResponse::default() }
    }

    #[test]
    fn an_answer_about_another_topic_renews_nothing() {
        let names = [Str::from_static("t")];
        let known = ClusterMetadata::default().merged_with(&response("t", 1, 1), 1);
        let other = known.merged_with(&response("other", 2, 1), 2);
        assert!(other.is_newer_than(&[], 1) && !other.is_newer_than(&names, 1));
        assert!(other.merged_with(&response("t", 1, 2), 3).is_newer_than(&names, 1));
    }

    #[test]
    fn a_leader_that_another_broker_names_counts_until_a_later_election_is_known() {
        let mut known = ClusterMetadata::default().merged_with(&response("t", 1, 2), 1);
        assert!(known.set_leader("t", 1, 7, 5) && known.set_leader("t", 1, 7, 5));
        assert!(
            !known.set_leader("t", 1, 7, 4)
                && !known.set_leader("t", 2, 7, 5)
                && !known.set_leader("other", 1, 7, 5)
        );
        let mut lagging = response("t", 1, 2);
        lagging.topics[0].partitions.iter_mut().for_each(|partition| partition.leader_epoch = 4);
        let topic = known.merged_with(&lagging, 2).topics["t"].topic.clone();
        let leaders: Vec<_> = topic.partitions.iter().map(|one| (one.leader, one.leader_epoch)).collect();
        assert_eq!(leaders, [(Some(0), 4), (Some(7), 5)]);
    }

    #[test]
    fn a_topic_has_fewer_partitions_only_when_it_is_another_one() {
        let count = |cluster: &ClusterMetadata| cluster.topics["t"].topic.partitions_count();
        let known = ClusterMetadata::default().merged_with(&response("t", 1, 3), 1);
        assert_eq!(count(&known.merged_with(&response("t", 1, 2), 2)), 3);
        assert_eq!(count(&known.merged_with(&response("t", 2, 2), 2)), 2);
    }
}
