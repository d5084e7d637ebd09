//! Invariant: a record that was acknowledged with `acks=1` survives a change of the leader, unless one of these holds:
//!
//! * The leader has crashed, or its disk has failed.
//! * The leader was cut off from the controller before it could know that it was replaced.
//! * No successor could fetch the record, and the leader has reported that.
//! * The change is not a handover: an operator has forced it.
//!
//! A leader that was stalled knows that it may have been replaced, so it has no such excuse when it resumes. That does not apply
//! to the only in-sync or eligible replica: nothing but an unclean election can replace it.

use std::collections::BTreeMap;

use ottla_cluster::image::{MetadataImage, PartitionImage};
use ottla_cluster::replica::HandoverAnswer;
use ottla_cluster::timeouts::{HANDOVER_ANSWER_MS, HANDOVER_OVERDUE_MS, LEAVING_OVERDUE_MS};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use super::History;
use crate::env::Env;
use crate::message::{Address, Tp};

/// What is known about the present leadership of a partition.
#[derive(Default)]
pub(super) struct Unreplicated {
    /// The end of the records that were acknowledged with `acks=1`, and the process that has acknowledged them.
    acknowledged: Option<(Offset, u64)>,
    /// When the controller first asked for a handover that is still open.
    asked_us: Option<u64>,
    /// When the leader first named a successor.
    named_us: Option<u64>,
    has_reported_loss: bool,
}

/// A leadership that has ended with a handover.
pub(super) struct HandedOver {
    /// Until when its leader waits for the outcome.
    until_us: u64,
    /// Where the successor's log has ended. After a stall, a leader acknowledges records some time after it has appended them.
    end: Offset,
}

pub(super) type Leaderships = BTreeMap<Tp, Unreplicated>;

impl History {
    /// Called when a leader acknowledges the records below `end` with `acks=1`.
    pub(crate) fn acknowledge_unreplicated(
        &mut self,
        env: &mut Env,
        (broker, life): (Address, u64),
        (tp, epoch): (Tp, LeaderEpoch),
        end: Offset,
    ) {
        self.check_not_replaced(env, broker, tp, epoch);
        let Some(partition) = self.image.partition(tp.0, tp.1) else { return };
        if partition.leader.0 == broker.cast_signed() {
            self.unreplicated.entry(tp).or_default().acknowledged = Some((end, life));
        } else if self
            .handed_over
            .get(&(tp, epoch))
            .is_some_and(|it| env.now_us < it.until_us && end > it.end)
        {
            self.violate(
                env,
                format!("acks=1: broker {broker} acknowledges {end} of {} after its handover", tp.1),
            );
        } else if partition.leader.0 >= 0
            && self.replaced_in_stall.contains(&(tp, epoch))
            && env.is_network_whole()
        {
            self.violate(
                env,
                format!(
                    "acks=1: broker {broker} was replaced in its stall, and acknowledges {end} of {}",
                    tp.1
                ),
            );
        }
    }

    /// Called while a leader waits for the controller's response to its answer.
    pub(crate) fn note_handover_answer(
        &mut self,
        env: &Env,
        leader: Address,
        tp: Tp,
        answer: &HandoverAnswer,
    ) {
        let is_present =
            self.image.partition(tp.0, tp.1).is_some_and(|it| it.leader.0 == leader.cast_signed());
        if is_present && answer.next_leader.0 != leader.cast_signed() {
            let known = self.unreplicated.entry(tp).or_default();
            known.named_us.get_or_insert(env.now_us);
            known.has_reported_loss |= !answer.lost.is_empty();
        }
    }

    /// Checks each change of a leader. `image` is about to replace the known one.
    pub(super) fn check_unreplicated(&mut self, env: &mut Env, image: &MetadataImage) {
        for topic in image.topics() {
            for (number, now) in topic.partitions() {
                let tp = (topic.id, number);
                let Some(before) = self.image.partition(tp.0, tp.1).cloned() else { continue };
                if now.leader == before.leader {
                    let known = self.unreplicated.entry(tp).or_default();
                    known.asked_us =
                        known.asked_us.or(Some(env.now_us)).filter(|_| !now.handover.successors.is_empty());
                } else if let Ok(former) = Address::try_from(before.leader.0) {
                    let known = self.unreplicated.remove(&tp).unwrap_or_default();
                    let is_unclean = now.leader.0 >= 0 && now.loss_epoch == now.leader_epoch;
                    if env.is_stalled_for_long(former)
                        && !(is_unclean && before.isr == [before.leader] && before.eligible.is_empty())
                    {
                        env.trace.count("leaders replaced in a stall");
                        self.replaced_in_stall.insert((tp, before.leader_epoch));
                    }
                    if !is_failover(image, &before, now) && !self.has_forced_election(env) {
                        self.check_handover(env, tp, &before, now.leader, &known);
                    }
                }
            }
        }
    }

    fn check_handover(
        &mut self,
        env: &mut Env,
        tp: Tp,
        before: &PartitionImage,
        next: BrokerId,
        known: &Unreplicated,
    ) {
        let older_than = |since_us: Option<u64>, limit_ms: i64| {
            since_us.is_some_and(|since_us| env.now_us - since_us >= 1000 * limit_ms.unsigned_abs())
        };
        let is_leaving =
            self.image.serving_epoch(before.leader).is_none() || before.is_full_on(before.leader);
        let overdue_ms = if is_leaving { LEAVING_OVERDUE_MS } else { HANDOVER_OVERDUE_MS };
        let is_cut_off = older_than(known.named_us, HANDOVER_ANSWER_MS)
            || (before.handover.is_required && older_than(known.asked_us, overdue_ms));
        if is_cut_off {
            return env.trace.count("handovers without an answer");
        }
        let view = |id: BrokerId| self.views.get(&(id.0.cast_unsigned(), tp));
        if let Some(named_us) = known.named_us {
            let until_us = named_us + 1000 * HANDOVER_ANSWER_MS.unsigned_abs();
            let end = view(next).map_or(Offset(0), |it| it.end);
            self.handed_over.insert((tp, before.leader_epoch), HandedOver { until_us, end });
        }
        let is_same_process = |life: u64| view(before.leader).is_some_and(|it| it.life == life);
        let Some((end, _)) = known.acknowledged.filter(|(_, life)| is_same_process(*life)) else { return };
        // A successor that has crashed meanwhile may have lost what it had fetched.
        let has_had = self.highest_ends.get(&(next.0.cast_unsigned(), tp)).is_some_and(|had| *had >= end);
        if has_had || view(next).is_none() {
            env.trace.count("handovers without loss");
        } else if known.has_reported_loss && before.handover.is_required {
            env.trace.count("handovers with a reported loss");
        } else {
            self.violate(
                env,
                format!("acks=1: broker {next} leads {} without the records below {end}: {before:?}", tp.1),
            );
        }
    }

    /// Called when an operator has all leaders replaced at once.
    pub(crate) fn note_forced_election(&mut self, env: &Env) {
        self.forced_election_us = Some(env.now_us);
    }

    fn has_forced_election(&self, env: &Env) -> bool {
        self.forced_election_us.is_some_and(|at_us| env.now_us - at_us < crate::env::ANSWER_TIMEOUT_US)
    }
}

/// Whether the former leader could not have handed over: it is fenced, has lost its log or part of it, or has no successor.
fn is_failover(image: &MetadataImage, before: &PartitionImage, now: &PartitionImage) -> bool {
    let former = before.leader;
    let has_log = image.broker(former).is_some_and(|it| {
        !it.fenced && (now.is_full_on(former) || it.has_directory(now.directory_on(former)))
    });
    let has_yielded = now.isr == [now.leader] && !before.handover.successors.contains(&now.leader);
    !has_log || now.leader.0 < 0 || has_yielded
}
