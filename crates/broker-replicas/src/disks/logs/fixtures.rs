//! Log directories in memory, for tests.

use std::sync::Arc;

use ottla_broker_clients::metrics::Metrics;
use ottla_cluster::replica::{Durability, Leadership};
use ottla_partition::spec::{ReplicaSpec, Role};
use ottla_partition::{Partition, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;

use super::Logs;
use crate::disks::observer::LogObserver;

/// Path and id of a directory, for a test that needs just one.
pub const DIRECTORY: (&str, Uuid) = ("/data", Uuid([5; 16]));

/// The logs of broker 1 in new directories with these paths and ids, as if each contained the partitions `found`.
pub fn logs(files: &FaultyFiles, directories: &[(&str, Uuid)], found: &[TopicPartition]) -> Arc<Logs> {
    let open = |(path, new_directory_id): &(&str, Uuid)| {
        let (node_id, new_directory_id) = (BrokerId(1), *new_directory_id);
        let identity = Identity { cluster_id: "c".to_owned(), node_id, new_directory_id };
        LogDirectory::open(files.shared(), path.into(), &identity).expect("the directory is new").0
    };
    let (opened, found) = (directories.iter().map(open).collect(), vec![found.to_vec(); directories.len()]);
    Logs::new(opened, &found, Vec::new(), Descriptors::new(files.shared(), 10))
}

pub fn observer(logs: Arc<Logs>) -> Arc<LogObserver> {
    LogObserver::start(logs, Arc::new(Metrics::new())).expect("threads can be started")
}

/// Makes a partition lead, whatever the metadata says.
pub fn lead(partition: &Arc<Partition>, leadership: Leadership) {
    partition.apply(ReplicaSpec { role: Role::Leader(leadership), ..partition.spec() }, 0);
}

/// An open partition of a durable topic, whose only replica is on broker 1.
pub fn led_alone(logs: &Arc<Logs>, observer: &Arc<LogObserver>, index: i32) -> Arc<Partition> {
    let me = BrokerId(1);
    let (log, durability) = (LogConfig::default(), Durability::Durable);
    let settings = Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
    let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index };
    let partition = Partition::new(key, me, settings, logs.clone(), observer.clone());
    let alone =
        Leadership { replicas: vec![me], isr: vec![me], min_insync_replicas: 1, ..Default::default() };
    lead(&partition, Leadership { epoch: LeaderEpoch(0), ..alone });
    partition.open_now(0).expect("the log is new");
    partition
}
