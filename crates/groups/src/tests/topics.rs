//! Metadata for the tests of modern groups. Topics have names of one letter, which is also their id.

use std::sync::Arc;

use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord, Resource};
use ottla_protocol::copies::group_hash;
use ottla_protocol::generated::records::{
    ConfigRecord, PartitionRecord, RemoveTopicRecord, TopicCopyRecord, TopicRecord,
};
use ottla_protocol::ids::Uuid;

pub(crate) fn id_of(name: &str) -> Uuid {
    let mut id = Uuid::ZERO;
    id.0[15] = name.as_bytes()[0];
    id
}

pub(crate) fn name_of(id: Uuid) -> char {
    char::from(id.0[15])
}

/// Creates a topic or adds partitions to it; a `count` of 0 deletes it.
pub(crate) fn set_topic(image: &mut Arc<MetadataImage>, name: &str, count: i32) {
    let topic_id = id_of(name);
    let present = image.topic_by_name(name).map(|topic| topic.partitions().count());
    match present {
        Some(_) if count == 0 => apply(image, RemoveTopicRecord { topic_id, ..Default::default() }),
        None if count > 0 => apply(image, TopicRecord { name: name.into(), topic_id, ..Default::default() }),
        Some(_) | None => {}
    }
    for partition_id in (0..count).skip(present.unwrap_or(0)) {
        let (replicas, isr) = (vec![1], vec![1]);
        apply(
            image,
            PartitionRecord { topic_id, partition_id, replicas, isr, leader: 1, ..Default::default() },
        );
    }
}

/// Replaces a topic by one with the same name, another id and one partition.
pub(crate) fn recreate_topic(image: &mut Arc<MetadataImage>, name: &str) {
    set_topic(image, name, 0);
    let mut topic_id = id_of(name);
    topic_id.0[0] = 1;
    apply(image, TopicRecord { name: name.into(), topic_id, ..Default::default() });
    let (replicas, isr) = (vec![1], vec![1]);
    apply(
        image,
        PartitionRecord { topic_id, partition_id: 0, replicas, isr, leader: 1, ..Default::default() },
    );
}

/// `state` is closed, sealed, reclaimed, opened or released. `pending` is a group that has to wait.
pub(crate) fn set_copy(image: &mut Arc<MetadataImage>, name: &str, state: &str, pending: Option<&str>) {
    let pending_groups = Vec::from_iter(pending.map(group_hash));
    let (origin, closed) =
        (if state == "released" { "" } else { "there" }.into(), !["opened", "released"].contains(&state));
    let (sealed, is_failback) = (state == "sealed", state == "reclaimed");
    apply(
        image,
        TopicCopyRecord {
            topic_id: id_of(name),
            origin,
            closed,
            sealed,
            is_failback,
            pending_groups,
            ..Default::default()
        },
    );
}

pub(crate) fn set_group_setting(image: &mut Arc<MetadataImage>, group_id: &str, name: &str, value: &str) {
    let (resource_type, resource_name) = Resource::Group(group_id.to_owned()).to_wire();
    let (resource_name, name, value) = (resource_name.into(), name.into(), Some(value.into()));
    apply(image, ConfigRecord { resource_type, resource_name, name, value, ..Default::default() });
}

fn apply(image: &mut Arc<MetadataImage>, record: impl Into<MetadataRecord>) {
    let image = Arc::make_mut(image);
    image.apply(&record.into(), &mut MetadataDelta::default()).expect("a record that fits");
    image.set_index(image.index() + 1);
}
