//! Recovery at the start: sets aside partitions that the metadata does not know, and recovers logs that were not closed in order, several
//! per directory simultaneously (`num.recovery.threads.per.data.dir`).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::image::MetadataImage;
use ottla_partition::Partition;
use ottla_protocol::ids::BrokerId;
use ottla_storage::names::TopicPartition;
use tokio_util::sync::CancellationToken;

use crate::disks::logs::Logs;
use crate::partitions::Partitions;
use crate::partitions::maintenance::producers::Recovered;
use crate::partitions::topics::Topics;

/// How often a long recovery logs its progress.
const PROGRESS: Duration = Duration::from_secs(5);

/// Sets aside the directories of partitions that the metadata does not know, or that are on other brokers by now. If a topic was deleted
/// and created again, its old directories are detected when the new logs are opened: that takes reading a file in each directory, and there
/// may be thousands.
pub fn set_aside_strays(logs: &Logs, image: &MetadataImage, me: BrokerId) {
    let is_strange = |name: &TopicPartition| {
        let partition = image.topic_by_name(&name.topic).and_then(|topic| topic.partition(name.partition));
        partition.is_none_or(|partition| !partition.replicas.contains(&me))
    };
    logs.set_aside(logs.known().into_iter().filter(is_strange).collect());
}

/// Opens every log of the directories that were not closed in order. A log that cannot be opened is reported by its partition and stays
/// offline, while the others are opened. Blocks until all are done.
pub fn run(
    topics: &Topics,
    logs: &Logs,
    image: &MetadataImage,
    threads_per_directory: usize,
    producers_max: usize,
) {
    let per_directory: Vec<Vec<Arc<Partition>>> = logs
        .unclean()
        .into_iter()
        .map(|names| names.iter().filter_map(|name| served(topics, image, name)).collect())
        .collect();
    logs.sync_unrecovered();
    open_all(&per_directory, threads_per_directory, producers_max);
}

/// Opens the logs without other replicas that seem to lack segments, so that the loss is reported before a client uses them. Logs with
/// other replicas are opened by replication. Blocks.
pub(super) fn open_suspects(partitions: &Partitions, stop: &CancellationToken) {
    let (Partitions { topics, logs, .. }, image) = (partitions, partitions.image());
    for name in logs.known().into_iter().take_while(|_| !stop.is_cancelled()) {
        let assigned = image.topic_by_name(&name.topic).and_then(|topic| topic.partition(name.partition));
        if assigned.is_some_and(|it| it.replicas.len() == 1)
            && let Some(partition) = served(topics, &image, &name)
            && logs.directory(partition.key()).is_some_and(|it| it.was_clean() && it.may_lack_segments(&name))
            && let Err(error) = partition.open_now(now_ms())
        {
            tracing::debug!(partition = %partition.key(), %error, "cannot open a log");
        }
    }
}

fn open_all(per_directory: &[Vec<Arc<Partition>>], threads_per_directory: usize, producers_max: usize) {
    let total: usize = per_directory.iter().map(Vec::len).sum();
    if total == 0 {
        return;
    }
    tracing::info!(partitions = total, "recovering logs: the last shutdown was not clean");
    let started = Instant::now();
    let done = AtomicUsize::new(0);
    let (told, producers) = (Mutex::new(started), Recovered::new(producers_max, total));
    let recover = |partition: &Partition| {
        if let Err(error) = partition.open_now(now_ms()) {
            tracing::debug!(partition = %partition.key(), %error, "cannot recover a log");
        }
        producers.add(partition);
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        let mut told = told.lock().expect("nobody panics while it is held");
        if told.elapsed() >= PROGRESS {
            *told = Instant::now();
            tracing::info!(done, total, "recovering logs");
        }
    };
    std::thread::scope(|scope| {
        for partitions in per_directory {
            let next = Arc::new(AtomicUsize::new(0));
            for _ in 0..threads_per_directory.clamp(1, partitions.len().max(1)) {
                let (next, recover) = (next.clone(), &recover);
                scope.spawn(move || {
                    while let Some(partition) = partitions.get(next.fetch_add(1, Ordering::Relaxed)) {
                        recover(partition);
                    }
                });
            }
        }
    });
    tracing::info!(partitions = total, took_ms = started.elapsed().as_millis(), "recovered all logs");
}

fn served(topics: &Topics, image: &MetadataImage, name: &TopicPartition) -> Option<Arc<Partition>> {
    let topic = image.topic_by_name(&name.topic)?;
    topics.get(topic.id)?.partition(name.partition).ok().cloned()
}

#[cfg(test)]
mod tests {
    use std::sync::Condvar;

    use ottla_cluster::replica::{Following, Proposal};
    use ottla_partition::error::Fault;
    use ottla_partition::observers::{DiskObserver, HealthObserver, ReplicationObserver, SyncObserver};
    use ottla_partition::partition::{OpenLog, OpenedLog, SyncUrgency};
    use ottla_partition::{PartitionKey, TopicSettings};
    use ottla_protocol::ids::{BrokerId, Offset, Uuid};
    use ottla_storage::directory::LogDirectory;
    use ottla_storage::log::{LogConfig, LogError, OnDamage};

    use super::*;

    /// Opens nothing. Each call waits until the expected number of calls run simultaneously.
    struct OpeningBarrier {
        expected: usize,
        /// Number of running calls, and its maximum so far.
        present: Mutex<(usize, usize)>,
        changed: Condvar,
    }

    impl OpenLog for OpeningBarrier {
        fn write_topic_id(&self, _: &PartitionKey) -> Result<(), LogError> {
            Ok(())
        }

        fn has_room(&self, _: &PartitionKey) -> bool {
            true
        }

        fn open_log(
            &self,
            _: &PartitionKey,
            _: &LogConfig,
            _: OnDamage,
            _: i64,
        ) -> Result<OpenedLog, LogError> {
            let mut present = self.present.lock().unwrap();
            *present = (present.0 + 1, present.1.max(present.0 + 1));
            self.changed.notify_all();
            let patience = Duration::from_secs(20);
            let is_short = |present: &mut (usize, usize)| present.1 < self.expected;
            let (mut present, _) = self.changed.wait_timeout_while(present, patience, is_short).unwrap();
            present.0 -= 1;
            Err(LogError::Failed("as told".to_owned()))
        }
    }

    impl SyncObserver for OpeningBarrier {
        fn wants_flush(&self, _: &Arc<Partition>, _: SyncUrgency) {}
    }

    impl DiskObserver for OpeningBarrier {}

    impl HealthObserver for OpeningBarrier {
        fn failed(&self, _: &PartitionKey, _: Fault, _: &str) {}
        fn no_room(&self, _: &Arc<LogDirectory>, _: usize) {}
    }

    impl ReplicationObserver for OpeningBarrier {
        fn propose(&self, _: &Arc<Partition>, _: Proposal) {}
        fn wants_ticks(&self, _: &Arc<Partition>) {}
        fn report_due(&self, _: &PartitionKey, _: Following, _: Offset) {}
    }

    #[test]
    fn so_many_logs_of_each_directory_are_opened_at_once() {
        for (directories, threads) in [(1, 1), (1, 3), (2, 2)] {
            let meeting = Arc::new(OpeningBarrier {
                expected: directories * threads,
                present: Mutex::default(),
                changed: Condvar::new(),
            });
            let settings = Arc::new(TopicSettings {
                log: LogConfig::default(),
                durability: ottla_cluster::config::Durability::Durable,
                flush_messages: i64::MAX,
                flush_ms: i64::MAX,
            });
            let partition = |index| {
                let key = PartitionKey { topic: "t".into(), topic_id: Uuid([1; 16]), index };
                Partition::new(key, BrokerId(1), settings.clone(), meeting.clone(), meeting.clone())
            };
            let all: Vec<Vec<_>> = (0..directories).map(|_| (0..5).map(partition).collect()).collect();
            open_all(&all, threads, 1000);
            assert_eq!(*meeting.present.lock().unwrap(), (0, directories * threads));
            assert!(all.iter().flatten().all(|partition| partition.failure().is_some()));
        }
    }
}
