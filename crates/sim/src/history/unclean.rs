//! Unclean elections, if the topic allows them: records that the new leader lacks are lost, once. After that all
//! invariants hold again for replicas that know this leadership. Reports of others do not count.
//!
//! The same goes for a blackout of a topic with `ottla.durability=replicated`, except that it loses nothing of a transaction.

use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_partition::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset};

use super::{History, batches_of};
use crate::env::Env;
use crate::message::{Address, Tp};

/// The last unclean election of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct UncleanElection {
    epoch: LeaderEpoch,
    /// Whether the leader's log has been read, so that the loss is known.
    is_settled: bool,
}

impl History {
    /// Finds elected leaders that were not in sync, if that is allowed.
    pub(super) fn note_unclean(&mut self, env: &mut Env, image: &MetadataImage) {
        if !self.allows_unclean {
            return;
        }
        for topic in image.topics().filter(|topic| &*topic.name == crate::TOPIC) {
            for (number, now) in topic.partitions() {
                let Some(before) = self.image.partition(topic.id, number) else { continue };
                // The elected leader may have been fenced at the same time.
                let counted = |id| before.isr.contains(id) || before.eligible.contains(id);
                // The last in-sync replica may have lost something while it waits for an eligible one.
                let is_sure = |id| !before.last_eligible.contains(id) || now.last_eligible.contains(id);
                let had_all = |id| counted(id) && is_sure(id);
                let is_other = !now.isr.iter().any(had_all);
                let leads = now.leader.0 >= 0 && now.leader != before.leader;
                if is_other || (leads && !had_all(&now.leader)) {
                    env.trace.count("unclean elections");
                    let unclean = UncleanElection { epoch: now.leader_epoch, is_settled: false };
                    self.unclean_elections.insert((topic.id, number), unclean);
                }
            }
        }
    }

    /// Counts elected leaders that were eligible but not in sync, and must have everything nevertheless.
    pub(super) fn note_eligible(&self, env: &mut Env, image: &MetadataImage) {
        for topic in image.topics() {
            for (number, now) in topic.partitions() {
                let before = self.image.partition(topic.id, number);
                if before.is_some_and(|before| before.eligible.contains(&now.leader)) {
                    env.trace.count("eligible leaders");
                }
            }
        }
    }

    /// Whether the partition has lost records, as its topic allows.
    pub(crate) fn is_lossy(&self, tp: Tp) -> bool {
        self.unclean_elections.get(&tp).is_some()
    }

    /// Whether the partition may have lost parts of transactions. Nothing is promised for them there.
    pub(super) fn may_have_lost_transactions(&self, tp: Tp) -> bool {
        self.allows_unclean && self.is_lossy(tp)
    }

    /// Called when all brokers have lost what they had only in memory.
    pub(crate) fn note_blackout(&mut self) {
        let Some(topic) = self.image.topic_by_name(crate::TOPIC) else { return };
        for (number, partition) in topic.partitions() {
            let next =
                UncleanElection { epoch: LeaderEpoch(partition.leader_epoch.0 + 1), is_settled: false };
            self.unclean_elections.insert((topic.id, number), next);
        }
    }

    /// Whether it is not known yet what was lost.
    pub(super) fn is_unsettled(&self, tp: Tp) -> bool {
        self.unclean_elections.get(&tp).is_some_and(|unclean| !unclean.is_settled)
    }

    /// Whether reports of a replica that knows this leader epoch count. If it is the new leader, records that it lacks
    /// are lost.
    pub(super) fn counts(
        &mut self,
        env: &mut Env,
        broker: Address,
        tp: Tp,
        known: LeaderEpoch,
        partition: &Arc<Partition>,
    ) -> bool {
        let Some(unclean) = self.unclean_elections.get(&tp).copied() else { return true };
        if known < unclean.epoch {
            return false;
        }
        if unclean.is_settled {
            return true;
        }
        let leads = self.leaders.get(&(tp, known)) == Some(&broker);
        let bounds = partition.with_open_log(|log| (log.start_offset(), log.end_offset()));
        let Some((start, end)) = bounds.filter(|_| leads) else { return false };
        // A leader that does not continue the bucket serves nobody until it does. The time does not matter if the log is open.
        if self.tier(tp).is_some() && partition.bounds(known, 0).is_err() {
            env.trace.count("looks at leaders behind the bucket");
            return false;
        }
        let found = batches_of(partition, Offset(0), end);
        let log_start = self.tier(tp).map(|tier| tier.log_start).filter(|start| *start > Offset(0));
        let committed = self.committed.get_or_default(tp);
        let lost = committed.cut_to(start, &found);
        if log_start.is_some_and(|log_start| committed.end() <= log_start) {
            // The leader has nothing of this history. What it has deleted, and so its producers, may be of another.
            env.trace.count("unclean losses down to the log start");
            committed.forget_below(found.first().map_or(start, |first| first.base));
            self.may_lack_snapshots = true;
        }
        let (kept, needed) = (committed.end(), committed.transactional_end);
        self.check_continued(env, broker, tp, (start, kept));
        if kept < needed && !self.may_have_lost_transactions(tp) {
            self.violate(
                env,
                format!("atomicity: {} ends at {kept} after a blackout, transactions at {needed}", tp.1),
            );
        }
        env.trace.count(if lost > 0 { "unclean losses" } else { "unclean elections without loss" });
        env.trace.tell(|| format!("{lost} batches of {} are lost: broker {broker} leads in {known}", tp.1));
        self.views.retain(|(_, of)| *of != tp);
        self.consumed.remove(&tp);
        self.unclean_elections.insert(tp, UncleanElection { is_settled: true, ..unclean });
        true
    }

    /// Where a consumer continues whose offset was lost in an unclean election.
    pub(crate) fn end_of(&self, tp: Tp) -> Offset {
        self.committed.get(&tp).map_or(Offset(0), super::Committed::end)
    }
}
