//! Keeps `topic.json` in the bucket like its topic, for restores. A partition's first upload writes it, and this task again after a change.
//! Every broker remembers the changes, since it may have to take over before they are written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::config::keys::topic;
use ottla_cluster::image::{MetadataImage, Resource, TopicImage};
use ottla_protocol::ids::Uuid;
use ottla_tier::TopicDescription;

use super::{Remote, TieredTopic};
use crate::partitions::Partitions;

/// They name the brokers of this cluster, and change with each move.
const THROTTLES: [&str; 2] =
    [topic::LEADER_REPLICATION_THROTTLED_REPLICAS.name, topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS.name];

pub(super) fn describe(image: &MetadataImage, topic: &TopicImage) -> TopicDescription {
    let own = image.config(&Resource::Topic(topic.name.to_string())).iter();
    let settings = own.filter(|(key, _)| !THROTTLES.contains(&key.as_str()));
    let replicas = topic.partitions().next().map_or(1, |(_, partition)| partition.replication_factor());
    TopicDescription {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).expect("partitions are numbered by an i32"),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        settings: settings.map(|(key, value)| (key.clone(), value.clone())).collect(),
    }
}

pub(super) async fn run(partitions: &Partitions, remote: &Remote) {
    let mut known = described(partitions);
    // The last process may have left changes unwritten.
    let is_stored = |(id, _): &(Uuid, i32)| has_uploads(&partitions.image(), *id);
    let mut changed: BTreeSet<_> = known.keys().copied().filter(is_stored).collect();
    let mut is_failing = false;
    loop {
        let before = std::mem::replace(&mut known, described(partitions));
        let differs = |(tier, now): &(&(Uuid, i32), _)| before.get(*tier).is_some_and(|then| then != *now);
        changed.extend(known.iter().filter(differs).map(|(tier, _)| *tier));
        changed.retain(|tier| known.contains_key(tier));
        let image = partitions.image();
        // Without uploads it stays among the changed: the first one may be under way, with the old description.
        let writes = remote.is_caretaker(&image) && remote.store.permit().may_write;
        let due = changed.iter().filter(|(id, _)| writes && has_uploads(&image, *id));
        for tier in due.copied().collect::<Vec<_>>() {
            let description = &known[&tier];
            let written = description.write(&remote.store, &remote.topic_path(tier.0, tier.1)).await;
            let was_failing = std::mem::replace(&mut is_failing, written.is_err());
            if let Err(error) = written {
                if !was_failing {
                    let topic = &description.name;
                    tracing::warn!(topic, %error, "cannot update a topic's description in the bucket; retrying");
                }
                break;
            }
            changed.remove(&tier);
        }
        // Both branches are cancel-safe.
        tokio::select! {
            () = partitions.topics.tiered.changed() => {}
            () = tokio::time::sleep(partitions.config.tiering.task_interval), if !changed.is_empty() => {}
        }
    }
}

/// By topic and generation.
fn described(partitions: &Partitions) -> BTreeMap<(Uuid, i32), Arc<TopicDescription>> {
    let topics = partitions.topics.tiered.all();
    let tiered = topics.iter().filter_map(|topic| Some((topic.id, topic.tiering.clone()?)));
    tiered.map(|(id, TieredTopic { generation, description, .. })| ((id, generation), description)).collect()
}

fn has_uploads(image: &MetadataImage, id: Uuid) -> bool {
    image.topic_by_id(&id).is_some_and(|topic| {
        topic.partitions().any(|(index, _)| topic.tier(index).is_some_and(|tier| tier.uploaded.is_some()))
    })
}
