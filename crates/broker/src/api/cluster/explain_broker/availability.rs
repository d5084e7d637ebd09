//! The broken links of this broker, and the partitions that it leads and that refuse or delay writes.

use std::collections::{BTreeMap, HashSet};

use ottla_broker_node::config::effective;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_cluster::links::BrokenLink;
use ottla_cluster::replica::{BrokerStanding, Leadership};
use ottla_protocol::generated::explain_broker::{
    ExplainedAvailability, ExplainedBlockedPartition, ExplainedBlockedWrites, ExplainedLink,
};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use super::View;

/// Maximum number of partitions listed in a response. Further ones are only counted.
const LISTED_PARTITIONS_MAX: usize = 1000;

/// If `topics` is not empty, only their partitions are reported. Takes no lock of a partition.
pub(super) fn explain(
    state: &State,
    image: &MetadataImage,
    view: &View,
    topics: &[Str],
) -> ExplainedAvailability {
    let link = |to_coordinator, link: BrokenLink| ExplainedLink {
        node_id: link.node_id,
        to_coordinator,
        address: link.address.into(),
        fault: link.fault.to_string().into(),
        duration_ms: link.duration_ms,
        ..Default::default()
    };
    let to_brokers = state.partitions.replication.broken_links().into_iter().map(|it| link(false, it));
    let to_coordinators = state.controller.broken_links().into_iter().map(|it| link(true, it));
    ExplainedAvailability {
        broker_id: state.config.node_id,
        metadata_index: image.index(),
        broken_links: to_brokers.chain(to_coordinators).collect(),
        blocked_writes: blocked_writes(state, image, view, topics),
        ..Default::default()
    }
}

fn blocked_writes(
    state: &State,
    image: &MetadataImage,
    view: &View,
    topics: &[Str],
) -> Vec<ExplainedBlockedWrites> {
    let wanted: HashSet<&str> = topics.iter().map(Str::as_str).collect();
    let (mut groups, mut listed) = (BTreeMap::new(), 0);
    let mut add = |topic: &str,
                   partition_index,
                   refusal: Option<&'static str>,
                   awaited: &[BrokerId],
                   ms: i64| {
        if !wanted.is_empty() && !wanted.contains(topic) {
            return;
        }
        let group = groups.entry((refusal, awaited.to_vec())).or_insert_with(|| ExplainedBlockedWrites {
            refused: refusal.is_some(),
            reason: Str::from_static(refusal.unwrap_or_default()),
            waiting_for: awaited.iter().map(|id| id.0).collect(),
            ..Default::default()
        });
        group.partition_count += 1;
        group.duration_ms = group.duration_ms.max(ms);
        if listed < LISTED_PARTITIONS_MAX && view.sees_topic(topic) {
            listed += 1;
            let topic = topic.into();
            group.partitions.push(ExplainedBlockedPartition { topic, partition_index, ..Default::default() });
        }
    };
    for (key, stall) in state.partitions.stalled() {
        add(&key.topic, key.index, None, &stall.waiting_for, stall.duration_ms);
    }
    let standing = state.controller.standing();
    for topic in image.topics() {
        let mut configured = None;
        let look_up =
            || image.min_insync(effective::topic(&state.config, image, &topic.name).min_insync_replicas);
        for (index, partition) in topic.partitions() {
            let may_refuse =
                partition.isr.len() < partition.replicas.len() || standing != BrokerStanding::Trusted;
            if partition.leader.0 == state.config.node_id && may_refuse {
                let min_isr = configured.get_or_insert_with(look_up).of(partition);
                if let Some(reason) = refusal(partition, min_isr, &standing) {
                    add(&topic.name, index, Some(reason), &[], 0);
                }
            }
        }
    }
    groups.into_values().collect()
}

/// Why a partition refuses `acks=all`, given its topic's `min.insync.replicas`.
fn refusal(partition: &PartitionImage, min_isr: usize, standing: &BrokerStanding) -> Option<&'static str> {
    if standing.affects(partition.isr.iter().chain(&partition.eligible)) {
        Some(if *standing == BrokerStanding::Replaced {
            "it is cut off from the controller and was replaced, so it refuses all other writes too"
        } else {
            "it reaches neither a controller nor a majority of the brokers, and cannot tell whether they are down or have replaced it, \
             so it refuses all other writes too"
        })
    } else if Leadership::of(partition, min_isr).has_enough_replicas() {
        None
    } else if partition.isr.len() < min_isr.min(partition.replication_factor()) {
        Some("fewer replicas are in sync than min.insync.replicas")
    } else if partition.isr.len() < partition.min_isr(min_isr) {
        Some("two in-sync replicas are required until a degraded broker has rejoined the ISR")
    } else {
        Some("an eligible leader replica is out of sync, and could be elected without the new records")
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::image::{MetadataDelta, MetadataRecord};
    use ottla_protocol::generated::records::{PartitionRecord, TopicRecord};
    use ottla_protocol::ids::Uuid;

    use super::*;

    #[test]
    fn each_refusal_has_its_reason() {
        let (mut image, topic_id) = (MetadataImage::default(), Uuid([7; 16]));
        let (replicas, directories) = (vec![1, 2, 3], vec![Uuid([1; 16]); 3]);
        let records: [MetadataRecord; 2] = [
            TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into(),
            PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas,
                directories,
                isr: vec![1],
                leader: 1,
                ..Default::default()
            }
            .into(),
        ];
        records.iter().for_each(|record| image.apply(record, &mut MetadataDelta::default()).unwrap());
        let alone = PartitionImage::clone(image.partition(topic_id, 0).unwrap());
        assert!(refusal(&alone, 1, &BrokerStanding::Replaced).unwrap().contains("cut off"));
        let isolated = BrokerStanding::Isolated { unreachable: [BrokerId(1)].into() };
        assert!(refusal(&alone, 1, &isolated).unwrap().contains("cannot tell"));
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let reason = |min_isr, degraded: &[i32], eligible: &[i32]| {
            refusal(
                &PartitionImage { degraded: ids(degraded), eligible: ids(eligible), ..alone.clone() },
                min_isr,
                &BrokerStanding::Trusted,
            )
        };
        assert_eq!(reason(1, &[], &[]), None);
        assert!(reason(2, &[3], &[2]).unwrap().contains("min.insync.replicas"));
        assert!(reason(1, &[3], &[2]).unwrap().contains("two in-sync replicas"));
        assert!(reason(1, &[], &[2]).unwrap().contains("eligible"));
    }
}
