//! Invariant: a stranded partition has no leader until an operator requests an unclean election.
//!
//! A partition is stranded if one replica loses its disk, and all others leave the ISR before the controller has
//! noticed that: at least one because of damage, and none as an eligible replica. The empty replica is then the
//! last member of the ISR. The others repair each other, but the controller cannot know that they are complete.
//!
//! They are complete, because nothing was committed while the empty replica was in the ISR. So, unlike the
//! elections in [`super::unclean`], this one must not lose any record, and all other invariants still apply.

use std::collections::BTreeSet;

use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_protocol::ids::BrokerId;

use super::History;
use crate::env::Env;
use crate::message::Tp;

/// A member of an ISR that has lost its disk.
pub(super) struct WipedMember {
    id: BrokerId,
    /// The other replicas that have since left the ISR because of injected damage.
    damaged: BTreeSet<BrokerId>,
    is_election_requested: bool,
}

impl WipedMember {
    fn strands(&self, partition: &PartitionImage) -> bool {
        partition.isr == [self.id] && partition.eligible.is_empty() && !self.damaged.is_empty()
    }
}

impl History {
    /// Called when a broker's disk is replaced by an empty one.
    pub(crate) fn note_wiped(&mut self, id: BrokerId) {
        for topic in self.image.topics() {
            for (number, _) in topic.partitions().filter(|(_, partition)| partition.isr.contains(&id)) {
                let member = WipedMember { id, damaged: BTreeSet::new(), is_election_requested: false };
                self.wiped_members.insert((topic.id, number), member);
            }
        }
    }

    /// The partitions that need an unclean election.
    pub(crate) fn stranded(&self) -> impl Iterator<Item = Tp> {
        self.wiped_members
            .iter()
            .filter_map(|(tp, member)| member.strands(self.image.partition(tp.0, tp.1)?).then_some(*tp))
    }

    pub(super) fn is_stranded(&self, tp: Tp) -> bool {
        self.stranded().any(|other| other == tp)
    }

    /// Called when the operator requests an unclean election for a stranded partition.
    pub(crate) fn note_election_request(&mut self, tp: Tp) {
        self.wiped_members.get_mut(&tp).expect("the partition is stranded").is_election_requested = true;
    }

    /// Follows each wiped replica until it has left the ISR. `image` is about to replace the known one.
    pub(super) fn check_stranded(&mut self, env: &mut Env, image: &MetadataImage) {
        for (tp, mut member) in std::mem::take(&mut self.wiped_members) {
            let Some(now) = image.partition(tp.0, tp.1) else { continue };
            if now.isr.contains(&member.id) {
                let rotten = self.rotten.iter().filter(|(_, within, _)| *within == tp);
                let rotten = rotten.map(|(broker, ..)| BrokerId(broker.cast_signed()));
                member.damaged.extend(rotten.filter(|id| now.is_lost_on(*id)));
                member.damaged.retain(|id| !now.isr.contains(id));
                self.wiped_members.insert(tp, member);
            } else if member.is_election_requested {
                env.trace.count("elections after damage");
                if self.is_compacted(tp) {
                    env.trace.count("elections after damage, compacted");
                } else if self.tier(tp).is_some() {
                    env.trace.count("elections after damage, tiered");
                }
            } else if self.image.partition(tp.0, tp.1).is_some_and(|before| member.strands(before)) {
                let what =
                    format!("stranded: {} has the ISR {:?} without a requested election", tp.1, now.isr);
                self.violate(env, what);
            }
        }
    }
}
