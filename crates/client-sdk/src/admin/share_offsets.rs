//! The start offsets of share groups (KIP-932), which they have in place of committed offsets.

use std::collections::BTreeMap;

use ottla_protocol::generated::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use ottla_protocol::generated::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse,
};
use ottla_protocol::generated::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use ottla_protocol::wire::Str;

use super::Admin;
use super::group_types::check_group;
use crate::error::{Error, check};
use crate::offsets::TopicPartition;
use crate::{ErrorCode, coordinator};

const DESCRIBE_VERSIONS: (i16, i16) = (0, 1);
const ALTER_VERSIONS: (i16, i16) = (0, 0);
const DELETE_VERSIONS: (i16, i16) = (0, 0);

/// The progress of a share group in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// The group is done with all records before this offset; `None` until the partition is first read.
    pub start_offset: Option<i64>,
    /// The number of offsets from there to the end that the group is not done with, if the broker reports it.
    pub lag: Option<i64>,
}

impl Admin {
    /// The progress of a share group in each of its partitions.
    ///
    /// # Errors
    /// [`Error::Group`], [`Error::Partition`].
    pub async fn share_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, ShareOffset>, Error> {
        let all = DescribeShareGroupOffsetsRequestGroup {
            group_id: Str::from(group),
            topics: None,
            ..Default::default()
        };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![all], ..Default::default() };
        let judge = |response: &DescribeShareGroupOffsetsResponse| {
            check_group(group, response.groups.first().map(|said| said.error_code))?;
            response.groups.iter().flat_map(|said| &said.topics).try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|said| {
                    check_partition(&topic.topic_name, said.partition_index, said.error_code)
                })
            })
        };
        let response = coordinator::ask(&self.client, group, &request, DESCRIBE_VERSIONS, judge).await?;
        let known = |number: i64| (number >= 0).then_some(number);
        let mut offsets = BTreeMap::new();
        for topic in response.groups.iter().flat_map(|said| &said.topics) {
            let name = topic.topic_name.detached();
            offsets.extend(topic.partitions.iter().map(|said| {
                let place = TopicPartition { topic: name.clone(), partition: said.partition_index };
                (place, ShareOffset { start_offset: known(said.start_offset), lag: known(said.lag) })
            }));
        }
        Ok(offsets)
    }

    /// Sets the start offsets of a share group without members, which is created if it does not exist. The group forgets which later
    /// records were delivered or acknowledged.
    ///
    /// # Errors
    /// [`Error::Group`] with `NonEmptyGroup`, or with `GroupIdNotFound` for a group of another type; [`Error::Partition`].
    pub async fn set_share_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, i64)],
    ) -> Result<(), Error> {
        let mut by_topic: BTreeMap<&Str, Vec<_>> = BTreeMap::new();
        for (place, offset) in offsets {
            by_topic.entry(&place.topic).or_default().push(AlterShareGroupOffsetsRequestPartition {
                partition_index: place.partition,
                start_offset: *offset,
                ..Default::default()
            });
        }
        let topics = by_topic.into_iter().map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name: name.clone(),
            partitions,
            ..Default::default()
        });
        let request = AlterShareGroupOffsetsRequest {
            group_id: Str::from(group),
            topics: topics.collect(),
            ..Default::default()
        };
        let judge = |response: &AlterShareGroupOffsetsResponse| {
            check_group(group, Some(response.error_code))?;
            response.responses.iter().try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|said| {
                    check_partition(&topic.topic_name, said.partition_index, said.error_code)
                })
            })
        };
        coordinator::ask(&self.client, group, &request, ALTER_VERSIONS, judge).await?;
        Ok(())
    }

    /// Deletes what a share group without members knows of these topics. It reads them again from where its `share.auto.offset.reset` says.
    ///
    /// # Errors
    /// [`Error::Group`] with `NonEmptyGroup` or `GroupIdNotFound`; [`Error::Topic`] with `UnknownTopicOrPartition` for a topic of which the
    /// group knows nothing.
    pub async fn delete_share_offsets(&self, group: &str, topics: &[&str]) -> Result<(), Error> {
        let topics = topics.iter().map(|name| DeleteShareGroupOffsetsRequestTopic {
            topic_name: Str::from(*name),
            ..Default::default()
        });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: Str::from(group),
            topics: topics.collect(),
            ..Default::default()
        };
        let judge = |response: &DeleteShareGroupOffsetsResponse| {
            check_group(group, Some(response.error_code))?;
            response
                .responses
                .iter()
                .try_for_each(|topic| check(topic.error_code, |code| Error::topic(&topic.topic_name, code)))
        };
        self.tell_coordinator(group, &request, DELETE_VERSIONS, judge, ErrorCode::UnknownTopicOrPartition)
            .await
    }
}

fn check_partition(topic: &str, partition: i32, code: i16) -> Result<(), Error> {
    check(code, |code| Error::partition(topic, partition, code))
}
