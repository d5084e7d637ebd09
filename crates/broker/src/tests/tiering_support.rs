//! A broker whose bucket is a temporary directory that can be made to fail or hang.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::exposition;
use ottla_broker_clients::metrics::tiering::Operation;
use ottla_broker_replicas::partitions::tiering::Remote;
use ottla_broker_replicas::partitions::tiering::faults::BucketFaults;
use ottla_protocol::records::Compression;
use ottla_storage::files::faulty::FaultyFiles;
use tempfile::TempDir;

use super::hardening::support::{NONE, TestBroker, batch_of, until};

/// But for the owner mark, which is read once a second.
pub const EVERYTHING: &[Operation] =
    &[Operation::Read, Operation::Write, Operation::List, Operation::Delete, Operation::Probe];

/// The settings of a topic that keeps only its active segment on the disk.
pub const TIERED: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("segment.bytes", "1048576"),
    ("local.retention.bytes", "1"),
    ("file.delete.delay.ms", "0"),
];

/// Two of these do not fit into one segment.
pub const LARGE_BYTES: usize = 530_000;

pub struct TestBucket(TempDir);

impl TestBucket {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Those of a broker that uses it, and acts at once.
    pub fn settings(&self) -> Vec<String> {
        vec![
            "remote.log.storage.system.enable=true".to_owned(),
            format!("ottla.remote.storage=file://{}", self.path().display()),
            "remote.log.manager.task.interval.ms=10".to_owned(),
            "log.retention.check.interval.ms=20".to_owned(),
            "ottla.local.retention.disk.percent=100".to_owned(),
        ]
    }

    /// Starts a broker that uses it, and waits for the end of its first probe.
    pub async fn broker(&self, files: &FaultyFiles, overrides: &[&str]) -> TestBroker {
        let settings = self.settings();
        let settings = settings.iter().map(String::as_str).chain(["log.dirs=/data"]);
        let settings: Vec<&str> = settings.chain(overrides.iter().copied()).collect();
        let broker = TestBroker::start_with(files, &settings).await;
        assert_eq!(broker.remote().problem().await, None);
        broker
    }

    /// All files, with their sizes.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let (mut files, mut directories) = (Vec::new(), vec![self.path().to_owned()]);
        while let Some(directory) = directories.pop() {
            // The broker may remove anything meanwhile.
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(found) if found.is_dir() => directories.push(entry.path()),
                    Ok(found) => files.push((entry.path(), found.len())),
                    Err(_) => {}
                }
            }
        }
        files.sort();
        files
    }
}

impl TestBroker {
    pub fn remote(&self) -> &Arc<Remote> {
        self.broker.state().partitions.remote.as_ref().unwrap()
    }

    pub fn bucket_faults(&self) -> &BucketFaults {
        &self.remote().store.faults
    }

    /// Those that have begun.
    pub fn bucket_requests(&self, operations: &[Operation]) -> u64 {
        operations.iter().map(|operation| self.shell.metrics.tiering.of(*operation).requests.get()).sum()
    }

    /// The value of a series, which is named without `ottla_`; 0 if there is none.
    pub fn series(&self, name: &str) -> u64 {
        let (text, start) = (exposition::text(&self.shell.metrics), format!("ottla_{name} "));
        text.lines().find_map(|line| line.strip_prefix(&start)).map_or(0, |value| value.parse().unwrap())
    }

    /// A topic of one partition with [`TIERED`], and `more` settings.
    pub async fn create_tiered(&self, topic: &str, more: &[(&str, &str)]) {
        let usual = TIERED.into_iter().filter(|(key, _)| more.iter().all(|(other, _)| other != key));
        let settings: Vec<_> = usual.chain(more.iter().copied()).collect();
        assert_eq!(self.create(topic, 1, &settings).await, NONE);
    }

    /// Writes records of [`LARGE_BYTES`], so that each has a segment of its own.
    pub async fn produce_segments(&self, topic: &str, count: usize) {
        let batch = batch_of(&[(now_ms(), &"v".repeat(LARGE_BYTES))], Compression::None);
        for _ in 0..count {
            assert_eq!(self.produce(topic, batch.clone(), -1).await.0, NONE);
        }
    }

    /// The first offset on the disk, of partition 0.
    pub fn local_start(&self, topic: &str) -> i64 {
        let state = self.broker.state();
        let partition = state.partitions.partition_by_name(&state.image(), topic, 0).unwrap();
        partition.with_open_log(|log| log.start_offset().0).unwrap_or(0)
    }

    /// Waits until all below `offset` is in the bucket only.
    pub async fn until_local_start(&self, topic: &str, offset: i64) {
        until("the local start moves", || async { self.local_start(topic) >= offset }).await;
    }
}
