//! What a partition has outside of its lock: its identity, and the ways to tell its owner of failures and of work to do.

use std::sync::{Arc, Weak};

use ottla_cluster::replica::Proposal;
use ottla_protocol::ids::Offset;
use ottla_storage::log::LogError;
use ottla_storage::names::TopicPartition;

use crate::append::is_disk_error;
use crate::error::{Fault, PartitionError};
use crate::guard::Published;
use crate::observers::Observers;
use crate::partition::{Partition, PartitionKey, SyncUrgency};
use crate::replica_core::ReplicaCore;
use crate::writing::Writes;

/// Gives no access to the state behind the lock. A method that changes some of it takes that part as an argument.
pub(crate) struct PartitionContext {
    key: PartitionKey,
    pub(crate) observers: Arc<dyn Observers>,
    pub(crate) writes: Writes,
    pub(crate) published: Published,
    /// For the observers that keep the partition. It is not upgraded for every append.
    partition: Weak<Partition>,
}

impl PartitionContext {
    pub(crate) fn new(key: PartitionKey, observers: Arc<dyn Observers>, partition: Weak<Partition>) -> Self {
        Self { key, observers, writes: Writes::default(), published: Published::default(), partition }
    }

    pub(crate) fn key(&self) -> &PartitionKey {
        &self.key
    }

    /// The partition's name in the checkpoints of its log directory.
    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(&self.key.topic, self.key.index)
    }

    fn partition(&self) -> Arc<Partition> {
        self.partition.upgrade().expect("the caller has the partition")
    }

    pub(crate) fn want_flush(&self, urgency: SyncUrgency) {
        self.observers.syncs().wants_flush(&self.partition(), urgency);
    }

    pub(crate) fn want_ticks(&self) {
        self.observers.replication().wants_ticks(&self.partition());
    }

    pub(crate) fn want_tiering(&self) {
        self.observers.replication().wants_tiering(&self.partition());
    }

    pub(crate) fn propose(&self, proposal: Proposal) {
        self.observers.replication().propose(&self.partition(), proposal);
    }

    pub(crate) fn watch_writes(&self) {
        self.observers.disk().watch_writes(&self.partition());
    }

    /// Takes the partition offline here, and releases all waiters. Nothing is retried.
    pub(crate) fn fail(&self, core: &mut ReplicaCore, fault: Fault, reason: &str) {
        self.close_for_good(core, reason);
        // Last, because the observer then queries this partition for what has failed.
        self.observers.health().failed(self.key(), fault, reason);
    }

    pub(crate) fn close_for_good(&self, core: &mut ReplicaCore, reason: &str) {
        self.published.set_failed(true);
        core.slot.note_failed(reason.to_owned());
        core.unsynced.stop_waiting();
        core.waiters.release_all();
    }

    /// Converts the error of a write operation. Takes the partition offline if it leaves unknown what is on disk.
    pub(crate) fn write_error(&self, core: &mut ReplicaCore, error: LogError) -> PartitionError {
        if is_disk_error(&error) {
            let reason = error.to_string();
            self.fail(core, Fault::Write, &reason);
            return PartitionError::Failed(reason);
        }
        PartitionError::from(error)
    }

    /// Lowers the checkpointed recovery point, so that a crash during the truncation does not look like data loss.
    pub(crate) fn lower_recovery_point(
        &self,
        core: &ReplicaCore,
        point: Offset,
    ) -> Result<(), PartitionError> {
        let Some(directory) = core.slot.directory() else { return Ok(()) };
        let lowered = directory.lower_recovery_point(&self.name(), point);
        lowered.map_err(|error| PartitionError::Storage(format!("cannot write the recovery point: {error}")))
    }

    pub(crate) fn report(&self, core: &ReplicaCore) {
        if let (Some(following), Some(durable)) = (core.replica.following(), core.replica.durable_report()) {
            self.observers.replication().report_due(self.key(), following, durable);
        }
    }
}
