//! A topology as members send it, and what makes it valid whichever topics exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::error_text::error_text;
use ottla_cluster::topic_name::{INTERNAL_TOPICS, validate_topic_name};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::streams_group::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicConfig, TopicInfo,
};
use ottla_protocol::generated::streams_group_heartbeat as wire;
use ottla_protocol::wire::Str;

use super::request::invalid;
use crate::Refusal;
use crate::limits::{SUBTOPOLOGY_ID_BYTES_MAX, TOPOLOGY_BYTES_MAX, TOPOLOGY_PART_BYTES};

/// The topics that an application reads and keeps its state in (KIP-1071).
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Topology {
    /// Subtopologies are sorted by id, and the settings of topics by name: clients send both in any order.
    value: StreamsGroupTopologyValue,
    /// By topic: the indexes of the subtopologies that read it.
    readers: BTreeMap<Str, Vec<usize>>,
    /// [`Topology::topics`], each once.
    names: Arc<[Str]>,
    bytes: usize,
}

impl Topology {
    /// Checks and copies a member's topology.
    pub(super) fn of_request(topology: &wire::Topology) -> Result<Self, Refusal> {
        check_names(topology).map_err(invalid_topology)?;
        if topology.subtopologies.iter().any(|part| !part.source_topic_regex.is_empty()) {
            return Err(invalid("Regular expressions for source topics are not supported yet."));
        }
        let subtopologies = topology.subtopologies.iter().map(subtopology).collect();
        let value = StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies, ..Default::default() };
        let topology = Self::of_record(value);
        topology.check().map_err(invalid_topology)?;
        Ok(topology)
    }

    pub(super) fn of_record(mut value: StreamsGroupTopologyValue) -> Self {
        value.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        let mut readers: BTreeMap<Str, Vec<usize>> = BTreeMap::new();
        for (index, part) in value.subtopologies.iter().enumerate() {
            inputs(part).for_each(|topic| readers.entry(topic.clone()).or_default().push(index));
        }
        let bytes = value.subtopologies.iter().map(bytes).sum();
        let mut topology = Self { value, readers, names: Arc::default(), bytes };
        topology.names = topology.topics().collect::<BTreeSet<_>>().into_iter().cloned().collect();
        topology
    }

    pub(super) fn names(&self) -> Arc<[Str]> {
        self.names.clone()
    }

    pub(super) fn record(&self) -> &StreamsGroupTopologyValue {
        &self.value
    }

    pub(super) fn epoch(&self) -> i32 {
        self.value.epoch
    }

    /// With its index and its layout.
    pub(super) fn held_bytes(&self) -> usize {
        3 * self.bytes
    }

    pub(super) fn subtopologies(&self) -> &[Subtopology] {
        &self.value.subtopologies
    }

    pub(super) fn index_of(&self, id: &str) -> Option<usize> {
        self.subtopologies().binary_search_by(|part| part.subtopology_id.as_str().cmp(id)).ok()
    }

    pub(super) fn readers(&self, topic: &str) -> &[usize] {
        self.readers.get(topic).map_or(&[], Vec::as_slice)
    }

    /// The topics that must exist; some may be repeated.
    pub(super) fn topics(&self) -> impl Iterator<Item = &Str> {
        let of_part = |part| inputs(part).chain(changelogs(part));
        self.subtopologies().iter().flat_map(of_part)
    }

    /// The partitions of each repartition topic: those that the application has fixed, else the most that any input upstream has. Topics
    /// that nothing leads to are left out.
    pub(super) fn repartition_counts(&self, source_count: impl Fn(&str) -> i32) -> BTreeMap<&Str, i32> {
        let parts = self.subtopologies();
        let repartition = || parts.iter().flat_map(|part| &part.repartition_source_topics);
        let fixed = repartition().filter(|topic| topic.partitions > 0);
        let mut counts: BTreeMap<&Str, i32> = fixed.map(|topic| (&topic.name, topic.partitions)).collect();
        let flexible: BTreeSet<&Str> = repartition().map(|topic| &topic.name).collect();
        let known = |part: &Subtopology| {
            let fixed = part.repartition_source_topics.iter().filter_map(|topic| counts.get(&topic.name));
            part.source_topics.iter().map(|topic| source_count(topic)).chain(fixed.copied()).max()
        };
        let mut open: Vec<(i32, usize)> =
            parts.iter().zip(0..).filter_map(|(part, index)| Some((known(part)?, index))).collect();
        // The highest count goes downstream first, so that the first count that reaches a topic is final.
        open.sort_unstable();
        let mut is_done = vec![false; parts.len()];
        while let Some((count, index)) = open.pop() {
            if std::mem::replace(&mut is_done[index], true) {
                continue;
            }
            for sink in parts[index].repartition_sink_topics.iter().filter(|sink| flexible.contains(sink)) {
                if !counts.contains_key(sink) {
                    counts.insert(sink, count);
                    open.extend(self.readers(sink).iter().map(|reader| (count, *reader)));
                }
            }
        }
        counts
    }

    fn check(&self) -> Result<(), String> {
        let parts = self.subtopologies();
        if self.epoch() < 0 {
            return Err(format!("The topology's epoch is {}, but must not be negative.", self.epoch()));
        }
        if parts.is_empty() {
            return Err("The topology has no subtopologies.".to_owned());
        }
        if self.bytes > TOPOLOGY_BYTES_MAX {
            return Err(format!(
                "The topology takes {} bytes; the limit is {TOPOLOGY_BYTES_MAX}.",
                self.bytes
            ));
        }
        parts.iter().try_for_each(check_subtopology)?;
        if let Some(pair) = parts.windows(2).find(|pair| pair[0].subtopology_id == pair[1].subtopology_id) {
            return Err(format!("Subtopology {} is defined twice.", pair[0].subtopology_id));
        }
        let counts = self.repartition_counts(|_| 1);
        let mut repartition = parts.iter().flat_map(|part| &part.repartition_source_topics);
        let Some(topic) = repartition.find(|topic| !counts.contains_key(&topic.name)) else { return Ok(()) };
        let why = if parts.iter().any(|part| part.repartition_sink_topics.contains(&topic.name)) {
            ". There may be loops in the topology that cannot be resolved."
        } else {
            ", because a repartition source topic is never used as a sink topic."
        };
        Err(format!("Failed to compute number of partitions for all repartition topics{why}"))
    }
}

/// The topics that a subtopology reads.
pub(super) fn inputs(part: &Subtopology) -> impl Iterator<Item = &Str> {
    part.source_topics.iter().chain(part.repartition_source_topics.iter().map(|topic| &topic.name))
}

fn changelogs(part: &Subtopology) -> impl Iterator<Item = &Str> {
    part.state_changelog_topics.iter().map(|topic| &topic.name)
}

/// All topics that a member's topology names; some may be repeated.
pub fn named_topics(topology: &wire::Topology) -> impl Iterator<Item = &Str> {
    topology.subtopologies.iter().flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        part.source_topics
            .iter()
            .chain(&part.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    })
}

/// Names the first few of many topics, as Kafka does.
pub fn summary<'a>(topics: impl IntoIterator<Item = &'a Str>) -> String {
    const NAMED: usize = 3;
    let mut topics = topics.into_iter();
    let named: Vec<&str> = topics.by_ref().take(NAMED).map(Str::as_str).collect();
    match topics.count() {
        0 => named.join(", "),
        more => format!("{} and {more} additional topics", named.join(", ")),
    }
}

fn invalid_topology(text: String) -> Refusal {
    Refusal::new(ErrorCode::StreamsInvalidTopology, error_text(&text))
}

fn check_names(topology: &wire::Topology) -> Result<(), String> {
    let internal: BTreeSet<&Str> =
        named_topics(topology).filter(|topic| INTERNAL_TOPICS.contains(&topic.as_str())).collect();
    if !internal.is_empty() {
        let topics = summary(internal);
        return Err(format!(
            "Use of Kafka internal topics {topics} in a Kafka Streams topology is prohibited."
        ));
    }
    named_topics(topology).try_for_each(|topic| validate_topic_name(topic))
}

fn check_subtopology(part: &Subtopology) -> Result<(), String> {
    let id = &part.subtopology_id;
    if id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
        return Err(format!("A subtopology's id is longer than {SUBTOPOLOGY_ID_BYTES_MAX} bytes."));
    }
    if inputs(part).next().is_none() {
        return Err(format!("No source topics found for subtopology {id}"));
    }
    if let Some(TopicInfo { name, partitions, .. }) =
        part.state_changelog_topics.iter().find(|topic| topic.partitions != 0)
    {
        return Err(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
        ));
    }
    if let Some(topic) = part.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
        return Err(format!("Repartition topic {} has a negative partition count.", topic.name));
    }
    let are_below =
        |indexes: &[i16], count| indexes.iter().all(|i| usize::try_from(*i).is_ok_and(|i| i < count));
    let is_valid = |group: &CopartitionGroup| {
        are_below(&group.source_topics, part.source_topics.len())
            && are_below(&group.repartition_source_topics, part.repartition_source_topics.len())
            && group.source_topic_regex.is_empty()
    };
    if !part.copartition_groups.iter().all(is_valid) {
        return Err(format!(
            "A copartition group of subtopology {id} refers to a topic that it does not read."
        ));
    }
    Ok(())
}

fn subtopology(part: &wire::Subtopology) -> Subtopology {
    let names = |names: &[Str]| names.iter().map(Str::detached).collect();
    let group = |group: &wire::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };
    Subtopology {
        subtopology_id: part.subtopology_id.detached(),
        source_topics: names(&part.source_topics),
        state_changelog_topics: part.state_changelog_topics.iter().map(topic_info).collect(),
        repartition_sink_topics: names(&part.repartition_sink_topics),
        repartition_source_topics: part.repartition_source_topics.iter().map(topic_info).collect(),
        copartition_groups: part.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    }
}

fn topic_info(topic: &wire::TopicInfo) -> TopicInfo {
    let config = |config: &wire::KeyValue| TopicConfig {
        key: config.key.detached(),
        value: config.value.detached(),
        ..Default::default()
    };
    let mut topic_configs: Vec<TopicConfig> = topic.topic_configs.iter().map(config).collect();
    topic_configs.sort_by(|a, b| a.key.cmp(&b.key));
    let (partitions, replication_factor) = (topic.partitions, topic.replication_factor);
    TopicInfo {
        name: topic.name.detached(),
        partitions,
        replication_factor,
        topic_configs,
        ..Default::default()
    }
}

/// Approximate size in memory.
fn bytes(part: &Subtopology) -> usize {
    let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
    let configs = internal.flat_map(|topic| &topic.topic_configs).map(|c| c.key.len() + c.value.len());
    let names = inputs(part).chain(changelogs(part)).chain(&part.repartition_sink_topics);
    let groups = part
        .copartition_groups
        .iter()
        .map(|group| size_of::<i16>() * (group.source_topics.len() + group.repartition_source_topics.len()));
    let parts = names.chain([&part.subtopology_id]).map(Str::len).chain(configs).chain(groups);
    parts.map(|bytes| bytes + TOPOLOGY_PART_BYTES).sum()
}
