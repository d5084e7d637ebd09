//! Unclean elections, if the topic allows them: records that the new leader lacks are lost, once. After that all
//! invariants hold again for replicas that know this leadership. Reports of others do not count.
//!
//! Each excuse here names what it is for: an earlier epoch, a replica that has yet to compare its log, the records that the new leader
//! had at its election, or the transactions that an earlier leader could take part in.
//!
//! The same goes for a blackout of a topic with `ottla.durability=replicated`, except that it loses nothing of a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_partition::Partition;
use ottla_partition::read::ReadFrom;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use super::{History, TransactionNumber, batches_of};
use crate::env::Env;
use crate::message::{Address, Tp};

/// The last unclean election of a partition.
#[derive(Debug)]
pub(super) struct UncleanElection {
    epoch: LeaderEpoch,
    /// Whether the leader's log has been read, so that the loss is known.
    is_settled: bool,
    /// Where that log ended.
    inherited_end: Offset,
    /// The leader, and how far its log was on disk then.
    synced: Option<(Address, Offset)>,
    /// The replicas that have led since, or have compared their log with a leader's.
    matched: BTreeSet<Address>,
    /// The last transaction that began while an overruled leader could still take its writes and markers.
    last_doubtful: Option<TransactionNumber>,
}

impl UncleanElection {
    fn new(epoch: LeaderEpoch) -> Self {
        Self {
            epoch,
            is_settled: false,
            inherited_end: Offset(0),
            synced: None,
            matched: BTreeSet::new(),
            last_doubtful: None,
        }
    }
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
                    let unclean = UncleanElection::new(now.leader_epoch);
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

    /// This alone excuses nothing, since it never ends.
    pub(crate) fn had_unclean_election(&self, tp: Tp) -> bool {
        self.unclean_elections.get(&tp).is_some()
    }

    /// Whether an unclean election has followed this epoch, so that what its leader has told may be lost.
    pub(crate) fn is_overruled(&self, tp: Tp, epoch: LeaderEpoch) -> bool {
        self.unclean_elections.get(&tp).is_some_and(|unclean| epoch < unclean.epoch)
    }

    /// The end of a partition's upload, if it has had an unclean election since `earlier`. A leader that lacks records up to there begins its
    /// log anew at that offset.
    pub(crate) fn restart_offset(&self, earlier: &MetadataImage, index: i32) -> Option<Offset> {
        let id = earlier.topic_by_name(crate::TOPIC)?.id;
        let is_overruled = self.is_overruled((id, index), earlier.partition(id, index)?.leader_epoch);
        self.tier((id, index))?.uploaded.filter(|_| is_overruled).map(|uploaded| uploaded.end)
    }

    /// The oldest epoch in which the leader of `asked` may answer a write that is sent now. A write names no epoch, and until that broker
    /// learns of its election it may go on with an earlier leadership.
    pub(crate) fn oldest_answering(&self, tp: Tp, asked: LeaderEpoch) -> LeaderEpoch {
        if self.leaders.contains_key(&(tp, asked)) { asked } else { LeaderEpoch::NONE }
    }

    /// Whether a replica may still have lost records, and take them for committed.
    pub(crate) fn may_hold_lost(&self, broker: Address, tp: Tp) -> bool {
        self.unclean_elections.get(&tp).is_some_and(|unclean| !unclean.matched.contains(&broker))
    }

    /// Where the log of the last unclean leader ended at its election; 0 if there was none.
    pub(super) fn inherited_end(&self, tp: Tp) -> Offset {
        let end = |it: &UncleanElection| if it.is_settled { it.inherited_end } else { Offset(i64::MAX) };
        self.unclean_elections.get(&tp).map_or(Offset(0), end)
    }

    /// The markers of batches below this offset may be lost. A blackout loses none.
    pub(super) fn outcomes_known_from(&self, tp: Tp) -> Offset {
        if self.allows_unclean { self.inherited_end(tp) } else { Offset(0) }
    }

    /// The first offset whose batch the history knows.
    pub(super) fn known_from(&self, tp: Tp) -> Offset {
        self.committed.get(&tp).map_or(Offset(0), |committed| committed.known_from)
    }

    /// Whether the partition may have lost a write or the marker of a transaction.
    pub(super) fn may_have_lost_part_of(&self, tp: Tp, number: TransactionNumber) -> bool {
        let unclean = self.unclean_elections.get(&tp).filter(|_| self.allows_unclean);
        unclean.is_some_and(|unclean| Some(number) <= unclean.last_doubtful)
    }

    /// Whether the last batch of a transactional producer may be lost: it has written none since an unclean election.
    pub(crate) fn may_have_lost_last_batch(&self, tp: Tp, producer: ProducerId) -> bool {
        self.allows_unclean
            && self.had_unclean_election(tp)
            && self.written_since(tp, producer, self.inherited_end(tp)) == 0
    }

    /// Called when all brokers have lost what they had only in memory.
    pub(crate) fn note_blackout(&mut self) {
        let Some(topic) = self.image.topic_by_name(crate::TOPIC) else { return };
        for (number, partition) in topic.partitions() {
            let next = UncleanElection::new(LeaderEpoch(partition.leader_epoch.0 + 1));
            self.unclean_elections.insert((topic.id, number), next);
        }
    }

    /// An uncleanly elected leader may crash before it has synced the records that it had at its election. If nothing was committed
    /// since, their loss belongs to that election, which is settled again in `epoch`. Returns whether this explains a log's `end`.
    pub(super) fn reopen_unclean(
        &mut self,
        broker: Address,
        tp: Tp,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> bool {
        let committed = self.end_of(tp);
        let Some(unclean) = self.unclean_elections.get_mut(&tp) else { return false };
        let keeps_synced = unclean.synced.is_some_and(|(leader, synced)| leader == broker && synced <= end);
        let is_explained = self.allows_unclean && keeps_synced && committed <= unclean.inherited_end;
        if is_explained {
            *unclean = UncleanElection::new(epoch);
        }
        is_explained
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
        let Some(unclean) = self.unclean_elections.get_mut(&tp) else { return true };
        let leads = self.leaders.get(&(tp, known)) == Some(&broker);
        if leads && (known < unclean.epoch || !unclean.is_settled) {
            unclean.last_doubtful = self.transactions.last_key_value().map(|(number, _)| *number);
        }
        if known < unclean.epoch {
            return false;
        }
        if unclean.is_settled {
            if !unclean.matched.contains(&broker)
                && (leads || partition.as_follower().durable_report().is_some())
            {
                unclean.matched.insert(broker);
                // The next look compares its whole log with the history.
                self.views.remove(&(broker, tp));
            }
            return true;
        }
        let bounds = partition.with_open_log(|log| (log.start_offset(), log.end_offset()));
        let Some((start, end)) = bounds.filter(|_| leads) else { return false };
        // A leader that does not continue the bucket serves nobody until it does. One that only waits for its followers' logs counts,
        // since it uploads meanwhile. The time does not matter if the log is open.
        if self.tier(tp).is_some() && partition.bounds(ReadFrom::AnyReplica, 0).is_err() {
            env.trace.count("looks at leaders behind the bucket");
            return false;
        }
        let found = batches_of(partition, Offset(0), end);
        let log_start = self.tier(tp).map(|tier| tier.log_start).filter(|start| *start > Offset(0));
        let committed = self.committed.get_or_default(tp);
        let lost = committed.cut_to(start, &found);
        if let Some(log_start) = log_start.filter(|log_start| committed.end() <= *log_start) {
            // The leader has nothing of this history. What it has deleted, and so its producers, may be of another.
            env.trace.count("unclean losses down to the log start");
            committed.forget_below(found.first().map_or(start, |first| first.base));
            committed.known_from = log_start.max(committed.end());
        }
        let (kept, needed) = (committed.end(), committed.transactional_end);
        committed.transactional_end = needed.min(kept);
        self.check_continued(env, broker, tp, (start, kept));
        if self.allows_unclean {
            self.ledgers.get_or_default(tp).cut_to(kept);
        } else if kept < needed {
            self.violate(
                env,
                format!("atomicity: {} ends at {kept} after a blackout, transactions at {needed}", tp.1),
            );
        }
        env.trace.count(if lost > 0 { "unclean losses" } else { "unclean elections without loss" });
        env.trace.tell(|| format!("{lost} batches of {} are lost: broker {broker} leads in {known}", tp.1));
        self.views.retain(|(_, of)| *of != tp);
        self.consumed.remove(&tp);
        let unclean = self.unclean_elections.get_mut(&tp).expect("it was found above");
        (unclean.is_settled, unclean.inherited_end) = (true, end);
        unclean.synced = partition.with_open_log(|log| (broker, log.durable_start()));
        unclean.matched.insert(broker);
        true
    }

    /// Where a consumer continues whose offset was lost in an unclean election.
    pub(crate) fn end_of(&self, tp: Tp) -> Offset {
        self.committed.get(&tp).map_or(Offset(0), super::Committed::end)
    }
}
