//! Detects log directories that were restored from an old copy. After each registration a broker stores its epoch in its log directories,
//! and its heartbeats name the directories in which that has succeeded. The controller records them when it unfences the broker. The next
//! registration contains the stored epochs: a directory is stale if its epoch is lower than the recorded one.
//!
//! An epoch is recorded only after it is on disk, and for each directory separately. So neither a crash nor a directory that was full,
//! offline or not configured for a while causes a false alarm. A directory without a stored or a recorded epoch is never stale.

use ottla_cluster::image::{BrokerImage, FULL_DIRECTORY, MetadataRecord};
use ottla_protocol::generated::broker_registration::DirectoryEpoch;
use ottla_protocol::generated::records::BrokerRegistrationChangeRecord;
use ottla_protocol::generated::records::metadata::BrokerDirectoryEpoch;
use ottla_protocol::ids::Uuid;

use super::Controller;
use super::broker_heartbeat::registration_of;

/// For how many directories that a broker no longer registers with, the epochs are kept in case they return.
const ABSENT_DIRECTORIES_MAX: usize = 16;

/// The ids of the directories whose `stored` epochs are older than those that the metadata has for them.
#[must_use]
pub fn stale_directories(broker: &BrokerImage, stored: &[DirectoryEpoch]) -> Vec<Uuid> {
    let is_stale = |found: &&DirectoryEpoch| {
        let recorded = broker.directory_epochs.get(&found.directory_id);
        recorded.is_some_and(|recorded| (0..*recorded).contains(&found.broker_epoch))
    };
    stored.iter().filter(is_stale).map(|found| found.directory_id).collect()
}

/// Whether a replica that is assigned to `directory` may be in one of the `stale` directories. The assignment does not show where the
/// replica is before the broker has reported that, or while its disk is full.
pub(super) fn may_be_stale(directory: Uuid, stale: &[Uuid]) -> bool {
    let is_unknown = directory.is_zero() || directory == FULL_DIRECTORY;
    stale.contains(&directory) || (is_unknown && !stale.is_empty())
}

/// The epochs that a new registration with `log_dirs` takes over from the previous one.
pub(super) fn inherited_epochs(before: &BrokerImage, log_dirs: &[Uuid]) -> Vec<BrokerDirectoryEpoch> {
    let (mut present, mut absent): (Vec<_>, Vec<_>) =
        before.directory_epoch_records().into_iter().partition(|it| log_dirs.contains(&it.directory_id));
    absent.sort_by_key(|it| std::cmp::Reverse(it.broker_epoch));
    present.extend(absent.into_iter().take(ABSENT_DIRECTORIES_MAX));
    present
}

impl Controller<'_> {
    /// Records that the directories `current` of an unfenced broker have stored its epoch, unless that is known already.
    pub(super) fn record_directory_epochs(
        &mut self,
        broker: &BrokerImage,
        current: &[Uuid],
    ) -> Vec<MetadataRecord> {
        let is_new = |dir: &Uuid| {
            broker.log_dirs.contains(dir) && broker.directory_epochs.get(dir) != Some(&broker.epoch)
        };
        let current_log_dirs: Vec<Uuid> = current.iter().copied().filter(is_new).collect();
        if current_log_dirs.is_empty() {
            return Vec::new();
        }
        let records =
            vec![BrokerRegistrationChangeRecord { current_log_dirs, ..registration_of(broker) }.into()];
        self.apply_records(&records);
        records
    }
}
