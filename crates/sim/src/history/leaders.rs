//! Invariants: each epoch has one leader. That has everything that is committed, and its producer state matches its
//! log and what was deleted from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_partition::Partition;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_storage::producers::ProducerStates;

use super::{BatchSummary, History, ReplicaView, batches_of};
use crate::client::IN_FLIGHT_MAX;
use crate::env::Env;
use crate::message::{Address, Tp};

impl History {
    /// Called when a broker begins or continues to lead a partition.
    pub(crate) fn leads(
        &mut self,
        env: &mut Env,
        broker: Address,
        tp: Tp,
        epoch: LeaderEpoch,
        partition: &Arc<Partition>,
    ) {
        match self.leaders.get(&(tp, epoch)) {
            Some(known) if *known == broker => return,
            Some(known) => {
                let known = *known;
                let what = format!("one leader: {known} and {broker} lead {} in epoch {epoch}", tp.1);
                self.violate(env, what);
            }
            None => {}
        }
        self.leaders.insert((tp, epoch), broker);
        self.inherited.insert((tp, epoch), self.end_of(tp));
        self.download_forgotten(broker, tp);
        env.trace.count("elections");
        env.trace.tell(|| format!("broker {broker} leads {} in epoch {epoch}", tp.1));
        if self.counts(env, broker, tp, epoch, partition) && !self.is_outdated(env, broker) {
            self.check_log(env, broker, (tp, epoch), partition);
        }
    }

    /// Where the batches end that the leader of this epoch must have. If it learns of its election only after a successor has begun to
    /// lead, it may lack what was committed since.
    fn owed_end(&self, tp: Tp, epoch: LeaderEpoch) -> Offset {
        let successors = self.inherited.range((tp, epoch)..=(tp, LeaderEpoch(i32::MAX))).skip(1);
        successors.map(|(_, end)| *end).min().unwrap_or_else(|| self.end_of(tp))
    }

    fn check_log(
        &mut self,
        env: &Env,
        broker: Address,
        (tp, epoch): (Tp, LeaderEpoch),
        partition: &Arc<Partition>,
    ) {
        let Some(end) = partition.with_open_log(|log| log.end_offset()) else { return };
        let batches = batches_of(partition, Offset(0), end);
        let start = partition.with_open_log(|log| log.start_offset()).unwrap_or_default();
        self.check_start(env, broker, tp, start);
        let cleaned_to = self.cleaned.get(&tp).copied().unwrap_or_default();
        let (cleaned, batches): (Vec<BatchSummary>, Vec<BatchSummary>) =
            batches.into_iter().partition(|batch| batch.next <= cleaned_to);
        // Records below the start may still exist in the batch that contains it.
        let start = batches.first().map_or(start.max(cleaned_to), |first| first.base);
        let committed = self.committed.get(&tp).map_or(&[][..], |committed| committed.from(start));
        let of = |batch: &&BatchSummary| self.committed.get(&tp).and_then(|all| all.at(batch.base)).copied();
        let foreign = cleaned.iter().find(|batch| of(batch).is_none_or(|known| !known.became(batch)));
        if let Some(foreign) = foreign.copied() {
            self.violate(env, format!("leader {broker} of {} has {foreign:?}, which never was", tp.1));
            return;
        }
        let owed_end = self.owed_end(tp, epoch);
        let owed = committed.iter().take_while(|batch| batch.next <= owed_end);
        let lacks = owed.zip(batches.iter().map(Some).chain(std::iter::repeat(None)));
        let lacks =
            lacks.filter(|(committed, found)| Some(*committed) != *found).map(|(c, f)| (*c, f.copied()));
        if let Some((committed, found)) = lacks.into_iter().next() {
            let what = format!("leader {broker} of {} has {found:?} where {committed:?} is committed", tp.1);
            self.violate(env, what);
        }
        self.check_producers(env, broker, tp, partition, &batches);
    }

    /// Checks that a replica's producer state matches its log.
    pub(super) fn check_producers(
        &mut self,
        env: &Env,
        broker: Address,
        tp: Tp,
        partition: &Partition,
        batches: &[BatchSummary],
    ) {
        let start = partition.with_open_log(|log| log.start_offset()).unwrap_or_default();
        let mut producer_batches = self.deleted_producers(tp, start);
        producer_batches.add(batches);
        self.compare_producers(env, broker, tp, partition, &producer_batches, true);
    }

    /// The producer state according to the batches below a log's start.
    pub(super) fn deleted_producers(&self, tp: Tp, start: Offset) -> ProducerBatches {
        let all = self.committed.get(&tp).map_or(&[][..], |committed| &committed.batches);
        let mut deleted = ProducerBatches::default();
        deleted.add(&all[..all.partition_point(|batch| batch.next <= start)]);
        ProducerBatches { first: None, ..deleted }
    }

    /// Does [`History::check_producers`] after each change of a replica, but only reads new batches.
    pub(super) fn follow_producers(
        &mut self,
        env: &Env,
        broker: Address,
        tp: Tp,
        partition: &Partition,
        (before, now): (Option<ReplicaView>, ReplicaView),
    ) {
        let is_longer = before.is_some_and(|before| before.end <= now.end && before.start == now.start);
        let known = self.producer_batches.get_mut(&(broker, tp)).map(std::mem::take).filter(|_| is_longer);
        let (mut producer_batches, from) = known.map_or_else(
            || (self.deleted_producers(tp, now.start), Offset(0)),
            |producer_batches| (producer_batches, before.unwrap_or_default().end),
        );
        let held = before.map_or(now.end, |before| before.end);
        producer_batches.add(&self.new_batches(env, (broker, tp), partition, (from, now.end), held));
        // A follower that has emptied its log learns the producers with the next answer. One that has yet to compare its log after an
        // unclean election may have deleted batches that the history has lost.
        let knows_deleted = now.start < now.end && !self.may_hold_lost(broker, tp);
        self.compare_producers(env, broker, tp, partition, &producer_batches, knows_deleted);
        self.producer_batches.insert((broker, tp), producer_batches);
    }

    fn compare_producers(
        &mut self,
        env: &Env,
        broker: Address,
        tp: Tp,
        partition: &Partition,
        producer_batches: &ProducerBatches,
        knows_deleted: bool,
    ) {
        // Offsets of transactions have no sequences to remember.
        if self.is_internal(tp) {
            return;
        }
        let first = match knows_deleted {
            true => self.remembered_from(broker, tp),
            false => producer_batches.first.unwrap_or(Offset(i64::MAX)),
        };
        let wrong = partition.with_open_log(|log| {
            let is_right = producer_batches.are_known_to(log.producers(), first);
            (!is_right).then(|| format!("{:?}", log.producers()))
        });
        if let Some(known) = wrong.flatten() {
            let what = format!(
                "producers: broker {broker} knows {known} in {}, its log says {producer_batches:?}",
                tp.1
            );
            self.violate(env, what);
        }
    }
}

/// The producer state according to batches.
#[derive(Debug, Default)]
pub(super) struct ProducerBatches {
    /// Base offset of the first batch that is not deleted.
    first: Option<Offset>,
    /// The last batches of each producer in its last epoch, as many as it may send again.
    last: BTreeMap<ProducerId, Vec<BatchSummary>>,
}

impl ProducerBatches {
    /// Whether a state has just these batches from `first` on.
    pub(super) fn are_known_to(&self, producers: &ProducerStates, first: Offset) -> bool {
        let written = |batch: &BatchSummary| {
            (batch.producer, batch.producer_epoch, batch.sequence, batch.base, batch.next)
        };
        let known = producers.batches().map(|header| written(&BatchSummary::from(&header)));
        let expected = self.last.values().flatten().filter(|batch| batch.base >= first);
        known.filter(|(.., base, _)| *base >= first).eq(expected.map(written))
    }

    fn add(&mut self, batches: &[BatchSummary]) {
        self.first = self.first.or(batches.first().map(|batch| batch.base));
        for batch in batches.iter().filter(|batch| batch.producer != ProducerId::NONE) {
            let last = self.last.entry(batch.producer).or_default();
            last.retain(|known| known.producer_epoch == batch.producer_epoch);
            last.extend(Some(*batch).filter(BatchSummary::has_sequence));
            last.drain(..last.len().saturating_sub(IN_FLIGHT_MAX));
        }
    }
}
