//! Frees a disk that is fuller than `ottla.local.retention.disk.percent`, by ending the local retention of its oldest uploaded segments.
//! This only marks them as due. They are removed like any other, after their replica has verified their objects in the bucket.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_node::config::effective;
use ottla_cluster::config::keys::broker::OTTLA_LOCAL_RETENTION_DISK_PERCENT;
use ottla_cluster::image::Resource;
use ottla_partition::Partition;
use ottla_partition::observers::ReplicationObserver as _;
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_storage::log::LocalSegment;

use crate::partitions::Partitions;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn evict(partitions: &Partitions) {
    // Nothing could be removed. The check of the bucket reports why.
    if !partitions.remote.as_ref().is_some_and(|remote| remote.store.permit().may_write) {
        return;
    }
    let (Partitions { config, logs, topics, observer, .. }, image) = (partitions, partitions.image());
    let layers = effective::layers(config, &image, &Resource::Broker(BrokerId(config.node_id)));
    let (percent, tiered) = (layers.get(OTTLA_LOCAL_RETENTION_DISK_PERCENT), topics.tiered.all());
    for (place, directory) in logs.opened_directories().enumerate() {
        // The disk monitor reports a directory that cannot be accessed.
        let Ok(space) = rustix::fs::statvfs(directory.path()) else { continue };
        let excess_bytes = excess(space.f_blocks.saturating_sub(space.f_bfree), space.f_bavail, percent)
            .saturating_mul(space.f_frsize);
        if excess_bytes == 0 {
            continue;
        }
        // With `remote.log.copy.disable`, a topic has no local retention: its operator no longer relies on the bucket.
        let uploading = tiered
            .iter()
            .filter(|topic| topic.tiering.as_ref().is_some_and(|it| !it.settings.is_copy_disabled));
        let replicas = uploading.flat_map(|topic| topic.partitions()).map(|(_, replica)| replica);
        let replicas: Vec<&Arc<Partition>> =
            replicas.filter(|it| logs.directory_of(it.key()) == Some(place)).collect();
        let segments: Vec<_> = replicas.iter().map(|it| uploaded_segments(it).unwrap_or_default()).collect();
        for (replica, end) in replicas.into_iter().zip(oldest(&segments, excess_bytes)) {
            let Some(end) = end else { continue };
            if replica.tiering().evict_below(end) {
                tracing::info!(partition = %replica.key(), below = end.0, percent, "the disk is fuller than ottla.local.retention.disk.percent: uploaded segments will be removed early, once they are verified in the bucket");
                observer.outbox.wants_tiering(replica);
            }
        }
    }
}

/// How much more than `percent` of a file system is used. As in `df`, the space that is reserved for root does not count.
fn excess(used: u64, available: u64, percent: u32) -> u64 {
    used.saturating_sub(used.saturating_add(available).saturating_mul(percent.into()) / 100)
}

/// `None` also if the log is closed or cannot be read: its next round opens it, or reports the error.
fn uploaded_segments(replica: &Partition) -> Option<Vec<LocalSegment>> {
    let end = replica.tier()?.uploaded?.end;
    let mut segments = replica.with_open_log(|log| log.tier().segments_behind(Offset(0)))?.ok()?;
    segments.retain(|segment| segment.is_closed && segment.end <= end);
    Some(segments)
}

/// For each log, the offset below which it has to be removed, so that the oldest segments of all free `wanted_bytes`.
fn oldest(logs: &[Vec<LocalSegment>], mut wanted_bytes: u64) -> Vec<Option<Offset>> {
    let mut all = Vec::new();
    for (log, segments) in logs.iter().enumerate() {
        // A segment can only be removed after those before it, whatever its timestamps are.
        let mut newest_ms = i64::MIN;
        for segment in segments {
            newest_ms = newest_ms.max(segment.newest_ms);
            all.push((newest_ms, segment.end, log, segment.bytes));
        }
    }
    all.sort_unstable();
    let mut ends = vec![None; logs.len()];
    for (_, end, log, bytes) in all {
        if wanted_bytes == 0 {
            break;
        }
        wanted_bytes = wanted_bytes.saturating_sub(bytes);
        ends[log] = Some(end);
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_exceeds_the_share_is_freed() {
        assert_eq!([0, 85, 90, 100].map(|percent| excess(900, 100, percent)), [900, 50, 0, 0]);
    }

    #[test]
    fn the_oldest_segments_of_all_logs_go_first() {
        let segment = |(start, newest_ms)| LocalSegment {
            start: Offset(start),
            end: Offset(start + 1),
            bytes: 10,
            newest_ms,
            is_closed: true,
        };
        let logs = [[1, 2, 6], [4, 0, 5]].map(|times| (0..).zip(times).map(segment).collect::<Vec<_>>());
        for (bytes, ends) in
            [(1, [Some(1), None]), (20, [Some(2), None]), (21, [Some(2), Some(1)]), (99, [Some(3); 2])]
        {
            assert_eq!(oldest(&logs, bytes), ends.map(|end| end.map(Offset)), "{bytes}");
        }
    }
}
