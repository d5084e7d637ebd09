//! What added partitions have done to a group. This file gathers the facts; the `rules` decide what is a finding.
//!
//! No broker records when a partition was added, and none knows a consumer's `auto.offset.reset`. So the question is whether the group
//! started at the end of a partition whose records were written when it was already reading the topic.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{CollectMap as _, consumer_connections, is_own_changelog};
use ottla_client_sdk::{
    Admin, Cause, DescribedGroup, GroupExplanation, GroupType, Isolation, Position, Topic, TopicPartition,
};
use ottla_protocol::field_values::group_event;
use ottla_protocol::generated::explain_clients::ExplainedConnection;

use super::Finding;
use super::course::{Course, Track};
use super::progress::UNASSIGNED;
use crate::growth::share_group_may_skip;
use crate::growth::streams::{self, Misfit, Topology};
use crate::lag::ConsumedPartition;
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};
use crate::times::now_ms;

/// The clocks of two brokers may differ by this much.
const CLOCKS_APART_MS: i64 = 1000;

#[derive(Default)]
pub(super) struct Added {
    findings: Vec<Finding>,
    /// What could not be checked.
    pub unchecked: Vec<String>,
    /// The partitions in which the group has started at the end, with that offset.
    skipped: BTreeMap<TopicPartition, i64>,
    /// The topics with such a partition in which the group has not committed since.
    uncommitted: BTreeSet<String>,
    /// The partitions that a running group has not noticed.
    unnoticed: BTreeSet<TopicPartition>,
}

/// What is known of a group in one partition. A topic's are in the order of their indexes.
#[derive(Clone, Debug, Default)]
struct Facts {
    index: i32,
    /// The log start offset and the last stable offset. They are equal if they are unknown.
    start: i64,
    end: i64,
    /// The timestamp of the first record.
    first_record_ms: Option<i64>,
    is_assigned: bool,
    committed: Option<i64>,
    commit_ms: Option<i64>,
    owner: Option<Owner>,
    fetches: Vec<FirstFetch>,
    past: Past,
}

/// What the coordinator remembers of a partition's assignment.
#[derive(Clone, Copy, Debug)]
struct Owner {
    since_generation: i32,
    /// Whether no other member had it before.
    is_first: bool,
    /// When that generation's assignment was made, if the group's events go back to it.
    since_ms: Option<i64>,
}

/// Where a connection of one of the group's clients began to read a partition.
#[derive(Clone, Debug)]
struct FirstFetch {
    client_id: String,
    offset: i64,
    at_ms: i64,
    /// Whether the client had asked for the end of the partition, and got this offset.
    is_at_end: bool,
    /// Whether this connection has ever asked for the end.
    has_listed_end: bool,
    is_open: bool,
}

/// What the brokers' history shows of a partition.
#[derive(Clone, Copy, Debug, Default)]
struct Past {
    /// The earliest time at which the group is known to have had a committed offset, and that offset.
    first_commit: Option<(i64, i64)>,
    /// The partition was empty at this time. `None` unless the history covers all its records.
    empty_ms: Option<i64>,
    /// How many offsets brokers had sent to all consumers by the first commit.
    sent: i64,
    is_rewound: bool,
}

impl Past {
    fn of(track: &Track, is_complete: bool) -> Past {
        let first_commit = track.committed.0.first().map(|step| (step.end_ms, step.value));
        let is_whole = track.end.0.first().is_some_and(|step| {
            is_complete && step.value as f64 <= track.written.sum(step.begin_ms, step.end_ms)
        });
        Past {
            first_commit,
            empty_ms: track.end.passing(0).filter(|_| is_whole).map(|step| step.begin_ms),
            sent: first_commit.map_or(0, |(ms, _)| track.sent.sum(0, ms + CLOCKS_APART_MS).ceil() as i64),
            is_rewound: track.rewound.total(0) > 0,
        }
    }
}

impl Added {
    /// `skew_ms` is how far the brokers' clocks are ahead of this machine's.
    pub fn ask<'a>(
        admin: &'a Admin,
        group: &'a DescribedGroup,
        explanation: Option<&'a GroupExplanation>,
        consumed: &'a [ConsumedPartition],
        course: Option<&'a Course>,
        skew_ms: i64,
    ) -> BoxFuture<'a, Added> {
        Box::pin(async move {
            let mut added = Added::default();
            if group.group_type == GroupType::Share && !share_group_may_skip(admin, group).await {
                return added;
            }
            let told = explanation.map_or(&[][..], |it| &it.partitions);
            let places = consumed.iter().map(|it| &it.place).chain(told.iter().map(|it| &it.place));
            let places = places.filter(|it| !is_own_changelog(&group.id, &it.topic)).cloned().collect();
            let mut lookups = Lookups::partial(admin, PATIENCE);
            let topics = lookups.topics(&places).await.unwrap_or_default();
            // The first partition of a topic was never added.
            let divided = topics.iter().filter(|topic| topic.partitions.len() > 1);
            let filled = consumed.iter().filter(|it| it.end > Some(0)).map(|it| &it.place);
            let filled: BTreeSet<_> = filled.collect();
            let leaders = Leaders::of(divided).filtered(|place| filled.contains(place));
            let starts = lookups.offsets(&leaders, Position::Beginning, Isolation::Committed).await;
            let firsts = lookups.offsets(&leaders, Position::Timestamp(0), Isolation::Committed).await;
            let (starts, firsts) = (starts.unwrap_or_default(), firsts.unwrap_or_default());
            let connections = match starts.is_empty() {
                true => Vec::new(),
                false => consumer_connections(admin, group).await,
            };
            let now_ms = now_ms() + skew_ms;
            let mut fetches = first_fetches(&connections, explanation, now_ms);
            let consumed = consumed.iter().map(|it| (&it.place, it)).collect_map();
            let told = told.iter().map(|it| (&it.place, it)).collect_map();
            let events = explanation.iter().flat_map(|it| &it.events);
            let assignments =
                events.filter(|it| matches!(it.kind.as_str(), group_event::STABLE | group_event::ASSIGNED));
            let assigned_ms = assignments.map(|it| (it.generation, it.timestamp_ms)).collect_map();
            let mut facts_of = |topic: &Topic, index: i32| {
                let place = TopicPartition { topic: topic.name.clone(), partition: index };
                let (consumed, told) = (consumed.get(&place), told.get(&place));
                let end = consumed.and_then(|it| it.end).unwrap_or(0);
                let past = course.and_then(|it| Some(Past::of(it.track(&place)?, it.is_complete)));
                Facts {
                    index,
                    start: starts.get(&place).map_or(end, |it| it.offset),
                    end,
                    first_record_ms: firsts.get(&place).and_then(|it| it.timestamp_ms),
                    is_assigned: consumed.is_some_and(|it| it.member.is_some()),
                    committed: consumed.and_then(|it| it.committed),
                    commit_ms: told.and_then(|it| it.commit_timestamp_ms),
                    owner: told.filter(|it| it.since_generation >= 0).map(|it| Owner {
                        since_generation: it.since_generation,
                        is_first: it.previous_member_id.is_none(),
                        since_ms: assigned_ms.get(&it.since_generation).copied(),
                    }),
                    fetches: fetches.remove(&place).unwrap_or_default(),
                    past: past.unwrap_or_default(),
                }
            };
            let mut facts: BTreeMap<String, Vec<Facts>> = BTreeMap::new();
            for topic in &topics {
                let partitions = (0..topic.partitions_count()).map(|index| facts_of(topic, index));
                facts.insert(topic.name.to_string(), partitions.collect());
            }
            match misfits(admin, group, &facts).await {
                Some(misfits) => added.judge_streams(group, &misfits),
                None => added.unchecked.push(
                    "the internal topics of Kafka Streams could not be checked: no response in time"
                        .to_owned(),
                ),
            }
            for (topic, partitions) in &facts {
                added.judge_topic(group, topic, partitions, now_ms);
            }
            added
        })
    }

    /// Adds its findings, and removes the guesses that they refute. Problems stay before hints.
    pub fn revise(&self, findings: &mut Vec<Finding>) {
        if self.findings.iter().any(|it| it.cause == Cause::InternalTopicMismatch && !it.is_hint) {
            findings.retain(|it| it.cause != Cause::NobodyReads);
        }
        // Skipped records look like unread ones until the group commits.
        let has_skipped = |topic: &String| self.skipped.keys().any(|place| place.topic == *topic);
        findings.retain(|it| match (it.cause, &it.topic) {
            (Cause::StartedAtEnd, Some(topic)) => !has_skipped(topic),
            (Cause::StandsStill, Some(topic)) => it.record.is_some() || !self.uncommitted.contains(topic),
            _ => true,
        });
        let first_hint = findings.iter().position(|it| it.is_hint).unwrap_or(findings.len());
        findings.splice(first_hint..first_hint, self.findings.iter().cloned());
        findings.sort_by_key(|finding| finding.is_hint);
    }

    pub fn has_unassigned(&self) -> bool {
        !self.unnoticed.is_empty()
    }

    /// Corrects the reason for a partition's progress.
    pub fn amend(&self, partition: &ConsumedPartition, reason: String) -> String {
        match self.skipped.get(&partition.place) {
            Some(offset) if partition.committed.is_none() => {
                format!("the group skipped the records before offset {offset}, and has not committed since")
            }
            Some(offset) => format!("{reason}, but the group skipped records before offset {offset}"),
            None if self.unnoticed.contains(&partition.place) => UNASSIGNED.to_owned(),
            None => reason,
        }
    }
}

/// Leaves out the fetches from before the group existed, which are those of another program with the same client id.
fn first_fetches(
    connections: &[ExplainedConnection],
    explanation: Option<&GroupExplanation>,
    now_ms: i64,
) -> BTreeMap<TopicPartition, Vec<FirstFetch>> {
    let first_event = explanation.and_then(|it| it.events.first());
    let created = first_event.filter(|it| it.kind == group_event::JOINED && it.generation <= 2);
    let created_ms = created.map(|it| it.timestamp_ms - CLOCKS_APART_MS);
    let positions =
        || connections.iter().flat_map(|it| it.positions.iter().map(move |position| (it, position)));
    // A client may ask the leader for the end, and fetch from a follower.
    let ends = positions()
        .map(|(_, it)| ((it.topic.as_str(), it.partition_index, it.listed_end_offset), it.listed_end_age_ms));
    let ends = ends.collect_map();
    let mut fetches: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (connection, it) in positions() {
        let at_ms = now_ms - it.first_age_ms;
        if it.first_offset >= 0 && Some(at_ms) >= created_ms {
            let listed_age_ms = ends.get(&(it.topic.as_str(), it.partition_index, it.first_offset));
            fetches.entry(TopicPartition::new(&it.topic, it.partition_index)).or_default().push(FirstFetch {
                client_id: connection.client_id.to_string(),
                offset: it.first_offset,
                at_ms,
                is_at_end: listed_age_ms.is_some_and(|age_ms| age_ms + CLOCKS_APART_MS >= it.first_age_ms),
                has_listed_end: it.listed_end_offset >= 0,
                is_open: connection.closed_age_ms < 0,
            });
        }
    }
    fetches
}

/// The internal topics that do not fit, if the group is a Kafka Streams application; `None` if that cannot be found out.
async fn misfits(
    admin: &Admin,
    group: &DescribedGroup,
    facts: &BTreeMap<String, Vec<Facts>>,
) -> Option<Vec<Misfit>> {
    let is_suspect = match group.group_type {
        GroupType::Streams => matches!(group.state.as_str(), "NotReady" | "Empty"),
        _ => streams::may_be_streams(group) && facts.values().any(|it| rules::used_count(it) < it.len()),
    };
    if !is_suspect {
        return Some(Vec::new());
    }
    let counts = streams::counts(&briefly(PATIENCE, admin.list_topics()).await?);
    let read = facts.keys().cloned().collect();
    let ask = |groups| {
        let (read, counts) = (&read, &counts);
        briefly(PATIENCE, Topology::of(admin, group, read, groups, counts))
    };
    let groups;
    let mut topology = ask(&[]).await?;
    // Listing the groups asks every broker, so it is left until there are topics that may belong to another one.
    if matches!(topology, Some(Topology::Inferred { .. })) {
        groups = briefly(PATIENCE, admin.list_groups()).await?;
        topology = ask(&groups).await?;
    }
    let used = |topic: &str| {
        let partitions = facts.get(topic).map_or(&[][..], Vec::as_slice);
        let count = i32::try_from(rules::used_count(partitions)).unwrap_or(i32::MAX);
        (count, partitions.iter().any(|it| it.is_assigned || it.owner.is_some()))
    };
    Some(topology.map(|it| it.misfits_now(&counts, &used)).unwrap_or_default())
}
