//! Invariants of the relay:
//!
//! * The entry of a zone changes only with the leader epoch, since clients ignore another leader of the same epoch.
//! * A batch without a producer id is committed at most once. Its producer never sends it again, and no broker may.
//! * Objects that were in the bucket when the faults ended are deleted by the end of the run.

use ottla_cluster::config::is_set;
use ottla_cluster::config::keys::topic::OTTLA_RELAY_ENABLE;
use ottla_cluster::image::{MetadataImage, PartitionImage, Resource};
use ottla_cluster::zones::{ClientZone, entry};
use ottla_protocol::ids::{LeaderEpoch, ProducerId};

use super::{BatchSummary, History};
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// `image` is about to replace the known one.
    pub(super) fn check_entries(&mut self, env: &Env, image: &MetadataImage) {
        let Some(config) = self.relay else { return };
        for topic in image.topics() {
            for (number, now) in topic.partitions() {
                let entries = |image: &MetadataImage, partition: &PartitionImage| {
                    let settings = image.config(&Resource::Topic(topic.name.to_string()));
                    let of = |zone| {
                        entry(image, number, partition, &ClientZone::Rack(config.rack_of(zone).into()))
                    };
                    let is_relayed = is_set(settings, OTTLA_RELAY_ENABLE);
                    Vec::from_iter(
                        (0..config.zones).map(|it| if is_relayed { of(it) } else { partition.leader }),
                    )
                };
                let before = self.image.partition(topic.id, number);
                if before.is_some_and(|it| {
                    it.leader_epoch == now.leader_epoch && entries(&self.image, it) != entries(image, now)
                }) {
                    self.violate(env, format!("relayed: the entries change within an epoch: {now:?}"));
                }
            }
        }
    }

    /// Whether a batch that is about to be committed has no producer id, and is in the partition already.
    pub(super) fn is_repeated(&self, tp: Tp, batch: &BatchSummary) -> bool {
        let identity = |it: &BatchSummary| (it.producer, it.crc, it.next.0 - it.base.0);
        self.relay.is_some()
            && batch.producer == ProducerId::NONE
            && !self.is_internal(tp)
            && self
                .committed
                .get(&tp)
                .is_some_and(|all| all.batches.iter().any(|it| identity(it) == identity(batch)))
    }

    pub(crate) fn check_swept(&mut self, env: &Env) {
        if let Some(name) = env.bucket.old_objects.iter().find(|name| env.bucket.relay.get(name).is_some()) {
            self.violate(env, format!("relayed: {name} is never deleted"));
        }
    }

    /// Called when the leader of `epoch` receives a batch in a run with the relay.
    pub(crate) fn note_receiver(&mut self, tp: Tp, producer: ProducerId, epoch: LeaderEpoch) {
        self.receivers.insert((tp, producer), epoch);
    }

    /// The epoch of the leader that has last received a batch of the producer. With entries, that may be another broker than the leader
    /// of the epoch that the producer knows.
    pub(crate) fn receiver_of(&self, tp: Tp, producer: ProducerId) -> Option<LeaderEpoch> {
        self.receivers.get(&(tp, producer)).copied()
    }
}
