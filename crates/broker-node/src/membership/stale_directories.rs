//! Reads and stores the broker epochs of the log directories at the start, and warns of directories that were restored from an old copy.

use std::sync::Arc;

use ottla_cluster::image::{BrokerImage, MetadataImage, PartitionImage};
use ottla_controller::stale_directories;
use ottla_drivers::directory_epochs;
use ottla_protocol::generated::broker_registration::DirectoryEpoch;
use ottla_protocol::ids::Uuid;
use ottla_storage::directory::LogDirectory;

use crate::config::BrokerConfig;

/// The epochs that earlier processes have stored.
pub fn read_epochs(directories: &[LogDirectory]) -> Vec<DirectoryEpoch> {
    directory_epochs::read(directories, |directory, error| {
        tracing::warn!(
            directory = %directory.path().display(), %error,
            "cannot read the stored broker epoch, so this start cannot detect whether the log directory is an old copy"
        );
    })
}

/// Warns of stale directories, and stores the epoch of the registration `own`. Returns the directories that have it now.
pub fn renew_epochs(
    config: &BrokerConfig,
    directories: &[&LogDirectory],
    stored: &[DirectoryEpoch],
    image: &MetadataImage,
    own: &BrokerImage,
) -> Vec<Uuid> {
    let stale = stale_directories(own, stored);
    for directory in directories.iter().filter(|directory| stale.contains(&directory.meta().directory_id)) {
        let is_last = |partition: &&Arc<PartitionImage>| {
            let is_here = partition.directory_on(own.id) == directory.meta().directory_id;
            is_here && partition.isr == [own.id] && partition.eligible.is_empty()
        };
        let partitions = image.topics().flat_map(|topic| topic.partitions().map(|(_, partition)| partition));
        tracing::warn!(
            directory = %directory.path().display(),
            partitions_without_other_replica = partitions.filter(is_last).count(),
            "this log directory is an old copy: the broker has run with a newer version of it. Its replicas fetch the missing records \
             from other replicas. Partitions without another in-sync or eligible replica may lose the records that were written after the \
             copy was made; if the newer directory still exists, stop the broker and put it back"
        );
    }
    // A single broker is unfenced by its registration. If its only directory has the metadata log, too, no copy of it can be older than
    // the metadata, and the start saves the syncs.
    if !own.fenced && config.log_dirs == [config.metadata_log_dir.clone()] {
        return Vec::new();
    }
    directory_epochs::store(directories.iter().copied(), own.epoch, |directory, error| {
        tracing::warn!(
            directory = %directory.path().display(), %error,
            "cannot store the broker epoch; the next start tries again"
        );
    })
}
