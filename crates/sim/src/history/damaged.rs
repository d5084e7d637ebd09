//! Invariants: damage does not spread, since no replica accepts a damaged batch. Nor does it persist: a leader that has
//! sent one to the same follower twice knows about it, and another replica takes over. An intact log never counts as damaged.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::damage::CorruptBatch;
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batch;
use ottla_protocol::wire::Records;

use super::{BatchSummary, History, batches_seen};
use crate::env::Env;
use crate::message::{Address, Tp};
use crate::small_map::SmallMap;

impl History {
    /// Checks the batches of a replica between two offsets. Those from `held` on are new to it.
    pub(super) fn new_batches(
        &mut self,
        env: &Env,
        (broker, tp): (Address, Tp),
        partition: &Partition,
        (from, to): (Offset, Offset),
        held: Offset,
    ) -> Vec<BatchSummary> {
        let mut damaged = None;
        let batches = batches_seen(partition, from, to, |batch| {
            let offset = batch.header().base_offset;
            if offset >= held && batch.verify_crc().is_err() {
                damaged = Some(offset);
            }
        });
        if let Some(offset) = damaged {
            self.violate(
                env,
                format!("damage: broker {broker} has taken a bad batch at {offset} of {}", tp.1),
            );
        }
        batches
    }

    /// Called when a scrub finds damage.
    pub(crate) fn check_rotten(&mut self, env: &Env, broker: Address, tp: Tp, corrupt: &CorruptBatch) {
        if !self.rotten.iter().any(|(of, within, _)| (*of, *within) == (broker, tp)) {
            self.violate(
                env,
                format!("damage: broker {broker} takes its intact log of {} for damaged: {corrupt}", tp.1),
            );
        }
    }

    /// Called when a leader answers a follower.
    pub(crate) fn check_sent(
        &mut self,
        env: &Env,
        (leader, follower): (Address, Address),
        response: &FetchResponse,
        partitions: &SmallMap<Tp, Arc<Partition>>,
    ) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let tp = (topic.topic_id, data.partition_index);
                let Some(partition) = partitions.get(&tp) else { continue };
                self.pass_on_forgotten((leader, follower), tp, partition);
                let Records::Bytes(records) = &data.records else { continue };
                let Ok(first) = Batch::parse(records) else { continue };
                if first.verify_crc().is_ok() {
                    self.sent_damaged.remove(&(follower, tp));
                    continue;
                }
                let epoch = partition.leader().map(|known| known.epoch);
                let sent = (epoch, first.header().base_offset);
                let is_again = self.sent_damaged.get(&(follower, tp)) == Some(&sent);
                self.sent_damaged.insert((follower, tp), sent);
                if is_again && !partition.is_damaged() {
                    let what = format!(
                        "damage: leader {leader} sends {follower} a bad batch at {} of {} again, and leads on",
                        sent.1, tp.1
                    );
                    self.violate(env, what);
                }
            }
        }
    }
}
