//! Answers in place of leaders that do not answer a request to hand over, for example because their disks hang.

use std::collections::BTreeMap;

use ottla_cluster::image::MetadataRecord;
use ottla_cluster::timeouts::{HANDOVER_OVERDUE_MS, LEAVING_OVERDUE_MS};
use ottla_protocol::ids::{LeaderEpoch, Uuid};

use super::{Controller, Outcome, TickEvent};

/// When the controller first saw each open request: by topic, partition, leader epoch, and whether it is required.
pub(super) type OpenHandovers = BTreeMap<(Uuid, i32, LeaderEpoch, bool), i64>;

impl Controller<'_> {
    /// Elects the best successor where an overdue handover is required, and lets the leader stay otherwise.
    pub(super) fn end_overdue_handovers(
        &mut self,
        open: &mut OpenHandovers,
        now_ms: i64,
    ) -> Outcome<Vec<TickEvent>> {
        let (before, mut records, mut forced) =
            (std::mem::take(open), Vec::<MetadataRecord>::new(), BTreeMap::new());
        for topic in self.image.topics() {
            for (number, partition) in topic.partitions() {
                let Some(best) = partition.handover.successors.first() else { continue };
                let key = (topic.id, number, partition.leader_epoch, partition.handover.is_required);
                let since_ms = before.get(&key).copied().unwrap_or(now_ms);
                open.insert(key, since_ms);
                // Such a leader answers late if its successors have much to fetch.
                let is_leaving = self.image.serving_epoch(partition.leader).is_none()
                    || partition.is_full_on(partition.leader);
                if now_ms - since_ms >= if is_leaving { LEAVING_OVERDUE_MS } else { HANDOVER_OVERDUE_MS } {
                    let mut change = self.change_of(topic, number, partition);
                    if partition.handover.is_required {
                        *forced.entry(partition.leader).or_default() += 1;
                    }
                    change.answer_handover(if partition.handover.is_required {
                        *best
                    } else {
                        partition.leader
                    });
                    records.extend(change.record().map(MetadataRecord::from));
                }
            }
        }
        self.apply_records(&records);
        let response = forced.into_iter().map(|(id, count)| TickEvent::HandoverForced(id, count)).collect();
        Outcome { records, response }
    }
}
