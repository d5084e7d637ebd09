//! The assignor `range`.

use std::collections::BTreeMap;

use ottla_protocol::ids::Uuid;

use super::{AssignorMember, TopicPartitions, subscribers};

pub(super) fn assign(
    members: &[AssignorMember<'_>],
    partitions: &BTreeMap<Uuid, i32>,
) -> Vec<TopicPartitions> {
    // Static members come first, by instance id: they keep their ranges when they return with another member id.
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|&index| {
        let member = &members[index];
        (member.instance_id.is_none(), member.instance_id, member.id)
    });
    let mut targets = vec![TopicPartitions::new(); members.len()];
    for (topic, subscribers) in subscribers(members, order) {
        let mut rest = 0..partitions.get(&topic).copied().unwrap_or(0);
        let (each, extra) = (rest.len() / subscribers.len(), rest.len() % subscribers.len());
        for (place, member) in subscribers.into_iter().take(rest.len()).enumerate() {
            targets[member].insert(topic, rest.by_ref().take(each + usize::from(place < extra)).collect());
        }
    }
    targets
}
