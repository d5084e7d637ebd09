//! Delays the beginning and the end of degradations, so that a short fault causes no reaction, and one that comes and
//! goes causes few.
//!
//! | phase | when | what ends it |
//! | --- | --- | --- |
//! | `Steady` | the broker's condition is the chosen one | another choice |
//! | `Worsening` | the choice has a fault that the condition lacks | `slow_ms`, or `link_ms` for all brokers with new broken links: the fault is recorded |
//! | `Recovering` | the condition has a fault that the choice lacks | the recovery time, or the degradation of another broker, whose partitions may need this one |
//!
//! The recovery time doubles whenever a broker is degraded again within an hour, up to 16 minutes.

use std::collections::BTreeMap;
use std::mem::discriminant;

use ottla_cluster::image::{
    BrokerCondition, BrokerImage, Degradation, DegradationCause, MetadataImage, Slowness,
};
use ottla_cluster::timeouts::{LINK_SETTLE_MS, RECOVERY_MS, RELAPSE_MS, SLOW_MS};
use ottla_protocol::ids::BrokerId;

use super::choice::{Degraded, cause_of};
use super::evidence::Evidence;
use crate::placement::is_active;

/// Relapses double the time to recover, up to this multiple of the first.
const RECOVERY_FACTOR_MAX: i64 = 32;

/// The delays of [`ottla_cluster::timeouts`]. The simulation uses shorter ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StragglerTiming {
    /// See [`SLOW_MS`].
    pub slow_ms: i64,
    /// See [`RECOVERY_MS`].
    pub recovery_ms: i64,
    /// See [`LINK_SETTLE_MS`].
    pub link_ms: i64,
}

impl Default for StragglerTiming {
    fn default() -> Self {
        Self { slow_ms: SLOW_MS, recovery_ms: RECOVERY_MS, link_ms: LINK_SETTLE_MS }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Steady,
    Worsening {
        since_ms: i64,
    },
    Recovering {
        since_ms: i64,
    },
}

#[derive(Clone, Copy, Debug, Default)]
struct BrokerHistory {
    phase: Phase,
    /// When it has last recovered, and how long it had to be healthy for that.
    recovery: Option<(i64, i64)>,
}

/// The faults for which brokers should be degraded now.
pub(super) struct Wanted<'a> {
    pub(super) links: &'a Degraded,
    pub(super) slow: &'a BTreeMap<BrokerId, Slowness>,
    pub(super) detects_slow: bool,
    /// The controller's static `min.insync.replicas`.
    pub(super) own_min_isr: i32,
    /// Whether a broker is about to be fenced, or the quorum to be handed over. A degradation waits for that, since it would
    /// move partitions to brokers that the choice does not count on.
    pub(super) is_failing_over: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Hysteresis {
    timing: StragglerTiming,
    brokers: BTreeMap<BrokerId, BrokerHistory>,
}

impl Hysteresis {
    pub(super) fn new(timing: StragglerTiming) -> Self {
        Self { timing, brokers: BTreeMap::new() }
    }

    /// Whether a broker is about to be degraded, unless the next heartbeats say otherwise.
    pub(super) fn is_waiting(&self) -> bool {
        self.brokers.values().any(|it| matches!(it.phase, Phase::Worsening { .. }))
    }

    /// Returns the conditions that have to change now. A change that is not committed is returned again.
    pub(super) fn step(
        &mut self,
        image: &MetadataImage,
        wanted: &Wanted<'_>,
        evidence: &Evidence,
        now_ms: i64,
    ) -> Vec<(BrokerId, BrokerCondition)> {
        self.brokers.retain(|id, _| image.broker(*id).is_some());
        let (mut changes, mut recovering, mut new_causes) = (Vec::new(), Vec::new(), Vec::new());
        let (mut for_links, mut are_links_due) = (Vec::new(), !wanted.is_failing_over);
        for broker in image.brokers() {
            let (id, present) = (broker.id, &broker.condition);
            let history = self.brokers.entry(id).or_default();
            let before = std::mem::take(&mut history.phase);
            let Some((heard_ms, wall_ms)) = evidence.last_heard(id).filter(|_| is_active(image, id)) else {
                continue;
            };
            let recovery_ms = match history.recovery.filter(|(at_ms, _)| now_ms - at_ms <= RELAPSE_MS) {
                Some((_, last_ms)) => (2 * last_ms).min(RECOVERY_FACTOR_MAX * self.timing.recovery_ms),
                None => self.timing.recovery_ms,
            };
            let (since_ms, recovery_ms) =
                present.degradation.map_or((wall_ms, recovery_ms), |it| (it.since_ms, it.recovery_ms));
            let isr_min = evidence.min_isr_above(wanted.own_min_isr);
            let mut target =
                wanted.condition(broker, |cause| Degradation { since_ms, cause, recovery_ms, isr_min });

            let (old, new) = (present.degradation.map(|it| it.cause), target.degradation.map(|it| it.cause));
            let has_new_link = !target.broken_links.is_subset(&present.broken_links);
            if let Some(cause) = new
                .filter(|new| has_new_link || old.is_none_or(|old| discriminant(&old) != discriminant(new)))
            {
                let since_ms = if let Phase::Worsening { since_ms } = before { since_ms } else { now_ms };
                history.phase = Phase::Worsening { since_ms };
                target.broken_links.extend(&present.broken_links);
                if cause.is_link() || has_new_link {
                    are_links_due &= now_ms - since_ms >= self.timing.link_ms;
                    for_links.push((id, target, cause));
                } else if heard_ms - since_ms >= self.timing.slow_ms && !wanted.is_failing_over {
                    // By the time of the report: the last heartbeat of a suspended process is no evidence of persistence.
                    new_causes.push(cause);
                    changes.push((id, target));
                }
            } else if old.is_some() && (new.is_none() || target.broken_links != present.broken_links) {
                let since_ms = if let Phase::Recovering { since_ms } = before { since_ms } else { now_ms };
                history.phase = Phase::Recovering { since_ms };
                let is_slow = old.is_some_and(|it| !it.is_link());
                if now_ms - since_ms >= recovery_ms {
                    history.recovery = new.is_none().then_some((now_ms, recovery_ms)).or(history.recovery);
                    changes.push((id, target));
                } else if is_slow && !wanted.detects_slow {
                    changes.push((id, target));
                } else {
                    recovering.push((id, target, is_slow));
                }
            }
        }
        // The choice may have moved a broken link to the broker at its other end. The link must not be used in between.
        if !for_links.is_empty() && !are_links_due && !wanted.is_failing_over {
            changes.retain(|(id, target)| {
                image.broker(*id).is_none_or(|it| it.condition.broken_links.is_subset(&target.broken_links))
            });
        }
        // The choice has judged these degradations together. A part of them may do harm.
        for (id, target, cause) in for_links.into_iter().filter(|_| are_links_due) {
            new_causes.push(cause);
            changes.push((id, target));
        }
        // A link that may break again matters more than a slow broker.
        let gives_way = |is_slow: bool| new_causes.iter().any(|cause| cause.is_link() || is_slow);
        changes
            .extend(recovering.into_iter().filter(|it| gives_way(it.2)).map(|(id, target, _)| (id, target)));
        changes
    }
}

impl Wanted<'_> {
    /// The condition that a broker would have without any delay.
    fn condition(
        &self,
        broker: &BrokerImage,
        degradation: impl Fn(DegradationCause) -> Degradation,
    ) -> BrokerCondition {
        let links = self.links.get(&broker.id).cloned().unwrap_or_default();
        let (link, slow) =
            (cause_of(broker.id, &links), self.slow.get(&broker.id).map(|it| DegradationCause::Slow(*it)));
        // A new broken link must not wait until the slowness is certain, so it is the first cause.
        let names_slowness = broker.condition.degradation.is_some();
        BrokerCondition {
            degradation: if names_slowness { slow.or(link) } else { link.or(slow) }.map(degradation),
            broken_links: links,
            ..broker.condition.clone()
        }
    }
}
