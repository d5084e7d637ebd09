//! Which groups are stuck or fall behind, for lists. This only selects the groups that have a backlog. They are then judged by the same
//! code and on the same history as in `ottla group why`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::{Admin, DescribedGroup, Error, GroupListing};
use serde::Serialize;

use super::backoff::Backoffs;
use super::course::{ATTEMPTS_APART_MS_MAX, BACKLOG_MS, Course, FINE_PARTITIONS_MAX};
use super::shapes::Curve;
use crate::dead_letters::REPLAY_GROUP_PREFIX;
use crate::history::{History, Kind, Measure, Query, Subject};
use crate::lag::{self, ConsumedPartition, ListedGroup};
use crate::lookups::{Lookups, PATIENCE};
use crate::omissions;

/// The most groups whose offsets are looked up only for a survey.
const LOOKED_UP_MAX: usize = 1000;
/// The most batches of groups whose history is fetched. One takes some megabytes.
const BATCHES_MAX: usize = 8;

type Batch<'a> = Vec<(&'a DescribedGroup, &'a [ConsumedPartition])>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Normal,
    FallingBehind,
    /// With a text such as `at offset 5 of orders-0 (2 min)`.
    Stuck(String),
}

impl Status {
    pub fn stuck_reason(&self) -> Option<&str> {
        match self {
            Status::Stuck(reason) => Some(reason),
            Status::Normal | Status::FallingBehind => None,
        }
    }
}

/// A status in the JSON of all commands. All fields are null if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct StatusFields {
    pub is_stuck: Option<bool>,
    pub stuck_reason: Option<String>,
    pub is_falling_behind: Option<bool>,
}

impl From<Option<&Status>> for StatusFields {
    fn from(status: Option<&Status>) -> StatusFields {
        StatusFields {
            is_stuck: status.map(|it| it.stuck_reason().is_some()),
            stuck_reason: status.and_then(Status::stuck_reason).map(str::to_owned),
            is_falling_behind: status.map(|it| *it == Status::FallingBehind),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct GroupStatuses {
    /// By group id. Groups that could not be judged are missing, as all are in a cluster without a history.
    pub statuses: BTreeMap<String, Status>,
    /// Whether the cluster has a history, but groups are missing all the same. That has been reported as an omission.
    pub is_partial: bool,
}

impl GroupStatuses {
    /// `listed` has the offsets of the groups, if the caller has looked them up.
    pub fn of<'a>(
        admin: &'a Admin,
        groups: &'a [&GroupListing],
        listed: Option<&'a BTreeMap<String, ListedGroup>>,
    ) -> BoxFuture<'a, GroupStatuses> {
        Box::pin(async move {
            survey(admin, groups, listed)
                .await
                .unwrap_or_else(|error| GroupStatuses::failed(&error.to_string()))
        })
    }

    pub fn failed(why: &str) -> GroupStatuses {
        omissions::report(format!("cannot determine which groups are stuck: {why}"));
        GroupStatuses { is_partial: true, ..GroupStatuses::default() }
    }
}

async fn survey(
    admin: &Admin,
    groups: &[&GroupListing],
    listed: Option<&BTreeMap<String, ListedGroup>>,
) -> Result<GroupStatuses, Error> {
    let [attempts, backlog] =
        [ATTEMPTS_APART_MS_MAX, 2 * BACKLOG_MS].map(|ms| Duration::from_millis(ms.unsigned_abs()));
    let of_groups = Query { kinds: &[Kind::Group], age_max: attempts, step: attempts, ..Query::default() };
    let of_logs = Query { kinds: &[Kind::Partition], age_max: backlog, ..Query::default() };
    let (Some(of_groups), Some(of_logs)) =
        tokio::try_join!(History::ask(admin, &of_groups), History::ask(admin, &of_logs))?
    else {
        return Ok(GroupStatuses::default());
    };
    let (mut statuses, mut active) = (BTreeMap::new(), Vec::new());
    for &group in groups {
        let has = |measure| of_groups.sum(&Subject::Group(group.id.clone()), measure, attempts).0 > 0;
        if is_consuming(group, has) {
            active.push((has(Measure::Advanced), group));
        } else {
            statuses.insert(group.id.clone(), Status::Normal);
        }
    }
    // If not all can be judged, groups with members matter most, and among them those that have not advanced.
    active.sort_by_key(|(has_advanced, group)| (group.state.as_deref() == Some("Empty"), *has_advanced));
    let active: Vec<_> = active.into_iter().map(|(_, group)| group).collect();
    let mut lookups = Lookups::partial(admin, PATIENCE);
    let listed = match listed {
        Some(listed) => listed,
        None => &lag::of_groups(&mut lookups, &active[..active.len().min(LOOKED_UP_MAX)]).await?,
    };
    let mut suspects = Vec::new();
    for group in active.iter().filter_map(|group| listed.get(&group.id)) {
        if group.partitions.iter().any(|it| has_backlog(it, &of_logs)) {
            suspects.push((&group.described, &group.partitions[..]));
        } else {
            statuses.insert(group.described.id.clone(), Status::Normal);
        }
    }
    let (batches, mut courses, mut unverified) = (batches(suspects), Vec::new(), Vec::new());
    let asked: Vec<_> =
        batches.iter().take(BATCHES_MAX).map(|batch| Course::histories(admin, batch)).collect();
    for (histories, batch) in join_all(asked).await.into_iter().zip(&batches) {
        let Ok(Some([of_groups, of_topics])) = histories else { continue };
        for (group, partitions) in batch {
            // Its coordinator always returns a series for a group that is asked for by name.
            if of_groups.series.contains_key(&Subject::Group(group.id.clone())) {
                let course = Course::new(group, partitions, &of_groups, &of_topics);
                if course.status() == Status::Normal && !course.is_undecided() {
                    statuses.insert(group.id.clone(), Status::Normal);
                } else {
                    courses.push((&group.id, *partitions, course));
                }
            }
        }
    }
    let partitions: Vec<_> = courses.iter().flat_map(|(_, partitions, _)| *partitions).collect();
    let backoffs = Backoffs::of(admin, partitions).await;
    for (id, partitions, mut course) in courses {
        course.set_backoffs(partitions, &backoffs);
        if !course.is_undecided() {
            statuses.insert(id.clone(), course.status());
        }
        unverified.extend(course.is_unverified().then_some(id));
    }
    let is_partial = statuses.len() < groups.len();
    if is_partial {
        omissions::report(format!(
            "only {} of {} groups were checked for being stuck, because a leader or coordinator changed recently, a broker did not respond, or there are too many",
            statuses.len(),
            groups.len()
        ));
    }
    if let Some((id, others)) = unverified.split_first() {
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        omissions::report(format!(
            "group {id:?}{more} may not be stuck: the check for aborted records did not finish"
        ));
    }
    Ok(GroupStatuses { statuses, is_partial })
}

/// Whether the group is expected to keep up. `has` tells whether an event has occurred recently.
fn is_consuming(group: &GroupListing, has: impl Fn(Measure) -> bool) -> bool {
    let is_active = group.state.as_deref() != Some("Empty") || has(Measure::Joins) || has(Measure::Commits);
    is_active && !group.id.starts_with(REPLAY_GROUP_PREFIX)
}

/// Whether unread records may be older than [`BACKLOG_MS`]. A partition without a curve has been idle, so all its records are.
fn has_backlog(partition: &ConsumedPartition, of_logs: &History) -> bool {
    let ends = Curve::of(of_logs, &Subject::Partition(partition.place.clone()), Measure::LogEnd);
    let earlier_end = ends.around(of_logs.now_ms() - BACKLOG_MS).or(partition.end);
    !partition.is_caught_up() && partition.committed < earlier_end
}

/// Joins groups as long as each gets the resolution of the history that it would get alone.
fn batches(groups: Batch<'_>) -> Vec<Batch<'_>> {
    let (mut batches, mut count) = (Vec::<Batch<'_>>::new(), 0);
    for group in groups {
        count += group.1.len();
        if let Some(batch) = batches.last_mut().filter(|_| count <= FINE_PARTITIONS_MAX) {
            batch.push(group);
        } else {
            batches.push(vec![group]);
            count = group.1.len();
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::TopicPartition;

    use super::*;
    use crate::why::shapes::tests::{draw, history};

    fn partition(topic: &str, committed: i64) -> ConsumedPartition {
        ConsumedPartition {
            place: TopicPartition::new(topic, 0),
            committed: Some(committed),
            share_lag: None,
            end: Some(120),
            log_end: Some(120),
            member: None,
            lag_ms: None,
            readable: lag::Readable::default(),
        }
    }

    #[test]
    fn a_replay_is_not_expected_to_keep_up() {
        for (id, expected) in [("replay", true), ("ottla-replay-dlq-b4027e26980801a1", false)] {
            let mut group = GroupListing::default();
            (group.id, group.state) = (id.to_owned(), Some("Empty".to_owned()));
            assert_eq!(is_consuming(&group, |measure| measure == Measure::Commits), expected);
        }
    }

    #[test]
    fn old_unread_records_are_a_backlog_also_in_an_idle_partition() {
        let mut history = history(120);
        draw(&mut history, &Subject::Partition(TopicPartition::new("busy", 0)), Measure::LogEnd, |s| s);
        let cases = [("busy", 115), ("busy", 100), ("idle", 119), ("idle", 120)];
        assert_eq!(
            cases.map(|(topic, offset)| has_backlog(&partition(topic, offset), &history)),
            [false, true, true, false]
        );
    }

    #[test]
    fn a_large_group_does_not_coarsen_the_history_of_others() {
        let (group, partitions) = (DescribedGroup::default(), vec![partition("t", 0); 501]);
        let groups = [200, 300, 1, 501, 1].map(|count| (&group, &partitions[..count]));
        assert_eq!(Vec::from_iter(batches(groups.into()).iter().map(Vec::len)), [2, 1, 1, 1]);
    }
}
