//! The start and the stop with so many logs that the file system is synced instead of each.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use ottla_cluster::config::Durability;
use ottla_partition::partition::OpenLog as _;
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::directory::CLEAN_SHUTDOWN_FILE;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::log::{LogConfig, OnDamage};

use super::fixtures::{self, DIRECTORY};
use super::{MANY_LOGS, name_of};

fn keys(count: usize) -> impl Iterator<Item = PartitionKey> {
    (0..).take(count).map(|index| PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index })
}

/// Files of a killed process that has written a record to each log, and synced none. That of the first log is large.
fn killed(count: usize) -> FaultyFiles {
    let files = FaultyFiles::new();
    let logs = fixtures::logs(&files, &[DIRECTORY], &[]);
    for key in keys(count) {
        let mut log = logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().log;
        let mut builder = Builder::new(Compression::None).leader_epoch(LeaderEpoch(1));
        builder.append(0, None, Some(&vec![1; if key.index == 0 { 100_000 } else { 1 }]), &[]).unwrap();
        let batch = builder.finish().unwrap();
        log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
    }
    files.crash_image(files.operation_count(), Survival::All, 0)
}

/// Recovers the logs and closes them. Returns what a power loss between the two would have left.
fn start_and_stop(files: &FaultyFiles, count: usize) -> FaultyFiles {
    let found: Vec<_> = keys(count).map(|key| name_of(&key)).collect();
    let logs = fixtures::logs(files, &[DIRECTORY], &found);
    let observer = fixtures::observer(logs.clone());
    let (log, durability) = (LogConfig::default(), Durability::Durable);
    let settings = Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
    let partition = |key| Partition::new(key, BrokerId(1), settings.clone(), logs.clone(), observer.clone());
    let partitions: Vec<_> = keys(count).map(partition).collect();
    logs.sync_unrecovered();
    partitions.iter().for_each(|partition| partition.open_now(0).unwrap());
    let started = power_loss(files);
    observer.syncs.stop();
    logs.close(&partitions, 1);
    started
}

fn power_loss(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::SyncedOnly, 0)
}

fn assert_whole(files: &FaultyFiles, count: usize) {
    let logs = fixtures::logs(files, &[DIRECTORY], &[]);
    for key in keys(count).step_by(100) {
        let log = logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().log;
        assert_eq!((log.end_offset(), log.epochs().entries().len()), (Offset(1), 1), "{key}");
    }
}

fn is_marked_clean(files: &FaultyFiles) -> bool {
    files.exists(&Path::new(DIRECTORY.0).join(CLEAN_SHUTDOWN_FILE)).unwrap()
}

fn count_of(files: &FaultyFiles, operation: Operation) -> usize {
    files.history().into_iter().filter(|done| *done == operation).count()
}

fn fail_after(files: &FaultyFiles, after: usize, error: ErrorKind) {
    let (operation, path_suffix) = (Operation::SyncFileSystem, String::new());
    files.fail(Fault { operation, path_suffix, after, error, written_bytes: 0 });
}

#[test]
fn only_many_logs_share_their_syncs() {
    for (count, is_supported) in [(3, true), (MANY_LOGS, true), (MANY_LOGS, false)] {
        let files = killed(count);
        if !is_supported {
            fail_after(&files, 0, ErrorKind::Unsupported);
        }
        assert_whole(&start_and_stop(&files, count), count);
        let is_shared = count == MANY_LOGS && is_supported;
        assert_eq!(count_of(&files, Operation::SyncFileSystem) > 0, is_shared);
        assert_eq!(count_of(&files, Operation::Sync) < count, is_shared);
        let stopped = power_loss(&files);
        assert!(is_marked_clean(&stopped));
        assert!(stopped.exists(Path::new("/data/t-0/leader-epoch-checkpoint")).unwrap());
        assert_whole(&stopped, count);
    }
}

#[test]
fn a_stop_whose_last_sync_fails_is_not_clean() {
    let files = killed(MANY_LOGS);
    fail_after(&files, 3, ErrorKind::Other);
    start_and_stop(&files, MANY_LOGS);
    assert!(!is_marked_clean(&files));
    assert_whole(&power_loss(&files), MANY_LOGS);
}
