//! Determines whether other brokers could take over from one whose disk hangs. The metadata cannot show that: the others may use the same
//! storage, and an idle broker does not notice that its disk hangs. So they are asked to write to their disks.

use std::collections::BTreeSet;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_broker_node::config::effective;
use ottla_cluster::features::COORDINATOR_FEATURE;
use ottla_cluster::image::MetadataImage;
use ottla_partition::PartitionKey;
use ottla_protocol::generated::reach_broker::{ReachBrokerRequest, ReachBrokerResponse};
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError};
use tokio::time::timeout;

use crate::limits::DISK_CHECK_MAX;
use crate::partitions::Partitions;

/// What the other brokers could do without this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// They could lead no partition of the hanging directory, or the quorum could not elect them.
    Impossible,
    /// They could lead some of those partitions, but other partitions need this broker to be led or to commit.
    Partial,
    /// Every partition could commit.
    Complete,
}

/// The brokers on which a takeover depends.
#[derive(Debug, Default)]
struct Dependencies {
    replicas: Vec<OtherReplicas>,
    /// `None` unless this process has a coordinator.
    quorum: Option<Voters>,
}

/// The other replicas of a partition that has one on this broker.
#[derive(Debug)]
struct OtherReplicas {
    assigned: Vec<BrokerId>,
    in_sync: Vec<BrokerId>,
    min_insync_replicas: usize,
    /// Whether this broker's replica is in the directory that hangs.
    is_hanging: bool,
}

#[derive(Debug)]
struct Voters {
    count: usize,
    /// The other brokers with a coordinator in their process.
    brokers: Vec<BrokerId>,
    /// Whether this node's metadata log is in the directory that hangs.
    is_own_log_hanging: bool,
}

/// Asks the other brokers, which takes up to [`DISK_CHECK_MAX`]. `hanging` is a partition in the directory that hangs. `voters` is the size
/// of the quorum, if this process has a coordinator. Never waits for a disk. Cancel-safe.
pub async fn assess(partitions: &Partitions, hanging: &PartitionKey, voters: Option<usize>) -> Takeover {
    let image = partitions.image();
    let dependencies = Dependencies::of(partitions, &image, hanging, voters);
    let mut peers = dependencies.brokers();
    peers.retain(|id| image.serving_epoch(*id).is_some());
    let ask = |id| async move { (id, timeout(DISK_CHECK_MAX, ask_for_check(partitions, id)).await) };
    let mut responses: FuturesUnordered<_> = peers.into_iter().map(ask).collect();
    let (mut working, mut takeover) = (BTreeSet::new(), Takeover::Impossible);
    while takeover != Takeover::Complete
        && let Some((id, response)) = responses.next().await
    {
        if matches!(response, Ok(Ok(true))) {
            working.insert(id);
            takeover = dependencies.takeover_by(&working);
        } else {
            tracing::debug!(broker = id.0, ?response, "another broker has not confirmed that its disks work");
        }
    }
    takeover
}

async fn ask_for_check(partitions: &Partitions, id: BrokerId) -> Result<bool, ClientError> {
    let Some((address, options)) = partitions.replication.way_to(id, "probe", DISK_CHECK_MAX) else {
        return Ok(false);
    };
    let client = Client::connect_with(address, options).await?;
    let request = ReachBrokerRequest { check_disks: true, ..Default::default() };
    let response: ReachBrokerResponse = client.call(&request, 0).await?;
    Ok(response.disks_respond)
}

impl Dependencies {
    fn of(
        partitions: &Partitions,
        image: &MetadataImage,
        hanging: &PartitionKey,
        voters: Option<usize>,
    ) -> Self {
        let Partitions { config, logs, .. } = partitions;
        let (me, place) = (BrokerId(config.node_id), logs.directory_of(hanging));
        let others = |ids: &[BrokerId]| ids.iter().copied().filter(|id| *id != me).collect();
        let mut replicas = Vec::new();
        for topic in image.topics() {
            let mut configured = None;
            for (index, partition) in topic.partitions().filter(|(_, it)| it.replicas.contains(&me)) {
                let configured = *configured.get_or_insert_with(|| {
                    image.min_insync(effective::topic(config, image, &topic.name).min_insync_replicas)
                });
                let key = PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index };
                replicas.push(OtherReplicas {
                    assigned: others(&partition.replicas),
                    in_sync: others(&partition.isr),
                    min_insync_replicas: partition.min_isr(configured.of(partition)),
                    is_hanging: logs.directory_of(&key) == place,
                });
            }
        }
        let quorum = voters.map(|count| {
            let combined = image.brokers().filter(|it| it.features.contains_key(COORDINATOR_FEATURE));
            Voters {
                count,
                brokers: combined.map(|it| it.id).filter(|id| *id != me).collect(),
                is_own_log_hanging: logs
                    .directory(hanging)
                    .is_some_and(|it| it.path() == config.metadata_log_dir),
            }
        });
        Self { replicas, quorum }
    }

    fn brokers(&self) -> BTreeSet<BrokerId> {
        let voters = self.quorum.iter().flat_map(|it| &it.brokers);
        self.replicas.iter().flat_map(|it| &it.assigned).chain(voters).copied().collect()
    }

    /// The takeover that is possible if only the disks of the `working` brokers respond.
    fn takeover_by(&self, working: &BTreeSet<BrokerId>) -> Takeover {
        let count = |ids: &[BrokerId]| ids.iter().filter(|id| working.contains(id)).count();
        let lacks_majority = self.quorum.as_ref().is_some_and(|voters| {
            let failing =
                voters.brokers.len() - count(&voters.brokers) + usize::from(voters.is_own_log_hanging);
            2 * failing >= voters.count
        });
        let has_leader = |it: &OtherReplicas| count(&it.in_sync) > 0;
        let commits = |it: &OtherReplicas| has_leader(it) && count(&it.assigned) >= it.min_insync_replicas;
        if lacks_majority || !self.replicas.iter().any(|it| it.is_hanging && has_leader(it)) {
            Takeover::Impossible
        } else if self.replicas.iter().all(commits) {
            Takeover::Complete
        } else {
            Takeover::Partial
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Takeover::{Complete, Impossible, Partial};
    use super::*;

    fn ids<T: FromIterator<BrokerId>>(ids: &[i32]) -> T {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// A partition in the hanging directory of broker 1, whose other replicas are all in sync.
    fn partition(others: &[i32], min_insync_replicas: usize) -> OtherReplicas {
        OtherReplicas { assigned: ids(others), in_sync: ids(others), min_insync_replicas, is_hanging: true }
    }

    /// The takeovers if brokers 2 and 3 work, if only broker 2 does, and if neither does.
    fn takeovers(replicas: Vec<OtherReplicas>, quorum: Option<Voters>) -> [Takeover; 3] {
        let dependencies = Dependencies { replicas, quorum };
        [&[2, 3][..], &[2], &[]].map(|working| dependencies.takeover_by(&ids(working)))
    }

    #[test]
    fn a_takeover_is_complete_if_enough_replicas_have_working_disks() {
        assert_eq!(takeovers(vec![partition(&[2, 3], 2)], None), [Complete, Partial, Impossible]);
        assert_eq!(takeovers(vec![partition(&[2, 3], 1)], None), [Complete, Complete, Impossible]);
        assert_eq!(takeovers(vec![partition(&[2], 2)], None), [Partial, Partial, Impossible]);
    }

    #[test]
    fn a_takeover_needs_a_majority_of_the_voters() {
        let of = |count, brokers: &[i32], is_own_log_hanging| {
            let voters = Voters { count, brokers: ids(brokers), is_own_log_hanging };
            takeovers(vec![partition(&[2, 3], 1)], Some(voters))
        };
        assert_eq!(of(3, &[2, 3], true), [Complete, Impossible, Impossible]);
        assert_eq!(of(3, &[2, 3], false), [Complete, Complete, Impossible]);
        assert_eq!(of(3, &[2], true), [Complete, Complete, Impossible], "the third voter is a tie-breaker");
        assert_eq!(of(1, &[], true), [Impossible; 3]);
    }

    #[test]
    fn only_a_replica_in_sync_can_take_over() {
        let behind = OtherReplicas { in_sync: ids(&[3]), ..partition(&[2, 3], 1) };
        assert_eq!(takeovers(vec![behind], None), [Complete, Impossible, Impossible]);
    }

    #[test]
    fn partitions_with_one_replica_need_this_broker() {
        assert_eq!(takeovers(vec![partition(&[], 1)], None), [Impossible; 3]);
        assert_eq!(
            takeovers(vec![partition(&[], 1), partition(&[2], 1)], None),
            [Partial, Partial, Impossible]
        );
        let elsewhere = OtherReplicas { is_hanging: false, ..partition(&[2], 1) };
        assert_eq!(takeovers(vec![partition(&[], 1), elsewhere], None), [Impossible; 3]);
    }
}
