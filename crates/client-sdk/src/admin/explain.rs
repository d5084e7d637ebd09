//! Explains the state of a group, using Ottla's own API ExplainGroups (key 1000). Kafka's brokers do not have it.

use std::collections::BTreeMap;

use ottla_protocol::generated::explain_groups::{ExplainGroupsRequest, ExplainGroupsResponse};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::ErrorCode;
use crate::coordinator;
use crate::error::{Error, check};
use crate::offsets::TopicPartition;

const EXPLAIN_GROUPS_VERSIONS: (i16, i16) = (0, 1);

/// The recent history of a group, as recorded by its coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupExplanation {
    /// The state, as in [`DescribedGroup::state`](crate::DescribedGroup).
    pub state: String,
    /// Increases with each rebalance. In groups that are not classic it is the group's epoch.
    pub generation: i32,
    /// The recent events, oldest first.
    pub events: Vec<GroupEvent>,
    /// The partitions by topic and index, with their members and the reasons.
    pub partitions: Vec<PartitionExplanation>,
    /// By member id.
    pub(super) silences: BTreeMap<String, Silence>,
}

/// For how long the coordinator has not heard from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Silence {
    pub ms: i64,
    /// The usual time between its heartbeats, if that is known.
    pub interval_ms: Option<i32>,
}

/// An event in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupEvent {
    /// Milliseconds since 1970, by the coordinator's clock.
    pub timestamp_ms: i64,
    /// The generation in which it happened; -1 for an expiry.
    pub generation: i32,
    /// The kind of event, as a word for programs such as `joined`, `left`, `timed-out`, `rebalancing`, `stable`,
    /// `assigned`, `converted`, `expired`.
    pub kind: String,
    /// The member that it concerns; `None` for the group as a whole.
    pub member_id: Option<String>,
    /// The client id of that member.
    pub client_id: Option<String>,
    /// A description for people.
    pub text: String,
}

/// Why a partition is assigned to its member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionExplanation {
    /// The partition.
    pub place: TopicPartition,
    /// The member that it is assigned to, if any.
    pub member_id: Option<String>,
    /// The member that it was assigned to before, if any.
    pub previous_member_id: Option<String>,
    /// The generation in which its member got it; -1 if it has an offset, but no member is known to have had it.
    pub since_generation: i32,
    /// The reason, for people.
    pub reason: String,
    /// When its offset was committed, in milliseconds since 1970 by the coordinator's clock; `None` if there is no
    /// committed offset or the broker does not report the time.
    pub commit_timestamp_ms: Option<i64>,
}

impl Admin {
    /// Explains the state of a group: its recent events, and why each partition is assigned to its member.
    ///
    /// # Errors
    /// [`Error::Group`] with `GroupIdNotFound` when the group does not exist; [`Error::Unsupported`] for all brokers
    /// except Ottla's.
    pub async fn explain_group(&self, group: &str) -> Result<GroupExplanation, Error> {
        self.explain_group_despite(group, ErrorCode::None).await
    }

    /// Also accepts a response with the `tolerated` error. A group that is not found may have an `expired` event.
    pub(super) async fn explain_group_despite(
        &self,
        group: &str,
        tolerated: ErrorCode,
    ) -> Result<GroupExplanation, Error> {
        let request =
            ExplainGroupsRequest { group_ids: vec![Str::from(group)], ..ExplainGroupsRequest::default() };
        let judge = |response: &ExplainGroupsResponse| {
            let said = response.groups.first();
            let said = said.ok_or_else(|| Error::group(group, ErrorCode::UnknownServerError))?;
            if said.error_code == tolerated.code() {
                return Ok(());
            }
            check(said.error_code, |code| Error::group(group, code))
        };
        let response =
            coordinator::ask(&self.client, group, &request, EXPLAIN_GROUPS_VERSIONS, judge).await?;
        let said = response.groups.into_iter().next().expect("judged");
        let events = said.events.into_iter().map(|event| GroupEvent {
            timestamp_ms: event.timestamp_ms,
            generation: event.generation_id,
            kind: event.kind.to_string(),
            member_id: not_empty(&event.member_id),
            client_id: not_empty(&event.client_id),
            text: event.text.to_string(),
        });
        let partitions = said.partitions.into_iter().map(|partition| PartitionExplanation {
            place: TopicPartition { topic: partition.topic.detached(), partition: partition.partition_index },
            member_id: not_empty(&partition.member_id),
            previous_member_id: not_empty(&partition.previous_member_id),
            since_generation: partition.since_generation,
            reason: partition.reason.to_string(),
            commit_timestamp_ms: Some(partition.commit_timestamp_ms).filter(|ms| *ms >= 0),
        });
        let silences = said.members.iter().map(|member| {
            let interval_ms = Some(member.heartbeat_interval_ms).filter(|ms| *ms >= 0);
            (member.member_id.to_string(), Silence { ms: member.silent_ms, interval_ms })
        });
        Ok(GroupExplanation {
            silences: silences.collect(),
            state: said.group_state.to_string(),
            generation: said.generation_id,
            events: events.collect(),
            partitions: partitions.collect(),
        })
    }
}

pub(super) fn not_empty(text: &Str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}
