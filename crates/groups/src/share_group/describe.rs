//! What administrators are told about a share group.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use ottla_protocol::wire::Str;

use super::{Share, by_topic};
use crate::GroupShard;
use crate::modern::GroupType;

impl GroupShard {
    /// A group as ShareGroupDescribe shows it.
    #[must_use]
    pub fn describe_share_group(&self, image: &MetadataImage, group_id: &Str) -> DescribedGroup {
        let named = DescribedGroup { group_id: group_id.clone(), ..Default::default() };
        let group = match self.modern::<Share>(group_id) {
            Ok(group) => group,
            Err(refusal) => {
                return DescribedGroup {
                    error_code: refusal.code.code(),
                    error_message: refusal.message,
                    ..named
                };
            }
        };
        let members = group.members().values().map(|member| {
            let topics = by_topic(member.current.assigned.keys()).filter_map(|(topic_id, partitions)| {
                let topic_name = Str::from(&*image.topic_by_id(&topic_id)?.name);
                Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
            });
            Member {
                member_id: member.id.clone(),
                rack_id: member.profile.rack_id.clone(),
                member_epoch: member.current.epoch,
                client_id: member.profile.client_id.clone(),
                client_host: member.profile.client_host.clone(),
                subscribed_topic_names: member.profile.subscription.iter().cloned().collect(),
                assignment: Assignment { topic_partitions: topics.collect(), ..Default::default() },
                ..Default::default()
            }
        });
        DescribedGroup {
            group_state: Share::state(group).into(),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor_name: "simple".into(),
            members: members.collect(),
            ..named
        }
    }

    #[must_use]
    pub fn is_share_group(&self, group_id: &str) -> bool {
        self.modern::<Share>(group_id).is_ok()
    }

    /// The partitions that have state, by the names of their topics; `None` if there is no such share group.
    #[must_use]
    pub fn share_partitions(&self, image: &MetadataImage, group_id: &str) -> Option<Vec<(Str, Vec<i32>)>> {
        let topics = self.modern::<Share>(group_id).ok()?.own.initialized.iter();
        let topics = topics.filter(|(id, _)| image.topic_by_id(id).is_some());
        Some(topics.map(|(_, (name, indexes))| (name.clone(), indexes.iter().copied().collect())).collect())
    }
}
