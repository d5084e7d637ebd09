//! What degraded brokers mean for one partition: which replica should lead, and which have to stay out of the ISR.
//! [`PartitionChange`](crate::partition_change::PartitionChange) applies these rules, and [`choice`](super::choice) predicts
//! their effect.

use std::cmp::Reverse;

use ottla_cluster::image::BrokerCondition;
use ottla_cluster::limits::DEGRADED_ISR_MIN;
use ottla_cluster::links::Link;
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::ids::BrokerId;

/// The replicas of a partition that are online, with the conditions of their brokers.
pub(crate) struct Routes<'a> {
    pub(crate) online: Vec<(BrokerId, &'a BrokerCondition)>,
    /// `min.insync.replicas`, but no more than the replication factor.
    pub(crate) min_isr: usize,
}

/// The replica with the lowest rank is the best leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderRank {
    /// Broken links leave it fewer replicas than `min.insync.replicas`.
    pub(crate) cannot_commit: bool,
    /// Its writes would wait for a member of the ISR that cannot reach it, and is needed there.
    is_stalled: bool,
    /// Also if it can replicate everything: the requests of transactions need links between all leaders.
    pub(crate) is_degraded: bool,
    is_cordoned: bool,
    reachable_from: Reverse<usize>,
}

/// How much a member of the ISR delays writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hindrance {
    None,
    Slow,
    /// Its link to the leader counts as broken.
    CutOff,
    /// That link is the one for which its broker was degraded.
    NamedLink,
}

impl Routes<'_> {
    fn condition(&self, id: BrokerId) -> Option<&BrokerCondition> {
        self.online.iter().find(|(known, _)| *known == id).map(|(_, condition)| *condition)
    }

    /// Whether `follower` cannot fetch from `leader`, as far as the conditions say.
    pub(crate) fn is_cut_off(&self, follower: BrokerId, leader: BrokerId) -> bool {
        let link = Link { from: follower, to: leader };
        let breaks = |end: BrokerId| self.condition(end).is_some_and(|it| it.breaks(end, link));
        follower != leader && (breaks(follower) || breaks(leader))
    }

    /// How many members an ISR has to keep when a replica is taken out of it.
    fn floor(&self) -> usize {
        let degradations = self.online.iter().filter_map(|(_, condition)| condition.degradation);
        let of_brokers = degradations.map(|it| usize::try_from(it.isr_min).unwrap_or(0)).max().unwrap_or(0);
        let floor = if planted(Bug::DegradedBelowTwo) { 1 } else { of_brokers.max(DEGRADED_ISR_MIN) };
        floor.max(self.min_isr)
    }

    pub(crate) fn rank(&self, leader: BrokerId, isr: &[BrokerId], is_cordoned: bool) -> LeaderRank {
        let online = || self.online.iter().map(|(id, _)| *id);
        let reachable_from = online().filter(|id| !self.is_cut_off(*id, leader)).count();
        let members = || online().filter(|id| isr.contains(id));
        let following = members().filter(|id| !self.is_cut_off(*id, leader)).count();
        LeaderRank {
            cannot_commit: reachable_from < self.min_isr.min(self.online.len()),
            is_stalled: following < members().count() && following < self.floor(),
            is_degraded: self.condition(leader).is_some_and(|it| it.degradation.is_some()),
            is_cordoned,
            reachable_from: Reverse(reachable_from),
        }
    }

    fn hindrance(&self, id: BrokerId, leader: BrokerId) -> Hindrance {
        let cause = self.condition(id).and_then(|it| it.degradation).map(|it| it.cause);
        match cause {
            Some(cause) if cause.peer() == Some(leader) && self.is_cut_off(id, leader) => {
                Hindrance::NamedLink
            }
            _ if self.is_cut_off(id, leader) => Hindrance::CutOff,
            Some(cause) if !cause.is_link() => Hindrance::Slow,
            Some(_) | None => Hindrance::None,
        }
    }

    /// Whether the ISR can do without the replica `id`, and writes would gain by that. Only `members` count for the ISR.
    pub(crate) fn is_kept_out(&self, id: BrokerId, leader: BrokerId, members: &[BrokerId]) -> bool {
        let own = self.hindrance(id, leader);
        let better = members.iter().filter(|other| self.hindrance(**other, leader) < own);
        id != leader && own > Hindrance::None && better.count() >= self.floor()
    }

    /// Whether enough of `members` could commit without the replica `id`.
    pub(crate) fn can_spare(&self, id: BrokerId, leader: BrokerId, members: &[BrokerId]) -> bool {
        let others = members
            .iter()
            .filter(|other| **other != id && self.hindrance(**other, leader) == Hindrance::None);
        others.count() >= self.floor()
    }
}
