//! What uses the disks of this broker.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_broker_clients::metrics::disks::URGENT_CLASS;
use ottla_broker_replicas::partitions::Partitions;
use ottla_cluster::image::MetadataImage;
use ottla_process::metrics::signed;
use ottla_protocol::generated::explain_broker::{ExplainedDisk, ExplainedIoClass};
use ottla_protocol::wire::Str;
use ottla_storage::pacing::{Pacer, Usage};

/// If `topics` is not empty, only the disks with their replicas are reported. Takes no lock of a partition.
pub(super) fn explain(partitions: &Partitions, image: &MetadataImage, topics: &[Str]) -> Vec<ExplainedDisk> {
    // The log directories of one device share its pacer.
    let mut disks: Vec<(&Arc<Pacer>, Vec<Str>)> = Vec::new();
    for directory in partitions.logs.online() {
        let path = directory.path().display().to_string().into();
        match disks.iter_mut().find(|(pacer, _)| Arc::ptr_eq(pacer, directory.pacer())) {
            Some((_, paths)) => paths.push(path),
            None => disks.push((directory.pacer(), vec![path])),
        }
    }
    if !topics.is_empty() {
        let ids: HashSet<_> = topics.iter().filter_map(|name| Some(image.topic_by_name(name)?.id)).collect();
        let mut used = HashSet::new();
        for topic in ids.into_iter().filter_map(|id| partitions.topics.get(id)) {
            let directories = topic.partitions().filter_map(|(_, it)| partitions.logs.directory(it.key()));
            used.extend(directories.map(|directory| Arc::as_ptr(directory.pacer())));
        }
        disks.retain(|(pacer, _)| used.contains(&Arc::as_ptr(pacer)));
    }
    disks.into_iter().map(|(pacer, paths)| explained(paths, &pacer.usage())).collect()
}

fn explained(paths: Vec<Str>, usage: &Usage) -> ExplainedDisk {
    let bulk = usage.classes.iter().map(|it| (it.class.name(), it.bytes_per_second));
    let classes =
        bulk.chain([(URGENT_CLASS, usage.urgent_bytes_per_second)]).map(|(name, rate)| ExplainedIoClass {
            name: Str::from_static(name),
            bytes_per_second: signed(rate),
            ..Default::default()
        });
    ExplainedDisk {
        paths,
        saturated: usage.is_saturated,
        busy_percent: usage.busy_percent.try_into().unwrap_or(100),
        classes: classes.collect(),
        ..Default::default()
    }
}
