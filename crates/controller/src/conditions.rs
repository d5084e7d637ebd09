//! Degrades and cordons brokers, and ends that. `stragglers` decides who is degraded, and `partition_change` what follows for each partition.

use ottla_cluster::config::EMPTY_CONFIG;
use ottla_cluster::config::keys::broker::{
    CORDONED_LOG_DIRS, MIN_INSYNC_REPLICAS, OTTLA_SLOW_BROKER_DETECTION_ENABLE,
};
use ottla_cluster::features::{BROKER_CONDITIONS_LEVEL, OTTLA_FEATURE};
use ottla_cluster::image::{ALL_LOG_DIRS, BrokerCondition, MetadataRecord, PartitionImage};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::stragglers::Stragglers;
use super::{Controller, Outcome, Refusal, TickEvent};

impl Controller<'_> {
    /// Degrades brokers that are slow or have broken links, and restores those that have recovered.
    pub(super) fn route_around_stragglers(
        &mut self,
        stragglers: &mut Stragglers,
        now_ms: i64,
    ) -> Outcome<Vec<TickEvent>> {
        let is_enabled =
            self.has_conditions() && self.topic_layers(&EMPTY_CONFIG).get(OTTLA_SLOW_BROKER_DETECTION_ENABLE);
        let own_min_isr = MIN_INSYNC_REPLICAS.value_in(&self.settings.fixed).unwrap_or(1);
        let (mut records, mut response) = (Vec::new(), Vec::new());
        for (id, degradation) in stragglers.judge(&self.image, is_enabled, own_min_isr, now_ms) {
            records.extend(self.change_condition(id, |condition| condition.degradation = degradation));
            response
                .push(degradation.map_or(TickEvent::Restored(id), |it| TickEvent::Degraded(id, it.cause)));
        }
        // New partitions begin with all replicas in their ISRs.
        let may_have_new = self.image.degraded_brokers().next().is_some()
            && stragglers.settled_index != Some(self.image.index());
        if may_have_new || !records.is_empty() {
            records.extend(self.apply_conditions());
            stragglers.settled_index = records.is_empty().then(|| self.image.index());
        }
        Outcome { records, response }
    }

    /// The broker `gone` has failed or is about to stop, which ends its own degradation and those of slow
    /// brokers. The returned records are applied already.
    pub(super) fn end_degradations(&mut self, gone: BrokerId) -> Vec<MetadataRecord> {
        let ending =
            self.image.degraded_brokers().filter(|(broker, it)| broker.id == gone || !it.cause.is_link());
        let degraded: Vec<BrokerId> = ending.map(|(broker, _)| broker.id).collect();
        let mut records = Vec::new();
        for id in degraded {
            records.extend(self.change_condition(id, |condition| condition.degradation = None));
        }
        records.extend(self.apply_conditions());
        records
    }

    /// A broker reports which of its log directories are cordoned (KIP-1066).
    pub(super) fn directories_cordoned(&mut self, id: BrokerId, cordoned: &[Uuid]) -> Vec<MetadataRecord> {
        let online = self.image.broker(id).map_or(&[][..], |broker| &broker.log_dirs);
        let are_all =
            self.has_conditions() && !online.is_empty() && online.iter().all(|dir| cordoned.contains(dir));
        match self.change_condition(id, |condition| condition.are_all_dirs_cordoned = are_all) {
            Some(record) => std::iter::once(record).chain(self.apply_conditions()).collect(),
            None => Vec::new(),
        }
    }

    /// Checks a new value of `cordoned.log.dirs`. The broker has checked the paths.
    pub(super) fn check_cordoned_dirs(&self, dirs: &[&str]) -> Result<(), Refusal> {
        let why = if !dirs.is_empty() && !self.has_conditions() {
            format!(
                "needs {OTTLA_FEATURE} {BROKER_CONDITIONS_LEVEL}: upgrade all nodes, then run `ottla cluster upgrade`"
            )
        } else if dirs.len() > 1 && dirs.contains(&ALL_LOG_DIRS) {
            format!("must not have other entries beside {ALL_LOG_DIRS}")
        } else {
            return Ok(());
        };
        Err((ErrorCode::InvalidConfig, format!("{CORDONED_LOG_DIRS} {why}.")))
    }

    /// Updates leaders and ISRs to the present conditions of the brokers. The returned records are applied already.
    pub(super) fn apply_conditions(&mut self) -> Vec<MetadataRecord> {
        let is_avoided = |id: &BrokerId| self.image.degradation(*id).is_some() || self.image.is_cordoned(*id);
        let avoided: Vec<BrokerId> =
            self.image.brokers().map(|broker| broker.id).filter(is_avoided).collect();
        let concerns = |partition: &PartitionImage| {
            partition.lacks_slow_replica()
                || avoided.iter().any(|id| partition.isr.contains(id) || partition.eligible.contains(id))
        };
        self.change_partitions(concerns, |_| ())
    }

    fn has_conditions(&self) -> bool {
        self.image.feature(OTTLA_FEATURE) >= BROKER_CONDITIONS_LEVEL
    }

    /// The applied record; `None` if nothing changes.
    fn change_condition(
        &mut self,
        id: BrokerId,
        edit: impl FnOnce(&mut BrokerCondition),
    ) -> Option<MetadataRecord> {
        let broker = self.image.broker(id)?;
        let mut condition = broker.condition;
        edit(&mut condition);
        let record = (condition != broker.condition).then(|| condition.record(broker))?;
        self.apply_records(std::slice::from_ref(&record));
        Some(record)
    }
}
