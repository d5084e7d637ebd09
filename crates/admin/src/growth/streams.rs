//! Whether the internal topics of a Kafka Streams application fit its source topics. Streams never changes the partition count of an
//! internal topic, and refuses to run if it differs from the one that the topology requires. So does a processor of the Rust client.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::internals::{CollectMap as _, counted, streams_group};
use ottla_client_sdk::{Admin, DescribedGroup, Error, GroupListing, GroupType, Topic};
use ottla_protocol::generated::streams_group_describe::{Subtopology, TopicInfo};

use super::GrownTopic;

/// The assignor of Kafka Streams in the classic protocol.
pub(crate) const ASSIGNOR: &str = "stream";
const REMEDY: &str = "The application runs again after you stop it and delete its internal topics and local state, or with a new `application.id`. It then has to rebuild its state from the source topics.";
const EITHER_REMEDY: &str = "A processor of the Rust client runs again with a new group, and a Kafka Streams application with a new `application.id`. It then has to rebuild its state from the source topics.";
const CHANGELOG: &str = "-changelog";
/// The last two are those of foreign-key joins.
const INTERNAL_SUFFIXES: [&str; 4] =
    [CHANGELOG, "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// The number of partitions of each topic.
pub(crate) type Counts = BTreeMap<String, i32>;

pub(crate) fn counts(topics: &[Topic]) -> Counts {
    topics.iter().map(|topic| (topic.name.to_string(), topic.partitions_count())).collect_map()
}

/// An internal topic whose partition count is not the one that a source topic requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Misfit {
    pub topic: String,
    pub partitions: i32,
    /// The topic that determines the count.
    pub source: String,
    pub required: i32,
    /// False if the internal topic may depend on another source, or the application may set its count.
    pub is_certain: bool,
}

impl Misfit {
    pub fn text(&self) -> String {
        let Misfit { topic, source, required, .. } = self;
        let partitions = counted(self.partitions, "partition");
        format!("internal topic {topic} has {partitions}, but needs {required} to match topic {source}")
    }

    /// What kind of application group `id` is, and how it runs again. A store of Kafka Streams can have a processor's name.
    pub fn application(&self, id: &str) -> (&'static str, &'static str) {
        match self.topic == processor_changelog(id, &self.source) {
            true => ("stateful application", EITHER_REMEDY),
            false => ("Kafka Streams application", REMEDY),
        }
    }
}

fn processor_changelog(id: &str, input: &str) -> String {
    format!("{id}-{input}{CHANGELOG}")
}

pub(crate) enum Topology {
    /// That of a streams group (KIP-1071).
    Described(Vec<Subtopology>),
    /// With the classic protocol brokers do not know the topology, so internal topics are recognized by their names.
    Inferred { sources: Vec<String>, internal: Vec<String> },
}

impl Topology {
    /// `None` unless the group is an application that may have internal topics. `read` are the topics that it reads.
    pub async fn of(
        admin: &Admin,
        group: &DescribedGroup,
        read: &BTreeSet<String>,
        groups: &[GroupListing],
        counts: &Counts,
    ) -> Result<Option<Topology>, Error> {
        if group.group_type == GroupType::Streams {
            let topology = streams_group(admin, &group.id).await?.topology;
            return Ok(Some(Topology::Described(
                topology.and_then(|it| it.subtopologies).unwrap_or_default(),
            )));
        }
        let is_processor =
            read.iter().any(|input| counts.contains_key(&processor_changelog(&group.id, input)));
        let has_state = is_processor || may_be_streams(group);
        Ok(has_state.then(|| Topology::infer(&group.id, read, groups, counts)).flatten())
    }

    pub(super) fn infer(
        id: &str,
        read: &BTreeSet<String>,
        groups: &[GroupListing],
        counts: &Counts,
    ) -> Option<Topology> {
        let is_of = |topic: &str, id: &str| topic.strip_prefix(id).is_some_and(|rest| rest.starts_with('-'));
        // The topics of application `shop-eu` also begin with `shop-`.
        let is_internal = |topic: &&String| {
            is_of(topic, id)
                && INTERNAL_SUFFIXES.iter().any(|suffix| topic.ends_with(suffix))
                && !groups.iter().any(|other| other.id.len() > id.len() && is_of(topic, &other.id))
        };
        let internal: Vec<String> = counts.keys().filter(is_internal).cloned().collect();
        let sources = read.iter().filter(|topic| !internal.contains(topic)).cloned().collect();
        (!internal.is_empty()).then_some(Topology::Inferred { sources, internal })
    }

    /// The internal topics that will not fit once topics have grown.
    pub fn misfits_after(&self, before: &Counts, grown: &[GrownTopic]) -> Vec<Misfit> {
        let mut after = before.clone();
        after.extend(grown.iter().map(|it| (it.name.clone(), it.partitions_after)));
        match self {
            Topology::Described(parts) => {
                // A running group reports a count for every repartition topic, whether or not the application has set it.
                let derived = required_counts(parts, before, &|_| false);
                let is_fixed = |topic: &TopicInfo| {
                    topic.partitions > 0
                        && derived.get(topic.name.as_str()).is_none_or(|it| it.0 != topic.partitions)
                };
                misfits(parts, &after, &is_fixed)
            }
            Topology::Inferred { sources, internal } => {
                let mut found = Vec::new();
                for topic in internal {
                    let matching =
                        Vec::from_iter(sources.iter().filter(|it| before.get(*it) == before.get(topic)));
                    let differing =
                        Vec::from_iter(matching.iter().filter(|it| after.get(**it) != after.get(topic)));
                    let is_certain = differing.len() == matching.len();
                    found.extend(
                        differing.into_iter().filter_map(|source| misfit(topic, source, &after, is_certain)),
                    );
                }
                found
            }
        }
    }

    /// The internal topics that do not fit now. `used` says how many partitions of a source topic the group is known to have had, and
    /// whether that number is exact.
    pub fn misfits_now(&self, counts: &Counts, used: &dyn Fn(&str) -> (i32, bool)) -> Vec<Misfit> {
        match self {
            Topology::Described(parts) => misfits(parts, counts, &|topic| topic.partitions > 0),
            Topology::Inferred { sources, internal } => {
                let repartitions = || internal.iter().filter(|it| !it.ends_with(CHANGELOG));
                let of_topic = |topic: &String| {
                    let count = *counts.get(topic)?;
                    let has_count = |other: &String| counts.get(other) == Some(&count);
                    let source = sources.iter().find(|source| {
                        let (used, is_exact) = used(source);
                        counts.get(*source) > Some(&count) && (used == count || (used < count && !is_exact))
                    })?;
                    let has_no_input = topic.ends_with(CHANGELOG) && !repartitions().any(has_count);
                    let is_certain = !sources.iter().any(has_count) && (has_no_input || used(source).1);
                    misfit(topic, source, counts, is_certain)
                };
                internal.iter().filter_map(of_topic).collect()
            }
        }
    }
}

/// A classic group reports its assignor only while it is stable.
pub(crate) fn may_be_streams(group: &DescribedGroup) -> bool {
    let is_unknown = group.assignor.is_empty() || group.members.is_empty();
    group.group_type == GroupType::Streams
        || (group.group_type == GroupType::Classic && (group.assignor == ASSIGNOR || is_unknown))
}

fn misfit(topic: &str, source: &str, counts: &Counts, is_certain: bool) -> Option<Misfit> {
    let (partitions, required) = (*counts.get(topic)?, *counts.get(source)?);
    Some(Misfit { topic: topic.to_owned(), partitions, source: source.to_owned(), required, is_certain })
}

fn misfits(parts: &[Subtopology], counts: &Counts, is_fixed: &dyn Fn(&TopicInfo) -> bool) -> Vec<Misfit> {
    let differing =
        required_counts(parts, counts, is_fixed).into_iter().filter_map(|(topic, (required, source))| {
            let partitions = *counts.get(topic).filter(|count| **count != required && topic != source)?;
            Some(Misfit {
                topic: topic.to_owned(),
                partitions,
                source: source.to_owned(),
                required,
                is_certain: true,
            })
        });
    differing.collect()
}

/// For each internal topic, the count that it needs and the topic that determines it. A subtopology has as many tasks as its widest
/// input has partitions. Its changelogs need that many, and so do the repartition topics that it writes, unless they are fixed.
fn required_counts<'a>(
    parts: &'a [Subtopology],
    counts: &Counts,
    is_fixed: &dyn Fn(&TopicInfo) -> bool,
) -> BTreeMap<&'a str, (i32, &'a str)> {
    let sources = |part: &'a Subtopology| {
        part.source_topics.iter().filter_map(|name| Some((*counts.get(name.as_str())?, name.as_str())))
    };
    let (mut required, mut derived) = (BTreeMap::new(), BTreeSet::new());
    for part in parts {
        for topic in &part.repartition_source_topics {
            let name = topic.name.as_str();
            // In a join it follows the other side. The description does not say which topics are joined.
            let joined = sources(part).find(|(count, _)| counts.get(name) == Some(count));
            match joined.or(is_fixed(topic).then_some((topic.partitions, name))) {
                Some(count) => required.extend([(name, count)]),
                None => derived.extend([name]),
            }
        }
        // The source topic of a table can serve as its changelog.
        let changelogs =
            part.state_changelog_topics.iter().filter(|it| !part.source_topics.contains(&it.name));
        derived.extend(changelogs.map(|topic| topic.name.as_str()));
    }
    // Each round carries the counts at least one subtopology further.
    for _ in parts {
        let before = required.clone();
        for part in parts {
            let inputs =
                part.repartition_source_topics.iter().filter_map(|it| required.get(it.name.as_str()));
            let Some(tasks) = inputs.copied().chain(sources(part)).max() else { continue };
            let changelogs = part.state_changelog_topics.iter().map(|topic| &topic.name);
            for name in
                changelogs.chain(&part.repartition_sink_topics).filter(|it| derived.contains(it.as_str()))
            {
                let count = required.entry(name.as_str()).or_insert(tasks);
                *count = tasks.max(*count);
            }
        }
        if required == before {
            break;
        }
    }
    required
}
