//! Topologies and tasks as short texts.

use std::collections::BTreeMap;

use ottla_protocol::generated::streams_group_heartbeat::{
    CopartitionGroup, Subtopology, TaskIds, TopicInfo, Topology,
};
use ottla_protocol::wire::Str;

/// Subtopologies, separated by `;`, of the form `id:inputs>sinks+changelogs`. `~r` is a repartition topic, `r*4` has 4 partitions, and
/// inputs that are separated by `&` instead of `,` are copartitioned.
pub fn topology(text: &str) -> Topology {
    Topology { subtopologies: text.split(';').map(subtopology).collect(), ..Default::default() }
}

fn subtopology(text: &str) -> Subtopology {
    let (id, rest) = text.split_once(':').unwrap();
    let (rest, changelogs) = rest.split_once('+').unwrap_or((rest, ""));
    let (inputs, sinks) = rest.split_once('>').unwrap_or((rest, ""));
    let mut part = Subtopology {
        subtopology_id: id.into(),
        source_topics: names(inputs).filter(|name| !name.starts_with('~')).map(Str::from).collect(),
        repartition_source_topics: names(inputs)
            .filter_map(|name| name.strip_prefix('~'))
            .map(info)
            .collect(),
        repartition_sink_topics: names(sinks).map(Str::from).collect(),
        state_changelog_topics: names(changelogs).map(info).collect(),
        ..Default::default()
    };
    if inputs.contains('&') {
        part.copartition_groups.push(CopartitionGroup {
            source_topics: (0..).take(part.source_topics.len()).collect(),
            repartition_source_topics: (0..).take(part.repartition_source_topics.len()).collect(),
            ..Default::default()
        });
    }
    part
}

fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '&']).filter(|name| !name.is_empty())
}

fn info(text: &str) -> TopicInfo {
    let (name, partitions) = text.split_once('*').unwrap_or((text, "0"));
    TopicInfo { name: name.into(), partitions: partitions.parse().unwrap(), ..Default::default() }
}

/// `a*3,b*1`.
pub fn topics(text: &str) -> BTreeMap<Str, i32> {
    names(text).map(info).map(|topic| (topic.name, topic.partitions)).collect()
}

/// `0_1,0_2`, as Kafka Streams names tasks.
pub fn tasks(text: &str) -> Vec<TaskIds> {
    let task = |task: &str| {
        let (id, partition) = task.split_once('_').unwrap();
        TaskIds {
            subtopology_id: id.into(),
            partitions: vec![partition.parse().unwrap()],
            ..Default::default()
        }
    };
    names(text).map(task).collect()
}

pub fn task_names(tasks: &[TaskIds]) -> Vec<String> {
    let of_part = |part: &TaskIds| {
        part.partitions
            .iter()
            .map(|partition| format!("{}_{partition}", part.subtopology_id))
            .collect::<Vec<_>>()
    };
    tasks.iter().flat_map(of_part).collect()
}
