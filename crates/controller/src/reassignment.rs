//! Reassignment of a partition to other brokers (KIP-455): how it begins, when it is complete, and what remains if it is cancelled.

use ottla_cluster::image::PartitionImage;
use ottla_protocol::ids::BrokerId;

use super::partition_change::NO_LEADER;

/// The replicas of a partition during a reassignment: the target in its order, then those that will be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reassignment {
    pub(super) replicas: Vec<BrokerId>,
    pub(super) isr: Vec<BrokerId>,
    pub(super) adding: Vec<BrokerId>,
    pub(super) removing: Vec<BrokerId>,
}

/// A partition after its reassignment was cancelled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Revert {
    pub(super) replicas: Vec<BrokerId>,
    /// Empty if the removed replicas may have records that no other has: then only an unclean election finds a leader.
    pub(super) isr: Vec<BrokerId>,
}

/// Whether a partition is being reassigned.
pub(super) fn is_in_progress(partition: &PartitionImage) -> bool {
    !partition.adding.is_empty() || !partition.removing.is_empty()
}

/// Reassigns a partition to `target`, in place of a reassignment in progress. Replicas that the earlier one was adding and `target` does
/// not have are dropped immediately, but those that already have all records are removed only at the end. Replicas that are in `target`,
/// too, still have to catch up.
pub(super) fn start(partition: &PartitionImage, target: &[BrokerId]) -> Reassignment {
    let added = |id: &BrokerId| partition.adding.contains(id);
    let has_all = |id: &BrokerId| partition.isr.contains(id) || partition.eligible.contains(id);
    let stays = |id: &BrokerId| !added(id) || has_all(id) || target.contains(id);
    let present: Vec<BrokerId> = partition.replicas.iter().copied().filter(stays).collect();
    let mut removing: Vec<_> = present.iter().copied().filter(|id| !target.contains(id)).collect();
    removing.sort_unstable();
    let replicas: Vec<_> = target.iter().chain(&removing).copied().collect();
    // A replica that is being added is listed as such until the reassignment ends, even if it is in sync or will be removed again: a
    // cancellation removes it.
    let is_new = |id: &BrokerId| !present.contains(id) || added(id);
    let mut adding: Vec<_> = replicas.iter().copied().filter(is_new).collect();
    adding.sort_unstable();
    Reassignment { replicas, isr: partition.isr.clone(), adding, removing }
}

impl Reassignment {
    /// Replicas and ISR after the reassignment; `None` until it can end. All added replicas have to be in sync, and the ISR must not
    /// become empty without the removed ones. If the number of replicas decreases, all remaining ones have to be in sync: otherwise the
    /// last copies of some records might be deleted.
    pub(super) fn completed(&self, leader: BrokerId) -> Option<(Vec<BrokerId>, Vec<BrokerId>)> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let without = |ids: &[BrokerId]| -> Vec<BrokerId> {
            ids.iter().copied().filter(|id| !self.removing.contains(id)).collect()
        };
        let (replicas, isr) = (without(&self.replicas), without(&self.isr));
        let is_done = replicas.iter().all(|id| isr.contains(id) || !self.awaits(*id, leader));
        (is_done && !isr.is_empty() && !replicas.is_empty()).then_some((replicas, isr))
    }

    /// Whether a replica has to be in sync for the reassignment to end. None has to if it is cancelled except for the leader's handover.
    pub(super) fn awaits(&self, id: BrokerId, leader: BrokerId) -> bool {
        if self.adding == [leader] && self.removing == [leader] {
            return false;
        }
        let added = self.adding.iter().filter(|id| !self.removing.contains(id)).count();
        !self.removing.contains(&id) && (self.adding.contains(&id) || added < self.removing.len())
    }
}

/// The partition without the replicas that are being added; `None` when no replica would be left.
pub(super) fn revert(partition: &PartitionImage) -> Option<Revert> {
    let without = |ids: &[BrokerId]| -> Vec<BrokerId> {
        ids.iter().copied().filter(|id| !partition.adding.contains(id)).collect()
    };
    let (replicas, isr) = (without(&partition.replicas), without(&partition.isr));
    // Without a leader, the last member of the ISR may have lost records that an eligible replica has.
    let drops_eligible = partition.eligible.iter().any(|id| partition.adding.contains(id));
    let isr = if partition.leader == NO_LEADER && drops_eligible { Vec::new() } else { isr };
    (!replicas.is_empty()).then_some(Revert { replicas, isr })
}
