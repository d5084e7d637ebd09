//! Groups of every type: their members and committed offsets.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::generated::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};
use ottla_protocol::generated::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
};
use ottla_protocol::phrases::REMOVED_BY_ADMIN;
use ottla_protocol::wire::Str;

use super::Admin;
use crate::ErrorCode;
use crate::committed::{self, CommittedOffset, Committer};
use crate::coordinator;
use crate::error::{Error, check};
use crate::group::membership;
use crate::offsets::TopicPartition;

const LIST_GROUPS_VERSIONS: (i16, i16) = (0, 5);
const DESCRIBE_GROUPS_VERSIONS: (i16, i16) = (0, 5);
const DELETE_GROUPS_VERSIONS: (i16, i16) = (0, 2);
/// From version 3 on, anyone who is authorized can remove members, several at once.
const LEAVE_GROUP_VERSIONS: (i16, i16) = (3, 5);
const OFFSET_DELETE_VERSIONS: (i16, i16) = (0, 0);
/// The state that brokers report for a group that does not exist.
const DEAD: &str = "Dead";

/// The protocol by which the members of a group get their work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupType {
    /// One of the members computes the assignment. Brokers before Kafka 3.8 report no other type.
    #[default]
    Classic,
    /// The coordinator gives each partition to one member (KIP-848).
    Consumer,
    /// Members share partitions, and acknowledge single records (KIP-932).
    Share,
    /// The coordinator assigns the tasks of a Kafka Streams application (KIP-1071).
    Streams,
    /// A type that this library does not know.
    Unknown,
}

impl GroupType {
    /// Kafka's name of the type, in lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
            GroupType::Streams => "streams",
            GroupType::Unknown => "unknown",
        }
    }

    /// The type in ListGroups, which has none before version 5.
    fn listed(name: &str) -> GroupType {
        let known = [GroupType::Classic, GroupType::Consumer, GroupType::Share, GroupType::Streams];
        let found =
            known.into_iter().find(|known| name.is_empty() || known.name().eq_ignore_ascii_case(name));
        found.unwrap_or(GroupType::Unknown)
    }
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An entry in the list of groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    /// Its id.
    pub id: String,
    /// `consumer` for consumer groups; other programs use groups, too.
    pub protocol_type: String,
    /// Its state, if the broker reports it.
    pub state: Option<String>,
    /// Its type.
    pub group_type: GroupType,
}

/// A group and its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedGroup {
    /// Its id.
    pub id: String,
    /// `Stable`, `Empty`, `PreparingRebalance`, `CompletingRebalance`; in the other types than classic also `Assigning`,
    /// `Reconciling`, and `NotReady` for a streams group that lacks topics.
    pub state: String,
    /// `consumer` for consumer groups.
    pub protocol_type: String,
    /// The assignor that the group uses.
    pub assignor: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
    /// The current members.
    pub members: Vec<GroupMember>,
    /// Its type.
    pub group_type: GroupType,
    /// The group epoch, which rises when members or their topics change; `None` for a classic group.
    pub epoch: Option<i32>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    /// The id that the coordinator has assigned.
    pub id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// Its client id.
    pub client_id: String,
    /// The address that it connects from.
    pub host: String,
    /// Its partitions; empty in a classic group of other programs than consumers. In a streams group these are the inputs of its active
    /// tasks. In a share group other members may have them, too.
    pub partitions: Vec<TopicPartition>,
    /// The member epoch, which is below the group's while the member has not caught up; `None` in a classic group.
    pub epoch: Option<i32>,
    /// In a streams group, the tasks that it runs, as `SUBTOPOLOGY_PARTITION`.
    pub active_tasks: Vec<String>,
    /// In a streams group, the tasks whose state it keeps a copy of, including warm-up tasks.
    pub standby_tasks: Vec<String>,
    /// The topics that it subscribes to by name; in a streams group the source topics. A classic group tells them only while it is stable.
    pub topics: Vec<Str>,
}

impl Admin {
    /// All groups of all online brokers, by id.
    ///
    /// # Errors
    /// Errors that keep a broker from answering.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let judge = |broker: i32, response: &ListGroupsResponse| {
            let what = format!("broker {broker}: ListGroups");
            check(response.error_code, |code| Error::Refused { what, code, message: None })
        };
        let answers =
            self.ask_coordinators(&ListGroupsRequest::default(), LIST_GROUPS_VERSIONS, judge).await?;
        let listed = answers.into_iter().flat_map(|(_, response)| response.groups);
        let listings = listed.map(|group| GroupListing {
            id: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: (!group.group_state.is_empty()).then(|| group.group_state.to_string()),
            group_type: GroupType::listed(&group.group_type),
        });
        let mut groups: Vec<GroupListing> = listings.collect();
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(groups)
    }

    /// A group of any type, and its members.
    ///
    /// # Errors
    /// [`Error::Group`] with `GroupIdNotFound` when the group does not exist.
    pub async fn describe_group(&self, group: &str) -> Result<DescribedGroup, Error> {
        // The API of each type takes groups of the other types for absent.
        let absent = match self.describe_classic_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => error,
            described => return described,
        };
        let mut described = self.describe_consumer_group(group).await;
        if is_absent(&described) {
            described = self.describe_share_group(group).await;
        }
        if is_absent(&described) {
            described = self.describe_streams_group(group).await;
        }
        if is_absent(&described) { Err(absent) } else { described }
    }

    fn describe_classic_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<DescribedGroup, Error>> {
        Box::pin(async move {
            let request =
                DescribeGroupsRequest { groups: vec![Str::from(group)], ..DescribeGroupsRequest::default() };
            let judge = |response: &DescribeGroupsResponse| {
                let said = response.groups.first();
                let said = said.ok_or_else(|| Error::group(group, ErrorCode::UnknownServerError))?;
                check(said.error_code, |code| Error::group(group, code))
            };
            let response =
                coordinator::ask(&self.client, group, &request, DESCRIBE_GROUPS_VERSIONS, judge).await?;
            let said = response.groups.into_iter().next().expect("judged");
            if said.group_state == DEAD {
                return Err(Error::group(group, ErrorCode::GroupIdNotFound));
            }
            let members = said.members.iter().map(|member| GroupMember {
                id: member.member_id.to_string(),
                instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions: membership::read_assignment(&member.member_assignment).unwrap_or_default(),
                topics: match membership::read_subscription(&member.member_metadata) {
                    Ok(subscription) if said.protocol_type == "consumer" => subscription.topics,
                    _ => Vec::new(),
                },
                ..GroupMember::default()
            });
            Ok(DescribedGroup {
                id: said.group_id.to_string(),
                state: said.group_state.to_string(),
                protocol_type: said.protocol_type.to_string(),
                assignor: said.protocol_data.to_string(),
                coordinator: coordinator::find(&self.client, group).await?,
                members: members.collect(),
                group_type: GroupType::Classic,
                epoch: None,
            })
        })
    }

    /// Deletes a group without members, with its offsets.
    ///
    /// # Errors
    /// [`Error::Group`] with `NonEmptyGroup` or `GroupIdNotFound`.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let request =
            DeleteGroupsRequest { groups_names: vec![Str::from(group)], ..DeleteGroupsRequest::default() };
        let judge = |response: &DeleteGroupsResponse| {
            let said = response.results.first();
            let said = said.ok_or_else(|| Error::group(group, ErrorCode::UnknownServerError))?;
            check(said.error_code, |code| Error::group(group, code))
        };
        let done = ErrorCode::GroupIdNotFound;
        self.tell_coordinator(group, &request, DELETE_GROUPS_VERSIONS, judge, done).await
    }

    /// Removes a member from a group, by instance id if it is static, otherwise by member id. A static member would
    /// keep its partitions until its session times out. A program that is still running joins again.
    ///
    /// # Errors
    /// [`Error::Group`] with `UnknownMemberId` when the member is not in the group.
    pub async fn remove_member(&self, group: &str, member: &GroupMember) -> Result<(), Error> {
        let identity = match &member.instance_id {
            Some(instance) => {
                MemberIdentity { group_instance_id: Some(instance.as_str().into()), ..Default::default() }
            }
            None => MemberIdentity { member_id: member.id.as_str().into(), ..Default::default() },
        };
        let reason = Some(Str::from_static(REMOVED_BY_ADMIN));
        let members = vec![MemberIdentity { reason, ..identity }];
        let request = LeaveGroupRequest { group_id: Str::from(group), members, ..Default::default() };
        let judge = |response: &LeaveGroupResponse| {
            let codes = std::iter::once(response.error_code);
            let mut codes = codes.chain(response.members.iter().map(|member| member.error_code));
            codes.try_for_each(|code| check(code, |code| Error::group(group, code)))
        };
        let done = ErrorCode::UnknownMemberId;
        self.tell_coordinator(group, &request, LEAVE_GROUP_VERSIONS, judge, done).await
    }

    /// The committed offsets at which a group continues reading. Waits for commits that are in progress.
    ///
    /// # Errors
    /// [`Error::Group`]; [`Error::TimedOut`] when a commit in progress does not finish, for example for lack of
    /// replicas.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, i64>, Error> {
        let committed = committed::fetch(&self.client, group, true).await?;
        Ok(committed.into_iter().map(|(place, committed)| (place, committed.offset)).collect())
    }

    /// All committed offsets of a group with their metadata, as they are now. Does not wait for commits that are in
    /// progress, so use [`Admin::committed_offsets`] to continue reading.
    ///
    /// # Errors
    /// [`Error::Group`].
    pub async fn describe_committed_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Error> {
        committed::fetch(&self.client, group, false).await
    }

    /// Sets the committed offsets of a group without members. As with Kafka's tools, this clears the metadata that
    /// clients have stored with the old offsets, since it belongs to another position.
    /// [`Admin::alter_committed_offsets`] sets it as well.
    ///
    /// # Errors
    /// [`Error::Group`] with `UnknownMemberId` while the group has members.
    pub async fn set_committed_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, i64)],
    ) -> Result<(), Error> {
        let offsets =
            offsets.iter().map(|(place, offset)| (place.clone(), CommittedOffset::new(*offset, "")));
        self.alter_committed_offsets(group, &offsets.collect::<Vec<_>>()).await
    }

    /// Like [`Admin::set_committed_offsets`], but also sets the metadata of each offset.
    ///
    /// # Errors
    /// The same as for [`Admin::set_committed_offsets`]; [`Error::Partition`] with `OffsetMetadataTooLarge`.
    pub async fn alter_committed_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, CommittedOffset)],
    ) -> Result<(), Error> {
        let committer = Committer::without_membership(group);
        let commit = || committed::commit_with_metadata(&self.client, &committer, offsets);
        committed::until_topics_are_known(&self.client, commit).await
    }

    /// Deletes committed offsets of a group. This is only possible for topics that the group does not read now.
    ///
    /// # Errors
    /// [`Error::Group`], [`Error::Partition`].
    pub async fn delete_committed_offsets(
        &self,
        group: &str,
        places: &[TopicPartition],
    ) -> Result<(), Error> {
        let mut request =
            OffsetDeleteRequest { group_id: Str::from(group), ..OffsetDeleteRequest::default() };
        for place in places {
            let partition = OffsetDeleteRequestPartition { partition_index: place.partition };
            match request.topics.iter_mut().find(|topic| topic.name == place.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => request.topics.push(OffsetDeleteRequestTopic {
                    name: place.topic.clone(),
                    partitions: vec![partition],
                }),
            }
        }
        let judge = |response: &OffsetDeleteResponse| {
            check(response.error_code, |code| Error::group(group, code))?;
            for topic in &response.topics {
                for partition in &topic.partitions {
                    check(partition.error_code, |code| {
                        Error::partition(&topic.name, partition.partition_index, code)
                    })?;
                }
            }
            Ok(())
        };
        coordinator::ask(&self.client, group, &request, OFFSET_DELETE_VERSIONS, judge).await?;
        Ok(())
    }
}

/// Whether the group is not of the type that was asked for. A broker may lack the type's API, or have the type turned off.
fn is_absent(described: &Result<DescribedGroup, Error>) -> bool {
    described.as_ref().is_err_and(|error| {
        matches!(error, Error::Unsupported { .. })
            || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
    })
}
