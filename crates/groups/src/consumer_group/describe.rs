//! ConsumerGroupDescribe.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::consumer_group_describe::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use ottla_protocol::wire::Str;

use super::{Consumer, Partition, by_topic};
use crate::{GroupShard, Refusal};

impl GroupShard {
    /// A group as ConsumerGroupDescribe shows it, with all of its topics: the caller checks the rights.
    #[must_use]
    pub fn describe_consumer_group(&self, group_id: &Str) -> DescribedGroup {
        let described = DescribedGroup { group_id: group_id.clone(), ..DescribedGroup::default() };
        let group = match self.modern::<Consumer>(group_id) {
            Ok(group) => group,
            Err(Refusal { code, message }) => {
                return DescribedGroup { error_code: code.code(), error_message: message, ..described };
            }
        };
        let members = group.members().values().map(|member| Member {
            member_id: member.id.clone(),
            instance_id: member.profile.instance_id.clone(),
            rack_id: member.profile.rack_id.clone(),
            member_epoch: member.current.epoch,
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            subscribed_topic_names: member.profile.subscription.names.iter().cloned().collect(),
            subscribed_topic_regex: Some(member.profile.subscription.regex.clone().unwrap_or_default()),
            // What it is revoking is still its own.
            assignment: assignment(&self.image, member.current.held()),
            target_assignment: assignment(&self.image, &member.target),
            member_type: i8::from(!member.is_classic()),
            ..Member::default()
        });
        DescribedGroup {
            group_state: Str::from_static(group.common_state()),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor_name: Str::from_static(group.own.assignor(&self.config).name()),
            members: members.collect(),
            ..described
        }
    }
}

/// Deleted topics are left out.
fn assignment<'a>(image: &MetadataImage, partitions: impl IntoIterator<Item = &'a Partition>) -> Assignment {
    let topics = by_topic(partitions).into_iter().filter_map(|(topic_id, indexes)| {
        let topic_name = Str::from(&*image.topic_by_id(&topic_id)?.name);
        let partitions = indexes.into_iter().collect();
        Some(TopicPartitions { topic_id, topic_name, partitions, ..TopicPartitions::default() })
    });
    Assignment { topic_partitions: topics.collect(), ..Assignment::default() }
}
