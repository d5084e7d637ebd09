//! What the controller does without a request: it fences silent brokers, reacts to slow ones and broken links, returns leadership to preferred leaders,
//! raises topics to their replication factor, and re-evaluates eligible replicas and reassignments.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use ottla_cluster::image::{DegradationCause, PartitionImage};
use ottla_protocol::ids::BrokerId;

use super::growth::RAISED_PARTITIONS_MAX;
use super::reassignment::is_in_progress;
use super::soft_state::SoftState;
use super::{Context, Controller, Outcome};

/// Interval between checks for overdue handovers, while some are open.
const HANDOVER_CHECK_MS: i64 = 1000;
/// Pause before further partitions get replicas, if they were too many for one decision.
const RAISE_PAUSE_MS: i64 = 1000;

/// Something that a tick has done, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TickEvent {
    /// The broker's session has expired.
    Fenced(BrokerId),
    /// The broker is persistently much slower than its peers, or has broken links.
    Degraded(BrokerId, DegradationCause),
    /// The broker is no longer degraded.
    Restored(BrokerId),
    /// The fenced broker serves again although it does not reach the controller, since its partitions need it.
    Readmitted(BrokerId),
    /// The broker has not answered the request to hand over this many partitions, and was replaced.
    HandoverForced(BrokerId, usize),
    /// The driver has to let one of these coordinators lead the quorum.
    QuorumHandover {
        /// Their `node.id`.
        successors: Vec<i32>,
        /// The brokers that do not reach this controller. If there are none, its own broker is degraded.
        cut_off: BTreeSet<BrokerId>,
    },
    /// This many partitions are led by their preferred leader again.
    Rebalanced(usize),
    /// This many partitions of a topic get more replicas.
    Raised(Arc<str>, usize),
}

impl fmt::Display for TickEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced(id) => write!(f, "broker {id} is fenced: its session expired"),
            Self::Degraded(id, cause) => write!(f, "broker {id} is degraded: {cause}"),
            Self::Restored(id) => write!(f, "broker {id} is no longer degraded"),
            Self::Readmitted(id) => {
                write!(
                    f,
                    "broker {id} is unfenced although it cannot reach the controller: its partitions need it"
                )
            }
            Self::HandoverForced(id, count) => write!(
                f,
                "broker {id} did not hand over {count} partition(s) in time and is replaced; its last records with acks=0 or acks=1 may be lost"
            ),
            Self::QuorumHandover { cut_off, .. } if cut_off.is_empty() => {
                f.write_str("the broker in its process is degraded")
            }
            Self::QuorumHandover { cut_off, .. } => {
                let ids: Vec<i32> = cut_off.iter().map(|id| id.0).collect();
                write!(f, "brokers {ids:?} are running, but cannot reach its controller listener")
            }
            Self::Rebalanced(count) => write!(f, "{count} partition(s) return to their preferred leader"),
            Self::Raised(topic, count) => write!(f, "{count} partition(s) of {topic} get more replicas"),
        }
    }
}

impl Controller<'_> {
    /// To be called when [`SoftState::next_deadline_ms`] is reached; an earlier call does no harm.
    pub fn tick(
        &mut self,
        soft_state: &mut SoftState,
        now_ms: i64,
        context: &mut Context<'_>,
    ) -> Outcome<Vec<TickEvent>> {
        let (mut records, mut response) = (Vec::new(), Vec::new());
        // This comes first, since it may extend sessions.
        let is_reaction_due = soft_state.reactions.due_ms.is_some_and(|due| due <= now_ms);
        if is_reaction_due {
            Outcome { records, response } = self.react(soft_state, now_ms);
        }
        for id in soft_state.expired(&self.image, now_ms) {
            if let Some(broker) = self.image.broker(id).cloned() {
                records.extend(self.fence(&broker));
                soft_state.forget(id);
                response.push(TickEvent::Fenced(id));
            }
        }
        if is_reaction_due || soft_state.raise_due_ms <= now_ms {
            let outcome = self.end_overdue_handovers(&mut soft_state.open_handovers, now_ms);
            records.extend(outcome.records);
            response.extend(outcome.response);
        }
        let mut rebalance_again = false;
        if soft_state.rebalance_due_ms.is_some_and(|due| due <= now_ms) {
            let (new, more) = self.rebalance_leaders();
            rebalance_again = more;
            if !new.is_empty() {
                response.push(TickEvent::Rebalanced(new.len()));
            }
            records.extend(new);
        }
        let mut raise_again = false;
        if soft_state.raise_due_ms <= now_ms {
            // Re-evaluates these partitions: the previous controller may have been configured with a higher `min.insync.replicas`, and a
            // reassignment may have been waiting for a leader.
            let is_open =
                |partition: &PartitionImage| !partition.eligible.is_empty() || is_in_progress(partition);
            records.extend(self.change_partitions(is_open, |_| ()));
            // A leader may have handed over to a cordoned broker, if only that had its records.
            records.extend(self.apply_conditions());
            let raised = self.raise_topics(context);
            raise_again = raised.records.len() == RAISED_PARTITIONS_MAX;
            records.extend(raised.records);
            response.extend(raised.response);
        }
        if !soft_state.open_handovers.is_empty() {
            soft_state.reactions.react_at(now_ms + HANDOVER_CHECK_MS);
        }
        soft_state.schedule(now_ms, rebalance_again);
        if raise_again {
            soft_state.raise_soon(now_ms + RAISE_PAUSE_MS);
        }
        Outcome { records, response }
    }
}
