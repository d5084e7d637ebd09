//! A leader that is alive is not replaced at once, since its followers may lack records that it has acknowledged with
//! `acks=1`. It stays the leader, and the change lists its possible successors. The leader then names one of them in
//! AlterPartition, or declines (`cluster::replica::leader::handover`).

use ottla_cluster::image::{FULL_DIRECTORY, Handover};
use ottla_protocol::generated::records::PartitionChangeRecord;
use ottla_protocol::ids::BrokerId;

use super::{Election, NO_LEADER, PartitionChange, has_directory, numbers};
use crate::reactions::routes::LeaderRank;

impl PartitionChange<'_> {
    /// Applies the leader's answer: one of its successors, or itself if it declines.
    pub(crate) fn answer_handover(&mut self, next_leader: BrokerId) {
        if next_leader == self.partition.leader {
            self.is_handover_declined = true;
        } else {
            self.election = Election::Successor(next_leader);
        }
    }

    /// The record; `None` when nothing changes.
    pub(crate) fn record(mut self) -> Option<PartitionChangeRecord> {
        let (old, unchanged) = (self.partition, self.record.clone());
        if let Some(first) = old.handover.successors.first() {
            // Every other reason for the handover shows in the metadata, and is derived from it again.
            let keeps_leader = self.election == Election::Clean
                || (self.election == Election::Unclean && self.can_lead(old.leader));
            if keeps_leader && old.replicas.first() == Some(first) && !self.is_handover_declined {
                self.election = Election::Preferred;
            }
            if !self.can_lead(old.leader) {
                self.leave_isr(old.leader);
            }
        }
        let mut staying = self.can_hand_over().then(|| self.clone());
        let mut elected = self.settle();
        let mut handover = Handover::default();
        let is_replaced = ![old.leader, NO_LEADER].contains(&elected.leader) && !elected.unclean;
        if let Some(mut staying) = staying.take_if(|_| is_replaced) {
            staying.keep_leader();
            let kept = staying.settle();
            handover = staying.handover_towards(&self);
            // A leader that has to leave would never be asked to if no successor were listed.
            if !handover.successors.is_empty() || staying.can_lead(old.leader) {
                (self, elected) = (staying, kept);
            }
        }
        if handover != old.handover {
            self.record.successors = Some(numbers(&handover.successors));
            self.record.handover_required = handover.is_required;
        }
        Some(self.finish(&elected)).filter(|record| *record != unchanged)
    }

    /// Whether the leader is running, has its whole log, and has yet to name its successor.
    pub(crate) fn can_hand_over(&self) -> bool {
        let leader = self.partition.leader;
        let directory = self.directory(leader);
        !matches!(self.election, Election::Next | Election::Successor(_))
            && self.image.broker(leader).is_some_and(|it| !it.fenced)
            && self.is_replica(leader)
            && (directory == FULL_DIRECTORY || has_directory(self.image, leader, directory))
            && !self.is_suspect(leader)
            && !self.is_leader_offline
    }

    fn keep_leader(&mut self) {
        let old = self.partition;
        self.keeps_leader = true;
        if !self.isr.contains(&old.leader) {
            let place = old.isr.iter().position(|id| *id == old.leader).unwrap_or(0);
            self.isr.insert(place.min(self.isr.len()), old.leader);
        }
    }

    /// The request to a leader that is kept for now. `wanted` is the same change with a new leader.
    fn handover_towards(&self, wanted: &Self) -> Handover {
        let leader = self.partition.leader;
        let eligible = if self.isr.contains(&wanted.leader) { Vec::new() } else { self.eligible() };
        let replicas = wanted.replicas.iter().map(|(id, _)| *id);
        let electable =
            replicas.filter(|id| self.may_lead(*id) || (eligible.contains(id) && self.can_lead(*id)));
        let incumbent = Incumbent {
            id: leader,
            must_leave: !self.can_lead(leader),
            is_removed: !wanted.is_replica(leader),
        };
        incumbent.handover(electable, Some(wanted.leader), self.ranking())
    }
}

/// A leader that is alive.
pub(crate) struct Incumbent {
    pub(crate) id: BrokerId,
    /// It may not lead any more, for example because its broker is about to stop.
    pub(crate) must_leave: bool,
    /// A reassignment removes its replica.
    pub(crate) is_removed: bool,
}

impl Incumbent {
    /// The request to hand over: the `electable` replicas that would be better leaders, by rank. The `favourite` is listed first, even
    /// if it is no better.
    pub(crate) fn handover(
        &self,
        electable: impl Iterator<Item = BrokerId>,
        favourite: Option<BrokerId>,
        rank: impl Fn(BrokerId) -> LeaderRank,
    ) -> Handover {
        let own = rank(self.id);
        let is_better = |id: BrokerId| self.must_leave || self.is_removed || rank(id) < own;
        let mut successors: Vec<BrokerId> =
            electable.filter(|id| *id != self.id && (Some(*id) == favourite || is_better(*id))).collect();
        successors.sort_by_key(|id| (Some(*id) != favourite, rank(*id)));
        // Losing records is only worth it for a successor that can commit.
        let is_blocked = own.cannot_commit && successors.iter().any(|id| !rank(*id).cannot_commit);
        Handover { is_required: !successors.is_empty() && (self.must_leave || is_blocked), successors }
    }
}
