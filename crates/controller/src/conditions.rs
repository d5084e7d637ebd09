//! Records the conditions of brokers. `reactions` decides who is degraded, and `partition_change` what follows for each partition.

use ottla_cluster::config::keys::broker::CORDONED_LOG_DIRS;
use ottla_cluster::image::{ALL_LOG_DIRS, BrokerCondition, MetadataRecord, PartitionImage};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::{Controller, Refusal};

impl Controller<'_> {
    /// The broker `gone` has failed or is about to stop, which ends its degradation. Replicas on other degraded brokers
    /// return to the ISRs that need them now. The returned records are applied already.
    pub(super) fn end_degradation(&mut self, gone: BrokerId) -> Vec<MetadataRecord> {
        let record = self.change_condition(gone, |condition| {
            condition.degradation = None;
            condition.broken_links.clear();
        });
        record.into_iter().chain(self.apply_conditions()).collect()
    }

    /// A broker reports which of its log directories are cordoned (KIP-1066).
    pub(super) fn directories_cordoned(&mut self, id: BrokerId, cordoned: &[Uuid]) -> Vec<MetadataRecord> {
        let online = self.image.broker(id).map_or(&[][..], |broker| &broker.log_dirs);
        let are_all = !online.is_empty() && online.iter().all(|dir| cordoned.contains(dir));
        match self.change_condition(id, |condition| condition.are_all_dirs_cordoned = are_all) {
            Some(record) => std::iter::once(record).chain(self.apply_conditions()).collect(),
            None => Vec::new(),
        }
    }

    /// Updates leaders and ISRs to the present conditions of the brokers. The returned records are applied already.
    pub(super) fn apply_conditions(&mut self) -> Vec<MetadataRecord> {
        let is_avoided = |id: &BrokerId| self.image.degradation(*id).is_some() || self.image.is_cordoned(*id);
        let avoided: Vec<BrokerId> =
            self.image.brokers().map(|broker| broker.id).filter(is_avoided).collect();
        let concerns = |partition: &PartitionImage| {
            partition.lacks_slow_replica()
                || !partition.handover.successors.is_empty()
                || avoided.iter().any(|id| partition.replicas.contains(id))
        };
        self.change_partitions(concerns, |_| ())
    }

    /// The applied record; `None` if nothing changes.
    pub(super) fn change_condition(
        &mut self,
        id: BrokerId,
        edit: impl FnOnce(&mut BrokerCondition),
    ) -> Option<MetadataRecord> {
        let broker = self.image.broker(id)?;
        let mut condition = broker.condition.clone();
        edit(&mut condition);
        let record = (condition != broker.condition).then(|| condition.record(broker))?;
        self.apply_records(std::slice::from_ref(&record));
        Some(record)
    }
}

/// Checks a new value of `cordoned.log.dirs`. The broker has checked the paths.
pub(super) fn check_cordoned_dirs(dirs: &[&str]) -> Result<(), Refusal> {
    if dirs.len() > 1 && dirs.contains(&ALL_LOG_DIRS) {
        let text = format!("{CORDONED_LOG_DIRS} must not have other entries beside {ALL_LOG_DIRS}.");
        return Err((ErrorCode::InvalidConfig, text));
    }
    Ok(())
}
