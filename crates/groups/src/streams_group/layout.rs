//! A topology applied to the topics that exist: the partitions of its internal topics, and its tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::generated::records::streams_group::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};
use ottla_protocol::wire::Str;

use super::status::StatusCode;
use super::tasks::TaskId;
use super::topology::{Topology, inputs, summary};
use crate::limits::{TASK_PARTITIONS_MAX, TASKS_MAX};

/// Why a group cannot have tasks.
pub(super) type Obstacle = (StatusCode, String);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Layout {
    /// The partitions that each topic has or is to have. Empty if they cannot be determined.
    pub partitions: BTreeMap<Str, i32>,
    /// The number of tasks, by the subtopology's index. Empty if there is an obstacle.
    pub task_counts: Vec<i32>,
    /// The internal topics that have to be created.
    pub missing: Arc<[CreatableTopic]>,
    pub obstacle: Option<Obstacle>,
}

impl Layout {
    /// `existing` gives the partitions of a topic, if it exists.
    pub(super) fn of(topology: &Topology, existing: impl Fn(&str) -> Option<i32>) -> Self {
        Self::try_of(topology, existing)
            .unwrap_or_else(|obstacle| Self { obstacle: Some(obstacle), ..Self::default() })
    }

    fn try_of(topology: &Topology, existing: impl Fn(&str) -> Option<i32>) -> Result<Self, Obstacle> {
        let parts = topology.subtopologies();
        let sources: BTreeSet<&Str> = parts.iter().flat_map(|part| &part.source_topics).collect();
        let absent: Vec<&Str> = sources.iter().copied().filter(|topic| existing(topic).is_none()).collect();
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(absent));
            return Err((StatusCode::MissingSourceTopics, detail));
        }
        let mut counts = topology.repartition_counts(|topic| existing(topic).unwrap_or(0));
        counts.extend(sources.iter().filter_map(|topic| Some((*topic, existing(topic)?))));
        for part in parts {
            for group in &part.copartition_groups {
                copartition(part, group, &mut counts).map_err(incorrectly_partitioned)?;
            }
        }
        let tasks_of = |part| inputs(part).filter_map(|topic| counts.get(topic).copied()).max().unwrap_or(0);
        let task_counts: Vec<i32> = parts.iter().map(tasks_of).collect();
        let tasks: i64 = task_counts.iter().copied().map(i64::from).sum();
        if tasks > TASKS_MAX as i64 {
            let detail = format!("The topology has {tasks} tasks; the limit is {TASKS_MAX}.");
            return Err(incorrectly_partitioned(detail));
        }
        let read = parts.iter().flat_map(inputs).filter_map(|topic| counts.get(topic).copied());
        let read: i64 = read.map(i64::from).sum();
        if read > TASK_PARTITIONS_MAX as i64 {
            let detail = format!("The tasks read {read} partitions; the limit is {TASK_PARTITIONS_MAX}.");
            return Err(incorrectly_partitioned(detail));
        }

        let mut internal: BTreeMap<&Str, &TopicInfo> = BTreeMap::new();
        for (part, tasks) in parts.iter().zip(&task_counts) {
            internal.extend(part.repartition_source_topics.iter().map(|topic| (&topic.name, topic)));
            // The source topic of a table can serve as its changelog.
            for topic in part.state_changelog_topics.iter().filter(|topic| !sources.contains(&topic.name)) {
                let count = counts.entry(&topic.name).or_default();
                *count = (*count).max(*tasks);
                internal.insert(&topic.name, topic);
            }
        }
        let mut missing = Vec::new();
        for (name, topic) in internal {
            let expected = counts.get(name).copied().unwrap_or(0);
            match existing(name) {
                None => missing.push(creatable(topic, expected)),
                Some(found) if found == expected => {}
                Some(found) => {
                    return Err(incorrectly_partitioned(format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                    )));
                }
            }
        }
        let partitions = counts.into_iter().map(|(name, count)| (name.clone(), count)).collect();
        if missing.is_empty() {
            return Ok(Self { partitions, task_counts, ..Self::default() });
        }
        let detail = format!("Internal topics are missing: {}", summary(missing.iter().map(|t| &t.name)));
        let obstacle = Some((StatusCode::MissingInternalTopics, detail));
        Ok(Self { partitions, task_counts: Vec::new(), missing: missing.into(), obstacle })
    }

    /// All tasks, with whether they have state.
    pub(super) fn tasks(&self, topology: &Topology) -> Vec<(TaskId, bool)> {
        let parts = topology.subtopologies().iter().zip(&self.task_counts);
        let tasks = parts.flat_map(|(part, count)| {
            let id = |partition| TaskId { subtopology: part.subtopology_id.clone(), partition };
            (0..*count).map(move |partition| (id(partition), !part.state_changelog_topics.is_empty()))
        });
        tasks.collect()
    }
}

fn incorrectly_partitioned(detail: String) -> Obstacle {
    (StatusCode::IncorrectlyPartitionedTopics, detail)
}

/// Gives the topics of a join the same number of partitions. Only repartition topics without a fixed number can adapt.
fn copartition<'a>(
    part: &'a Subtopology,
    group: &CopartitionGroup,
    counts: &mut BTreeMap<&'a Str, i32>,
) -> Result<(), String> {
    let count_of = |name: &'a Str| (name, counts.get(name).copied().unwrap_or(0));
    let sources: BTreeMap<&Str, i32> =
        pick(&part.source_topics, &group.source_topics).map(count_of).collect();
    let repartition = pick(&part.repartition_source_topics, &group.repartition_source_topics);
    let (fixed, flexible): (Vec<_>, Vec<_>) = repartition.partition(|topic| topic.partitions > 0);
    let fixed: BTreeMap<&Str, i32> = fixed.iter().map(|topic| (&topic.name, topic.partitions)).collect();

    let leading = if sources.is_empty() { &fixed } else { &sources };
    let most = flexible.iter().map(|topic| count_of(&topic.name).1).max();
    let Some(count) = leading.values().next().copied().or(most) else { return Ok(()) };
    if leading.values().any(|other| *other != count) {
        let all: Vec<String> = leading.iter().map(|(name, count)| format!("{name}={count}")).collect();
        return Err(format!(
            "Following topics do not have the same number of partitions: [{{{}}}]",
            all.join(", ")
        ));
    }
    if let Some((name, other)) = fixed.iter().find(|(_, other)| **other != count) {
        return Err(format!(
            "Number of partitions [{other}] of repartition topic [{name}] doesn't match number of partitions [{count}] of the source topic."
        ));
    }
    counts.extend(flexible.iter().map(|topic| (&topic.name, count)));
    Ok(())
}

fn pick<'a, T>(all: &'a [T], indexes: &[i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(|index| all.get(usize::try_from(*index).ok()?))
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let config = |config: &TopicConfig| CreatableTopicConfig {
        name: config.key.clone(),
        value: Some(config.value.clone()),
        ..Default::default()
    };
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: topic.topic_configs.iter().map(config).collect(),
        ..Default::default()
    }
}
