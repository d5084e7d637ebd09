//! Invariant: what a broker is told to be decided is committed, namely its registration and the ISRs that it has
//! proposed.

use ottla_protocol::generated::alter_partition::ResponsePartitionData;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::History;
use crate::env::Env;
use crate::message::ControlAnswer;

impl History {
    /// Called when a broker gets an answer from the controller, or from a node that believes to be it.
    pub(crate) fn check_answered(&mut self, env: &Env, broker: BrokerId, answer: &ControlAnswer) {
        let is_committed = match answer {
            ControlAnswer::Register(told) => {
                let known = self.image.broker(broker);
                told.error_code != 0 || known.is_some_and(|known| known.epoch >= told.broker_epoch)
            }
            ControlAnswer::Alter(told) => told.topics.iter().all(|topic| {
                let mut altered = topic.partitions.iter().filter(|partition| partition.error_code == 0);
                altered.all(|partition| self.was_altered(topic.topic_id, partition))
            }),
            // Whether a broker is fenced may have changed since.
            ControlAnswer::Heartbeat(..)
            | ControlAnswer::Copies(_)
            | ControlAnswer::Tiers(..)
            | ControlAnswer::Done => true,
        };
        if !is_committed {
            self.violate(env, format!("answered: broker {broker} is told what is not committed: {answer:?}"));
        }
    }

    /// Whether the partition has or had the reported ISR.
    fn was_altered(&self, topic: Uuid, told: &ResponsePartitionData) -> bool {
        let isr = told.isr.iter().copied().map(BrokerId);
        // The topic may have been deleted since.
        self.image.partition(topic, told.partition_index).is_none_or(|known| {
            let is_present = known.partition_epoch == told.partition_epoch;
            known.partition_epoch > told.partition_epoch || (is_present && known.isr.iter().copied().eq(isr))
        })
    }
}
