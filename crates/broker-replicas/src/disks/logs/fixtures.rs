//! Log directories in memory, for tests.

use std::sync::Arc;

use ottla_broker_clients::metrics::Metrics;
use ottla_cluster::replica::Leadership;
use ottla_partition::Partition;
use ottla_partition::spec::{ReplicaSpec, Role};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::faulty::FaultyFiles;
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
