//! From classic to consumer. The generation becomes the epoch, and each member keeps the partitions that it may be using.

use bytes::Bytes;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::ConsumerProtocolAssignment;
use ottla_protocol::wire::Message;

use super::embedded::{Offer, Partitions, existing};
use super::{MigrationPolicy, fits_one_batch};
use crate::classic::ClassicGroup;
use crate::consumer::consumer_message;
use crate::consumer_group::ConsumerGroup;
use crate::context::Context;
use crate::explain::{Cause, History, shown};
use crate::modern::{Current, GroupType, Key, ModernGroup, Profile, Refusal};

// Kafka's texts.
const MALFORMED: &str = "the embedded consumer protocol is malformed.";
const CUSTOM_ASSIGNOR: &str = "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default \
                               assignor before re-attempting the upgrade.";

/// The consumer group that a classic group with members would become. Changes nothing, since the heartbeat may still be refused.
pub(crate) fn upgraded(group: &ClassicGroup, cx: &Context<'_>) -> Result<ConsumerGroup, Refusal> {
    let converted = if !cx.config.migration_policy.allows(MigrationPolicy::Upgrade) {
        Err("online upgrade is disabled.")
    } else if !group.is_consumer() {
        Err("the group does not use the consumer embedded protocol.")
    } else if group.members.len() > cx.config.consumer.size_max {
        Err("the group size exceeds the consumer group maximum size.")
    } else {
        convert(group, cx.image)
    };
    converted.map_err(|reason| {
        let text =
            format!("Cannot upgrade classic group {} to consumer group because {reason}", shown(&group.id));
        Refusal::new(ErrorCode::GroupIdNotFound, text)
    })
}

fn convert(group: &ClassicGroup, image: &MetadataImage) -> Result<ConsumerGroup, &'static str> {
    // Members that wait for their first generation have nothing, and may not know their ids. They join anew.
    let mut members = Vec::new();
    for member in group.members.in_order().filter(|member| !member.is_new) {
        // Only its leader knows what such a member wants, and it would lose its partitions.
        if member.protocols.first().is_some_and(|protocol| protocol.metadata.is_empty()) {
            return Err(MALFORMED);
        }
        let offer = Offer::of(image, &member.protocols, member.session_timeout_ms).ok_or(MALFORMED)?;
        members.push((member, offer, assigned(image, &member.assignment)?));
    }
    let mut taken: Partitions = members.iter().flat_map(|(_, _, assigned)| assigned).copied().collect();

    let mut modern = ModernGroup::new(&group.id);
    let epoch = modern.epoch.max(group.generation);
    (modern.epoch, modern.target_epoch) = (epoch, epoch);
    modern.mark_dirty(Key::TargetEpoch);
    for (member, Offer { subscription, rack_id, owned }, mut assigned) in members {
        // During a rebalance a cooperative member uses partitions that are in no assignment. Others have to wait for these, too.
        let unassigned: Vec<_> = owned.difference(&assigned).copied().collect();
        let (kept, contested): (Partitions, Partitions) =
            unassigned.into_iter().partition(|partition| taken.insert(*partition));
        assigned.extend(kept);
        let profile = Profile {
            instance_id: member.instance_id.clone(),
            rack_id,
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            subscription,
        };
        let since =
            |partitions: &Partitions| partitions.iter().map(|partition| (*partition, epoch)).collect();
        let (held, revoking) = (since(&assigned), since(&contested));
        modern.set_profile(&member.id, profile);
        modern.set_target(&member.id, assigned);
        let current = Current { epoch, previous_epoch: epoch, assigned: held, revoking, is_waiting: false };
        modern.set_current(&member.id, current);
    }
    if fits_one_batch(&modern) { Ok(modern) } else { Err("its members' records do not fit into one batch.") }
}

fn assigned(image: &MetadataImage, assignment: &Bytes) -> Result<Partitions, &'static str> {
    if assignment.is_empty() {
        return Ok(Partitions::new());
    }
    let said: ConsumerProtocolAssignment =
        consumer_message(assignment, ConsumerProtocolAssignment::VERSIONS.1).ok_or(MALFORMED)?;
    // The coordinator's assignments would not have it.
    if said.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(CUSTOM_ASSIGNOR);
    }
    Ok(existing(image, said.assigned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions))))
}

impl ClassicGroup {
    /// Hands the members of a classic group over to the group that [`upgraded`] has made of it. Those that wait for a rebalance are told
    /// to join again.
    pub(crate) fn hand_over<T: GroupType>(
        &mut self,
        cx: &mut Context<'_>,
        history: &mut History,
        modern: &mut ModernGroup<T>,
    ) {
        history.note_group(cx, self.generation, &Cause::Upgraded);
        self.set_join_due(cx, None);
        self.set_sync_due(cx, None);
        for id in self.members.ids_in_order() {
            self.drop_member(cx, &id, ErrorCode::RebalanceInProgress);
            modern.touch_session(cx, &id);
        }
    }
}
