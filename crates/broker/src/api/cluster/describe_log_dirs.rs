//! DescribeLogDirs: lists the partitions in each log directory and their sizes, and the copies of those that are being moved there.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_broker_replicas::disks::logs::{Move, absolute};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};

/// Answers DescribeLogDirs when it is the client's turn. Logs that have not been used since the start are opened to determine their size.
pub(crate) async fn handle(context: Context, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let (client, state) = (context.client(), context.state);
    let describing = state.clone();
    let work = move || describe(&describing, &request);
    let results = state.work_queues.descriptions.run_blocking(client, work).await;
    DescribeLogDirsResponse { results, ..Default::default() }
}

/// Indexes of the requested partitions, by topic; `None` for all.
fn asked(request: &DescribeLogDirsRequest) -> Option<HashMap<&str, HashSet<i32>>> {
    let mut asked: HashMap<&str, HashSet<i32>> = HashMap::new();
    for topic in request.topics.as_ref()? {
        asked.entry(&topic.topic).or_default().extend(&topic.partitions);
    }
    Some(asked)
}

fn describe(state: &State, request: &DescribeLogDirsRequest) -> Vec<DescribeLogDirsResult> {
    let mut by_dir: BTreeMap<usize, BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>>> = BTreeMap::new();
    let (asked, now_ms) = (asked(request), now_ms());
    let only_one = state.partitions.logs.directories().count() == 1;
    for topic in state.partitions.topics.all() {
        let indexes = match &asked {
            None => None,
            Some(asked) => match asked.get(&*topic.name) {
                Some(indexes) => Some(indexes),
                None => continue,
            },
        };
        for (index, partition) in topic.partitions() {
            if indexes.is_some_and(|indexes| !indexes.contains(&index)) {
                continue;
            }
            // First, so that a move that ends meanwhile is seen in one of its states.
            let moving = state.partitions.logs.move_of(partition.key());
            let (dir, size) = match state.partitions.logs.directory_of(partition.key()) {
                Some(dir) => (dir, partition.size_bytes(now_ms).unwrap_or(0)),
                // Nothing has been written, so the partition has no directory yet. With a single log directory it is clear where it will
                // be.
                None if only_one => (0, 0),
                None => continue,
            };
            let uploaded = partition.tier().map(|tier| tier.uploaded.unwrap_or_default());
            let remote_bytes = uploaded.map_or(-1, |it| i64::try_from(it.bytes).unwrap_or(i64::MAX));
            let mut add = |dir: usize, size_bytes: u64, future_lag: Option<i64>| {
                by_dir.entry(dir).or_default().entry(topic.name.clone()).or_default().push(
                    DescribeLogDirsPartition {
                        partition_index: index,
                        partition_size: i64::try_from(size_bytes).unwrap_or(i64::MAX),
                        offset_lag: future_lag.unwrap_or(0),
                        is_future_key: future_lag.is_some(),
                        remote_bytes,
                        ..Default::default()
                    },
                );
            };
            add(dir, size, None);
            if let Some(Move { target, progress, .. }) = moving.filter(|moving| moving.target != dir) {
                let lag = partition
                    .observe(|log, _| log.end_offset().0 - progress.end_offset.max(log.start_offset()).0);
                add(target, progress.size_bytes, Some(lag.unwrap_or(0).max(0)));
            }
        }
    }
    let directories = state.partitions.logs.directories();
    directories
        .enumerate()
        .map(|(i, directory)| DescribeLogDirsResult {
            error_code: if directory.failed { ErrorCode::KafkaStorageError.code() } else { 0 },
            log_dir: absolute(&directory.path).display().to_string().into(),
            topics: by_dir
                .remove(&i)
                .unwrap_or_default()
                .into_iter()
                .map(|(name, partitions)| DescribeLogDirsTopic {
                    name: (&*name).into(),
                    partitions,
                    ..Default::default()
                })
                .collect(),
            total_bytes: directory.total_bytes,
            usable_bytes: directory.usable_bytes,
            is_cordoned: directory.is_cordoned,
            ..Default::default()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::describe_log_dirs::DescribableLogDirTopic;

    use super::*;

    #[test]
    fn a_topic_may_be_named_twice() {
        let topic = |partitions: &[i32]| DescribableLogDirTopic {
            topic: "t".into(),
            partitions: partitions.to_vec(),
            ..Default::default()
        };
        let topics = Some(vec![topic(&[0, 1]), topic(&[1, 2])]);
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        assert_eq!(asked(&request), Some(HashMap::from([("t", HashSet::from([0, 1, 2]))])));
        assert_eq!(asked(&DescribeLogDirsRequest { topics: None, ..Default::default() }), None);
    }
}
