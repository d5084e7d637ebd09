//! Read access to a shard: committed offsets, groups as the admin requests show them, explanations, counts.

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_groups::{DescribedGroup, DescribedGroupMember};
use ottla_protocol::generated::list_groups::ListedGroup;
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use ottla_protocol::ids::Uuid;
use ottla_protocol::phrases::IS_NOT_A;
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::explain::shown;
use super::group::Group;
use super::kind::match_kind;
use super::modern::check_fetch;
use super::offsets::nothing_fetched;
use super::{GroupEvent, GroupExplanation, GroupShard};

/// From this version on DescribeGroups distinguishes a group that does not exist from a dead one.
const DESCRIBE_NOT_FOUND_SINCE: i16 = 6;
/// How long a commit shows that a group without members is in use. The lag alert uses the same time.
const COMMITTING_MS: i64 = 3_600_000;

/// How likely it is that a group is still in use, in ascending order. Groups that are in use compare as equal,
/// so that a truncated list has the same ones each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// The time of its last commit or member.
    IdleSince(Option<i64>),
    /// A client that is not a member has committed recently, as Flink does.
    Committing,
    HasMembers,
}

/// A summary of a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupSummary<'a>(&'a Group);

impl<'a> GroupSummary<'a> {
    /// Its id.
    #[must_use]
    pub fn id(self) -> &'a Str {
        &self.0.core.id
    }

    /// Its state, as named in DescribeGroups.
    #[must_use]
    pub fn state(self) -> &'static str {
        self.0.kind.state()
    }

    /// Its type, as named in ListGroups: `classic`, `consumer`, `share` or `streams`.
    #[must_use]
    pub fn group_type(self) -> &'static str {
        self.0.kind.name()
    }

    /// How many members it has.
    #[must_use]
    pub fn members_count(self) -> usize {
        self.0.kind.members_count()
    }

    /// Iterates over the offsets of a group without members.
    #[must_use]
    pub fn liveness(self, wall_ms: i64) -> Liveness {
        if self.members_count() > 0 {
            return Liveness::HasMembers;
        }
        let core = &self.0.core;
        let commit_ms = core.offsets.iter().map(|(_, _, offset)| offset.commit_timestamp_ms).max();
        if commit_ms > core.state_since_ms.max(Some(wall_ms - COMMITTING_MS)) {
            Liveness::Committing
        } else {
            Liveness::IdleSince(commit_ms.max(core.state_since_ms))
        }
    }

    /// Whether it has had neither members nor commits after this time, and could be evicted.
    #[must_use]
    pub fn is_unused_after(self, wall_ms: i64) -> bool {
        self.0.idle_since_ms(wall_ms).is_some()
    }

    /// How many offsets are committed.
    #[must_use]
    pub fn offsets_count(self) -> usize {
        self.0.core.offsets.len()
    }

    /// Every committed offset: topic, partition, offset.
    pub fn committed(self) -> impl Iterator<Item = (&'a Str, i32, i64)> {
        self.0.core.offsets.iter().map(|(topic, index, committed)| (topic, index, committed.offset))
    }

    /// The committed offsets in the topics that exist: topic id, partition, offset.
    pub fn committed_in(self, image: &MetadataImage) -> impl Iterator<Item = (Uuid, i32, i64)> {
        self.0.core.offsets.iter().filter_map(|(topic, index, committed)| {
            let id = image.topic_by_name(topic)?.id;
            committed.is_of(id).then_some((id, index, committed.offset))
        })
    }

    /// Its entry in ListGroups.
    #[must_use]
    pub fn listed(self) -> ListedGroup {
        let group_type = Str::from_static(self.group_type());
        let protocol_type =
            self.0.kind.classic().map_or(Some(&group_type), |classic| classic.protocol_type.as_ref());
        ListedGroup {
            group_id: self.0.core.id.clone(),
            protocol_type: protocol_type.cloned().unwrap_or_default(),
            group_state: Str::from_static(self.state()),
            group_type,
            ..ListedGroup::default()
        }
    }
}

impl GroupShard {
    /// Committed offsets of a group: for the requested partitions (-1 where none is committed), or for all when `topics` is `None`.
    /// `id_of` returns the present id of a topic name, or zeros where that does not matter: offsets of an earlier topic of the same name
    /// are ignored. With `require_stable`, offsets that a transaction may still change are answered UNSTABLE_OFFSET_COMMIT. Member id and
    /// epoch are checked in modern groups.
    #[must_use]
    pub fn fetch_offsets(
        &self,
        group: &OffsetFetchRequestGroup,
        id_of: impl Fn(&str) -> Uuid,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let Some(found) = self.groups.get(&group.group_id) else { return nothing_fetched(group) };
        if let Err(code) = match_kind!(&found.kind, _ => Ok(()), modern => check_fetch(modern, group)) {
            let (group_id, error_code) = (group.group_id.clone(), code.code());
            return OffsetFetchResponseGroup { group_id, error_code, ..OffsetFetchResponseGroup::default() };
        }
        OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics: found.core.fetch_offsets(group, id_of, require_stable),
            ..OffsetFetchResponseGroup::default()
        }
    }

    /// Sets UNSTABLE_OFFSET_COMMIT on each offset of such a response that a commit in flight may change.
    pub fn mark_unstable(&self, fetched: &mut OffsetFetchResponseGroup) {
        let Some(group) = self.groups.get(&fetched.group_id) else { return };
        for topic in &mut fetched.topics {
            for partition in &mut topic.partitions {
                if group.core.offsets.is_writing(&(topic.name.clone(), partition.partition_index)) {
                    partition.error_code = ErrorCode::UnstableOffsetCommit.code();
                }
            }
        }
    }

    /// Whether a commit is in flight that may change the result of [`Self::fetch_offsets`].
    #[must_use]
    pub fn is_committing(&self, asked: &OffsetFetchRequestGroup) -> bool {
        self.groups.get(&asked.group_id).is_some_and(|group| group.core.offsets.is_writing_some(asked))
    }

    /// A group as DescribeGroups shows it in `version`: one that does not exist or is not classic is `Dead`, from version 6 on with GROUP_ID_NOT_FOUND.
    #[must_use]
    pub fn describe(&self, group_id: &str, version: i16) -> DescribedGroup {
        let group = self.groups.get(group_id);
        if let Some(group) = group.and_then(|group| group.kind.classic()) {
            return describe(group);
        }
        let mut out = DescribedGroup {
            group_id: group_id.into(),
            group_state: State::Dead.name().into(),
            ..DescribedGroup::default()
        };
        if version >= DESCRIBE_NOT_FOUND_SINCE {
            out.error_code = ErrorCode::GroupIdNotFound.code();
            let what =
                if group.is_some() { format!("{IS_NOT_A}classic group") } else { " not found".to_owned() };
            out.error_message = Some(format!("Group {}{what}.", shown(group_id)).into());
        }
        out
    }

    /// The groups after an id, or all, sorted by id.
    pub fn summaries(&self, behind: Option<&str>) -> impl Iterator<Item = GroupSummary<'_>> {
        self.groups_behind(behind).map(|(_, group)| GroupSummary(group))
    }

    /// `None` when the group does not exist.
    #[must_use]
    pub fn summary(&self, group_id: &str) -> Option<GroupSummary<'_>> {
        self.groups.get(group_id).map(GroupSummary)
    }

    /// The recent events of a group and their reasons; `None` when the group does not exist.
    #[must_use]
    pub fn explain(&self, group_id: &str) -> Option<GroupExplanation> {
        self.groups.get(group_id).map(Group::explain)
    }

    /// The expiry of a group with this id, if the shard remembers one.
    #[must_use]
    pub fn explain_expiry(&self, group_id: &str) -> Option<GroupEvent> {
        self.expired.event(group_id)
    }

    /// How many groups there are.
    #[must_use]
    pub fn groups_count(&self) -> usize {
        self.groups.len()
    }
}

/// Members' metadata is only shown in a stable group, where the assignment was made from it.
fn describe(group: &ClassicGroup) -> DescribedGroup {
    let is_stable = group.state == State::Stable;
    let protocol = group.protocol.clone().filter(|_| is_stable).unwrap_or_default();
    let members = group.members.in_order().map(|member| DescribedGroupMember {
        member_id: member.id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client.id.clone(),
        client_host: member.client.host.clone(),
        member_metadata: if is_stable { member.metadata(&protocol) } else { Default::default() },
        member_assignment: member.assignment.clone(),
        ..DescribedGroupMember::default()
    });
    DescribedGroup {
        group_id: group.id.clone(),
        group_state: Str::from_static(group.state.name()),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        members: members.collect(),
        protocol_data: protocol,
        ..DescribedGroup::default()
    }
}
